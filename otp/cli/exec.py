"""`otp exec`: runs a command with the variables, the folder, the user and the limits of a child."""

from __future__ import annotations

import argparse
import errno
import os
import signal
from collections.abc import Sequence

import msgspec
import psutil
from msgspec.structs import replace

from otp.cli.command import (
    OK,
    Command,
    UsageError,
    complain,
    connection_to,
    node_arguments,
    run_dir,
)
from otp.cli.run import enter_project, name_of, tree_of
from otp.client.control.limits import ANSWER_SECONDS_MAX
from otp.client.control.selection import declared_entries
from otp.client.projects import project
from otp.client.run_dir import exit_text
from otp.core.errors import OtpError
from otp.core.imports.importer import restore_python_path
from otp.core.requests import Declared, GetDeclared, NodeInfo, ProcessInfo
from otp.core.system import executables, inheritance, notify
from otp.core.system.linux import set_parent_death_signal
from otp.core.system.safe_paths import ROOT
from otp.core.tree import ProcessLimits, WireChild, WireSupervisor, walk
from otp.spec import encode, environment
from otp.spec.diff import spec_at
from otp.spec.paths import DECLARED, no_child, select_one
from otp.spec.replicas import expanded, is_replica_group, member_of
from otp.supervisor.started_with import for_start
from otp.zygote.child import EXIT_NOT_EXECUTED, LimitError, apply_limits

EXIT_NOT_EXECUTABLE = 126
"""The exit code if the command exists but cannot run, as in a shell."""
TERMINAL_VARIABLES = ("TERM", "COLORTERM", "TERMINFO", "COLUMNS", "LINES")
"""These describe the terminal of the command, which the node may never have seen."""


class _Node(msgspec.Struct, frozen=True):
    """The node whose environment this process has taken. One that does not run has no `cwd`."""

    name: str
    tree: WireSupervisor
    cwd: str = ""
    rows: Sequence[ProcessInfo] = ()
    can_withhold: bool = True


def _exec(arguments: argparse.Namespace) -> int:
    words: list[str] = arguments.words[1:] if arguments.words[0] == "--" else arguments.words
    folder = _running_node(arguments)
    node = _like_running(folder) if folder else _like_file(arguments)
    child, problem = for_start(_child(node.tree, arguments.path, node.rows), node.name)
    if problem:
        complain(OK, f"otp exec: {problem}")

    # Before the user changes, since that decides whether the child's user is another one.
    variables = dict(inheritance.inherited(child) if node.can_withhold else os.environ)
    variables |= {name: os.environ[name] for name in TERMINAL_VARIABLES if name in os.environ}
    if child.limits is not None:
        _apply(replace(child.limits, stdin=""))
    if cwd := child.cwd or node.cwd:
        _change_folder(cwd)
        variables["PWD"] = cwd
    variables |= child.env
    variables.pop(notify.VARIABLE, None)
    for number in (signal.SIGPIPE, signal.SIGXFSZ):  # Python ignores these; the command must not
        signal.signal(number, signal.SIG_DFL)
    try:
        encoded = {_encoded(name): _encoded(value) for name, value in variables.items()}
        os.execvpe(words[0], words, encoded)
    except ValueError as error:
        return complain(EXIT_NOT_EXECUTED, f"otp exec: cannot run {words[0]!r}: {error}")
    except OSError as error:
        code, why = executables.why_failed(error, words[0], variables.get("PATH", os.defpath))
        text = f"otp exec: cannot run {words[0]!r}: {why}"
        return complain(EXIT_NOT_EXECUTED if code == errno.ENOENT else EXIT_NOT_EXECUTABLE, text)


def _encoded(text: str) -> bytes:
    """Encodes a variable. If the locale lacks a character, it stays UTF-8, as in its file."""
    try:
        return os.fsencode(text)
    except UnicodeEncodeError:
        return text.encode(errors="surrogateescape")


def _running_node(arguments: argparse.Namespace) -> str:
    """Returns the run directory of the node to ask, or an empty text if the file must do."""
    if arguments.name or arguments.run_dir or (os.environ.get("OTP_NODE") and not arguments.file):
        return run_dir(arguments)
    if arguments.file:
        node = project.node_of(arguments.file)
    elif (node := project.own_node()) is None and not project.find():
        return run_dir(arguments)
    return node.run_dir if node and not exit_text(node.run_dir) else ""


