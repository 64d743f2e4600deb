"""The RQ worker of docs/otp/run-your-programs.md is deployed while it runs a long job."""

import json
import shutil
import subprocess
import sys
from importlib.util import find_spec

import pytest
import yaml

from tests.docs.recipes import SECONDS_MAX, machine, recipe, wait_until

__all__ = ["machine"]  # fixtures

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(not find_spec("rq"), reason="needs RQ: run `make test-libraries`"),
    pytest.mark.skipif(not shutil.which("redis-server"), reason="needs redis-server"),
]

WORK = """
import os, time

def version(gate):
    while not os.path.exists(gate):
        time.sleep(0.05)
    return {number}
"""


def test_a_worker_finishes_its_job_before_it_gets_the_new_release(machine, redis_url):
    import redis
    import rq

    tree = yaml.safe_load(recipe("run-your-programs.md", ".venv/bin/rq"))
    _redis, app = tree["children"]
    (worker,) = (child for child in app["children"] if child["id"] == "worker")
    worker["replicas"] = 1  # RQ can take a minute to stop each one
    tree["children"] = [app | {"children": [worker]}]
    machine.write_tree(json.dumps(tree))
    (machine.folder / ".env").write_text(f"RQ_REDIS_URL={redis_url}\n")
    for number in (1, 2):
        release = machine.folder / f"releases/{number}"
        release.mkdir(parents=True)
        (release / "work.py").write_text(WORK.format(number=number))
        (release / ".venv").symlink_to(sys.prefix)
    machine.type("ln -s releases/1 current; otp run -d")
    gate = machine.folder / "gate"

    with redis.Redis.from_url(redis_url) as connection:
        queue = rq.Queue(connection=connection)
        job = queue.enqueue("work.version", str(gate), job_timeout=10 * SECONDS_MAX)
        wait_until(lambda: job.get_status() == "started")
        command = ["otp", "deploy", "releases/2"]
        with subprocess.Popen(command, cwd=machine.folder, env=machine.env) as deploy:
            try:
                job.refresh()
                worker = f"rq:worker:{job.worker_name}"
                wait_until(lambda: connection.hget(worker, "shutdown_requested_date"))
            finally:
                gate.touch()
        assert deploy.returncode == 0
        assert job.return_value(refresh=True) == 1
        later = queue.enqueue("work.version", str(gate))
        assert wait_until(lambda: later.return_value(refresh=True)) == 2
    machine.type("otp stop")
