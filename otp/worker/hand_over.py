"""The worker's side of a replacement: it reports how far it has drained, and passes on its state.

The state travels through the node, which keeps it as bytes until a successor has started.
"""

from __future__ import annotations

import contextlib
import inspect
import pickle
import traceback
from collections.abc import Awaitable, Iterator
from math import inf
from typing import Any

from otp.core.codec import encode
from otp.core.protocol.frames import (
    DRAIN,
    STATE_BYTES_MAX,
    AskForState,
    Envelope,
    StateEnd,
    StatePart,
)
from otp.core.raised import text_of
from otp.worker.process import Process

PART_BYTES = 1024 * 1024
PROBLEM_CHARS_MAX = 500


class DrainQuery:
    """Reports drain progress to the mailroom, by answering its latest DRAIN after each change."""

    def __init__(self, process: Process, number: int) -> None:
        self._process = process
        self._number = number
        self._answer: tuple[int, bool] | None = None

    def answer(self, stage: int, has_room: bool) -> None:
        """Sends the answer behind all replies so far."""
        if self._answer != (stage, has_room):
            self._answer = stage, has_room
            body = b"room" if has_room else b""
            answer = Envelope(DRAIN, "", self._process.pid, self._number, stage, body=body)
            self._process.outgoing.send(encode(answer), "")


class HandOver:
    """Passes a worker's state to its replacement, if its class has both hooks for that.

    For an `async def`, await the result.
    """

    def __init__(self, process: Process) -> None:
        """Waits for the state of the predecessor, if there is one."""
        self._process = process
        process.report(AskForState())
        while not process.has_whole_state:
            process.wait_in_handler(inf)

    def take(self, owner: Any) -> Any:
        """Calls `on_take_over` if there is a state. An exception fails the start."""
        data = self._process.handed_state
        if not data:
            return None
        state = pickle.loads(data)
        data.clear()
        return owner.on_take_over(state)

    def give(self, owner: Any) -> Any:
        """Calls `on_hand_over` if the node wants the state."""
        if not self._process.hands_over:
            return None
        with self._reporting("on_hand_over raised"):
            state = owner.on_hand_over()
            if inspect.isawaitable(state):
                return self._give_later(state)
            self._send(state)
        return None

    async def _give_later(self, state: Awaitable[Any]) -> None:
        with self._reporting("on_hand_over raised"):
            self._send(await state)

    def _send(self, state: Any) -> None:
        report = self._process.report
        with self._reporting("the result of on_hand_over cannot be pickled:"):
            # Never by value, which would carry old code into the new process.
            data = pickle.dumps(state, pickle.HIGHEST_PROTOCOL)
            if len(data) > STATE_BYTES_MAX:
                report(StateEnd(f"it has {len(data)} bytes, and the limit is {STATE_BYTES_MAX}"))
                return
            for start in range(0, len(data), PART_BYTES):
                report(StatePart(data[start : start + PART_BYTES]))
            report(StateEnd())

    @contextlib.contextmanager
    def _reporting(self, what: str) -> Iterator[None]:
        """A bug in the old code must not block its own fix, so it only loses the state."""
        try:
            yield
        except Exception as error:
            traceback.print_exception(error)
            text = f"{what} {type(error).__name__}: {text_of(error)}"
            self._process.report(StateEnd(text[:PROBLEM_CHARS_MAX]))
