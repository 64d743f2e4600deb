"""`otp install-service`: a systemd unit that runs a tree."""

from __future__ import annotations

import argparse
import os
import re
import shutil
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path

from otp.cli.command import OK, Command, UsageError, complain, print_answer, print_lines
from otp.cli.run import file_arguments, file_words, node_name, tree_of
from otp.client.control.variables import Variables
from otp.client.systemd_unit import SYSTEM_PATH, Unit
from otp.core.errors import OtpError
from otp.core.system.typed_paths import absolute
from otp.core.text import format_value
from otp.spec import environment
from otp.spec.tree import ChildSpec, Supervisor, paths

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


def unit(arguments: argparse.Namespace, tree: Supervisor, name: str, path: str) -> Unit:
    """Returns the unit that runs the file, with `path` as its PATH."""
    # Without -P, an otp.py in the working directory would run instead.
    command = [sys.executable, "-P", "-m", "otp", "run", *file_words(arguments)]
    if arguments.name is not None and node_name(tree) is None:
        command += ["--name", arguments.name]  # so that it runs next to other nodes
    # Without `User=`, a unit of the system has no HOME, USER and SHELL.
    user = arguments.run_as or os.environ.get("SUDO_USER") or "root"
    return Unit(
        name=name,
        description=f"otp: {tree.id}",
        command=command,
        tree=tree,
        folder=absolute(),
        path=path,
        system_user=user if arguments.system else "",
        env_file=arguments.env_file or "",
        reloads=True,
    )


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


_CALL = re.compile(r"(?:^|[;&|(\n])\s*(?:exec\s+|\w+=\S*\s+)*([\w.+-]+)(?=\s|$)")
"""A program in a line of a shell."""


def programs(tree: Supervisor) -> Iterator[str]:
    """Yields the programs that are looked for in PATH, also those in `sh -c`."""
    for _, spec in paths(tree):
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


def _check_variables(arguments: argparse.Namespace, used: set[str]) -> str | None:
    """Raises OtpError if the service would not have the variables that the file uses.

    Returns the PATH in the file of variables.
    """
    file, given, variables = arguments.env_file, GIVEN, dict[str, str]()
    advice = "put them in a file of KEY=VALUE lines, and add --env-file FILE"
    if file is not None:
        arguments.env_file, advice = absolute(file), f"add them to {file}"
        try:
            variables = environment.read(file)
        except environment.EnvFileError as error:
            raise OtpError(str(error)) from None
        seen = systemd_variables(Path(file).read_text(encoding="utf-8-sig"))
        if wrong := [name for name, value in variables.items() if seen.get(name) != value]:
            text = "write NAME=VALUE, without `export`, escapes, or a comment after the value"
            raise OtpError(f"{file}: systemd reads {', '.join(wrong)} differently; {text}")
        given |= variables.keys()
    if missing := used - given:
        text = f"{arguments.file} uses variables from this shell that the service will not have"
        raise OtpError(f"{text}: {', '.join(sorted(missing))}; {advice}")
    return variables.get("PATH")


def _install(arguments: argparse.Namespace) -> None:
    if arguments.run_as is not None and not arguments.system:
        raise UsageError("--run-as requires --system: a user unit always runs as its owner")
    variables = Variables(os.environ)
    tree = tree_of(arguments, variables)
    given_path = _check_variables(arguments, variables.used)
    if arguments.name is not None:
        arguments.name = arguments.name.removesuffix(".service")
    name = arguments.name or node_name(tree) or tree.id
    if not _NAME.fullmatch(name):
        text = "use --name with letters from a to z, digits, _ and -"
        raise OtpError(f"{format_value(name)} cannot be used as a unit name: {text}")
    names = list(dict.fromkeys(programs(tree)))
    own, shell = os.path.dirname(sys.executable), os.environ.get("PATH", os.defpath)
    path = given_path or service_path(names, own, shell)
    if lost := [program for program in names if not shutil.which(program, path=path)]:
        advice = f"put a PATH=... line that includes its folder in {arguments.env_file or 'a file'}"
        advice += "" if arguments.env_file else ", and add --env-file FILE"
        complain(OK, f"otp: the service will not find {', '.join(lost)}: {advice}")
    service = unit(arguments, tree, name, path)
    if arguments.print:
        print_lines(service.text().rstrip())
        return
    advice = "choose another --name"
    file = service.write(
        force=arguments.force, advice=advice, force_advice="replace it with --force"
    )
    following = service.next_commands()
    lines = [f"wrote {file}; next:", *(f"  {command}" for command in following)]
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
  otp install-service --print supervisors.yaml         preview the unit
  otp install-service supervisors.yaml --env-file shop.env
                                                       for a file with `${NAME}`

The unit runs the file with the current Python interpreter, in the current folder. Units that depend
on it start once the whole tree is ready.""",
)
