"""The `ballot` command. It only imports what the given command needs."""

from __future__ import annotations

import argparse
import codecs
import gc
import importlib
import json
import os
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, nullcontext, suppress
from io import TextIOWrapper
from typing import NoReturn, TextIO

from ballot.timeouts import timeout_factor

EXIT_FAILURE, EXIT_USAGE = 1, 2

COMMANDS = {
    "count": ("count", "count the ballots in a file or folder"),
    "serve": ("serve", "run a club's voting site on a single server"),
    "demo": ("clusters", "run a sample election while killing some of its processes"),
    "cluster": ("clusters", "run a whole cluster on this machine"),
    "node": ("node", "run one node of a cluster on this machine"),
    "status": ("status", "show nodes and elections, or the copies of one election"),
    "nodes": ("nodes", "list the nodes, drain one before maintenance, or remove one"),
    "create": ("members", "create an election from a file"),
    "add-voters": ("members", "add voters to an election"),
    "remove-voters": ("members", "remove members from a vote, or replace their personal links"),
    "open": ("console", "open an election for voting"),
    "close": ("console", "end the voting in an election"),
    "results": ("console", "count the ballots of a closed election"),
    "certify": ("console", "make the result of a closed election final"),
    "void": ("console", "declare an election void"),
    "extend": ("console", "change the closing time of an election"),
    "cast": ("console", "cast a ballot"),
    "move": ("console", "make another node the writer of an election"),
    "web": ("web", "run a community's website, with its votes, results and API"),
    "officer": ("officer", "add or remove an officer, who runs votes in a browser"),
    "follow": ("follow", "run a command or update result files whenever an election changes"),
    "export": ("export", "export the ballots of a closed election for a recount"),
    "verify": ("verify", "check the result and the signatures of an exported election"),
    "backup": ("backup", "back up all votes on a single server to one encrypted file"),
    "recover": ("recover", "recover an election that has lost its record or most of its copies"),
}
"""Each command with its module, and what it does.

The function `add_commands` of the module adds its arguments to the parsers.
"""
WITHOUT_LINUX = ("count", "verify", "follow", "backup")
"""The commands that can work without a node. Outside Linux, all others only show their help."""
LINUX_PLATFORMS = ("linux", "android")
"""The values of `sys.platform` on a Linux kernel. To ask `otp` would slow down `ballot count`."""

EXAMPLES = """examples:
  ballot count votes.csv                   count the ballots in a file
  ballot serve --help                      learn how to run a club's votes on one server
  ballot demo                              run a sample election and kill some of its processes
  ballot demo --kills writer,node --json   print the result as one line of JSON
  ballot demo --election DIR --clients 128
  ballot cluster                           run eight nodes until you press Ctrl-C
  ballot create election.yaml              create an election on the running cluster
  ballot status                            show nodes and elections

exit codes: 0 success, 1 failure, 2 invalid arguments or input"""


class ConsoleError(Exception):
    """A command failed; the message says what to do."""


def later_version(what: str, detail: object) -> ConsoleError:
    """Returns the error for a vote with a method, rule or value that this version does not know."""
    return ConsoleError(
        f"{what} needs a later version of ballot ({detail}); install the version that the nodes run"
    )


@contextmanager
def lasting_objects() -> Iterator[None]:
    """For a block that loads what stays until the process ends.

    The garbage collector does not search it: not now, not later, and not at the exit.
    """
    gc.disable()
    try:
        yield
    finally:
        gc.freeze()
        gc.enable()


def main(argv: Sequence[str] | None = None) -> int:
    """Runs the command and returns its exit code."""
    if None in (sys.stdin, sys.stdout, sys.stderr):
        from otp.core.system.descriptors import open_standard_streams

        open_standard_streams()
    if isinstance(sys.stdout, TextIOWrapper):
        codecs.register_error("ballot", _escaped)
        sys.stdout.reconfigure(errors="ballot")
    words = sys.argv[1:] if argv is None else argv
    command = words[0] if words else ""
    is_linux = sys.platform in LINUX_PLATFORMS
    with lasting_objects() if argv is None else nullcontext():  # else another program calls this
        try:
            parser = _parser(command)
        except ModuleNotFoundError as error:
            if is_linux or error.name not in sys.stdlib_module_names:
                raise
            return needs_linux(command)  # such as fcntl on Windows
    arguments = parser.parse_args(words)
    if not is_linux and command not in WITHOUT_LINUX:
        return needs_linux(command)
    try:
        timeout_factor()
    except ValueError as error:
        return _fail(error, EXIT_USAGE)
    try:
        code = int(arguments.run(arguments))
        sys.stdout.flush()
    except BrokenPipeError:  # such as `ballot count FILE | head`
        _discard_output()
        return EXIT_FAILURE
    except KeyboardInterrupt:
        return _fail("interrupted; all processes were stopped", EXIT_FAILURE)
    except UnicodeEncodeError as error:
        from otp.core.system.file_systems import not_utf8

        return _fail(not_utf8(error.object), EXIT_FAILURE)
    except Exception as error:
        failed = _exit_code(error)
        if failed is None:
            raise
        if isinstance(error, OSError) and error.filename is None:
            _discard_output()  # standard output is full or closed
        return _fail(error, failed)
    return code


