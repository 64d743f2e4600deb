"""After an undo, an update says "everything runs" only if the status would agree."""

import pytest

from otp.core import requests
from otp.core.status.states import LOOP_CRASHES
from otp.core.tree import WireSupervisor
from otp.updates.input_checks import InputChecks
from tests.otp.updates.simulated_node import CRASH
from tests.otp.updates.test_crash_loops import PATIENT, Shop, child, release_of

NEW_CODE = requests.UpdateCode(requests.Update("x", restart=(("web",),)), skip_data_check=False)
pytestmark = pytest.mark.parametrize(
    "update", [NEW_CODE, requests.Deploy("x")], ids=["new code", "deploy"]
)


def with_broken_code_on_disk(**worker_fields):
    children = (child("web"), child("worker", **worker_fields))
    node = Shop(WireSupervisor("shop", children, max_restarts=100, **PATIENT))
    node.spawner.is_broken = lambda process: release_of(process) == "v3"
    return node


def crash(node, address):
    node.spawner.exit(node.supervisors.child(address).process, CRASH)


def test_everything_runs_after_a_single_crash(update):
    node = with_broken_code_on_disk()
    crash(node, "worker")
    node.settle()

    assert node.run(update).problem.endswith("; everything runs v2 again")


@pytest.mark.parametrize("address", ["web", "worker"])
def test_a_child_in_a_crash_loop_does_not_count_as_running_between_two_crashes(update, address):
    node = with_broken_code_on_disk()
    for _ in range(LOOP_CRASHES):
        crash(node, address)
        node.settle()

    assert node.run(update).problem.endswith("; the release is still v2")


def test_a_child_that_had_failed_for_good_before_the_update_counts(update):
    node = with_broken_code_on_disk(restart="never")
    crash(node, "worker")

    assert node.run(update).problem.endswith("; the release is still v2")


def test_a_crash_while_the_files_are_compared_after_the_undo_counts(update, monkeypatch):
    node = with_broken_code_on_disk()
    compare = InputChecks.after_undo

    def after_undo(self):
        yield from compare(self)
        crash(node, "worker")

    monkeypatch.setattr(InputChecks, "after_undo", after_undo)

    assert node.run(update).problem.endswith("; the release is still v2")
