"""`python -m tests.failures`: runs one scenario for each boundary and each kind of system call."""

from __future__ import annotations

import argparse
import shutil
import sys
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from multiprocessing import get_context

from tests.failures.boundaries import fail_behind, find_boundaries
from tests.failures.lab import outcome_of
from tests.failures.system_calls import fail_system_call, find_system_calls
from tests.support.orphans import mark_session


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.failures", description=__doc__)
    parser.add_argument("kind", nargs="?", choices=("boundaries", "calls"), help="only these")
    parser.add_argument("--only", nargs="*", default=[""], help="the cases with one of these texts")
    parser.add_argument("--times", type=int, default=1, help="how often a boundary fails")
    parser.add_argument("--depth", type=int, default=0, help="fail the n-th function behind it")
    parser.add_argument("--jobs", type=int, default=2, help="how many nodes run at a time")
    options = parser.parse_args()
    if options.kind != "boundaries" and not shutil.which("strace"):
        print("strace is not installed")
        return 77

    mark_session()
    cases = {}
    if options.kind != "calls":
        plan = {"times": options.times, "depth": options.depth}
        cases |= {name: partial(fail_behind, name, **plan) for name in find_boundaries()}
    if options.kind != "boundaries":
        cases |= {" ".join(one): partial(fail_system_call, *one) for one in find_system_calls()}
    cases = {name: case for name, case in cases.items() if any(map(name.count, options.only))}

    failed = []
    with ProcessPoolExecutor(options.jobs, get_context("spawn")) as pool:
        for name, (is_ok, outcome) in zip(cases, pool.map(outcome_of, cases.values()), strict=True):
            print(f"{name}: {outcome if is_ok else f'FAILED{chr(10)}{outcome}'}", flush=True)
            if not is_ok:
                failed.append(name)
    print(f"{len(cases) - len(failed)} of {len(cases)} passed", *failed, sep="\n")
    return 1 if failed or not cases else 0


if __name__ == "__main__":
    sys.exit(main())
