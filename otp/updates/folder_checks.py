"""The steps of an update that check and sync a release folder, outside the node's event loop."""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from functools import partial
from typing import TypeVar

from otp.core.system.linux import REFUSALS
from otp.releases import current_link, wrong_release
from otp.releases.table import Release
from otp.releases.wrong_release import Findings, NewChild, ReleaseFolders
from otp.supervisor.releases.manager import ReleaseManager
from otp.updates.input_checks import listed
from otp.updates.members import Member
from otp.updates.progress import DeploySummary
from otp.updates.steps import Steps
from otp.updates.update import Update

T = TypeVar("T")

INSPECT_SECONDS_MAX = 30.0
"""How long a deploy checks which release folder its processes use. It then goes on with a note."""
SCRIPT_SECONDS = 1.0
"""How long a program without `ready` runs before the check, even if the trial is shorter. Its start
script needs time to change the folder, and to start the real program."""
SYNC_SECONDS_MAX = 600.0
"""How long a deploy waits until its release folder is written to disk."""


class FolderChecks:
    """Each step returns a problem or "", and ends early if the update is cancelled.

    Without release folders, only `sync` does anything.
    """

    def __init__(self, update: Update, releases: ReleaseManager, summary: DeploySummary) -> None:
        self._update = update
        self._releases = releases
        self._summary = summary

    def check_imports(self, new: Release) -> Steps[str]:
        """Checks that the saved sources belong to the release's own folder."""
        has_run = self._update.kind == "rollback" or new is self._releases.table.current
        # A release that has run here is not refused now. In place, there is no wrong folder.
        if has_run or not self._releases.link:
            return ""
        folders = self._folders(new)
        return (yield from self._inspect(lambda: wrong_release.check_imports(new.code, folders)))

    def check_processes(
        self, new: Release, on_trial: Sequence[Member], *, trial_seconds: float
    ) -> Steps[str]:
        """Checks where the new processes run, since a script can override their specs."""
        # There is no new process, or no other release folder from which one could run.
        if not (on_trial and self._releases.link):
            return ""
        specs = (member.process.spec for member in on_trial if member.process)
        checks = (spec.health for spec in specs if spec.kind == "program")
        rest = SCRIPT_SECONDS - trial_seconds
        # After a very short trial, a program without `ready` may still be in its start script.
        if rest > 0 and not all(health and health.ready for health in checks):
            yield from self._update.until(lambda: bool(self._update.cancelled_by), rest)
        folders = self._folders(new)
        orphans = self._update.spawner.orphans()
        children = [
            NewChild(member.display_path, process.spec, pids=[pid, *orphans.get(pid, ())])
            for member in on_trial
            if (process := member.process) and (pid := process.os_pid)
        ]
        return (yield from self._inspect(lambda: wrong_release.check_processes(children, folders)))

    def sync(self, new: Release) -> Steps[str]:
        """Writes the release to disk. Otherwise, a power cut could leave its files empty."""
        link = self._releases.link
        roots = (new.code.folder,) if link else new.code.roots
        if not roots:
            return ""
        folder = roots[0]
        moves_link = bool(link) and os.path.realpath(link) != folder

        def sync() -> OSError | None:
            try:
                places = (os.path.dirname(root) if os.path.isfile(root) else root for root in roots)
                by_device = {os.stat(path).st_dev: path for path in places if os.path.isdir(path)}
                for path in by_device.values():
                    current_link.sync_folder(path)
            except OSError as error:
                return error
            return None

        error = yield from self._in_thread(sync, SYNC_SECONDS_MAX)
        # The caller reports a cancellation, which has only cut the wait short.
        if error is None or self._update.cancelled_by:
            return ""
        why = error if isinstance(error, str) else error.strerror
        is_unsupported = isinstance(error, OSError) and error.errno in REFUSALS
        # This system cannot sync, and the update does not change which files a reboot starts.
        if is_unsupported and not moves_link:
            return ""
        # A full disk must not prevent a rollback. And unless the link moves, a reboot starts these
        # files even if the deploy is undone.
        if is_unsupported or self._update.kind == "rollback" or not moves_link:
            self._summary.warn(f"a power cut may damage {folder}, since syncing it failed: {why}")
            return ""
        return f"cannot write {folder} to disk: {why}; check the disk"

    def _folders(self, new: Release) -> ReleaseFolders:
        known = (release.code.folder for release in self._releases.table.known.values())
        return ReleaseFolders(new.code.folder, known, link=self._releases.link)

    def _inspect(self, check: Callable[[], Findings]) -> Steps[str]:
        findings = yield from self._in_thread(check, INSPECT_SECONDS_MAX)
        if self._update.cancelled_by:
            return ""
        if isinstance(findings, str):
            self._summary.warn(f"could not check which release folder is in use: {findings}")
            return ""
        for path in findings.unchecked:
            why = "the node has no access to one of its processes"
            self._summary.warn(f"could not check which release folder {path} runs from: {why}")
        elsewhere = findings.working_elsewhere
        for folder in dict.fromkeys(elsewhere.values()):
            paths = [path for path in elsewhere if elsewhere[path] == folder]
            self._summary.warn(
                f"the working directory of {listed(paths)} is {folder}, so relative paths lead to "
                "the files of another release; set `cwd` in the tree and remove the call of "
                f"`os.chdir`, since {self._releases.link} moves only after the trial"
            )
        return findings.problem

    def _in_thread(self, work: Callable[[], T], seconds: float) -> Steps[T | str]:
        """Returns the result, or the reason why there is none."""
        begin = partial(self._releases.in_thread, work)
        results = yield from self._update.results_of(begin, seconds, can_cancel=True)
        return results[0] if results else f"it took more than {seconds:g} s"
