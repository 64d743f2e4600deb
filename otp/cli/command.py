"""Shared by all commands: arguments, output, exit codes, requests to a node.

Problems go to stderr, one line each. Only a terminal gets them wrapped.
"""

from __future__ import annotations

import argparse
import codecs
import os
import re
import signal
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from typing import TYPE_CHECKING, Any, NoReturn, TextIO

import msgspec

from otp.client.control import view
from otp.client.control.limits import (
    ANSWER_SECONDS_MAX,
    STABLE_SECONDS,
    WAIT_SECONDS,
)
from otp.core.errors import OtpError
from otp.core.text import did_you_mean, json_for_terminal, parse_duration

if TYPE_CHECKING:
    from otp.client.finding import Access
    from otp.client.nodes.control_connection import ControlConnection
    from otp.core.requests import UpdateInfo

    DeclaredAccess = Access | Callable[[argparse.Namespace], Access]

OK, FAILURE, USAGE, CHANGES, INTERRUPTED = 0, 1, 2, 3, 130
"""Exit codes. USAGE: wrong arguments, or an error in the file. CHANGES: `otp diff` shows some."""
DOWN = 3
"""The exit code of `otp status`, as of other supervisors, if something does not run."""
UNCHANGED = "nothing was changed"
_COMPARE_VERSIONS = ("status", "deploy", "upgrade")
"""These commands have their own words for a newer node."""
PATH_HELP = "path of a child, such as pool/w1 or 'pool/*'"


class Command(msgspec.Struct, frozen=True, kw_only=True):
    """One command: `arguments` add to its parser, `run` returns the exit code, or None for OK.

    `json` describes the output of --json; `examples` is the end of --help. `access` says what
    the command does to its node, or finds that out from the arguments: `run_dir` acts on it.
    """

    arguments: tuple[Callable[[argparse.ArgumentParser], None], ...]
    run: Callable[[argparse.Namespace], int | None]
    json: str
    examples: str
    access: DeclaredAccess = "change"


class Attempt(msgspec.Struct):
    """How far a command has come, so that a terminal can explain its failure: see `failure`.

    `update` is the step that has failed, and `outcome` says how things stand if it fails now.
    """

    run_dir: str = ""
    node_options: Sequence[str] = ()
    update: UpdateInfo | None = None
    outcome: str = ""
    notes: Sequence[str] = ()
    quoted: list[list[str]] = []
    """The outputs of programs that the terminal shows already."""

    def record(self, path: str, cause: str, began: float, *remedies: str) -> None:
        """Records that a child at or below `path` has failed since then, outside of an update."""
        from otp.core.requests import UpdateInfo

        self.update = UpdateInfo(
            "", (), "failed", child=path, cause=cause, began=began, remedies=remedies
        )

    @contextmanager
    def watching(self, path: str) -> Iterator[None]:
        """Blames an error in the block on the children at or below `path`."""
        began = time.time() - STABLE_SECONDS  # the run that fails first has begun already
        try:
            yield
        except OtpError as error:
            from otp.client.nodes.run_dir import exit_text

            if exit_text(self.run_dir):
                self.record(path, str(error), began)
            else:
                self.outcome = "the node keeps running, and keeps trying"
                remedy = "fix the cause; `otp reload` applies an edited tree or `env_file`"
                self.record(path, str(error), began, remedy)
            raise


class Failed(Exception):
    """Ends a command with this exit code. `remedies` say what to type."""

    def __init__(self, error: OtpError, remedies: Sequence[str], code: int = FAILURE) -> None:
        self.error = error
        self.remedies = remedies
        self.code = code


class UsageError(Exception):
    """The arguments contradict each other."""


# ---------------------------------------------------------------- output


def complain(code: int, *problems: str) -> int:
    """Prints problems to stderr, one line each, and returns the exit code."""
    for problem in problems:
        print(*prose(view.one_line(problem, None), stream=sys.stderr), sep="\n", file=sys.stderr)
    return code


def is_terminal(stream: object) -> bool:
    """A program that calls a command may have replaced the stream by None, or by its own object."""
    return hasattr(stream, "isatty") and stream.isatty()


def prose(*lines: str, stream: TextIO | None = None, hanging: int = 2) -> list[str]:
    """Wraps our own sentences if the stream, by default stdout, is a terminal."""
    stream = stream or sys.stdout
    if not is_terminal(stream):
        return [*lines]
    from otp.core.system.terminal import columns_of, wrap

    return [part for line in lines for part in wrap(line, columns_of(stream), hanging)]


def add_notes(arguments: argparse.Namespace, *texts: str) -> None:
    """Prints notes to stderr. With --json, they also go into the next object of `print_answer`.

    Then a stderr that shares its pipe with stdout gets none, or the output could not be parsed.
    """
    if "notes" not in arguments:
        arguments.notes = []
    arguments.notes.extend(texts)
    is_json = getattr(arguments, "json", False) or arguments.command == "call"
    if is_terminal(sys.stderr):  # a person needs each note only once
        shown = vars(arguments).setdefault("shown_notes", set())
        texts = tuple(text for text in dict.fromkeys(texts) if text not in shown)
        shown.update(texts)
    if not (is_json and shares_pipe()):
        complain(OK, *(f"otp {arguments.command}: {text}" for text in texts))


