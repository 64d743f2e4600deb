"""Validation rules for the fields of a tree.

A rule stands beside its field in `tree`: `nice: Annotated[int | None, whole(..)]`. Most fields need
none, since their type says enough. `rules_of` collects the rules of a struct for `checks`, and
`otp schema` gives them to editors.
"""

from __future__ import annotations

import re
import signal
import sys
import types
import typing
from collections.abc import Callable, Mapping
from functools import cache
from typing import Annotated, Any, Literal, get_args, get_origin

from otp.core import text
from otp.core.text import did_you_mean, format_value
from otp.core.tree import Backoff, WireChild, WireSupervisor, walk

Schema = dict[str, Any]


class Rule:
    """Validates a field's value, and returns the problem or None.

    `schema` is stricter than the type of the field.
    """

    def __init__(self, problem: Callable[[Any], str | None], schema: Schema | None = None) -> None:
        self._problem, self.schema = problem, schema

    def __call__(self, value: Any) -> str | None:
        return self._problem(value)


LEVELS_MAX = 32
"""Deeper trees are a mistake, or an attack on code that walks them recursively."""
REPLICAS_MAX = 10_000  # no machine runs so many processes: a typing error
# One write of the logger must fit into a file. Otherwise, each write would rotate it.
SHARDS_MAX = 64  # each is a process
LOG_BYTES_MIN = 64 * 1024
RLIMITS = (
    "as", "core", "cpu", "data", "fsize", "memlock", "msgqueue", "nofile", "nproc", "rtprio",
    "rttime", "sigpending", "stack",
)  # fmt: skip
"""The keys of `rlimits:`, named as in getrlimit(2): sizes in bytes, `cpu` in seconds."""


VARIABLE: Schema = {"type": "string", "pattern": r"\$\{"}
"""A variable ${NAME} is allowed for any value; the loader replaces it."""
TEXTS: Schema = {"type": ["string", "number", "boolean"]}
"""Text fields also accept unquoted numbers and booleans."""
DURATION: Schema = {
    "anyOf": [
        {"type": "number", "minimum": 0},
        {"type": "string", "pattern": r"^[0-9]{1,12}(\.[0-9]{1,12})?(ms|s|m|h|d)?$"},
        VARIABLE,
    ]
}
SIZE: Schema = {
    "anyOf": [
        {"type": "integer", "minimum": 1},
        {"type": "string", "pattern": r"^[0-9]+(\.[0-9]+)?\s*[kKmMgGtT]?i?[bB]?$"},
        VARIABLE,
    ]
}


def rule(expected: str, accepts: Callable[[Any], bool], schema: Schema | None = None) -> Rule:
    """Returns a rule whose message is "VALUE is not EXPECTED"."""
    return Rule(lambda v: None if accepts(v) else f"{format_value(v)} is not {expected}", schema)


def whole(least: int, most: float = float("inf"), *, expected: str = "") -> Rule:
    """A whole number in this range."""
    expected = expected or f"a whole number, {least} or more"
    limits = {"minimum": least} | ({} if most == float("inf") else {"maximum": most})
    schema = {"anyOf": [{"type": "integer", **limits}, VARIABLE]}
    return rule(expected, lambda v: _is_whole(v, least, most), schema)


def optional(rule: Rule) -> Rule:
    """Also accepts None. For a field whose type has None, this is done already."""
    return Rule(lambda value: None if value is None else rule(value), rule.schema)


def choice(title: str, words: Any) -> Rule:
    """One of the words of a Literal."""
    *first, last = get_args(words)

    def problem(value: Any) -> str | None:
        if isinstance(value, str) and value in (*first, last):
            return None
        guess = did_you_mean(value, (*first, last)) if isinstance(value, str) else ""
        return (
            f"{format_value(value)} is not a valid {title}: use {', '.join(first)} or {last}{guess}"
        )

    return Rule(problem)


