"""The future of an executor's call."""

from concurrent import futures
from concurrent.futures import _base
lazy from typing import Any

from otp.pools.calls import CANCELLED, Failure
from otp.pools.dispatch import Call
from otp.pools.engine import Engine


class Future(futures.Future):  # type: ignore[type-arg]
    """A call that a worker has got ahead stays pending, and can be cancelled until it begins."""

    _work: tuple[Engine, Call] | None = None
    """None once the engine is done with it, so that a kept future holds no descriptors."""

    def cancel(self) -> bool:
        if (work := self._work) is None:
            return super().cancel()
        engine, call = work
        if not engine.cancel(call):
            # Another thread may be cancelling it, and need not have finished.
            return call.is_cancelled and super().cancel()
        settle(self, CANCELLED)
        return self.cancelled()

    def running(self) -> bool:
        if (work := self._work) is not None and work[0].is_running(work[1]):
            self._mark_running()
        return super().running()

    def __repr__(self) -> str:
        if (work := self._work) is not None and work[1].has_begun:
            self._mark_running()
        return super().__repr__()

    def _mark_running(self) -> None:
        with self._condition:
            if self._state == _base.PENDING:
                self._state = _base.RUNNING

    def forget_waiters(self) -> None:
        """In a fork: drops the parent's callbacks, and a lock that one of its threads may hold."""
        super().__init__()


def settle(future: Future, result: Any) -> None:
    """Gives a future its value, a `Failure`, or CANCELLED."""
    try:
        if type(result) is Failure:
            future.set_exception(result.error)
        elif result is not CANCELLED:
            future.set_result(result)
        else:
            try:
                futures.Future.cancel(future)
            finally:  # or `wait` and `as_completed` would wait for ever
                if future.cancelled():
                    future.set_running_or_notify_cancel()
    except futures.InvalidStateError:  # the program has settled it itself
        return
    finally:
        future._work = None
