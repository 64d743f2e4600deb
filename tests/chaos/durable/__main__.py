"""Makes one of three machines with durable actors and singletons sick, again and again.

It checks that calls are answered, that the status tells the truth, that everything heals, and
finally the whole history. Then a fourth machine joins. Needs root.
"""

import argparse
import os
import random
import shutil
import signal
import statistics
import sys
import threading
import time
import traceback
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import count
from pathlib import Path

import otp
from otp.copies.copy_requests import GetCopy
from otp.durable.rows import shard_of
from otp.telemetry.durable_health import GetHealth
from tests.chaos import gateway, links
from tests.chaos.durable.bank import Account
from tests.chaos.durable.faults import FAULTS, LASTING, LOSSES, OF_HOLDERS, let_callers_work
from tests.chaos.durable.history import Call, violations
from tests.chaos.durable.singletons import Singletons
from tests.chaos.durable.testbed import WITNESS_DIR, block, three_servers, type_in, wait_for
from tests.chaos.machines import DISKS, EXIT_FAILED
from tests.support.mistakes import MistakesFile

SHARDS = 4
CALLERS = 6
PAUSE_SECONDS = 0.1
CALLS_PER_KEYS = 400
"""After this many calls, the callers move on to new keys, so that states stay small."""
ANSWER_SECONDS_MAX, ANSWER_ROUND_TRIPS_MAX = 45, 20
"""During a fault, all shards must answer within the sum of these."""
LEASE_SECONDS = 8
"""Shorter than the default, so that more faults fit into a run."""


class Run:
    def __init__(self, seed, conditions):
        self.draw = random.Random(seed)
        gateway.start()
        self.servers, self.spare, self.links = three_servers(LEASE_SECONDS, conditions)
        self.answer_seconds = ANSWER_SECONDS_MAX
        if conditions is not None:
            self.answer_seconds += conditions.seconds(ANSWER_ROUND_TRIPS_MAX)
        self.singletons = Singletons(self.servers)
        self.calls = []
        self.delays = defaultdict(list)
        self.is_over = threading.Event()
        self._numbers = count()

    # ------------------------------------------------------------ callers

    def call(self, servers, key, *, to="", reads=False, timeout=2):
        """Repeats a call on one server after the other, until it is answered."""
        name = "" if reads else str(next(self._numbers))
        turns = count()

        def attempt():
            with servers[next(turns) % len(servers)].client() as client:
                one = client.ref(
                    Account, "accounts", key=key, timeout=timeout, request_id=name or None
                )
                return [one.read() if reads else one.write(name, to)]

        began = time.monotonic()
        (length,) = wait_for(attempt, what=f"an answer for {key} on {servers}")
        self.calls.append(Call(key, name, to, began, time.monotonic(), length))

    def keep_calling(self, seed):
        draw = random.Random(seed)
        while not self.is_over.wait(PAUSE_SECONDS):
            key, other = (
                f"{len(self.calls) // CALLS_PER_KEYS}{k}" for k in draw.sample("klmnopqr", 2)
            )
            options = draw.choice(({}, {"to": other}, {"reads": True}))
            self.call(draw.sample(self.servers, 3), key, **options)

    def change_all_shards(self, servers):
        """Returns the seconds until each shard has answered on each of these servers."""
        began = time.monotonic()
        keys = {shard_of(key := f"{began} {n}", SHARDS): key for n in range(99)}
        with ThreadPoolExecutor(SHARDS * len(servers)) as threads:
            call = partial(threads.submit, self.call, timeout=self.answer_seconds)
            for one in [call([server], key) for server in servers for key in keys.values()]:
                one.result()
        return time.monotonic() - began

    # ------------------------------------------------------------ faults

    def ask(self, process, request):
        with self.servers[0].client() as client:
            return client.call(f"accounts/{process}", request, timeout=self.answer_seconds)

    def writers(self):
        return [shard.writer for shard in self.ask("front", GetHealth()).shards]

    def await_health(self):
        def is_well():
            for server in self.servers:
                if complaints := server.complaints():
                    raise otp.OtpError(f"{server}: {complaints}")
            return True

        wait_for(is_well, what="a status without complaints")
        self.singletons.await_program(self.servers)

    def suffer(self, kind):
        if kind in LOSSES or kind in OF_HOLDERS:
            name = self.singletons.choose_holder(self.draw)
        else:
            name = wait_for(lambda: self.draw.choice(self.writers()))
        (victim,) = (one for one in self.servers if one.name == name)
        others = self.draw.sample([one for one in self.servers if one is not victim], 2)
        key = self.singletons.start_key_on(victim)
        print(f"{time.strftime('%X')} {kind} on {victim}", flush=True)
        with FAULTS[kind](victim, others, self.draw):
            can_answer = kind.endswith(("link", "disk", "jump", "firewall"))
            seconds = self.change_all_shards(self.servers if can_answer else others)
            assert seconds < self.answer_seconds, f"no answer for {seconds:.0f} s"
            self.delays[kind].append(seconds)
            for server in others if kind in LASTING else ():
                complaints = wait_for(server.complaints, what=f"a complaint on {server}")
                print(f"    {seconds:.1f} s; {server}: {complaints[0][:200]}", flush=True)
            if kind in LOSSES:
                self.singletons.await_takeover(key, others)
        self.await_health()
        self.singletons.await_takeover(key, self.servers)

    def draw_faults(self, chosen):
        """Yields kinds of faults for ever. Unless the user has chosen, a firewall comes by time."""
        kinds = chosen or [kind for kind in FAULTS if kind != "firewall"]
        firewall_at = time.monotonic()
        while True:
            # A freeze comes first, so that even the shortest run depends on the kernel's kill.
            shuffled = self.draw.sample(kinds, len(kinds))
            for kind in sorted(shuffled, key=lambda kind: kind != "freeze"):
                yield kind
                if not chosen and time.monotonic() > firewall_at + gateway.FIREWALL_EVERY_SECONDS:
                    yield "firewall"
                    firewall_at = time.monotonic()

    def suffer_until(self, chosen, end):
        for kind in self.draw_faults(chosen):
            self.suffer(kind)
            found = self.singletons.violations()
            assert not found, found
            if time.monotonic() >= end:
                return

    def stay_calm_until(self, end):
        def epochs():
            return [self.ask(shard, GetCopy("")).epoch for shard in range(SHARDS)]

        wait_for(lambda: len({*self.writers()} - {None}) == len(self.servers))
        for _ in range(5):  # writers move to their places after the start
            let_callers_work()
        before = epochs()
        starts = self.singletons.starts("program")
        self.is_over.wait(end - time.monotonic())
        assert epochs() == before, f"false failovers: the epochs {before} became {epochs()}"
        assert self.singletons.starts("program") == starts, "the program has started again"

    def add_a_node(self):
        type_in(DISKS, block("--node d"))
        new = self.spare
        new.clock_error = self.servers[0].clock_error
        new.install(with_etcd=False)
        new.switch_on()
        wait_for(lambda: any("d" in one.complete for one in self.ask("front", GetHealth()).shards))
        self.change_all_shards([new])
        self.singletons.await_takeover(self.singletons.start_key_on(new), [*self.servers, new])

    # ------------------------------------------------------------ the end

    def logs(self):
        with self.servers[0].client() as client:
            return {key: one.log for key, one in client.states(Account, "accounts")}

    def check_history(self):
        def is_right():
            if found := list(violations(self.calls, self.logs())):
                raise otp.OtpError("; ".join(found[:5]))
            return True

        wait_for(is_right, what="a right history, once the last transfers have arrived")
        logs = wait_for(self.logs)
        logs[min(logs)].pop()
        assert any(violations(self.calls, logs)), "a planted loss was not noticed"


