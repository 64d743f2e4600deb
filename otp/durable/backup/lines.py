"""Reads and writes the JSON lines of `otp durable --export`. Later versions must read them.

The first line has the format and the child, and the last one the counts, so that a cut file is
noticed. Each line between them is one row. What a row has in msgpack is plain JSON if that comes
back as the same bytes. Otherwise it is `{"$msgpack": BASE64}`, if possible only for single fields.
"""

from __future__ import annotations

import binascii
import time
from collections import Counter
from collections.abc import Iterable, Iterator
from typing import Annotated, Any

import msgspec

from otp.durable.rows import (
    IS_OUTCOME,
    VALUE_BYTES_MAX,
    Answer,
    JobRow,
    Later,
    Remembered,
    State,
    UserRow,
    encode,
    join_state,
    split_map,
    split_state,
)
from otp.durable.state import receipts
from otp.worker.handles import key_problem

FORMAT = 1
LINE_BYTES_MAX = 16 << 20
"""More than the JSON of the largest row."""
DEPTH_MAX = 100
"""Deeper values are not plain JSON, since a reader may have less room on its stack."""
PACKED = "$msgpack"
COPY_AGAIN = "copy the whole file again, or repeat the export"

_Short = Annotated[str, msgspec.Meta(max_length=512)]
_BAD_VALUE = (ValueError, TypeError, OverflowError, RecursionError, msgspec.MsgspecError)
_to_json, _from_json = msgspec.json.Encoder().encode, msgspec.json.Decoder().decode
_decode = msgspec.msgpack.Decoder().decode
_decode_answer = msgspec.msgpack.Decoder(Answer).decode


# ---------------------------------------------------------------- values


def readable(data: bytes) -> bytes:
    """Returns JSON from which `packed` makes the same msgpack again."""
    for attempt in (_plain, _by_field):
        try:
            if packed(text := attempt(data)) == data:
                return text
        except _BAD_VALUE:
            continue
    return _wrapped(data)


def packed(text: bytes | msgspec.Raw) -> bytes:
    """Returns the msgpack of a value in the file. Raises one of `_BAD_VALUE`."""
    value = _unwrapped(_from_json(text))
    if isinstance(value, dict):
        value = {name: _unwrapped(one) for name, one in value.items()}
    return encode(value)


def _plain(data: bytes) -> bytes:
    text = _to_json(value := _decode(data))
    if text.count(b"[") + text.count(b"{") > DEPTH_MAX and _is_deep(value):
        raise ValueError("too deep")
    return text


def _is_deep(value: Any) -> bool:
    level = [value]
    for _ in range(DEPTH_MAX):
        inner = (one.values() if isinstance(one, dict) else one for one in level)
        level = [one for items in inner for one in items if isinstance(one, dict | list)]
    return bool(level)


def _by_field(data: bytes) -> bytes:
    return _to_json(
        {name: msgspec.Raw(_field(bytes(raw))) for name, raw in split_map(data).items()}
    )


def _field(data: bytes) -> bytes:
    try:
        text = _plain(data)
        return text if encode(_unwrapped(_from_json(text))) == data else _wrapped(data)
    except _BAD_VALUE:
        return _wrapped(data)


def _wrapped(data: bytes) -> bytes:
    return _to_json({PACKED: data})


def _unwrapped(value: Any) -> Any:
    if isinstance(value, dict) and len(value) == 1 and PACKED in value:
        return msgspec.Raw(binascii.a2b_base64(value[PACKED], strict_mode=True))
    return value


# ---------------------------------------------------------------- lines


class _Header(msgspec.Struct):
    """The first line, in every format."""

    otp_durable_export: int


class _ChildHeader(_Header):
    """The first line in this format. `child` is a path below the root, or empty if unknown."""

    child: str = ""


class _Line(msgspec.Struct, forbid_unknown_fields=True, omit_defaults=True):
    """The base of the lines that hold a row.

    Unknown fields are refused, so that no version imports a row in part.
    """


class _State(_Line, tag="state"):
    key: str
    fields: msgspec.Raw
    version: Annotated[int, msgspec.Meta(ge=1, lt=1 << 62)] = 1


class _RequestId(_Line, tag="request_id"):
    key: str
    id: str
    at: float
    digest: Annotated[bytes, msgspec.Meta(max_length=64)]
    answer: bytes


class _Later(_Line, tag="later"):
    key: str
    id: str
    at: float
    to: str
    timeout: Annotated[float, msgspec.Meta(gt=0)] | None  # JSON has null for infinity
    call: msgspec.Raw
    retry: bool = False
    turn: Annotated[int, msgspec.Meta(ge=0, lt=1 << 62)] = 0
    name: _Short = ""
    error: _Short = ""
    failed_at: float | None = None
    failures: Annotated[int, msgspec.Meta(ge=0, lt=1 << 62)] = 0
    attempts: Annotated[int, msgspec.Meta(ge=0, lt=1 << 62)] = 0
    then: _Short = ""


