"""Calls and requests during `otp deploy`, and the CPU time and memory that releases cost.

Two floors are the last commit without releases, so they need the history of git.
"""

from __future__ import annotations

import contextlib
import os
import resource
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from importlib.util import find_spec
from time import perf_counter, sleep
from typing import Final

import msgspec

import otp
from benchmarks.deploys import CALM_S, COMMAND_S_MAX, during, gunicorn
from benchmarks.releases.shop import ACTOR, POOL, Shop, Version, processes, running
from benchmarks.report import (
    Results,
    Row,
    at_most,
    at_most_times,
    medians_ms,
    not_installed,
    note,
    repeats,
    run,
    spreads_ms,
)
from benchmarks.support.cpu import seconds_with_children
from benchmarks.support.versions import packages
from tests.support.ports import ports_in_a_row

WITHOUT_RELEASES: Final = "b1a71326c998bac0809466510cb3a612378b5264"
TARGET_DEPLOYED_RATIO: Final = 1.3
TARGET_UNUSED_RATIO: Final = 1.05
TARGET_SLOWEST_RATIO: Final = 0.1
TARGET_MEMORY_MIB: Final = 25
DEPLOYS, DEPLOYS_QUICK = 20, 3
ROUNDS, ROUNDS_QUICK = 30, 10
KILLS: Final = 10  # in each round
SPARE_S: Final = 0.03  # after a restart, the next spare is ready by then
CALL_PAUSE_S: Final = 0.002
IMPORT_S: Final = 1.0

START: Final = """
import otp

otp.start(otp.Supervisor("root", [otp.ChildSpec("idle", start="signal:pause")])).close()
"""


class Calls(msgspec.Struct):
    """`slowest_ms` is the longest wait for an answer, including calls that had to be repeated."""

    sent: int = 0
    failed: int = 0
    slowest_ms: float = 0.0


@contextlib.contextmanager
def calling(shop: Shop, path: str) -> Iterator[Calls]:
    """Calls a child with the default timeout until the block ends. Reconnects after an error."""
    calls = Calls()
    ended = threading.Event()

    def call() -> None:
        began = perf_counter()
        while not ended.wait(CALL_PAUSE_S):
            try:
                with shop.connect() as node:
                    while not ended.is_set():
                        calls.sent += 1
                        node.call(path, Version())
                        calls.slowest_ms = max(calls.slowest_ms, (perf_counter() - began) * 1e3)
                        sleep(CALL_PAUSE_S)
                        began = perf_counter()
            except otp.OtpError:
                calls.failed += 1

    with ThreadPoolExecutor(1) as threads:
        caller = threads.submit(call)
        try:
            sleep(CALM_S)
            yield calls
            sleep(CALM_S)
        finally:
            ended.set()
        caller.result()


def load(quick: bool) -> Results:
    """Deploys an actor, a pool and gunicorn while all three are in use."""
    if find_spec("gunicorn") is None:
        not_installed("gunicorn")
        return {}, []
    deploys = repeats(DEPLOYS_QUICK) if quick else DEPLOYS
    port = ports_in_a_row(1)
    web = {
        "id": "web",
        "command": [*gunicorn(), "--bind", "fd://{socket}"],
        "socket": f"127.0.0.1:{port}",
        "ready": "notify",
        "cwd": "current",
    }
    with (
        running(ACTOR, POOL, web, has_link=True) as shop,
        calling(shop, "actor") as actor,
        calling(shop, "pool") as pool,
    ):
        requests = during(port, shop.deploy, deploys)
    sent = actor.sent + pool.sent + requests.sent
    failed = actor.failed + pool.failed + requests.lost
    row = at_most(f"{deploys} deploys: failed calls and requests, of {sent:,}", "", failed, 0)
    return {"actor": actor, "pool": pool, "web": requests}, [row]


