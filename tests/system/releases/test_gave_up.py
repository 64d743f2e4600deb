"""A deploy does not start a supervisor that has given up for good."""

import pytest

import otp
from tests.system.help import PATIENCE_SECONDS


@pytest.mark.long
def test_a_deploy_names_the_supervisor_until_it_is_stopped(project):
    worker = {"id": "worker", "command": ["sleep", "999"], "cwd": "current"}
    jobs = {"id": "jobs", "restart": "never", "max_restarts": 0, "children": [worker]}
    project.release(1)
    project.release(2)
    node = project.run(worker | {"id": "web"}, jobs)
    with node.expect(otp.GaveUp, "shop/jobs", timeout=PATIENCE_SECONDS):
        node.kill("jobs/worker")

    deployed = project.otp("deploy", "releases/2")
    assert deployed.returncode == 0
    assert "`otp start shop/jobs`" in deployed.stderr

    assert project.otp("stop", "jobs").returncode == 0
    back = project.otp("rollback")
    assert (back.returncode, "given up" in back.stderr) == (0, False)
