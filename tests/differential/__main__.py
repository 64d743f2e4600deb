"""Calls random classes directly and through handles, and prints each undocumented difference."""

from __future__ import annotations

import argparse
import os
import secrets
import sys
import tempfile
from itertools import islice
from pathlib import Path

from otp.client.nodes.run_dir import RUNS_DIR
from otp.core.system.disks import is_on_disk
from tests.differential.cases import for_direct_handle, random_cases
from tests.differential.compare import start_comparer

FINDINGS_MAX = 10


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.differential", description=__doc__)
    parser.add_argument("--seed", type=int, default=secrets.randbelow(2**32))
    parser.add_argument("--classes", type=int, default=500)
    parser.add_argument("--direct", action="store_true", help="use handles with direct=True")
    options = parser.parse_args()
    if options.classes < 1:
        parser.error(f"--classes is {options.classes}; it must be at least 1")
    print(f"seed {options.seed}", flush=True)
    cases = random_cases(options.seed, options.classes)
    if options.direct:
        cases = [*map(for_direct_handle, cases)]
    parent = None if is_on_disk(tempfile.gettempdir()) else "/var/tmp"
    found = 0
    with tempfile.TemporaryDirectory(dir=parent) as folder:
        os.environ[RUNS_DIR] = f"{folder}/runs"
        with start_comparer(Path(folder)) as comparer:
            comparer.direct = options.direct
            for finding in islice(comparer.findings(cases), FINDINGS_MAX):
                print(finding, flush=True)
                found += 1
    if options.direct:
        print(f"{comparer.over_lanes} over a lane")
    print(f"differences: {found}" if found else f"{len(cases)} classes, no difference")
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
