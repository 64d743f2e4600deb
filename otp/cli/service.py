"""`otp install-service`: a systemd unit that runs a tree."""

from __future__ import annotations

import argparse
import os
import pwd
import re
import shlex
import shutil
import stat
import sys
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path

import msgspec

from otp.cli.command import (
    OK,
    Command,
    UsageError,
    add_notes,
    complain,
    print_answer,
    print_lines,
    prose,
)
from otp.cli.run import file_arguments, file_words, node_name, tree_of
from otp.cli.service_conflicts import (
    nodes_to_stop,
    require_no_newer_node,
    services_with_node_name,
    system_service_of,
)
from otp.client.control.variables import Variables
from otp.client.projects.production_logs import needs_default_folder
from otp.client.service.other_user import access_problem, call_as, find_account, login_variables
from otp.client.service.systemd_unit import SYSTEM_PATH, Unit, stop_seconds
from otp.client.service.volumes import used_paths
from otp.core.errors import OtpError, Problem, SpecError
from otp.core.system.typed_paths import absolute
from otp.core.text import format_value
from otp.spec import environment
from otp.spec.tree import ChildSpec, NodeOptions, ProductionRoot, Supervisor, inherited, paths
from otp.supervisor.state_file import state_folder

GIVEN = frozenset(["HOME", "LANG", "LOGNAME", "PATH", "SHELL", "USER"])
"""Environment variables that systemd sets itself."""
SHELLS = frozenset(["sh", "bash", "dash", "zsh"])
SHELL_WORDS = frozenset(
    {
        *(".", ":", "break", "case", "cd", "command", "continue", "do", "done", "elif", "else"),
        *("esac", "eval", "exec", "exit", "export", "fi", "for", "if", "local", "read", "return"),
        *("set", "shift", "source", "then", "trap", "ulimit", "umask", "unset", "until", "wait"),
        "while",
    }
)
"""What is no program in a line of a shell."""
_NAME = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.-]{0,246}")
"""Names that systemd accepts, and that `systemctl` does not take for an option."""
RELOAD_SECONDS_MAX = 86_400
"""How long `systemctl reload` waits. A reload includes the `shutdown` times of the children."""


class TreeSummary(msgspec.Struct, frozen=True, kw_only=True):
    """The facts that a unit needs of a tree. Unlike the tree, they refer to no code of the app."""

    id: str
    node_name: str | None
    run_dir: str
    programs: list[str]
    used_paths: tuple[str, ...]
    stop_seconds: float
    has_default_log_folder: bool = False

    @classmethod
    def of(cls, tree: Supervisor) -> TreeSummary:
        """Summarizes a checked tree."""
        logs = tree.node.logs if tree.node else None
        return cls(
            id=tree.id,
            node_name=node_name(tree),
            run_dir=os.path.abspath(tree.node.run_dir) if tree.node and tree.node.run_dir else "",
            programs=list(dict.fromkeys(programs(tree))),
            used_paths=tuple(used_paths(inherited(tree))),
            stop_seconds=stop_seconds(tree),
            has_default_log_folder=isinstance(tree, ProductionRoot) and needs_default_folder(logs),
        )


class _Import(msgspec.Struct, frozen=True):
    """The result of loading a tree as another user."""

    tree: TreeSummary | None = None
    problems: list[Problem] = []


def _load(arguments: argparse.Namespace, variables: Variables, user: str) -> TreeSummary:
    """Loads the tree. Imports can create files, so they run as `user`, that of a system unit."""
    account = find_account(user)
    is_yaml = os.path.exists(arguments.file) or ":" not in arguments.file
    is_root = os.geteuid() == 0
    if not user or (account and account.pw_uid in (0, os.geteuid())) or not (is_root or is_yaml):
        return TreeSummary.of(tree_of(arguments, variables))
    tree = None
    if is_yaml:
        tree = TreeSummary.of(tree_of(arguments, variables, imports=False))
    else:  # there is no tree without an import, even if the user is created later
        account = account or find_account("nobody")

    def import_tree() -> _Import:
        try:
            return _Import(TreeSummary.of(tree_of(arguments, variables)))
        except SpecError as error:
            # Missing access is no mistake in the tree, and may be granted after the installation.
            if problem := access_problem(str(error)):
                raise OtpError(problem) from None
            return _Import(problems=error.problems)

    try:
        if account is None or not is_root:
            raise OtpError("only root can switch users" if account else "there is no such user")
        imported = call_as(account, import_tree, _Import)
    except OtpError as error:
        advice = f"run `otp check` as {user} before you start the service"
        if tree is None:
            name = system_service_of(arguments.file) or arguments.file.partition(":")[0]
            tree = TreeSummary.of(Supervisor(name))
            advice = "fix that and install again, so that the unit gets the tree's name and paths"
        complain(OK, f"otp: skipped importing the application as {user}: {error}; {advice}")
        return tree
    if imported.tree is None:
        raise SpecError(imported.problems)
    return tree or imported.tree


