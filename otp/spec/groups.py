"""Finds the members of groups that have kept running while a sibling restarted. Pure.

A group is a `one_for_all` or `rest_for_one` supervisor. After a crash, it restarts its members
together. Updates and requests restart single children, so a member may hold state, such as a
session, that has died with its sibling. The order of starts shows that, whatever has caused it.
An update then restarts such a member too, unless it or its sibling has `update: {group: false}`.
"""

from __future__ import annotations

import itertools
import math
from collections.abc import Collection, Iterator

import msgspec

from otp.core.protocol.paths import join
from otp.core.tree import FRONT, RECORDS, WireSupervisor, walk
from otp.spec.diff import WireSpec, is_job
from otp.spec.replicas import member_of

GROUP_STRATEGIES = ("one_for_all", "rest_for_one")
"""With these, a child depends on the siblings before it."""


class Running(msgspec.Struct, frozen=True):
    """A process or a supervisor that is running, with its running children in start order."""

    spec: WireSpec
    address: str
    began: int = 0
    """The serial of a process. For a supervisor, that of the node's next process at its start."""
    previous: int | None = None
    """When the run before this one began, unless this is the first."""
    children: tuple[Running, ...] = ()


class Outdated(msgspec.Struct, frozen=True):
    """The process at `address` has kept running while `sibling`, a child of a group, restarted."""

    address: str
    sibling: str
    is_earlier: bool
    """True if the member comes before the sibling, which only matters with `one_for_all`."""
    follows: bool
    """Updates restart it, since no `update.group` forbids that."""


def outdated(root: Running, restarting: Collection[str] = ()) -> Iterator[Outdated]:
    """Yields all such pairs, as they will be once the children at `restarting` have restarted."""
    return _outdated_below(root, restarting, _setting(root.spec, None))


def _outdated_below(
    group: Running, restarting: Collection[str], inherited: bool | None
) -> Iterator[Outdated]:
    if not isinstance(group.spec, WireSupervisor) or group.address in restarting:
        return
    for child in group.children:
        yield from _outdated_below(child, restarting, _setting(child.spec, inherited))
    if group.spec.strategy not in GROUP_STRATEGIES:
        return

    oldest_first = [
        sorted(_processes(child, group.spec, inherited, restarting), key=lambda one: one[0].began)
        for child in group.children
    ]
    for place, sibling in enumerate(group.children):
        began: float = sibling.began
        previous = sibling.previous
        if sibling.address in restarting:
            previous = sibling.began
            began = math.inf
        if previous is None or is_job(sibling.spec):
            continue  # a first start takes nothing away, and a job's exit restarts no group
        if sibling.address not in restarting and getattr(sibling.spec, "recycle", None) is True:
            continue  # its siblings are meant to outlive its runs

        for other_place, processes in enumerate(oldest_first):
            if other_place > place:
                oldest_fit = began
            elif other_place < place and group.spec.strategy == "one_for_all":
                # It always starts before the sibling, so only a second start leaves it behind.
                oldest_fit = previous
            else:
                continue
            for process, setting in processes:
                if process.began >= oldest_fit:
                    break
                settings = (setting, _setting(sibling.spec, inherited))
                yield Outdated(
                    process.address,
                    sibling.address,
                    is_earlier=other_place < place,
                    follows=False not in settings,
                )


def _processes(
    child: Running, above: WireSupervisor, inherited: bool | None, skipped: Collection[str]
) -> Iterator[tuple[Running, bool | None]]:
    """Yields the lasting processes of the user's code in a child, with their `update.group`."""
    if child.address in skipped:
        return
    spec = child.spec
    setting = _setting(spec, inherited)
    if isinstance(spec, WireSupervisor):
        for inner in child.children:
            yield from _processes(inner, spec, setting, skipped)
    elif above.durable is not None and spec.id in (FRONT, RECORDS):
        return
    elif above.per_key or not is_job(spec):
        yield child, setting


def _setting(spec: WireSpec, inherited: bool | None) -> bool | None:
    if isinstance(spec, WireSupervisor):
        spec = member_of(spec) or spec  # the supervisor of replicas has no `update` of its own
    if spec.update is None or spec.update.group is msgspec.UNSET:
        return inherited
    return spec.update.group


def followers(root: Running, restarting: Collection[str]) -> dict[str, str]:
    """Returns the processes that an update restarts with these children, and with which."""
    already = set(outdated(root))
    found: dict[str, str] = {}
    while True:
        pairs = outdated(root, {*restarting, *found})
        more = {one.address: one.sibling for one in pairs if one.follows and one not in already}
        if not more:
            return found
        found |= more


def as_declared(tree: WireSupervisor) -> Running:
    """Returns an expanded tree as if all its children had just started, in order."""
    serials = itertools.count()

    def started(spec: WireSpec, address: str) -> Running:
        began = next(serials)
        specs = spec.children if isinstance(spec, WireSupervisor) else ()
        children = tuple(started(child, join(address, child.id)) for child in specs)
        return Running(spec, address, began, children=children)

    return started(tree, "")


def has_group(tree: WireSupervisor) -> bool:
    """Whether any supervisor in this tree is a group."""
    specs = [tree, *(spec for _, spec, _ in walk(tree))]
    return any(
        isinstance(one, WireSupervisor) and one.strategy in GROUP_STRATEGIES for one in specs
    )
