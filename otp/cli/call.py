"""`otp call` and `otp shell`: call the processes of a node from a terminal."""

from __future__ import annotations

import argparse
import code
import os
import re
import shlex
import sys
import time
from collections.abc import Generator, Sequence
from contextlib import closing, suppress
from typing import Any

import msgspec

import otp
from otp.cli.command import (
    FAILURE,
    OK,
    Command,
    UsageError,
    ask,
    complain,
    connection_to,
    duration,
    is_terminal,
    node_arguments,
    print_json,
    print_lines,
    prose,
    run_dir,
)
from otp.client.client import Client
from otp.client.control import view
from otp.client.control.cluster import timeout_cause
from otp.client.control.durable import has_keys
from otp.client.control.node_code import ReleaseModules
from otp.client.control.selection import Selection, find
from otp.client.node import Node
from otp.client.nodes.run_dir import socket_in
from otp.core import codec
from otp.core.errors import CallTimeout, NoProcess, OtpError, SomeFailed, Undecodable
from otp.core.messages import SYSTEM_REQUESTS, Request, Via, parse_via, wire_address
from otp.core.requests import NodeInfo
from otp.core.text import format_value, json_for_terminal
from otp.values.printable import without_marks
from otp.worker.handles import CALL_SECONDS, HandleOwner
from otp.worker.methods import END, TYPE_ARGUMENT, Stream
from otp.worker.streams import StreamReader

_SYSTEM = {str(cls.__struct_config__.tag): cls for cls in SYSTEM_REQUESTS}
"""Requests that every server answers, by the name that `type` gives."""
_TYPE = re.compile(r"[^\W\d][\w.]*")


def parse_request(words: Sequence[str]) -> Any:
    """The request from the command line. Raises ValueError, which shows the correct form.

    `["Add", "n=5"]` and `['{"type": "Add", "n": 5}']` are equal. A field value is JSON or plain
    text. JSON without `type` is sent unchanged.
    """
    first, *rest = words
    value = _json(first) if not rest else first
    if value is not first:
        if isinstance(value, dict) and "type" in value:
            return _struct(value.pop("type"), value)
        return value
    if not _TYPE.fullmatch(first):
        raise ValueError(f"{format_value(first)} is neither JSON nor a request such as: Add n=5")
    return _struct(first, dict(map(_field, rest)))


def _field(word: str) -> tuple[str, Any]:
    name, equals, text = word.partition("=")
    if not equals or not name.isidentifier():
        raise ValueError(f"{format_value(word)} is not of the form field=value")
    return name, _json(text)


def _json(text: str) -> Any:
    """The decoded JSON, or the text itself if it is not JSON."""
    try:
        return msgspec.json.decode(text.encode())
    except msgspec.DecodeError, RecursionError, UnicodeEncodeError:
        return text


def _struct(tag: Any, fields: dict[str, Any]) -> Any:
    """Builds a request of a new class with this tag; the receiver decodes it as its own class."""
    if not isinstance(tag, str):
        raise ValueError(f"`type` is {format_value(tag)}; it must be the name of a request")
    for name in fields:
        if not name.isidentifier() or name.startswith("__"):
            raise ValueError(f"{format_value(name)} is not a valid field name")
    if tag not in _SYSTEM:
        name = tag if tag.isidentifier() else "Request"
        request_class: Any = msgspec.defstruct(
            name,
            [(field, Any) for field in fields],
            bases=(Request, codec.RawInput),
            tag=tag,
            frozen=True,
            rename={"type": TYPE_ARGUMENT},
        )
        return request_class(**fields)
    system_class = _SYSTEM[tag]
    known = system_class.__struct_fields__
    for name in fields:
        if name not in known:
            has = ", ".join(known) or "none"
            raise ValueError(
                f"{system_class.__name__} has no field {format_value(name)}; it has {has}"
            )
    try:
        return msgspec.convert(fields, system_class)
    except msgspec.ValidationError as error:
        raise ValueError(f"{system_class.__name__}: {error}") from None


def _call(arguments: argparse.Namespace) -> int:
    try:
        words = [sys.stdin.read()] if arguments.request == ["-"] else arguments.request
        request = parse_request(words)
    except ValueError as error:
        raise UsageError(str(error)) from None
    arguments.run_dir = _near_node(arguments)
    is_key = arguments.path.startswith("via:")  # it may have any characters
    if arguments.path.endswith("@*") and not (arguments.all or is_key):
        raise OtpError(f"{arguments.path} means every node; add --all")
    with (
        closing(Client(socket_in(arguments.run_dir, "mailroom.sock"))) as client,
        closing(ReleaseModules(arguments.run_dir)),
    ):
        if arguments.all:
            return _call_all(client, arguments, request)
        with closing(_replies(client, arguments, request)) as replies:
            for reply in replies:
                _print_reply(reply)
    return OK


def _near_node(arguments: argparse.Namespace) -> str:
    """Returns the run directory, or raises WrongVersion. An old mailroom refuses nobody."""
    with connection_to(run_dir(arguments)) as control:
        return control.run_dir


