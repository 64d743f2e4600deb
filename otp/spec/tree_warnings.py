"""Finds what may go wrong when a valid tree runs, such as a program that this machine lacks."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from contextlib import suppress

from otp.core.errors import Problem
from otp.core.system import executables
from otp.core.system.safe_paths import ROOT, effective_user, foreign_folder, user_name
from otp.core.system.typed_paths import absolute
from otp.core.text import format_value, parse_tcp, shell_word, without_urls
from otp.core.tree import SOCKET_MARK, names_descriptor
from otp.spec import environment, socket_address
from otp.spec.child_checks import start_facts
from otp.spec.replicas import MARK
from otp.spec.tree import (
    AlertOptions,
    ChildLogs,
    ChildSpec,
    ClusterOptions,
    Liveness,
    MetricsSpec,
    NodeOptions,
    Ready,
    Supervisor,
    inherited,
    paths,
    probes,
)
from otp.spec.update_checks import hosts_overlap


def missing_programs_and_folders(tree: Supervisor) -> Iterator[Problem]:
    """Yields what a valid tree needs and this machine lacks: programs and folders.

    That is no mistake in the tree, which may be for another machine. Neither is a `{socket}`
    without a `socket`, which may be meant as text.
    """
    for path, spec in paths(inherited(tree)):
        if not isinstance(spec, ChildSpec):
            continue
        if spec.socket is None and names_descriptor(spec.command or ()):
            text = f"{SOCKET_MARK} is not replaced, since the child has no `socket`: add one"
            file, line, column = getattr(spec.command, "place", (None, None, None))
            yield Problem(text, file, line, column, f"{tree.id}/{path}.command")
        for field, text in _missing(spec):
            yield Problem(text, path=f"{tree.id}/{path}.{field}")
    if tree.node is not None:
        for field, text in _missing_for_node(tree.node):
            yield Problem(without_urls(text), path=f"{tree.id}.node.{field}")


def _missing_for_node(options: NodeOptions) -> Iterator[tuple[str, str]]:
    """The node needs these only to report trouble, so a mistake would show too late."""
    alerts = options.alerts if isinstance(options.alerts, AlertOptions) else AlertOptions()
    search = os.environ.get("PATH", os.defpath)
    for field, command in {
        "alerts.command": alerts.command,
        "on_give_up": options.on_give_up,
    }.items():
        if command and (problem := executables.obstacle(command[0], search)):
            yield field, problem
    if alerts.ping_file and not os.path.exists(alerts.ping_file):
        yield (
            "alerts.ping_file",
            f"there is no file {format_value(alerts.ping_file)} on this machine",
        )


def namesake_of_root(tree: Supervisor) -> Iterator[Problem]:
    """Yields a warning if `otp restart ID` may be meant for one child, but restarts them all."""
    if len(tree.children) > 1 and any(child.id == tree.id for child in tree.children):
        child = f"{tree.id}/{tree.id}"
        text = (
            f"it has the id of the root, so `otp restart {shell_word(tree.id)}` restarts the "
            "whole tree"
        )
        yield Problem(f"{text}; rename one of them, or write {child}", path=child)


def _missing(spec: ChildSpec) -> Iterator[tuple[str, str]]:
    if isinstance(spec.logs, ChildLogs) and spec.logs.file:
        parent = os.path.dirname(os.path.dirname(os.path.abspath(spec.logs.file)))
        if MARK not in parent and not os.path.isdir(parent):
            yield "logs.file", f"there is no folder {format_value(parent)} on this machine"
    if spec.cwd is not None and not os.path.isdir(absolute(spec.cwd)):
        yield "cwd", f"there is no folder {format_value(spec.cwd)} on this machine"
        return  # programs may be relative to it
    if spec.stdin is not None and not os.path.exists(spec.stdin):
        yield "stdin", f"there is no file {format_value(spec.stdin)} on this machine"
    user = environment.find(spec.user) if spec.user else None
    from_file = environment.read_all(environment.sources(spec.env_file), user)
    variables = {**os.environ, **from_file, **spec.env}
    commands = {
        "command": spec.command,
        "stop_command": spec.stop_command,
        "check": spec.check,
        "ready.exec": spec.ready.exec if isinstance(spec.ready, Ready) else None,
        "liveness.exec": spec.liveness.exec if isinstance(spec.liveness, Liveness) else None,
    }
    for field, command in commands.items():
        if not command or MARK in command[0]:
            continue
        search = variables.get("PATH", os.defpath)
        if problem := executables.obstacle(command[0], search, spec.cwd or ""):
            yield field, problem


def kept_references(tree: Supervisor) -> list[Problem]:
    """Returns each line of an env file whose `${NAME}` reaches its child as text."""
    texts: list[str] = []
    for _, spec in paths(inherited(tree)):
        if not isinstance(spec, ChildSpec) or spec.env_file is None:
            continue
        with suppress(LookupError, environment.EnvFileError):  # the checks report these
            user = environment.find(spec.user) if spec.user else None
            for source in environment.sources(spec.env_file):
                environment.read(source.path, user, required=source.required, warn=texts.append)
    return [*map(Problem, dict.fromkeys(texts))]


def class_warnings(tree: Supervisor) -> Iterator[Problem]:
    """Yields a valid tree's annotations that cannot be saved, and decorators that miss values."""
    for path, spec in paths(tree):
        if isinstance(spec, ChildSpec) and (start := start_facts(spec, imports=True)):
            for text in start.durable_warnings + start.decorator_warnings:
                yield Problem(text, path=f"{tree.id}/{path}.start")


