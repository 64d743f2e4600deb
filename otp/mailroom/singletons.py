"""Routes messages to the node that holds a singleton or key, and keeps them during a move.

Each mailroom announces the slots of its own node to the others. They believe that for as long as
the connection lasts and the node's session is a member of the cluster. The board alone would not
do: nodes read it at different times, so a message could arrive before its receiver knows of the
slot. Routing decides nothing about what runs; only the board does.

A message without a receiver waits in the mailroom of its sender. One that arrives just after its
slot has left goes back there, behind the announcement that says so. So it cannot go in circles,
and it survives a node that is shutting down. A message that may have been read is never repeated.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from functools import lru_cache
from typing import TYPE_CHECKING

import msgspec

from otp.core.codec import NO_PICKLE, encode, encode_frame, without_pickle
from otp.core.messages import local_address, node_of
from otp.core.protocol.frames import (
    CALL,
    CAST,
    HEARTBEAT,
    MSGPACK,
    NEEDS_TRUST,
    SYSTEM,
    TRUSTED,
    Dropped,
    Envelope,
    Failure,
    HoldersChanged,
    Owners,
)
from otp.core.protocol.singleton_addresses import (
    Place,
    SingletonAddresses,
    decode_masks,
    encode_masks,
    holder_of,
)
from otp.mailroom.endpoint import CallKey, Endpoint, Outbox, call_deadline
from otp.mailroom.holding import HeldMessages

if TYPE_CHECKING:
    from otp.mailroom.network.other_nodes import OtherNodes

CAST_WAIT_SECONDS_MAX = 300.0
"""How long a cast waits for a singleton that runs nowhere. A call waits until its timeout."""
PLACES_MAX = 4_096
"""Addresses whose singleton and slot the mailroom remembers, to save hashing their keys."""


class _Announcement(msgspec.Struct, frozen=True):
    """The body of a HEARTBEAT: the sender's slots. It has a mask for each singleton of its tree."""

    session: str
    held: dict[str, bytes]
    board_id: str = ""


def _announcement(owners: Owners) -> _Announcement:
    return _Announcement(owners.session, owners.held, owners.board_id)


class _Waiting:
    """The messages for one singleton. Those that have come back were sent before the others."""

    def __init__(self) -> None:
        self.returned = HeldMessages(cast_seconds=CAST_WAIT_SECONDS_MAX)
        self.unsent = HeldMessages(cast_seconds=CAST_WAIT_SECONDS_MAX)
        self.queues = self.returned, self.unsent
        self.first: dict[str, Envelope] = {}
        """The oldest message for each address. Later ones must not overtake it."""


