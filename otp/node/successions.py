"""Keeps a worker that is being replaced in its groups and registries exactly once (pure).

A sender looks up pids, and then sends to each. It would lose a message if it found neither the old
nor the new process, and send it twice if it found both. So the old pid stays listed, even after its
exit, while the mailroom holds its messages. The successor takes its entries over at the end.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from typing import Any

import msgspec

from otp.core.requests import (
    JoinGroup,
    KeysOf,
    LeaveGroup,
    Lookup,
    Members,
    MonitorGroup,
    Register,
    Unregister,
)

Entry = tuple[str, ...]
"""(group,) or (registry, key)."""


class _Succession(msgspec.Struct):
    """The entries that a new process may inherit, and its postponed requests for them."""

    new: str = ""
    has_exited: bool = False
    inheritable: set[Entry] = set()
    postponed: dict[Entry, list[Register | JoinGroup]] = {}


class Successions:
    """Passes the group memberships and registry keys of replaced workers to their successors.

    `entries_of` lists the entries of a pid, and `remove` deletes them. `perform` carries out a
    request for a pid.
    """

    def __init__(
        self,
        entries_of: Callable[[str], set[Entry]],
        remove: Callable[[str], None],
        perform: Callable[[Any, str], Any],
    ) -> None:
        self._entries_of = entries_of
        self._remove = remove
        self._perform = perform
        self._by_old: dict[str, _Succession] = {}

    def is_listed(self, pid: str) -> bool:
        """Whether senders can find this pid in a group or a registry."""
        return bool(self._entries_of(pid))

    def begin(self, old: str, new: str = "") -> None:
        """Keeps the entries of `old` until `end`. Call it again for each successor."""
        succession = self._by_old.setdefault(old, _Succession())
        if new:
            succession.new = new
            succession.inheritable = self._entries_of(old)
            succession.postponed = {}

    def end(self, old: str, *, is_replaced: bool) -> None:
        """Lists the successor instead of the old process, if there is one."""
        if (succession := self._by_old.pop(old, None)) is None:
            return
        if is_replaced or succession.has_exited:
            self._remove(old)
        if not is_replaced:
            return
        for requests in succession.postponed.values():
            for request in requests:
                with contextlib.suppress(ValueError):  # a limit; the sender has its answer
                    self._perform(request, succession.new)

    def exited(self, pid: str) -> None:
        """Removes the entries of a process, unless a successor may want them."""
        if pid in self._by_old:
            self._by_old[pid].has_exited = True
        else:
            self._remove(pid)

    def answer(self, request: Any, frm: str) -> Any:
        """Carries out a request, or postpones it if it is for an entry of the predecessor."""
        old = next((old for old, one in self._by_old.items() if frm and one.new == frm), None)
        if old is None:
            return self._perform(request, frm)
        succession = self._by_old[old]
        match request:
            case Register(registry=registry, key=key) if (registry, key) in succession.inheritable:
                succession.postponed[registry, key] = [request]
                return ""
            case JoinGroup(group) if (group,) in succession.inheritable:
                succession.postponed.setdefault((group,), []).append(request)
                return None
            case Unregister(registry, key):
                succession.postponed.pop((registry, key), None)
            case LeaveGroup(group) if succession.postponed.get((group,)):
                succession.postponed[group,].pop()
                return True
            case Members() | MonitorGroup() | Lookup() | KeysOf() if succession.has_exited:
                # It may call the pids that it finds, and a call to the old one would wait for it.
                if _concerns(request, succession.inheritable):
                    self.end(old, is_replaced=True)
        return self._perform(request, frm)


def _concerns(query: Members | MonitorGroup | Lookup | KeysOf, entries: set[Entry]) -> bool:
    if isinstance(query, KeysOf):
        return True
    return ((query.registry, query.key) if isinstance(query, Lookup) else (query.group,)) in entries
