"""Addresses, links and monitors of a node's processes (pure).

`AddressTable` maps the paths, names and unique keys of processes to their pids.

A monitor is one-way: its owner gets one `Down` when the target exits. A link is two-way: when one
process exits, the other gets an `Exit`. Both are stored as an `_Entry`, identified by the pid of
its owner and the owner's reference.

If the two processes are on different nodes, both nodes have the entry. The target's node reports
the exit; the owner's node notices a lost connection. The first of these events removes the entry,
so a process gets exactly one message.

`LinkService` handles the frames of workers and other nodes, and sends what `Links` returns. These
signals go through the mailroom, so each arrives after all earlier messages of its sender. A worker
confirms the signals that it received. A new mailroom gets the unconfirmed ones again, and a serial
number keeps the worker from handling one twice.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable

import msgspec

from otp.core.loop.containment import critical
from otp.core.messages import (
    KILLED,
    NOCONNECTION,
    NOPROC,
    Down,
    Exit,
    Message,
    Reason,
    local_address,
    node_of,
)
from otp.core.protocol.frames import (
    DEMONITOR,
    DOWN,
    EXIT,
    EXIT_SIGNAL,
    KILL_WITH_TARGET,
    LINK,
    MONITOR,
    UNLINK,
    Control,
    Envelope,
    Locate,
    Post,
)


class AddressTable:
    """The addresses of a node's processes. A process can have several."""

    def __init__(self, node: str) -> None:
        self._node = node
        self._pids: dict[str, str] = {}
        self._addresses: dict[str, dict[str, None]] = {}

    def register(self, pid: str, addresses: Iterable[str]) -> tuple[str, ...]:
        """Give a process those of the addresses that are free, and return them."""
        free = dict.fromkeys(a for a in addresses if a not in self._pids)
        self._addresses.setdefault(pid, {}).update(free)
        self._pids.update(dict.fromkeys(free, pid))
        return tuple(free)

    def drop(self, pid: str, address: str) -> bool:
        """Remove an address of a process. False if it is not this process's."""
        if self._pids.get(address) != pid:
            return False
        del self._pids[address], self._addresses[pid][address]
        return True

    def unregister(self, pid: str) -> None:
        """Remove a process. Its addresses are free now."""
        for address in self._addresses.pop(pid, ()):
            del self._pids[address]

    def whereis(self, address: str) -> str | None:
        """The pid for an address or for a pid of this node, or None."""
        address = local_address(address, self._node)
        return address if address in self._addresses else self._pids.get(address)

    def addresses(self, pid: str) -> tuple[str, ...]:
        """All addresses of a process."""
        return tuple(self._addresses.get(pid, ()))


# ---------------------------------------------------------------- links and monitors

Key = tuple[str, int]

# As in `core.codec`, which is not pure.
_encode = msgspec.msgpack.Encoder().encode
_decode_exit = msgspec.msgpack.Decoder(Exit).decode
_decode_down = msgspec.msgpack.Decoder(Down).decode
_decode_reason = msgspec.msgpack.Decoder(Reason).decode


Effect = tuple[str, Down | Exit] | Envelope
"""A process of this node and its message, or a frame for `LinkService.from_node` of another."""


class _Entry:
    """One monitor or link: `kind` is MONITOR or LINK.

    `owner` is the process that created it. `pid` is the pid of the target if that is on this node,
    else "". `node` is the other node, or this one if both processes are here.
    """

    __slots__ = ("key", "kind", "node", "owner", "pid", "target")

    def __init__(self, kind: int, key: Key, target: str, *, pid: str, node: str) -> None:
        self.kind = kind
        self.key = key
        self.target = target
        self.pid = pid
        self.node = node
        self.owner = key[0]

    def message(self, exited: str, reason: Reason) -> Down | Exit:
        """The message for the other process when `exited` exits."""
        if self.kind == MONITOR:
            return Down(self.key[1], self.target, reason)
        return Exit(exited, reason)

    def links(self, process: str, other: str) -> bool:
        """Whether this is a link between these two processes, in either direction."""
        ends = (self.owner, self.pid or self.target)
        return self.kind == LINK and ends in ((process, other), (other, process))

    def removal(self) -> Envelope:
        """Tells the other node that the owner has removed the entry, or has exited."""
        return Envelope(DEMONITOR, f"node@{self.node}", *self.key)


