"""Schedules like `--dist loadgroup`, but starts the slowest groups first.

xdist starts the groups with the most tests first. A cluster has few tests, and they often wait:
they should run beside the unit tests, which keep the cores busy.
"""

from __future__ import annotations

import pytest
from xdist.remote import Producer
from xdist.scheduler import LoadGroupScheduling
from xdist.workermanage import WorkerController

SLOW_GROUPS = ("shared", "in-memory", "kills-sites")
"""The groups of the clusters in `tests/system/conftest.py`."""


class SlowGroupsFirst(LoadGroupScheduling):
    def _assign_work_unit(self, node: WorkerController) -> None:
        for group in reversed(SLOW_GROUPS):
            if group in self.workqueue:
                self.workqueue.move_to_end(group, last=False)
        # After each test, xdist counts the pending tests in all groups that the worker has had.
        assigned = self.assigned_work[node]
        for group in [name for name, done in assigned.items() if all(done.values())]:
            del assigned[group]
        super()._assign_work_unit(node)


def pytest_xdist_make_scheduler(config: pytest.Config, log: Producer) -> SlowGroupsFirst | None:
    return SlowGroupsFirst(config, log) if config.option.dist == "loadgroup" else None
