"""Finds what the new defaults will do to a running node of 0.9.0.

`otp check` warns of all of it. `otp upgrade` refuses the `obstacles`, and prints the `surprises`
before it begins. Delete this module together with `otp.core.previous_release`.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import closing, suppress

from otp.client.control import durable
from otp.client.control.limits import ANSWER_SECONDS_MAX
from otp.client.nodes.control_connection import REPORTS_MAX, ControlConnection
from otp.client.nodes.run_dir import run_dirs
from otp.client.projects.project import is_same
from otp.core.errors import OtpError, Problem
from otp.core.node_files import run_marker
from otp.core.previous_release import VERSION
from otp.core.reports import NodeFault
from otp.core.requests import GetDeclared, GetReleases, NodeInfo, ProcessInfo, RecentReports
from otp.core.system import disks
from otp.core.text import shell_word
from otp.core.tree import WireChild, WireSupervisor, walk
from otp.spec import environment
from otp.spec.groups import GROUP_STRATEGIES
from otp.spec.restart_limit import keeps_retrying
from otp.spec.tree import ChildSpec, DurableOptions, Supervisor, paths
from otp.spec.tree_warnings import class_warnings
from otp.telemetry.durable_health import DATA_REMEDY, MISMATCH_ADVICE

_NO_CALL = "after the upgrade it would run no call"
_UNSHAREABLE = re.compile(r"module \S+ stays shared .*(each other's data|also holds (?!`__otp))")
"""Matches the warnings about a module that now keep workers from starting."""


def check_warnings(file: str, tree: Supervisor) -> list[Problem]:
    """Returns the obstacles and surprises for each node of 0.9.0 that runs this file."""
    found: list[Problem] = []
    with suppress(OtpError, OSError):  # a check must also work if the node does not answer
        for run_dir, _, _ in run_dirs():
            mark = run_marker.read(run_dir)
            if mark is None or mark.otp_version or not is_same(mark.file, file):
                continue
            with suppress(OtpError), closing(ControlConnection.of(run_dir)) as control:
                found += obstacles(control, tree)
                found += surprises(control, tree)
    return found


def obstacles(control: ControlConnection, tree: Supervisor) -> list[Problem]:
    """Returns what works today, but would be stopped or held after an upgrade."""
    if control.node_version() != VERSION:
        return []
    rows = control.ask(NodeInfo(), timeout=ANSWER_SECONDS_MAX)
    found = [*_unfit_folders(tree), *_doubtful_data(control, rows)]
    return [*found, *dict.fromkeys(_unshareable_modules(control, rows))]


def surprises(control: ControlConnection, tree: Supervisor) -> list[Problem]:
    """Returns the changes that may be harmless, or even wanted."""
    if control.node_version() != VERSION:
        return []
    running = control.ask(GetDeclared(), timeout=ANSWER_SECONDS_MAX).tree
    found = [*class_warnings(tree), *_expanded_variables(running), *_groups(tree, tree.id)]
    if keeps_retrying(tree):
        text = (
            "after the upgrade it keeps retrying a failing child, and no longer ends the node; "
            "to keep its limit, write `max_restarts: 1`"
        )
        found.append(Problem(text, path=tree.id))
    return list(dict.fromkeys(found))


def _unfit_folders(tree: Supervisor) -> Iterator[Problem]:
    for path, spec in paths(tree):
        if not (isinstance(spec, ChildSpec) and isinstance(spec.durable, DurableOptions)):
            continue
        options = spec.durable
        for field, place in (("dir", options.dir), ("records_file", options.records_file)):
            if place and (kind := disks.network_file_system(place)):
                text = (
                    f"after the upgrade it would not start, since its `{field}` is on a network "
                    f"file system ({kind}); stop the node, and move that to a local disk"
                )
                yield Problem(text, path=f"{tree.id}/{path}")
        if options.protect is not False and disks.is_on_overlay(options.dir or ""):
            text = (
                f"{_NO_CALL}, since its `dir` is among a container's own files; stop the node and "
                "move the folder to a volume, or accept that risk with `protect: false` and this "
                "version's `otp reload`"
            )
            yield Problem(text, path=f"{tree.id}/{path}")


def _doubtful_data(control: ControlConnection, rows: list[ProcessInfo]) -> Iterator[Problem]:
    """The node only warns of these, with `missing_data` and `class_misfit`."""
    targets = durable.running(control, rows, rows)
    for target, health in zip(targets, durable.ask_health(control, targets), strict=True):
        if isinstance(health, OtpError):
            continue
        child = shell_word(target.address)
        if health.data == "other":
            text = f"{_NO_CALL}, since the node has seen other data than its folder has now"
            yield Problem(f"{text}; {DATA_REMEDY.format(child)}", path=target.row.path)
        # A class that only "may not fit" keeps running, and one with `protect` is held already.
        misfits = [one.misfit for one in health.shards if not one.refusal]
        if misfit := next((text for text in misfits if " does not fit " in text), ""):
            text = f"{_NO_CALL}, since {misfit}. {MISMATCH_ADVICE.format(child)}"
            yield Problem(text, path=target.row.path)


def _unshareable_modules(control: ControlConnection, rows: list[ProcessInfo]) -> Iterator[Problem]:
    """Only the node's recent events tell of these. Those of an earlier release do not count."""
    running = control.ask(GetDeclared(), timeout=ANSWER_SECONDS_MAX).tree
    if not any(isinstance(one, WireChild) and one.kind != "program" for _, one, _ in walk(running)):
        return  # a reload has removed the workers, and no deploy would clear their events
    zygote = f"zygote/{control.ask(GetReleases(), timeout=ANSWER_SECONDS_MAX).current}"
    prefix = f"{zygote}: " if any(row.path == zygote for row in rows) else ""  # else the first
    for report in control.ask(RecentReports(REPORTS_MAX), timeout=ANSWER_SECONDS_MAX):
        is_current = isinstance(report, NodeFault) and report.text.startswith(prefix)
        if is_current and _UNSHAREABLE.match(text := report.text.removeprefix(prefix)):
            yield Problem(
                f"after the upgrade no worker would start, since {text}. "
                "Then deploy that with the node's own otp"
            )