def _print_reply(reply: Any) -> None:
    text = msgspec.json.encode(without_marks(reply), enc_hook=repr).decode()
    print_lines(json_for_terminal(text) if is_terminal(sys.stdout) else text)


def _call_all(client: Client, arguments: argparse.Namespace, request: Any) -> int:
    """Prints the replies by address, and a line on stderr for each worker or node without one."""
    from otp.worker.all_handles import Round

    async def send(owner: HandleOwner, to: str, seconds: float) -> Any:
        reply = await owner.call(to, request, timeout=seconds)
        if _is_stream(reply):
            raise OtpError("the method is a generator; call this worker without --all")
        return reply

    path, at, node = arguments.path.partition("@")
    if path.startswith(("<", "via:")):
        raise UsageError("--all needs the path or name of a child")
    with suppress(OtpError):  # it is a name, or only other nodes have it
        path = find(ask(arguments, NodeInfo()), path).address or path
    round_ = Round(f"call {codec.describe(request)}", path + at + node, send, arguments.timeout)

    try:
        _print_reply(round_.block(*client._blocking_caller(), return_exceptions=False))
    except SomeFailed as failed:
        _print_reply(failed.results)
        return complain(FAILURE, *(_failure_line(*entry) for entry in failed.errors.items()))
    except ValueError as error:  # the node's refusal
        raise OtpError(str(error)) from None
    return OK


def _failure_line(to: str, error: Exception) -> str:
    if getattr(error, "to", None) == to and isinstance(error, OtpError):  # its text names that
        return f"otp call: {error}"
    return f"otp call: {to}: {type(error).__name__}: {error}"


def _is_stream(reply: Any) -> bool:
    return isinstance(reply, dict) and reply.get("type") == Stream.__struct_config__.tag


def _replies(client: Client, arguments: argparse.Namespace, request: Any) -> Generator[Any]:
    """Yields the reply, or each item of a stream."""

    def load(encoding: int, body: bytes) -> Any:
        return codec.load_reply(request, encoding, body) if len(body) else END

    try:
        reply = _reply(client, arguments, request)
        if _is_stream(reply):
            stream, name = msgspec.convert(reply, Stream), codec.describe(request)
            yield from StreamReader(client.call, client.cast, stream, name, load).items(
                arguments.timeout
            )
        else:
            yield reply
    except CallTimeout as error:
        if cause := timeout_cause(arguments.run_dir, error.to):
            raise OtpError(f"{error}; {cause}") from error
        raise
    except OtpError, UsageError:
        raise
    except Exception as error:  # any exception that the server lists in `refuses`
        raise OtpError(f"call {arguments.path}: {type(error).__name__}: {error}") from error


def _reply(client: Client, arguments: argparse.Namespace, request: Any) -> Any:
    path, seconds = arguments.path, arguments.timeout
    try:
        return client.call(path, request, timeout=seconds)
    except Undecodable:  # from a supervisor, too
        _require_key(arguments)
        raise
    except NoProcess:
        if (via := parse_via(path)) and (below := _below_root(arguments, via)) != via:
            return client.call(wire_address(below), request, timeout=seconds)
        if "@" in path or via:
            raise
        target = find(ask(arguments, NodeInfo()), path)
        _require_key(arguments)
        if target.address == path or target.row.type in ("node", "zygote", "mailroom"):
            why = "is not a server" if target.row.type != "worker" else "is not running"
            raise OtpError(f"{path} {why}; see `otp ps`") from None
        return client.call(target.address, request, timeout=seconds)


def _below_root(arguments: argparse.Namespace, via: Via) -> Via:
    """Returns the address that the node knows, if the group is any PATH of a child with keys."""
    try:
        target = find(ask(arguments, NodeInfo()), via.group)
    except OtpError:
        return via
    return Via(target.address, via.key) if _has_keys(arguments, target) else via


def _has_keys(arguments: argparse.Namespace, target: Selection) -> bool:
    with connection_to(run_dir(arguments)) as control:
        return has_keys(control, target)


def _require_key(arguments: argparse.Namespace) -> None:
    """Raises UsageError if PATH is a child with keys."""
    if "@" in arguments.path or arguments.path.startswith("via:"):
        return
    try:
        target = find(ask(arguments, NodeInfo()), arguments.path)
    except OtpError:
        return
    if _has_keys(arguments, target):
        command = shlex.join(["otp", "call", f"via:{target.address}:KEY", *arguments.request])
        raise UsageError(f"{arguments.path} has one actor per key; use `{command}`")


def _timeout(text: str) -> float:
    if not (seconds := duration(text)):
        raise argparse.ArgumentTypeError(f"{text!r} is too short")
    return seconds


