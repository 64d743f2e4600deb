"""The base class of servers that are state machines, like OTP's `gen_statem`."""

from __future__ import annotations

import sys
from collections import deque
from functools import cached_property
from typing import Any, ClassVar

from otp.core.messages import Message
from otp.worker.gen_server import From, GenServer, NoReply

POSTPONED_MAX = 10_000
"""Limit of postponed messages. Beyond it, calls are refused and other messages dropped."""


class _Postpone:
    """Return it from a state's method to handle the message again after the next state change."""

    def __repr__(self) -> str:
        return "Postpone"


Postpone: Any = _Postpone()


class StateTimeout(Message, frozen=True, tag="otp.StateTimeout"):
    """An event: the machine has been in its state for the `timeout` given to `next_state`."""

    state: str


class _Replay(Message, frozen=True, tag="otp.worker.state_machine.Replay"):
    """Handles the postponed messages after a state change."""


class StateMachine(GenServer):
    """A server that handles messages according to its state (OTP's `gen_statem`).

    Each state is a method. All messages go to the method of the current state, so a handler needs
    no `if` for the state:

        import otp

        class Enter(otp.Request[str], frozen=True):
            code: str

        class Push(otp.Request[str], frozen=True):
            pass

        class Door(otp.StateMachine):
            states = ("locked", "unlocked")

            def __init__(self, code: str) -> None:
                self.code = code

            def locked(self, event: Enter | Push, sender: otp.From[str]) -> str:
                match event:
                    case Enter(code) if code == self.code:
                        self.next_state("unlocked", timeout=10.0)
                        return "welcome"
                    case Enter():
                        return "wrong"
                return otp.Postpone                    # a push waits until the door is unlocked

            def unlocked(self, event: Push | otp.StateTimeout, sender: otp.From[str]) -> str:
                self.next_state("locked")
                return "open"

        tree = otp.Supervisor("root", children=[
            otp.ChildSpec("door", Door, args={"code": "42"}),
        ])

        if __name__ == "__main__":
            with otp.start(tree) as node:
                assert node.call("door", Enter("41")) == "wrong"
                assert node.call("door", Enter("42")) == "welcome"
                assert node.call("door", Push()) == "open"

    The method gets calls with their `sender`, and returns the reply. For casts and other messages,
    `sender` is None. A method that returns `Postpone` gets the message again after the next state
    change. Postponed messages are handled in order, before new ones.
    """

    states: ClassVar[tuple[str, ...]] = ()
    """The names of the states, which are also methods. The machine starts in the first one."""

    _otp_state = ""
    _otp_timer = 0
    _otp_timeout: StateTimeout | None = None
    _otp_replays = False

    @property
    def state(self) -> str:
        """The name of the current state."""
        return self._otp_state or self.states[0]

    @cached_property
    def _otp_postponed(self) -> deque[tuple[Any, From[Any] | None]]:
        return deque()

    def next_state(self, state: str, *, timeout: float | None = None) -> None:
        """Changes the state. After `timeout` seconds in it, the machine gets a `StateTimeout`.

        If you pass the current state, this only restarts the timeout: postponed messages stay
        postponed.
        """
        if state not in self.states:
            raise ValueError(f"{type(self).__name__} has no state {state!r}: {self.states}")
        changed = state != self.state
        self.cancel_timer(self._otp_timer)
        self._otp_state = state
        self._otp_timeout = None
        if timeout is not None:
            self._otp_timeout = StateTimeout(state)
            self._otp_timer = self.send_after(timeout, self._otp_timeout)
        if changed and not self._otp_replays:
            self._otp_replays = True
            self.continue_with(_Replay())

    def handle_call(self, request: Any, sender: From[Any]) -> Any:
        return self._otp_handle(request, sender)

    def handle_cast(self, message: Any) -> None:
        self._otp_handle(message, None)

    def handle_info(self, message: Any) -> None:
        self._otp_handle(message, None)

    def handle_continue(self, message: Any) -> None:
        """Handles a message passed to `continue_with`. If you override it, pass other messages on
        to `super().handle_continue`: the state machine uses them itself."""
        if not isinstance(message, _Replay):
            super().handle_continue(message)
        postponed, state = self._otp_postponed, self.state
        events = list(postponed)
        postponed.clear()
        for number, (event, sender) in enumerate(events, 1):
            self._otp_replay(event, sender)
            if self.state != state:  # start again with the oldest message
                postponed.extend(events[number:])
                self.continue_with(_Replay())
                return
        self._otp_replays = False

    def inspect_state(self) -> Any:
        """Returns the state's name, the number of postponed messages, and all attributes."""
        postponed = len(self._otp_postponed)
        return {"state": self.state, "postponed": postponed, **super().inspect_state()}

    def _otp_replay(self, event: Any, sender: From[Any] | None) -> None:
        try:
            reply = self._otp_handle(event, sender)
        except self.refuses as error:
            if sender is not None:
                sender.refuse(error)
            return
        if sender is not None and reply is not NoReply:
            sender.reply(reply)

    def _otp_handle(self, event: Any, sender: From[Any] | None) -> Any:
        if isinstance(event, StateTimeout) and event is not self._otp_timeout:
            return NoReply  # the timeout of an earlier state
        reply = getattr(self, self.state)(event, sender)
        if reply is not Postpone:
            return reply
        if len(self._otp_postponed) < POSTPONED_MAX:
            self._otp_postponed.append((event, sender))
        elif sender is not None:
            sender.overloaded(f"{POSTPONED_MAX} postponed messages")
        else:
            print(f"{self.path}: message dropped: too many are postponed", file=sys.stderr)
        return NoReply
