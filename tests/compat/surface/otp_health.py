"""Collects what monitors read from a node and its cluster, before and after failures."""

from collections.abc import Callable

from otp.testing import eventually
from tests.ballot.web.sites import get
from tests.compat.sandbox import sandbox
from tests.compat.surface.files import Surface
from tests.compat.surface.otp_runner import SECONDS_MAX, Output, Runner
from tests.otp.programs import write
from tests.support.ports import free_ports

WORKER = """\
import otp

class Idle(otp.Actor):
    pass
"""
TREE = """\
id: root
node:
  name: compat
  cluster: {records_file: cluster.sqlite}
  listen: "127.0.0.1:PORT"
  metrics: "127.0.0.1:METRICS"
  tls: {ca: certs/ca.pem, cert: certs/compat.pem, key: certs/compat.key}
children:
  - {id: leader, start: "worker:Idle", singleton: true}
  - {id: rooms, start: "worker:Idle", per_key: {idle: 1d}, singleton: true}
  - {id: backup, command: [test, "!", -e, backup-fails], schedule: "@yearly", success_within: 400d}
  - id: shop
    give_up: wait 1d
    max_restarts: 0
    children:
      - {id: web, command: [sleep, "1000"]}
"""
LATE_JOB = """\
  - {id: late, command: ["true"], restart: never, success_within: 1s}
"""


def health_outputs() -> Surface:
    port, metrics = free_ports(2)
    tree = TREE.replace("PORT", str(port)).replace("METRICS", str(metrics))
    with sandbox() as folder:
        otp = Runner(folder)
        write(folder, worker_py=WORKER, tree_yaml=tree)
        otp.ask("certs certs --node compat")
        for command in ("status", "status --cluster", "jobs", "test-alert"):
            otp.run(command, f"{command}: no node")

        with otp.node("tree.yaml"):
            _all_is_well(otp)
            _serves(otp, metrics, "/ready", "all is well")
            _a_job_fails(otp)
            _serves(otp, metrics, "/ready", "a failed job")
            write(folder, tree_yaml=tree + LATE_JOB)
            _a_job_is_overdue(otp)
            _a_child_is_down(otp)
            _serves(otp, metrics, "/metrics", "a child is down")
            otp.found["GET /ready", "a child is down"] = {"status": get(metrics, "/ready")[0]}
    return otp.found


def _serves(otp: Runner, port: int, path: str, situation: str) -> None:
    """Collects a status other than 503, which a busy node can have at any time."""

    def status() -> int | None:
        found, _ = get(port, path)
        return None if found == 503 else found

    what = f"an answer to {path} other than 503 ({situation})"
    found = eventually(status, within=SECONDS_MAX, what=what, ignoring=(OSError,))
    otp.found[f"GET {path}", situation] = {"status": found}


def _all_is_well(otp: Runner) -> None:
    otp.run("jobs", "jobs: before the first run")
    otp.ask("start backup")
    otp.run_until("jobs", "jobs: a success", lambda out: out.value[0]["result"] == "ok")

    # The singletons start some time after the node.
    otp.wait("status --cluster --strict", lambda out: out.code == 0)
    otp.run_until("status --cluster", "status --cluster", _node_is("ok"))
    otp.run("status")
    otp.run_until("status --strict --jobs", "status --strict --jobs", _has_no_warnings)
    otp.run("status nobody", "status: no such child")
    otp.run("test-alert", "test-alert: no alerts")
    otp.run("stack leader")
    otp.run("stack shop/web", "stack: a program")
    otp.run("signal shop/web CONT")


def _a_job_fails(otp: Runner) -> None:
    (otp.folder / "backup-fails").touch()
    otp.ask("start backup")
    otp.run_until("jobs", "jobs: a failure", lambda out: out.value[0]["result"] == "failed")

    otp.run("status", "status: a failed job")
    otp.run("status --jobs", "status --jobs: a failed job")
    otp.run("status --strict", "status --strict: a warning")
    otp.run_until("status --cluster", "status --cluster: a warning", _node_is("warning"))
    otp.run("status --cluster --strict", "status --cluster --strict: a warning")


def _a_job_is_overdue(otp: Runner) -> None:
    assert otp.ask("reload tree.yaml").code == 0
    otp.run_until("jobs", "jobs: overdue", _has_run_and_is_overdue)

    # choices.py has all kinds. These two show that they reach the output as they are.
    warnings = otp.ask("status").value["warnings"]
    for path in ("root/backup", "root/late"):
        kinds = sorted(one["kind"] for one in warnings if one["path"] == path)
        otp.keep_value(("status: kinds of warnings", path), kinds)


def _a_child_is_down(otp: Runner) -> None:
    # The key `notes` exists only with a note, such as that about a renewal that lacks a file.
    (otp.folder / "certs/compat.key").unlink()
    (otp.folder / "certs/compat.pem").write_text("the new certificate")
    otp.ask("kill shop/web")
    otp.wait("events", lambda out: any(line["type"] == "RestartDelayed" for line in out.lines))
    otp.wait("status --cluster", _node_is("down"))

    otp.run_until("status --cluster", "status --cluster: a child is down", _has_notes)
    otp.run("status", "status: a child is down")
    otp.run("signal shop/web CONT", "signal: no process")


def _node_is(verdict: str) -> Callable[[Output], bool]:
    return lambda out: out.value["nodes"]["compat"]["verdict"] == verdict


def _has_run_and_is_overdue(out: Output) -> bool:
    late = out.value[-1]
    return late["result"] == "ok" and late["overdue_since"] is not None


def _has_no_warnings(out: Output) -> bool:
    """A very busy machine can cause one for a moment, such as that about a late lease."""
    return not out.value.get("warnings")


def _has_notes(out: Output) -> bool:
    return "notes" in out.value
