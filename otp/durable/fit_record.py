"""The saved result of checking a shard's class against its data. Pure.

The record is part of the log, so it changes together with the data, and all copies have it. It
names only fields, never a key or a value, since those may have to be erased.
"""

from __future__ import annotations

from collections.abc import Iterable

import msgspec
from msgspec.structs import replace

Names = frozenset[str]
"""Fields at any depth, each as `Class.field`."""

RENAME_ADVICE = "move or delete the old value with `version` and `upgrade`"
CHECKING = "its class is being checked against its data"
REFUSING = "it runs no call, since"
"""Each refusal of the check begins with this text, or with `CHECKING`."""


class Baseline(msgspec.Struct, frozen=True):
    """The `fields` of a class. Some rows had `unknown` ones, and some were `missing` others."""

    fields: Names = frozenset()
    unknown: Names = frozenset()
    missing: Names = frozenset()

    def __or__(self, other: Baseline) -> Baseline:
        return Baseline(
            self.fields | other.fields, self.unknown | other.unknown, self.missing | other.missing
        )

    def explains(self, unknown: set[str], missing: set[str]) -> tuple[set[str], set[str]]:
        """Returns those differences of another class that this one had, too."""
        return self._among(unknown, self.unknown), self._among(missing, self.missing)

    def _among(self, names: set[str], known: Names) -> set[str]:
        """The names of classes are not saved, so a new class may be any of the old ones."""
        classes = {name.partition(".")[0] for name in self.fields}
        bare = _without_classes(known)
        return {
            name
            for name in names
            if name in known
            or (name.partition(".")[0] not in classes and name.partition(".")[2] in bare)
        }


def _without_classes(names: Names) -> set[str]:
    return {name.partition(".")[2] for name in names}


class Rename(msgspec.Struct, frozen=True):
    """Fields that appear to have been renamed.

    Without a baseline it is only a suspicion: the two changes may lie years apart.
    """

    old: Names
    new: Names
    is_suspicion: bool = False

    def stands(self, found: Baseline) -> bool:
        """A call saves the default of the new field, which hides the rename but mends nothing."""
        has_new = self.is_suspicion or _without_classes(self.new) & _without_classes(found.fields)
        return bool(has_new and _without_classes(self.old) & _without_classes(found.unknown))

    def __str__(self) -> str:
        return f"the data {describe_rename(self.old, self.new)}; {RENAME_ADVICE}"


def describe_rename(unknown: Iterable[str], missing: Iterable[str]) -> str:
    old = ", ".join(sorted(unknown))
    new = ", ".join(sorted(missing))
    return f"has {old}, but lacks {new}, which looks like a rename"


class Scan(msgspec.Struct, frozen=True):
    """The result of one check. `found` is None if it did not finish, and `error` says why."""

    found: Baseline | None
    error: str = ""
    rename: Rename | None = None


class FitRecord(msgspec.Struct, frozen=True, omit_defaults=True):
    """Records whether a class is compatible with the data of a shard.

    A stored format. Classes are given by their fingerprints. An import resets it.
    """

    cls: str = ""
    """The class of the last writer. It is saved before that class runs its first call."""
    is_pending: bool = False
    has_errors: bool = False
    rename: Rename | None = None
    baseline: Baseline | None = None
    """From the last class that was accepted."""
    is_confirmed: bool = False
    """The class is known to fit the other shards as well."""
    approved: str = ""
    """A class that a deploy has checked, so that its calls need not wait for another check."""
    overridden: str = ""
    """A class that a person has accepted, whatever its next check finds."""

    @property
    def is_incompatible(self) -> bool:
        return self.has_errors or (self.rename is not None and not self.rename.is_suspicion)

    @property
    def warns(self) -> bool:
        return self.has_errors or self.rename is not None

    @property
    def baseline_for_backup(self) -> Baseline | None:
        """None during a suspicion, which this baseline would explain away after a restore."""
        return None if self.rename is not None and self.rename.is_suspicion else self.baseline

    def trusts(self, cls: str) -> bool:
        return cls in (self.approved, self.overridden)

    def accepting(self, cls: str, *, overrides: bool) -> FitRecord:
        """Notes the word of a deploy or a person about a class."""
        if cls == self.cls and not (self.is_pending or self.warns):
            return replace(self, is_confirmed=self.is_confirmed or overrides)
        if overrides:
            return replace(self, overridden=cls)
        # A deploy compares with the running class, which proves nothing unless that one fits.
        is_unchecked = self.is_pending and not self.trusts(self.cls)
        if self.is_incompatible or is_unchecked or cls == self.cls:
            return self
        return replace(self, approved=cls)

    def begun(self, cls: str) -> FitRecord:
        return replace(self, cls=cls, is_pending=True, is_confirmed=False)

    def concluded(self, scan: Scan) -> FitRecord:
        """Returns the record after the check that has `begun`."""
        is_overridden = self.cls == self.overridden
        record = replace(
            self,
            is_pending=False,
            has_errors=bool(scan.error) and not is_overridden,
            rename=None if is_overridden else self._rename_after(scan),
            is_confirmed=self.trusts(self.cls),
            approved="",  # that of another class rests on the previous baseline
            overridden="" if is_overridden else self.overridden,
        )
        if record.is_incompatible:
            return record
        if scan.found is None or self.baseline is None:
            return replace(record, baseline=scan.found)
        # An upgrade hides the differences of idle keys only until it is rolled back.
        fields = scan.found.fields
        unknown = scan.found.unknown | (self.baseline.unknown - fields)
        return replace(record, baseline=replace(scan.found, unknown=unknown))

    def _rename_after(self, scan: Scan) -> Rename | None:
        if scan.rename is not None and self.cls != self.approved:
            return replace(scan.rename, is_suspicion=self.baseline is None)
        if self.rename is None or scan.found is None or scan.error:
            return self.rename
        return self.rename if self.rename.stands(scan.found) else None


class FitStats(msgspec.Struct, frozen=True):
    """A copy's report on whether its class, `cls`, is compatible with the data."""

    cls: str = ""
    is_checking: bool = False
    problem: str = ""
    """Why the class does not fit the rows of this shard, or may not."""
    is_incompatible: bool = msgspec.field(default=False, name="is_misfit")
    rename: Rename | None = None
    refusal: str = ""
    """Why it runs no call, which may be the problem of another shard."""
    awaits_check: bool = False
    """Whether its class needs a check that has not begun, since the copy is not current yet."""

    @property
    def is_cleared(self) -> bool:
        """Whether the check is over, and the class may run."""
        return not (self.awaits_check or self.is_checking or self.refusal)
