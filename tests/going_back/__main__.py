"""Runs the judge on the simulated node.

python -m tests.going_back --seed 7 --seeds 2000
"""

from __future__ import annotations

import argparse
import sys
from collections import Counter

from tests.going_back import bad_days, simulated

PARTS = {"usual": simulated.play, "bad-days": bad_days.play}


def main() -> int:
    parser = argparse.ArgumentParser(description="Broken releases, restarts, and the way back.")
    parser.add_argument("--seed", type=int, default=1, help="the first seed")
    parser.add_argument("--seeds", type=int, default=1, help="a single seed prints its story")
    parser.add_argument("--part", choices=PARTS, help="default: both")
    parser.add_argument("--production", action="store_true", help="trees with `production: true`")
    arguments = parser.parse_args()
    parts = [arguments.part] if arguments.part else list(PARTS)
    if arguments.seeds == 1:
        for part in parts:
            PARTS[part](arguments.seed, production=arguments.production)
        return 0

    seen: Counter[str] = Counter()
    failures = 0
    for seed in range(arguments.seed, arguments.seed + arguments.seeds):
        story: list[str] = []
        try:
            for part in parts:
                seen += PARTS[part](seed, tell=story.append, production=arguments.production)
        except Exception as error:  # a crash of the node also loses the way back
            print(
                f"--seed {seed} --part {part}: {error!r}, after", *story[-1:], sep="\n", flush=True
            )
            failures += 1
    print(", ".join(f"{name}: {count}" for name, count in sorted(seen.items())))
    print(f"{failures} of {arguments.seeds} seeds from {arguments.seed} failed")
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
