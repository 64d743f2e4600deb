"""Variants of the product whose bugs need a long fault, a late answer or silence to show."""

from __future__ import annotations

from functools import partial
from typing import Any

from otp.replication.events import Follow, Stopped
from otp.replication.local_copy import LocalCopy
from otp.replication.transfer import Transfer
from otp.replication.writer import WriterMachine
from tests.simulation import mutants
from tests.simulation.runs import Change

MUTANTS: dict[str, tuple[Change, ...]] = {}
mutant = partial(mutants.mutant, into=MUTANTS)


@mutant("a transfer never goes back", Transfer, "go_back")
def never_goes_back(original: Any) -> Any:
    return lambda self, after: None


@mutant("an empty copy takes the incarnation in the record (R8)", LocalCopy, "is_current")
def adopts_incarnation(original: Any) -> Any:
    def is_current(self: Any, known: int) -> bool:
        if self._awaits_registration and known == self._registering + 1:
            self.incarnation = known
            self._awaits_registration = False
        return bool(original(self, known))

    return is_current


@mutant("a deposed writer follows with uncommitted entries", WriterMachine, "step")
def always_follows(original: Any) -> Any:
    def step(self: Any, inputs: Any, now: float) -> Any:
        effects = original(self, inputs, now)
        return [Follow(()) if isinstance(effect, Stopped) else effect for effect in effects]

    return step


@mutant("the members change while a hand-over is owed", WriterMachine, "_change_members")
def ignores_owed(original: Any) -> Any:
    def _change_members(self: Any, now: float) -> None:
        owed, self._owed = self._owed, None
        original(self, now)
        self._owed = owed

    return _change_members