def _expanded_variables(running: WireSupervisor) -> Iterator[Problem]:
    """Names no value, since it may be secret."""
    for _, spec, _ in walk(running):
        if not (isinstance(spec, WireChild) and spec.env_file):
            continue
        user = spec.limits.user if spec.limits else None
        for file in spec.env_file.files:
            with suppress(environment.EnvFileError):  # the checks report it
                old = environment.read_all([file], user, expands=False)
                new = environment.read_all([file], user)
                if names := ", ".join(name for name in old if old[name] != new.get(name)):
                    text = (
                        f"after the upgrade, ${{...}} is replaced in {names}; "
                        "to keep it as text, put the value in single quotes"
                    )
                    yield Problem(text, file=file.path)


def _groups(supervisor: Supervisor, path: str) -> Iterator[Problem]:
    """Yields each group for which the tree does not state `update.group`."""
    if _states_group(supervisor):
        return
    members = supervisor.children
    is_group = supervisor.strategy in GROUP_STRATEGIES and len(members) > 1
    if is_group and not all(map(_states_group, members)):
        text = (
            f"after the upgrade, a restart, reload or deploy of one child follows "
            f"`{supervisor.strategy}`, and restarts its siblings; to prevent that, write "
            "`update: {group: false}`"
        )
        yield Problem(text, path=path)
    for member in members:
        if isinstance(member, Supervisor):
            yield from _groups(member, f"{path}/{member.id}")


def _states_group(spec: ChildSpec | Supervisor) -> bool:
    return getattr(spec.update, "group", None) is not None
