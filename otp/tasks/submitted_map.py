"""A `map` whose calls go through a `submit` that the program has set on the executor.

tqdm's `process_map` counts its calls in that way. As in the standard pool, a chunk is one call.
"""

from __future__ import annotations

import threading
import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping
from concurrent.futures import Future
from functools import partial
from itertools import islice
from types import CoroutineType
from typing import Any

from otp.tasks.pool_calls import EARLIER
from otp.tasks.runner import PoolRunner
from otp.worker import process_end


def results(
    submit: Callable[..., Future[Any]],
    function: Callable[..., Any],
    rows: Iterator[tuple[Any, ...]],
    *,
    chunksize: int,
    buffersize: int | None,
    end: float,
) -> Iterator[Any]:
    """Submits the first `buffersize` chunks now. `end` (monotonic) limits the wait for results."""
    if chunksize == 1:
        calls = (submit(function, *row) for row in rows)
    else:
        run = partial(run_rows, function)
        calls = (submit(run, chunk) for chunk in iter(lambda: list(islice(rows, chunksize)), []))
    return _values(deque(islice(calls, buffersize)), calls, end, has_chunks=chunksize > 1)


def _values(
    added: deque[Future[Any]], others: Iterator[Future[Any]], end: float, *, has_chunks: bool
) -> Iterator[Any]:
    try:
        while added:
            added[0].exception(min(end - time.monotonic(), threading.TIMEOUT_MAX))  # only waits
            yield from getattr(added[0], EARLIER, ())
            values = [added[0].result()]
            added.popleft()
            if has_chunks:
                values = values[0][::-1]
            while values:
                yield values.pop()  # nothing here refers to it any more
            added.extend(islice(others, 1))
    finally:
        for future in added:
            future.cancel()


def run_rows(function: Callable[..., Any], rows: list[tuple[Any, ...]]) -> list[Any]:
    """Runs a chunk in a worker, unless `Executor.submit` has recognised it."""
    values = []
    for row in rows:
        values.append(run_item(function, row, {}))
        process_end.end_fork()
    return values


def run_item(function: Callable[..., Any], row: Iterable[Any], keywords: Mapping[str, Any]) -> Any:
    """Runs a plain or `async def` function in a worker, with the whole `call_timeout`."""
    if PoolRunner.restart_timer is not None:
        PoolRunner.restart_timer()
    value = function(*row, **keywords)
    return process_end.run_coroutine(value) if type(value) is CoroutineType else value
