"""Restarts children for `otp restart`: together, or one at a time with `--rolling`."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import cast

from otp.core.messages import Reason
from otp.core.protocol.paths import is_in_any
from otp.core.tree import WireChild
from otp.releases.moved_links import links_of
from otp.releases.table import Release
from otp.spec.diff import Path
from otp.spec.replicas import is_replica_group
from otp.spec.tree import READY_SECONDS_MAX
from otp.supervisor import events as e
from otp.supervisor.probes import HealthMonitor, PollingProbe
from otp.supervisor.running import RunningSupervisor
from otp.supervisor.spawner import ChildProcess
from otp.supervisor.started_with import previous_version, real_folder, what_changed
from otp.updates.checks import require_checks
from otp.updates.drain import serves
from otp.updates.groups import GroupKeeper
from otp.updates.policy import options_of
from otp.updates.progress import WARNINGS_MAX
from otp.updates.replace import ProcessReplacer, SwapOptions
from otp.updates.singletons import claiming
from otp.updates.steps import RolledBack, Steps, UpdateAborted, aborting
from otp.updates.update import Update


class Restarter:
    """Restarts children with the specs that they have."""

    def __init__(self, update: Update, replacer: ProcessReplacer) -> None:
        self._update = update
        self._progress = update.progress
        self._supervisors = update.supervisors
        self._replacer = replacer
        self._groups = GroupKeeper(update, replacer)

    def restart(self, groups: Sequence[Sequence[Path]], *, rolling: bool) -> Steps[None]:
        """Restarts each group in turn. The children of a group all stop before the first starts."""
        if not self._update.loads_code:  # with new code, the checks have come first
            yield from self.require_checks(rolling=rolling)
        with self._update.on_exit(self._note_kill):
            yield from self._restart_groups(groups, rolling=rolling)

    def require_checks(self, *, rolling: bool, release: Release | None = None) -> Steps[None]:
        """Runs the `check` of each child that the restart touches."""
        restarting = []
        signalled = []
        for path in self._update.paths:
            for one in self._one_by_one(path, rolling=rolling):
                if rolling and release is None and self._gets_signal(one):
                    signalled.append("/".join(one))
                else:
                    restarting.append("/".join(one))
        return require_checks(self._update, restarting, signalled=signalled, release=release)

    def _note_kill(
        self, above: RunningSupervisor, key: int, process: ChildProcess, reason: Reason
    ) -> None:
        """Tells the command about a process that did not obey its stop: it may have lost work."""
        # Only a kill during a stop is of interest, and only if its reason explains it.
        if not (process.stopping and reason.kind == "killed" and reason.text):
            return
        kills = self._progress.info.kills
        addresses = ["/".join(path) for path in self._update.paths]
        # The listener also hears of children that this restart does not touch.
        if is_in_any(process.address, addresses) and len(kills) < WARNINGS_MAX:
            note = f"{process.path} was killed: {reason.text}"
            if process.spec.kind == "program":
                field = "stop_command" if process.spec.stop_command else "stop_signal"
                note += f"; check its `{field}` and `shutdown`"
            self._progress.set(kills=(*kills, note))

    def _restart_groups(self, groups: Sequence[Sequence[Path]], *, rolling: bool) -> Steps[None]:
        def guarded(paths: Sequence[Path], steps: Steps[None]) -> Steps[None]:
            if not (rolling or self._update.loads_code):
                return steps  # a plain restart is an order to stop, whatever follows
            return self._replacer.guard.replacing(
                dict.fromkeys(paths), steps, self._update.check_interrupted
            )

        if rolling and not self._update.loads_code:  # with new code, this check has come first
            yield from self._replacer.guard.check(
                dict.fromkeys(self._update.paths), self._update.check_interrupted
            )
        for group in groups:
            if len(group) > 1:
                yield from guarded(group, self._restart_together(group))
                continue
            paths = self._one_by_one(group[0], rolling=rolling)
            self._progress.set(changes=self._progress.info.changes + len(paths) - 1)
            for path in paths:
                # A program that only gets its `reload_signal` keeps running, so no
                # group follows it.
                if not (rolling and self._has_reload_signal(path)):
                    yield from self._groups.make_way("/".join(path))
                yield from self._update.between_children()
                above = self._supervisors.supervisor_at(path[:-1])
                if above is not None and above.spec.per_key:  # the path names one key
                    yield from self._replace_key(path, above)
                elif not self._was_scaled_away(path):
                    steps = self._roll(path) if rolling else self._replacer.restart(path)
                    steps = claiming(self._supervisors, path, steps)
                    yield from guarded([path], self._replacer.drainer.holding_worker(path, steps))
                self._progress.set(done=self._progress.info.done + 1)

    def _one_by_one(self, path: Path, *, rolling: bool) -> list[Path]:
        """The child, or its replicas or keys if they must not all stop at the same time."""
        group = self._supervisors.supervisor_at(path)
        # `--rolling` replaces the running keys one at a time.
        if rolling and group is not None and group.spec.per_key and not group.is_stopping:
            return [(*path, entry.id) for entry in group.entries()]
        # Anything but a running group of replicas restarts as a whole.
        if group is None or group.is_stopping or not is_replica_group(group.spec):
            return [path]
        children = [group.child(spec.id) for spec in group.specs]
        if rolling:
            # Failed replicas start again, but not those that were stopped or have finished.
            chosen = [
                child
                for child in children
                if child.is_enabled and (child.is_active or not child.has_finished)
            ]
        elif any(options_of(spec, group).order == "start_first" for spec in group.specs):
            # Even a plain restart goes one by one, since stopping the group would
            # defeat that order.
            chosen = [child for child in children if not child.is_kept_stopped]
        else:
            return [path]
        return [(*path, child.id) for child in chosen]

    def _replace_key(self, path: Path, keys: RunningSupervisor) -> Steps[None]:
        """Gives a running key a new process. The mailroom holds its messages meanwhile."""
        label = path[-1]
        old = next(filter(serves, keys.child(label).processes), None)
        if old is None:
            return  # it has stopped since the update was planned
        options = SwapOptions(switch=lambda _: self._progress.emit(path, "stopped"))
        try:
            with aborting():
                swapped = yield from self._replacer.swap(old, options)
        except UpdateAborted as error:
            if error.state != "failed":
                raise
            problem = str(error).removeprefix(f"{old.path} ")
            raise self._progress.failure_of(path[:-1], problem) from None
        if swapped.new is not None:
            self._update.child_updated(path, "started", swapped.new.os_pid)
        self._update.next_pause = options_of(keys.spec.children[0], keys).pause or 0.0

    def _has_reload_signal(self, path: Path) -> bool:
        spec = self._supervisors.child(path).spec
        return isinstance(spec, WireChild) and bool(spec.reload_signal)

    def _gets_signal(self, path: Path) -> bool:
        """Whether a rolling restart would send the `reload_signal` now, and not replace it."""
        spec = self._supervisors.child(path).spec
        process = self._supervisors.process_at(path)
        if not (isinstance(spec, WireChild) and spec.reload_signal and process and serves(process)):
            return False
        new = self._supervisors.launcher.next_spec(spec, process.address)
        return not what_changed(process, new, after_signal=True)

    def _was_scaled_away(self, path: Path) -> bool:
        child = self._supervisors.child(path)
        # A scale or reload has removed this replica while the restart was waiting for its turn.
        return bool(child.parent and is_replica_group(child.parent.spec) and child.spec is None)

    def _restart_together(self, paths: Sequence[Path]) -> Steps[None]:
        """Stops siblings in reverse order, then starts them. None stays behind as stopped."""
        yield from self._update.between_children()
        before = {path: self._supervisors.process_at(path) for path in paths}
        for path in reversed(paths):
            if not self._update.is_stopped(path):
                yield from self._replacer.stop(path, returns=True)
        first_error: UpdateAborted | None = None
        for number, path in enumerate(paths):
            old = before[path]
            run = None
            if old and isinstance(first_error, RolledBack):  # later siblings go back with it
                run = previous_version(old)
            try:
                with aborting():
                    yield from self._replacer.restart(path, run=run, stopped=True, old=old)
                    if first_error is None:
                        self._progress.set(done=self._progress.info.done + 1)
            except UpdateAborted as error:
                if first_error is None:
                    first_error = error
                    failed = self._supervisors.display_path(path)
                # This child is down, so its supervisor starts the later ones once it is back.
                if error.state == "failed" and not isinstance(error, RolledBack):
                    later = tuple(other[-1] for other in paths[number + 1 :])
                    yield from self._update.ask(path, e.StartAfter(first=path[-1], ids=later))
                    break
        if first_error is not None:
            self._update.blame(failed)
            raise first_error

    def _roll(self, path: Path) -> Steps[None]:
        """One step of a rolling restart: a new process on trial, or the `reload_signal`."""
        spec = self._update.spec_at(path)
        process = self._supervisors.process_at(path)
        why = ""
        # Only a program that is up can reload itself. Any other gets a new process.
        if isinstance(spec, WireChild) and spec.reload_signal and process and serves(process):
            new = self._supervisors.launcher.next_spec(spec, process.address)
            why = what_changed(process, new, after_signal=True)
            if not why:
                folder = real_folder(new) or process.folder
                links = links_of(new, folder)
                yield from self._signal(path, spec, process)
                process.folder = folder  # a later rollback returns to the release that it runs now
                process.links = links
                return
            why = f"{why}, so it was restarted instead of being sent its `reload_signal`"
        if isinstance(spec, WireChild):
            yield from self._replacer.restart(path, mode="trial", why=why)
        else:
            yield from self._roll_supervisor(path)

    def _roll_supervisor(self, path: Path) -> Steps[None]:
        """Restarts a supervisor as a whole. If that fails, its exits must not stop the tree."""
        child = self._supervisors.child(path)
        yield from self._replacer.restart(path, mode="trial")
        if (inner := self._supervisors.supervisor_at(path)) is not None:
            child.set_recovering(True)
            yield from self._check_programs(path, inner)
            child.set_recovering(False)

    def _signal(self, path: Path, spec: WireChild, process: ChildProcess) -> Steps[None]:
        """Lets a program reload itself. It must stay, and pass a probe that asks it again."""
        options = options_of(spec, self._supervisors.supervisor_at(path[:-1]))
        self._update.spawner.kill(process, spec.reload_signal)
        self._update.child_updated(path, "reloading", process.os_pid)
        self._update.work_on(path, "on trial", options.stable_for or 0.0, waits=True)
        yield from self._watch(path, process, options.stable_for or 0.0, lambda: False)
        ready = process.spec.health and process.spec.health.ready
        # Only these probes can ask again. The others wait for a sign that comes once, at the start.
        if ready and ready.how in ("tcp", "http", "exec") and serves(process):
            results: list[str] = []
            probe = PollingProbe(cast(HealthMonitor, process.health), ready, results.append)
            probe.start()
            seconds = ready.timeout or READY_SECONDS_MAX
            try:
                self._update.work_on(path, "starting", seconds)
                yield from self._watch(path, process, seconds, lambda: "" in results)
            finally:
                probe.stop()
            if "" not in results and serves(process):
                problem = f"is not ready {seconds:g} s after its `reload_signal`: {probe.problem}"
                raise self._progress.failure_of(path, problem)
        self._update.next_pause = options.pause or 0.0

    def _watch(
        self, path: Path, process: ChildProcess, seconds: float, is_over: Callable[[], bool]
    ) -> Steps[None]:
        yield from self._update.poll(
            lambda: serves(process) and not is_over(), seconds, can_cancel=False
        )
        if not serves(process):
            self._update.check_may_start(path)
            why = self._supervisors.child(path).last_exit or "killed"
            if why == "normal: recycled":  # its next process is a fresh one anyway
                return
            raise self._progress.failure_of(path, f"exited after its `reload_signal`: {why}")

    def _check_programs(self, path: Path, inner: RunningSupervisor) -> Steps[None]:
        """Watches the programs of a restarted supervisor, which had no trial of their own."""
        programs = [
            (below, spec)
            for below in self._supervisors.all([inner])
            for spec in below.specs
            if isinstance(spec, WireChild) and spec.kind == "program" and spec.autostart
        ]
        seconds = max(
            (options_of(spec, below).stable_for or 0.0 for below, spec in programs), default=0
        )
        self._update.work_on(path, "on trial", seconds, waits=True)
        yield from self._update.sleep(seconds, unless=lambda: self._update.is_stopped(path))
        self._update.check_may_start(path)
        for below, spec in programs:
            why = below.child(spec.id).last_exit
            # Its supervisor is new, so any crash or restart has happened since this restart.
            if _is_crash(why) or below.child(spec.id).restarts:
                child = (*below.address.split("/"), spec.id)
                raise self._progress.failure_of(child, f"exited again: {why}")


def _is_crash(last_exit: str) -> bool:
    return last_exit.partition(":")[0] in ("crash", "killed")