def slowest(_quick: bool) -> Results:
    """The longest wait for a pool whose module is slow to import."""
    with running(POOL, import_s=IMPORT_S) as shop:
        with calling(shop, "pool") as deployed:
            shop.deploy()
        with calling(shop, "pool") as stopped:
            shop.command("stop")
            shop.command("run", "-d")
    question = "slowest call to a pool during a deploy; floor: `otp stop` and `otp run`"
    return {"deployed": deployed, "stopped": stopped}, [
        at_most_times(question, "ms", deployed.slowest_ms, stopped.slowest_ms, TARGET_SLOWEST_RATIO)
    ]


def memory(_quick: bool) -> Results:
    """The proportional share (PSS) of all processes of a node, around its first deploy."""
    with running(ACTOR, POOL) as shop, shop.connect() as node:

        def mebibytes() -> float:
            sleep(CALM_S)
            return float(sum(one.memory_full_info().pss for one in processes(node)) / 2**20)

        before = mebibytes()
        shop.deploy()
        added = mebibytes() - before
    row = at_most("memory that a deploy adds for a small app", "MiB", added, TARGET_MEMORY_MIB)
    return {"before_mib": before, "added_mib": added}, [row]


def against_earlier(question: str, ms: dict[str, float]) -> Row:
    if "earlier" not in ms:
        note(f"Skipped: a floor needs the commit {WITHOUT_RELEASES[:8]} in the history of git.")
        return Row(question, "ms", ms["today"])
    question += "; floor: otp without releases"
    return at_most_times(question, "ms", ms["today"], ms["earlier"], TARGET_UNUSED_RATIO)


def restart(quick: bool) -> Results:
    """The CPU time of all processes of a node for one crash. The nodes take turns."""
    kills = KILLS * (repeats(ROUNDS_QUICK) if quick else ROUNDS)
    with contextlib.ExitStack() as stack:
        shops = {name: stack.enter_context(running(ACTOR)) for name in ("today", "deployed")}
        shops["deployed"].deploy()
        nodes = {name: stack.enter_context(shop.connect()) for name, shop in shops.items()}

        def seconds_after(times: int) -> dict[str, float]:
            for node in [*nodes.values()] * times:
                with node.expect(otp.ChildStarted, "shop/actor"):
                    node.kill("actor")
                node.call("actor", Version())
                sleep(SPARE_S)
            return {one: sum(map(seconds_with_children, processes(nodes[one]))) for one in nodes}

        before = seconds_after(2)
        ms = {one: (used - before[one]) / kills * 1e3 for one, used in seconds_after(kills).items()}
    question = "CPU time of a crash restart after a deploy; floor: before it"
    return {"restart_cpu_ms": ms}, [
        at_most_times(question, "ms", ms["deployed"], ms["today"], TARGET_DEPLOYED_RATIO),
    ]


def start(quick: bool) -> Results:
    """The CPU time of a script that starts and stops a node, with all its processes."""
    times: dict[str, list[float]] = {}
    with packages(WITHOUT_RELEASES) as found:
        for _ in range(repeats(ROUNDS_QUICK) if quick else ROUNDS):
            for name, package in found.items():
                env = {**os.environ, "PYTHONPATH": str(package)}
                before = children_seconds()
                command = [sys.executable, "-P", "-c", START]
                subprocess.run(command, env=env, timeout=COMMAND_S_MAX, check=True)
                times.setdefault(name, []).append(children_seconds() - before)
    row = against_earlier("CPU time of `otp.start` without `release`", medians_ms(times))
    return {"start_cpu": spreads_ms(times)}, [row]


def children_seconds() -> float:
    used = resource.getrusage(resource.RUSAGE_CHILDREN)
    return used.ru_utime + used.ru_stime


PARTS: Final[dict[str, Callable[[bool], Results]]] = {
    "load": load,
    "restart": restart,
    "slowest": slowest,
    "start": start,
    "memory": memory,
}

if __name__ == "__main__":
    run("releases", __doc__, PARTS)
