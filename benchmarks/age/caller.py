"""Owns a node and repeats one operation: `python -m benchmarks.age.caller MODULE NAME`.

Each line on its input is a number of times. It answers with an empty line when it has done them,
or with the number of metric series if the line was 0.
"""

from __future__ import annotations

import importlib
import itertools
import os
import sys
from pathlib import Path

from benchmarks.age.operations import OPERATIONS, metric_series


def main() -> None:
    module, name = sys.argv[1:]
    importlib.import_module(module)
    numbers = itertools.count()
    answers = os.fdopen(os.dup(1), "w", buffering=1)
    os.dup2(2, 1)  # what the node prints is no answer

    with answers, OPERATIONS[name].set_up(Path.cwd()) as step:
        for times in map(int, sys.stdin):
            for number in itertools.islice(numbers, times):
                step(number)
            print("" if times else metric_series(), file=answers)


if __name__ == "__main__":
    main()
