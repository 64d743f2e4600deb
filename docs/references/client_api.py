"""Describes the Python client, from signatures and docstrings.

Every name that is listed here becomes public: see docs/stability.md.
"""

from __future__ import annotations

import inspect
import re
import types
import typing
from collections.abc import Callable, Sequence
from typing import Any, Final

import msgspec

from ballot import client, testing
from ballot.cluster import embedded
from ballot.election import messages as m
from ballot.election import projections
from docs.references import markdown as md
from docs.references import source

SIGNATURE_CHARS_MAX: Final = 100
LITERALS_SHOWN_MAX: Final = 5
METHODS: Final = ("command", "outcome", "voter", "projection", "close")
COMMANDS: Final = (
    *(m.CreateElection, m.AddVoters, m.OpenElection, m.CastBallot, m.ExtendElection),
    *(m.CloseElection, m.ValidateBallot, m.InvalidateBallot),
    *(m.ValidateElection, m.InvalidateElection),
)
EVENTS: Final[tuple[type[m.ElectionEvent], ...]] = (
    m.ElectionCreated,
    m.VotersAdded,
    m.VotersRemoved,
    m.ElectionOpened,
    m.BallotCasted,
    m.BallotReplaced,
    m.ElectionExtended,
    m.ElectionClosed,
    m.BallotValidated,
    m.BallotInvalidated,
    m.ElectionValidated,
    m.ElectionInvalidated,
)
VALUES: Final[tuple[type[msgspec.Struct], ...]] = (
    m.Ballot,
    m.Choice,
    m.Definition,
    m.Contest,
    m.Candidate,
)
PRIVATE_FIELDS: Final[dict[type, tuple[str, ...]]] = {
    m.ElectionCommand: ("seen", "reason", "lasting"),
    m.AddVoters: ("shares",),
    m.Definition: (
        "secrecy",
        "paper",
        "officers",
        "holders",
        "small_box",
        "paper_totals",
        "edition",
    ),
    m.ElectionEvent: ("payload_hash",),
    projections.Figures: ("missing_codes", "candidates", "slips", "slips_counted", "tie_decisions"),
}
"""Fields that only the sites and the `ballot` command use."""
AS_IN_ELECTION_FILE: Final[dict[type, tuple[str, ...]]] = {
    m.Definition: ("title", "about", "time_zone"),
    m.Contest: ("method", "candidates", "rules", "seats"),
    m.Candidate: ("id", "name", "none_of_the_above", "about"),
}
"""Fields that the page on the election file explains, so that only the signature shows them."""


def regions() -> dict[str, str]:
    """Returns the parts of the page."""
    methods = [getattr(client.Elections, name) for name in METHODS]
    common = m.ElectionCommand.__struct_fields__
    public = source.meanings(projections.Projection)["public"]
    return {
        "find_cluster": _function(embedded.find_cluster),
        "client": md.blocks(
            *map(_function, [client.Elections, *methods, client.new_id]),
            "### CommandTimeout",
            source.prose(source.docstring(client.CommandTimeout)),
        ),
        "common fields of commands": _fields(m.ElectionCommand),
        "commands": md.blocks(*(_struct(command, omit=common) for command in COMMANDS)),
        "values": md.blocks(
            *map(_struct, VALUES),
            _function(m.credential_hash),
        ),
        "answers": md.blocks(_struct(m.Recorded), _struct(m.Refused), _reasons()),
        "projections": md.blocks(
            "### Projection",
            source.prose(source.docstring(projections.Projection)),
            _item("public", public),
            _function(projections.Projection.value),
            _struct(projections.Figures, is_constructed=False),
        ),
        "common fields of events": _fields(m.ElectionEvent, has_defaults=False),
        "events": md.table(("method", "event", "further fields", "meaning"), map(_event, EVENTS)),
        "testing": _function(testing.check_projection),
    }


def _function(function: Callable[..., object]) -> str:
    """Describes a function, a method or a constructor."""
    signature, words = inspect.signature(function), list[str]()
    for name, each in signature.parameters.items():
        if each.kind is each.KEYWORD_ONLY and "*" not in words:
            words.append("*")
        default = "" if each.default is each.empty else f" = {_value(each.default)}"
        words += [] if name == "self" else [f"{name}: {each.annotation}{default}"]
    if isinstance(function, type):
        start, end = f"class {function.__name__}", ""
    else:
        keyword = "async def" if inspect.iscoroutinefunction(function) else "def"
        start, end = f"{keyword} {function.__name__}", f" -> {signature.return_annotation}"
    code = re.sub(r"\bm\.", "", _call(start, words, end))
    text = source.prose(source.docstring(function))
    return md.blocks(f"### {function.__qualname__}", md.fenced("text", code), text)


