"""Event handlers and state machines for test_machines.py."""

from __future__ import annotations

import threading
from typing import Any

import otp


class Alarm(otp.Message, frozen=True):
    text: str


class OtherAlarm(otp.Message, frozen=True, tag="Alarm"):
    """Has the tag of `Alarm` and another field type."""

    text: int


class Calm(otp.Message, frozen=True):
    text: str


class GetLog(otp.Request[list[str]], frozen=True):
    """Requests what a server has recorded."""


class Add(otp.Request[None], frozen=True):
    """Adds a handler to the manager at this address."""

    manager: str
    id: str


class Keeper(otp.EventHandler):
    def __init__(self, fails_at: str = "never") -> None:
        self.kept: list[str] = []
        self.fails_at = fails_at

    def handle_event(self, event: Alarm) -> None:
        if event.text == self.fails_at:
            raise ValueError(event.text)
        self.kept.append(event.text)

    def handle_call(self, request: str) -> list[str]:
        if request == self.fails_at:
            raise ValueError(request)
        return self.kept


class Listener(otp.EventHandler):
    """Accepts several types of events."""

    def __init__(self) -> None:
        self.kept: list[str] = []

    def handle_event(self, event: Alarm | Calm) -> None:
        self.kept.append(type(event).__name__)

    def handle_call(self, request: Any) -> Any:
        return threading.Lock() if request == "what cannot travel" else self.kept


class Undeclared(otp.EventHandler):
    def handle_event(self, event) -> None:  # type: ignore[no-untyped-def]
        """Has no annotation."""


class Adder(otp.GenServer):
    """Adds handlers, and records their failures."""

    def __init__(self) -> None:
        self.failures: list[str] = []

    def handle_call(self, request: Add | GetLog, sender: otp.From[Any]) -> Any:
        if isinstance(request, GetLog):
            return self.failures
        return self.call(request.manager, otp.add_handler(request.id, Keeper, fails_at="boom"))

    def handle_info(self, message: otp.HandlerFailed) -> None:
        self.failures.append(f"{message.manager} {message.id} {message.text}")


# ---------------------------------------------------------------- a state machine


class Go(otp.Request[str], frozen=True):
    """Changes the state."""

    state: str
    timeout: float | None = None


class Again(otp.Request[None], frozen=True):
    """Restarts the timeout of a state at the moment when it is over."""


class Item(otp.Message, frozen=True):
    n: int


class Refused(Exception):
    pass


class Pick(otp.Request[int], frozen=True):
    n: int


class Shop(otp.StateMachine):
    """Accepts items while it is open, one item while it is busy, and none while it is closed."""

    states = ("closed", "open", "busy")
    refuses = (Refused,)

    def __init__(self) -> None:
        self.taken: list[str] = []

    def common(self, event: Any) -> Any:
        match event:
            case Go(state, timeout):
                self.next_state(state, timeout=timeout)
                return state
            case Again():
                self.send_after(-1, Go("open", timeout=60))
                self.next_state("open", timeout=0)
                return None
            case GetLog():
                return self.taken
            case otp.StateTimeout(state):
                self.taken.append(f"{state} is over")
                self.next_state("closed")
        return otp.Postpone

    def closed(self, event: Event, sender: otp.From[Any] | None) -> Any:
        return self.common(event)

    def open(self, event: Event, sender: otp.From[Any] | None) -> Any:
        match event:
            case Item(n):
                self.taken.append(f"{n}")
                return None
            case Pick(n):
                if n < 0:
                    raise Refused(n)
                self.taken.append(f"pick {n}")
                return n
        return self.common(event)

    def busy(self, event: Event, sender: otp.From[Any] | None) -> Any:
        if isinstance(event, Item):
            self.taken.append(f"{event.n}")
            self.next_state("closed")
            return None
        return self.common(event)


Event = Go | Again | Item | GetLog | Pick | otp.StateTimeout