def with_translations(rule: Rule, advice: Mapping[str, str]) -> Rule:
    """Adds our form to the message for a word of other tools, also in "on-failure:3"."""

    def problem(value: Any) -> str | None:
        message = rule(value)
        ours = advice.get(value.partition(":")[0]) if isinstance(value, str) else None
        return f"{message}; {ours}" if message and ours else message

    return Rule(problem, rule.schema)


_SHELL = re.compile(r"""['"`$&|;<>(){}\\]|[^ -~]""")
_PLAIN = re.compile(r"[A-Za-z/_.-][\w/.=+-]*")


def command(example: str) -> Rule:
    """A list of arguments. A whole command line gets its list as a suggestion."""

    def problem(value: Any) -> str | None:
        if is_list(value):
            return None
        items = example
        if isinstance(value, str) and value.strip() and not _SHELL.search(value):
            items = ", ".join(x if _PLAIN.fullmatch(x) else f"'{x}'" for x in value.split())
        return f"{format_value(value)} is not a list of a program and its arguments: use [{items}]"

    return Rule(problem, {"type": "array", "items": TEXTS, "minItems": 1})


_LIST = command("redis-server, --port, '6390'")
_LINE: Schema = {"properties": {"split": TEXTS}, "required": ["split"], "maxProperties": 1}
CHILD_COMMAND = Rule(_LIST, {"anyOf": [_LIST.schema, {"type": "object", **_LINE}]})
"""In YAML, it can also be `{split: LINE}`, which the loader turns into a list."""


def is_text(value: Any) -> bool:
    """Returns whether a value is text without zero bytes, as arguments of programs must be."""
    return isinstance(value, str) and "\0" not in value


def _is_seconds(value: Any) -> bool:
    return isinstance(value, float) and 0 <= value < float("inf")


def is_period(value: Any) -> bool:
    return _is_seconds(value) and value > 0


def _is_host_port(value: Any) -> bool:
    try:
        return text.is_token(text.split_host_port(value)[0], "/@<>")
    except AttributeError, ValueError:
        return False


def is_loopback(host_port: str) -> bool:
    """Returns whether only processes on this machine can connect to an address."""
    host, _ = text.split_host_port(host_port)
    return host in ("localhost", "::1") or host.startswith("127.")


def is_wildcard(host_port: str) -> bool:
    """Returns whether an address means "any host" or "any port", as 0.0.0.0 and [::] do."""
    host, port = text.split_host_port(host_port)
    return port == 0 or not host.removeprefix("::ffff:").strip("0.:")


def target(parse: Callable[[str], Any]) -> Rule:
    """The address of a probe."""

    def problem(value: Any) -> str | None:
        if not is_text(value):
            return _text_problem(value)
        try:
            parse(value)
        except ValueError as error:
            return f"{format_value(value)} {error}"
        return None

    return Rule(problem)


def is_mapping(value: Any) -> bool:
    """Returns whether a value is a mapping that can be keyword arguments or an environment."""
    return isinstance(value, Mapping) and all(is_text(key) for key in value)


def _is_whole(value: Any, least: int, most: float = float("inf")) -> bool:
    return type(value) is int and least <= value <= most


def _is_umask(value: Any) -> bool:
    octal = isinstance(value, str) and 0 < len(value) <= 4 and set(value) <= set("01234567")
    return octal and int(value, 8) <= 0o777


def _is_user(value: Any) -> bool:
    parts = value.split(":") if is_text(value) else []
    return 1 <= len(parts) <= 2 and all(part.strip() == part != "" for part in parts)


def _is_rlimit(value: Any) -> bool:
    if type(value) is int or not isinstance(value, str):
        return _is_whole(value, 0, 2**63 - 1)
    return value == text.INFINITY or type(text.convert_size(value)) is int


def _is_pattern(value: Any) -> bool:
    try:
        return isinstance(value, str) and bool(re.compile(value))
    except re.error, RecursionError, OverflowError:
        return False


def is_list(value: Any) -> bool:
    """Returns whether a value is a list or tuple.

    A set has no order, and a generator can be read only once.
    """
    return isinstance(value, list | tuple)