def _call_arguments(parser: argparse.ArgumentParser) -> None:
    path = "the server's path or name, NAME@NODE on another node, or via:PATH:KEY"
    parser.add_argument("path", metavar="PATH", help=path)
    text = (
        "a METHOD or request TYPE followed by NAME=VALUE pairs; or JSON with a `type` field; or - "
        "to read JSON from stdin"
    )
    parser.add_argument("request", metavar="REQUEST", nargs="+", help=text)
    text = (
        "timeout for the reply, or for each item of a stream, such as 5, 5s or "
        f"1m (default: {CALL_SECONDS:g}s)"
    )
    parser.add_argument("--timeout", metavar="TIME", type=_timeout, default=CALL_SECONDS, help=text)
    text = "call every worker of a pool, or every replica; with 'PATH@*', on every node"
    parser.add_argument("--all", action="store_true", help=text)


# ---------------------------------------------------------------- otp shell


BANNER = """\
Connected to node {name!r}, pid {pid}.
  node               the otp.Node: node.call("PATH", Request(..)), .processes(), .expect(..), ..
  call(PATH, ..), cast(PATH, ..), kill(PATH)     shortcuts for the methods of `node`
  ps(), tree()       like `otp ps` and `otp tree`
Ctrl-D closes the shell; the node keeps running."""


def _shell(arguments: argparse.Namespace) -> None:
    text: str | None = arguments.code
    if arguments.json and text is None:
        raise UsageError("--json requires -c EXPRESSION")
    if os.getcwd() not in sys.path:
        sys.path.insert(0, os.getcwd())
    with closing(Node(_near_node(arguments))) as node, closing(ReleaseModules(node.run_dir)):
        names: dict[str, Any] = {
            "otp": otp,
            "node": node,
            "call": node.call,
            "cast": node.cast,
            "kill": node.kill,
            "ps": lambda: print(*_text_of("ps", node), sep="\n"),
            "tree": lambda: print(*_text_of("tree", node), sep="\n"),
            "__name__": "__console__",
        }
        if text is None:
            _interact(node, names)
        elif arguments.json:
            try:
                value = eval(text, names)
            except OtpError:
                raise
            except Exception as error:  # from the user's code
                raise OtpError(f"{type(error).__name__}: {error}") from error
            print_json(msgspec.to_builtins(value, enc_hook=repr))
        else:
            # Collects tracebacks instead of printing them.
            interpreter, tracebacks = code.InteractiveInterpreter(names), list[str]()
            interpreter.write = tracebacks.append  # type: ignore[assignment, method-assign]
            symbol = "single" if "\n" not in text.strip() else "exec"
            if interpreter.runsource(text, "<otp shell -c>", symbol):
                raise OtpError("the code is incomplete")
            if tracebacks:
                raise OtpError(tracebacks[-1].strip().splitlines()[-1])


def _text_of(command: str, node: Node) -> list[str]:
    """Returns the lines of `otp ps` or `otp tree`."""
    rows, now = node.processes(), time.time()
    if not is_terminal(sys.stdout):
        return view.table(rows, now) if command == "ps" else view.tree(rows, now)
    from otp.cli import tables

    return tables.ps(rows, now) if command == "ps" else tables.tree(rows, now)


def _interact(node: Node, names: dict[str, Any]) -> None:
    """Runs an interactive prompt until the end of input. Raises NotRunning."""
    first = node.processes()[0]
    lines = BANNER.format(name=first.path, pid=first.pid).split("\n")
    banner = "\n".join(prose(*lines, hanging=4))
    try:
        from IPython import start_ipython
    except ImportError:
        start_ipython = None
    # Not within `try`: errors at a prompt would show the ImportError as context.
    if start_ipython is not None:
        print(banner)
        start_ipython(argv=["--no-banner", "--no-confirm-exit"], user_ns=names)
        return
    import readline
    import rlcompleter

    readline.set_completer(rlcompleter.Completer(names).complete)
    readline.parse_and_bind("tab: complete")
    code.interact(banner, local=names, exitmsg="")


def _shell_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("-c", dest="code", metavar="CODE", help="run this Python code and exit")


CALL = Command(
    arguments=(_call_arguments, node_arguments),
    run=_call,
    access="message",
    json="has no effect: the reply is always JSON",
    examples="""\
examples:
  otp call model count text=hi          a method of an actor; a stream prints each item
  otp call via:accounts:ann deposit amount=5
                                        a method of the key `ann` in a durable child
  otp call --all 'models@*' load version=2
                                        every worker on every node; prints the replies by address
  otp call counter Add n=5              a request to a GenServer
  otp call pool/w1 '{"type": "Add", "n": 5}' --timeout 1s
  otp call counter - < request.json
  otp call counter otp.sys.GetState     any server; also Statistics, Suspend, Resume, Trace

Each VALUE is JSON or plain text: n=5 is a number, and n='"5"' is a string. Write a pydantic
model as an object, and a numpy array as a list. Whatever JSON cannot represent is printed as its
repr(). With --all, the command fails if any call does.""",
)
SHELL = Command(
    arguments=(_shell_arguments, node_arguments),
    run=_shell,
    json="with -c, print the value of the expression as JSON on one line",
    examples="""\
examples:
  otp shell                       uses IPython if it is installed
  >>> from counter import Add
  >>> node.call("counter", Add(5))
  >>> ps(); tree(); kill("pool/w1")
  otp shell -c 'node.count_children("pool")' --json""",
)