def shares_pipe() -> bool:
    """Whether stderr goes to the same pipe or file as stdout, as after `2>&1`."""
    with suppress(OSError, AttributeError):  # a stream may be closed, or have no descriptor
        is_shared = os.path.sameopenfile(sys.stdout.fileno(), sys.stderr.fileno())
        return is_shared and not sys.stdout.isatty()
    return False


def print_lines(*lines: str) -> None:
    """Prints lines and flushes, so that a write error is raised here and not at exit."""
    if hasattr(sys.stdout, "reconfigure"):
        sys.stdout.reconfigure(errors="backslashreplace")
    sys.stdout.write("".join(f"{line}\n" for line in lines))
    sys.stdout.flush()


def print_json(value: Any) -> None:
    """Prints a value as JSON on one line. If stdout is not UTF-8, it stays within ASCII."""
    text = msgspec.json.encode(value).decode()
    if codecs.lookup(getattr(sys.stdout, "encoding", None) or "utf-8").name != "utf-8":
        import json

        text = "".join(c if c.isascii() else json.dumps(c)[1:-1] for c in text)
    print_lines(json_for_terminal(text) if is_terminal(sys.stdout) else text)


def print_answer(arguments: argparse.Namespace, value: Any, *lines: str) -> None:
    """Prints an answer: the value with --json, or else these lines."""
    if not arguments.json:
        print_lines(*lines)
        return

    if "notes" in arguments and arguments.notes:
        notes = arguments.notes
        arguments.notes = []
        value = msgspec.json.decode(msgspec.json.encode(value))
        if isinstance(value, dict):  # an array has no place for them
            own = value.setdefault("notes", [])
            own += [note for note in notes if note not in own]
    print_json(value)


def paint(stream: TextIO | None = None) -> view.Paint:
    """Colours for a stream, by default stdout, if it is a terminal and the user wants them."""
    wanted = not os.environ.get("NO_COLOR") and os.environ.get("TERM") != "dumb"
    return view.coloured if wanted and is_terminal(stream or sys.stdout) else view.plain


def tree_lines(stream: TextIO | None = None) -> Sequence[str]:
    """The characters that draw a tree: ASCII if the stream, or stdout, cannot encode others."""
    try:
        "".join(view.UNICODE_LINES).encode((stream or sys.stdout).encoding or "ascii")
    except UnicodeEncodeError, LookupError:
        return view.ASCII_LINES
    return view.UNICODE_LINES


# ---------------------------------------------------------------- requests to a node


def node_arguments(parser: argparse.ArgumentParser) -> None:
    """Adds --name and --run-dir, which choose a node."""
    which = parser.add_mutually_exclusive_group()
    text = "name of the node (default: OTP_NODE, or else the node of this folder)"
    which.add_argument("--name", help=text)
    which.add_argument(
        "--run-dir", metavar="DIR", help="select the node by its run directory instead of its name"
    )


def run_dir(arguments: argparse.Namespace, *, exited: bool = False) -> str:
    """The run directory of the command's node. Raises OtpError, also if it must not be changed."""
    from otp.client.finding import find_run_dir, require_not_exited

    file = getattr(arguments, "file", None) or ""
    name = getattr(arguments, "name", None)
    notes: list[str] = []
    access = access_of(arguments)
    folder: str = arguments.run_dir or find_run_dir(name, file, access, notes.append)

    # Shell completion has no `command`. A command may look for its node several times, and finds
    # another one if its own has stopped meanwhile.
    if "command" in arguments and getattr(arguments, "noted_run_dir", None) != folder:
        arguments.noted_run_dir = folder
        add_notes(arguments, *notes, *_version_notes(arguments.command, folder))

    if not exited:
        require_not_exited(folder, name)
    return folder


def _version_notes(command: str, folder: str) -> list[str]:
    """Returns a note if the node is newer than this command, but near enough to talk to."""
    from otp.core.node_files import run_marker
    from otp.core.protocol.versions import OTP_VERSION, is_older, may_talk

    mark = run_marker.read(folder)
    if mark is None or mark.exited_at or command in _COMPARE_VERSIONS:
        return []
    if is_older(OTP_VERSION, mark.otp_version) and may_talk(OTP_VERSION, mark.otp_version):
        text = f"the node runs otp {mark.otp_version}, but this command is {OTP_VERSION}"
        return [f"note: {text}; use the node's otp"]
    return []


def access_of(arguments: argparse.Namespace) -> Access:
    """Returns this command's access to its node. Shell completion declares none, and only reads."""
    declared: DeclaredAccess = getattr(arguments, "access", "read")
    return declared(arguments) if callable(declared) else declared


