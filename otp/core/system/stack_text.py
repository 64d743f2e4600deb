"""Describes the threads and asyncio tasks of this process, in the format of `faulthandler`.

This code runs in signal handlers, so it imports nothing, reads no file and takes no lock. The text
has no values of variables, which could be secrets.
"""

from __future__ import annotations

import _thread
import gc
import sys
from collections.abc import Iterable, Iterator
from itertools import islice
from types import FrameType
from typing import Any

FRAMES_MAX = 100
"""Frames shown for one thread or task."""
TASKS_MAX = 2_000
"""Tasks examined in one process. Those with the same stack are shown once."""
ORDER = "(most recent call first):"


def describe(interrupted: FrameType | None) -> str:
    """Returns all stacks. `interrupted` is the frame that the signal handler was given."""
    others = sys._current_frames()
    del others[_thread.get_ident()]
    known = getattr(sys.modules.get("threading"), "_active", {})  # `enumerate` takes a lock
    threads = [("Main thread", [*_callers(interrupted)])]
    for ident, frame in others.items():
        threads.append((f"Thread {getattr(known.get(ident), 'name', ident)}", [*_callers(frame)]))
    parts = [f"{title} {ORDER}\n{_lines(frames)}" for title, frames in threads]
    try:
        parts += _describe_tasks(_tasks(frame for _, frames in threads for frame in frames))
    except Exception as error:  # asyncio is half imported, or a library has its own kind of task
        parts.append(f"The asyncio tasks cannot be shown: {error!r}\n")
    return "".join(parts)


def _callers(frame: FrameType | None) -> Iterator[FrameType]:
    while frame is not None:
        yield frame
        frame = frame.f_back


def _lines(frames: list[FrameType]) -> str:
    lines = [
        f'  File "{frame.f_code.co_filename}", line {frame.f_lineno} in {frame.f_code.co_name}\n'
        for frame in frames[:FRAMES_MAX]
    ]
    return "".join(lines) + ("  ...\n" if len(frames) > FRAMES_MAX else "")


def _tasks(frames: Iterable[FrameType]) -> list[Any]:
    """Returns the tasks of all running event loops. Only their frames show those of threads."""
    if (asyncio := sys.modules.get("asyncio")) is None:
        return []
    runs_loop = asyncio.BaseEventLoop.run_forever.__code__
    loops = {frame.f_locals.get("self") for frame in frames if frame.f_code is runs_loop}
    loops.add(asyncio._get_running_loop())  # uvloop has no frame
    return [task for loop in loops - {None} for task in asyncio.all_tasks(loop)]


def _describe_tasks(tasks: list[Any]) -> Iterator[str]:
    by_stack: dict[str, list[str]] = {}
    for task in tasks[:TASKS_MAX]:
        frames = [*islice(_awaited(task.get_coro()), sys.getrecursionlimit())]
        by_stack.setdefault(_lines(frames[::-1]), []).append(task.get_name())
    for lines, names in sorted(by_stack.items(), key=lambda item: min(item[1])):
        more = f" and {len(names) - 1} more" if len(names) > 1 else ""
        yield f"Task {min(names)}{more} {ORDER}\n{lines}"
    if len(tasks) > TASKS_MAX:
        yield f"{len(tasks) - TASKS_MAX} more tasks are not shown.\n"


def _awaited(step: Any) -> Iterator[FrameType]:
    """Follows a chain of `await`. `Task.get_stack` only returns its first frame."""
    while step is not None:
        match type(step).__name__:
            case "coroutine":
                frame, step = step.cr_frame, step.cr_await
            case "async_generator":
                frame, step = step.ag_frame, step.ag_await
            case "generator":
                frame, step = step.gi_frame, step.gi_yieldfrom
            case "async_generator_asend" | "async_generator_athrow" | "coroutine_wrapper":
                step = gc.get_referents(step)[0]  # no attribute leads to what these wrap
                continue
            case _:
                return
        if frame is not None:
            yield frame