class Links:
    """All monitors and links with a process of this node."""

    def __init__(self, node: str) -> None:
        self._node = node
        self._entries: dict[Key, _Entry] = {}
        # Indexes of the entries, by process of this node and by other node, oldest first.
        self._by_process: dict[str, dict[Key, None]] = {}
        self._by_node: dict[str, dict[Key, None]] = {}

    # ------------------------------------------------------------ requests

    def monitor(
        self, frm: str, ref: int, target: str, pid: str | None, holder: str = ""
    ) -> list[Effect]:
        """Monitor `target` for `frm`. `pid` is the target's pid if it runs on this node.

        `holder` is the target's node if it is a singleton that runs elsewhere.
        """
        return self._add(MONITOR, (frm, ref), target, pid, holder)

    def link(
        self, frm: str, ref: int, target: str, pid: str | None, holder: str = ""
    ) -> list[Effect]:
        """Link two processes. The arguments are those of `monitor`."""
        other = pid or target
        keys = self._by_process.get(frm, ())
        if frm == other or any(self._entries[key].links(frm, other) for key in keys):
            return []
        return self._add(LINK, (frm, ref), target, pid, holder)

    def demonitor(self, frm: str, ref: int) -> list[Effect]:
        """Remove a monitor."""
        return self._remove([(frm, ref)])

    def unlink(self, process: str, target: str, pid: str | None) -> list[Effect]:
        """Remove the links between two processes."""
        keys = self._by_process.get(process, {})
        return self._remove(
            [key for key in keys if self._entries[key].links(process, pid or target)]
        )

    @critical
    def _add(self, kind: int, key: Key, target: str, pid: str | None, holder: str) -> list[Effect]:
        if key in self._entries:
            return []
        is_remote = bool(holder) or node_of(target) not in ("", self._node)
        entry = _Entry(
            kind,
            key,
            target,
            pid="" if is_remote else pid or "",
            node=holder or node_of(target if is_remote else key[0]),
        )
        if not is_remote and pid is None:
            return self._send(entry, entry.owner, entry.message(target, NOPROC))
        self._entries[key] = entry
        for process in {entry.owner, entry.pid} - {""}:
            if node_of(process) == self._node:
                self._by_process.setdefault(process, {})[key] = None
        if entry.node != self._node:
            self._by_node.setdefault(entry.node, {})[key] = None
        if holder:
            return [Envelope(kind, f"node@{holder}", *key, via=target)]
        return [Envelope(kind, target, *key)] if is_remote else []

    @critical
    def _remove(self, keys: list[Key]) -> list[Effect]:
        removed = [entry for key in keys if (entry := self._drop(key)) is not None]
        return [entry.removal() for entry in removed if entry.node != self._node]

    # ------------------------------------------------------------ exits and lost connections

    def exited(self, pid: str, reason: Reason) -> list[Effect]:
        """A process of this node exited: send one message for each of its entries."""
        out: list[Effect] = []
        for key in list(self._by_process.get(pid, ())):
            entry = self._drop(key)
            if entry is None:  # a second link between the same processes, dropped with the first
                continue
            if entry.owner != pid:
                out += self._send(entry, entry.owner, entry.message(pid, reason))
            elif entry.kind == LINK:
                out += self._send(entry, entry.pid, entry.message(pid, reason))
            elif not entry.pid:
                out.append(entry.removal())
        return out

    @critical
    def end(self, frm: str, ref: int, message: Down | Exit | None) -> list[Effect]:
        """The other node ended an entry, because a process there exited or removed it."""
        entry = self._drop((frm, ref))
        if entry is None or message is None:
            return []
        here = entry.owner if node_of(entry.owner) == self._node else entry.pid
        return self._send(entry, here, entry.message(message.process, message.reason))

    def node_disconnected(self, node: str) -> list[Effect]:
        """The connection to another node is lost: its processes count as exited."""
        out: list[Effect] = []
        for key in list(self._by_node.get(node, ())):
            entry = self._drop(key)
            if entry is None:
                continue
            if not entry.pid:
                out += self._send(entry, entry.owner, entry.message(entry.target, NOCONNECTION))
            elif entry.kind == LINK:
                out += self._send(entry, entry.pid, entry.message(entry.owner, NOCONNECTION))
        return out

    def nodes(self) -> list[str]:
        """The other nodes with a linked or monitored process, or with one that monitors ours."""
        return list(self._by_node)

    def _send(self, entry: _Entry, to: str, message: Down | Exit) -> list[Effect]:
        """Send the last message of an entry to the process `to`, or to the node of that process."""
        if to and node_of(to) == self._node:
            if isinstance(message, Exit):
                self._drop_links(to, message.process)
            return [(to, message)]
        kind = DOWN if isinstance(message, Down) else EXIT
        return [Envelope(kind, f"node@{entry.node}", *entry.key, body=_encode(message))]

    def _drop_links(self, process: str, other: str) -> None:
        """Both processes may have linked to each other. OTP counts that as one link."""
        for key in list(self._by_process.get(process, ())):
            if self._entries[key].links(process, other):
                self._drop(key)

    def _drop(self, key: Key) -> _Entry | None:
        entry = self._entries.pop(key, None)
        if entry is None:
            return None
        for index, name in (
            (self._by_process, entry.owner),
            (self._by_process, entry.pid),
            (self._by_node, entry.node),
        ):
            keys = index.get(name, {})
            keys.pop(key, None)
            if not keys:
                index.pop(name, None)
        return entry


