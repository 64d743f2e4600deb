"""Kills the command, the node, the zygote or a program at seeded moments of `otp upgrade`.

    python -m tests.otp.upgrade.random_kills --seed S --kills N

Each kill gets a fresh node. Its moment is an observed event plus a share of the time to the next
one, as measured in an undisturbed upgrade, so a seed aims at the same steps on a slower machine.
"""

from __future__ import annotations

import argparse
import random
import sys
from collections import Counter
from itertools import pairwise

from otp.upgrade.upgrader import TRIAL_SECONDS
from tests.otp.upgrade.rounds import PROGRAMS, Kill, started_round

VICTIMS = ("command", "node", "zygote", "program")
PHASES = {"preparing": 2, "stopping": 2, "stopped": 4, "executed": 5, "starting": 2, "trial": 3}
"""In their order, with their weights. The short ones around `execve` have the most states."""


def draw(seed: int, number: int) -> Kill:
    """The victims take turns, so that even four kills meet them all."""
    dice = random.Random(f"{seed}/{number}")
    (phase,) = dice.choices(list(PHASES), list(PHASES.values()))
    return Kill(VICTIMS[number % len(VICTIMS)], phase, dice.random(), dice.choice(PROGRAMS))


def measure() -> dict[str, float]:
    """Returns the seconds of each phase of an undisturbed upgrade."""
    with started_round() as round_:
        round_.upgrade()
        faults = round_.faults(None) + round_.stop()
    assert not faults, faults
    seconds = {a: round_.seen[b] - round_.seen[a] for a, b in pairwise([*PHASES, "end"])}
    return seconds | {"trial": TRIAL_SECONDS}  # the command's own exit is of no interest


def run(seed: int, kills: int, first: int = 0) -> list[str]:
    """Prints a line for each kill, and returns the faults."""
    seconds = measure()
    print(", ".join(f"{phase} {length:.2f} s" for phase, length in seconds.items()), flush=True)
    faults = []
    counts: Counter[str] = Counter()
    for number in range(first, first + kills):
        kill = draw(seed, number)
        with started_round() as round_:
            has_hit = round_.upgrade(kill, kill.share * seconds[kill.phase])
            found = round_.faults(kill if has_hit else None) + round_.stop()
        counts[kill.victim if has_hit else "too late"] += 1
        outcome = f"exit code {round_.code}" if has_hit else "too late"
        print(f"{number}: {kill}: {outcome}: {round_.said.strip()}", flush=True)
        for fault in found:
            print(f"    FAULT: {fault}", flush=True)
            faults.append(f"{number}: {kill}: {fault}")
    print(f"kills: {dict(counts)}; faults: {len(faults)}")
    return faults


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--kills", type=int, default=200)
    parser.add_argument("--first", type=int, default=0, help="begin with the kill of this number")
    arguments = parser.parse_args()
    sys.exit(bool(run(arguments.seed, arguments.kills, arguments.first)))


if __name__ == "__main__":
    main()
