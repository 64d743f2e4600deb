"""Calls wait for a child that a deploy has to rebuild, such as a pool that becomes one actor."""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

from tests.system.releases.projects import BROKEN_MODEL
from tests.system.releases.test_deploys import LEDGER, next_tree

pytestmark = pytest.mark.long

SLOW = """
class Model(Plain):
    def add(self):
        time.sleep(0.02)  # so that calls queue up
"""


@contextmanager
def calls_to(*handles):
    """Raises the error of the first call that fails."""
    done = threading.Event()

    def call(handle):
        while not done.is_set():
            handle.add()

    with ThreadPoolExecutor(len(handles)) as threads:
        callers = [threads.submit(call, handle) for handle in handles]
        try:
            yield
        finally:
            done.set()
    for caller in callers:
        caller.result()


def test_no_call_fails_while_a_child_changes_its_shape(project):
    def ledger(remember):
        options = {"dir": "ledger", "shards": 1, "remember": remember}
        return {"id": "ledger", "start": "shop:Ledger", "durable": options}

    single = {"id": "model", "start": "shop:Model"}
    pool = single | {"pool": {"size": 2}}
    project.code(1, SLOW + LEDGER)
    project.run(pool, ledger(3600))
    with calls_to(*[project.actor("model")] * 6, project.actor("ledger", "ann")):
        project.code(2, BROKEN_MODEL + LEDGER)
        assert project.deploy(tree=next_tree(project, single, ledger(3600))).state == "failed"
        assert project.versions("model") == [1]
        project.code(3, SLOW + LEDGER)
        assert project.deploy(tree=next_tree(project, single, ledger(7200))).state == "done"
        assert project.versions("model") == [3]
        assert project.rollback().state == "done"
        assert project.versions("model") == [1]
