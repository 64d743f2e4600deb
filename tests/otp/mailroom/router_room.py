"""A router without sockets: its endpoints have lists, and its peers are fakes."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, cast

from otp.core import pickling
from otp.core.codec import decode_envelope, decode_failure, encode
from otp.core.large import LargeLoad
from otp.core.loop.reactor import Reactor
from otp.core.messages import Via
from otp.core.network.transport import FrameSocket
from otp.core.protocol.frames import (
    ERROR,
    MSGPACK,
    Control,
    Envelope,
    Failure,
    MailroomConfig,
    NodeDisconnected,
)
from otp.mailroom.endpoint import Endpoint, Kind, Outbox
from otp.mailroom.network.other_nodes import OtherNodes
from otp.mailroom.network.peers import Peer
from otp.mailroom.router import Router

KEY = "via:elections:7"
CLIENT = "<c.c1@a>"


class Queue:
    """A channel that keeps the sent frames."""

    def __init__(self) -> None:
        self.frames: list[bytes] = []
        self.waiting = 0

    def send(self, frame: bytes) -> None:
        self.frames.append(frame)
        self.waiting += len(frame)

    def load_with(self, frame: bytes) -> int:
        return self.waiting + len(frame)

    def large_waiting(self) -> LargeLoad:
        return LargeLoad()

    def close(self) -> None:
        self.waiting = 0


def endpoint(process: str, kind: Kind = "worker", *, node: str = "") -> Endpoint:
    return Endpoint(cast(FrameSocket, Queue()), process, kind, remote=kind != "worker", node=node)


def taken(of: Endpoint) -> list[Envelope]:
    """The envelopes that were sent there, each only once."""
    queue = cast(Queue, of.channel)
    frames, queue.frames = queue.frames, []
    return [decode_envelope(frame) for frame in frames]


def failures(of: Endpoint) -> list[tuple[int, Failure]]:
    """The calls of an endpoint that failed, by reference."""
    errors = taken(of)
    assert all(envelope.kind == ERROR for envelope in errors)
    return [(envelope.ref, decode_failure(envelope.body)) for envelope in errors]


class FakePeer:
    """Another node; `problem` is the result of `queue` while it is not connected."""

    refusal = ""

    def __init__(self, name: str, address: str, disconnected: Callable[..., None]) -> None:
        self.name, self.address, self.configured = name, address, False
        self._disconnected = disconnected
        self.reconnects = self.silent = False
        self.endpoint: Endpoint | None = None
        self.problem = "down"
        self.backlog: list[Envelope] = []
        self.backoff_resets = 0
        self.fallbacks: list[str] = []

    def up(self) -> Endpoint:
        self.endpoint = endpoint(f"mailroom@{self.name}", "node", node=self.name)
        return self.endpoint

    def queue(self, envelope: Envelope, frame: bytes) -> str:
        if not self.problem:
            self.backlog.append(envelope)
        return self.problem

    def connect(self) -> bool:
        return self.endpoint is not None or not self.problem

    def disconnect(self, text: str) -> bool:
        if self.endpoint is None and not self.backlog:
            return False
        waiting, self.backlog, self.endpoint = self.backlog, [], None
        self._disconnected(self, text, waiting)
        return True

    def keep_connected(self) -> None:
        self.reconnects = True

    def stop_reconnecting(self) -> None:
        self.reconnects = False

    def reset_backoff(self) -> None:
        self.backoff_resets += 1


class Elections:
    """A topology: one key is here, one on b, one raises, the rest are nowhere."""

    def locate(self, via: Via) -> str | None:
        if via.key == "bad":
            raise RuntimeError("a user's fault")
        places: dict[str, Any] = {"7": "manager", "8": "manager@b", "odd": 5}
        return cast("str | None", places.get(via.key))


class FakeNodes(OtherNodes):
    """Other nodes without connections."""

    def make_peer(self, name: str, address: str) -> Peer:
        return cast(Peer, FakePeer(name, address, self.peer_disconnected))


class Room:
    """Takes the place of the mailroom around the router of node a, which knows node b."""

    def __init__(self) -> None:
        self.time = 100.0
        self.node: list[tuple[Envelope, bool]] = []
        self.node_overloaded = False
        self.closed: list[tuple[str, str]] = []
        self.lost_nodes: list[str] = []
        topologies = {"elections": pickling.dumps((Elections, {}))}
        known = {"a": "here", "b": "127.0.0.1:1"}
        serve = MailroomConfig("a", "c", b"key", known, topologies, "")
        outbox = cast(Outbox, self)
        self.others = FakeNodes(
            cast(Reactor, None),
            serve,
            None,
            outbox,
            connected=lambda endpoint: None,
            lost=self.node_lost,
        )
        self.router = Router(serve, outbox, self.others)

    def now(self) -> float:
        return self.time

    def send_to_node(self, frame: bytes, *, remote: bool) -> bool:
        if not self.node_overloaded:
            self.node.append((decode_envelope(frame), remote))
        return not self.node_overloaded

    def flush_later(self, endpoint: Endpoint) -> None:
        assert endpoint.open

    def close(self, endpoint: Endpoint, text: str) -> None:
        self.closed.append((endpoint.process, text))
        endpoint.close()
        self.router.connection_closed(endpoint)
        self.others.closed(endpoint)

    def node_lost(self, node: str, unsent: list[Envelope]) -> None:
        self.router.node_lost(node, unsent)

    def report(self, event: Control) -> None:
        if isinstance(event, NodeDisconnected):
            self.lost_nodes.append(event.node)

    @property
    def peers(self) -> dict[str, FakePeer]:
        return cast("dict[str, FakePeer]", self.others._peers)

    # -------------------------------------------------------- what the tests do

    def worker(self, process: str, *addresses: str) -> Endpoint:
        made = endpoint(process)
        self.router.attach(made, addresses)
        return made

    def client(self, process: str = CLIENT) -> Endpoint:
        made = endpoint(process, "client")
        self.router.attach(made, ())
        return made

    def accept_node(self, name: str = "b") -> Endpoint:
        made = self.client(f"<c.c9{name}@a>")
        self.hello(made, name)
        return made

    def hello(self, source: Endpoint, name: str, listen: str = "") -> None:
        """A client says that it is another node."""
        if problem := self.others.problem_with(source, name, listen):
            self.close(source, problem)
        else:
            self.others.accept(source, name, listen)
            self.router.became_node(source)

    def send(self, source: Endpoint | None, kind: int, to: str, **fields: Any) -> Envelope:
        frm = "" if source is None else source.process
        values: dict[str, Any] = {"frm": frm, "ref": 1, "ttl": 1000, "hops": 0, "codec": MSGPACK}
        values |= {"via": "", "body": b"\xc0"} | fields
        envelope = Envelope(kind, to, **values)
        self.router.route(envelope, encode(envelope), source)
        return envelope
