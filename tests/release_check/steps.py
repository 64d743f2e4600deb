"""The checks of a release. They run in this order, one at a time, since several judge times."""

from __future__ import annotations

from typing import NamedTuple


class Step(NamedTuple):
    name: str
    command: str
    """A script for bash. The exit code 77 means that it cannot run here; its last line says why."""
    minutes_max: float
    is_optional: bool = False
    """Whether the check can pass if this step cannot run here."""


WITH_TOOLS = ".ci/install promtool && .ci/install kube-apiserver && PATH=$PATH:$PWD/.venv/tools/bin"
REAL_BALLOTS = """
for folder in ../shared/data/elections ../shared/data/ballot-files; do
    [ -d $folder ] || { echo "other people's ballots: $folder is not there"; exit 77; }
done
.venv/bin/python -m pytest tests/ballot/election/counting/test_tally.py \
    tests/ballot/files/test_known_winners.py
"""

STEPS = (
    Step("lengths", ".venv/bin/python -m tests.release_check.lengths", minutes_max=5),
    Step("real-ballots", REAL_BALLOTS, minutes_max=15, is_optional=True),
    # CI installs the browsers and servers that later steps use.
    Step("ci", "bash .ci/run --strict", minutes_max=180),
    Step("very-long", f"{WITH_TOOLS} make test-long ARGS='-m very_long'", minutes_max=120),
    Step("properties", "make test-long ARGS='-m hypothesis'", minutes_max=120),
    Step("shop", ".venv/bin/python -m tests.shop --seed 4 --minutes 1", minutes_max=15),
    Step("failures", ".venv/bin/python -m tests.failures", minutes_max=90),
    Step("test-compat", "make test-compat ALL=1", minutes_max=120),
    Step("test-lowest", "make test-lowest", minutes_max=45),
    Step("test-python", "make test-python", minutes_max=60),
    Step("test-libraries", "make test-libraries", minutes_max=120),
    # Timings do not judge here; that the benchmarks run to their end does.
    Step("bench", "make bench ARGS=--once", minutes_max=60),
    Step("age", ".venv/bin/python -m benchmarks.age --strict", minutes_max=30),
    Step("test-portable", "make test-portable", minutes_max=70),
    Step("test-next", "make test-next", minutes_max=90),
    Step("test-server", "make test-server", minutes_max=120),
    Step("test-kubernetes", "make test-kubernetes", minutes_max=120),
    Step("soak", "make soak STRICT=1", minutes_max=360),
)
