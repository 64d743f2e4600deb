"""The checks of a release. Their steps run one at a time, since several judge times."""

from __future__ import annotations

from tests import soak
from tests.compat.releases import releases
from tests.release_check.runner import Check, Step

WITH_TOOLS = ".ci/install promtool && .ci/install kube-apiserver && PATH=$PATH:$PWD/.venv/tools/bin"
PYTEST = ".venv/bin/python -m pytest -o faulthandler_timeout=900"
NODE_UPGRADES = "tests/compat/test_upgrade.py"

ARCHIVES = f"""
.ci/install kube-apiserver && PATH=$PATH:$PWD/.venv/tools/bin \
    make test-compat ALL=1 ARGS=--ignore={NODE_UPGRADES}
"""
# The test counts the elections that it finds, so it would not miss one.
REAL_BALLOTS = f"""
for file in ballot-files/EXPECTED.tsv \
    elections/{{burlington-2009-mayor,debian-dpl-2020,glasgow-2007-govan}}/election.json \
    elections/minneapolis-{{2013-park-at-large,2017-mayor}}/election.json \
    elections/{{utah-sd11-2025-approval,vermont-2020-governor}}/election.json
do
    [ -f ../shared/data/$file ] || {{ echo "../shared/data/$file is missing"; exit 1; }}
done
{PYTEST} tests/ballot/election/counting/test_tally.py tests/ballot/files/test_known_winners.py
"""
UPGRADES = f"""
{PYTEST} -n 2 --dist loadgroup {NODE_UPGRADES} tests/system/elections/test_upgrade.py \
    tests/otp/durable/cluster/test_rolling_upgrade.py
"""

GATE = Check(
    "release-check",
    (
        Step("ci", ".ci/result", minutes_max=1, always_runs=True),
        Step("archives", ARCHIVES, minutes_max=90),
        Step("real-ballots", REAL_BALLOTS, minutes_max=15),
        Step("upgrades", UPGRADES, minutes_max=30),
        Step("install", f"{PYTEST} tests/release_check/install_and_run.py", minutes_max=30),
    ),
)

PRE_RELEASE = Check(
    "pre-release-check",
    (
        Step("very-long", f"{WITH_TOOLS} make test-long ARGS='-m very_long'", minutes_max=120),
        Step("properties", "make test-long ARGS='-m hypothesis'", minutes_max=120),
        Step("shop", ".venv/bin/python -m tests.shop --seed 4 --minutes 1", minutes_max=15),
        Step("failures", ".venv/bin/python -m tests.failures", minutes_max=90),
        Step("test-otp-only", "make test-otp-only", minutes_max=15),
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
        *(Step(f"soak-{run}", f"make soak ARGS={run}", minutes_max=90) for run in soak.RUNS),
    ),
    since=releases()[-1],
    may_skip_tests=True,
)

CHECKS = {check.name: check for check in (GATE, PRE_RELEASE)}
