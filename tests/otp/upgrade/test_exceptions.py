"""One planted exception for each outcome of an upgrade. `make soak` plants them in all steps."""

import tempfile
from pathlib import Path

import pytest

from tests.otp.upgrade.planted_exceptions import STEPS, Plants

pytestmark = [pytest.mark.long, pytest.mark.xdist_group("planted-upgrades")]


@pytest.fixture(scope="module")
def plants():
    with tempfile.TemporaryDirectory(prefix="otp") as base:
        yield Plants(Path(base))


@pytest.mark.parametrize(
    ("plant", "outcome"),
    [
        ("old upgrade/upgrader.py:_record_states", "old runs"),
        ("old node/node.py:prepare_exec", "the node exited"),
        ("new upgrade/upgrader.py:_end", "old runs"),
        ("late upgrade/upgrader.py:take_over", "old runs"),
    ],
)
@pytest.mark.sampled(2)
def test_an_exception_leaves_no_orphan_and_a_true_exit_code(plants, mistakes, plant, outcome):
    assert plants.outcome(plant) == (outcome, [])
    contained = mistakes.take()
    assert not contained or "RuntimeError: planted" in contained


def test_an_upgrade_enters_each_listed_file(plants):
    assert {plant.split()[1].partition(":")[0] for plant in plants.all()} == STEPS.keys()


def test_the_rehearsal_meets_each_step_of_the_new_node(plants):
    late = {one.removeprefix("late ") for one in plants.all() if one.startswith("late ")}
    missed = {step for step in late if f"new {step}" not in plants.all()}

    of_command = ("cli/", "client/", "upgrade/handover.py:here")
    # The interim logger starts only if the imports take long, as they do on a busy machine.
    missed -= {f"upgrade/output.py:{name}" for name in ("_start", "_flush", "_read", "_close")}
    assert {step for step in missed if not step.startswith(of_command)} == set()
