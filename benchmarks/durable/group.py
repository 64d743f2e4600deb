"""Three nodes with three copies of the accounts, whose records are in etcd."""

from __future__ import annotations

import os
import secrets
import signal
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from multiprocessing.connection import wait
from pathlib import Path
from typing import Final

import otp
from benchmarks.durable.account import Account
from otp.copies.copy_requests import GetCopy
from otp.core.system.linux import open_pidfd
from otp.durable.rows import shard_of
from otp.testing import eventually
from tests.support.ports import free_ports

NAMES: Final = ("a", "b", "c")
SHARDS: Final = 4
KEY: Final = "ann"
"""The key whose writer is measured and killed."""
COMPLETE_S_MAX, EXIT_S_MAX = 20.0, 5.0


class Group:
    """The nodes, with the numbers 0, 1 and 2. `stack` stops them."""

    def __init__(
        self,
        folder: Path,
        endpoints: Sequence[str],
        stack: ExitStack,
        environ: Mapping[str, str] | None = None,
        actor: type[Account] = Account,
    ) -> None:
        self._environ, self._actor = environ, actor
        self._folder, self._endpoints, self._stack = folder, list(endpoints), stack
        ports = free_ports(len(NAMES))
        self._addresses = {n: f"127.0.0.1:{port}" for n, port in zip(NAMES, ports, strict=True)}
        self._authkey = folder / "authkey"
        self._authkey.touch(0o600)
        self._authkey.write_text(secrets.token_hex())
        self.nodes: dict[int, otp.StartedNode] = {}
        for number in range(len(NAMES)):
            self.start(number)

    def start(self, number: int) -> None:
        """Starts a node, with the folder that it had before."""
        name = NAMES[number]
        durable = {
            "dir": str(self._folder / name),
            "shards": SHARDS,
            "copies": len(NAMES),
            "etcd": {"endpoints": self._endpoints},
        }
        tree = otp.Supervisor(
            "bank", children=[otp.ChildSpec("accounts", self._actor, durable=durable)]
        )
        peers = {other: address for other, address in self._addresses.items() if other != name}
        listen, authkey = self._addresses[name], str(self._authkey)
        node = otp.start(
            tree, environ=self._environ, name=name, listen=listen, peers=peers, authkey_file=authkey
        )
        self.nodes[number] = self._stack.enter_context(node)

    def writer(self, within: float = COMPLETE_S_MAX) -> int:
        """Waits until all copies of all shards are complete. Returns the writer's node for KEY."""

        def writers() -> list[int]:
            found = [self._writer_of(shard) for shard in range(SHARDS)]
            return [] if -1 in found else found

        found = eventually(writers, within=within, ignoring=(otp.OtpError,))
        return found[shard_of(KEY, SHARDS)]

    def _writer_of(self, shard: int) -> int:
        """Returns the writer's node, or -1 unless all copies have the same log and epoch."""
        copies = [node.call(f"accounts/{shard}", GetCopy("")) for node in self.nodes.values()]
        if not all(copies) or len({(copy.epoch, copy.head) for copy in copies}) > 1:
            return -1
        phases = [copy.phase for copy in copies]
        return phases.index("serve") if sorted(phases) == ["serve", "voter", "voter"] else -1

    @contextmanager
    def killer(self, number: int) -> Iterator[Callable[[], None]]:
        """Yields a function that kills a node, and waits until its copy of KEY cannot answer."""
        node, path = self.nodes[number], f"/accounts/{shard_of(KEY, SHARDS)}"
        copy = open_pidfd(next(row.pid for row in node.processes() if row.path.endswith(path)))

        def kill() -> None:
            os.kill(node.pid, signal.SIGKILL)
            if not wait([copy], EXIT_S_MAX):
                raise RuntimeError(f"durable: {path} runs {EXIT_S_MAX:g} s after its node's end")

        try:
            yield kill
        finally:
            os.close(copy)
