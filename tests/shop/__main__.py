"""Runs examples/shop under load, through deploys, rollbacks, kills, outages and restores.

    python -m tests.shop --seed 7 --minutes 20 --nodes 3

A seed repeats the steps, but not their timing. With an even seed, the first node is deployed in
place, and otherwise in release folders. Three nodes mix both layouts.
"""

from __future__ import annotations

import argparse
import itertools
import secrets
import shutil
import signal
import tempfile
import time
from pathlib import Path

from otp.testing import DISK_FOLDER
from tests.shop.editions import Edition
from tests.shop.year import play, random_steps, say
from tests.support.mistakes import MistakesFile
from tests.support.orphans import mark_session


def run(seed: int, nodes: int, seconds: float) -> None:
    folder = Path(tempfile.mkdtemp(prefix="shop-", dir=DISK_FOLDER))
    say(f"--seed {seed} --nodes {nodes}; after a failure, logs and data stay in {folder}")
    end = time.monotonic() + seconds
    steps = random_steps(f"{seed}/{nodes}")
    in_time = itertools.takewhile(lambda _: time.monotonic() < end, steps)
    play(folder, seed, nodes, itertools.chain([next(steps)], in_time), Edition())
    shutil.rmtree(folder)


def main() -> None:
    parser = argparse.ArgumentParser(description="The ticket shop under load, with random faults.")
    parser.add_argument("--seed", type=int, default=secrets.randbelow(10**9))
    parser.add_argument("--minutes", type=float, default=1, help="no step begins after this time")
    parser.add_argument("--nodes", type=int, choices=[1, 3], help="default: half the time each")
    arguments = parser.parse_args()
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # the nodes would outlive `timeout`
    mark_session()
    sizes = [arguments.nodes] if arguments.nodes else [1, 3]
    for nodes in sizes:
        run(arguments.seed, nodes, 60 * arguments.minutes / len(sizes))
    say("passed")


if __name__ == "__main__":
    with MistakesFile():
        main()