def _text_problem(value: Any) -> str | None:
    if value is None:
        return 'the value is missing: enter one, or write "" for empty text'
    return None if is_text(value) else f"{format_value(value)} is not text"


TEXT = Rule(_text_problem, None)
BOOLEAN = rule("a boolean: use true or false", lambda v: isinstance(v, bool))
MAPPING = rule("a mapping with text as keys, such as {key: value}", is_mapping)
ARGUMENTS = Rule(MAPPING, {"type": "object"})
_TOKEN = TEXTS | {"minLength": 1, "maxLength": text.ID_CHARS_MAX}
ID = rule(
    "a valid id: use text without spaces, /, @, :, < and >",
    text.is_id,
    _TOKEN | {"pattern": r"^[^\s/@:<>]+$|\$\{"},
)
NAME = rule(
    "a valid name: use text without spaces, @, :, < and >",
    lambda v: text.is_token(v, "@:<>"),
    _TOKEN | {"pattern": r"^[^\s@:<>]+$|\$\{"},
)
START = rule(
    "a class or function: use 'module:Class'",
    lambda v: isinstance(v, str) or callable(v),
    {"type": "string", "pattern": r"^[\w.]+:[\w.]+$|\$\{"},
)
REPLICAS = whole(1, REPLICAS_MAX, expected=f"a valid number of replicas: use 1 to {REPLICAS_MAX}")
LOG_PATH = rule("the path of a file", lambda v: is_text(v) and v[-1:] not in ("", "/"))
UMASK = rule(
    "a valid umask: use octal text, such as '022'",
    _is_umask,
    {"type": ["string", "integer"], "pattern": r"^[0-7]{1,4}$|\$\{"},
)
MODE = rule("valid permissions: use octal text, such as '0640'", _is_umask, TEXTS)


def tree_problem(tree: WireChild | WireSupervisor, levels: int = LEVELS_MAX) -> str | None:
    """The rule for a tree that a running node receives: no request may crash or block the node.

    Programs can send such a tree without the checks of `otp.start_child`.
    """
    if problem := ID(tree.id) or (NAME(tree.name) if tree.name else None):
        return problem
    if isinstance(tree, WireChild):
        if tree.kind not in ("server", "function", "program"):
            return f"only the node itself starts a process of the kind {tree.kind}"
        problem = REPLICAS(tree.replicas) if tree.replicas else None
        if tree.logs is not None:
            problem = problem or (LOG_PATH(tree.logs.file) if tree.logs.file else None)
            problem = problem or (MODE(f"{tree.logs.mode:o}") if tree.logs.mode >= 0 else None)
        return problem
    if levels == 0:
        return f"supervisors are nested deeper than {LEVELS_MAX} levels"
    return next(filter(None, (tree_problem(child, levels - 1) for child in tree.children)), None)


UNDECLARED_SINGLETON = (
    "a child that is added at run time cannot have `singleton`, since no other node could take it "
    "over: declare it in the tree and reload, or use `per_key`"
)


def added_child_problem(child: WireChild | WireSupervisor, *, in_singleton: bool) -> str | None:
    """The rule for a child that a request adds to a running supervisor."""
    if problem := tree_problem(child):
        return problem
    for _, spec, _ in walk(WireSupervisor("", (child,))):
        if spec.singleton:
            return UNDECLARED_SINGLETON
        if in_singleton and (spec.daemon if isinstance(spec, WireChild) else spec.durable):
            return "a daemon or a durable child cannot move with a singleton: add it elsewhere"
    return None


HOST_PORT = rule(
    "of the form host:port, such as 127.0.0.1:7000",
    _is_host_port,
    {"type": "string", "pattern": r":[0-9]{1,5}$|\$\{"},
)
ENCRYPT = "add `tls:` (`otp certs` creates the files), or set `insecure: true`"
"""What to do about unencrypted connections."""


