"""Servers for test_names.py."""

from __future__ import annotations

from typing import Any

import otp


class Enter(otp.Request[str], frozen=True):
    """Registers the server under a key. The reply is the text of the error, or ""."""

    registry: str
    key: str
    value: str = ""
    unique: bool = True


class Leave(otp.Request[None], frozen=True):
    registry: str
    key: str


class Group(otp.Request[Any], frozen=True):
    """Calls a method of `self.pg` by its name."""

    what: str
    group: str = ""


class Received(otp.Request[list[str]], frozen=True):
    """Requests all info messages."""


class Find(otp.Request[str], frozen=True):
    name: str


class Watch(otp.Request[int], frozen=True):
    registry: str
    key: str


class End(otp.Request[None], frozen=True):
    """Sends an exit signal."""

    to: str
    reason: str


class Note(otp.Message, frozen=True):
    text: str


class Guest(otp.GenServer):
    """Registers itself, joins groups, and records info messages."""

    def __init__(self, key: str = "") -> None:
        self.received: list[str] = []
        self.ref = 0
        if key:
            self.register("rooms", key)
            self.pg.join("guests")

    def handle_call(self, request: AnyRequest, sender: otp.From[Any]) -> Any:
        match request:
            case Enter(registry, key, value, unique):
                return self.enter(registry, key, value, unique)
            case Leave(registry, key):
                self.unregister(registry, key)
                return None
            case Group(what, group):
                return self.group(what, group)
            case Find(name):
                return str(self.whereis(name))
            case Watch(registry, key):
                return self.monitor(otp.Via(registry, key))
            case End(to, reason):
                return self.exit(to, reason)
            case Received():
                return self.received

    def enter(self, registry: str, key: str, value: str, unique: bool) -> str:
        try:
            self.register(registry, key, {"value": value} if value else None, unique=unique)
        except (otp.AlreadyRegistered, ValueError) as error:
            return str(error)
        return ""

    def group(self, what: str, group: str) -> Any:
        if what == "monitor":
            self.ref, members = self.pg.monitor(group)
            return members
        if what == "demonitor":
            return self.pg.demonitor(self.ref)
        return getattr(self.pg, what)(group)

    def handle_info(self, message: Note | otp.GroupChanged | otp.Down) -> None:
        match message:
            case Note(text):
                self.received.append(text)
            case otp.GroupChanged(ref, group, joined, left):
                assert ref == self.ref
                self.received.append(f"{group} +{len(joined)} -{len(left)}")
            case otp.Down(_, process, reason):
                self.received.append(f"down {process} {reason.kind}")


AnyRequest = Enter | Leave | Group | Received | Find | Watch | End
