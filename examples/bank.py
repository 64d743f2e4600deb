"""A bank whose accounts survive any crash.

    python examples/bank.py FOLDER              one node
    python examples/bank.py FOLDER --nodes 3    three nodes on this machine, each with a copy

Each account is a key of one durable child. Between deposits and transfers, the program kills the
shards, or whole nodes if there are three. No change is lost or applied twice. If you run it again
with the same folder, it continues from the saved balances.
"""

from __future__ import annotations

import argparse
import os
import secrets
import signal
import socket
import sys
import time
from contextlib import ExitStack
from pathlib import Path

import otp

SHARDS = 4


class Account(otp.Durable):
    balance: int = 0

    def deposit(self, amount: int) -> int:
        self.balance += amount
        return self.balance

    def withdraw(self, amount: int) -> int:
        if amount > self.balance:
            raise ValueError(f"{self.otp.key} has only {self.balance}")
        self.balance -= amount
        return self.balance

    def transfer(self, to: str, amount: int) -> None:
        self.withdraw(amount)
        # This call is saved together with the new balance, so the money cannot get lost.
        self.otp.later(Account, "accounts", key=to, retry=True).deposit(amount)

    def read(self) -> int:
        return self.balance


def start_alone(folder: Path) -> otp.StartedNode:
    accounts = otp.ChildSpec("accounts", Account, durable={"dir": folder, "shards": SHARDS})
    return otp.start(otp.Supervisor("bank", children=[accounts]))


def start_member(folder: Path, name: str, peers: dict[str, str]) -> otp.StartedNode:
    # Nodes on different machines need `tls`, and `etcd` instead of `records_file`.
    durable = {"dir": folder / name, "copies": 3, "records_file": folder / "records.sqlite"}
    tree = otp.Supervisor("bank", children=[otp.ChildSpec("accounts", Account, durable=durable)])
    authkey = str(folder / "authkey")
    return otp.start(tree, name=name, listen=peers[name], peers=peers, authkey_file=authkey)


def prepare_members(folder: Path) -> dict[str, str]:
    """Creates a shared secret for three nodes, and returns a free address for each."""
    folder.mkdir(parents=True, exist_ok=True)
    (folder / "authkey").touch(0o600)
    (folder / "authkey").write_text(secrets.token_hex(16))
    with ExitStack() as held:
        servers = {n: held.enter_context(socket.create_server(("127.0.0.1", 0))) for n in "abc"}
        return {name: f"127.0.0.1:{server.getsockname()[1]}" for name, server in servers.items()}


def main(folder: Path, count: int) -> None:
    with ExitStack() as running:
        peers = prepare_members(folder) if count == 3 else {}
        nodes = {name: running.enter_context(start_member(folder, name, peers)) for name in peers}
        node = nodes["a"] if nodes else running.enter_context(start_alone(folder))
        ann = node.ref(Account, "accounts", key="ann", timeout=30)
        bob = node.ref(Account, "accounts", key="bob", timeout=30)

        # The request id makes this run only once in 24 hours, however often you run the program.
        node.ref(Account, "accounts", key="bob", request_id="welcome", timeout=30).deposit(100)

        total = ann.read() + bob.read()
        for shard, victim in enumerate("bcbc"):
            if nodes:
                print(f"killing node {victim} on purpose", file=sys.stderr)
                os.kill(nodes[victim].processes()[0].pid, signal.SIGKILL)
            ann.deposit(5)
            ann.transfer("bob", 2)
            total += 5
            if nodes:
                nodes[victim] = running.enter_context(start_member(folder, victim, peers))
            else:
                node.kill(f"accounts/{shard}")
        deadline = time.monotonic() + 30
        while ann.read() + bob.read() < total and time.monotonic() < deadline:
            time.sleep(0.05)  # a transfer is still in flight
        try:
            ann.withdraw(1_000_000)
        except ValueError as error:
            print(f"refused: {error}")
        print(f"ann has {ann.read()}, bob has {bob.read()}")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description="A bank whose accounts survive any crash.")
    parser.add_argument("folder", type=Path)
    parser.add_argument("--nodes", type=int, choices=(1, 3), default=1)
    arguments = parser.parse_args()
    main(arguments.folder, arguments.nodes)