def peer_problem(name: Any, address: Any, *, encrypted: bool) -> str | None:
    """Returns the problem with another node, or None."""
    if (problem := ID(name) or HOST_PORT(address)) or encrypted or is_loopback(address):
        return problem
    text = f"the connection to {format_value(address)} on another machine would not be encrypted"
    return f"{text}: {ENCRYPT}"


PERIOD = rule("a duration above 0: use seconds, 200ms, 5s or 1m", is_period, DURATION)


def _secret(advice: str, accepts: Callable[[Any], bool], schema: Schema | None = None) -> Rule:
    """Returns a rule whose message does not quote the value."""
    return Rule(lambda value: None if accepts(value) else advice, schema)


SECRET_URL = _secret(
    "this is not a valid URL: use the form https://HOST/PATH, without spaces or a user name",
    lambda v: is_text(v) and text.is_web_url(v),
)
SECRET_URL_FILE = _secret(
    "this is not the path of a file; a URL belongs in `ping`",
    lambda v: not LOG_PATH(v) and "://" not in v,
)
SECRET_COMMAND = _secret(
    "this is not a list of a program and its arguments: use [mail, -s, otp, ops@example.org]",
    is_list,
    command("").schema,
)
NETWORK_SECONDS_MIN = 0.5
"""TCP may delay an acknowledgement by 0.2 s, and repeats a lost packet only after as long."""
NETWORK_TIMEOUT = rule(
    "a duration of at least 500ms, such as 1s",
    lambda v: is_period(v) and v >= NETWORK_SECONDS_MIN,
    DURATION,
)
LEASE_SECONDS_MIN = 2.0
"""With a shorter lease, one slow write to the store would kill the singletons of a node."""
LEASE = rule(
    "a lease of at least 2s: with less, one slow write to the store stops all singletons; use 15s",
    lambda v: is_period(v) and v >= LEASE_SECONDS_MIN,
    DURATION,
)
UNLIMITED = rule(
    "a valid time limit: use seconds, 200ms, 5s, 1m or infinity",
    lambda v: v == text.INFINITY or is_period(v),
    {"anyOf": [DURATION, {"enum": [text.INFINITY]}]},
)
PROBE_TIMEOUT = Rule(PERIOD, UNLIMITED.schema)
"""For a liveness probe. The released schema accepts `infinity`, and the check refuses it."""
_LINUX_SIGNALS = (
    "ABRT ALRM BUS CHLD CLD CONT FPE HUP ILL INT IO IOT KILL PIPE POLL PROF PWR QUIT RTMAX RTMIN "
    "SEGV STKFLT STOP SYS TERM TRAP TSTP TTIN TTOU URG USR1 USR2 VTALRM WINCH XCPU XFSZ"
)
_SIGNALS = [*signal.Signals.__members__]
if sys.platform != "linux":  # the tree will run on Linux, wherever it is checked
    _SIGNALS = [f"SIG{name}" for name in _LINUX_SIGNALS.split()]
