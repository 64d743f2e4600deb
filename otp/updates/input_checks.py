"""Finds the inputs that an undo or a rollback cannot restore. See `otp.releases.inputs`."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

import msgspec

from otp.core.tree import WireChild, WireSupervisor
from otp.releases.comparison import Difference, is_saved
from otp.releases.git import GIT_SECONDS_MAX
from otp.releases.table import Release
from otp.spec import environment
from otp.supervisor.releases.manager import ReleaseManager
from otp.updates.deploy_plan import leaves
from otp.updates.members import members
from otp.updates.progress import DeploySummary
from otp.updates.steps import Steps, UpdateAborted
from otp.updates.update import Update

NOT_RESTORED_MAX = 10_000
"""How many inputs the result of an undo or a rollback lists."""
NAMES_SHOWN_MAX = 20
"""How many of them its note names."""
_COMPARE_SECONDS = 3 * GIT_SECONDS_MAX


class InputChecks:
    """Compares the releases of one update with the disk, and reports the result at its end."""

    def __init__(self, update: Update, releases: ReleaseManager, summary: DeploySummary) -> None:
        self._update = update
        self._supervisors = update.supervisors
        self._releases = releases
        self._summary = summary
        self._not_restored: list[str] = []
        self._notes: list[str] = []

    def has_outdated_variables(self) -> bool:
        """Whether a process has read an env file that has since returned to its declared values.

        Comparing the trees cannot reveal that.
        """
        for member in members(self._supervisors.root):
            process = member.process
            # A deploy replaces only running processes of a release, and no jobs.
            if process is None or process.release is None or member.runs_once:
                continue
            declared = _variables(member.spec)
            is_other = _variables(process.spec) != declared
            # The process started while its env file was changed, and the file has since been
            # restored. The disk shows no difference now, but the process still has those values.
            if is_other and self._variables_on_disk(member.spec, process.release) == declared:
                return True
        return False

    def after_save(self, release: Release) -> None:
        """Reports what was compared to choose this release."""
        self._summary.report(
            compared=release.comparison.compared, tracked_in=release.comparison.tracked_in
        )
        if release.comparison.skipped:
            advice = "if only they change, use `otp deploy --force`"
            self._notes.append(f"{release.comparison.skipped}; {advice}")

    def after_migration(self, release: Release) -> Steps[None]:
        """Accepts the files that a migration has written. They came too late for the imports."""
        accept = partial(self._releases.accept_step_output, release)
        results = yield from self._update.results_of(accept, _COMPARE_SECONDS)
        has_new_dotenv = any(results)  # there is no result if the comparison is late
        if has_new_dotenv:
            advice = "if your modules read it during their import, use `otp deploy --force`"
            self._notes.append(f"a migration changed .env after the code was imported; {advice}")

    def record_variables(self, release: Release, tree: WireSupervisor) -> None:
        """Remembers the env files of a new release. A deploy without a tree declares old values."""
        release.variables = {
            _declaration(spec): self._variables_on_disk(spec, release)
            for spec in leaves(tree)
            if spec.env_file is not None and self._releases.includes(spec)
        }

    def before_rollback(self, release: Release, tree: WireSupervisor) -> Steps[None]:
        """Finds what has changed since this release. Aborts if that includes its own code."""
        difference = yield from self._compare(release, tree)
        specs = [spec for spec in leaves(tree) if self._releases.includes(spec)]
        for spec in specs:
            placed = self._releases.with_env_files(spec, release).env_file
            deployed = release.variables.get(_declaration(spec), _variables(spec))
            # The env file has changed since that release, and the rollback will
            # read today's values.
            if placed is not None and self._variables_on_disk(spec, release) != deployed:
                self._not_restored += [file.path for file in placed.files]
        # No installed package is known to have changed since that release.
        if release.inputs is None or not difference.packages:
            return
        modules = {spec.modules[0] for spec in specs if spec.modules}
        modules = {module for module in modules if not module.startswith("otp.")}
        installed = {
            module for module in modules if not is_saved(module, release.inputs, release.code.path)
        }
        for module in sorted(installed):
            # The app's own code is installed, so the release has no copy: either all of it is, or
            # this module's package is among the changed ones.
            if installed == modules or module.partition(".")[0].lower() in difference.packages:
                raise UpdateAborted(
                    f"cannot go back to {release.name}: {module} is part of an installed package, "
                    f"and packages have changed ({listed(difference.packages)}); install the old "
                    "versions, and use `otp deploy`; nothing was changed"
                )

    def after_undo(self) -> Steps[None]:
        """Finds what has changed since the releases that the children have returned to."""
        table = self._releases.table
        used = {
            table.at(member.address): None
            for member in members(self._supervisors.root)
            if self._releases.includes(member.spec)
        }
        for release in used or [table.current]:
            yield from self._compare(release, self._supervisors.tree)

    def note(self, text: str) -> None:
        """Adds a note to the report."""
        self._notes.append(text)

    def report(self) -> None:
        """Publishes the findings. The limit of warnings must not drop these notes."""
        names = list(dict.fromkeys(self._not_restored))
        notes = list(dict.fromkeys(self._notes))
        if names:
            advice = "revert those changes, then use `otp deploy`"
            notes.append(f"not restored: {listed(names)}; if that affects the old code, {advice}")
        if notes:
            self._summary.report(
                not_restored=tuple(names[:NOT_RESTORED_MAX]),
                warnings=(*self._summary.info.warnings, *notes),
            )

    def _compare(self, release: Release, tree: WireSupervisor) -> Steps[Difference]:
        if release.inputs is None:
            return Difference()
        compare = partial(self._releases.compare, release, tree)
        results = yield from self._update.results_of(compare, _COMPARE_SECONDS)
        difference = Difference(skipped=f"files were not compared within {_COMPARE_SECONDS:g} s")
        if results:
            difference = results[0]
        self._not_restored += difference.names
        if difference.skipped:
            self._notes.append(f"{difference.skipped}; check that they suit {release.name}")
        return difference

    def _variables_on_disk(self, spec: WireChild, release: Release) -> dict[str, str]:
        placed = self._releases.with_env_files(spec, release)
        completed, _ = environment.complete(placed, self._supervisors.node)
        return _variables(completed)


def _variables(spec: WireChild) -> dict[str, str]:
    return spec.env_file.values if spec.env_file else {}


def _declaration(spec: WireChild) -> bytes:
    return msgspec.msgpack.encode(spec.env_file, order="deterministic")


def listed(names: Sequence[str]) -> str:
    """Joins the first names for a message, and counts the rest."""
    text = ", ".join(names[:NAMES_SHOWN_MAX])
    if rest := names[NAMES_SHOWN_MAX:]:
        text += f" and {len(rest)} more"
    return text
