"""Finds out what a method's decorators do with its arguments, without running them (pure).

Almost every wrapper has the signature `(*args, **kwargs)`, so only its code tells. We read the
bytecode, since the source may be missing or newer. Only the plainest calls are recognised, such as
`function(self, session, *args, **kwargs)`. Anything else, including the bytecode of a future
Python, gives the answers for an unknown decorator.
"""

from __future__ import annotations

import dis
import inspect
import re
from collections.abc import Collection, Iterator
from functools import cache
from types import CodeType, FunctionType
from typing import Any, NamedTuple

from otp.worker.decorator_libraries import RETRY_PARAMETER, closure_of, only_retries, wrapt_function
from otp.worker.keyword_uses import EVERY_NAME, KeywordUses

CACHE = type(cache(len))
_NOISE = frozenset({"PUSH_NULL", "EXTENDED_ARG", "NOP"})
_LEADING = re.compile(r".*BUILD_LIST:(\d+) args LIST_EXTEND (?:LIST_TO_TUPLE|CALL_INTRINSIC_1)(.*)")
_SAME_KEYWORDS = ("", " BUILD_MAP:0 kwargs DICT_MERGE")
_READ = re.compile(
    r"DICT_MERGE|CONTAINS_OP|FORMAT_|CONVERT_VALUE|GET_ITER|TO_BOOL|POP_JUMP|\w+ BINARY_SUBSCR"
)
_READING_METHODS = ("get", "items", "keys", "values", "copy")
_READING_FUNCTIONS = re.compile(
    "print|repr|str|len|list|dict|sorted|format|dumps|append|log|debug|info|warning|error|exception"
)


class Wrapping(NamedTuple):
    """The effect of all decorators of a method."""

    filled: list[str] | None
    """The parameters that a caller's positional arguments fill. None: they are moved in another
    way. An unknown decorator is assumed to leave them in place, as most do."""
    reads_only_positions: bool
    """A decorator looks at `*args`, and none can need a keyword: a cache keyed on `args`."""
    only_forwards: bool
    """The function certainly gets nothing but the caller's arguments."""
    reads_only_keywords: bool
    """A decorator looks at keywords, and all only forward `*args`: a limit on `kwargs["n"]`."""
    options: frozenset[str] | None
    """The keywords that the decorators may take for themselves, while all other arguments reach
    the function. None: they may supply or consume any argument."""
    looked_up: frozenset[str]
    """The names that a decorator reads from `kwargs`, without trying `args` too."""
    needed_by_name: frozenset[str]
    """The positional parameters that a decorator may check in `kwargs`. See `keyword_uses`."""


def wrapping_of(
    function: Any, positional: list[str], names: Collection[str], *, is_static: bool
) -> Wrapping:
    """Inspects a decorated function. `names` are its parameters, of which some are `positional`."""
    layers: list[Any] = []
    inspect.unwrap(function, stop=layers.append)
    filled: list[str] | None = positional
    reads_positions = False
    may_need_keywords = False
    only_forwards = True
    reads_keywords = False
    ignores_positions = True
    keeps_arguments = True
    options: set[str] = set()
    looked_up: set[str] = set()
    needed_by_name: set[str] = set()
    for layer in reversed(layers):
        if type(layer) is FunctionType:
            wrapper = _Wrapper(layer, is_static)
            filled = None if filled is None else wrapper.fills(filled)
            reads_positions |= wrapper.reads_positions()
            may_need_keywords |= wrapper.may_need_keywords(names)
            only_forwards &= wrapper.only_forwards()
        elif type(layer) is CACHE:
            continue
        else:
            may_need_keywords = True
            only_forwards = False
        # Only the answers below look into libraries and nested functions. Those above decide how
        # arguments travel, so they must agree with released versions.
        wrapt = wrapt_function(layer)
        if only_retries(layer):
            ignores_positions &= RETRY_PARAMETER not in positional
        elif wrapt or type(layer) is FunctionType:
            wrapper = _Wrapper(wrapt or layer, is_static, is_wrapt=bool(wrapt), with_nested=True)
            reads_keywords |= wrapper.looks_at_keywords(names)
            ignores_positions &= wrapper.ignores_positions(positional)
            keeps_arguments &= wrapper.keeps_arguments(positional)
            options |= wrapper.options()
            looked_up |= wrapper.looked_up()
            needed_by_name |= wrapper.needed_by_name(positional)
        else:
            ignores_positions = False
            keeps_arguments = False
    return Wrapping(
        filled,
        reads_positions and not may_need_keywords,
        only_forwards,
        reads_keywords and ignores_positions,
        frozenset(options.difference(names)) if keeps_arguments else None,
        frozenset(looked_up),
        frozenset(needed_by_name),
    )


class _Forward(NamedTuple):
    """A call of the wrapped function, with `added` more arguments before `*args` than it got."""

    added: int
    keeps_keywords: bool
    drops_keywords: bool = False
    """The wrapper takes `**kwargs`, but this call has no `**`."""


