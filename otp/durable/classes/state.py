"""Turns a saved state into an object of today's class, and its changes into the next state.

A state maps the name of each field to its value in msgpack. Annotations say how a value is read, so
nothing is pickled. Whatever the class does not know is written again unchanged.
"""

from __future__ import annotations

from collections.abc import Set
from contextlib import suppress
from functools import cached_property
from typing import Any

import msgspec

from otp.durable.classes.fields import default_of, fields_of
from otp.durable.classes.nested import Differences
from otp.durable.rows import VALUE_BYTES_MAX, Fields, encode, join_state, split_state
from otp.values.compare import same
from otp.values.decode import converted
from otp.values.encode import ValueEncoder
from otp.values.errors import SerializationError
from otp.values.round_trip import dump, snapshot
from otp.values.rules import Baseline, invalid_classes
from otp.values.type_info import has_pydantic_dataclass, type_info_of

_decode = msgspec.msgpack.Decoder().decode
_SIMPLE = frozenset({int, float, str, bool, type(None)})


def read_object(cls: Any, state: bytes) -> Any:
    """Returns an object whose changes nobody saves. Raises ValueError."""
    return _object_of(cls, _fields_for(cls, state)[0])


def _fields_for(cls: Any, state: bytes) -> tuple[Fields, bool]:
    """Returns the saved fields in the version of the class, and whether they were upgraded."""
    version, fields = split_state(state)
    if version == cls._otp_version:
        return fields, False
    if version > cls._otp_version:
        raise ValueError(
            f"the state has version {version}, but {cls.__name__} has version {cls._otp_version}; "
            f"deploy the newer class, or a version {version + 1} whose `upgrade` converts it back"
        )
    return _upgraded(cls, fields, version), True


def _upgraded(cls: Any, fields: Fields, version: int) -> Fields:
    title = f"the upgrade of {cls.__name__} from version {version}"
    try:
        new = cls._otp_upgrade({name: _decode(raw) for name, raw in fields.items()}, version)
    except Exception as error:  # the user's function can raise anything
        problem = f"{title} raised {type(error).__name__}: {error}"
        raise ValueError(f"{problem}; the state is unchanged, so fix that function") from error
    if not (isinstance(new, dict) and all(isinstance(name, str) for name in new)):
        raise ValueError(f"{title} returned a {type(new).__name__}; return the dict of all fields")
    try:
        return {name: msgspec.Raw(encode(ValueEncoder().encode(one))) for name, one in new.items()}
    except Exception as error:  # so can the `dump` of an added type
        problem = error.problem if isinstance(error, SerializationError) else str(error)
        raise ValueError(f"{title} returned a value that cannot be saved: {problem}") from error


def _object_of(cls: Any, saved: Fields) -> Any:
    given = {}
    for name, hint in fields_of(cls).items():
        if name in saved:
            try:
                given[name] = converted(_decode(saved[name]), hint, is_trusted=True)
            except Exception as error:  # `__post_init__` of the user's classes can raise anything
                raise ValueError(
                    f"{cls.__name__} cannot read the saved field {name!r} ({error}); restore the "
                    "field's previous type, or convert it with `version` and `upgrade`"
                ) from error
    return cls(**given)


