"""What a supervisor does about a child that keeps crashing.

If it states `max_restarts`, `max_seconds` or `give_up`, it has a limit, as in OTP. Otherwise it
retries the child with pauses: see `WireSupervisor.retries`.
"""

from __future__ import annotations

from typing import NamedTuple

from msgspec import UNSET
from msgspec.structs import replace

from otp.core.tree import WireSupervisor
from otp.spec.tree import Supervisor

FIELDS = ("max_restarts", "max_seconds", "give_up")


class RestartLimit(NamedTuple):
    """The limit of a checked supervisor. OTP's values stand in for the fields that it omits."""

    max_restarts: int = 1
    max_seconds: float = 5.0
    give_up: str = "exit"

    @classmethod
    def of(cls, spec: Supervisor) -> RestartLimit:
        """Returns the values in effect."""
        return cls(**{name: getattr(spec, name) for name in stated_fields(spec)})


def stated_fields(spec: Supervisor) -> list[str]:
    """Returns the fields of the limit that a supervisor sets."""
    return [name for name in FIELDS if getattr(spec, name) is not None]


def keeps_retrying(spec: Supervisor) -> bool:
    """Whether a supervisor has no limit. Only a permanent one is meant to stay up."""
    return spec.restart == "permanent" and not (stated_fields(spec) or _must_escalate(spec))


def _must_escalate(spec: Supervisor) -> bool:
    """Whether a crash loop at any depth below must end the node, or move to another node."""
    return spec.essential or spec.singleton


def with_retries(encoded: WireSupervisor, spec: Supervisor) -> WireSupervisor:
    """Sets `retries` of a supervisor whose children are complete."""
    if _must_escalate(spec):
        return without_retries(encoded)
    if keeps_retrying(spec):
        return replace(encoded, retries=True)
    return encoded


def without_retries(tree: WireSupervisor) -> WireSupervisor:
    """Returns the tree with a limit on each of its supervisors."""
    children = tuple(
        without_retries(child) if isinstance(child, WireSupervisor) else child
        for child in tree.children
    )
    return replace(tree, children=children, retries=UNSET)