def unit(
    arguments: argparse.Namespace, tree: TreeSummary, *, name: str, path: str, user: str
) -> Unit:
    """Returns the unit that runs the file, with `path` as its PATH."""
    # Without -P, an otp.py in the working directory would run instead.
    otp = (sys.executable, "-P", "-m", "otp")
    file = file_words(arguments)
    command = [*otp, "run", *file]
    if arguments.name is not None and tree.node_name is None:
        command += ["--name", arguments.name]  # so that it runs next to other nodes
    found = filter(None, (shutil.which(program, path=path) for program in tree.programs))
    return Unit(
        name=name,
        description=f"otp: {tree.id}",
        command=command,
        stop_seconds=tree.stop_seconds,
        folder=absolute(),
        path=path,
        system_user=user,
        env_file=arguments.env_file or "",
        node_name=tree.node_name or arguments.name or NodeOptions().name,
        used_paths=(*tree.used_paths, *(absolute(os.path.dirname(each)) for each in found)),
        optional_volumes=tuple(map(os.path.realpath, arguments.optional_volume)),
        # The pid stays right if the node's name or `run_dir` changes in the file.
        reload_command=(*otp, "reload", *file, "--timeout", str(RELOAD_SECONDS_MAX), "--pid"),
    )


def _conflicts(
    service: Unit, tree: TreeSummary, account: pwd.struct_passwd, file: str
) -> Iterator[str]:
    """Yields a warning for each service or running node that is in the way of this one."""
    advice = "install this one with another --name"
    if tree.node_name:
        advice = "change `node.name` in the tree, or remove it and use --name"
    for other in services_with_node_name(service, account):
        text = f"{other} also names its node {service.node_name!r}, so only one of them can run"
        yield f"otp: {text}: {advice}"
    for folder in nodes_to_stop(service, account, file=file, run_dir=tree.run_dir):
        text = "a node with this tree or name is already running; before you start the service,"
        stop = f"otp stop --run-dir {shlex.quote(folder)}"
        yield f"otp: {text} stop it as {account.pw_name} with `{stop}`"


_ASSIGNMENT = re.compile(
    r"""[ \t]*(?:
        [#;](?:\\.|[^\\\n\r])*                            # a comment
        | ([^=\n\r]*?)[ \t]*=                              # a name
          ((?:[ \t]*(?:'[^']*'|"(?:\\.|[^\\"])*"))*)[ \t]*  # quoted parts
          ((?:\\.|[^\\\n\r])*?)[ \t]*(?=[\n\r]|\Z)         # all that follows
        | [^\n\r]+)""",
    re.VERBOSE | re.DOTALL,
)
_QUOTED = re.compile(r"""'([^']*)'|"((?:\\.|[^\\"])*)\"""", re.DOTALL)


def systemd_variables(text: str) -> dict[str, str]:
    """Returns the variables that systemd reads from an `EnvironmentFile`.

    It differs from `otp` and from a shell: `export` is part of the name, a comment after a value
    belongs to the value, and double quotes have no escapes such as `\\n`.
    """

    def part(single: str, double: str) -> str:
        return single or re.sub(r'\\(["\\`$])|\\\n', r"\1", double)

    return {
        name: "".join(part(*quotes) for quotes in _QUOTED.findall(quoted))
        + re.sub(r"\\(?:[\n\r]|(.))", r"\1", rest)
        for name, quoted, rest in _ASSIGNMENT.findall(text)
        if name
    }