class _Wrapper:
    """The bytecode of one wrapper function, and what it does with `args` and `kwargs`."""

    def __init__(
        self, function: Any, is_static: bool, *, is_wrapt: bool = False, with_nested: bool = False
    ) -> None:
        self._code = code = function.__code__
        named, self._args, self._kwargs = inspect.getargs(code)
        self._leading: int = code.co_argcount  # the parameters before `*args`
        self._is_self_in_args = not is_static and not code.co_argcount
        self._cells = cells = closure_of(function)
        if is_wrapt:  # the same as `wrapper(*args, **kwargs)` around the bound method
            wrapped = {named[0]}
            self._args, self._kwargs = named[2:4]
            self._leading = 0
            named = []
        else:
            wrapped = {name for name in cells if cells[name] is function.__wrapped__}
        self._wrapped = wrapped
        self._globals = function.__globals__
        self._own = named[0 if is_static else 1 : self._leading]
        self._receiver = named[code.co_posonlyargcount : self._leading - len(self._own)]
        self._keyword_only = named[self._leading :]
        self._has_defaults = bool(function.__defaults__)
        variables = {*wrapped, self._args, self._kwargs}
        self._steps = list(_nested_steps(code, variables) if with_nested else _steps_of(code))
        self._words = [self._word(step) for step in self._steps]
        self._forwards = [
            self._forward(at)
            for at, step in enumerate(self._steps)
            if step.opcode in dis.hasfree + dis.haslocal and step.argval in wrapped
            if self._words[at + 1] != "LOAD_ATTR"  # such as `function.__name__`
        ]

    def _word(self, step: dis.Instruction) -> str:
        if step.opcode in dis.haslocal + dis.hasfree:
            if step.argval == self._args and "STORE" in step.opname:
                return "new_args"
            if step.argval == self._kwargs:
                return "kwargs"
            if step.argval == self._args:
                return "args"
        return f"{step.opname}:{step.arg}" if step.opname.startswith("BUILD_") else step.opname

    def _forward(self, load: int) -> _Forward | None:
        """Describes the call whose function this instruction loads. None for any other use."""
        if "new_args" in self._words or "CALL_FUNCTION_EX" not in self._words[load:]:
            return None
        end = self._words.index("CALL_FUNCTION_EX", load)
        # A call begins where its function does. This rules out `retry(function, self, *args)`.
        if (start := _start_of(self._steps[load])) is None or start != _start_of(self._steps[end]):
            return None
        text = " ".join(self._words[load + 1 : end])
        drops = self._kwargs is not None and "DICT_MERGE" not in text
        if text.removeprefix("args") in _SAME_KEYWORDS:
            return _Forward(-self._leading, True, drops)
        if match := _LEADING.fullmatch(text):
            added = int(match[1]) - self._leading
            return _Forward(added, match[2] in _SAME_KEYWORDS, drops)
        return None

    def fills(self, inner: list[str]) -> list[str] | None:
        """Returns the parameters of `inner` that this wrapper's positional arguments fill."""
        own = self._own
        counts = {0 if one is None else one.added for one in self._forwards}
        added = counts.pop() if len(counts) == 1 else 0
        if own and set(own) <= set(inner):
            if own != [name for name in inner if name in own]:
                return inner
            rest = inner[max(inner.index(own[-1]) + 1, len(own) + added) :]
            return own + rest if self._args else own
        if own and (added or (self._args is None and len(own) != len(inner))):
            return None
        return inner[added:] if 0 <= added <= len(inner) else None

    def reads_positions(self) -> bool:
        return self._words.count("args") > max(self._words.count("kwargs"), len(self._forwards))

    def _reads_keywords(self) -> bool:
        return self._words.count("kwargs") > " ".join(self._words).count("kwargs DICT_MERGE")

    def may_need_keywords(self, names: Collection[str]) -> bool:
        return (
            self._args is None
            or "new_args" in self._words
            or self._words.count("kwargs") > len(self._forwards)  # such as `check(**kwargs)`
            or self._reads_keywords()
            or self._own != list(names)[: len(self._own)]
            or any(name in names for name in self._keyword_only)
        )

    def only_forwards(self) -> bool:
        is_plain = {one and (one.added, one.keeps_keywords) for one in self._forwards} == {
            (0, True)
        }
        return is_plain and not self._own and not self._reads_keywords()

    def looks_at_keywords(self, names: Collection[str]) -> bool:
        is_read = self._words.count("kwargs") > len(self._forwards) or self._reads_keywords()
        return is_read or any(name in names for name in self._keyword_only)

    def ignores_positions(self, positional: list[str]) -> bool:
        """Whether the wrapper works just as well if it gets every argument as a keyword."""
        takes_names = self._code.co_posonlyargcount <= self._leading - len(self._own)
        if not takes_names or self._own != positional[: len(self._own)]:
            return False
        if not set(self._receiver).isdisjoint(positional):  # it would get two values
            return False
        if self._args is None:
            return self._kwargs is not None or self._own == positional
        return (
            self._kwargs is not None
            and self._words.count("args") == len(self._forwards)
            and all(one is not None and one.added == 0 for one in self._forwards)
            and not (self._forwards and all(one and one.drops_keywords for one in self._forwards))
        )

    def keeps_arguments(self, positional: list[str]) -> bool:
        """Whether the wrapper neither supplies nor consumes arguments, apart from its options."""
        uses = (at for at, word in enumerate(self._words) if word == "kwargs")
        return (
            set(self._forwards) == {_Forward(0, True)}
            and self._own == positional[: len(self._own)]
            and not self._has_defaults
            and all(
                self._only_reads(at) or self._popped(at) not in (None, *positional) for at in uses
            )
        )

    def options(self) -> set[str]:
        """Returns the keywords that the wrapper declares, or may look up in `kwargs`."""
        loads = self._steps if self._reads_keywords() else ()
        constants = [step.argval for step in loads if step.opcode in dis.hasconst]
        return {*self._keyword_only, *(one for one in constants if type(one) is str)}

    def looked_up(self) -> set[str]:
        """Returns each name in `kwargs["name"]`, `kwargs.get("name")` or `kwargs.pop("name")`."""
        names = set()
        for word, first, second in zip(self._words, self._steps[1:], self._steps[2:], strict=False):
            is_indexed = second.opname == "BINARY_SUBSCR"
            if word == "args" and is_indexed and (first.argval != 0 or not self._is_self_in_args):
                return set()  # the wrapper also handles positional arguments
            if word == "kwargs" and (is_indexed or first.argval in ("get", "pop")):
                key = first if is_indexed else second
                if key.opname == "LOAD_CONST":
                    names.add(str(key.argval))
                elif key.opname == "LOAD_DEREF" and type(self._cells.get(key.argval)) is str:
                    names.add(self._cells[key.argval])  # as in `@limit("amount")`
        return names

    def needed_by_name(self, positional: list[str]) -> set[str]:
        """Returns the parameters that the wrapper may check, but sees only as keywords."""
        names = set(self._keyword_only)
        if self._args is None:
            names.add(EVERY_NAME)
        elif self._kwargs is not None:
            values = self._globals | self._cells
            names |= KeywordUses(self._steps, self._kwargs, self._wrapped, values).needed()
        others = positional[len(self._own) :]
        return {name for name in others if name in names or EVERY_NAME in names}

    def _popped(self, load: int) -> str | None:
        """Returns the name if this instruction begins `kwargs.pop("name")`."""
        match self._steps[load + 1 : load + 3]:
            case [method, key] if method.argval == "pop" and key.opname == "LOAD_CONST":
                return str(key.argval)
        return None

    def _only_reads(self, load: int) -> bool:
        """Whether this use of `kwargs` leaves it unchanged. An unknown function may change it."""
        step, *later = self._steps[load:]
        if (
            not step.opname.startswith(("LOAD_FAST", "LOAD_DEREF"))
            or (start := _start_of(step)) is None
        ):
            return False
        if later[0].opname in ("LOAD_ATTR", "LOAD_METHOD"):
            return later[0].argval in _READING_METHODS
        if _READ.match(" ".join(one.opname for one in later[:2])):
            return True
        # The innermost call around it is the next one that begins earlier in the source.
        calls = (_start_of(one) for one in later if one.opname in ("CALL", "CALL_KW"))
        around = next((at for at in calls if at is not None and at < start), None)
        callee = [one.argval for one in self._steps[:load] if around and _start_of(one) == around]
        return bool(callee and _READING_FUNCTIONS.fullmatch(str(callee[-1])))