def needs_linux(command: str) -> int:
    """Says that a command cannot run on this system, and returns the exit code."""
    problem = f"`ballot {command}` needs Linux, but this is {sys.platform}"
    return _fail(f"{problem}; use a Linux container or virtual machine", EXIT_FAILURE)


def _escaped(error: UnicodeError) -> tuple[str, int]:
    """Replaces letters that the terminal does not have by codes such as \\u00eb, also in JSON."""
    assert isinstance(error, UnicodeEncodeError)
    return json.dumps(error.object[error.start : error.end])[1:-1], error.end


def _exit_code(error: Exception) -> int | None:
    """Returns the exit code for an error that its message explains, or None for a bug."""
    from ballot.files.reading import FileError
    from ballot.report.html import PackageMissing

    if isinstance(error, FileError):
        return EXIT_USAGE
    if isinstance(error, ConsoleError | OSError | PackageMissing):
        return EXIT_FAILURE
    if not hasattr(os, "fork"):  # the modules below do not load on Windows
        return None
    import otp
    from ballot.cluster.node import ClusterError
    from ballot.cluster.topology import TopologyError
    from ballot.demo.demo import DemoError
    from ballot.office.database import OfficeError
    from ballot.office.draft.election_file import BadFile
    from otp.copies.records import CoordinationError

    if isinstance(error, BadFile | otp.SpecError | TopologyError):
        return EXIT_USAGE
    known = (ClusterError, CoordinationError, DemoError, OfficeError, otp.OtpError)
    return EXIT_FAILURE if isinstance(error, known) else None


def stderr_joins_stdout() -> bool:
    """Returns whether both go to one pipe or file, as after `2>&1`. Text would spoil JSON there."""
    with suppress(OSError, AttributeError):  # a stream may be closed, or have no descriptor
        is_shared = os.path.sameopenfile(sys.stdout.fileno(), sys.stderr.fileno())
        return is_shared and not sys.stdout.isatty()
    return False


def wrapped(text: str, stream: TextIO) -> str:
    """Wraps our own sentences if the stream is a terminal."""
    if not (hasattr(stream, "isatty") and stream.isatty()):
        return text
    from otp.core.system.terminal import wrap_text

    return wrap_text(text, stream)


def tell(text: str, stream: TextIO | None = None) -> None:
    """Prints our own sentences, by default to standard output."""
    print(wrapped(text, stream or sys.stdout), file=stream, flush=True)


def print_json(text: str) -> None:
    """Prints JSON. Its readers expect UTF-8, so in any other encoding it stays within ASCII."""
    if codecs.lookup(getattr(sys.stdout, "encoding", None) or "utf-8").name != "utf-8":
        text = "".join(c if c.isascii() else json.dumps(c)[1:-1] for c in text)
    print(text)


def _discard_output() -> None:
    """Prevents a second error when the interpreter flushes standard output at exit."""
    null = os.open(os.devnull, os.O_WRONLY)
    os.dup2(null, sys.stdout.fileno())
    os.close(null)


def _fail(error: object, code: int) -> int:
    text = "".join(c if c.isprintable() or c == "\n" else ascii(c)[1:-1] for c in str(error))
    tell(f"ballot: {text}", sys.stderr)
    return code


def positive_number(text: str) -> int:
    """The type of an argument such as `--seats`."""
    if not text.isdecimal() or len(text) > len("1000000000") or int(text) < 1:
        raise argparse.ArgumentTypeError(f"{text!r} is not a positive whole number")
    return int(text)


class _Parser(argparse.ArgumentParser):
    """Prints errors in one line; argparse would print the whole usage before them."""

    def error(self, message: str) -> NoReturn:
        text = f"{self.prog}: {message}; see `{self.prog} --help`\n"
        self.exit(EXIT_USAGE, wrapped(text, sys.stderr))


class _Version(argparse.Action):
    """Prints the version. Only this needs to import it."""

    def __call__(self, parser: argparse.ArgumentParser, *_: object) -> NoReturn:
        import otp

        print(f"ballot {otp.__version__}")
        parser.exit()


def _parser(command: str | None = None) -> argparse.ArgumentParser:
    """Returns the parser of all commands.

    If a command is given, those of other modules are left out. If it is unknown, all have only a
    help text.
    """
    parser = _Parser(
        prog="ballot",
        description="Fault-tolerant elections.",
        epilog=EXAMPLES,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument(
        "--version", action=_Version, nargs=0, help="show the version number and exit"
    )
    commands = parser.add_subparsers(  # without `prog`, argparse loads modules to find it
        required=True, metavar="COMMAND", prog="ballot"
    )
    modules = {module for name, (module, _) in COMMANDS.items() if command in (name, None)}
    parsers = {
        name: commands.add_parser(
            name,
            help=about,
            description=f"{about[0].upper()}{about[1:]}.",
            formatter_class=argparse.RawDescriptionHelpFormatter,
        )
        for name, (module, about) in COMMANDS.items()
        if module in modules or not modules
    }
    for module in modules:
        importlib.import_module(f"ballot.cli.{module}").add_commands(parsers)
    return parser
