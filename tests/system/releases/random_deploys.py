"""Mixes good and broken deploys, rollbacks, cancellations and kills, under load.

    python -m tests.system.releases.random_deploys --seed 7 --steps 100

A seed repeats the steps, but not their timing. So a step that races with a deploy may end in either
release, as long as the node says which. After each step, every call since the last one is judged.

The layout `broken` has no load. Its releases may break later, and its node restarts between steps:
see `tests/going_back/`.
"""

from __future__ import annotations

import argparse
import itertools
import random
import tempfile
import uuid
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import psutil

import otp
from otp.core.requests import CancelUpdate, ProcessInfo, Rollback, UpdateInfo, WatchUpdate
from otp.testing import eventually
from tests.going_back import real
from tests.support.mistakes import MistakesFile
from tests.support.orphans import mark_session
from tests.support.ports import free_ports
from tests.system.help import PATIENCE_SECONDS, assert_gone, family, leaves_nothing
from tests.system.releases import busy_shop
from tests.system.releases.busy_shop import ADDRESSES, FAULTS, Caller
from tests.system.releases.projects import Project

ACTIONS = ("deploy", "broken deploy", "rollback", "nothing")
ACCIDENTS = ("nothing", "cancel", "kill a worker", "kill fork servers", "kill the node")
LAYOUTS = ("folders", "in-place", "broken")
STEPS_OF_TREE = 10
"""The layout `broken` draws a new tree after so many steps."""
HISTORY_MAX = 5
NEWS_MAX = 24
"""An accident follows at most so many reports of progress, which is about a whole deploy."""


def shuffled_steps(seed: int) -> Iterator[tuple[str, str]]:
    """Yields every action with every accident, in a new order each round."""
    steps = [*itertools.product(ACTIONS, ACCIDENTS), *[("deploy", "nothing")] * 3]
    steps.remove(("nothing", "nothing"))
    steps.remove(("nothing", "cancel"))
    choices = random.Random(seed)
    while True:
        yield from choices.sample(steps, len(steps))


class Run:
    """A node under load, and what should be true of it."""

    def __init__(self, project: Project, seed: int, *, in_place: bool) -> None:
        self.project = project
        self.random = random.Random(seed)
        self.in_place = in_place
        self.port = None if in_place else free_ports(1)[0]
        self.callers = [Caller(address) for address in (*ADDRESSES, self.port) if address]
        self.versions = itertools.count(2)
        self.current = 1
        self.history: list[int] = []
        self.killed: set[str] = set()  # the children that have lost a process in this step
        self.answers = 0
        self.failures = 0

    def play(self, steps: Iterable[tuple[str, str]]) -> None:
        try:
            self._start()
            self._check({self.current}, "")
            for action, accident in steps:
                self._step(action, accident)
        finally:
            self._stop_callers()
        print(f"{self.answers} answers; {self.failures} calls to killed or broken workers failed")

    def _start(self) -> None:
        busy_shop.write(self.project, self.current, in_place=self.in_place)
        busy_shop.start(self.project, self.port, stable_for=0.1)
        for caller in self.callers:
            caller.start(self.project.run_dir)

    def _stop_callers(self) -> None:
        for caller in self.callers:
            caller.stop()

    # ------------------------------------------------------------ steps

    def _step(self, action: str, accident: str) -> None:
        faults = [name for name in FAULTS if self.port or name != "program"]
        fault = self.random.choice(faults) if action == "broken deploy" else ""
        news = self.random.randrange(NEWS_MAX)
        victim = self.random.choice(self.callers).child
        before = self.current
        wanted = self.history[-1] if action == "rollback" and self.history else before
        folder = None
        if action.endswith("deploy"):
            wanted = next(self.versions)
            written = busy_shop.write(self.project, wanted, fault, in_place=self.in_place)
            folder = None if self.in_place else written
        print(f"{before} -> {wanted}: {action} {fault}; after {news} news: {accident}", flush=True)
        may_pass = wanted != before and not fault
        if accident == "nothing":
            has_passed = self._undisturbed(action, folder)
            assert has_passed == may_pass
        else:
            info = None if action == "nothing" else self._begin(action, folder, news)
            if accident == "kill the node":
                self._kill_node({before, wanted} if may_pass else {before}, info, wanted)
                has_passed = self.current != before
            else:
                has_passed = self._disturbed(info, accident, victim)
        if has_passed:
            assert may_pass, "a broken release was committed"
            self.current = wanted
            is_back = action == "rollback"
            self.history = self.history[:-1] if is_back else [*self.history, before][-HISTORY_MAX:]
        self._check({before, wanted}, FAULTS[fault][0] if fault else "")

    def _undisturbed(self, action: str, folder: Path | None) -> bool:
        try:
            if action == "rollback":
                self.project.node.rollback(timeout=4 * PATIENCE_SECONDS)
            else:
                self.project.node.deploy(folder, timeout=4 * PATIENCE_SECONDS)
        except otp.OtpError as error:
            print(f"    {error}")
            return False
        return True

    def _begin(self, action: str, folder: Path | None, news: int) -> UpdateInfo:
        """Sends the command's own requests, since a command starts too slowly to hit a deploy."""
        project = self.project
        is_back = action == "rollback"
        info = project.ask(Rollback(uuid.uuid4().hex)) if is_back else project.begin(folder or "")
        for _ in range(news):
            if not info.has_ended:
                info = project.ask(WatchUpdate(info.id, info.version))
        return info

    def _disturbed(self, info: UpdateInfo | None, accident: str, victim: str) -> bool:
        if accident == "kill a worker":
            self.killed.add(victim)
            rows = [row for row in self._rows() if row.path.startswith(f"shop/{victim}")]
            _kill([row for row in rows if row.release][:1])
        elif accident == "kill fork servers":
            _kill([row for row in self._rows() if row.path.startswith("zygote/")])
        elif info is not None and not info.has_ended:
            self.project.ask(CancelUpdate(info.id))
        if info is None:
            return False
        info = self.project.wait(info)
        print(f"    {info.state} {info.problem}")
        return bool(info.deploy and info.deploy.committed)

    def _kill_node(self, passed: set[int], info: UpdateInfo | None, wanted: int) -> None:
        node = self._rows()[0]
        processes = family(node.pid)
        _kill([node])
        assert_gone(processes)
        self._stop_callers()
        self.project.stop()
        self.killed = {caller.child for caller in self.callers}
        if self.in_place:  # `_start` restores the files, as an operator would
            self.history = []  # only release folders are remembered
        else:
            self.current = self._linked()
            assert self.current in ({wanted} if info and info.state == "done" else passed)
        self._start()

    def _rows(self) -> list[ProcessInfo]:
        return [row for row in self.project.node.processes() if row.pid]

    def _linked(self) -> int:
        return int((self.project.folder / "current").resolve().name)

    # ------------------------------------------------------------ what must hold afterwards

    def _check(self, versions: set[int], broken: str) -> None:
        def all_run() -> bool:
            rows = self.project.node.processes()
            return all(row.state == "running" for row in rows if row.path.startswith("shop/"))

        eventually(all_run, within=2 * PATIENCE_SECONDS)
        known = {caller: len(caller.results) for caller in self.callers}
        pids: set[int] = set()
        for caller in self.callers:
            pids |= self._judge(caller, known[caller], versions, broken)
        rows = [row for row in self._rows() if row.path.startswith("shop/")]
        releases = {row.path: row.release for row in rows if row.release}
        assert len({*releases.values()}) == 1, releases
        assert self.in_place or self._linked() == self.current
        assert_gone(pids - {row.pid for row in rows})
        self.killed = set()

    def _judge(self, caller: Caller, known: int, versions: set[int], broken: str) -> set[int]:
        """Checks the calls of one step. Returns the processes that have answered."""
        may_forget = caller.child in self.killed and caller.child != "accounts"
        unsure = 0  # a call that has failed may still have been counted
        answers = []
        for result in caller.take(known):
            seen = f"{caller.address}: {result!r} after the number {caller.last_number}"
            if isinstance(result, Exception):
                assert caller.child in {*self.killed, broken}, f"a call failed: {seen}"
                unsure += 1
                self.failures += 1
                continue
            assert result.version == result.lazy_version, f"two versions in one process: {seen}"
            assert result.version in versions, f"neither the old nor the new version: {seen}"
            if result.number is not None:
                assert result.number <= caller.last_number + 1 + unsure, f"counted twice: {seen}"
                assert may_forget or result.number > caller.last_number, f"state was lost: {seen}"
                caller.last_number = result.number
            unsure = 0
            answers.append(result)
        assert answers[-1].version == self.current, f"left behind: {caller.address}, {answers[-1]}"
        self.answers += len(answers)
        return {answer.pid for answer in answers}