_CALL = re.compile(
    r"""(?:^|[;&|\n]|(?<!\()\(|=`)\s*                              # `((` begins a calculation
        (?:exec\s+|\w+=(?:'[^']*'|"[^"(`]*"|[^\s'"(`])*\s+)*   # `x=$(` and "x=`" begin a command
        ([\w.+-]+)(?=\s|$)""",
    re.VERBOSE,
)
"""A program in a line of a shell."""


def programs(tree: Supervisor) -> Iterator[str]:
    """Yields the programs that are looked for in PATH, also those in `sh -c`."""
    for _, spec in paths(inherited(tree)):
        if not isinstance(spec, ChildSpec) or not spec.command or "PATH" in spec.env:
            continue
        name, *rest = spec.command
        if os.sep not in name:
            yield name
        if os.path.basename(name) in SHELLS and rest[:1] == ["-c"] and len(rest) > 1:
            yield from (one for one in _CALL.findall(rest[1]) if one not in SHELL_WORDS)


def service_path(names: Iterable[str], own: str, shell: str) -> str:
    """The PATH of a service, with which it finds the same programs as the `shell`.

    The folder `own` comes first. Version managers, such as rbenv and nvm, have folders of their
    own, which are only in the PATH of a shell.
    """

    def file(name: str, path: str) -> str | None:
        found = shutil.which(name, path=path)
        return found and os.path.realpath(found)

    needed = set()
    for name in names:
        found = shutil.which(name, path=shell)
        if (
            found
            and not shutil.which(name, path=own)
            and file(name, SYSTEM_PATH) != file(name, shell)
        ):
            needed.add(os.path.dirname(found))
    return ":".join([own, *(one for one in shell.split(":") if one in needed), SYSTEM_PATH])


def _read_env_file(file: str | None) -> dict[str, str]:
    """Returns the variables of --env-file. Raises OtpError if systemd would read other values."""
    if file is None:
        return {}
    try:
        variables = environment.read(file, expands=False)
    except environment.EnvFileError as error:
        raise OtpError(str(error)) from None
    seen = systemd_variables(Path(file).read_text(encoding="utf-8-sig"))
    if wrong := [name for name, value in variables.items() if seen.get(name) != value]:
        text = "write NAME=VALUE, without `export`, escapes, or a comment after the value"
        raise OtpError(f"{file}: systemd reads {', '.join(wrong)} differently; {text}")
    return variables


def _check_variables(arguments: argparse.Namespace, from_shell: set[str]) -> None:
    """Raises OtpError if the service would not have the variables that the file uses."""
    advice = "put them in a file of KEY=VALUE lines, and add --env-file FILE"
    if arguments.env_file is not None:
        advice = f"add them to {arguments.env_file}"
    if missing := from_shell - GIVEN:
        text = f"{arguments.file} uses variables from this shell that the service will not have"
        raise OtpError(f"{text}: {', '.join(sorted(missing))}; {advice}")


def _can_keep_logs(account: pwd.struct_passwd | None, from_file: dict[str, str]) -> bool:
    """Whether the permission bits let a service's user write to its state folder, or create it.

    Trying it with `call_as` would need root, but anyone can print the unit for another user.
    """
    if account is None:
        return False
    folder = Path(state_folder(login_variables(account) | from_file)).absolute()
    nearest = next(filter(os.path.exists, (folder, *folder.parents))).stat()
    if not stat.S_ISDIR(nearest.st_mode):
        return False
    if account.pw_uid in (0, nearest.st_uid):
        return True
    is_member = nearest.st_gid in os.getgrouplist(account.pw_name, account.pw_gid)
    return bool(nearest.st_mode & (stat.S_IWGRP if is_member else stat.S_IWOTH))