class SingletonRoutes:
    """The part of a router that only a node with `cluster` has.

    `is_served` says whether something on this node takes a message now. `route`, `send_to_peer`
    and `fail` are those of the router.
    """

    def __init__(
        self,
        node: str,
        outbox: Outbox,
        others: OtherNodes,
        *,
        is_served: Callable[[Envelope], bool],
        route: Callable[[Envelope, bytes, None], None],
        send_to_peer: Callable[[Envelope, bytes, str], None],
        fail: Callable[[Envelope, Failure], None],
    ) -> None:
        self._node = node
        self._own = f"@{node}>"  # the end of the pids of this node
        self._outbox = outbox
        self._others = others
        self._is_served = is_served
        self._route = route
        self._send_to_peer = send_to_peer
        self._fail = fail
        self._has_joined = False
        self.owners = Owners(SingletonAddresses())
        self._place_of: Callable[[str], Place | None] = self.owners.addresses.place_of
        self._announced: dict[str, _Announcement] = {}  # by node, the latest last
        self._holders: dict[str, dict[str, int]] = {}
        self._refused: set[Place] = set()  # held here, but the node starts no key in them
        self._waiting: dict[str, _Waiting] = {}  # by path
        self._dropped: Counter[tuple[str, str]] = Counter()  # by path and reason
        self.calls: dict[CallKey, float] = {}
        """The deadline of each call to a singleton that was passed on, and has no reply yet."""

    # ------------------------------------------------------------ who holds what

    def change(self, owners: Owners) -> set[str]:
        """Takes the node's view of the cluster. Returns the nodes that have been evicted."""
        before = self.owners
        self.owners = owners
        self._has_joined |= owners.session in owners.members
        self._others.set_name_taken(not self._has_joined and self._node in owners.members.values())
        if owners.addresses != before.addresses:
            self._place_of = lru_cache(PLACES_MAX)(owners.addresses.place_of)
        if _announcement(owners) != _announcement(before):
            for endpoint in self._others.outgoing():
                self.announce(endpoint)
        self._refused.clear()
        self._update_holders()
        gone = before.members.keys() - owners.members.keys()
        return {node for node, last in self._announced.items() if last.session in gone}

    def resign(self) -> None:
        """Returns the waiting messages of other nodes, before this mailroom exits."""
        self.change(msgspec.structs.replace(self.owners, held={}))

    def announce(self, endpoint: Endpoint) -> None:
        """Tells another node which slots this one holds."""
        body = encode(_announcement(self.owners))
        # Not `Endpoint.send`, which drops a message if the queue is full.
        endpoint.channel.send(encode(Envelope(HEARTBEAT, "", self._node, body=body)))
        self._outbox.flush_later(endpoint)
        self.retry_soon()

    def announced(self, source: Endpoint, body: bytes) -> None:
        """Takes the announcement of another node."""
        try:
            announcement = msgspec.msgpack.decode(body, type=_Announcement)
        except (ValueError, RecursionError) as error:
            self._outbox.close(source, f"invalid frame: {error}")
            return
        self._announced.pop(source.node, None)
        self._announced[source.node] = announcement
        self._update_holders()

    def node_lost(self, node: str) -> None:
        """Forgets the slots of a node. It announces them again on its next connection."""
        if self._announced.pop(node, None) is not None:
            self._update_holders()

    def _update_holders(self) -> None:
        # A frozen node withdraws nothing, so the latest announcement of a slot must come first.
        self._holders = {self._node: decode_masks(self.owners.held)}
        for node, announcement in reversed(self._announced.items()):
            if self.owners.members.get(announcement.session) == node:
                self._holders[node] = decode_masks(announcement.held)
        masks = {node: encode_masks(held) for node, held in self._holders.items()}
        peer_boards = {
            node: announcement.board_id
            for node, announcement in self._announced.items()
            if announcement.held.keys() & self.owners.held.keys()
        }
        self._outbox.report(HoldersChanged(masks, peer_boards))
        self.retry_soon()

    def is_held_here(self, address: str) -> bool:
        """Whether this node holds the singleton or key at an address."""
        return holder_of(self._place_of(address), self._holders) == self._node

    def with_holder(self, address: str) -> str:
        """Adds "@NODE" to the path or name of a singleton that has a holder."""
        node = holder_of(self._place_of(address), self._holders)
        return f"{address}@{node}" if node else address

    # ------------------------------------------------------------ messages

    def takes(self, envelope: Envelope, frame: bytes, *, has_returned: bool) -> bool:
        """Returns False if the router should deliver this call or cast as usual."""
        if ("@" in envelope.to or envelope.via) and (key := self._plain_key(envelope)):
            envelope.to = key
            envelope.via = ""
            self._route(envelope, encode_frame(envelope), None)
            return True
        if (place := self._place_of(envelope.to)) is None:
            return False
        if envelope.codec in NEEDS_TRUST:
            self._route_typed(envelope, place[0])
            return True
        waiting = self._waiting.get(place[0])
        node = self._destination(envelope, place)
        if envelope.codec == SYSTEM and envelope.kind == CAST:  # a cancellation never waits
            call = envelope.frm, envelope.ref
            if waiting is not None and any(queue.cancel(call) for queue in waiting.queues):
                return True
            node = node or self._node
        elif not node or (waiting is not None and envelope.to in waiting.first):
            self._keep(envelope, frame, place[0], has_returned=has_returned)
            return True
        elif (
            envelope.kind == CALL and envelope.codec != SYSTEM and envelope.frm.endswith(self._own)
        ):
            self.calls[envelope.frm, envelope.ref] = call_deadline(envelope, self._outbox.now())
        if node == self._node:
            return False
        self._send_to_peer(envelope, frame, node)
        return True

    def take_back(self, envelope: Envelope, *, is_refused: bool = False) -> bool:
        """Keeps a message from the queue of a pool or key. Returns False if that is no singleton.

        `is_refused`: the node did not start the key, so trying again at once would be a busy loop.
        """
        if (place := self._place_of(envelope.to)) is None:
            return False
        if is_refused:
            self._refused.add(place)
        self._keep(envelope, encode_frame(envelope), place[0], has_returned=True)
        return True

    def _plain_key(self, envelope: Envelope) -> str:
        """Returns the usual address of a key for which a sender or topology chose this node."""
        via = envelope.to if envelope.to.startswith("via:") else envelope.via
        parts = via.split(":", 2)
        if len(parts) < 3:
            return ""
        group = local_address(parts[1] if via == envelope.to else envelope.to, self._node)
        plain = f"via:{group}:{parts[2]}"
        return plain if group in self.owners.addresses.with_keys and plain != envelope.to else ""

    def _destination(self, envelope: Envelope, place: Place) -> str:
        """Returns the node that gets a message, or "" if the message has to wait."""
        path = place[0]
        node = holder_of(place, self._holders)
        if node == self._node:
            if self._is_served(envelope):
                return "" if self._refused and place in self._refused else node
            will_run = envelope.to in self.owners.servers or envelope.to.startswith("via:")
            return "" if will_run else node  # the router replies that there is no such process
        sender = node_of(envelope.frm)
        if sender != self._node and path in self._holders.get(sender, ()):
            node = sender
        elif not node and path not in self.owners.addresses.with_keys:
            # The children of a subtree can call each other until they have stopped.
            is_open = place not in self._refused and self._is_served(envelope)
            return self._node if is_open else ""
        peer = self._others.find(node)
        return node if peer is not None and peer.endpoint is not None else ""

    def _route_typed(self, envelope: Envelope, path: str) -> None:
        """Refuses a pickle even on the holder, or the first move would break the program."""
        plain = without_pickle(envelope)
        if envelope.kind == CAST and envelope.codec == TRUSTED:
            # Scalars, from a sender that does not know the singleton. It cannot cast them again.
            plain = msgspec.structs.replace(envelope, codec=MSGPACK)
        if plain is not None:
            self._route(plain, encode_frame(plain), None)
        else:
            self._refuse(envelope, path, Failure("undecodable", NO_PICKLE))

    def _refuse(self, envelope: Envelope, path: str, failure: Failure) -> None:
        self._fail(envelope, failure)
        if envelope.kind != CALL:
            self._dropped[path, "" if failure.kind == "overloaded" else failure.text] += 1

    # ------------------------------------------------------------ waiting

    def _keep(self, envelope: Envelope, frame: bytes, path: str, *, has_returned: bool) -> None:
        if path not in self._waiting:
            self._waiting[path] = _Waiting()
        waiting = self._waiting[path]
        queue = waiting.returned if has_returned else waiting.unsent
        if failure := queue.add(envelope, frame, self._outbox.now()):
            self._refuse(envelope, path, failure)
        else:
            waiting.first.setdefault(envelope.to, envelope)

    def retry_soon(self) -> None:
        """Routes the waiting messages that have a receiver, at the end of this round."""
        if self._waiting:
            self._outbox.at_end_of_round(self._retry)

    def _retry(self) -> None:
        for path, waiting in list(self._waiting.items()):
            if ready := {to for to, first in waiting.first.items() if self._can_leave(first)}:
                self._release(waiting, ready)
            self._count_expired(path, waiting)
            if not waiting.first:
                del self._waiting[path]

    def _release(self, waiting: _Waiting, addresses: set[str]) -> None:
        now = self._outbox.now()
        released = [held for queue in waiting.queues for held in queue.release(now, to=addresses)]
        for address in addresses:
            del waiting.first[address]
        for envelope, frame, _ in released:
            self._route(envelope, frame, None)

    def _can_leave(self, envelope: Envelope) -> bool:
        place = self._place_of(envelope.to)
        return place is None or bool(self._destination(envelope, place))

    def _count_expired(self, path: str, waiting: _Waiting) -> None:
        for queue in waiting.queues:
            if queue.expired_casts:
                text = f"no node has run it for {CAST_WAIT_SECONDS_MAX:g} s"
                self._dropped[path, text] += queue.expired_casts
                self._fail(Envelope(CAST, path, ""), Failure("noproc", path))  # one for them all
                queue.expired_casts = 0

    def sweep(self, now: float) -> None:
        """Forgets expired messages, and reports dropped casts. Runs once a second."""
        self.calls = {call: deadline for call, deadline in self.calls.items() if deadline > now}
        self._refused.clear()
        for waiting in self._waiting.values():
            waiting.first = {}
            for queue in waiting.queues:
                queue.remove_expired(now)
                for envelope in queue.envelopes():
                    waiting.first.setdefault(envelope.to, envelope)
        self._retry()
        for (path, text), count in self._dropped.items():
            self._outbox.report(Dropped(path, count, text))
        self._dropped.clear()
