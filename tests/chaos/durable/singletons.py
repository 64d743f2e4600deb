"""Calls the keys, and follows the singleton program and the job through the faults."""

import os
import random
import time
from contextlib import suppress
from functools import partial
from itertools import count

import otp
from tests.chaos.durable.singleton_history import count_moves, omissions, read_runs, violations
from tests.chaos.durable.testbed import WITNESS_DIR, wait_for
from tests.system.singletons.witness import Witness, read_starts

PAUSE_SECONDS = 0.2
CALL_SECONDS = 1
KEYS = 6
NEW_KEY_SECONDS = 10
"""One key in use is replaced this often, so that slots become empty and return to their homes."""


def node_of(key, server):
    """Calls a key through a server. Returns the name of the node that has answered."""
    with server.client() as client:
        return client.ref(Witness, "keys", key=key, timeout=CALL_SECONDS).node()


class Singletons:
    def __init__(self, servers):
        self.servers = servers
        self._numbers = count()

    def keep_calling(self, seed, is_over):
        """Also calls through sick machines, which tempts them to start a key of their own."""
        draw = random.Random(seed)
        while not is_over.wait(PAUSE_SECONDS):
            number = int(time.monotonic() / NEW_KEY_SECONDS) + draw.randrange(KEYS)
            with suppress(otp.OtpError):
                node_of(f"key-{number}", draw.choice(self.servers))

    def starts(self, label):
        return [start for start in read_starts(WITNESS_DIR) if start.label == label]

    def await_program(self, servers):
        """Returns the one of these servers on which the program runs."""
        return wait_for(
            lambda: next((server for server in servers if server.runs_program()), None),
            what=f"the program on one of {servers}",
        )

    def make_job_due(self):
        """Skips a minute. The first fault then interrupts a run, which no node may repeat."""
        for server in self.servers:
            server.advance_clock(60)
            # A recent jump would exempt the run from the check of due times.
            os.utime(server.home / "CLOCK", (0, 0), follow_symlinks=False)
        wait_for(partial(self.starts, "job"), what="a run of the job")

    def choose_holder(self, draw):
        """Returns the node of the program or, once that has moved, perhaps that of the job."""
        names = [self.await_program(self.servers).name]
        if count_moves(read_starts(WITNESS_DIR))["program"]:
            names += [start.node for start in self.starts("job")[-1:]]
        return draw.choice(names)

    def start_key_on(self, server):
        """Calls keys until one runs on this server, and returns that key."""

        def attempt():
            key = f"key-extra{next(self._numbers) % (4 * KEYS)}"
            return node_of(key, server) == server.name and key

        return wait_for(attempt, what=f"a key on {server}")

    def await_takeover(self, key, servers):
        """Waits until the program and a key run on these servers, and each reaches the key."""
        names = [server.name for server in servers]

        def answers(server):
            return node_of(key, server) in names

        for server in servers:
            wait_for(partial(answers, server), what=f"an answer of {key} through {server}")
        self.await_program(servers)

    def violations(self):
        return [*violations(read_starts(WITNESS_DIR), read_runs(WITNESS_DIR))]

    def check_history(self, *, minutes, must_move):
        """Returns a summary. Raises AssertionError."""
        runs = read_runs(WITNESS_DIR)
        starts = read_starts(WITNESS_DIR)
        found = [*self.violations(), *omissions(starts, runs, minutes=minutes, must_move=must_move)]
        assert not found, found
        moves = dict(count_moves(starts))
        return f"singletons: {len(starts)} starts, {len(runs)} runs of the job, moves: {moves}"
