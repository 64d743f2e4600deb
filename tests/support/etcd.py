"""etcd on this machine, for tests and benchmarks: one or more members, which can be killed."""

from __future__ import annotations

import re
import shutil
import signal
import urllib.request
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import psutil

import otp
from otp.testing import eventually
from tests.support.ports import ports_in_a_row

WITHOUT_ETCD = "needs the program `etcd`: apt-get install etcd-server"
START_SECONDS_MAX = 60


def installed() -> bool:
    """Whether this machine has etcd."""
    return shutil.which("etcd") is not None


class EtcdMembers:
    """Running members, with the numbers 0, 1, .."""

    def __init__(self, node: otp.StartedNode, endpoints: tuple[str, ...]) -> None:
        self._node = node
        self.endpoints = endpoints

    def kill(self, member: int | None = None) -> None:
        """Kills a member, or all, with SIGKILL. They keep their data."""
        self._node.terminate_child(*_place(member))

    def start(self, member: int | None = None) -> None:
        """Starts a killed member again, or all, and waits until it can serve."""
        self._node.restart_child(*_place(member))

    def freeze(self, member: int) -> None:
        """Stops a member with SIGSTOP, until `thaw`."""
        process = psutil.Process(self._node.kill(f"members/{member}", signal=signal.SIGSTOP))
        eventually(lambda: process.status() == psutil.STATUS_STOPPED)

    def thaw(self, member: int) -> None:
        """Continues a frozen member."""
        self._node.kill(f"members/{member}", signal=signal.SIGCONT)

    def requests(self) -> int:
        """Number of requests that all members got through the API, without those of each other."""
        count = re.compile(r"^grpc_server_started_total\{.*\} (\d+)$", re.MULTILINE)
        metrics = (urllib.request.urlopen(f"{url}/metrics").read() for url in self.endpoints)
        return sum(int(number) for text in metrics for number in count.findall(text.decode()))


def _place(member: int | None) -> tuple[str, str]:
    """Returns a supervisor and the id of its child."""
    return ("/", "members") if member is None else ("members", str(member))


@contextmanager
def etcd_members(
    folder: Path,
    count: int = 1,
    *,
    certificates: Path | None = None,
    options: Sequence[str] = (),
    first_port: int = 0,
    wrapper: Sequence[str] = (),
) -> Iterator[EtcdMembers]:
    """Starts members on 127.0.0.1, with their data in `folder`. All are killed at the end.

    With `certificates`, a folder with ca.pem, etcd.pem and etcd.key, clients need a certificate.
    `options` are further ones of etcd. From `first_port` on, the first ports are those for clients.
    `wrapper` is a command that runs each member.
    """
    first = first_port or ports_in_a_row(2 * count)
    scheme = "https" if certificates else "http"
    clients = [f"{scheme}://127.0.0.1:{first + i}" for i in range(count)]
    peers = [f"http://127.0.0.1:{first + count + i}" for i in range(count)]
    tls: list[str] = []
    if certificates is not None:
        ca, cert, key = (str(certificates / name) for name in ("ca.pem", "etcd.pem", "etcd.key"))
        tls = [
            "--client-cert-auth",
            "--trusted-ca-file",
            ca,
            "--cert-file",
            cert,
            "--key-file",
            key,
        ]
    cluster = ",".join(f"{number}={url}" for number, url in enumerate(peers))
    children = [
        otp.ChildSpec(
            str(number),
            command=[
                *wrapper,
                *("etcd", "--name", str(number), "--data-dir", str(folder / str(number))),
                *("--listen-client-urls", client, "--advertise-client-urls", client),
                *("--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer),
                *("--initial-cluster", cluster, "--pre-vote", *tls),
                *("--logger", "zap", "--log-level", "error", *options),
            ],
            ready=otp.Ready(notify=True, timeout=START_SECONDS_MAX),
            shutdown="brutal_kill",
        )
        for number, (client, peer) in enumerate(zip(clients, peers, strict=True))
    ]
    # Members wait for each other at their first start, so they start in parallel.
    members = otp.Supervisor("members", parallel=True, children=children)
    with otp.start(otp.Supervisor("etcd", children=[members]), log="none") as node:
        yield EtcdMembers(node, tuple(clients))
