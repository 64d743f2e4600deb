"""`otp exec`: runs a command with the variables, the folder, the user and the limits of a child.

Without a command, it runs the child's own program, which also gets the child's socket.
"""

from __future__ import annotations

import argparse
import errno
import os
import shlex
import signal
import sys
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
from otp.cli.updates import node_options
from otp.client.control import previous_release
from otp.client.control.limits import ANSWER_SECONDS_MAX
from otp.client.control.node_code import node_environment
from otp.client.control.selection import declared_entries
from otp.client.nodes.run_dir import exit_text
from otp.client.projects import project
from otp.core.errors import OtpError
from otp.core.imports.importer import restore_python_path
from otp.core.protocol.paths import is_in_any, is_within
from otp.core.protocol.release import CodeError
from otp.core.requests import Declared, GetDeclared, NodeInfo, ProcessInfo
from otp.core.system import executables, inheritance, notify
from otp.core.system.linux import set_parent_death_signal, stop_interval_timers
from otp.core.system.safe_paths import ROOT
from otp.core.tree import (
    SOCKET_MARK,
    ProcessLimits,
    WireChild,
    WireSupervisor,
    names_descriptor,
    walk,
)
from otp.spec import encode, environment
from otp.spec.diff import spec_at
from otp.spec.paths import DECLARED, no_child, select_one
from otp.spec.replicas import expanded, is_replica_group, member_of
from otp.supervisor.sockets import HeldSockets, ListenError
from otp.supervisor.started_with import for_start
from otp.zygote.child import (
    EXIT_NOT_EXECUTED,
    LISTEN_VARIABLES,
    SOCKET_FD,
    LimitError,
    apply_limits,
)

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
    words: list[str] = arguments.words or []
    if words[:1] == ["--"]:
        del words[0]
    folder = _running_node(arguments)
    node = _like_running(folder) if folder else _like_file(arguments)
    address, spec = _child(node.tree, arguments.path, node.rows)
    is_own_program = not words
    if is_own_program:
        _require_stopped_program(arguments, node, address, spec)
    child, problem = for_start(spec, node.name)
    if problem:
        complain(OK, f"otp exec: {problem}")

    # Before the user changes, since that decides whether the child's user is another one.
    variables = dict(inheritance.inherited(child) if node.can_withhold else os.environ)
    variables |= {name: os.environ[name] for name in TERMINAL_VARIABLES if name in os.environ}
    listener = None
    if is_own_program:
        words = [*child.command]
        variables = {name: variables[name] for name in variables if name not in LISTEN_VARIABLES}
    if is_own_program and child.socket:
        listener = _listen(child, address)  # also before, since port 80 needs root
        if names_descriptor(words):
            words = [word.replace(SOCKET_MARK, str(SOCKET_FD)) for word in words]
        else:
            variables |= {"LISTEN_FDS": "1", "LISTEN_PID": str(os.getpid())}

    if child.limits is not None:
        _apply(child.limits if is_own_program else replace(child.limits, stdin=""))
    if cwd := child.cwd or node.cwd:
        _change_folder(cwd)
        variables["PWD"] = cwd
    variables |= child.env
    variables.pop(notify.VARIABLE, None)
    for number in (signal.SIGPIPE, signal.SIGXFSZ):  # Python ignores these; the command must not
        signal.signal(number, signal.SIG_DFL)
    stop_interval_timers()

    if is_own_program:
        print(f"+ {shlex.join(words)}", file=sys.stderr, flush=True)
    if listener is not None:  # last, since this process may have been using that number
        os.dup2(listener, SOCKET_FD)
        os.set_inheritable(SOCKET_FD, True)
    try:
        encoded = {_encoded(name): _encoded(value) for name, value in variables.items()}
        os.execvpe(words[0], words, encoded)
    except ValueError as error:
        return complain(EXIT_NOT_EXECUTED, f"otp exec: cannot run {words[0]!r}: {error}")
    except OSError as error:
        code, why = executables.why_failed(error, words[0], variables.get("PATH", os.defpath))
        text = f"otp exec: cannot run {words[0]!r}: {why}"
        return complain(EXIT_NOT_EXECUTED if code == errno.ENOENT else EXIT_NOT_EXECUTABLE, text)


def _require_stopped_program(
    arguments: argparse.Namespace, node: _Node, address: str, spec: WireChild
) -> None:
    """Raises OtpError unless the child's own command can run here, without running twice."""
    path = arguments.path
    other = shlex.join(["otp", "exec", path, *node_options(arguments), "--", "COMMAND"])
    if spec.kind != "program":
        problem = f"{path} is a Python worker, which only runs inside a node"
        raise OtpError(f"{problem}; for a command in its environment, use `{other}`")

    singletons = [at for at, one, _ in walk(expanded(node.tree)) if one.singleton]
    if is_in_any(address, singletons):
        problem = f"{path} is a singleton, so only a node may run it"
        raise OtpError(f"{problem}; for another command in its environment, use `{other}`")

    for row in node.rows:
        is_active = row.state != "undefined" or row.waits
        if is_active and is_within(row.path, f"{node.tree.id}/{address}"):
            stop = shlex.join(["otp", "stop", path, *node_options(arguments)])
            state = "is running" if row.state == "running" else "is about to start"
            raise OtpError(f"{path} {state}, and would run twice; use `{stop}` first")


def _listen(child: WireChild, address: str) -> int:
    """Opens the child's socket as the node would, and returns its descriptor."""
    try:
        return HeldSockets().acquire(child, address, in_use=False).detach()
    except ListenError as error:
        raise OtpError(error.strerror) from None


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
            variables, cwd = node_environment(control)
        except CodeError as error:
            raise OtpError(str(error)) from None
    try:
        process = psutil.Process(row.pid)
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
    return _Node(
        row.path, declared.tree, declared.cwd or cwd, rows, previous_release.can_withhold(declared)
    )


def _child(tree: WireSupervisor, path: str, rows: Sequence[ProcessInfo]) -> tuple[str, WireChild]:
    """Returns the address for a path, and the child there, or its first replica or shard."""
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
        return found.short, spec
    first = spec_at(spec, ("0",)) if spec.durable else next(iter(spec.children), member_of(spec))
    if isinstance(first, WireChild) and (spec.durable or spec.per_key or is_replica_group(spec)):
        return found.short, first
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
    add("path", metavar="PATH", help="path of a child or a replica, such as worker/2")
    words = add(
        "words",
        metavar="COMMAND",
        nargs=argparse.PARSER,
        help="the command to run and its arguments, after -- (default: the child's own)",
    )
    words.required = False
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
    json="has no effect",
    examples="""\
examples:
  otp exec web                    the child's own program, here in your terminal
  otp exec web -- flask shell
  otp exec worker/2 -- env        the variables of one replica; `worker` means the first
  otp exec web -- sh -c 'psql "$DATABASE_URL"'
                                  the quotes stop your own shell from expanding the variable

The tree and environment come from the running node, or else from the file and this shell.
Without COMMAND, the child's own program runs, with its `socket` and `stdin`, unless it is
already running or a singleton.

exit codes: that of COMMAND; 126 it cannot be run; 127 it was not found; 1 or 2 otp failed first""",
)
