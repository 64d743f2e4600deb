"""NATS JetStream with five replicas in memory, as a comparison for the elections.

It makes the same promise as an election: a message is acknowledged when a majority has it, another
replica takes over by itself, and a repeated message counts once. The client uses raw sockets, so
that it takes little CPU from the servers.
"""

from __future__ import annotations

import json
import shutil
import socket
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from itertools import count
from pathlib import Path
from time import monotonic, sleep
from typing import Any, Final

from benchmarks.support.socket_load import READ_BYTES, REPLY_S_MAX, repeat_requests

REPLICAS: Final = 5
VALUE: Final = b"x" * 180  # about the size of a command with a ballot
START_S_MAX: Final = 30.0
POLL_S: Final = 0.1
STREAM: Final = {
    "name": "ballots",
    "subjects": ["ballots"],
    "storage": "memory",
    "num_replicas": REPLICAS,
}
_CONNECT: Final = b'CONNECT {"verbose":false,"headers":true}\r\n'
_SERVER: Final = """
server_name: s{number}
listen: 127.0.0.1:{port}
jetstream {{ store_dir: "{folder}/{number}", max_mem: 2G, max_file: 1M }}
cluster {{ name: bench, listen: 127.0.0.1:{cluster_port}, routes: [{routes}] }}
"""


def installed() -> bool:
    """Whether this machine has a NATS server."""
    return shutil.which("nats-server") is not None


class Nats:
    """The port of the server that leads the stream."""

    def __init__(self, port: int) -> None:
        self._port = port
        self._ids = count()

    def load(self, connections: int, seconds: float) -> list[tuple[float, float]]:
        """Sends messages, one at a time on each connection.

        Returns the times of sending and of the acknowledgement, for each message.
        """
        inboxes = [b"inbox.%d" % next(self._ids) for _ in range(connections)]
        socks = {connect(self._port, inbox): inbox for inbox in inboxes}
        return repeat_requests(
            list(socks), lambda sock: self._send(sock, socks[sock]), _is_acknowledged, seconds
        )

    def _send(self, sock: socket.socket, inbox: bytes) -> float:
        header = b"NATS/1.0\r\nNats-Msg-Id: %016d\r\n\r\n" % next(self._ids)
        sizes = len(header), len(header) + len(VALUE)
        now = monotonic()
        sock.sendall(b"HPUB ballots %s %d %d\r\n%s%s\r\n" % (inbox, *sizes, header, VALUE))
        return now


def _is_acknowledged(sock: socket.socket, reply: bytes) -> bool:
    if b'"error"' in reply:
        raise RuntimeError(f"nats: unexpected reply {reply[:200]!r}")
    if reply.endswith(b"PING\r\n"):
        sock.sendall(b"PONG\r\n")
    return b'"seq"' in reply


def connect(port: int, inbox: bytes) -> socket.socket:
    """Returns a connection that has subscribed to its replies."""
    sock = socket.create_connection(("127.0.0.1", port), REPLY_S_MAX)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    while not sock.recv(READ_BYTES).endswith(b"\r\n"):  # INFO {..}
        pass
    sock.sendall(_CONNECT + b"SUB %s 1\r\n" % inbox)
    return sock


def ask(port: int, subject: str, request: dict[str, Any]) -> dict[str, Any]:
    """Returns the answer of the JetStream API, or {} if there is none yet."""
    body = json.dumps(request).encode()
    with connect(port, b"answers") as sock:
        sock.sendall(b"PUB %s answers %d\r\n%s\r\n" % (subject.encode(), len(body), body))
        received = b""
        with suppress(TimeoutError):
            while b"{" not in received or not received.endswith(b"}\r\n"):
                received += sock.recv(READ_BYTES)
                if b"503" in received.partition(b"{")[0]:
                    return {}
        answer = received[received.find(b"{") :]
    parsed: dict[str, Any] = json.loads(answer) if answer.startswith(b"{") else {}
    return {} if "error" in parsed else parsed


@contextmanager
def jetstream() -> Iterator[Nats]:
    """Starts the servers, without files on the disk, and ends them afterwards."""
    with tempfile.TemporaryDirectory(prefix="ballot-nats-") as folder:
        ports = _free_ports(2 * REPLICAS)
        listen, cluster = ports[:REPLICAS], ports[REPLICAS:]
        routes = ", ".join(f"nats://127.0.0.1:{port}" for port in cluster)
        servers: list[subprocess.Popen[bytes]] = []
        try:
            for number, (port, cluster_port) in enumerate(zip(listen, cluster, strict=True)):
                file = Path(folder, f"{number}.conf")
                values = {"number": number, "port": port, "cluster_port": cluster_port}
                file.write_text(_SERVER.format(**values, folder=folder, routes=routes))
                command = ["nats-server", "-c", str(file)]
                servers.append(subprocess.Popen(command, stderr=subprocess.DEVNULL))
            yield Nats(listen[_leader(listen[0])])
        finally:
            for server in servers:
                server.kill()
                server.wait()


def _leader(port: int) -> int:
    """Creates the stream, and returns the number of its leader when all replicas are current."""
    deadline = monotonic() + START_S_MAX
    while monotonic() < deadline:
        with suppress(OSError):
            ask(port, "$JS.API.STREAM.CREATE.ballots", STREAM)
            cluster = ask(port, "$JS.API.STREAM.INFO.ballots", {}).get("cluster", {})
            replicas = cluster.get("replicas", ())
            current = sum(replica.get("current", False) for replica in replicas)
            if cluster.get("leader") and current == REPLICAS - 1:
                return int(cluster["leader"].removeprefix("s"))
        sleep(POLL_S)
    raise RuntimeError(f"nats: no stream with {REPLICAS} replicas within {START_S_MAX:g} s")


def _free_ports(wanted: int) -> list[int]:
    socks = [socket.create_server(("127.0.0.1", 0)) for _ in range(wanted)]
    ports = [sock.getsockname()[1] for sock in socks]
    for sock in socks:
        sock.close()
    return ports