SIGNAL = rule(
    "a signal: use its name, such as SIGTERM",
    lambda v: isinstance(v, str) and v in _SIGNALS,
    {"enum": _SIGNALS},
)
IDS = rule(
    "a list of ids, such as [database, cache]",
    lambda v: is_list(v) and all(isinstance(id, str) for id in v),
    {"type": "array", "items": {"type": "string"}},
)
GLOBS = rule(
    "a list of patterns, such as ['src/**/*.py']",
    lambda v: is_list(v) and all(is_text(pattern) and pattern for pattern in v),
    {"type": "array", "items": {"type": "string", "minLength": 1}},
)
_ENV_FILE: Schema = {
    "anyOf": [
        TEXTS,
        {
            "type": "object",
            "properties": {"path": TEXTS, "required": {"anyOf": [{"type": "boolean"}, VARIABLE]}},
            "required": ["path"],
            "additionalProperties": False,
        },
    ]
}
ENV_FILES = Rule(lambda value: None, {"anyOf": [_ENV_FILE, {"type": "array", "items": _ENV_FILE}]})
"""`checks` looks at each file, so that a problem has its place in the list."""
EXIT_CODES = rule(
    "a list of exit codes, such as [0, 2]",
    lambda v: is_list(v) and all(_is_whole(code, 0, 255) for code in v),
)
USER = rule("a valid user: use a name or number, or user:group", _is_user)
PATTERN = rule("a valid regular expression, such as 'listening on port'", _is_pattern)
LIST = rule("a list: write `- ` before each child", is_list)
ANYTHING = Rule(lambda value: None)
RLIMIT = rule("a valid limit: use a whole number, a size such as 512M, or infinity", _is_rlimit)
LIMITS = Rule(
    MAPPING,
    {
        "type": "object",
        "propertyNames": {"enum": sorted(RLIMITS)},
        "additionalProperties": {"type": ["integer", "string"]},
    },
)
LOG_SIZE = rule(
    "a size of at least 64K: use bytes, 512K, 10M or infinity",
    lambda v: v == text.INFINITY or _is_whole(v, LOG_BYTES_MIN),
    {"anyOf": [SIZE, {"enum": [text.INFINITY]}]},
)


def size(least: int, expected: str) -> Rule:
    """A number of bytes; text such as "512M" is converted before."""
    return rule(expected, lambda v: _is_whole(v, least), SIZE)


# ---------------------------------------------------------------- the rules of a struct

_BACKOFF = {
    "initial": PERIOD,
    "factor": rule("a number, 1 or more", lambda v: _is_seconds(v) and v >= 1),
    "max": PERIOD,
    "jitter": rule("a number from 0 to 1", lambda v: _is_seconds(v) and v <= 1),
    "stable_after": PERIOD,
}
"""`Backoff` is also sent to the node, so it stands in a lower package."""
_BY_TYPE = {bool: BOOLEAN, str: TEXT, dict: MAPPING}


_WRITTEN: dict[type, dict[str, str]] = {}


def take_rules(struct: type) -> None:
    """Takes the rules out of the annotations, which `help()` and the documentation show.

    They are evaluated on demand, since most commands check no tree.
    """
    _WRITTEN[struct] = written = dict(struct.__annotations__)
    struct.__annotations__ = {name: _without_rule(text) for name, text in written.items()}


def _without_rule(annotation: str) -> str:
    """Returns "int | None" for "Annotated[int | None, whole(1)]"."""
    start, depth = "Annotated[", 0
    for at, letter in enumerate(annotation):
        depth += (letter in "[(") - (letter in "])")
        if letter == "," and depth == 1 and annotation.startswith(start):
            return annotation[len(start) : at]
    return annotation


SETUP = rule(
    "the name of a function in a module that workers can import, such as 'shop.boot:setup'",
    lambda value: text.is_import_path(value) and not value.startswith("__main__:"),
)


@cache
def rules_of(struct: Any) -> dict[str, Rule]:
    """Returns the rules of all fields that are not structs themselves."""
    if struct is Backoff:
        return _BACKOFF
    names = vars(sys.modules[struct.__module__])
    written = {k: v for base in struct.__mro__ for k, v in _WRITTEN.get(base, {}).items()}
    found = {name: _rule_of(name, eval(text, names)) for name, text in written.items()}
    return {name: one for name, one in found.items() if one is not None}


def _rule_of(name: str, hint: Any) -> Rule | None:
    own = next((one for one in get_args(hint) if isinstance(one, Rule)), None)
    hint = get_args(hint)[0] if get_origin(hint) is Annotated else hint
    kinds = get_args(hint) if get_origin(hint) in (typing.Union, types.UnionType) else (hint,)
    needed = [kind for kind in kinds if kind is not type(None)]
    if own is None and len(needed) == 1:
        if get_origin(needed[0]) is Literal:
            own = choice(name, needed[0])
        else:
            own = _BY_TYPE.get(get_origin(needed[0]) or needed[0])
    return own if own is None or len(needed) == len(kinds) else optional(own)