def find_overlap(options, conditions):
    """Tests the check itself: without the kernel's kill, a frozen machine keeps its processes."""
    os.environ["WITHOUT_KILL"] = "1"  # for site/sitecustomize.py
    run = Run(options.seed, conditions)
    run.await_health()
    run.suffer("freeze")
    overlaps = [text for text in run.singletons.violations() if text.startswith("overlap")]
    assert overlaps, "the check found no overlap, although the kernel's kill was disabled"
    print(*overlaps, "found, as expected without the kernel's kill; passed", sep="\n", flush=True)


def run_all(options, conditions):
    print(f"seed {options.seed}", flush=True)
    run = Run(options.seed, conditions)
    run.await_health()
    threads = ThreadPoolExecutor(CALLERS + 2)
    callers = [threads.submit(run.keep_calling, options.seed + n) for n in range(CALLERS)]
    callers.append(threads.submit(run.singletons.keep_calling, options.seed, run.is_over))
    end = time.monotonic() + 60 * options.minutes
    run.singletons.make_job_due()
    if options.calm:
        run.stay_calm_until(end)
    else:
        callers.append(threads.submit(gateway.keep_restarting, options.seed, run.is_over))
        run.suffer_until(options.fault, end)
    run.add_a_node()
    run.is_over.set()
    for caller in callers:
        caller.result()
    run.check_history()
    if run.links is not None:
        print(f"links: {conditions}; the measured round trip is {run.links.check():.1f} ms")
    must_move = any(kind in LOSSES for kind in run.delays)
    print(run.singletons.check_history(minutes=options.minutes, must_move=must_move))
    for kind, delays in sorted(run.delays.items()):
        times = f"median {statistics.median(delays):.1f} s, at most {max(delays):.1f} s"
        print(f"{len(delays)} x {kind}: all shards answered after {times}")
    print(f"{len(run.calls):,} calls; passed", flush=True)


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.chaos.durable", description=__doc__)
    parser.add_argument("--minutes", type=float, default=1.0, help="how long faults begin")
    parser.add_argument("--seed", type=int, default=random.randrange(1_000_000))
    parser.add_argument("--fault", action="append", choices=FAULTS, help="only these kinds")
    parser.add_argument("--calm", action="store_true", help="no faults, and so no failover")
    about = "disable the kernel's kill, freeze a machine, and pass only if an overlap is found"
    parser.add_argument("--without-kill", action="store_true", help=about)
    parser.add_argument("--logs", type=Path, metavar="DIR", help="copy the logs of all machines")
    links.add_flags(parser)
    options = parser.parse_args()
    conditions = links.conditions_of(parser, options)
    links.enter_or_skip("tests.chaos.durable", conditions, cc="gcc", etcdctl="etcd-client")
    signal.signal(signal.SIGTERM, lambda *_: os._exit(EXIT_FAILED))
    code = EXIT_FAILED
    try:
        if options.without_kill:
            find_overlap(options, conditions)
        else:
            run_all(options, conditions)
        code = 0
    except Exception:
        traceback.print_exc()
    finally:
        if options.logs is not None:
            options.logs.mkdir(parents=True, exist_ok=True)
            for log in (
                *DISKS.glob("*.log"),
                *WITNESS_DIR.glob("starts"),
                *WITNESS_DIR.glob("runs"),
            ):
                shutil.copy(log, options.logs)
            for log in DISKS.glob("*/etcd.log"):
                shutil.copy(log, options.logs / f"{log.parent.name}-etcd.log")
        sys.stderr.flush()
        os._exit(code)  # a caller may still wait for an answer


if __name__ == "__main__":
    with MistakesFile():
        main()
