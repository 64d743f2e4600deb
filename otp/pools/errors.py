"""Carries an exception from a worker to the program."""

import pickle
import traceback
import warnings
lazy from collections.abc import Callable
lazy from typing import Any

from otp.pools import pickles

CAUSES_MAX = 20
"""So many exceptions of a chain arrive as objects. The traceback's text shows all of them."""


def pack(error: BaseException) -> bytes:
    """Returns the exception with its causes and its traceback. It never fails."""
    chain = [error]
    while (cause := chain[-1].__cause__) is not None and len(chain) < CAUSES_MAX:
        if any(cause is earlier for earlier in chain):
            break
        chain.append(cause)
    links = [(_pickled(one), _describe(one)) for one in chain]
    return pickle.dumps((links, f'\n"""\n{traceback_text(error)}"""'))


def traceback_text(error: BaseException) -> str:
    """Returns the traceback, or why there is none."""
    try:
        try:
            return "".join(traceback.format_exception(error))
        except Warning:  # with `-W error`, since a script that a worker has run has no loader
            with warnings.catch_warnings(action="ignore"):
                return "".join(traceback.format_exception(error))
    except Exception as problem:  # it imports modules, for which a worker may lack the rights
        return f"{_describe(error)}\n(no traceback: {_describe(problem)})\n"


def unpack(
    data: bytes | bytearray, remote_traceback: Callable[[str], BaseException]
) -> BaseException:
    """Returns the exception. As in the standard pools, its last cause shows the traceback."""
    links, text = pickle.loads(data)
    cause = remote_traceback(text)
    for pickled, description in reversed(links):
        try:
            error = pickle.loads(pickled)
            error.__cause__ = cause
        except Exception as problem:  # such as a class that only the worker can import
            error = RuntimeError(f"{description} (it cannot be unpickled: {_describe(problem)})")
            error.__cause__ = cause
        cause = error
    return cause


def _describe(error: BaseException) -> str:
    try:
        return f"{type(error).__qualname__}: {error}"
    except Exception:
        return type(error).__qualname__


def _pickled(error: BaseException) -> bytes:
    """Returns the best pickle that loads: a constructor need not accept its own `args`."""
    return _as_it_is(error) or _without_constructor(error) or _as_text(error)


def _as_it_is(error: BaseException) -> bytes | None:
    try:
        data = pickles.dumps(error)
        copy = pickle.loads(data)
    except Exception:
        return None
    has_own_pickle = type(error).__reduce__ is not BaseException.__reduce__
    if isinstance(copy, BaseException) and (has_own_pickle or _is_like(copy, error)):
        return data
    return None


def _without_constructor(error: BaseException) -> bytes | None:
    """Leaves out the attributes that cannot be pickled."""
    try:
        arguments = tuple(one if _survives(one) else repr(one) for one in error.args)
        state = {name: value for name, value in vars(error).items() if _survives(value)}
        data = pickles.dumps(_WithoutConstructor(type(error), arguments, state))
        pickle.loads(data)
    except Exception:
        return None
    return data


def _as_text(error: BaseException) -> bytes:
    return pickle.dumps(RuntimeError(_describe(error)))


def _is_like(copy: BaseException, error: BaseException) -> bool:
    """False if the constructor has formatted a finished message once more."""
    texts = [[one for one in each.args if type(one) is str] for each in (copy, error)]
    return texts[0] == texts[1]


def _survives(value: object) -> bool:
    try:
        pickle.loads(pickles.dumps(value))
    except Exception:
        return False
    return True


class _WithoutConstructor:
    def __init__(self, *parts: Any) -> None:
        self._parts = parts

    def __reduce__(self) -> tuple[Any, ...]:
        return _rebuild, self._parts


def _rebuild(kind: type[BaseException], arguments: tuple[Any, ...], state: Any) -> BaseException:
    error = kind.__new__(kind, *arguments)
    if isinstance(error, OSError):  # only its constructor fills `errno`
        OSError.__init__(error, *arguments)
    error.args = arguments
    vars(error).update(state)
    return error
