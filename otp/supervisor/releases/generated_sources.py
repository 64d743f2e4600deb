"""Saves the sources again if a `ready: exit` step changes them while the node starts."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import ExitStack
from functools import partial

from otp.core.loop.containment import contained
from otp.core.loop.reactor import Reactor, Timer
from otp.core.tree import WireSupervisor
from otp.releases import save
from otp.releases.table import Release
from otp.spec.diff import is_awaited
from otp.supervisor.releases.fork_servers import IMPORT_SECONDS_MAX
from otp.supervisor.releases.manager import ReleaseManager
from otp.supervisor.spawner import ChildProcess, Spawner


class GeneratedSources:
    """Gives the sources that a step has written to the children that start after it.

    Starts wait while it `is_loading`, until it calls `resume`. If the sources cannot be loaded, the
    node reports that and keeps its release.
    """

    def __init__(
        self,
        releases: ReleaseManager,
        reactor: Reactor,
        spawner: Spawner,
        *,
        tree: WireSupervisor,
        resume: Callable[[], None],
    ) -> None:
        self._releases = releases
        self._reactor = reactor
        self._spawner = spawner
        self._tree = tree
        self._resume = resume
        self._step: ChildProcess | None = None  # the results for any other step are outdated
        self._timer: Timer | None = None
        self._hold = ExitStack()

    @property
    def is_loading(self) -> bool:
        return self._step is not None

    def step_finished(self, step: ChildProcess) -> None:
        """Compares the sources, and starts over if a parallel step has finished before."""
        releases = self._releases
        current = releases.table.current
        if releases.has_deployed or not (current.code.file and current.modules):
            return
        if self._timer is None:
            self._hold.enter_context(releases.holding())
        else:
            self._timer.cancel()
        self._step = step
        seconds = IMPORT_SECONDS_MAX + current.import_extension
        late = f"loading them took more than {seconds:g} s"
        self._timer = self._reactor.after(seconds, lambda: self._end(step, late))
        releases.accept_step_output(current, lambda _: self._compare(step))

    def _compare(self, step: ChildProcess) -> None:
        code = self._releases.table.current.code
        self._releases.in_thread(partial(save.differs, code), partial(self._compared, step))

    def _compared(self, step: ChildProcess, differs: bool | str) -> None:
        current = self._releases.table.current
        if isinstance(differs, str):
            self._end(step, differs)
        elif differs and step is self._step:
            self._releases.save(current.code.folder, current.modules, partial(self._saved, step))
        else:
            self._end(step)

    def _saved(self, step: ChildProcess, new: Release | str) -> None:
        if isinstance(new, str):
            self._end(step, new)
        elif step is self._step:
            self._releases.prepare(new, partial(self._imported, step, new), self._tree)

    def _imported(self, step: ChildProcess, new: Release, problem: str) -> None:
        if step is self._step and not problem and not self._releases.has_deployed:
            table = self._releases.table
            for process in self._spawner.processes.values():
                is_job = is_awaited(process.spec) or process.spec.restart == "temporary"
                if process.release is not None and not is_job:  # a crash must not change its code
                    table.pin(process.address, process.release)
            table.current = new  # not a commit: no rollback may return to the previous boot's files
        self._end(step, problem)

    def _end(self, step: ChildProcess, problem: str = "") -> None:
        if step is not self._step:
            return
        assert self._timer is not None
        self._timer.cancel()
        self._timer = None
        self._step = None
        with contained():  # children wait for `resume`
            if problem:
                self._spawner.report(
                    step,
                    f"later children do not get the sources that this step has changed: {problem}; "
                    "fix that and use `otp deploy`, or restart the node",
                )
            self._hold.close()
        self._resume()
