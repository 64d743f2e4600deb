"""A `map` whose calls go through a `submit` that the program has set on the executor.

tqdm's `process_map` counts its calls in that way. As in the standard pool, a chunk is one call.
"""

# A process pool loads this module at its start. Only the worker of a node needs the lazy names.
import threading
import time
from collections import deque
from functools import partial
from itertools import islice
from types import CoroutineType
lazy from collections.abc import Callable, Iterator
lazy from concurrent.futures import Future
lazy from typing import Any

lazy from otp.tasks.runner import PoolRunner
lazy from otp.worker import process_end

EARLIER = "otp_earlier_results"
"""The attribute in which the future of a failed chunk has the results before the failure."""


def results(
    submit: Callable[..., Future[Any]],
    function: Callable[..., Any],
    rows: Iterator[tuple[Any, ...]],
    *,
    chunksize: int,
    buffersize: int | None,
    end: float,
    run_chunk: Callable[..., list[Any]],
) -> Iterator[Any]:
    """Submits the first `buffersize` chunks now. `end` (monotonic) limits the wait for results.

    `run_chunk(function, rows)` is `run_rows`, or what takes its place in another kind of worker.
    """
    if chunksize == 1:
        calls = (submit(function, *row) for row in rows)
    else:
        run = partial(run_chunk, function)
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
        if PoolRunner.restart_timer is not None:  # each item has the whole `call_timeout`
            PoolRunner.restart_timer()
        value = function(*row)
        values.append(process_end.run_coroutine(value) if type(value) is CoroutineType else value)
        process_end.end_fork()
    return values
