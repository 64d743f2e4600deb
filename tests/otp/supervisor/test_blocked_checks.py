"""Checks that the node cannot run, because of a bug or a system error."""

import errno
from unittest.mock import Mock

import pytest

import otp
from otp.core.loop.containment import contained_calls
from otp.core.protocol.frames import Pong
from otp.core.tree import HealthConfig, WireChild, WireProbe
from otp.supervisor import probes
from otp.supervisor.spawner import ChildProcess, ProcessState
from otp.testing import eventually
from tests.otp import programs
from tests.otp.supervisor.test_job_history import pass_time
from tests.otp.updates.simulated_node import FakeReactor
from tests.support.containing import PROBLEM, Planted, containing

PROBE = WireProbe("call", timeout=5.0, interval=1.0, failures=1)
ERRORS = [Planted(), OSError(errno.EAGAIN, "try again")]


class Watched:
    """A monitored process. Each attempt of a probe raises or reports `outcome`."""

    def __init__(self, monkeypatch, outcome="", **checks):
        monkeypatch.setitem(probes.ATTEMPTS, "call", lambda *_: self._attempt)
        self.outcome = outcome
        self.clock = FakeReactor()
        config = HealthConfig(**checks)
        self.process = ChildProcess(1, "", "db", WireChild("db", health=config), Mock())
        self.spawner = Mock(processes={1: self.process})
        monitor = probes.HealthMonitor(self.process, config, self.spawner, self.clock)
        self.monitor = contained_calls(monitor, monitor.recover)
        self.spawner.stop_for.side_effect = lambda *_: monitor.stop()
        monitor.initialised()

    def _attempt(self, report):
        if isinstance(self.outcome, Exception):
            raise self.outcome
        return self.clock.after(0, lambda: report(self.outcome)).cancel

    def set_ready(self):
        self.process.state = ProcessState.STARTED
        self.monitor.started()

    def endings(self, seconds=20):
        """Lets time pass, and returns the spawner's methods that have ended the process."""
        with containing():
            pass_time(self.clock, seconds)
        names = [call[0] for call in self.spawner.method_calls]
        return [name for name in names if name.startswith(("kill", "stop", "give_up"))]


@pytest.mark.parametrize("error", ERRORS)
def test_a_process_outlives_errors_of_its_probe_and_is_checked_again(monkeypatch, error):
    db = Watched(monkeypatch, error, liveness=PROBE)
    db.set_ready()
    assert db.endings() == []
    assert [*db.process.blocked_checks] == ["liveness"]

    db.outcome = ""
    assert db.endings() == []
    assert not db.process.blocked_checks

    db.outcome = "no answer"
    assert db.endings() == ["kill_late"]


@pytest.mark.parametrize("error", ERRORS)
def test_a_start_that_cannot_be_checked_ends_with_a_normal_shutdown(monkeypatch, error):
    assert Watched(monkeypatch, error, ready=PROBE).endings() == ["stop_for"]


def test_a_lost_reply_is_no_missed_heartbeat(monkeypatch):
    db = Watched(monkeypatch, heartbeat=5.0)
    db.set_ready()
    db.spawner.send.side_effect = lambda _, ping: db.monitor.received(Pong(ping.serial))
    db.monitor.recover(PROBLEM)
    assert db.endings() == []

    db.spawner.send.side_effect = None
    assert db.endings() == ["kill_late"]


def test_a_stop_cancels_the_new_checks(monkeypatch):
    db = Watched(monkeypatch, "no answer", liveness=PROBE)
    db.set_ready()
    db.monitor.recover(PROBLEM)
    db.monitor.stop()
    assert db.endings() == []


def test_the_notify_socket_is_read_again_so_that_no_program_blocks_on_it(monkeypatch):
    db = Watched(monkeypatch, ready=WireProbe("notify"))
    db.set_ready()
    db.monitor.recover(PROBLEM)
    assert db.endings() == []
    assert db.spawner.notify_sockets.take().listen.call_count == 2


PLANT = """
import errno, os, sys
if "otp.node.launch" in sys.orig_argv:
    from otp.supervisor import memory, probes, spawner
    def planted(*args, original={target}, **options):
        if os.path.exists({flag!r}):
            raise OSError(errno.EAGAIN, "planted")
        return original(*args, **options)
    {target} = planted
"""


@pytest.mark.long
@pytest.mark.parametrize(
    ("target", "note"),
    [
        ("memory.linux.memory_bytes", "shop/db: its `memory_max`"),
        ("probes.HealthMonitor.execute", "shop/db: its `liveness`"),
        ("spawner.Spawner.orphans", "shop: system calls"),
    ],
)
def test_a_system_error_is_a_note_while_it_lasts(otp_start, tmp_path, target, note):
    flag = tmp_path / "flag"
    (tmp_path / "sitecustomize.py").write_text(PLANT.format(target=target, flag=str(flag)))
    liveness = {"exec": ["true"], "interval": 0.2, "timeout": 60}
    db = otp.ChildSpec("db", command=["sleep", "1000"], memory_max="1G", liveness=liveness)
    environ = programs.environ(PYTHONPATH=f"{tmp_path}:{programs.ROOT}")
    node = otp_start(otp.Supervisor("shop", [db]), environ=environ)
    pid = node.kill("db", signal=0)

    flag.touch()
    (found,) = eventually(lambda: node.status().notes)
    assert found.startswith(note)
    assert "planted" in found
    assert not node.status().warnings

    flag.unlink()
    eventually(lambda: not node.status().notes, within=60)
    assert node.kill("db", signal=0) == pid
