"""`python -m tests.chaos --nodes N --minutes M --seed S`: breaks a cluster of machines under load.

Each node is a machine of its own, made of Linux namespaces. This needs root.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import random
import signal
import sys
import time
import traceback
from collections import Counter
from pathlib import Path

import msgspec

from ballot.client import Elections
from tests.chaos import gateway, links
from tests.chaos.audit import Findings, audit_election
from tests.chaos.faults import Faults
from tests.chaos.load import ELECTIONS, REQUESTS_PER_SECOND, Gap, Voters
from tests.chaos.machines import EXIT_FAILED, NICE, copy_logs
from tests.chaos.restarts import SILENCE_ROUND_TRIPS_MAX, SILENCE_SECONDS_MAX, Restarts
from tests.chaos.sleepers import EARLY, SLEEPERS, VOTING_SECONDS, Sleeper
from tests.chaos.testbed import TOKEN, Testbed, socket_dir
from tests.chaos.timeline import Seen, examine, examine_once, explain, measure_pauses, watch
from tests.chaos.wire import Conditions
from tests.support.mistakes import MistakesFile

COMMANDS_PER_SECOND_MIN = 10
"""For each election. With less load, the run is void."""


class Report(msgspec.Struct, frozen=True):
    """The result of a run. It has passed without `problems`."""

    seed: int
    nodes: int
    seconds: float
    faults: dict[str, int]
    omitted: dict[str, int]
    """Faults that others made impossible."""
    commands: int
    commands_per_second: float
    retries: int
    sleeps: int
    """How often an election was seen to fall asleep, until the last fault."""
    acknowledged_not_logged: int
    duplicates: int
    longest_unavailable: float
    unavailable_election: str
    unavailable_because: list[str]
    """What happened to its copies, to their machines and to the record store in this time."""
    problems: list[str]

    def __str__(self) -> str:
        lines = [
            f"{self.seconds:.0f} s on {self.nodes} nodes, seed {self.seed}",
            f"faults: {_list(self.faults)}",
            f"omitted, since others were in the way: {_list(self.omitted)}",
            f"commands: {self.commands:,} ({self.commands_per_second:.0f}/s), "
            f"retries: {self.retries:,}",
            f"finished elections fell asleep {self.sleeps} times",
            f"acknowledged, but not in the log: {self.acknowledged_not_logged}",
            f"in the log twice: {self.duplicates}",
            f"longest time without an answer: {self.longest_unavailable:.1f} s, "
            f"{self.unavailable_election}:",
            *(f"    {line}" for line in self.unavailable_because),
            *(f"PROBLEM: {problem}" for problem in self.problems),
            "FAILED" if self.problems else "passed",
        ]
        return "\n".join(lines)


def _list(counts: dict[str, int]) -> str:
    return ", ".join(f"{count} x {kind}" for kind, count in sorted(counts.items())) or "none"


async def run(options: argparse.Namespace, conditions: Conditions | None, seed: int) -> Report:
    """Starts a cluster, breaks it as the options say, and audits it."""
    nodes = options.nodes
    elections = options.elections
    seconds = options.minutes * 60
    testbed = Testbed(nodes, conditions, options.earlier)
    draw = random.Random(seed)
    gateway.start()
    say(f"starting {nodes} nodes")
    await asyncio.to_thread(testbed.start)
    say("all nodes are connected; creating elections")
    # Each half of the nodes has one client, so that a repeated command reaches another node.
    names = draw.sample([*testbed.nodes], len(testbed.nodes))
    halves = [Elections([*map(socket_dir, names[i::2])], token=TOKEN) for i in (0, 1)]
    voters = [
        Voters(f"chaos/{n}", halves[n % 2], halves[(n + 1) % 2], random.Random(seed + n))
        for n in range(elections)
    ]
    sleepers = [Sleeper(n, halves[n % 2], halves[(n + 1) % 2], seed) for n in range(SLEEPERS)]
    await asyncio.gather(*(each.voters.open() for each in sleepers))
    await asyncio.gather(*(each.finish(min(VOTING_SECONDS)) for each in sleepers[:EARLY]))
    await asyncio.gather(*(each.open() for each in voters))
    await asyncio.gather(*(each.asleep(testbed) for each in sleepers[:EARLY]))
    say(f"{elections} elections are open; breaking the cluster for {seconds:.0f} s")
    faults = Restarts(testbed) if options.rolling else Faults(testbed, seed)
    end = asyncio.Event()
    load = asyncio.gather(
        *(each.run(end, REQUESTS_PER_SECOND) for each in voters),
        *(each.run(end, seconds) for each in sleepers),
    )
    began, seen = time.monotonic(), list[Seen]()
    watching = asyncio.gather(
        measure_pauses(end), watch(testbed, seen, end), examine(testbed, voters, seen, end)
    )
    await faults.run(seconds)
    end.set()
    paused, *_ = await watching
    say(f"this program itself has paused for {paused:.1f} s at most")
    duration = time.monotonic() - began
    say("all faults have ended; waiting for the cluster to settle")
    problems: list[str] = []
    findings: list[Findings] = []
    try:
        async with asyncio.timeout(testbed.settle_seconds):
            await load
        records = await asyncio.to_thread(testbed.settle)
        say("the cluster has settled; reading the logs of all copies")
        for each in voters:
            clients = {node: testbed.clients[node] for node in records[each.key].members}
            findings.append(await audit_election(each.key, clients, each.answered))
        findings += await asyncio.gather(*(each.audit(testbed) for each in sleepers))
    except TimeoutError as error:
        waiting = [each for each in voters if each.pending]
        await examine_once(testbed, waiting, seen)
        for each in waiting:
            each.end_gap()

        silent = [f"{each.key} ({each.pending} requests)" for each in waiting]
        text = str(error) or "no answer from a finished election"
        problems.append(f"no answer from {', '.join(silent)}" if silent else text)

    if testbed.links is not None:
        say(f"links: {conditions}; the measured round trip is {testbed.links.check():.1f} ms")
    if isinstance(faults, Restarts):
        problems += faults.problems
        limit = SILENCE_SECONDS_MAX + testbed.conditions.seconds(SILENCE_ROUND_TRIPS_MAX)
        # This version cannot answer for the hand-overs of an earlier one.
        if options.earlier is None and any(each.longest.seconds > limit for each in voters):
            problems.append(f"a restart has silenced an election for more than {limit:.1f} s")
    return report(seed, nodes, duration, faults, seen, voters, halves, findings, problems)


def report(
    seed: int,
    nodes: int,
    seconds: float,
    faults: Faults | Restarts,
    seen: list[Seen],
    voters: list[Voters],
    clients: list[Elections],
    findings: list[Findings],
    problems: list[str],
) -> Report:
    """Summarises a run."""
    commands = sum(each.commands for each in voters)
    rate = commands / seconds
    if rate < (needed := COMMANDS_PER_SECOND_MIN * len(voters)):
        problems.append(f"void: only {rate:.0f} commands/s, {needed} are needed")
    lost = sum(each.lost for each in findings)
    duplicates = sum(each.duplicated for each in findings)
    if lost or duplicates:
        problems.append(f"{lost} ballots were lost, {duplicates} are there twice")
    gap: Gap = max((each.longest for each in voters), key=lambda gap: gap.seconds)
    return Report(
        seed=seed,
        nodes=nodes,
        seconds=round(seconds, 1),
        faults=Counter(fault.kind for fault in faults.happened),
        omitted=faults.omitted,
        commands=commands,
        commands_per_second=round(rate, 1),
        retries=sum(client.retries for client in clients),
        sleeps=len({(each.key, each.record.asleep) for each in seen if each.record.asleep}),
        acknowledged_not_logged=lost,
        duplicates=duplicates,
        longest_unavailable=round(gap.seconds, 2),
        unavailable_election=gap.key,
        unavailable_because=explain(gap, faults.happened, seen),
        problems=[*problems, *(fault for each in findings for fault in each.faults)],
    )


def say(text: str) -> None:
    """Prints progress, apart from the report."""
    print(text, file=sys.stderr, flush=True)


def checkout(text: str) -> Path:
    """Reads the value of `--earlier`. Nodes would silently run today's code for a wrong folder."""
    folder = Path(text).resolve()
    if not all((folder / package / "__init__.py").is_file() for package in ("otp", "ballot")):
        raise argparse.ArgumentTypeError(f"{folder} does not contain the packages otp and ballot")
    return folder


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.chaos", description=__doc__)
    parser.add_argument("--nodes", type=int, default=8, help="8 to 32 (default 8)")
    parser.add_argument("--elections", type=int, default=ELECTIONS, help="under load")
    parser.add_argument("--minutes", type=float, default=1.0, help="how long faults happen")
    parser.add_argument("--seed", type=int, help="of the faults (default: a random one)")
    parser.add_argument("--json", action="store_true", help="print one line of JSON")
    parser.add_argument("--logs", type=Path, metavar="DIR", help="copy the logs of all machines")
    about = "no faults: drain and restart one node after the other, each at least once"
    parser.add_argument("--rolling", action="store_true", help=about)
    about = "half of the nodes run the version in this checkout, until --rolling upgrades them"
    parser.add_argument("--earlier", type=checkout, metavar="DIR", help=about)
    links.add_flags(parser)
    options = parser.parse_args()
    conditions = links.conditions_of(parser, options)
    links.enter_or_skip("tests.chaos", conditions)
    os.nice(-NICE)
    asyncio.run(run_and_exit(options, conditions))
    return 0


async def run_and_exit(options: argparse.Namespace, conditions: Conditions | None) -> None:
    """Prints the report and exits at once: a thread may still wait for a node without an answer."""
    seed = random.randrange(1_000_000) if options.seed is None else options.seed

    def exit_with_logs(code: int) -> None:
        try:
            if options.logs is not None:
                copy_logs(options.logs)
        finally:
            os._exit(code)

    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, exit_with_logs, EXIT_FAILED)
    code = EXIT_FAILED
    try:
        result = await run(options, conditions, seed)
        print(msgspec.json.encode(result).decode() if options.json else result, flush=True)
        code = EXIT_FAILED if result.problems else 0
    except Exception:
        traceback.print_exc()
    finally:
        exit_with_logs(code)


if __name__ == "__main__":
    with MistakesFile():
        sys.exit(main())
