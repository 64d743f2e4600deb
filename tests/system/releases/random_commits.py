"""Deploys random commits, and compares each worker with a fresh Python in a clean checkout.

    python -m tests.system.releases.random_commits --seed 7 --steps 500 --mode git

After a deploy, they must agree. After an undo or a rollback, they may differ only in the files
that the node names as not restored, and with release folders not at all. A seed repeats a run.
"""

from __future__ import annotations

import argparse
import itertools
import os
import random
import signal
import tempfile
from collections.abc import Collection, Iterable, Iterator
from pathlib import Path

import otp
from otp.client.control.deploy import Deployment
from otp.core.requests import UpdateInfo
from otp.testing import eventually
from tests.support.mistakes import MistakesFile
from tests.support.orphans import mark_session
from tests.system.help import PATIENCE_SECONDS
from tests.system.releases import commits
from tests.system.releases.commits import FAULTS, FIRST, TEMPLATES, Files, differences
from tests.system.releases.projects import Project
from tests.system.releases.random_deploys import HISTORY_MAX, checked_project

MODES = ("git", "plain", "folders")
"""In place in a repository, in place without one, and with a folder for each commit."""
WEIGHTS = {"edit": 4, "pull": 1, "revert": 1, "restore": 1, "break": 2, "rollback": 2, "kill": 2}
WORKERS = ("first", "second")


def random_steps(seed: int) -> Iterator[str]:
    choices = random.Random(f"steps {seed}")
    while True:
        yield from choices.choices([*WEIGHTS], [*WEIGHTS.values()])


