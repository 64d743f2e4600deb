"""The base of the frozen values in errors, which imports neither msgspec nor `dataclasses`.

A process pool loads the errors at its start. msgspec would double the CPU time of a short program,
and `dataclasses` would add a twentieth.
"""

lazy from typing import Any, ClassVar, Self


class Record:
    """A frozen dataclass. A subclass writes `__init__`, and has its fields in `__match_args__`."""

    __match_args__: ClassVar[tuple[str, ...]]

    def __init_subclass__(cls) -> None:
        cls.__dataclass_fields__ = _FieldsOnDemand()  # type: ignore[attr-defined]

    def _values(self) -> tuple[Any, ...]:
        return tuple(getattr(self, name) for name in self.__match_args__)

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, type(self)):
            return NotImplemented
        return self._values() == other._values()

    def __hash__(self) -> int:
        return hash(self._values())

    def __repr__(self) -> str:
        fields = ", ".join(f"{name}={getattr(self, name)!r}" for name in self.__match_args__)
        return f"{type(self).__name__}({fields})"

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), self._values()  # the same pickle as that of a msgspec struct

    def __replace__(self, **changes: Any) -> Self:
        return type(self)(**vars(self) | changes)

    def __setattr__(self, name: str, value: object) -> None:
        raise AttributeError(f"cannot set {name}: {type(self).__name__} is immutable")

    def __delattr__(self, name: str) -> None:
        raise AttributeError(f"cannot delete {name}: {type(self).__name__} is immutable")


class _FieldsOnDemand:
    """Makes a class a dataclass when msgspec, or any other library, first asks for its fields."""

    def __get__(self, _: object, cls: type) -> Any:
        from dataclasses import dataclass

        dataclass(init=False, repr=False, eq=False, match_args=False)(cls)
        return vars(cls)["__dataclass_fields__"]