def is_guessed(arguments: argparse.Namespace) -> bool:
    """Whether the user has not said which node they mean."""
    return not (arguments.run_dir or arguments.name or os.environ.get("OTP_NODE"))


def require_changeable(arguments: argparse.Namespace, folder: str) -> None:
    """Raises OtpError unless a command that has begun by reading this node may also change it."""
    from otp.client.finding import WrongNode, find_run_dir

    if is_guessed(arguments) and find_run_dir(None, "", "change") != folder:
        raise WrongNode("this folder has another node")


def connection_to(folder: str) -> closing[ControlConnection]:
    """A connection to the node with this run directory, for `with`. Raises NotRunning."""
    from otp.client.nodes.control_connection import ControlConnection

    return closing(ControlConnection.of(folder))


def ask(
    arguments: argparse.Namespace, request: Any, *, to: str = "node", timeout: float | None = None
) -> Any:
    """The reply of the chosen node, or of its supervisor `to`. Raises OtpError."""
    with connection_to(run_dir(arguments)) as control:
        return control.ask(request, to=to, timeout=timeout or ANSWER_SECONDS_MAX)


# ---------------------------------------------------------------- --wait


def wait_arguments(parser: argparse.ArgumentParser, also: str = "") -> None:
    """Adds --wait and --timeout."""
    about = f"{also} wait through retries, until all processes have run for {STABLE_SECONDS:g} s"
    parser.add_argument("--wait", action="store_true", help=about.lstrip())
    timeout_argument(parser)


class _Timeout(argparse.Action):
    """Also stores the value as `given_timeout`, since a tree can extend only the default."""

    def __call__(self, parser: object, namespace: Any, value: object, flag: object = None) -> None:
        namespace.timeout = value
        namespace.given_timeout = value


def timeout_argument(parser: argparse.ArgumentParser) -> None:
    """Adds --timeout, parsed to seconds."""
    text = f"stop waiting after this long, such as 90, 90s or 5m (default: {WAIT_SECONDS:g})"
    parser.add_argument(
        "--timeout", metavar="TIME", type=duration, default=WAIT_SECONDS, action=_Timeout, help=text
    )
    parser.set_defaults(given_timeout=None)


# ---------------------------------------------------------------- arguments


_CHOICE = re.compile(r"invalid choice: '(.*)' \(choose from (.*)\)")


SUPERVISORCTL = {
    "tail": "logs -f",
    "reread": "diff FILE",
    "update": "reload FILE",
    "shutdown": "stop",
}
"""Commands of supervisorctl, with those of otp."""


class Parser(argparse.ArgumentParser):
    """Reports a wrong argument in one line, and keeps the line breaks of examples."""

    def __init__(self, **options: Any) -> None:
        super().__init__(
            allow_abbrev=False, formatter_class=argparse.RawDescriptionHelpFormatter, **options
        )
        self.suggest_on_error = False  # on by default since Python 3.15, but `error` has its own

    def error(self, message: str) -> NoReturn:
        if wrong := _CHOICE.search(message):
            guess = did_you_mean(wrong[1], re.findall(r"[\w-]+", wrong[2]))
            if "argument COMMAND" in message and wrong[1] in SUPERVISORCTL:
                guess = f"; use `otp {SUPERVISORCTL[wrong[1]]}`"
            message = f"{message[: wrong.end(1) + 1]}{guess}" if guess else message
        text = f"{self.prog}: {message} (see `{self.prog} --help`)"
        print(*prose(text, stream=sys.stderr), sep="\n", file=sys.stderr)
        sys.exit(USAGE)


def checked_by(rule: Callable[[Any], str | None]) -> Callable[[str], str]:
    """An argparse type from a rule of `otp.spec.rules`, as for the YAML field of this name."""

    def convert(text: str) -> str:
        if message := rule(text):
            raise argparse.ArgumentTypeError(message)
        return text

    return convert


def duration(text: str) -> float:
    """An argparse type: seconds, from `90` or `1.5m`."""
    try:
        return parse_duration(text)
    except ValueError as error:
        raise argparse.ArgumentTypeError(str(error)) from None


def signal_number(text: str) -> int:
    """An argparse type: a signal, from `9`, `KILL` or `SIGKILL`."""
    names = {s.name: s.value for s in signal.Signals}
    number = int(text) if text.isdecimal() else names.get(f"SIG{text.upper().removeprefix('SIG')}")
    if number not in signal.valid_signals():
        raise argparse.ArgumentTypeError(
            f"{text!r} is not a signal: use a number such as 9, or a name such as KILL, TERM or HUP"
        )
    return int(number)


def count(text: str) -> int:
    """An argparse type: a whole number, 0 or more."""
    if not text.isdecimal():
        raise argparse.ArgumentTypeError(f"{text!r} is not a whole number")
    return min(int(text), 2**31)