def _install(arguments: argparse.Namespace) -> None:
    if arguments.run_as is not None and not arguments.system:
        raise UsageError("--run-as requires --system: a user unit always runs as its owner")
    from_file = _read_env_file(arguments.env_file)
    variables = Variables(os.environ)
    user = ""
    if arguments.system:  # without `User=`, it would have no HOME, USER and SHELL
        user = arguments.run_as or os.environ.get("SUDO_USER") or "root"
    account = find_account(user or str(os.geteuid()))
    try:
        tree = _load(arguments, variables, user)
    except SpecError:
        # The shell may lack the variables, as under sudo. They are only a fallback: overriding
        # `name: ${NAME:-shop}` would give an installed shop.service a second unit.
        if not from_file:
            raise
        variables = Variables(os.environ | from_file)
        tree = _load(arguments, variables, user)
    _check_variables(arguments, variables.used - from_file.keys())
    if arguments.env_file is not None:
        arguments.env_file = absolute(arguments.env_file)
    if arguments.name is not None:
        arguments.name = arguments.name.removesuffix(".service")
    name = arguments.name or tree.node_name or tree.id
    if not _NAME.fullmatch(name):
        text = "use --name with letters from a to z, digits, _ and -"
        raise OtpError(f"{format_value(name)} cannot be used as a unit name: {text}")
    if os.path.isfile(arguments.file):
        # A path such as ${HOME}/data depends on the variables of the service, not of this shell.
        environ = dict(os.environ) | (login_variables(account) if user and account else {})
        environ |= from_file
        with suppress(SpecError):
            as_service = TreeSummary.of(tree_of(arguments, environ, imports=False))
            node = tree.node_name and as_service.node_name
            tree = msgspec.structs.replace(as_service, node_name=node)
    names = tree.programs
    own, shell = os.path.dirname(sys.executable), os.environ.get("PATH", os.defpath)
    path = from_file.get("PATH") or service_path(names, own, shell)
    if lost := [program for program in names if not shutil.which(program, path=path)]:
        advice = f"put a PATH=... line that includes its folder in {arguments.env_file or 'a file'}"
        advice += "" if arguments.env_file else ", and add --env-file FILE"
        complain(OK, f"otp: the service will not find {', '.join(lost)}: {advice}")
    service = unit(arguments, tree, name=name, path=path, user=user)
    if account is not None:
        require_no_newer_node(service, account, file=absolute(arguments.file))
        complain(OK, *_conflicts(service, tree, account, absolute(arguments.file)))
    text = service.text()
    if volumes := ", ".join(service.required_volumes()):
        advice = "if the tree can run without one, add --optional-volume FOLDER"
        complain(OK, f"otp: the service only starts with these volumes: {volumes}; {advice}")
    # Adding `StateDirectory=` instead would hide any state that the node already has.
    if user and tree.has_default_log_folder and not _can_keep_logs(account, from_file):
        risk = f"{user} seems to have no writable home for the logs, so the service would not start"
        add_notes(arguments, f"{risk}: set `logs.dir` under `node:` to a folder that {user} owns")
    if arguments.print:
        print_lines(text.rstrip())
        return
    advice = "choose another --name"
    file = service.write(
        force=arguments.force, advice=advice, force_advice="replace it with --force"
    )
    following = service.next_commands()
    lines = [*prose(f"wrote {file}; next:"), *(f"  {command}" for command in following)]
    print_answer(arguments, {"unit": str(file), "next": following}, *lines)


def _arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--name",
        metavar="NAME",
        help="name of the unit; also the name of the node, unless the file sets one",
    )
    text = "install a system unit in /etc instead of a user unit (requires root)"
    parser.add_argument("--system", action="store_true", help=text)
    text = "with --system, the user to run the node as (default: the user who ran sudo)"
    parser.add_argument("--run-as", metavar="USER", help=text)
    text = "file of KEY=VALUE lines that sets the node's environment"
    parser.add_argument("--env-file", metavar="FILE", help=text)
    text = "start even if this volume is not mounted; can be repeated"
    parser.add_argument(
        "--optional-volume", metavar="FOLDER", action="append", default=[], help=text
    )
    text = "overwrite an existing otp unit that runs a different file"
    parser.add_argument("--force", action="store_true", help=text)
    parser.add_argument("--print", action="store_true", help="print the unit instead of writing it")


INSTALL_SERVICE = Command(
    arguments=(file_arguments, _arguments),
    run=_install,
    json="print one JSON object: unit, next",
    examples="""\
examples:
  otp install-service supervisors.yaml                 a user unit
  sudo "$(which otp)" install-service --system supervisors.yaml
                                                       a system unit
  otp install-service supervisors.yaml --env-file shop.env
                                                       for a file with `${NAME}`

The unit uses the current Python interpreter and folder. Units that depend on it wait for the
tree.""",
)
