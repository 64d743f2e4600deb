"""Decides which release and spec each start gets while new code is on trial.

Supervisors keep restarting children during a deploy. So the choice is made in the release table,
which every start consults, and not in the steps that replace processes.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from otp.core.protocol.paths import is_in_any
from otp.core.tree import WireChild
from otp.releases.table import Release, ReleaseTable
from otp.updates.deploy_plan import SpecSwitch, nearest


class Rollout:
    """Switches the next starts of the children in `scope` to the release `new`, or back.

    Children in `leaving` keep their code, unless `introduce` gives their address to a new child.
    """

    def __init__(
        self,
        table: ReleaseTable,
        new: Release,
        scope: Iterable[str],
        specs: Mapping[str, SpecSwitch],
        leaving: Iterable[str],
    ) -> None:
        self.new = new
        self.scope = tuple(scope)
        self.is_reverted = False
        self._table = table
        self._specs = specs
        self._old_specs = {address: switch.old for address, switch in specs.items()}
        self._leaving = {*leaving}
        self._introduced: set[str] = set()
        self._advanced: set[str] = set()
        self._pins_before = dict(table.pins)
        self._current_before = table.current
        self._old_releases = {table.current, *table.pins.values()}

    # ------------------------------------------------------------ queries

    def covers(self, address: str) -> bool:
        """Whether the processes at this address are to be swapped for new ones."""
        others = self._leaving | self._introduced
        return is_in_any(address, self.scope) and not is_in_any(address, others)

    def is_leaving(self, address: str) -> bool:
        return is_in_any(address, self._leaving) and not self.is_introduced(address)

    def is_introduced(self, address: str) -> bool:
        return is_in_any(address, self._introduced)

    def switch_at(self, address: str) -> SpecSwitch | None:
        """The two specs of the child, or those of its template."""
        return self._specs.get(address) or self._specs.get(address.rpartition("/")[0])

    def is_new(self, address: str, release: Release | None, spec: WireChild) -> bool:
        """Whether a process with this release and spec needs no replacement."""
        switch = self.switch_at(address)
        # The spec only matters if the deploy changes it in a way that needs a new process.
        has_spec = switch is None or not switch.needs_restart or spec == switch.new
        return release is self.new and has_spec

    def has_given(self, address: str, release: Release | None, spec: WireChild) -> bool:
        """Whether a process that has started since `begin` got its code or spec from here."""
        if self.is_introduced(address):
            return True
        is_new = self.is_new(address, release, spec)
        # A child that had this code and spec before, or is out of scope, owes the rollout nothing.
        return is_new and self.covers(address) and self.changes(address)

    def changes(self, address: str) -> bool:
        """Whether a start at this address differs from one before the rollout."""
        switch = self.switch_at(address)
        return self._before(address) is not self.new or bool(switch and switch.needs_restart)

    def is_pending(self, address: str) -> bool:
        """Whether the child changes, and its turn has not come yet."""
        return self.changes(address) and address not in self._advanced

    def _before(self, address: str) -> Release:
        return nearest(self._pins_before, address, self._current_before)

    # ------------------------------------------------------------ forwards

    def remember(self, address: str, spec: WireChild) -> None:
        """Sets the spec with which the old code starts. A template has its supervisor's address."""
        self._old_specs[address] = spec

    def begin(self) -> None:
        """From now on, the release of a start decides its spec."""
        self._use_old_specs()
        self.new.specs = {address: switch.new for address, switch in self._specs.items()}

    def advance(self, address: str) -> None:
        """The next process at this address gets the new code."""
        if not self.is_reverted:
            self.begin()  # `retreat` may have changed the specs
            self._advanced.add(address)
            self._table.pins[address] = self.new

    def advance_all(self, but: Iterable[str] = ()) -> None:
        """Gives the new code to all next starts, even of children that do not exist yet."""
        if self.is_reverted:
            return
        self.begin()
        for address in self.scope:
            self._table.pin(address, self.new)
        self.hold_back(but)

    def hold_back(self, more: Iterable[str] = ()) -> None:
        """Pins the leaving children, and these, to the code that they had."""
        for address in (*self._leaving, *more):
            if not self.is_introduced(address):
                self._restore(address)

    def introduce(self, address: str) -> None:
        """Only the new code knows the child at this address, so `revert` must skip it."""
        self._introduced.add(address)
        self._table.pin(address, self.new)

    # ------------------------------------------------------------ backwards

    def retreat(self, address: str) -> None:
        """Undoes `advance`."""
        self._table.pins[address] = self._before(address)
        self._use_old_specs()

    def withdraw_all(self) -> None:
        """Leaves the table as it was found."""
        self._introduced.clear()
        self.revert()

    def withdraw(self, address: str) -> None:
        """Undoes `introduce`."""
        self._introduced.discard(address)
        self._restore(address)
        if self.is_reverted:
            self._use_old_specs()

    def revert(self) -> None:
        """Gives later starts the old code and specs, without touching running processes.

        Children passed to `introduce` keep the new release until `withdraw`.
        """
        self.is_reverted = True
        self._table.pins = dict(self._pins_before)
        self._use_old_specs()
        for address in self._introduced:
            self._table.pin(address, self.new)

    def end(self) -> None:
        """Stops overriding specs, once the supervisors have the right ones."""
        for release in (self.new, *self._old_releases):
            release.specs = {}

    def _restore(self, address: str) -> None:
        self._table.pin(address, self._before(address))
        for below, release in self._pins_before.items():
            if is_in_any(below, (address,)):
                self._table.pins[below] = release

    def _use_old_specs(self) -> None:
        # A start that was requested with the new spec may only happen after `revert`.
        for release in self._old_releases:
            release.specs = self._old_specs
        if self.new in self._old_releases:  # only specs change, so a rebuilt child needs its own
            self.new.specs = {
                address: spec
                for address, spec in self._old_specs.items()
                if not self.is_introduced(address)
            }
