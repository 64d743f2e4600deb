"""Finds the arguments that a decorator's wrapper needs to have in `kwargs` (pure).

A wrapper that checks `kwargs.get("amount")` misses an amount that is passed by position, so such a
call must be refused. A wrapper that only logs `kwargs` needs nothing there. This follows `kwargs`
through the wrapper's bytecode and local variables. A use that it does not know counts as a check.
"""

from __future__ import annotations

import dis
import re
from collections.abc import Collection, Iterator
from itertools import pairwise, takewhile
from types import CodeType
from typing import Any

EVERY_NAME = "*"
"""The wrapper may need any argument: it hands `kwargs` to a helper, or examines all its items."""
_OUTPUT = re.compile(
    "print|pprint|write|append|log|trace|debug|info|warn|warning|error|exception|critical"
)
_CONVERSION = re.compile(
    "repr|str|len|bool|list|tuple|set|dict|sorted|format|pformat|dumps|join|type"
    "|items|keys|values|copy|deepcopy"
)
_LOOKUPS = ("get", "pop", "setdefault")
_CALLS = ("CALL", "CALL_KW", "CALL_FUNCTION_EX")
_LOADS = ("LOAD_FAST", "LOAD_DEREF")
_STORES = ("STORE_FAST", "STORE_DEREF")
_DECISIONS = ("POP_JUMP", "JUMP_IF", "BINARY_SUBSCR", "STORE_SUBSCR", "CONTAINS_OP", "MATCH_")
"""A value that reaches one of these chooses a branch, or an entry of a cache."""
_ENDS = ("POP_TOP", "RETURN_", "RAISE_", "YIELD_")


