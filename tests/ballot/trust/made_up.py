"""Makes up commands and events from their types, so a new one is tried without a change here."""

from __future__ import annotations

from functools import cache
from typing import get_args

import msgspec
from msgspec import inspect
from msgspec.structs import replace

from ballot.election import messages as m

type_info = cache(inspect.type_info)


class Inventor:
    """Makes values that have a chance with the rules.

    `likely()` returns such values by the name of a field, or by their class.
    """

    def __init__(self, dice, likely):
        self._dice, self._likely, self._now = dice, likely, {}

    def any_of(self, union):
        """Returns a struct of one of the classes in a union."""
        self._now = self._likely()
        return self._value(type_info(self._dice.choice(get_args(union))), "")

    def changed(self, event):
        """Returns an event with another value in one field: mostly one of its own."""
        self._now = self._likely()
        common = len(m.ElectionEvent.__struct_fields__)
        names = event.__struct_fields__
        return self._change(event, self._dice.choice([*names[1:common], *names[common:] * 6]))

    def _change(self, struct, name):
        (field,) = (each for each in type_info(type(struct)).fields if each.name == name)
        return replace(struct, **{name: self._value(field.type, name, getattr(struct, name))})

    def _value(self, kind, name, old=None):
        dice = self._dice
        if isinstance(old, msgspec.Struct) and type(old) not in self._now:
            return self._change(old, dice.choice(old.__struct_fields__))
        match kind:
            case inspect.UnionType(types=types):
                return self._value(dice.choice(types), name, old)
            case inspect.StructType(cls=cls) if cls in self._now:
                return dice.choice(self._now[cls])
            case inspect.StructType(cls=cls, fields=fields):
                given = [each for each in fields if each.required or dice.random() < 0.6]
                return cls(**{each.name: self._value(each.type, each.name) for each in given})
            case inspect.VarTupleType(item_type=item) if old:
                at = dice.randrange(len(old))
                instead = dice.choice([(), (self._value(item, name, old[at]),), (old[at],) * 2])
                return (*old[:at], *instead, *old[at + 1 :])
            case inspect.VarTupleType(item_type=item):
                return tuple(self._value(item, name) for _ in range(dice.choice([0, 1, 1, 1, 2])))
            case inspect.TupleType(item_types=items):
                return tuple(self._value(each, name) for each in items)
            case inspect.LiteralType(values=values):
                return dice.choice(values)
            case inspect.BoolType():
                return dice.random() < 0.5
            case inspect.IntType():
                return self._likely_or(name, int, [0, 1, 2, 5, (old or 0) + 1])
            case inspect.StrType():
                return self._likely_or(name, str, ["", "x"])
            case inspect.BytesType():
                return self._likely_or(name, bytes, [b"", dice.randbytes(16)])
            case inspect.NoneType():
                return None
        raise NotImplementedError(f"teach the tests to make up {kind}")

    def _likely_or(self, name, cls, others):
        likely = [each for each in self._now.get(name, ()) if isinstance(each, cls)]
        return self._dice.choice(likely if likely and self._dice.random() < 0.95 else others)
