"""Children that stay stopped until a request starts them: `otp stop --keep`.

In OTP, a supervisor that restarts starts all its children. For these, it gets a spec with
`autostart: false`. A file has their addresses, so that they also stay stopped when the node starts
again.
"""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from otp.core.tree import WireSupervisor
from otp.supervisor.state_file import StateFile
from otp.supervisor.state_writer import Saved


def _ignore(error: OSError | None) -> None:
    pass


class KeptStopped:
    """Remembers which children must stay stopped, by addresses such as `pool/w1`."""

    def __init__(self, file: StateFile) -> None:
        self._file = file
        self._addresses = {*file.read(list[str])}
        self._adding: list[str] = []  # these count only once they are on the disk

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

    def __contains__(self, address: str) -> bool:
        return address in self._addresses

    def add(self, address: str, then: Saved = _ignore) -> None:
        """Keeps a child stopped, as soon as the file says so to the next node."""

        def saved(error: OSError | None) -> None:
            self._adding.remove(address)
            if error is None:
                self._addresses.add(address)
            else:
                self._save(_ignore)  # a slow write, or a later one, may still have the address
            then(error)

        self._adding.append(address)
        self._save(saved)

    def discard(self, address: str, then: Saved = _ignore) -> bool:
        """Forgets a child at once. Returns whether it was kept stopped; if so, calls `then`."""
        if address not in self._addresses:
            return False
        self._addresses.remove(address)
        self._save(then)
        return True

    def _save(self, then: Saved) -> None:
        self._file.save(sorted({*self._addresses, *self._adding}), then)


def _addresses(spec: WireSupervisor, prefix: str = "") -> Iterator[str]:
    for child in spec.children:
        yield prefix + child.id
        if isinstance(child, WireSupervisor):
            yield from _addresses(child, f"{prefix}{child.id}/")