class Loaded:
    """An object that was decoded from a saved state, or a new one if there is none.

    Raises ValueError if the class cannot read the state.
    """

    def __init__(self, cls: Any, state: bytes | None) -> None:
        self._cls = cls
        self._types = fields_of(cls)
        self._saved, self._is_upgraded = ({}, False) if state is None else _fields_for(cls, state)
        self.object: Any = _object_of(cls, self._saved)
        self._first_values = dict(vars(self.object))
        self._before = self.snapshots()
        self._nested: Differences | None = None
        with_rules = []
        for name, value in self._first_values.items():
            if type(value) not in _SIMPLE and name in self._types:
                if name in self._saved:
                    self._compare(name, value)
                if has_pydantic_dataclass(self._types[name]):
                    with_rules.append(value)
        self._baseline = Baseline(with_rules) if with_rules else None

    def snapshots(self) -> dict[str, object]:
        """Returns something for each field that differs once the field has changed."""
        return {n: snapshot(getattr(self.object, n), hint) for n, hint in self._types.items()}

    def _compare(self, name: str, value: Any) -> None:
        now = self._before[name]
        saved = bytes(self._saved[name])
        data = now[0] if isinstance(now, tuple) else now
        # The bytes also differ where an `int` was saved in a field for a `float`.
        if saved == data or (isinstance(data, bytes) and _decode(saved) == _decode(data)):
            return
        self._nested = self._nested or Differences()
        title = f"{self._cls.__name__}.{name}"
        if self._nested.note(title, value, _decode(saved), self._types[name]):
            # Even a read saves it, or the next would see another value.
            with suppress(SerializationError):  # a value that cannot be saved can still be read
                dump(value, self._types[name])
                self._before[name] = None

    def _check_rules(self, value: Any, exempt: Set[type]) -> None:
        """Raises SerializationError for an invalid pydantic dataclass.

        A class is exempt while the saved state has an invalid object of it, so that methods can
        change, copy and move that object.
        """
        baseline = self._baseline or Baseline(())
        if broken := baseline.violations(value):
            saved = _object_of(self._cls, self._saved)
            values = [getattr(saved, name) for name in self._types]
            exempt = exempt | invalid_classes(values)
        for cls, error in broken:
            if cls not in exempt:
                raise error

    def _may_hide_a_change(self, name: str, value: Any) -> bool:
        """Under `Any`, "1.50" can become a `Decimal` in place, and keep its bytes."""
        return type(value) not in _SIMPLE and type_info_of(self._types[name]).has_untyped_parts

    def lost_fields(self, at_deletion: dict[str, object], assigned: Set[str]) -> list[str]:
        """Returns the fields that were changed after `delete`, unless to their defaults."""
        return [
            name
            for name, now in self.snapshots().items()
            if (name in assigned or now != at_deletion[name])
            and now != snapshot(default_of(self._cls, name), self._types[name])
        ]

    def differences(self) -> Differences:
        """Returns how the class differs from the saved state, at all levels."""
        found = self._nested or Differences()
        title = self._cls.__name__
        found.unknown.update(f"{title}.{name}" for name in self._saved.keys() - self._types.keys())
        found.new.update(f"{title}.{name}" for name in self._types.keys() - self._saved.keys())
        return found

    def changed_state(self, exempt: Set[type] = frozenset()) -> bytes | None:
        """Returns the new state, or None without a change. Raises TypeError and ValueError.

        `exempt` has the pydantic dataclasses whose objects may be invalid.
        """
        cls = self._cls
        for name in vars(self.object).keys() - self._types.keys() - {"otp"}:
            if name[0] != "_" and not isinstance(getattr(cls, name, None), cached_property):
                text = f"{cls.__name__}.{name} is not a field, so its value would be lost"
                raise TypeError(f"{text}: annotate it in the class, with a default")
        after = self.snapshots()
        has_changed = self._is_upgraded or after != self._before
        fields = dict(self._saved)
        for name, now in after.items():
            value = getattr(self.object, name)
            is_written = now != self._before[name] or (has_changed and name not in fields)
            # Another value may have the same bytes, as a tuple has those of a list.
            looks_unchanged = not is_written and value is self._first_values.get(name)
            if looks_unchanged and not self._may_hide_a_change(name, value):
                continue
            try:
                data = dump(value, self._types[name])
                if type(value) not in _SIMPLE and has_pydantic_dataclass(self._types[name]):
                    self._check_rules(value, exempt)
            except SerializationError as refusal:
                if looks_unchanged and same(value, getattr(_object_of(cls, self._saved), name)):
                    continue  # a value that cannot be saved can still be read
                raise TypeError(refusal.not_saved(f"{cls.__name__}.{name}")) from None
            if is_written:
                if self._nested is not None:
                    data = self._nested.with_unknown(value, data, self._types[name])
                fields[name] = msgspec.Raw(data)
        if not has_changed:
            return None
        state = join_state(cls._otp_version, fields)
        if len(state) > VALUE_BYTES_MAX:
            raise ValueError(
                f"the state of {cls.__name__} would take {len(state)} bytes, but the limit is "
                f"{VALUE_BYTES_MAX}: split it across multiple keys"
            )
        return state
