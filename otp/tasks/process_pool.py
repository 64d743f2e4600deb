"""`otp.ProcessPoolExecutor`: our executor, with the arguments and the base of the standard pool.

It has a module of its own since that base imports `multiprocessing`, which `otp.Executor` avoids.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from concurrent import futures
from multiprocessing.context import BaseContext
from typing import Any, SupportsIndex

from otp.tasks import ignored_hooks
from otp.tasks.executor import Executor


# `Executor` comes first, so no code of the standard pool runs. That base is only for `isinstance`.
class ProcessPoolExecutor(Executor, futures.ProcessPoolExecutor):
    """Replaces `concurrent.futures.ProcessPoolExecutor`. A crash fails only the call that it hits.

        if __name__ == "__main__":
            with otp.ProcessPoolExecutor(4) as executor:
                squares = list(executor.map(square, range(100)))

    As with "spawn", each worker runs the top level of your script, and gets its functions and
    global variables from there. So a variable that you set below the guard does not reach the
    workers: pass it as an argument, or in `initargs`. A call outside the guard raises
    `StartError`. An executor that a worker creates runs the script too.

    With `fork=True`, each worker is instead a copy of your program as it was at the first call. A
    script without a guard forks too, unless you pass `fork`, `run_script` or `mp_context`.

    With `mp_context=multiprocessing.get_context("fork")`, workers do not run the script. They get
    a copy of each variable that a call needs, as with `otp.Executor`. Other contexts have no
    effect. `run_script` makes the same choice, and takes precedence.

    The methods and all other arguments are those of `otp.Executor`.
    """

    _name = "otp.ProcessPoolExecutor"

    def __init__(
        self,
        max_workers: SupportsIndex | None = None,
        mp_context: BaseContext | None = None,
        initializer: Callable[..., object] | None = None,
        initargs: tuple[Any, ...] = (),
        *,
        max_tasks_per_child: SupportsIndex | None = None,
        call_timeout: float | None = None,
        finalizer: Callable[[], object] | None = None,
        preload: Iterable[str] = (),
        run_script: bool | None = None,
        fork: bool | None = None,
    ) -> None:
        counts = {"max_workers": max_workers, "max_tasks_per_child": max_tasks_per_child}
        for name, count in counts.items():
            if not isinstance(count, SupportsIndex | None):
                raise TypeError(f"{name} must be an integer, not {count!r}")

        # By now, the program may have put a mock or our class under the name of that base.
        ignored_hooks.mention(self, ProcessPoolExecutor.__bases__[-1], ProcessPoolExecutor._name)

        # A program that asks for "fork" may have no guard, or set its variables below it.
        is_fork = mp_context is not None and mp_context.get_start_method() == "fork"
        has_no_mode = fork is None and run_script is None and mp_context is None
        if run_script is None and not is_fork and not fork:
            run_script = True

        super().__init__(
            max_workers,
            initializer=initializer,
            initargs=initargs,
            max_tasks_per_child=max_tasks_per_child,
            call_timeout=call_timeout,
            finalizer=finalizer,
            preload=preload,
            run_script=run_script,
            fork=fork,
        )
        if has_no_mode:
            self._may_fork = True
