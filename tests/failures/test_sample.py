"""A sample of `python -m tests.failures`, which `make pre-release-check` runs in full."""

import random
import shutil

import pytest

from tests.failures import readiness
from tests.failures.boundaries import fail_behind, find_boundaries
from tests.failures.system_calls import fail_system_call

pytestmark = pytest.mark.long


def test_the_node_survives_behind_a_boundary_and_names_the_cause_of_a_crash():
    found = find_boundaries()
    luck = random.Random(0)

    for part in ("otp.updates.code_change", "otp.supervisor.probes:Health"):
        boundary = luck.choice([name for name in found if name.startswith(part)])
        assert fail_behind(boundary).startswith("survived")
    assert fail_behind("critical otp.supervisor.spawner:Spawner.spawn").startswith("ended")


@pytest.mark.skipif(not shutil.which("strace"), reason="strace is not installed")
@pytest.mark.parametrize("case", ["node socketpair ENFILE", "zygote epoll_ctl ENOMEM"])
@pytest.mark.sampled(2)
def test_a_failing_system_call_is_survived(case):
    assert fail_system_call(*case.split()).startswith("survived")


def test_children_exit_around_their_readiness():
    assert readiness.run(seed=0, seconds=2) >= 5