class Counts(_Line, tag="end"):
    """The last line of an export, which counts its rows."""

    states: int
    request_ids: int
    calls_for_later: int

    @classmethod
    def of(cls, rows: Counter[type]) -> Counts:
        """Returns the counts of rows, from those of their classes."""
        return cls(rows[State], rows[Remembered], rows[Later] + rows[JobRow])

    def __str__(self) -> str:
        ids, calls = self.request_ids, self.calls_for_later
        return f"keys: {self.states}, request ids: {ids}, deferred calls: {calls}"


_decode_line = msgspec.json.Decoder(_State | _RequestId | _Later | Counts).decode


def lines_of(child: str, rows: Iterable[UserRow], counted: Counter[type]) -> Iterator[bytes]:
    """Yields a whole file, and counts its rows by their classes."""
    yield _to_json(_ChildHeader(FORMAT, child)) + b"\n"
    for row in receipts.with_receipts_combined(rows):
        counted[type(row)] += 1
        yield _to_json(_line_of(row)) + b"\n"
    yield _to_json(Counts.of(counted)) + b"\n"


def _line_of(row: UserRow) -> _Line:
    match row:
        case State(key, fields):
            version, parts = split_state(fields)
            text = readable(fields if version == 1 else encode(parts))
            return _State(key, msgspec.Raw(text), version)
        case Remembered(key, id, at, digest, answer):
            return _RequestId(key, id, at, digest, encode(answer))
        case Later(key, id, at, to, body, timeout):
            due = min(at, time.time()) if row.is_undelayed else at
            more = (row.retry, row.turn, row.name, row.error, row.failed_at or None)
            job = (row.failures, row.attempts, row.then)
            return _Later(key, id, due, to, timeout, msgspec.Raw(readable(body)), *more, *job)


def rows_in(lines: Iterable[bytes], child: str) -> Iterator[UserRow]:
    """Yields the rows of a file for this child. Raises ValueError, which names the line."""
    counted, number, has_ended = Counter[type](), 0, False
    for number, text in enumerate(lines, 1):
        try:
            if len(text) > LINE_BYTES_MAX:
                raise ValueError(f"it has more than {LINE_BYTES_MAX} bytes")
            if number == 1:
                _check_header(text, child)
            elif text.isspace():
                continue
            elif has_ended:
                raise ValueError("it follows the line with the counts, which must be the last")
            elif isinstance(line := _decode_line(text), Counts):
                if line != (found := Counts.of(counted)):
                    raise ValueError(f"it lists {line}, but the file has {found}")
                has_ended = True
            else:
                counted[type(row := _row_of(line))] += 1
                yield row
        except _BAD_VALUE as error:
            is_cut = type(error) is msgspec.DecodeError and not text.endswith(b"\n")
            problem = (
                f"the file is truncated in the middle of this line; {COPY_AGAIN}"
                if is_cut
                else error
            )
            raise ValueError(f"line {number}: {problem}") from None
    if not has_ended:
        problem = "the file is truncated: the final line with the counts is missing"
        raise ValueError(f"line {number + 1}: {problem}; {COPY_AGAIN}")


def _check_header(text: bytes, child: str) -> None:
    try:
        format = msgspec.json.decode(text, type=_Header).otp_durable_export
    except _BAD_VALUE:
        raise ValueError("this file was not written by `otp durable --export`") from None
    if format != FORMAT:
        raise ValueError(f"the file has format {format}, but this version of otp reads {FORMAT}")
    if (source := msgspec.json.decode(text, type=_ChildHeader).child) not in ("", child):
        raise ValueError(
            f"this is the export of {source!r}, not of {child!r}; if that is intended, change "
            f"`child` on line 1 to {_to_json(child).decode()}"
        )


def _row_of(line: _State | _RequestId | _Later) -> UserRow:
    if problem := key_problem("key", line.key):
        raise ValueError(problem)
    if isinstance(line, _State):
        parts = split_map(fields := _limited("state", packed(line.fields)))
        return State(line.key, fields if line.version == 1 else join_state(line.version, parts))
    if problem := key_problem("id", line.id):
        raise ValueError(problem)
    if isinstance(line, _RequestId):
        _limited("answer", (answer := _decode_answer(line.answer)).body)
        remembered = Remembered(line.key, line.id, line.at, line.digest, answer)
        if receipts.is_receipt(remembered):
            receipts.check_receipt(remembered)
        return remembered
    body = _limited("call", packed(line.call))
    has_options = bool(line.to and (line.name or line.attempts or line.then))
    is_outcome = not line.to and encode(IS_OUTCOME) in body
    return (JobRow if has_options or is_outcome else Later)(
        line.key,
        line.id,
        line.at,
        line.to,
        body,
        line.timeout or float("inf"),
        is_undelayed=bool(line.turn),
        retry=line.retry,
        turn=line.turn,
        name=line.name,
        error=line.error,
        failed_at=line.failed_at or 0.0,
        failures=line.failures,
        attempts=line.attempts,
        then=line.then,
    )


def _limited(name: str, data: bytes) -> bytes:
    if len(data) > VALUE_BYTES_MAX:
        raise ValueError(
            f"the {name} is {len(data)} bytes long, but the limit is {VALUE_BYTES_MAX}"
        )
    return data
