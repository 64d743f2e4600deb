"""`ProcessPoolExecutor.generate`, with the code of `otp.Executor`."""

import os
import pickle
import shutil
import tempfile
from contextlib import closing
from functools import partial
lazy from collections.abc import Callable, Generator, Iterable, Iterator
lazy from concurrent.futures import Future
lazy from typing import Any

from otp.pools import pickles, worker
from otp.tasks import generators, open_streams
from otp.worker.call import task_name


def results(
    submit: Callable[..., Future[Any]], call: partial[Iterable[Any]], owner: object
) -> Iterator[Any]:
    """Yields the results of a generator in a worker. `owner` is for `open_streams.join`."""
    folder = tempfile.mkdtemp(prefix="otp-pool-")
    program = os.getpid()
    stream = open_streams.Stream(owner)
    arriving: Any = generators.results(
        lambda: f"{folder}/s", submit, partial(_Pickled(call)), stream
    )
    try:
        with closing(arriving):
            for data in arriving:
                yield pickle.loads(data)
    finally:
        if os.getpid() == program:
            shutil.rmtree(folder, ignore_errors=True)


class _Pickled:
    """Runs the generator, and pickles its results as the pool does. It has the function's name."""

    def __init__(self, call: partial[Iterable[Any]]) -> None:
        self._call = call
        self.__name__ = task_name(call)

    def __call__(self) -> Generator[bytes]:
        for value in self._call():
            yield pickles.dumps(value)
            worker.restart_timer()  # each result has the whole time
