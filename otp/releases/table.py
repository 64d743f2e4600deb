"""Records which release each child runs, and which releases a rollback can reach."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Literal

import msgspec

from otp.core.protocol.release import Code
from otp.core.tree import WireChild
from otp.releases.comparison import Difference, Inputs

HISTORY_MAX = 5
"""How many deploys a node can roll back."""

Reuse = Literal["none", "newest", "any"]
"""Which of the releases in use may stand for unchanged code, instead of a fresh import."""


def is_task(spec: WireChild) -> bool:
    """Whether this is the process of one `start_task`, which finds its function by name."""
    return spec.modules[:1] == ("otp.tasks.runner",) and spec.restart == "temporary"


class ReleaseTable:
    """Maps children to releases, and keeps the history for rollbacks.

    A child runs `current`, unless it or a supervisor above it has one of the `pins`.
    """

    def __init__(self, first: Release) -> None:
        self.first = first
        self.current = first
        self.history: list[Release] = []  # oldest first
        self.pins: dict[str, Release] = {}  # by address; that of the root is empty
        self.additions: dict[str, Release] = {}
        """The pins that only exist because a reload has added a child with a new class."""
        self.known = {first.name: first}

    def add(
        self, code: Code, modules: tuple[str, ...], preload: tuple[str, ...], setup: str
    ) -> Release:
        """Adds a release. If the same code is already known, its name gets a suffix."""
        names = (code.name, *(f"{code.name}.{n + 2}" for n in range(len(self.known))))
        name = next(name for name in names if name not in self.known)
        self.known[name] = Release(name, code, modules, preload, setup)
        return self.known[name]

    @property
    def active(self) -> list[Release]:
        """The current and the pinned releases, newest first.

        No other release is ever reused: its imports may have read a key that is revoked by now.
        """
        used = self.in_use(running=())
        return [release for release in reversed(self.known.values()) if release in used]

    def supersede(self, old: Release, new: Release) -> None:
        """Puts a fresh import of the same code in the place of `old`, without a step in history."""
        new.variables = old.variables
        if self.current is old:
            self.current = new
        self.history = [new if release is old else release for release in self.history]
        self.pins = {address: new if to is old else to for address, to in self.pins.items()}

    def at(self, address: str) -> Release:
        """Returns the release for the next start of the child at this address."""
        while address and address not in self.pins:
            address = address.rpartition("/")[0]
        return self.pins.get(address, self.current)

    def pin(self, address: str, release: Release) -> None:
        """Gives a release to a child and to everything below it, from their next start."""
        below = f"{address}/" if address else ""
        self.pins = {one: to for one, to in self.pins.items() if not one.startswith(below)}
        self.pins[address] = release

    @property
    def is_mixed(self) -> bool:
        """Whether some child has another release than the current one."""
        return any(release is not self.current for release in self.pins.values())

    @property
    def has_new_code(self) -> bool:
        """Whether `--new-code` or `--watch` has given a child other code since the last deploy.

        That is a step of its own for a rollback. An addition is not, since nobody has asked for it.
        """
        return any(
            release not in (self.current, self.additions.get(address))
            for address, release in self.pins.items()
        )

    @property
    def added(self) -> list[str]:
        """The addresses of the additions that still have the code of their reload."""
        return [at for at, release in self.additions.items() if self.pins.get(at) is release]

    def commit(self, release: Release, *, back: bool = False) -> None:
        """Makes a release that of all children. With `back`, it is the last one in the history."""
        if not back:  # even for the same release, since a deploy may change only specs
            self.history = [*self.history, self.current][-HISTORY_MAX:]
        elif self.history[-1:] == [release]:
            self.history.pop()
        self.current = release
        self.pins = {}

    def unpin_removed(self, exists: Callable[[str], bool]) -> None:
        """Drops the pins of children that are gone, since a new child may get their address."""
        self.pins = {one: to for one, to in self.pins.items() if not one or exists(one)}
        self.additions = {address: self.additions[address] for address in self.added}

    def in_use(self, running: Iterable[Release]) -> set[Release]:
        """Returns the releases that a start may need. A running worker can start a task."""
        return {self.current, *self.pins.values(), *running}

    def forget_others(self, used: set[Release]) -> list[Code]:
        """Forgets the releases that no rollback can reach. Returns the code to delete.

        The first release stays, since a new zygote imports it.
        """
        kept = {self.first, *self.history, *used}
        unused = {release.code.hash: release.code for release in self.known.values()}
        for release in kept:
            unused.pop(release.code.hash, None)
        self.known = {name: release for name, release in self.known.items() if release in kept}
        return list(unused.values())


# ---------------------------------------------------------------- one release


class Release(msgspec.Struct, eq=False):
    """Saved code, with the options that import it. A node has one object for each name."""

    name: str
    code: Code
    modules: tuple[str, ...] = ()
    """The modules of its workers."""
    preload: tuple[str, ...] = ()
    setup: str = ""
    specs: dict[str, WireChild] = {}
    """Specs that a deploy has not declared yet, by address. Each start with this release uses them,
    so that new arguments only meet the new class. A template has the address of its supervisor."""
    inputs: Inputs | None = None
    """The inputs at the time of the save. None if no sources were saved."""
    exempt: frozenset[bytes] = frozenset()
    """Tree files and env files. They replace only the children that they change."""
    is_stale: bool = False
    """Its processes may have read other inputs than the recorded ones, so nothing may reuse it."""
    variables: dict[bytes, dict[str, str]] = {}
    """The values of the env files when it was deployed, by their encoded `EnvFile`."""
    may_be_stale: bool = False
    """An input was rewritten, but no comparison has seen a change. A deploy imports afresh. New
    code for single children does not, since that would mix releases and divert a rollback."""
    comparison: Difference = Difference()
    """The comparison made by the last save that returned this release."""
    repeats: str = ""
    """The name of the release that had the same code and inputs when this one was added."""
    unforked: tuple[str, ...] = ()
    """The modules that only children with `fork: false` need."""
    import_extension: float = 0.0
    """How many seconds longer than usual its imports may take."""

    @property
    def links(self) -> dict[str, str]:
        """The folder that each link stands for in this release."""
        return self.code.links

    @property
    def imports(self) -> tuple[str, ...]:
        """All modules that are imported before the first fork, in their order."""
        names = (*self.preload, self.setup.partition(":")[0], *self.modules)
        return tuple(name for name in dict.fromkeys(names) if name)
