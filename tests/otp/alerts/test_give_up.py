"""The cause of a give-up stays visible while the supervisor starts again."""

from concurrent.futures import ThreadPoolExecutor

import pytest

import otp
from otp.alerts.process import problems_of
from otp.testing import eventually


@pytest.mark.long
def test_the_status_and_the_alert_name_the_child_that_made_its_supervisor_give_up(
    otp_start, tmp_path
):
    gate = tmp_path / "gate"
    gate.touch()
    script = f"until test -e {gate}; do sleep 0.05; done"
    migrate = otp.ChildSpec("migrate", command=["sh", "-c", script], ready="exit")
    worker = otp.ChildSpec("worker", command=["sleep", "1000"])
    app = otp.Supervisor("app", [migrate, worker], max_restarts=0)
    node = otp_start(otp.Supervisor("shop", [app], max_restarts=5))

    gate.unlink()
    node.kill("app/worker")
    eventually(lambda: any(row.path == "shop/app/migrate" for row in node.status().down))

    found = node.status()
    (note,) = found.notes
    assert note.startswith("shop/app: it gave up")
    assert "worker: more than 0 restarts" in note
    assert "last exit: killed" in note
    assert not found.warnings
    problems = problems_of(found)
    assert problems.keys() == {"shop/app/migrate: down", "shop/app/worker: down"}
    assert problems["shop/app/worker: down"] == f"shop/app/worker: waiting for migrate; {note}"

    gate.touch()
    eventually(lambda: node.status().ok)
    assert not node.status().notes

    # A later problem has another cause.
    gate.unlink()
    node.terminate_child("/", "app")
    with ThreadPoolExecutor() as threads:
        threads.submit(node.restart_child, "/", "app")
        try:
            eventually(lambda: node.status().down)
            assert not node.status().notes
        finally:
            gate.touch()