# ---------------------------------------------------------------- frames

SIGNALS_MAX = 100_000
"""The limit of unread signals. A worker with more is killed, because it must not miss any."""
OWNER_EXITED = Reason("killed", "the process that started it exited")
"""The exit reason of a task that is linked to its starter."""
LOOKUPS_MAX = 100_000
"""The limit of unanswered lookups of keys. Beyond it, keys count as not found."""


class LinkService:
    """Handles requests for links and monitors, and delivers exit signals.

    `send` sends a message to the mailroom. `overflowed` is called for a worker with too many unread
    signals. `traps` returns whether a process gets signals as messages; `kill` kills a process for
    a reason. `other_holder` returns the node of a singleton or key that runs elsewhere.
    """

    def __init__(
        self,
        node: str,
        addresses: AddressTable,
        *,
        send: Callable[[Control], object],
        overflowed: Callable[[str, str], None],
        traps: Callable[[str], bool],
        kill: Callable[[str, Reason], None],
        other_holder: Callable[[str], str] = lambda address: "",
    ) -> None:
        self._node = node
        self._whereis = addresses.whereis
        self._send = send
        self._overflowed = overflowed
        self._traps = traps
        self._kill = kill
        self._other_holder = other_holder
        self._links = Links(node)
        self._serial = 0
        self._unconfirmed: dict[str, deque[tuple[int, bytes]]] = {}
        self._exits_with: dict[str, set[int]] = {}  # monitors whose `Down` kills their owner
        self._lookups: dict[int, Envelope] = {}
        self._lookup_count = 0

    # ------------------------------------------------------------ processes and nodes

    def add(self, pid: str) -> None:
        """Start sending signals to a new worker."""
        self._unconfirmed[pid] = deque()

    def exited(self, pid: str, reason: Reason) -> None:
        """A worker, supervisor or host exited: notify linked and monitoring processes."""
        self._unconfirmed.pop(pid, None)
        self._exits_with.pop(pid, None)
        self._perform(self._links.exited(pid, reason))

    def node_disconnected(self, node: str) -> None:
        """The connection to a node is lost: notify processes with links and monitors there."""
        self._perform(self._links.node_disconnected(node))

    def nodes(self) -> list[str]:
        """The other nodes with links or monitors to this one."""
        return self._links.nodes()

    # ------------------------------------------------------------ incoming frames

    def from_worker(self, pid: str, envelope: Envelope) -> None:
        """A process of this node adds or removes a monitor or link, or sends an exit signal.

        If the target is a key that a topology places, the mailroom finds its process first.
        """
        envelope.frm = pid
        if envelope.kind == DEMONITOR:
            self._cancel_lookup((pid, envelope.ref))
        if holder := self._other_holder(envelope.to):
            self._handle(envelope, holder)
        else:
            self._locate(envelope)

    def _cancel_lookup(self, key: Key) -> None:
        self._lookups = {n: e for n, e in self._lookups.items() if (e.frm, e.ref) != key}

    def _locate(self, envelope: Envelope) -> None:
        is_placed = envelope.to.startswith("via:") and self._whereis(envelope.to) is None
        if not is_placed or len(self._lookups) >= LOOKUPS_MAX:
            self._handle(envelope)
            return
        self._lookup_count += 1
        self._lookups[self._lookup_count] = envelope
        self._send(Locate(self._lookup_count, envelope.to))

    def located(self, number: int, address: str) -> None:
        """The mailroom has found the address of a key, or "" if the topology has none."""
        envelope = self._lookups.pop(number, None)
        if envelope is None:
            return  # the worker has removed the monitor
        if node_of(envelope.frm) != self._node:
            envelope.to = address if node_of(address) == self._node else ""
        elif envelope.frm not in self._unconfirmed:
            return  # the worker has exited
        elif address and not address.startswith("via:"):
            envelope.to = address
        self._handle(envelope)

    def repeat_lookups(self) -> None:
        """Send all lookups again, to a new mailroom."""
        for number, envelope in self._lookups.items():
            self._send(Locate(number, envelope.to))

    def _handle(self, envelope: Envelope, holder: str = "") -> None:
        """A process of any node adds or removes a monitor or link, or sends an exit signal."""
        kind = envelope.kind
        frm = envelope.frm
        ref = envelope.ref
        to = envelope.to
        here = self._whereis(to)
        if kind == MONITOR:
            if envelope.body == KILL_WITH_TARGET and frm in self._unconfirmed:
                self._exits_with.setdefault(frm, set()).add(ref)
            self._perform(self._links.monitor(frm, ref, to, here, holder))
        elif kind == EXIT_SIGNAL and holder:
            self._perform([Envelope(kind, f"node@{holder}", frm, via=to, body=envelope.body)])
        elif kind == EXIT_SIGNAL:
            self._exit_signal(envelope, here)
        elif kind == DEMONITOR:
            self._perform(self._links.demonitor(frm, ref))
        elif kind == LINK:
            self._perform(self._links.link(frm, ref, to, here, holder))
        elif kind == UNLINK:
            self._perform(self._links.unlink(frm, to, here))

    def from_node(self, envelope: Envelope) -> None:
        """Another node sends a frame of its processes, or what its `Links` returned.

        Raises ValueError for an invalid frame.
        """
        frm = envelope.frm
        ref = envelope.ref
        if envelope.kind == DEMONITOR:
            self._cancel_lookup((frm, ref))
            self._perform(self._links.end(frm, ref, None))
        elif envelope.kind in (DOWN, EXIT):
            decode = _decode_down if envelope.kind == DOWN else _decode_exit
            self._perform(self._links.end(frm, ref, decode(envelope.body)))
        elif envelope.via:  # the address of a singleton or key that this node holds
            if envelope.kind == EXIT_SIGNAL:
                _decode_reason(envelope.body)  # after a lookup, nobody would catch the error
            envelope.to = envelope.via
            self._locate(envelope)
        else:
            self._handle(envelope)

    def confirmed(self, pid: str, serial: int) -> None:
        """The worker has received all signals up to this one."""
        unconfirmed = self._unconfirmed.get(pid)
        while unconfirmed and unconfirmed[0][0] <= serial:
            unconfirmed.popleft()

    # ------------------------------------------------------------ outgoing frames

    def unconfirmed(self) -> list[bytes]:
        """The signals that a new mailroom must deliver again, in order."""
        signals = sorted(signal for queue in self._unconfirmed.values() for signal in queue)
        return [frame for _, frame in signals]

    def send(self, pid: str, message: Message) -> None:
        """Send a message that the worker must not miss, even if the mailroom restarts."""
        unconfirmed = self._unconfirmed.get(pid)
        if unconfirmed is None:
            return  # the worker has exited
        self._serial += 1
        kind = EXIT if isinstance(message, Exit) else DOWN
        frame = _encode(Envelope(kind, pid, self._node, self._serial, body=_encode(message)))
        unconfirmed.append((self._serial, frame))
        if len(unconfirmed) > SIGNALS_MAX:
            self._overflowed(pid, f"it has more than {SIGNALS_MAX} unread signals")
        self._send(Post(frame))

    def _perform(self, effects: list[Effect]) -> None:
        for effect in effects:
            if isinstance(effect, Envelope):
                self._send(Post(_encode(effect)))
            else:
                self._signal(*effect)

    def _exit_signal(self, envelope: Envelope, here: str | None) -> None:
        """An exit signal that a process sent itself. `killed` cannot be trapped."""
        reason = _decode_reason(envelope.body)
        frm = envelope.frm
        to = envelope.to
        if here is None and node_of(to) not in ("", self._node):
            self._send(Post(_encode(Envelope(EXIT_SIGNAL, to, frm, body=envelope.body))))
        elif here is not None and reason == KILLED:
            self._kill(here, reason)
        elif here is not None:
            self._signal(here, Exit(frm, reason))

    def _signal(self, to: str, message: Down | Exit) -> None:
        """Some signals kill the process instead of reaching it as a message."""
        if to not in self._unconfirmed:
            return  # the process has exited
        if isinstance(message, Exit) and message.reason.kind != "normal" and not self._traps(to):
            self._kill(to, message.reason)
        elif isinstance(message, Down) and message.ref in self._exits_with.get(to, ()):
            self._kill(to, OWNER_EXITED)
        else:
            self.send(to, message)
