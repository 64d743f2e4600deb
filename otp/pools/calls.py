"""Turns a call into frames, and its answer or its loss into a result."""

import marshal
import pickle
import reprlib
from functools import partial
from types import FunctionType
lazy from collections.abc import Callable
lazy from typing import Any

from otp.core.errors import TaskFailed
from otp.core.reason import Reason
from otp.pools import by_name, errors, pickles
from otp.pools.dispatch import Call, Loss
from otp.pools.pickles import ATOMS
from otp.pools.place import Place
from otp.pools.wire import BUFFER, CALL, CHUNK, ERROR, HEAD, LAST, SMALL_BYTES_MAX, Body

NAME_CHARS_MAX = 100
"""An error cuts longer names of functions."""
CANCELLED = object()
"""The result of a call that a shutdown has dropped."""


class Failure:
    """The result of a call or an item that has failed."""

    __slots__ = ("error",)

    def __init__(self, error: BaseException) -> None:
        self.error = error


def pack(call: Call, *, copies: bool, main_by_value: bool) -> None:
    """Sets `call.data`. With `copies`, the program may change the arguments afterwards."""
    items = call.items[call.start :] if call.start else call.items
    content = call.function, items, call.more
    buffers: list[memoryview] = []

    body = None
    is_plain = call.kind == CALL and type(call.function) is FunctionType and not call.more
    if is_plain and not main_by_value and ATOMS.issuperset(map(type, items)):
        try:
            body = pickle.dumps(content)
        except by_name.HAS_NO_NAME:
            body = None
    if body is None:
        body = pickles.dumps(content, buffers, main_by_value=main_by_value)

    head = HEAD.pack(call.kind, 0, len(body))
    if not buffers and len(body) <= SMALL_BYTES_MAX:
        call.data = head + body
        return
    pieces: list[Any] = []
    for buffer in buffers:
        pieces += [HEAD.pack(BUFFER, 0, len(buffer)), bytes(buffer) if copies else buffer]
    call.data = [*pieces, head, body]


def result(
    call: Call, kind: int, body: Any, remote_traceback: Callable[[str], BaseException]
) -> Any:
    """Returns a value or a `Failure`, and for a CHUNK a list of those. It runs the user's code.

    `body` is that of the answer. With the kind ERROR, it may also be a `Failure` of the engine.
    """
    if call.kind != CHUNK:
        if call.values:  # an earlier item has crashed
            return call.values[0]
        return _load(body, remote_traceback if kind == ERROR else None)

    if kind == LAST:
        return _decode(call.values + marshal.loads(body), remote_traceback)
    missing = call.length - len(call.values)
    return _decode(call.values, remote_traceback) + [_load(body, remote_traceback)] * missing


def _load(body: Body | Failure, remote_traceback: Callable[[str], BaseException] | None) -> Any:
    """Unpickles a value, or with `remote_traceback`, an exception."""
    if isinstance(body, Failure):
        return body
    try:
        if remote_traceback is None:
            return pickle.loads(body)
        return Failure(errors.unpack(body, remote_traceback))
    except Exception as error:
        return Failure(error)
    except BaseException as error:  # `result()` would raise it in the program, and end that
        return Failure(RuntimeError(f"unpickling the result raised {error!r}"))


def _decode(entries: list[Any], remote_traceback: Callable[[str], BaseException]) -> list[Any]:
    """Returns the results for the entries of a journal: see `place`."""
    if {tuple, list}.isdisjoint(map(type, entries)):
        return entries
    values = []
    for entry in entries:
        if type(entry) is tuple:
            entry = _load(b"".join(entry), None)  # noqa: PLW2901
        elif type(entry) is list:
            entry = _load(entry[0], remote_traceback)  # noqa: PLW2901
        values.append(entry)
    return values


def record_loss(loss: Loss, place: Place, reason: Reason, kind: type[TaskFailed]) -> Failure:
    """Returns the failure for a worker's death. A chunk keeps the results from before it."""
    call = loss.call
    if loss.item is None:
        return crash(call, reason, kind)

    failure = Failure(kind(task=_name(call, loss.item), reason=reason))
    if call.kind != CHUNK:
        call.values.append(failure)
    elif len(call.values) <= loss.item:  # else the worker had already sent this item's result
        missing = loss.item - len(call.values)
        earlier = place.read_journal(missing, sent=len(call.values) - loss.first)
        call.values += [failure] * missing if earlier is None else earlier
        call.values.append(failure)
    return failure


def crash(call: Call, reason: Reason, kind: type[TaskFailed]) -> Failure:
    """Returns the failure of a whole call."""
    return Failure(kind(task=_name(call, None), reason=reason))


def _name(call: Call, item: int | None) -> str:
    """Returns the function's name with the arguments of one call or item: "square(7)"."""
    function = call.function
    while isinstance(function, partial):
        function = function.func
    name = type(function).__name__
    try:
        name = str(getattr(function, "__name__", name)).strip("<>")[:NAME_CHARS_MAX]
        if call.kind == CALL:
            row = call.items
        elif item is None:
            return f"{name} (a chunk of {call.length} items)"
        else:
            row = call.items[item] if call.more else [call.items[item]]
        return f"{name}({', '.join(map(_shown, row))})"
    except Exception:  # such as an item that is no row
        return f"{name}(...)"


def _shown(value: object) -> str:
    """Runs no `__repr__` of the user's classes, which may be slow, or show a secret."""
    if type(value) in ATOMS and type(value) is not bytes:
        return _SHORT.repr(value)
    if type(value).__module__.partition(".")[0] == "pathlib":
        return _SHORT.repr(str(value))
    name = type(value).__name__
    return f"an {name}" if name[0] in "AEIOaeio" else f"a {name}"


_SHORT = reprlib.Repr(maxstring=62)
