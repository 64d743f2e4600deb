"""Prepares a deploy or rollback, and asks the node to run it in `otp.updates`."""

from __future__ import annotations

import math
import os
import time
from collections.abc import Callable, Sequence

import msgspec

from otp.client.control.last_output import with_output_of
from otp.client.control.lifecycle import problem_with
from otp.client.control.own_releases import require_own_link
from otp.client.control.start_check import NotUp, confirm_start
from otp.client.control.updates import (
    OnProgress,
    carry_out,
    new_id,
    next_step_of,
    notes_of,
)
from otp.client.nodes.control_connection import ControlConnection
from otp.core import phrases
from otp.core.errors import OtpError
from otp.core.requests import (
    Deploy,
    DeployedChild,
    DeployInfo,
    Rollback,
    UpdateInfo,
)
from otp.spec.tree import Supervisor


class Deployed(msgspec.Struct, frozen=True):
    """The result of `Node.deploy` or `Node.rollback`, or the plan of a dry run.

    The node has changed from the `previous` release to `release`, unless it `is_unchanged`.
    `children` lists what happened to each child. `notes` are the warnings that the command prints,
    such as the programs that still need a restart. After a rollback, `not_restored` has the files
    and packages that differ from those of the old release.
    """

    release: str
    previous: str
    children: list[DeployedChild]
    notes: list[str]
    is_unchanged: bool
    not_restored: list[str] = []


class Deployment:
    """One deploy or rollback. Nothing changes until `run`. Raises OtpError."""

    def __init__(
        self,
        control: ControlConnection,
        folder: str | os.PathLike[str] | None = None,
        *,
        tree: Supervisor | None = None,
        is_rollback: bool = False,
        force: bool = False,
        migrate: bool = False,
        no_migrate: bool = False,
        discard_state: bool = False,
        dry_run: bool = False,
        skip_data_check: bool = False,
        pause: float | None = None,
        seconds: float = math.inf,
        is_guessed: bool = False,
        is_named: bool = True,
    ) -> None:
        if problem := problem_with((), rolling=True, pause=pause):
            raise OtpError(problem)
        if migrate and no_migrate:
            raise OtpError("`migrate` and `no_migrate` contradict each other; pass only one")
        if folder == "":  # probably an unset variable in a script
            raise OtpError("the folder is empty text; leave it out to deploy the current files")

        self._control = control
        self._seconds = seconds
        self._notes: list[str] = []
        self.request: Deploy | Rollback
        if is_rollback:
            self.request = Rollback(new_id(), dry_run, pause, skip_data_check)
            return
        from otp.client.control.release_tree import read_release_tree

        path = "" if folder is None else os.path.abspath(folder)
        if path:
            self._notes = require_own_link(control, path, is_guessed=is_guessed, is_named=is_named)
        # With a timeout of 0, the caller wants to begin the deploy without waiting for its end.
        found = read_release_tree(control, path, tree=tree, seconds=seconds or math.inf)
        self._notes += found.notes
        self.request = Deploy(
            new_id(),
            path,
            found.tree,
            dry_run,
            pause,
            found.preload,
            found.setup,
            skip_data_check,
            force=force,
            migrate=migrate,
            no_migrate=no_migrate,
            discard_state=discard_state,
        )

    def run(
        self,
        on_progress: OnProgress = lambda info: None,
        on_cancel: Callable[[], None] = lambda: None,
    ) -> UpdateInfo:
        """Returns the end of the update, also after a failure. Ctrl-C cancels it."""
        control = self._control
        begun = time.time()
        end = carry_out(
            control, self.request, self._seconds, on_cancel=on_cancel, on_progress=on_progress
        )
        # A worker's exception is already in the message, but a program has only an exit code.
        if end.state == "failed" and (phrases.EXIT_CODE in end.problem or end.check_output):
            problem = with_output_of(end, end.problem, control, begun)
            return msgspec.structs.replace(end, problem=problem)
        if end.state == "done" and end.deploy and not end.deploy.dry_run:
            # A child outside the release is added after the commit, and so after the shared trial.
            added = [child.path for child in end.deploy.children if child.action == "add"]
            try:
                confirm_start(control, added, begun)
            except NotUp as error:
                problem = f"{error}; the release stays"
                return msgspec.structs.replace(end, state="failed", problem=problem)
        return end

    def result(self, end: UpdateInfo, node_options: Sequence[str] = ()) -> Deployed:
        """Sums up the update. `node_options` select the node in a suggested command."""
        info = end.deploy or DeployInfo("deploy")
        notes = [*self._notes, *notes_of(end, node_options), *next_step_of(end, node_options)]
        return Deployed(
            info.release,
            info.previous,
            [*info.children],
            notes,
            info.is_unchanged,
            not_restored=[*info.not_restored],
        )

    def complete(self) -> Deployed:
        """Runs the update and returns its result. Raises OtpError unless it succeeds."""
        end = self.run()
        result = self.result(end)
        if end.state == "done":
            return result
        error = OtpError(end.problem)
        for note in result.notes:
            error.add_note(note)
        raise error
