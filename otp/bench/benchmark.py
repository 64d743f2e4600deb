"""Runs a benchmark on real processes: starts the tree, waits, kills, and stops it."""

from __future__ import annotations

import os
import signal
import tempfile
import time
from collections.abc import Callable, Sequence
from contextlib import suppress

import msgspec

from otp.bench import results
from otp.bench.conflicts import conflicts
from otp.bench.pace import Pace
from otp.bench.plan import make_plan, short, stable_for
from otp.bench.private_node import TICK_SECONDS, PrivateNode
from otp.bench.recovery import Recovery
from otp.bench.results import BenchResult, Kill
from otp.client.nodes.run_dir import runs_home
from otp.client.start import STOP_SECONDS_MAX
from otp.core.errors import Disconnected, OtpError, StartError
from otp.core.requests import NodeInfo, ProcessInfo
from otp.core.system.linux import kill_quietly
from otp.core.tree import WireChild
from otp.spec import encode
from otp.spec.checks import check
from otp.spec.tree import NodeOptions, Supervisor

CALM_SECONDS = 0.02
"""The pause before each kill, so that the benchmark's own requests do not delay the restart."""
DISTURBANCES_MAX = 10
"""After so many restarts without a kill between them, the benchmark stops waiting for calm."""
NOT_REACHED = "not measured before the interruption"


class Progress(msgspec.Struct, frozen=True):
    """A progress report of a running benchmark.

    `done` of `total` kills are over. `doing` may be a wait: for `seconds`, because of `why`.
    """

    done: int
    total: int
    doing: str
    seconds: float = 0.0
    why: str = ""


class _Interrupted(Exception):
    """Ends a benchmark early, after a call to `interrupt`."""


