"""Runs mutmut in the folder that `__main__.py` has prepared, and prints the survivors.

mutmut's command line cannot list mutants before it runs them, so a sample needs its functions.
"""

from __future__ import annotations

import json
import random
import resource
import subprocess
import sys
from collections import Counter
from fnmatch import fnmatchcase

from mutmut.__main__ import collect_source_file_mutation_data, create_mutants
from mutmut.mutation.diff_apply import get_diff_for_mutant
from mutmut.stats import status_by_exit_code

MEMORY_BYTES_MAX = 2 * 1024**3
"""The limit of each process. A mutant may turn a loop that fills a list into an endless one."""
ERROR_LINES_MAX = 30


def choose(patterns: list[str], sample: int | None, seed: int) -> list[str]:
    mutants, _ = collect_source_file_mutation_data(mutant_names=[])
    if not mutants:
        sys.exit("MODULE has no function that mutmut can change")

    names = set()
    for pattern in patterns:
        found = {name for _, name, _ in mutants if fnmatchcase(name, pattern)}
        if not found:
            sys.exit(f"--only: no mutant matches {pattern}; names look like {mutants[0][1]}")
        names |= found

    # Each name draws its own number, so an edit of one function leaves most of the sample alone.
    chosen = sorted(names, key=lambda name: random.Random(f"{seed} {name}").random())[:sample]
    print(f"trying {len(chosen)} of {len(mutants)} mutants", flush=True)
    return chosen


def run(names: list[str], jobs: int) -> None:
    resource.setrlimit(resource.RLIMIT_DATA, (MEMORY_BYTES_MAX, MEMORY_BYTES_MAX))
    command = [sys.executable, "-P", "-m", "mutmut", "run", f"--max-children={jobs}", *names]
    done = subprocess.run(
        command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False
    )
    if done.returncode != 0:
        print(*done.stdout.splitlines()[-ERROR_LINES_MAX:], sep="\n", flush=True)
        sys.exit("mutmut has failed: the tests must pass without a mutant, and must call MODULE")


def report(names: set[str]) -> None:
    mutants, _ = collect_source_file_mutation_data(mutant_names=[])
    counts: Counter[str] = Counter()
    for file, name, exit_code in mutants:
        if name not in names:
            continue
        status = status_by_exit_code[exit_code]
        counts[status] += 1
        # Timeouts are shown too: on a busy machine, they may hide a survivor.
        if status != "killed":
            print(f"\n{status}: {name}\n{get_diff_for_mutant(name, path=file.path)}")
    print("\n" + ", ".join(f"{status}: {count}" for status, count in sorted(counts.items())))


def main() -> None:
    options = json.loads(sys.argv[1])
    create_mutants(options["jobs"])
    names = choose(options["only"], options["sample"], options["seed"])
    run(names, options["jobs"])
    report(set(names))


if __name__ == "__main__":
    main()