def _steps_of(code: CodeType) -> Iterator[dis.Instruction]:
    """Yields the instructions that matter, in the same form for all versions of Python."""
    for step in dis.get_instructions(code):
        if step.opcode in dis.haslocal and type(step.argval) is tuple:  # 3.13 fuses two of them
            halves = re.findall("LOAD_FAST|STORE_FAST", step.opname)
            for opname, variable in zip(halves, step.argval, strict=False):
                yield step._replace(opname=opname, argval=variable)
        elif step.opname == "BINARY_OP" and step.argrepr == "[]":  # from 3.14
            yield step._replace(opname="BINARY_SUBSCR")
        elif step.opname not in _NOISE:
            yield step


def _nested_steps(code: CodeType, variables: set[str | None]) -> Iterator[dis.Instruction]:
    """Yields a function's instructions, then those of nested functions that use `variables`."""
    constants = (constant for constant in code.co_consts if type(constant) is CodeType)
    nested = [inner for inner in constants if variables.intersection(inner.co_freevars)]
    if any(variables.intersection(inner.co_varnames + inner.co_cellvars) for inner in nested):
        yield from _steps_of(code)  # a name is shadowed, so each capture counts as an unknown use
        return
    cells = code.co_cellvars + code.co_freevars
    for step in _steps_of(code):
        # From 3.13 on, LOAD_FAST captures a cell. Its value is always read by LOAD_DEREF.
        may_capture = step.opname.startswith(("MAKE_CELL", "LOAD_CLOSURE", "LOAD_FAST"))
        if not (may_capture and step.argval in cells):
            yield step
    for inner in nested:
        yield from _nested_steps(inner, variables)


def _start_of(step: dis.Instruction) -> tuple[int | None, int] | None:
    at = step.positions
    return None if at is None or at.col_offset is None else (at.lineno, at.col_offset)
