"""The worker's side of a replacement: it reports how far it has drained, and passes on its state.

The state travels through the node, which keeps it as bytes until a successor has started.

A deploy asks for the state before the stop, so that the worker can go on if there is none. With
its state sent, the worker does nothing until the node has decided. A rollback, and a deploy that
may discard the state, get it during the stop.
"""

from __future__ import annotations

import contextlib
import inspect
import os
import pickle
import traceback
from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from math import inf
from typing import Any

from otp.core import pickling
from otp.core.codec import encode
from otp.core.imports.importer import find, hands_over
from otp.core.protocol import frames
from otp.core.protocol.frames import (
    CALL,
    CAST,
    DRAIN,
    INFO,
    PROBE,
    STATE_BYTES_MAX,
    AskForState,
    Envelope,
    StateEnd,
    StatePart,
)
from otp.core.raised import text_of
from otp.worker.process import Process, ShutdownRequested

PART_BYTES = 1024 * 1024
PROBLEM_CHARS_MAX = 500

RunHook = Callable[[Callable[[], Any]], None]
"""Calls a hook, and awaits its result."""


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
        self._sent: int | None = None  # the size of the state, while the node has it as it is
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
        """Calls `on_hand_over` during the stop, if the node wants the state and lacks it."""
        if not self._process.hands_over or self._sent is not None:
            return None
        return self._call_hook(owner, self._send)

    def offer(self, owner: Any, run: RunHook, has_work: Callable[[], bool]) -> None:
        """Sends the state, and waits until the node stops the worker or lets it go on.

        `has_work`: a stop would still run code of the owner, such as a background task.
        Raises ShutdownRequested if the worker should exit at once, so that the state stays true.
        """
        process = self._process
        # A cancelled task may put its work back into the state, so the stop asks for it again.
        repeats = has_work() or any(map(_runs_code, process.mailbox.queue))
        run(partial(self._call_hook, owner, self._send))
        if repeats and (size := self._sent) is not None:
            again: list[int] = []
            run(partial(self._call_hook, owner, lambda data: again.append(len(data))))
            if again and again[0] < size:  # that state would be an empty one
                process.report(StateEnd("on_hand_over empties a worker that still has work"))
                repeats = False

        while self._sent is not None and process.is_state_wanted and not process.shutting_down:
            process.poll(inf, -1)
        process.is_state_wanted = False

        if self._sent is not None and process.shutting_down:
            if not repeats:
                raise ShutdownRequested
            process.report(StateEnd("it exited before its last on_hand_over had finished"))
        self._sent = None

    def _call_hook(self, owner: Any, then: Callable[[bytes], None]) -> Any:
        with self._reporting("on_hand_over raised"):
            state = owner.on_hand_over()
            if inspect.isawaitable(state):
                return self._pickle_later(state, then)
            self._pickle(state, then)
        return None

    async def _pickle_later(self, state: Awaitable[Any], then: Callable[[bytes], None]) -> None:
        with self._reporting("on_hand_over raised"):
            self._pickle(await state, then)

    def _pickle(self, state: Any, then: Callable[[bytes], None]) -> None:
        with self._reporting("the result of on_hand_over cannot be pickled:"):
            # Never by value, which would carry old code into the new process.
            then(pickle.dumps(state, pickle.HIGHEST_PROTOCOL))

    def _send(self, data: bytes) -> None:
        report = self._process.report
        if len(data) > STATE_BYTES_MAX:
            report(StateEnd(f"it has {len(data)} bytes, and the limit is {STATE_BYTES_MAX}"))
            return
        for start in range(0, len(data), PART_BYTES):
            report(StatePart(data[start : start + PART_BYTES]))
        report(StateEnd())
        self._sent = len(data)

    @contextlib.contextmanager
    def _reporting(self, what: str) -> Iterator[None]:
        """Tells the node why there is no state. An error in the hook is no crash of the worker."""
        try:
            yield
        except Exception as error:
            traceback.print_exception(error)
            text = f"{what} {type(error).__name__}: {text_of(error)}"
            self._process.report(StateEnd(text[:PROBLEM_CHARS_MAX]))


def _runs_code(envelope: Envelope) -> bool:
    return envelope.kind in (CALL, CAST, INFO) and envelope.frm != PROBE


def stop_without_hooks(payload: bytes) -> None:
    """Exits with NO_HOOKS_CODE if the class in a worker's payload lacks the hooks."""
    start = pickling.loads(payload)[0]
    if not hands_over(find(start) if isinstance(start, str) else start):
        os._exit(frames.NO_HOOKS_CODE)