class Run:
    """A node, the commit on its disk, and the commit that it should be running."""

    def __init__(self, project: Project, seed: int, mode: str) -> None:
        self.project = project
        self.random = random.Random(seed)
        self.mode = mode
        self.numbers = itertools.count(1)
        self.folder: Path | str = ""  # the argument of the next deploy
        self.disk: Files = {}
        self.running = FIRST
        self.deployed = [FIRST]
        self.history: list[Files] = []
        self.reports: dict[str, dict] = {}  # the last answer of each worker
        self.untracked = set(TEMPLATES) if mode == "plain" else set()
        self.needs_force = False

    def play(self, steps: Iterable[str]) -> None:
        self._start()
        for number, step in enumerate(steps, start=1):
            print(f"{number}: {step}", flush=True)
            match step:
                case "edit":
                    self._deploy(commits.edited(self.disk, self.random))
                case "pull":
                    self._commit(commits.edited(self.disk, self.random))
                case "revert":
                    self._deploy(self.random.choice(self.deployed[-2 * HISTORY_MAX :]))
                case "restore":
                    self._deploy(self.running)
                case "break":
                    self._deploy_broken()
                case "rollback":
                    self._roll_back()
                case "kill":
                    self._kill()
                case _:
                    raise ValueError(f"unknown step: {step}")
            if self._undeployed() & self.untracked:
                self.needs_force = True

    def _start(self) -> None:
        (self.project.folder / ".gitignore").write_text("__pycache__\n*.log\n*.env\n")
        self._commit(FIRST)
        env_file = "child.env"
        if self.mode == "folders":
            (self.project.folder / "current").symlink_to(self.folder)
            env_file = "current/child.env"
        children = [{"id": name, "start": "shop:Reader", "env_file": env_file} for name in WORKERS]
        self.project.run(*children, max_restarts=1000)
        self._check()

    def _commit(self, files: Files) -> None:
        if self.disk:
            changed = differences(files, self.disk)
            print("    commit", {name: files.get(name) for name in sorted(changed)})
            if changed & self.untracked:
                self.needs_force = True
        if self.mode == "folders":
            self.folder = self.project.folder / f"releases/{next(self.numbers)}"
            commits.check_out(self.folder, files, previous={})
        else:
            commits.check_out(self.project.folder, files, previous=self.disk)
        if self.mode == "git":
            commits.commit_all(self.project.folder)
        self.disk = files

    def _request_deploy(self) -> UpdateInfo:
        """Reads the tree only if its variables have changed, since that takes another Python."""
        if self.disk["child.env"] == self.running["child.env"]:
            return self.project.deploy(self.folder, force=self.needs_force)
        control = self.project.node.control
        return Deployment(control, self.folder or None, force=self.needs_force).run()

    # ------------------------------------------------------------ steps

    def _deploy(self, files: Files) -> None:
        self._commit(files)
        if files == self.running and any(one.keys() - files for one in self.reports.values()):
            self.needs_force = True  # a plug-in has come and gone: see "Limits in place"
        end = self._request_deploy()
        assert end.state == "done", end.problem
        if not end.deploy.is_unchanged:
            self.history = [*self.history, self.running][-HISTORY_MAX:]
        self.running = files
        self.deployed.append(files)
        self.needs_force = False
        self._check()

        if self.random.random() < 0.5:
            pids = self._pids()
            assert self._request_deploy().deploy.is_unchanged, "deployed twice"
            assert self._pids() == pids, "a repeated deploy replaced a worker"
            warnings = self.project.node.status().warnings
            kinds = {warning.kind for warning in warnings}
            assert not kinds & {"undeployed_code", "mixed_releases"}, warnings

    def _deploy_broken(self) -> None:
        good = self.disk
        self._commit(commits.edited(good, self.random) | self.random.choice(FAULTS))
        try:
            end = self._request_deploy()
        except otp.OtpError as error:  # reading the tree imports the code
            assert "eager.py" in str(error)
            self._check(may_repeat=True)
        else:
            print(f"    {end.problem}")
            assert end.state == "failed", "a broken commit was accepted"
            self._check(excused=self._not_restored(end), may_repeat=True)
        self._commit(good)

    def _roll_back(self) -> None:
        end = self.project.rollback()
        if not self.history:
            assert end.state == "failed", "there was nothing to roll back to"
            return
        assert end.state == "done", end.problem
        self.running = self.history.pop()
        self._check(excused=self._not_restored(end))

    def _kill(self) -> None:
        worker = self.random.choice(WORKERS)
        pid = eventually(lambda: self._pids().get(worker), within=PATIENCE_SECONDS)
        os.kill(pid, signal.SIGKILL)
        eventually(lambda: self._pids().get(worker, pid) != pid, within=PATIENCE_SECONDS)
        self._check(excused=self._undeployed(), may_repeat=True)

    # ------------------------------------------------------------ what must hold afterwards

    def _pids(self) -> dict[str, int]:
        running = [row for row in self.project.node.processes() if row.state == "running"]
        pids = {row.path.removeprefix("shop/"): row.pid for row in running}
        return {worker: pids[worker] for worker in WORKERS if worker in pids}

    def _undeployed(self) -> set[str]:
        """Returns the unsaved files that have changed under the running release."""
        if self.mode == "folders":
            return set()
        saved = {name for name in self.running if name.endswith(".py")}
        return differences(self.disk, self.running) - saved

    def _not_restored(self, end: UpdateInfo) -> set[str]:
        """Checks the files that the node names, and returns those in which workers may differ."""
        paths = end.deploy.not_restored if end.deploy else ()
        named = {path.removeprefix(f"{self.project.folder}/") for path in paths}
        print(f"    not restored: {sorted(named)}")
        undeployed = self._undeployed()
        assert named <= undeployed, f"named without a reason: {named - undeployed}"
        # A new plug-in may be named, but the old code must not find it.
        return (named - {*commits.PLUGINS}) | (undeployed & self.untracked)

    def _check(self, *, excused: Collection[str] = (), may_repeat: bool = False) -> None:
        """With `may_repeat`, a worker may keep a value that an earlier step has excused."""
        expected = commits.fresh_report(self.running)
        for worker in WORKERS:
            report = self.project.actor(worker).report()
            wrong = differences(report, expected).difference(excused)
            if may_repeat:
                wrong &= differences(report, self.reports[worker])
            shown = [f"{name}: {report.get(name)}, not {expected.get(name)}" for name in wrong]
            assert not wrong, f"the {worker} worker has {shown}"
            self.reports[worker] = report


def play(folder: Path, seed: int, steps: Iterable[str], *, mode: str) -> None:
    """Raises AssertionError at the first broken promise, or if any process is left at the end."""
    with checked_project(folder.resolve()) as project:
        Run(project, seed, mode).play(steps)


def main() -> None:
    parser = argparse.ArgumentParser(description="Random commits, compared with a fresh Python.")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--steps", type=int, default=500, help="for each mode")
    parser.add_argument("--mode", choices=MODES, help="default: all")
    arguments = parser.parse_args()
    mark_session()
    for mode in [arguments.mode] if arguments.mode else MODES:
        print(f"--seed {arguments.seed} --mode {mode}")
        steps = itertools.islice(random_steps(arguments.seed), arguments.steps)
        with tempfile.TemporaryDirectory() as folder:
            play(Path(folder), arguments.seed, steps, mode=mode)
        print(f"{mode}: {arguments.steps} steps passed")


if __name__ == "__main__":
    with MistakesFile():
        main()
