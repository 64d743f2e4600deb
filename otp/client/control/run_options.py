"""Changes a tree for `otp run --only` and `--watch`.

The node stores both options, so `otp diff` and `otp reload` change the file's tree in the same way.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

import msgspec
from msgspec.structs import replace

from otp.core.protocol.paths import is_below, is_within
from otp.spec.tree import ChildSpec, Spec, Supervisor, paths

GIVE_UP = "wait 1m"
"""With --watch, a program that crashes again and again waits so long, or until the next save."""
_KEY = "run"
"""The entry of `NodeConfig.fixed` with these options."""


class RunOptions(msgspec.Struct, frozen=True):
    """The options of `otp run` that change the tree.

    `only` has paths below the root; without any, all children start.
    """

    only: tuple[str, ...] = ()
    watch: bool = False

    @classmethod
    def of(cls, fixed: Mapping[str, str]) -> RunOptions:
        """Returns the options of a running node."""
        return msgspec.json.decode(fixed.get(_KEY, "{}"), type=cls)

    def as_fixed(self) -> dict[str, str]:
        """Returns the entry for `NodeConfig.fixed`."""
        return {_KEY: msgspec.json.encode(self).decode()}

    def applied_to(self, tree: Supervisor) -> Supervisor:
        """Returns the tree that the node runs. Paths that the tree does not have are ignored."""
        if self.only:
            tree = _starting_only(tree, "", _needed(tree, self.only))
        return _waiting_for_saves(tree) if self.watch else tree


def watched(tree: Supervisor) -> dict[str, tuple[str, ...]]:
    """Returns the patterns of each program that --watch restarts, by its path with the root."""
    return {
        f"{tree.id}/{path}": patterns for path, spec in paths(tree) if (patterns := _watch(spec))
    }


def _watch(spec: Spec) -> tuple[str, ...]:
    """A scheduled job has none: each of its runs has the new files."""
    return tuple(spec.watch) if isinstance(spec, ChildSpec) and not spec.schedule else ()


def _waiting_for_saves(supervisor: Supervisor) -> Supervisor:
    """Keeps the supervisors of watched programs from giving up.

    The trial of a restart covers only its first second. A broken program may need longer to crash,
    or be broken when the node starts.
    """
    children = [
        _waiting_for_saves(child) if isinstance(child, Supervisor) else child
        for child in supervisor.children
    ]
    waits = supervisor.give_up in (None, "exit") and any(map(_watch, children))
    return replace(supervisor, children=children, give_up=GIVE_UP if waits else supervisor.give_up)


def _needed(tree: Supervisor, only: Iterable[str]) -> set[str]:
    """Returns these paths, and all that they depend on, also through others."""
    specs = dict(paths(tree))
    needed: set[str] = set()
    waiting = [*only]
    while waiting:
        path = waiting.pop()
        if path in needed or path not in specs:
            continue
        needed.add(path)
        if isinstance(spec := specs[path], ChildSpec):
            waiting += (path.removesuffix(spec.id) + id for id in spec.depends_on)
    return needed


def _starting_only(supervisor: Supervisor, prefix: str, needed: set[str]) -> Supervisor:
    """Sets `autostart` so that the `needed` children start, with the supervisors above them."""
    if supervisor.strategy == "simple_one_for_one":  # its template never starts by itself
        return supervisor
    is_whole = any(is_below(prefix, path) for path in needed)
    children: list[Spec] = []
    for child in supervisor.children:
        path = prefix + child.id
        if not any(is_within(other, path) for other in needed):
            children.append(child if is_whole else replace(child, autostart=False))
        elif isinstance(child, Supervisor):
            children.append(replace(_starting_only(child, f"{path}/", needed), autostart=True))
        else:
            children.append(replace(child, autostart=True))
    return replace(supervisor, children=children)
