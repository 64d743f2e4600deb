"""Finds what people have left undone: starting a child again, applying an env file or an upgrade.

All of it may be intended, so `otp status` only notes it.
"""

from __future__ import annotations

import os
import re
import shlex
import sys
from collections.abc import Iterator, Sequence
from contextlib import suppress

from otp.client.control.previous_release import expands_references
from otp.client.nodes.control_connection import ControlConnection
from otp.client.projects.origin import OTP_VERSION, Origin
from otp.client.starting.upgradable import RESTART, USE_UPGRADE, obstacle
from otp.core.protocol.versions import is_older
from otp.core.requests import Condition, Declared, ProcessInfo
from otp.core.status.states import exit_kind, state_name
from otp.core.system.safe_paths import open_regular
from otp.core.tree import WireChild, walk

NAMES_MAX = 4
"""How many children or files a note names."""


def stopped_conditions(
    rows: Sequence[ProcessInfo], found: Sequence[Condition]
) -> Iterator[Condition]:
    """Yields one condition for all that somebody has stopped. `found` are those of the node."""
    named_by_node = [one.path for one in found if one.kind == "paused"]
    stopped = [row for row in rows if (row.paused or row.kept) and state_name(row) == "stopped"]
    paths = [row.path for row in stopped if _is_missed(row) or row.path in named_by_node]
    removed = sorted({*named_by_node} - {row.path for row in rows})

    parts = []
    if paths:
        command = shlex.join(["otp", "start", *paths[:NAMES_MAX]])
        rest = ", and see `otp ps` for the others" if paths[NAMES_MAX:] else ""
        parts.append(f"stopped on request: {_children(paths)}; use `{command}`{rest}")
    if removed:
        advice = "a `temporary` child returns when the node restarts"
        parts.append(f"stopped and removed: {_children(removed)}; {advice}")
    if parts:
        yield Condition("stopped", "; ".join(parts))


def _is_missed(row: ProcessInfo) -> bool:
    """Whether a stopped child would be running otherwise."""
    has_finished = row.restart != "permanent" and exit_kind(row) == "normal"
    return row.autostart and not has_finished


def env_conditions(
    declared: Declared, rows: Sequence[ProcessInfo], *, can_reload: bool
) -> Iterator[Condition]:
    """Compares the env files with the values in `declared`, which the processes started with."""
    running = {row.path for row in rows if row.pid}
    outdated = []
    files: dict[str, None] = {}
    on_disk: dict[object, dict[str, str]] = {}
    for path, spec, _ in walk(declared.tree, f"{declared.tree.id}/"):
        if not (isinstance(spec, WireChild) and spec.env_file and spec.env_file.files):
            continue
        from otp.spec import diff, environment  # only now, since health checks must start fast

        if path not in running or diff.is_job(spec):  # its next start reads the files
            continue
        source = spec.env_file.files, spec.limits.user if spec.limits else None
        try:
            if source not in on_disk:
                on_disk[source] = environment.read_all(
                    *source, expands=expands_references(declared)
                )
        except environment.EnvFileError as error:
            yield Condition("changed_env", f"{error}; the next start of the node needs this file")
            return
        if on_disk[source] | spec.env != spec.env_file.values | spec.env:
            outdated.append(path)
            files |= dict.fromkeys(file.path for file in spec.env_file.files)

    if outdated:
        which = " or ".join([*files][:NAMES_MAX]) + (
            " or another" if len(files) > NAMES_MAX else ""
        )
        command = (
            "otp reload" if can_reload else shlex.join(["otp", "restart", *outdated[:NAMES_MAX]])
        )
        text = f"{which} has changed since {_children(outdated)} started; use `{command}`"
        yield Condition("changed_env", text)


def version_conditions(
    declared: Declared, control: ControlConnection | None = None
) -> Iterator[Condition]:
    """Compares the node's version of otp with its own installation, and then with this command."""
    origin = Origin.of(declared.fixed)
    if origin is None:
        if control is not None:
            yield from older_command(control.node_version())
        return

    runs = f"the node runs otp {origin.otp_version}"
    installed = installed_version(origin)
    if installed != origin.otp_version:
        how = _way_to_version(control, declared, installed)
        if how == USE_UPGRADE and is_older(installed, origin.otp_version):
            how = "use `otp upgrade --downgrade`"
        yield Condition("newer_otp", f"{runs}, but {installed} is installed; {how}")
    elif is_older(origin.otp_version, OTP_VERSION):
        text = f"{runs}, but this command is {OTP_VERSION}, from another installation"
        how = _way_to_version(control, declared, OTP_VERSION)
        if how == RESTART:
            how = f"upgrade the node's otp, and {RESTART}"
        yield Condition("newer_otp", f"{text}; {how}")
    else:
        yield from older_command(origin.otp_version, f"`{origin.executable} -m otp`")


def older_command(node_version: str, instead: str = "the node's otp") -> Iterator[Condition]:
    """Yields a warning if the node is newer than this command."""
    if is_older(OTP_VERSION, node_version):
        text = f"the node runs otp {node_version}, but this command is {OTP_VERSION}"
        yield Condition("older_command", f"{text}, and may miss its problems; use {instead}")


def _way_to_version(control: ControlConnection | None, declared: Declared, version: str) -> str:
    if obstacle(declared, version):
        return RESTART
    from otp.client.control.upgrade import way_to_version  # only for a node of another version

    return way_to_version(control, declared, version)


def installed_version(origin: Origin) -> str:
    """Returns the version that the node would import at its next start, without running code."""
    for folder in origin.path:
        file = os.path.join(origin.cwd, folder, "otp", "__init__.py")
        with suppress(OSError), open(file, "rb", opener=open_regular) as stream:
            if found := re.search(rb'^__version__ = "([\w.+!-]+)"', stream.read(), re.MULTILINE):
                return found[1].decode()
    # An editable installation need not be on the search path.
    return OTP_VERSION if origin.executable == sys.executable else origin.otp_version


def _children(paths: Sequence[str]) -> str:
    """Names the first children without their root, and counts the rest."""
    text = ", ".join(path.partition("/")[2] for path in paths[:NAMES_MAX])
    if rest := paths[NAMES_MAX:]:
        text += f" and {len(rest)} more"
    return text
