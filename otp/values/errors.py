"""The error for a value that cannot be saved or sent."""

from __future__ import annotations

from typing import Any

from otp.core.imports.importer import is_actor
from otp.core.shared import Shared
from otp.core.text import format_value


class SerializationError(Exception):
    """Says what is wrong with the part of a value at `path`, such as `[2].due`, and what to do."""

    unknown: type | None = None
    """The class of the part, if it has no encoding at all."""

    def __init__(self, problem: str, remedy: str, path: str = "") -> None:
        super().__init__(problem, remedy)
        self.problem = problem
        self.remedy = remedy
        self.path = path

    def inside(self, step: str) -> SerializationError:
        """Adds the step from the enclosing value to the path."""
        self.path = step + self.path
        return self

    def not_saved(self, subject: str = "") -> str:
        """Returns the message for a durable actor. `subject` names the whole value."""
        return self._text(subject, "be read back")

    def not_sent(self, subject: str = "") -> str:
        """Returns the message for a value that goes to another node, or to another user."""
        return self._text(subject, "reach another node")

    def _text(self, subject: str, verb: str) -> str:
        return f"{subject}{self.path} would not {verb} unchanged: {self.problem}; {self.remedy}"


def mismatch(problem: str, path: str = "") -> SerializationError:
    """Returns the error for a value that its annotation does not accept."""
    return SerializationError(problem, "correct the value or its annotation", path)


def unsupported(cls: Any) -> SerializationError:
    """Returns the error for a class that has no encoding."""
    if cls is Shared:
        return SerializationError(
            "a result of otp.share cannot be saved, or leave its node and user",
            "pass the value itself",
        )
    problem = f"the type {name_of(cls)} is not supported"
    remedy = "use a dataclass or another supported type, or register it with otp.add_type"
    if hasattr(cls, "_otp_reduce") or is_actor(cls):  # a handle, or the annotation of one
        remedy = "use the actor's address instead of a handle, and call `ref` with it"
    error = SerializationError(problem, remedy)
    error.unknown = cls
    return error


def record_as_key() -> SerializationError:
    """Returns the error for a dictionary that msgpack could not decode."""
    return SerializationError("its keys are records", "use strings or a NamedTuple as keys")


def name_of(cls: Any) -> str:
    """Names a class. numpy has its own `bool`, so its classes get a prefix."""
    prefix = "numpy." if getattr(cls, "__module__", "") == "numpy" else ""
    return prefix + str(getattr(cls, "__name__", cls))


def item_step(key: Any) -> str:
    """Returns the step of a path to an item of a list or dictionary."""
    return f"[{format_value(key)}]"


field_step = ".{}".format