def _call(start: str, words: Sequence[str], end: str = "") -> str:
    line = f"{start}({', '.join(words)}){end}"
    if len(line) <= SIGNATURE_CHARS_MAX:
        return line
    return "\n".join([f"{start}(", *(f"    {word}," for word in words), f"){end}"])


def _struct(
    struct: type[msgspec.Struct], omit: tuple[str, ...] = (), *, is_constructed: bool = True
) -> str:
    is_constructed &= struct not in (m.Recorded, m.Refused)
    has_positions = is_constructed and not issubclass(struct, m.ElectionCommand)
    return md.blocks(
        f"### {struct.__name__}",
        md.fenced("text", _constructor(struct)) if has_positions else "",
        source.prose(source.docstring(struct)),
        _meanings(struct) if has_positions else _fields(struct, omit, has_defaults=is_constructed),
    )


def _constructor(struct: type[msgspec.Struct]) -> str:
    """Shows the order of the arguments. Those after a private one must be passed by keyword."""
    public = {field.name: field for field in _public_fields(struct)}
    words = list[str]()
    for name in struct.__struct_fields__:
        if name in public:
            words.append(_declaration(public[name]))
        elif "*" not in words:
            words.append("*")
    return _call(struct.__name__, words)


def _public_fields(struct: type[msgspec.Struct], omit: tuple[str, ...] = ()) -> list[source.Field]:
    return source.fields(struct, (*omit, *PRIVATE_FIELDS.get(struct, ())))


def _meanings(struct: type[msgspec.Struct]) -> str:
    """Explains the fields in a signature, unless their type has a section of its own."""
    fields = _public_fields(struct, AS_IN_ELECTION_FILE.get(struct, ()))
    return "\n".join(_item(f.name, f.meaning) for f in fields if f.type not in VALUES)


def _fields(
    struct: type[msgspec.Struct], omit: tuple[str, ...] = (), *, has_defaults: bool = True
) -> str:
    return "\n".join(
        _item(_declaration(field, has_default=has_defaults), field.meaning)
        for field in _public_fields(struct, omit)
    )


def _declaration(field: source.Field, *, has_default: bool = True) -> str:
    text = f"{field.name}: {_type(field.type)}"
    if not has_default or field.default is msgspec.NODEFAULT:
        return text
    return f"{text} = {'UNSET' if field.default is msgspec.UNSET else _value(field.default)}"


def _item(code: str, meaning: str) -> str:
    return "- " + md.paragraph(f"`{code}`: {meaning}").replace("\n", "\n  ")


def _event(event: type[m.ElectionEvent]) -> tuple[str, ...]:
    hints, common = typing.get_type_hints(event), m.ElectionEvent.__struct_fields__
    own = [f"`{n}: {_type(hints[n])}`" for n in event.__struct_fields__ if n not in common]
    meaning = md.escape(source.docstring(event))
    return f"`{event.kind}`", f"`{event.__name__}`", ", ".join(own), meaning


def _reasons() -> str:
    """Lists the reasons for a refusal, with the comments that are next to them."""
    comments = dict(re.findall(r'^    "(\w+)",  # (.+)$', source.module_source(m.__name__), re.M))
    reasons = typing.get_args(m.RefusalReason)
    if missing := [reason for reason in reasons if reason not in comments]:
        raise md.Incomplete(f"RefusalReason: add a comment that explains {missing[0]!r}")
    return md.table(("reason", "meaning"), [(f"`{r}`", md.escape(comments[r])) for r in reasons])


def _type(kind: Any) -> str:
    origin, parts = typing.get_origin(kind), typing.get_args(kind)
    if origin in (typing.Union, types.UnionType):
        return " | ".join(_type(part) for part in parts if part is not msgspec.UnsetType)
    if origin is typing.Literal:
        return " | ".join(map(_value, parts)) if len(parts) <= LITERALS_SHOWN_MAX else "str"
    if origin is not None:
        return f"{origin.__name__}[{', '.join(map(_type, parts))}]"
    return {...: "...", types.NoneType: "None"}.get(kind) or str(kind.__name__)


def _value(value: object) -> str:
    return f'"{value}"' if isinstance(value, str) else repr(value)
