"""Collects what deploy scripts read: updates that succeed, fail or are cancelled, and alerts."""

from concurrent.futures import ThreadPoolExecutor

from otp.testing import eventually
from tests.compat.sandbox import sandbox
from tests.compat.surface.files import Surface
from tests.compat.surface.otp_runner import SECONDS_MAX, Runner
from tests.otp.programs import write

WORKER = """\
import os, pathlib, time
import otp

class Worker(otp.Actor):
    def __init__(self) -> None:
        pass
"""
FAILS = WORKER.replace("pass", "raise ValueError('no')")
WAITS = WORKER.replace(
    "pass", "pathlib.Path('held').touch()\n        while os.path.exists('held'): time.sleep(0.01)"
)
TREE = """\
id: root
update: {stable_for: 10ms}
node:
  alerts: {command: [sh, -c, "cat > /dev/null; test ! -e alerts-fail"], grace: 1d}
children:
  - {id: worker, start: "worker:Worker", start_timeout: infinity}
"""
LINKED_TREE = """\
id: root
update: {stable_for: 10ms}
node: {release: current}
children:
  - {id: web, command: [sleep, "1000"], cwd: current}
"""


def update_outputs() -> Surface:
    with sandbox() as folder:
        otp = Runner(folder)
        write(folder, worker_py=WORKER, tree_yaml=TREE)
        with otp.node("tree.yaml"):
            _nothing_to_do(otp)
            _success(otp)
            _failure(otp)
            _cancellation(otp)
            _alerts(otp)
            _upgrade(otp)
        _offline_rollback(otp)
    return otp.found


def _nothing_to_do(otp: Runner) -> None:
    otp.run("wait", "wait: no update")
    otp.run("cancel", "cancel: no update")
    otp.run("cancel nobody", "cancel: no such child")
    otp.run("rollback", "rollback: no earlier release")
    otp.run("deploy", "deploy: no change")
    otp.run("status --cluster", "status --cluster: no cluster")


def _success(otp: Runner) -> None:
    write(otp.folder, worker_py=WORKER + "VERSION = 2\n")
    otp.run("deploy --dry-run", "deploy --dry-run")
    otp.run("deploy")
    otp.run("wait")
    otp.run("rollback --dry-run", "rollback --dry-run")
    otp.run("rollback")


def _failure(otp: Runner) -> None:
    write(otp.folder, worker_py=FAILS)
    otp.run("deploy", "deploy: a child does not start")
    otp.run("wait", "wait: a failed update")
    otp.run("status", "status: a failed update")


def _cancellation(otp: Runner) -> None:
    """The new worker's start lasts until its file is removed, so the update stands still."""
    write(otp.folder, worker_py=WAITS)
    held = otp.folder / "held"
    with ThreadPoolExecutor(1) as background:
        deploy = background.submit(otp.run, "deploy", "deploy: cancelled")
        try:
            eventually(held.exists, within=SECONDS_MAX, what="the start of the new worker")
            otp.run("wait --timeout 0.1", "wait: a timeout")
            otp.run("cancel")
        finally:
            held.unlink(missing_ok=True)
        deploy.result()
    otp.run("wait", "wait: a cancelled update")


def _alerts(otp: Runner) -> None:
    otp.run("test-alert")
    (otp.folder / "alerts-fail").touch()
    otp.run("test-alert", "test-alert: the command fails")


def _upgrade(otp: Runner) -> None:
    write(otp.folder, worker_py=WORKER + "VERSION = 9\n")
    otp.run("upgrade", "upgrade: undeployed code")
    otp.run("deploy")
    otp.run("upgrade")


def _offline_rollback(otp: Runner) -> None:
    for version in "12":
        (otp.folder / "releases" / version).mkdir(parents=True)
        write(otp.folder / "releases" / version, version=version)
    (otp.folder / "current").symlink_to("releases/1")
    write(otp.folder, linked_yaml=LINKED_TREE)

    def roll_back(name: str, options: str = "") -> None:
        output = otp.run(f"rollback --offline current {options}", name)
        # Scripts decide by these values whether the link has moved.
        otp.keep_value((name, "state"), output.get("state"))
        otp.keep_value((name, "committed"), output.get("committed"))

    with otp.node("linked.yaml"):
        assert otp.ask("deploy releases/2").code == 0
        roll_back("rollback --offline: a node is running")
    roll_back("rollback --offline --dry-run", "--dry-run")
    roll_back("rollback --offline")
    roll_back("rollback --offline: no earlier release")
    otp.run("rollback --offline releases", "rollback --offline: no link")
