"""A task under `celery -A` uses an executor and an actor, in a project that is not installed."""

from __future__ import annotations

import json
import subprocess
from importlib.util import find_spec

import pytest

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(not find_spec("celery"), reason="needs celery: run `make test-libraries`"),
]

SECONDS_MAX = 100
JOBS = """
import otp
def square(n):
    return n * n
def has_neighbour():
    try:
        import neighbour
    except ImportError:
        return False
    return True
class Squares(otp.Actor):
    def square(self, n):
        return square(n)
"""
TASKS = """
import os, celery, jobs, otp
here = os.path.dirname(__file__)
app = celery.Celery(broker="filesystem://", backend=f"file://{here}/results")
app.conf.broker_transport_options = {
    "data_folder_in": f"{here}/queue",
    "data_folder_out": f"{here}/queue",
    "control_folder": f"{here}/control",
}
@app.task
def compute(n):
    with otp.Executor(2) as executor:
        squares = list(executor.map(jobs.square, range(n)))
        neighbours = [jobs.has_neighbour(), executor.submit(jobs.has_neighbour).result()]
    with otp.start(otp.Supervisor("root", [otp.ChildSpec("a", jobs.Squares)])) as node:
        return [squares, neighbours, node.ref(jobs.Squares, "a", timeout=60).square(n)]
"""
CALLER = f"import json, tasks; print(json.dumps(tasks.compute.delay(4).get({SECONDS_MAX})))"


def test_a_task_in_the_prefork_pool(installed, tmp_path):
    for name, source in {"jobs": JOBS, "tasks": TASKS, "neighbour": ""}.items():
        (tmp_path / f"{name}.py").write_text(source)
    for name in ("queue", "results", "control"):
        (tmp_path / name).mkdir()
    place = {"cwd": tmp_path, "env": installed.environ}
    options = ("--pool=prefork", "--concurrency=1", "--without-mingle", "--without-gossip")
    command = [installed.command("celery"), "-A", "tasks", "worker", *options]
    with subprocess.Popen(command, **place) as worker:
        try:
            answer = subprocess.check_output([installed.python, "-c", CALLER], **place)
        finally:
            worker.terminate()
    assert json.loads(answer) == [[0, 1, 4, 9], [False, False], 16]
