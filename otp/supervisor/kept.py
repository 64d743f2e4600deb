"""Children that stay stopped until a request starts them: `otp stop --keep`.

In OTP, a supervisor that restarts starts all its children. For these, it gets a spec with
`autostart: false`. A file has their addresses, so that they also stay stopped when the node starts
again.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress

from msgspec.structs import replace

from otp.core.tree import WireSupervisor
from otp.supervisor.state_file import StateFile


class KeptStopped:
    """Remembers which children must stay stopped, by addresses such as `pool/w1`."""

    def __init__(self, file: StateFile) -> None:
        self._file = file
        self._addresses = {*file.read(list[str])}

    def below(self, supervisor: str) -> set[str]:
        """Returns the ids of the children of a supervisor. The address of the root is empty."""
        parts = (address.rpartition("/") for address in self._addresses)
        return {id for parent, _, id in parts if parent == supervisor}

    def within(self, spec: WireSupervisor) -> Iterator[str]:
        """Yields the addresses of those that the tree has, in start order."""
        return (address for address in _addresses(spec) if address in self._addresses)

    def elsewhere(self, spec: WireSupervisor) -> Iterator[tuple[str, str]]:
        """Yields each child of the tree that only another folder keeps stopped, and that folder."""
        for address in _addresses(spec):
            folders = [folder for folder, kept in self._file.elsewhere.items() if address in kept]
            if folders and address not in self._addresses:
                yield address, folders[0]

    def without(self, spec: WireSupervisor, address: str) -> WireSupervisor:
        """Returns the spec of a supervisor that does not start these children."""
        if not (ids := self.below(address)):
            return spec
        children = (
            replace(child, autostart=False) if child.id in ids else child for child in spec.children
        )
        return replace(spec, children=tuple(children))

    def add(self, address: str) -> None:
        """Keeps a child stopped. Raises OSError if no file can say so to the next node."""
        self._file.write(sorted(self._addresses | {address}))
        self._addresses.add(address)

    def discard(self, address: str) -> bool:
        """Forgets a child. Returns whether it was kept stopped."""
        if address not in self._addresses:
            return False
        self._addresses.remove(address)
        with suppress(OSError):  # it runs now, and the next node may still stop it
            self._file.write(sorted(self._addresses))
        return True


def _addresses(spec: WireSupervisor, prefix: str = "") -> Iterator[str]:
    for child in spec.children:
        yield prefix + child.id
        if isinstance(child, WireSupervisor):
            yield from _addresses(child, f"{prefix}{child.id}/")
