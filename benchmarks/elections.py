"""Ballots per second and the time of a single one: on disk, beside NATS, and without the journal.

The part `disk` compares the default, in which each copy waits for the disk, with copies in RAM. The
others ask for copies in RAM. So does NATS JetStream: it has five replicas in memory, and then makes
the same promise as an election. Its rows need `nats-server`. All measurements of a row alternate,
and each row is a ratio of medians.
"""

from __future__ import annotations

import os
import sys
from contextlib import ExitStack
from itertools import product
from typing import Final

from ballot.cluster.node import ClusterError
from benchmarks.durable.single import on_disk
from benchmarks.report import (
    Results,
    Row,
    at_least_times,
    at_most_times,
    not_installed,
    percentile,
    run,
)
from benchmarks.support import nats
from benchmarks.support.clusters import INFLIGHT, Bench, new_cluster, per_second

PAIRS, PAIRS_QUICK = 5, 1
JOURNAL_PAIRS: Final = 9  # the difference is small
SECONDS, SECONDS_QUICK = 2.0, 0.5
NATS_TIME_MAX, NATS_RATE_MIN = 2.2, 1.8
"""Beyond these ratios, elections have become slower. NATS is ahead for a single ballot."""

Times = dict[str, list[float]]


def compare_journal(pairs: int, seconds: float) -> dict[str, list[float]]:
    """Commands per second with the journal (`on`) and without it (`off`), in turn."""
    results: dict[str, list[float]] = {"on": [], "off": []}
    with ExitStack() as stack:
        benches = {}
        for name in results:
            os.environ["BALLOT_JOURNAL"] = name
            benches[name] = Bench(stack.enter_context(new_cluster()))
        del os.environ["BALLOT_JOURNAL"]
        for bench in benches.values():
            bench.load(INFLIGHT, seconds)  # the first commands after a start are slow
        for pair in range(pairs):
            for name in sorted(benches, reverse=bool(pair % 2)):
                times = benches[name].load(INFLIGHT, seconds)
                results[name].append(per_second(times))
    return results


def measure_nats(quick: bool) -> Results:
    """Elections and NATS in turn. The clients of the elections know all nodes, as others do."""
    if not nats.installed():
        not_installed("NATS")
        return {}, []
    pairs, seconds = _pairs_and_seconds(quick)
    rates: Times = {}
    with new_cluster() as cluster, nats.jetstream() as (jetstream, _):
        bench = Bench(cluster)
        bench.load(INFLIGHT, seconds, all_nodes=True)  # the first commands after a start are slow
        jetstream.load(INFLIGHT, seconds)
        for _ in range(pairs):
            for inflight in (1, INFLIGHT):
                elections = bench.load(inflight, seconds, all_nodes=True)
                rates.setdefault(f"election_{inflight}", []).append(per_second(elections))
                peer = jetstream.load(inflight, seconds)
                rates.setdefault(f"nats_{inflight}", []).append(per_second(peer))
    medians = {name: percentile(values, 0.5) for name, values in rates.items()}
    one, peer_one = (1e3 / medians[f"{name}_1"] for name in ("election", "nats"))
    many, peer_many = (medians[f"{name}_{INFLIGHT}"] for name in ("election", "nats"))
    return {"nats_commands_s": rates}, [
        at_most_times("election: one in flight; floor: NATS", "ms", one, peer_one, NATS_TIME_MAX),
        at_least_times(
            f"election: {INFLIGHT} in flight; floor: NATS", "/s", many, peer_many, NATS_RATE_MIN
        ),
    ]


def measure_disk(quick: bool) -> Results:
    """Elections with their copies on the disk and in RAM, in turn."""
    pairs, seconds = _pairs_and_seconds(quick)
    rates: Times = {}
    with (
        on_disk() as folder,
        new_cluster(kept_dir=folder / "cluster", data_dir=None) as default,
        new_cluster() as in_ram,
    ):
        benches = {"disk": Bench(default), "ram": Bench(in_ram)}
        for bench in benches.values():
            bench.load(INFLIGHT, seconds, all_nodes=True)  # the first commands are slow
        for _, inflight, name in product(range(pairs), (1, INFLIGHT), benches):
            times = benches[name].load(inflight, seconds, all_nodes=True)
            rates.setdefault(f"{name}_{inflight}", []).append(per_second(times))
    medians = {name: percentile(values, 0.5) for name, values in rates.items()}
    one, many = ([medians[f"{name}_{n}"] for name in benches] for n in (1, INFLIGHT))
    title = "election on disk: {} in flight; floor: in RAM"
    return {"disk_commands_s": rates}, [
        Row(title.format("one"), "ms", 1e3 / one[0], 1e3 / one[1]),
        Row(title.format(INFLIGHT), "/s", many[0], many[1]),
    ]


def measure_journal(quick: bool) -> Results:
    """Elections with the journal and without it."""
    pairs, seconds = _pairs_and_seconds(quick)
    rates = compare_journal(pairs if quick else JOURNAL_PAIRS, seconds)
    with_it, without = (percentile(rates[name], 0.5) for name in ("on", "off"))
    title = "election: commands with the journal; floor: without"
    return {"journal_commands_s": rates}, [at_least_times(title, "/s", with_it, without, 0.95)]


PARTS: Final = {"disk": measure_disk, "nats": measure_nats, "journal": measure_journal}


def _pairs_and_seconds(quick: bool) -> tuple[int, float]:
    return (PAIRS_QUICK, SECONDS_QUICK) if quick else (PAIRS, SECONDS)


def main() -> None:
    """Measure and print."""
    try:
        run("elections", __doc__, PARTS)
    except ClusterError as error:
        sys.exit(f"elections: {error}")


if __name__ == "__main__":
    main()
