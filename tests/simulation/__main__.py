"""`python -m tests.simulation --seeds N [--seed S] [--trace]`: runs seeds, or traces one.

Each seed draws the number of copies, whether they trim their logs, the distance between the data
centres, and whether faults last. Elections have `--copies 5 --no-trim`. With `--user shards`, the
log is a shard of durable actors, which trims unless it is told not to. With `--user sleepers`, it
is an election that sleeps and wakes. With `--user jobs`, it is a shard whose keys defer jobs.
"""

from __future__ import annotations

import argparse
import gc
import sys
from collections.abc import Callable

from tests.simulation import job_world, runs, shard_runs, sleep_runs
from tests.simulation.world import CHANGING

USERS: dict[str, Callable[..., runs.Result]] = {
    "elections": runs.run,
    "shards": shard_runs.run,
    "sleepers": sleep_runs.run,
    "jobs": job_world.run,
}


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.simulation", description=__doc__)
    parser.add_argument("--seeds", type=int, default=1, help="how many seeds to run")
    parser.add_argument("--seed", type=int, default=0, help="the first one")
    parser.add_argument("--trace", action="store_true", help="print what happened")
    parser.add_argument("--user", choices=USERS, default="elections", help="of the log")
    parser.add_argument("--copies", choices=("1", "3", "5", CHANGING), help="of all seeds")
    parser.add_argument(
        "--trim", action=argparse.BooleanOptionalAction, help="whether copies trim, in all seeds"
    )
    parser.add_argument(
        "--far", action=argparse.BooleanOptionalAction, help="whether links are slow, in all seeds"
    )
    parser.add_argument(
        "--lasting", action=argparse.BooleanOptionalAction, help="whether faults last, in all seeds"
    )
    options = parser.parse_args()
    run = USERS[options.user]
    gc.freeze()  # otherwise each collection looks at all modules again
    gc.set_threshold(20_000)
    passed = failed = 0
    for seed in range(options.seed, options.seed + options.seeds):
        result = run(
            seed,
            copies=options.copies,
            trims=options.trim,
            far=options.far,
            lasting=options.lasting,
            tracing=options.trace,
        )
        for line in result.trace:
            print(line)
        if result.problem is None:
            passed += 1
        else:
            failed += 1
            print(f"seed {seed}: {result.problem}")
    print(f"seeds {options.seed} to {options.seed + options.seeds - 1}")
    print(f"{passed} passed, {failed} failed")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
