"""A node stops while the disk of its log pauses."""

import os
import signal
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

import otp
from otp.client import start
from otp.core.requests import GetConditions
from otp.core.tree import LOG_STOP_SECONDS_MAX
from otp.node.services import LOGGER_SHUTDOWN_SECONDS
from otp.telemetry.log_format import LINES_LOST
from otp.testing import eventually
from tests.otp.programs import SECONDS_MAX, environ
from tests.system.help import row

pytestmark = pytest.mark.long


@pytest.fixture
def paused(home, tmp_path, gate):
    def begin(on_stall="wait", **variables):
        job = otp.ChildSpec("job", command=["sh", "-c", "echo row; exec sleep 600"])
        node = otp.start(
            otp.Supervisor("root", [job], max_restarts=0),
            logs=otp.LogOptions(dir=str(tmp_path), output="none", format="raw", on_stall=on_stall),
            preload=["tests.otp.telemetry.paused_disk"],
            environ=environ(GATE=gate.folder, **variables),
        )
        gate.arrived()
        return node

    return begin


def stop_from_outside(node):
    with otp.connect(run_dir=node.run_dir) as other:
        other.stop()


def give_up_then_terminate(node):
    node.kill("job")
    with otp.connect(run_dir=node.run_dir) as other:
        eventually(lambda: row(other, "otp/logger").status == "stopping", within=SECONDS_MAX)
    node.process.terminate()


@pytest.mark.parametrize(
    ("stop", "variables"),
    [
        (otp.StartedNode.close, {}),
        (stop_from_outside, {}),
        (stop_from_outside, {"SMALL_BUFFER": "1"}),
        (give_up_then_terminate, {}),
    ],
)
def test_a_stop_waits_for_the_disk(paused, gate, tmp_path, capfd, monkeypatch, stop, variables):
    monkeypatch.setattr(start, "STOP_SECONDS_MAX", LOGGER_SHUTDOWN_SECONDS + 1)
    with paused(**variables) as node, ThreadPoolExecutor() as threads:
        stopped = threads.submit(stop, node)
        with pytest.raises(subprocess.TimeoutExpired):
            node.process.wait(LOGGER_SHUTDOWN_SECONDS + 2)
        gate.open()
        stopped.result(SECONDS_MAX)
        node.process.wait(SECONDS_MAX)
    assert (tmp_path / "root@job.log").read_text() == "row\n"
    assert capfd.readouterr().err == ""


@pytest.mark.parametrize("options", [{"on_stall": "drop"}, {"SHORT_LIMIT": "1"}])
def test_a_stop_on_a_dead_disk_ends_and_names_the_loss(paused, capfd, options):
    with paused(**options) as node:
        node.process.terminate()
        assert node.process.wait(LOG_STOP_SECONDS_MAX - 1) == 0
    assert capfd.readouterr().err.count(LINES_LOST) == 1


def test_a_second_signal_ends_the_wait_and_names_the_loss(paused, capfd):
    with paused() as node:
        node.process.terminate()
        eventually(lambda: node.control.ask(GetConditions()).found, within=SECONDS_MAX)
        node.process.terminate()
        assert node.process.wait(SECONDS_MAX) == 1
    assert capfd.readouterr().err.count(LINES_LOST) == 1


def test_a_logger_that_hangs_gets_no_more_time(home):
    with otp.start(otp.Supervisor("root"), logs=otp.LogOptions(output="none")) as node:
        os.kill(row(node, "otp/logger").pid, signal.SIGSTOP)
        node.process.terminate()
        assert node.process.wait(LOG_STOP_SECONDS_MAX - 1) == 0