def _kill(rows: list[ProcessInfo]) -> None:
    for row in rows:
        print(f"    kill {row.path}, pid {row.pid}")
        with suppress(psutil.NoSuchProcess):  # the deploy has just replaced it
            psutil.Process(row.pid).kill()
    assert_gone(row.pid for row in rows)


@contextmanager
def checked_project(folder: Path) -> Iterator[Project]:
    """Yields a project that prints its logs after a failure, and must leave no process behind."""
    with tempfile.TemporaryDirectory() as runs, leaves_nothing():
        project = Project(folder, runs)
        try:
            yield project
        except Exception:
            print(project.otp("logs", "-n", "40").stdout)
            raise
        finally:
            project.stop()


def play(folder: Path, seed: int, steps: Iterable[tuple[str, str]], *, in_place: bool) -> None:
    """Raises AssertionError at the first broken promise, or if any process is left at the end."""
    with checked_project(folder) as project:
        Run(project, seed, in_place=in_place).play(steps)


def play_broken(seed: int, steps: int) -> None:
    """Each tree has a seed of its own, so that a failure can be repeated without the others."""
    seen: Counter[str] = Counter()
    for own_seed, done in enumerate(range(0, steps, STEPS_OF_TREE), start=seed):
        own_steps = min(STEPS_OF_TREE, steps - done)
        print(f"--seed {own_seed} --layout broken --steps {own_steps}")
        with (
            tempfile.TemporaryDirectory() as folder,
            checked_project(Path(folder).resolve()) as project,
        ):
            seen += real.play(project, own_seed, own_steps)
    print(", ".join(f"{name}: {count}" for name, count in sorted(seen.items())))


def main() -> None:
    parser = argparse.ArgumentParser(description="Random deploys and kills under load.")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--steps", type=int, default=100, help="for each layout")
    parser.add_argument("--layout", choices=LAYOUTS, help="default: all")
    arguments = parser.parse_args()
    mark_session()
    for layout in [arguments.layout] if arguments.layout else LAYOUTS:
        if layout == "broken":
            play_broken(arguments.seed, arguments.steps)
            continue
        print(f"--seed {arguments.seed} --layout {layout}")
        steps = itertools.islice(shuffled_steps(arguments.seed), arguments.steps)
        with tempfile.TemporaryDirectory(dir="/var/tmp") as folder:  # durable data needs a disk
            play(Path(folder), arguments.seed, steps, in_place=layout == "in-place")


if __name__ == "__main__":
    with MistakesFile():
        main()
