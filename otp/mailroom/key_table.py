"""The keys of one child with `per_key`: when their processes start and stop (pure).

A key is in the table from its first message until its process has exited with no message waiting.
Messages are delivered while the process serves, and held at all other times.

The idle stop loses nothing, because all messages for a key pass through here:

1. After `idle` without a message, the table asks the actor how long it has been idle. The query
   queues behind all earlier messages.
2. A new message is delivered as usual, and invalidates the query. Holding it at this point would
   block a key whose actor cannot answer, such as a suspended one.
3. After a valid answer, nothing is on its way to the actor. The table now holds messages, and asks
   the node to stop the process.
4. Only after its exit do the held messages start the next process.

The actor never acts on its own answer, and only the node starts and stops processes. So after a
crash of the mailroom at any step, the node can tell the new table everything.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Literal, NamedTuple

import msgspec

from otp.core.codec import encode
from otp.core.protocol.frames import (
    IDLE,
    Envelope,
    Failure,
    KeyChanged,
    OpenKeys,
    StartKey,
    StopKey,
)
from otp.mailroom.holding import HeldMessages

ASK_AGAIN_SECONDS = 60.0
"""An unanswered query is repeated after this time, since a full queue may have dropped it."""


class Deliver(NamedTuple):
    """Send this message to the process with this pid."""

    envelope: Envelope
    frame: bytes
    process: str


class Refuse(NamedTuple):
    """Fail this call, or drop this cast."""

    envelope: Envelope
    failure: Failure


Effect = Deliver | Refuse | StartKey | StopKey


class _Key(msgspec.Struct):
    """The process of one key, and the messages that wait for it."""

    state: Literal["starting", "serving", "stopping"] = "starting"
    process: str = ""
    held: HeldMessages = msgspec.field(default_factory=HeldMessages)
    """Empty while the process takes messages, so that a new message overtakes none."""
    ask_at: float = 0.0
    query: int | None = None
    """The number of the open query, unless a message has followed it."""


class KeyTable:
    """The keys that have a process, or are about to get one.

    `takes_messages` turns False for good once a pid has begun to exit by itself. The mailroom
    notices that before the node reports it.
    """

    def __init__(self, options: OpenKeys, takes_messages: Callable[[str], bool]) -> None:
        self.options = options
        self._takes_messages = takes_messages
        self._keys: dict[str, _Key] = {}

    def __len__(self) -> int:
        return len(self._keys)

    def process_of(self, key: str) -> str:
        """Returns the pid of a key's process, or "" if it has none."""
        return self._keys[key].process if key in self._keys else ""

    # ------------------------------------------------------------ messages

    def use(self, key: str, now: float) -> str:
        """Returns the pid to deliver a message to. If that is "", the message goes to `hold`."""
        entry = self._keys.get(key)
        if entry is None or entry.state != "serving" or not self._takes_messages(entry.process):
            return ""
        entry.ask_at = now + self.options.idle
        entry.query = None
        return entry.process

    def hold(self, key: str, envelope: Envelope, frame: bytes, now: float) -> list[Effect]:
        """Keeps a message for the next process of its key."""
        effects: list[Effect] = []
        if key not in self._keys:
            if len(self._keys) >= self.options.max:
                text = (
                    f"too many running keys: raise `max` above {self.options.max}, or lower `idle`"
                )
                return [Refuse(envelope, Failure("overloaded", text))]
            self._keys[key] = _Key()
            effects.append(StartKey(self.options.address, key))
        if failure := self._keys[key].held.add(envelope, frame, now):
            effects.append(Refuse(envelope, failure))
        return effects

    def cancel(self, key: str, envelope: Envelope, frame: bytes) -> list[Effect]:
        """Takes the cancellation of a call, which is never held and starts no process."""
        entry = self._keys.get(key)
        if entry is None or entry.held.cancel((envelope.frm, envelope.ref)):
            return []
        return (
            [Deliver(envelope, frame, entry.process)] if self._takes_messages(entry.process) else []
        )

    # ------------------------------------------------------------ the idle stop

    def sweep(self, now: float) -> list[Effect]:
        """Forgets expired calls, and asks the actors that may be idle."""
        effects: list[Effect] = []
        for entry in self._keys.values():
            entry.held.remove_expired(now)
            if (
                entry.state == "serving"
                and entry.ask_at <= now
                and self._takes_messages(entry.process)
            ):
                # A counter would accept a late answer to the query of an earlier mailroom.
                entry.query = int(now * 1_000_000)
                entry.ask_at = now + ASK_AGAIN_SECONDS
                effects.append(_signal(IDLE, entry.process, entry.query))
        return effects

    def answered(self, key: str, query: int, idle_seconds: float, now: float) -> list[Effect]:
        """Takes an actor's answer to the query of how long it has been idle."""
        entry = self._keys.get(key)
        if entry is None or entry.query != query:
            return []
        entry.query = None
        if idle_seconds < self.options.idle:
            entry.ask_at = now + self.options.idle - idle_seconds
            return []
        entry.state = "stopping"
        return [StopKey(entry.process)]

    # ------------------------------------------------------------ events from the node

    def change(self, options: OpenKeys) -> None:
        """Applies new options. A lower `max` stops no process."""
        for entry in self._keys.values():
            entry.ask_at += options.idle - self.options.idle
        self.options = options

    def changed(self, event: KeyChanged, now: float) -> list[Effect]:
        """Takes the new state of a key's process, whoever has asked for the change."""
        entry = self._keys.setdefault(event.key, _Key())
        entry.process = event.process
        entry.query = None
        match event.state:
            case "serving" if self._takes_messages(entry.process):
                entry.state = "serving"
                entry.ask_at = now + self.options.idle
                held = entry.held.release(now)
                return [Deliver(envelope, frame, entry.process) for envelope, frame, _ in held]
            case "stopping":
                entry.state = "stopping"
            case "exited":
                entry.held.remove_expired(now)
                # After a failed start, the same messages must not start processes for ever.
                if entry.state == "starting" or not entry.held:
                    failure = Failure("serverdown", str(event.reason), event.reason)
                    return self._remove(event.key, failure, now)
                self._keys[event.key] = _Key(held=entry.held)
                return [StartKey(self.options.address, event.key)]
        return []

    def waiting_keys(self) -> list[str]:
        """Returns the keys that have held messages."""
        return [key for key, entry in self._keys.items() if entry.held]

    def withdraw(self, key: str, now: float) -> list[Envelope]:
        """Takes out the held messages of a key that is moving to another node."""
        if (entry := self._keys.get(key)) is None:
            return []
        if not entry.process:
            del self._keys[key]
        return [held.envelope for held in entry.held.release(now)]

    def close(self, now: float) -> list[Effect]:
        """Refuses all held messages, since the child has stopped."""
        failure = Failure("noproc", f"{self.options.address} has stopped")
        return [effect for key in list(self._keys) for effect in self._remove(key, failure, now)]

    def _remove(self, key: str, failure: Failure, now: float) -> list[Effect]:
        return [Refuse(held.envelope, failure) for held in self._keys.pop(key).held.release(now)]


def _signal(kind: int, process: str, ref: int) -> Deliver:
    envelope = Envelope(kind, process, "", ref)
    return Deliver(envelope, encode(envelope), process)