class KeywordUses:
    """The uses of `kwargs` in one wrapper.

    `wrapped` has the variables that hold the decorated function, and `values` has the captured and
    global variables of the wrapper.
    """

    def __init__(
        self,
        steps: list[dis.Instruction],
        kwargs: str,
        wrapped: Collection[str],
        values: dict[str, Any],
    ) -> None:
        self._steps = steps
        self._kwargs = kwargs
        self._wrapped = wrapped
        self._values = values

    def needed(self) -> set[str]:
        """Returns the names that the wrapper looks up, or EVERY_NAME among them."""
        names: set[str] = set()
        variables = [self._kwargs]  # it grows by those that are made from one of them
        for variable in variables:
            for at, step in enumerate(self._steps):
                if not step.opname.startswith(_LOADS) or step.argval != variable:
                    continue
                if step.opname == "LOAD_FAST_AND_CLEAR" or self._is_harmless(at):
                    continue
                if keys := self._keys(at):
                    names |= keys
                    continue

                targets = self._targets(at)
                if targets is None:
                    return {EVERY_NAME}
                variables += [name for name in targets if name not in variables]
        return names

    def _is_harmless(self, load: int) -> bool:
        """Whether this is `if kwargs:`, `kwargs.update(...)`, or the call of the function."""
        if self._steps[load].argval != self._kwargs:
            return False
        after = self._steps[load + 1].opname
        if after == "DICT_MERGE":
            return next(self._callees(load), None) in self._wrapped
        if after in ("LOAD_ATTR", "LOAD_METHOD"):
            return bool(self._steps[load + 1].argval == "update")
        return after.startswith(("TO_BOOL", "POP_JUMP"))

    def _keys(self, load: int) -> set[str]:
        """Returns the names if this is `kwargs[key]`, `kwargs.get(key)` or `key in kwargs`."""
        first, second = [*self._steps[load + 1 : load + 3], self._steps[-1]][:2]
        if first.opname in ("LOAD_ATTR", "LOAD_METHOD") and first.argval in _LOOKUPS:
            key = second
            is_whole_key = not self._steps[load + 3].opname.startswith(("FORMAT_", "LOAD_ATTR"))
        elif second.opname in ("BINARY_SUBSCR", "STORE_SUBSCR", "DELETE_SUBSCR"):
            key = first
            is_whole_key = first.opname.startswith("LOAD_")
        elif first.opname == "CONTAINS_OP":
            key = self._steps[load - 1]
            is_whole_key = True
        else:
            return set()

        if not is_whole_key:
            return set()
        if type(name := self._value(key)) is str:
            return {name}
        # As in `for name in names`, where the decorator has got these names.
        tables = [self._value(step) for step, use in pairwise(self._steps) if _iterates(use)]
        tables = [one for one in tables if type(one) in (tuple, list, set, frozenset, dict)]
        return {name for table in tables for name in table if type(name) is str} or {EVERY_NAME}

    def _value(self, step: dis.Instruction) -> Any:
        if step.opname == "LOAD_CONST":
            return step.argval
        if step.opname in ("LOAD_DEREF", "LOAD_GLOBAL"):
            return self._values.get(step.argval)
        return None

    def _targets(self, load: int) -> list[str] | None:
        """Returns the variables that get what is made of this value. None if a check may get it."""
        is_unpacked = self._steps[load + 1].opname == "DICT_MERGE"
        for callee in self._callees(load):
            if type(callee) is str and _OUTPUT.fullmatch(callee):
                return []
            if is_unpacked or not _only_converts(callee):
                return None

        later = self._steps[load + 1 :]
        for at, step in enumerate(later):
            if step.opname.startswith(_DECISIONS):
                return None
            if step.opname.startswith(_ENDS):
                return []
            if step.opname in ("STORE_ATTR", "STORE_GLOBAL"):
                return None if self._reaches_helper(load + 1 + at) else []
            if step.opname in _STORES:
                stores = takewhile(lambda one: one.opname in _STORES, later[at:])
                targets = [one.argval for one in stores]
                return None if self._kwargs in targets else targets
        return None

    def _reaches_helper(self, store: int) -> bool:
        """Whether a later call may read what is stored here: a global, or an attribute."""
        later = range(store + 1, len(self._steps))
        if self._steps[store].opname == "STORE_GLOBAL":
            calls = [_callee(self._steps, at) for at in later if self._steps[at].opname in _CALLS]
        else:
            owner = self._steps[store - 1].argval
            loads = (at for at in later if self._steps[at].argval == owner)
            calls = [callee for at in loads for callee in self._callees(at)]
        return not all(
            one in self._wrapped or _only_converts(one) or _OUTPUT.fullmatch(str(one))
            for one in calls
        )

    def _callees(self, load: int) -> Iterator[Any]:
        """Yields what each call around this instruction calls, beginning with the innermost."""
        start, end = _span(self._steps[load])
        for at in range(load + 1, len(self._steps)):
            if self._steps[at].opname in _CALLS:
                call_start, call_end = _span(self._steps[at])
                if call_start <= start and end <= call_end:
                    yield _callee(self._steps, at)


def _callee(steps: list[dis.Instruction], call: int) -> Any:
    """Returns the last name of what is called, or the code of a comprehension. None if unknown."""
    start, _ = _span(steps[call])
    for step in reversed(steps[:call]):
        # The names of a call's keywords are a constant that begins at the same place.
        if step.opname.startswith("LOAD_") and _span(step)[0] == start and not _is_tuple(step):
            is_setter = step.opname == "LOAD_ATTR" and step.argval == "set"  # as of a ContextVar
            return None if is_setter else step.argval
    return None


def _is_tuple(step: dis.Instruction) -> bool:
    return type(step.argval) is tuple


def _iterates(step: dis.Instruction) -> bool:
    """Whether this instruction may begin a loop over the value that was loaded before it."""
    is_view = step.opname == "LOAD_ATTR" and step.argval in ("items", "keys")
    return is_view or step.opname in ("GET_ITER", "CALL")


def _only_converts(callee: Any) -> bool:
    if type(callee) is not CodeType:
        return type(callee) is str and bool(_CONVERSION.fullmatch(callee))
    steps = [*dis.get_instructions(callee)]
    calls = (at for at, step in enumerate(steps) if step.opname in _CALLS)
    return all(_only_converts(_callee(steps, at)) for at in calls)


def _span(step: dis.Instruction) -> tuple[tuple[int, int], tuple[int, int]]:
    line, end_line, column, end_column = (part or 0 for part in step.positions or (0, 0, 0, 0))
    return (line, column), (end_line, end_column)
