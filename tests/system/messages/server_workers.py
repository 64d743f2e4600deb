"""Servers for test_servers.py."""

from __future__ import annotations

from typing import Any

import otp
from tests.system.workers import wait_for_ever


class GetDiary(otp.Request[list[str]], frozen=True):
    """Requests all entries."""


class Do(otp.Request[str], frozen=True):
    """Calls a method of the server by its name."""

    method: str
    arguments: tuple[str, ...] = ()


class Note(otp.Message, frozen=True):
    text: str


class Diary(otp.GenServer):
    """Records all messages, and runs its methods on request."""

    def __init__(self) -> None:
        self.diary: list[str] = []
        self.timer = 0
        self.continue_with("born")

    def handle_continue(self, message: str) -> None:
        self.diary.append(f"continue {message}")
        if message == "twice":
            self.continue_with("again")

    def handle_call(self, request: GetDiary | Do, sender: otp.From[Any]) -> Any:
        if isinstance(request, GetDiary):
            return self.diary
        return str(getattr(self, request.method)(*request.arguments))

    def handle_cast(self, message: Note) -> None:
        self.diary.append(f"cast {message.text}")

    def handle_info(self, message: Info) -> None:
        match message:
            case Note(text):
                self.diary.append(f"info {text}")
            case otp.Timeout():
                self.diary.append("timeout")
            case otp.Down(_, process, reason):
                self.diary.append(f"down {process} {reason}")
            case otp.Exit(process, reason):
                self.diary.append(f"exit {process} {reason}")
            case otp.sys.Traced(path, way, kind, _, text):
                self.diary.append(f"{path} {way} {kind} {text}")

    def both(self, text: str) -> None:
        self.cast(self.path, Note("after"))
        self.continue_with(text)
        self.diary.append("handled")

    def idle(self, seconds: str) -> None:
        self.idle_timeout = float(seconds) if seconds else None

    def tick(self, seconds: str) -> None:
        self.timer = self.send_interval(float(seconds), Note("tick"))

    def later(self, seconds: str) -> None:
        self.timer = self.send_after(float(seconds), Note("late"))

    def end_timer(self) -> float | None:
        return self.cancel_timer(self.timer)

    def grow(self, megabytes: str) -> None:
        self.ballast = [bytes(1024) for _ in range(1024 * int(megabytes))]

    def shrink(self) -> None:
        del self.ballast
        self.hibernate()

    def ask(self, to: str) -> str:
        """Calls a server that never replies."""
        return str(self.call(to, GetDiary(), timeout=30))


class Trapper(Diary):
    trap_exit = True


class PassOn(otp.Request[str], frozen=True):
    """A call that another server answers."""

    text: str


class Mute(otp.GenServer):
    """Never replies."""

    def __init__(self) -> None:
        self.asked = 0

    def handle_call(self, request: GetDiary, sender: otp.From[Any]) -> Any:
        self.asked += 1
        return otp.NoReply


class Secretive(otp.GenServer):
    """Overrides `inspect_state`."""

    def __init__(self) -> None:
        self.password, self.shown, self.odd = "secret", 1, object()

    def inspect_state(self) -> Any:
        if self.shown < 0:
            raise RuntimeError("not now")
        return {"shown": self.shown, "odd": self.odd}


Info = Note | otp.Timeout | otp.Down | otp.Exit | otp.sys.Traced


def idles() -> None:
    wait_for_ever()


class Receptionist(otp.GenServer):
    """Passes each call on to `to`, which replies in its place."""

    def __init__(self, to: str) -> None:
        self.to = to

    def handle_call(self, request: PassOn, sender: otp.From[str]) -> object:
        sender.pass_on(self.to)
        return otp.NoReply


class Clerk(otp.GenServer):
    """Replies to what it gets, and says who asked."""

    def handle_call(self, request: PassOn, sender: otp.From[str]) -> str:
        return f"{request.text} from {sender.pid}"