class Benchmark:
    """One run of `otp bench`. Raises SpecError for the tree, and ValueError for other arguments."""

    def __init__(
        self,
        tree: Supervisor,
        paths: Sequence[str],
        *,
        kills: int,
        settle: float,
        timeout: float,
        observe: float | None = None,
    ) -> None:
        if not 1 <= kills <= results.KILLS_MAX:
            raise ValueError(f"kills is {kills}; use 1 to {results.KILLS_MAX}")
        if settle < 0 or timeout <= 0:
            text = f"settle is {settle:g} and timeout is {timeout:g}"
            raise ValueError(f"{text}; use 0 or more for settle, and more than 0 for timeout")
        if observe is not None and observe < 0:
            raise ValueError(f"observe is {observe:g}; use 0 or more")
        check(tree)
        has_cluster = tree.node is not None and tree.node.cluster is not None
        self.plan = make_plan(encode.tree(tree), paths, has_cluster=has_cluster)
        self.observe: dict[str, float] = {}
        for path in self.plan.targets:
            default = max(results.OBSERVE_SECONDS, stable_for(self.plan, path))
            self.observe[path] = default if observe is None else observe
        self._tree = tree
        self._options = tree.node or NodeOptions()
        self._settle, self._timeout, self._total = settle, timeout, kills * len(self.plan.targets)
        self._remaining = dict.fromkeys(self.plan.targets, kills)
        self._kills: dict[str, list[Kill]] = {path: [] for path in self.plan.targets}
        self._unmeasured = dict.fromkeys(self.plan.targets, 0)  # kills without a recovery
        self._failures: dict[str, tuple[str, list[str]]] = {}
        self._left_out = {**self.plan.left_out}
        self._left_behind: list[str] = []
        self._start_seconds: float | None = None
        self._stop_seconds: float | None = None
        self._waited = 0.0
        self._interrupts = self._disturbances = 0
        self._show: Callable[[Progress], None] = lambda progress: None
        self._node: PrivateNode
        self._pace: Pace
        self._recovery: Recovery
        self._victim = ""

    def require_alone(self) -> None:
        """Raises OtpError if another process has a port or a folder of the tree."""
        if found := next(conflicts(self.plan, self._options.run_dir), ""):
            raise OtpError(f"{found}; stop it, or give the tree other ports and folders")

    def interrupt(self) -> None:
        """Ends `run` early; a second call kills the tree. It may be called by a signal handler."""
        self._interrupts += 1

    def run(self, show: Callable[[Progress], None] | None = None) -> BenchResult:
        """Measures, and returns when no process is left. Raises StartError, OtpError."""
        self._show = show or self._show
        self.require_alone()
        with tempfile.TemporaryDirectory(prefix="bench-", dir=runs_home()) as folder:
            # After a failure, the others get a new node. Each one ends the kills of a child.
            for number in range(len(self.plan.targets)):
                if self._remaining and not self._interrupts:
                    os.mkdir(own := os.path.join(folder, str(number)), 0o700)
                    self._run_node(own)
        result = self.result()
        if not (result.children or result.interrupted):
            raise OtpError("no child was running when its turn came; nothing was measured")
        return result

    def _run_node(self, folder: str) -> None:
        self._pace, self._victim, self._disturbances = Pace(self.plan), "", 0
        self._node = node = PrivateNode(self.plan, self._tree, folder)
        self._recovery = Recovery(self.plan, time.time())
        try:
            with suppress(_Interrupted):
                self._start()
                while self._remaining and not self._recovery.problem:
                    self._kill_next()
        except EOFError, Disconnected:
            self._recovery.fail("the node has exited")
        finally:
            node.stop(max(self._timeout, STOP_SECONDS_MAX), self._may_wait)
            self._left_behind += node.left_behind
        problem = self._recovery.problem
        if self._stop_seconds is None or not problem:  # that of a whole tree, if there was one
            self._stop_seconds = node.stop_seconds
        if not problem:
            return
        output = node.output(self._recovery.culprit)
        if self._victim:
            self._failures[self._victim] = f"did not recover: {problem}", output
            self._remaining.pop(self._victim, None)
        elif self._failures:
            text = f"not measured: the tree did not start again: {problem}"
            self._failures |= {path: (text, []) for path in self._remaining}
            self._remaining.clear()
        else:
            raise StartError(who="the tree", reason="\n    ".join((problem, *output)))

    def _may_wait(self) -> bool:
        self._emit_progress("stopping the tree")
        return self._interrupts < 2

    def _start(self) -> None:
        begun, node, recovery = time.time(), self._node, self._recovery
        node.launch()
        with suppress(EOFError):  # the lifeline says why
            while not (node.lifeline.readable or recovery.problem):
                self._read(TICK_SECONDS, "starting the tree")
                if time.time() - begun > self._timeout:
                    self._confirm()
                    recovery.time_out(self._timeout)
        if recovery.problem:
            return
        try:
            node.check_start()
        except StartError as error:
            with suppress(EOFError):  # the last reports name the child
                self._read_arrived()
            recovery.problem = str(error.reason)
            return
        self._await_ready("starting the tree")
        if self._start_seconds is None and not recovery.problem:
            self._start_seconds = recovery.ready_at - begun

    def _kill_next(self) -> None:
        """Kills the next child and measures. Returns without a kill if the tree changes first."""
        turn = self._pace.next_turn(self._remaining, time.time())
        path, begun = turn.path, time.time()
        recovery = self._recovery = Recovery(self.plan, begun)
        while (seconds := turn.at - time.time()) > 0 and recovery.changed_at == begun:
            self._read(min(seconds, TICK_SECONDS), f"next is {short(path)}", seconds, turn.why)
        self._waited += max(0.0, min(time.time(), turn.at) - begun)
        pid = next((row.pid for row in self._confirm() if row.path == path), 0)
        doing = f"killing {short(path)}"
        self._emit_progress(doing)
        self._read(CALM_SECONDS, doing)
        self._read_arrived()
        if recovery.changed_at != begun or not recovery.is_ready:
            self._disturbed()
            return
        self._disturbances = 0
        if not pid:
            del self._remaining[path]
            if not self._kills[path]:
                self._left_out[path] = "it was not running"
            return
        self._pace.killed(path)
        self._victim, killed_at = path, time.time()
        kill_quietly(pid, signal.SIGKILL)
        self._unmeasured[path] += 1
        recovery = self._recovery = Recovery(self.plan, killed_at, path)
        self._await_ready(doing)
        if not recovery.problem:
            self._kills[path].append(recovery.measured())
            self._unmeasured[path] -= 1
            self._remaining[path] -= 1
            if not self._remaining[path]:
                del self._remaining[path]
                self._observe(path)

    def _observe(self, path: str) -> None:
        """Watches the tree after the last kill of a child, for crashes that `settle` misses.

        A program may run for seconds before it fails on a stale lock. Until now, the next kill has
        always come before that crash.
        """
        recovery = self._recovery
        doing = f"checking that {short(path)} stays up"
        relapses = recovery.relapses
        last_exit = recovery.last_exit
        until = recovery.ready_at + self.observe[path]
        while recovery.relapses == relapses and not recovery.problem:
            if (rest := until - time.time()) <= 0:
                if recovery.last_exit != last_exit:
                    self._note_late_exit(recovery.last_exit)
                return
            self._read(min(rest, TICK_SECONDS), doing)
        # The recovery was not over, so its measurement continues.
        self._kills[path].pop()
        self._unmeasured[path] += 1
        self._await_ready(doing, self.observe[path])
        if not recovery.problem:
            self._kills[path].append(recovery.measured())
            self._unmeasured[path] -= 1

    def _note_late_exit(self, text: str) -> None:
        if kills := self._kills.get(self._victim):
            crashes = (*kills[-1].crashes, f"later {text}")
            kills[-1] = msgspec.structs.replace(kills[-1], crashes=crashes)

    def _disturbed(self) -> None:
        """A child has started or exited between two kills, perhaps as a late effect of the last."""
        recovery = self._recovery
        self._await_ready("waiting until the tree is ready")
        if not recovery.first_exit:
            return
        self._note_late_exit(recovery.first_exit)
        self._disturbances += 1
        if self._disturbances >= DISTURBANCES_MAX:
            recovery.fail(f"children keep restarting without being killed: {recovery.first_exit}")

    def _await_ready(self, doing: str, at_least: float = 0.0) -> None:
        """Returns when the tree has been ready for `settle` and `at_least`, or with a problem."""
        recovery, begun = self._recovery, time.time()
        asked_at = begun
        while not recovery.problem:
            now = time.time()
            # Also from time to time: a job or a process that crashes has its row only for a while.
            if recovery.needs_rows or (not recovery.is_ready and now - asked_at > TICK_SECONDS):
                self._confirm()
                asked_at = now
            rest = recovery.changed_at + max(self._settle, at_least) - now
            if recovery.is_ready and rest <= 0:
                return
            if not recovery.is_ready and now - begun > self._timeout:
                self._confirm()
                if not recovery.is_ready:
                    recovery.time_out(self._timeout)
            self._read(min(rest, TICK_SECONDS) if recovery.is_ready else TICK_SECONDS, doing)

    def _confirm(self) -> list[ProcessInfo]:
        """Asks for the processes of the node, and judges them after the reports before them."""
        recovery, changed_at = self._recovery, self._recovery.changed_at
        try:
            rows: list[ProcessInfo] = self._node.control.ask(NodeInfo())
        finally:  # also if the node has exited, since its last reports say why
            self._read_arrived()
        if recovery.changed_at == changed_at:  # else the rows may be older than a report
            recovery.confirm(rows)
        return rows

    def _read_arrived(self) -> None:
        while self._node.control.readable and not self._recovery.problem:
            self._read(TICK_SECONDS, "")

    def _read(self, seconds: float, doing: str, wait: float = 0.0, why: str = "") -> None:
        """Takes one report. Progress is shown only if none comes, so it delays no restart."""
        if self._interrupts:
            raise _Interrupted
        report = self._node.control.report(time.monotonic() + seconds)
        if report is not None:
            self._recovery.add(report, is_restart=self._pace.add(report))
        elif seconds >= TICK_SECONDS and doing:
            self._emit_progress(doing, wait, why)

    def _emit_progress(self, doing: str, wait: float = 0.0, why: str = "") -> None:
        done = self._total - sum(self._remaining.values())
        self._show(Progress(done, self._total, doing, wait, why))

    def result(self) -> BenchResult:
        """Returns what is known, also after `run` has raised an error."""
        children, left_out = {}, {**self._left_out}
        for path, kills in self._kills.items():
            problem, output = self._failures.get(path, ("", []))
            if kills or problem:
                spec = self.plan.places[path].spec
                assert isinstance(spec, WireChild), "only processes are killed"
                has_ready = spec.kind == "server" or bool(spec.health and spec.health.ready)
                name = short(path)
                children[name] = results.child_result(
                    name, kills, has_ready, problem, output, self._unmeasured[path]
                )
            elif self._interrupts:
                left_out.setdefault(path, NOT_REACHED)
        return BenchResult(
            children,
            {short(path): reason for path, reason in left_out.items()},
            self._start_seconds,
            self._stop_seconds or 0.0,
            self._waited,
            tuple(self._left_behind),
            self._interrupts > 0,
        )
