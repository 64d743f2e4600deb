"""Callers deposit and transfer while shards, nodes and all nodes together are killed.

Of three nodes, one also freezes, or loses its folder.

OTP_KILL_SECONDS=90 makes it longer.
"""

from __future__ import annotations

import os
import random
import signal
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import pytest

import otp
from otp.testing import eventually
from tests.otp.durable.accounts import Ledger, NoMoney
from tests.otp.durable.nodes import WAIT_SECONDS, Nodes

SECONDS = float(os.environ.get("OTP_KILL_SECONDS", "10"))
CALLERS, SHARDS = 8, 4
KEYS = [f"key {number}" for number in range(int(2 * SECONDS) + 2)]
CALLS_BETWEEN_KILLS = 40
VICTIMS = ["shard", "shard", "node", "shard", "front", "records", "shard", "all"]
VICTIMS_OF_THREE = ["writer", "frozen", "folder"]


class Bank:
    """Half of the callers have request ids, and retry. The others give up after any error."""

    def __init__(self, nodes, names):
        self.nodes, self.names = nodes.start(names), names
        self.is_closing = threading.Event()
        self.deposits: dict[str, int] = {}
        self.outcomes: dict[str, str] = {}
        self.callers = []

    def work(self, caller):
        draw, number = random.Random(caller), 0
        while not self.is_closing.is_set():
            number += 1
            name, key, amount = f"{caller}-{number}", draw.choice(KEYS), draw.randint(1, 9)
            if draw.random() < 0.5:
                self.deposits[name] = amount
                call = ("deposit", name, amount)
            else:
                call = ("transfer", name, draw.choice(KEYS), 3 * amount)
            node = self.names[caller % len(self.names)]
            self.outcomes[name] = self.call(node, key, name if caller % 2 else None, *call)

    def call(self, node, key, request_id, method, *arguments):
        while True:
            try:
                getattr(self.nodes.ref(node, key, request_id=request_id), method)(*arguments)
            except NoMoney:
                return "refused"
            except KeyError, otp.ServerDown, otp.Disconnected, otp.NotRunning, otp.NoProcess:
                eventually(
                    lambda: self.nodes.running[node].get_state("accounts/front"),
                    within=WAIT_SECONDS,
                    ignoring=(otp.OtpError, KeyError),
                )
                if request_id is None:
                    return "unknown"
            else:
                return "answered"

    def kill(self, victim, draw):
        nodes, shard = self.nodes, draw.randrange(SHARDS)
        if victim in VICTIMS_OF_THREE:
            nodes.complete()  # the promise is for one loss at a time, so a refill must have ended
        name = nodes.writer(shard) if victim in ("writer", "frozen") else draw.choice(self.names)
        if victim == "node":  # only its first process: the others must follow
            os.kill(nodes.running[name].processes()[0].pid, signal.SIGKILL)
            nodes.start(name)
        elif victim == "all":
            nodes.kill(self.names)
            nodes.start(self.names)
        elif victim == "writer":
            nodes.kill(name)
            self.wait_for_calls()
            nodes.start(name)
        elif victim == "frozen":
            with nodes.frozen(name):
                nodes.writer(shard, self.names.replace(name, ""))
                self.wait_for_calls()
        elif victim == "folder":
            nodes.lose_folder(name)
            nodes.start(name)
        else:
            path = f"accounts/{shard if victim == 'shard' else victim}"
            kill = nodes.running[name].kill
            eventually(lambda: kill(path), within=WAIT_SECONDS, ignoring=(otp.OtpError,))

    def wait_for_calls(self):
        wanted = len(self.outcomes) + CALLS_BETWEEN_KILLS
        eventually(
            lambda: len(self.outcomes) >= wanted or any(one.done() for one in self.callers),
            within=WAIT_SECONDS,
        )

    def is_settled(self):
        states = (
            self.nodes.running[self.nodes.writer(n)].get_state(f"accounts/{n}")
            for n in range(SHARDS)
        )
        return not any(state["later"] for state in states)


@pytest.mark.long
@pytest.mark.parametrize("names", ["a", "abc"])
def test_each_answered_call_is_there_once(otp_start, folder, names):
    run = Bank(Nodes(otp_start, folder, names, Ledger, shards=SHARDS), names)
    victims = VICTIMS + (VICTIMS_OF_THREE if len(names) > 1 else [])
    draw, kills, deadline = random.Random(0), 0, time.monotonic() + SECONDS
    with ThreadPoolExecutor(CALLERS) as threads:
        run.callers = [threads.submit(run.work, caller) for caller in range(CALLERS)]
        try:
            while time.monotonic() < deadline or kills < len(victims):
                run.wait_for_calls()
                run.kill(victims[kills % len(victims)], draw)
                kills += 1
        finally:
            run.is_closing.set()
    for caller in run.callers:
        caller.result()
    for key in KEYS:
        run.nodes.ref("a", key).read()  # now each writer has read its whole log
    eventually(run.is_settled, within=2 * WAIT_SECONDS, ignoring=(otp.OtpError,))

    ledgers = [run.nodes.ref("a", key).read() for key in KEYS]
    saved = Counter(name for _, names in ledgers for name in names)
    assert set(saved.values()) == {1}
    for name, outcome in run.outcomes.items():
        assert saved[f"{name} sent"] == saved[f"{name} received"], name
        count = saved[name] + saved[f"{name} sent"]
        assert count == {"answered": 1, "refused": 0, "unknown": count}[outcome], name
    deposited = sum(amount for name, amount in run.deposits.items() if saved[name])
    assert sum(balance for balance, _ in ledgers) == deposited
    print(f"{kills} kills: {dict(Counter(run.outcomes.values()))}")