def _like_file(arguments: argparse.Namespace) -> _Node:
    """Does what `otp run` does before it starts the node."""
    is_project = enter_project(arguments)
    tree = tree_of(arguments)
    return _Node(name_of(arguments, tree, is_project=is_project), encode.tree(tree))


def _like_running(folder: str) -> _Node:
    """Takes the environment of a running node. Root also takes the user of the node."""
    with connection_to(folder) as control:
        declared: Declared = control.ask(GetDeclared(), timeout=ANSWER_SECONDS_MAX)
        rows: list[ProcessInfo] = control.ask(NodeInfo(), timeout=ANSWER_SECONDS_MAX)
        row = rows[0]
        # Here, its pid would name an unrelated process, and its folders and users may differ too.
        if control.node_pid() != row.pid:
            text = f"node {row.path} runs in another container or PID namespace"
            raise OtpError(f"{text}; run `otp exec` there, for example with `docker exec`")
    try:
        process = psutil.Process(row.pid)
        variables, cwd = process.environ(), process.cwd()
        uid, gid = process.uids().effective, process.gids().effective
    except psutil.Error as error:
        text = f"cannot read the environment of node {row.path}, pid {row.pid}"
        raise OtpError(f"{text}; run this command as the user who runs the node") from error
    if uid not in (ROOT, os.geteuid()):  # that user chooses the variables, such as LD_PRELOAD
        _apply(ProcessLimits(environment.find(f"{uid}:{gid}")))
    variables = {name: value for name, value in variables.items() if name not in TERMINAL_VARIABLES}
    variables |= {name: os.environ[name] for name in TERMINAL_VARIABLES if name in os.environ}
    os.environ.clear()
    os.environ.update(variables)
    restore_python_path()
    return _Node(row.path, declared.tree, declared.cwd or cwd, rows, declared.has_inherit_env)


def _child(tree: WireSupervisor, path: str, rows: Sequence[ProcessInfo]) -> WireChild:
    """Returns the child at a path, or the first of its replicas or shards."""
    tree = expanded(tree)
    entries = declared_entries(tree, rows)
    try:
        found = select_one(path, entries, DECLARED)
    except LookupError as error:
        raise UsageError(str(error)) from None
    if found is None:
        raise UsageError(no_child(path, entries))
    spec = next((spec for short, spec, _ in walk(tree) if short == found.short), tree)
    if isinstance(spec, WireChild):
        return spec
    first = spec_at(spec, ("0",)) if spec.durable else next(iter(spec.children), member_of(spec))
    if isinstance(first, WireChild) and (spec.durable or spec.per_key or is_replica_group(spec)):
        return first
    example = f", such as {path.rstrip('/')}/{first.id}" if first else ""
    raise UsageError(f"{path} is a supervisor; specify one of its children{example}")


def _apply(limits: ProcessLimits) -> None:
    try:
        apply_limits(limits, os.getppid())
    except LimitError as error:
        raise OtpError(f"{error}; try `sudo otp exec`") from None
    set_parent_death_signal(0)  # unlike a child of a node, the command may outlive its shell


def _change_folder(folder: str) -> None:
    try:
        os.chdir(folder)
    except OSError as error:
        text = f"cannot change to the folder {folder}: {error.strerror}"
        raise OtpError(f"{text}; check the child's `cwd`") from None


def _arguments(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("path", metavar="PATH", help="path of a child, such as web, or worker/2 for a replica")
    add(
        "words",
        metavar="COMMAND",
        nargs=argparse.PARSER,
        help="the command to run and its arguments, after --",
    )
    add("--file", metavar="FILE", help=f"the file that defines the tree (default: {project.FILE})")
    add(
        "--tree",
        metavar="ID",
        help="id of the root supervisor, if FILE contains more than one tree",
    )


EXEC = Command(
    arguments=(_arguments, node_arguments),
    run=_exec,
    access="read",
    json="has no effect: all output comes from COMMAND",
    examples="""\
examples:
  otp exec web -- flask shell
  otp exec worker/2 -- env        the variables of one replica; `worker` means the first
  otp exec web -- sh -c 'psql "$DATABASE_URL"'
                                  the quotes stop your own shell from expanding the variable

The tree and environment come from the running node, or else from the file and this shell. The child
need not be running, and COMMAND is not supervised.

exit codes: the exit code of COMMAND; 126 COMMAND cannot be run; 127 COMMAND was not found. Before
COMMAND starts: 1 failure; 2 invalid arguments or an error in the file""",
)
