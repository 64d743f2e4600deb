"""Chooses the node that gets the next batch for a shard. A pure state machine.

A front needs no record store for this. It stays with a node that answers, follows the hints of
followers, and otherwise asks one node after the other. If it cannot reach the writer that
another node names, that node relays its batches.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence


class WriterSearch:
    """Finds the writer of a shard for the front on the node `own`. `node` gets the next batch."""

    def __init__(self, own: str) -> None:
        self.node = self._own = own
        self.others: Sequence[str] = ()
        """The nodes of the group, the most likely writer first."""
        self._tried: set[str] = set()
        self._unreachable: set[str] = set()  # in this round
        self.relay = ""
        """The node whose front forwards the batch to `node`, or "" for the direct way."""

    def found(self) -> None:
        """The node has answered."""
        self._tried.clear()
        self._unreachable.clear()

    def unreachable(self) -> None:
        """There is no connection to the node. `missed` follows."""
        self._unreachable.add(self.relay or self.node)

    def missed(self, hint: str, disconnected: Collection[str]) -> bool:
        """The node has not answered, but may have named the writer. Chooses the next one.

        Returns False if all were tried: then the next round should begin after a pause. Each round
        begins with the own node, since a follower keeps a batch until there is a writer.
        """
        self._tried.add(self.node)
        is_cut = hint in disconnected or hint in self._unreachable
        if is_cut and not self.relay and self.node != self._own:
            self.relay = self.node
            self.node = hint
            return True
        self.relay = ""
        for node in (hint, self._own, *self.others):
            if node and node not in self._tried and node not in disconnected:
                self.node = node
                return True
        self.node = self._own
        self.found()
        return False
