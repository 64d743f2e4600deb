"""Tracks which other nodes are connected, and notifies the workers that monitor them."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Iterator, Mapping

from msgspec.structs import replace

from otp.core.messages import Message, NodeLost, NodeUp
from otp.core.protocol.versions import is_peer_refusal
from otp.core.reports import PeerDown, PeerUp, Report
from otp.core.requests import Certificates, Condition
from otp.core.text import split_host_port
from otp.mailroom.network.handshake import is_loopback
from otp.spec import rules

PROBLEMS_MAX = 8
"""How many different connection problems with a node are reported until it connects."""
NODES_MAX = 4_096
"""For how many nodes problems are remembered; the oldest are forgotten first."""
EXPIRED_SECONDS = 60.0
"""How long a node's expired certificate is reported after the last attempt to connect to it."""
REFUSED_SECONDS = 600.0
"""How long `otp status` warns of a node of a distant version, after the last attempt to connect."""


def loopback_notes(listen: str, bound_to: str, peers: Mapping[str, str]) -> Iterator[Condition]:
    """Yields a note if `listen` has led to a loopback address, but some `peers` are elsewhere."""
    if not is_loopback(bound_to):
        return

    own_host, port = split_host_port(listen)
    distant = [
        name
        for name, address in sorted(peers.items())
        if address and not rules.is_loopback(address) and split_host_port(address)[0] != own_host
    ]
    if distant:
        text = f"it listens on the loopback address {bound_to}, which {', '.join(distant)} cannot"
        advice = f"set `listen` to 0.0.0.0:{port} or this machine's IP address, instead of {listen}"
        yield Condition("loopback_listen", f"{text} reach; {advice}")


class ConnectedNodes:
    """The nodes that this one is connected to, and the workers that monitor nodes.

    `send` sends a message to a worker, also if the mailroom restarts meanwhile.
    """

    def __init__(
        self,
        report: Callable[[Report], None],
        send: Callable[[str, Message], None],
        configured: Iterable[str],
    ) -> None:
        self._report = report
        self._send = send
        self._configured = set(configured)
        self._known = {*self._configured}  # and those that were found, or have been connected
        self._watchers: dict[str, None] = {}
        self._problems: dict[str, set[str]] = {}
        self.names: set[str] = set()
        self.own_certificates = Certificates()
        self._expired_at: dict[str, float] = {}
        self._refusals: dict[str, tuple[float, str]] = {}

    def conditions(self) -> Iterator[Condition]:
        """Yields a warning for each node that was refused for its version."""
        oldest = time.monotonic() - REFUSED_SECONDS
        for refused_at, text in self._refusals.values():
            if refused_at > oldest:
                yield Condition("refused_node", text)

    def certificates(self) -> Certificates:
        """Answers `GetCertificates`."""
        oldest = time.monotonic() - EXPIRED_SECONDS
        peers = sorted(node for node, at in self._expired_at.items() if at > oldest)
        return replace(self.own_certificates, expired_peers=tuple(peers))

    def states(self) -> dict[str, bool]:
        """Answers `GetPeers`. A node may not connect to a peer until it has a message for it."""
        failed = self._problems.keys() & self._known
        return {node: node in self.names for node in sorted(failed | self.names)}

    @property
    def watched(self) -> bool:
        """Whether a worker monitors nodes."""
        return bool(self._watchers)

    def watch(self, pid: str, on: bool) -> None:
        """Send `NodeUp` and `NodeLost` to this worker, or stop."""
        if on:
            self._watchers[pid] = None
        else:
            self._watchers.pop(pid, None)

    def configure(self, nodes: Iterable[str]) -> None:
        """Report problems with these nodes, too."""
        self._configured.update(nodes)
        self._known |= self._configured

    def discovered(self, nodes: Iterable[str]) -> None:
        """Takes the nodes in the record store, and forgets those that have left for good."""
        self._known = {*self._configured, *nodes, *self.names}
        for table in (self._problems, self._expired_at):
            for node in table.keys() - self._known:
                del table[node]

    def connected(self, node: str) -> None:
        """Report a new connection, and notify the watchers."""
        self._problems.pop(node, None)
        self._expired_at.pop(node, None)
        self._refusals.pop(node, None)
        self._known.add(node)
        if node not in self.names:
            self.names.add(node)
            self._notify(NodeUp(node))
        self._report(PeerUp(node, time.time()))

    def disconnected(self, node: str, problem: str) -> None:
        """Report a lost or failed connection. Each attempt to reconnect may fail: report a problem
        only once."""
        if "certificate has expired" in problem and node in self._known:  # OpenSSL's wording
            self._expired_at[node] = time.monotonic()
        problems = self._problems.setdefault(node, set())
        if len(self._problems) > NODES_MAX:
            del self._problems[next(iter(self._problems))]
        is_new = problem not in problems and len(problems) < PROBLEMS_MAX
        # Any worker or client can send a message to a node that does not exist.
        is_news = is_new and node in self._known
        if is_peer_refusal(problem):  # this node has proved its name, even if it is not known
            is_news = self._note_refusal(node, problem)
        if node in self.names or is_news:
            self._report(PeerDown(node, time.time(), problem, is_attempt=node not in self.names))
        problems.add(problem)
        if node in self.names:
            self.names.discard(node)
            self._notify(NodeLost(node))

    def _note_refusal(self, node: str, text: str) -> bool:
        """Remembers a refusal, and returns whether it differs from the last one of this node."""
        _, last_text = self._refusals.pop(node, (0.0, ""))
        self._refusals[node] = time.monotonic(), text
        if len(self._refusals) > NODES_MAX:
            del self._refusals[next(iter(self._refusals))]
        return text != last_text

    def _notify(self, message: Message) -> None:
        for pid in self._watchers:
            self._send(pid, message)
