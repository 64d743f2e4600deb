"""Compares a running process with a fresh start, and rebuilds its spec for a rollback.

An env file is read at each start, and a path may lead through a link to the latest release. So two
processes of one spec can differ.
"""

from __future__ import annotations

import os

from msgspec.structs import replace

from otp.core.tree import EnvFile, WireChild, WireSupervisor
from otp.releases.folders import NodeFolder, names_switched_link
from otp.releases.moved_links import pinned
from otp.spec import environment
from otp.spec.diff import is_job
from otp.spec.replicas import COUNT, expanded, with_number
from otp.supervisor.spawner import ChildProcess


def for_start(spec: WireChild, node: str) -> tuple[WireChild, str]:
    """Returns the spec of a process that starts now, and the problem with its env file, if any."""
    spec, problem = environment.complete(spec, node)
    return with_number(spec), problem


def real_folder(spec: WireChild) -> str:
    """Returns where the `cwd` of a child leads now."""
    return os.path.realpath(spec.cwd) if spec.cwd else ""


def what_changed(process: ChildProcess, new: WireChild, *, after_signal: bool = False) -> str:
    """Returns how a process with the completed spec `new` would differ, in words, or "".

    `after_signal`: once this one has reloaded itself, and followed the links in its arguments.
    """
    if new.cwd and (folder := real_folder(new)) != process.folder:
        arguments = process.spec.command[1:]
        if not (after_signal and names_switched_link(arguments, new.cwd, process.folder)):
            return f"its folder is now {folder}"
    old = process.spec if after_signal else previous_version(process)
    if (new.command, new.limits) != (old.command, old.limits):
        return "a link in its command has moved"
    # `otp scale` restarts no replica that stays.
    is_same = {**new.env, COUNT: ""} == {**old.env, COUNT: ""}
    return "" if is_same else "its variables have changed"


def previous_version(process: ChildProcess) -> WireChild:
    """Returns a spec that starts a process like this one, whatever files and links say now."""
    spec = pinned(process.spec, process.folder, process.links)
    env_file = None
    if spec.env_file is not None:
        env_file = EnvFile("", values=spec.env_file.values)
    return replace(spec, cwd=process.folder, env_file=env_file)


def as_started(
    tree: WireSupervisor, processes: dict[str, ChildProcess], folder: NodeFolder
) -> WireSupervisor:
    """Returns the tree with the values of env files that these processes have, by their address.

    In a node that was started inside a link, the tree file has moved with that link. Processes in
    an earlier release then have its folder as their `cwd`, so that a reload replaces them.

    Jobs keep their specs: each run reads the file, and a reload does not restart them.
    """

    def changed(spec: WireChild | WireSupervisor, address: str) -> WireChild | WireSupervisor:
        if isinstance(spec, WireSupervisor):
            return below(spec, f"{address}/")
        if (process := processes.get(address)) is None or is_job(spec):
            return spec
        if folder.has_left(spec, process.folder):
            spec = replace(spec, cwd=process.folder)
        if (read := process.spec.env_file) is None or spec.env_file is None:
            return spec
        return replace(spec, env_file=replace(spec.env_file, values=read.values))

    def below(spec: WireSupervisor, prefix: str) -> WireSupervisor:
        return replace(spec, children=tuple(changed(c, prefix + c.id) for c in spec.children))

    return below(expanded(tree), "")
