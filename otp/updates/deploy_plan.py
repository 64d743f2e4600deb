"""Plans a deploy: which changes of the tree belong before its commit, and which can wait.

Everything that runs the new code comes before the commit, so that it is on trial and can be undone.
This module is pure. All trees are expanded (see `otp.spec.replicas`).
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

import msgspec

from otp.core.protocol.paths import is_in_any
from otp.core.tree import EnvFile, WireChild, WireSupervisor, walk
from otp.spec.diff import (
    Add,
    Adjust,
    AnyChange,
    Path,
    Remove,
    Replace,
    Template,
    WireSpec,
    is_awaited,
    is_job,
    is_migration,
    plan,
    scaled,
    spec_at,
)
from otp.spec.replicas import is_replica_group
from otp.spec.scaling import group_sizes
from otp.supervisor.children import check_supervisor

Includes = Callable[[WireChild], bool]
"""Tells whether a child gets its code from the release."""


class SpecSwitch(msgspec.Struct, frozen=True):
    """The specs of one child for the old code and for the new code."""

    old: WireChild
    new: WireChild
    change: Replace | Adjust | Template

    @property
    def needs_restart(self) -> bool:
        return not isinstance(self.change, Adjust)


class DeployPlan(msgspec.Struct, frozen=True):
    """The changes from one tree to another, sorted into the steps of a deploy."""

    migrations: dict[str, WireChild] = {}
    """The existing `ready: exit` children of the release by address, with their new specs."""
    added: list[Add] = []
    specs: dict[str, SpecSwitch] = {}
    """By address. A template has the address of its supervisor."""
    rebuilt: list[Replace] = []
    """Children that change their shape, such as an actor that becomes a pool."""
    leaving: list[str] = []
    """The addresses of children that the new code may not know, so they must never get it."""
    later: list[AnyChange] = []

    def postponing(self, addresses: list[str]) -> DeployPlan:
        """Returns the plan in which these children keep their code until the commit."""
        late = [
            change
            for change in self.rebuilt
            if any(is_in_any(at, [address_of(change)]) for at in addresses)
        ]
        return msgspec.structs.replace(
            self,
            rebuilt=[change for change in self.rebuilt if change not in late],
            leaving=[*self.leaving, *addresses],
            later=[*self.later, *late],
        )


def plan_deploy(
    old: WireSupervisor, new: WireSupervisor, includes: Includes, *, migrate: bool = False
) -> DeployPlan:
    """Raises ValueError if the new tree is invalid, or if only a new node can run it.

    With `migrate`, all migrations count as part of the release.
    """

    def takes_part(spec: WireChild) -> bool:
        return includes(spec) or (migrate and is_awaited(spec))

    for spec in (new, *(spec for _, spec, _ in walk(new))):
        # The supervisor itself would only refuse it after the commit.
        if isinstance(spec, WireSupervisor) and (words := check_supervisor(spec)):
            raise ValueError(f"the supervisor {spec.id!r} is invalid: {words[0]}; see `otp check`")
    result = DeployPlan()
    for change in plan(old, new):
        if isinstance(change, Add):
            result.added.append(change)
        elif isinstance(change, Replace | Adjust | Template):
            _sort_changed(result, _spec_before(old, change), change, takes_part)
        else:
            result.later.append(change)
            if isinstance(change, Remove):
                result.leaving.append(address_of(change))
    started_anyway = {*map(address_of, result.added), *map(address_of, result.rebuilt)}
    for address, spec, above in walk(new):
        # A migration in an added or rebuilt child runs when that child starts, and not twice.
        if (
            isinstance(spec, WireChild)
            and is_migration(spec, above)
            and takes_part(spec)
            and not is_in_any(address, started_anyway)
        ):
            result.migrations[address] = spec
    return result


def _sort_changed(
    result: DeployPlan, old: WireSpec, change: Replace | Adjust | Template, includes: Includes
) -> None:
    new = change.spec
    address = address_of(change)
    # One process of the release follows another of the same shape, so they can be swapped.
    if (
        isinstance(old, WireChild)
        and isinstance(new, WireChild)
        and includes(old)
        and includes(new)
        and (not isinstance(change, Replace) or _shape(old) == _shape(new))
    ):
        result.specs[address] = SpecSwitch(old, new, change)
        return
    # No swap is possible, so the old child keeps its code until it is replaced.
    if any(map(includes, leaves(old))):
        result.leaving.append(address)
    # A successor that runs the release's code must be on trial. All else can wait.
    if isinstance(change, Replace) and any(map(includes, leaves(new))):
        result.rebuilt.append(change)
    else:
        result.later.append(change)


def _shape(spec: WireChild) -> tuple[object, ...]:
    """A process can only take over from one that is reached, and ends, in the same way."""
    return spec.kind, spec.socket, spec.singleton, is_job(spec), is_awaited(spec)


def _spec_before(tree: WireSupervisor, change: Replace | Adjust | Template) -> WireSpec:
    above: WireSupervisor = spec_at(tree, change.supervisor)
    if isinstance(change, Template):
        return above.children[0]
    return next(child for child in above.children if child.id == change.spec.id)


def with_fixed_variables(spec: WireChild, values: dict[str, str]) -> WireChild:
    """Returns a spec that starts with these values instead of reading its env files."""
    return msgspec.structs.replace(spec, env_file=EnvFile(path="", values=values))


class TreeHistory:
    """The trees that rollbacks restore: one for each release in the history of the release table.

    A release cannot carry its own tree, since the same code may be deployed with several.
    """

    def __init__(self) -> None:
        self._deploys: list[tuple[WireSupervisor, WireSupervisor]] = []  # before and after each
        self._reloads: tuple[WireSupervisor, WireSupervisor] | None = None

    def reloaded(self, before: WireSupervisor, after: WireSupervisor) -> None:
        """Records a reload with new code, whose specs the current release may not accept."""
        self._reloads = self.of_current(before), after

    def deployed(self, before: WireSupervisor, after: WireSupervisor, length: int) -> None:
        """Records the trees before and after a deploy.

        Keeps `length` entries, to match the release history.
        """
        self._deploys = [*self._deploys, (self.of_current(before), after)][-length:]
        self._reloads = None

    def rolled_back(self, length: int) -> None:
        """Forgets the deploy that was rolled back, leaving `length` entries."""
        del self._deploys[length:]
        self._reloads = None

    def of_current(self, now: WireSupervisor) -> WireSupervisor:
        """Returns the tree that suits the current release."""
        return _restored(*self._reloads, now) if self._reloads else now

    def previous(self, now: WireSupervisor) -> WireSupervisor:
        """Returns the tree before the last deploy."""
        return _restored(*self._deploys[-1], now)


def _restored(
    before: WireSupervisor, deployed: WireSupervisor, now: WireSupervisor
) -> WireSupervisor:
    """Returns the tree `before` a deploy, but keeps the effect of any `otp scale` since then."""
    deployed_sizes = group_sizes(deployed)
    earlier_sizes = group_sizes(before)
    for address, size in group_sizes(now).items():
        # The group exists in all three trees, and somebody has scaled it since the deploy.
        if address in earlier_sizes and size != deployed_sizes.get(address, size):
            before = scaled(before, path_of(address), size)
    return before


# ---------------------------------------------------------------- kinds of children


def leaves(spec: WireSpec) -> list[WireChild]:
    """Returns the specs of all processes of a child, also for a group that is scaled to 0."""
    if isinstance(spec, WireChild):
        return [spec]
    if isinstance(spec.member, WireChild):
        return [spec.member]
    return [leaf for child in spec.children for leaf in leaves(child)]


def is_dynamic(spec: WireSupervisor) -> bool:
    return spec.strategy == "simple_one_for_one"


def runs_once(spec: WireChild, above: WireSupervisor) -> bool:
    """Whether a second process would repeat the work of the first. A key just starts again."""
    return is_job(spec) and not above.per_key


def stable_seconds(tree: WireSupervisor, address: str, spec: WireChild, default: float) -> float:
    """Returns the `stable_for` of a child, or else that of its nearest supervisor in this tree."""
    chain: list[WireSpec] = [tree]
    for id in path_of(address)[:-1]:
        # Below a dynamic supervisor, the id is only a label, and the template is the spec.
        inner = [child for child in tree.children if child.id == id or is_dynamic(tree)]
        if not inner or not isinstance(inner[0], WireSupervisor):
            break  # a request has added it
        tree = inner[0]
        chain.append(tree)
    for child in (spec, *reversed(chain)):
        if child.update is not None and child.update.stable_for is not None:
            return child.update.stable_for
    return default


def is_one_child(spec: WireSupervisor) -> bool:
    """Whether the processes below this supervisor are shown as one child."""
    return is_dynamic(spec) or is_replica_group(spec) or spec.durable is not None


# ---------------------------------------------------------------- addresses


def address_of(change: AnyChange) -> str:
    """Returns the address of the changed child, or else that of the supervisor."""
    if isinstance(change, Add | Replace | Adjust):
        return "/".join((*change.supervisor, change.spec.id))
    if isinstance(change, Remove):
        return "/".join((*change.supervisor, change.id))
    return "/".join(change.supervisor)


def path_of(address: str) -> Path:
    return tuple(address.split("/")) if address else ()


def nearest[T](pins: Mapping[str, T], address: str, default: T) -> T:
    """Returns the value for this address, or for the nearest supervisor above it."""
    while address and address not in pins:
        address = address.rpartition("/")[0]
    return pins.get(address, default)