def misdirected(tree: Supervisor) -> Iterator[Problem]:
    """Yields each liveness probe of a valid tree that a process other than its own may answer."""
    for path, spec in paths(tree):
        if isinstance(spec, ChildSpec) and isinstance(spec.liveness, Liveness):
            (kind,) = probes(spec.liveness)
            if text := _misdirected(spec, spec.liveness):
                yield Problem(text, path=f"{tree.id}/{path}.liveness.{kind}")


def _misdirected(spec: ChildSpec, probe: Liveness) -> str:
    held = socket_address.parse(spec.socket.replace(MARK, "0")) if spec.socket else None
    target = probe.tcp or ""
    if probe.http:
        target = probe.http.split("/")[2]  # the path of a URL does not select a process
    elif probe.exec and held:
        name = os.path.basename(held) if isinstance(held, str) else str(held[1])
        target = next((one for one in probe.exec if re.search(rf"\b{re.escape(name)}\b", one)), "")
    if target and MARK not in target and (spec.replicas or 0) > 1:
        return (
            "all replicas are probed at the same address, so a healthy one can be killed for a "
            f"broken one: give each its own health port, such as 127.0.0.1:900{MARK}, or use an "
            f"`exec` probe that checks only replica {MARK}"
        )
    if probe.tcp and isinstance(held, tuple):
        asked = parse_tcp(probe.tcp.replace(MARK, "0"))
        if asked.port == held[1] and any(hosts_overlap(held[0], host) for host in asked.addresses):
            return (
                "the node keeps `socket` open, so this probe succeeds even if the program hangs: "
                "use `http` or `exec`"
            )
    return ""


def unsafe(tree: Supervisor) -> Iterator[Problem]:
    """Yields each folder where another user can replace a file that a node of root uses.

    A tree with `user` is for a node of root, whoever checks it.
    """
    tree = inherited(tree)
    children = [(path, spec) for path, spec in paths(tree) if isinstance(spec, ChildSpec)]
    if effective_user() != ROOT and all(spec.user is None for _, spec in children):
        return
    trusted, known = {ROOT, effective_user()}, set[str]()
    for where, file, user in _used_files(tree, children):
        found = foreign_folder(file, trusted | user)
        if found is not None and found[0] not in known:
            known.add(found[0])
            folder, owner = found[0], user_name(found[1])
            text = f"{owner} can replace {file}, as the owner of the folder {folder}"
            yield Problem(f"{text}: use a folder owned by root", path=where)


def _used_files(
    tree: Supervisor, children: list[tuple[str, ChildSpec]]
) -> Iterator[tuple[str, str, set[int]]]:
    """Yields the files that a node itself opens: field, path, and who may change the file."""
    if (node := tree.node) is not None:
        if node.run_dir:
            yield f"{tree.id}.node.run_dir", os.path.abspath(node.run_dir), set()
        if isinstance(node.cluster, ClusterOptions) and node.cluster.records_file:
            file = os.path.abspath(node.cluster.records_file)
            yield f"{tree.id}.node.cluster.records_file", file, set()
        if node.logs is not None and node.logs.dir:
            yield f"{tree.id}.node.logs.dir", os.path.abspath(node.logs.dir), set()
        if isinstance(node.metrics, MetricsSpec) and node.metrics.textfile:
            file = os.path.abspath(node.metrics.textfile)
            yield f"{tree.id}.node.metrics.textfile", file, set()
    for path, spec in children:
        own = {environment.find(spec.user).uid} if spec.user else set[int]()
        if isinstance(spec.logs, ChildLogs) and spec.logs.file:
            yield f"{tree.id}/{path}.logs.file", os.path.abspath(spec.logs.file), set()
        if spec.socket and socket_address.is_path(spec.socket):
            yield f"{tree.id}/{path}.socket", os.path.abspath(spec.socket), own
        for source in environment.sources(spec.env_file):
            yield f"{tree.id}/{path}.env_file", source.path, own
