"""`memory_max` with a shared model, and in a pool whose workers all leak."""

import importlib
import os

import pytest

import otp
from otp.core.requests import RecentReports
from otp.core.system.fork_memory import ServerMemory
from otp.supervisor.memory import used
from otp.testing import eventually

pytestmark = pytest.mark.long
MEGABYTE = 2**20
MODEL = """
import os, signal, otp
WEIGHTS = bytearray(b"x") * 150 * 2**20 if os.getpid() != {test} else b""
def overwrite():
    WEIGHTS[::4096] = bytes(len(WEIGHTS) // 4096)
    return os.getpid()
class Model(otp.Actor):
    def leak(self, size):
        self.leaked = b"x" * size
    def fork(self):
        if not os.fork():
            signal.pause()
"""


@pytest.fixture
def model(tmp_path, monkeypatch):
    (tmp_path / "large_model.py").write_text(MODEL.format(test=os.getpid()))
    monkeypatch.syspath_prepend(tmp_path)
    return importlib.import_module("large_model").Model


def test_only_the_memory_that_a_worker_adds_counts(otp_start, model):
    tasks = otp.task_pool(size=1, memory_max="60M")
    node = otp_start(otp.Supervisor("r", [otp.ChildSpec("m", model), tasks]))
    pids = {row.path: row.pid for row in node.processes()}

    def megabytes():
        return used([pids["r/m"]], 0, ServerMemory(pids["zygote"])) / MEGABYTE

    assert megabytes() < 15
    node.ref(model, "m").leak(40 * MEGABYTE)
    assert 40 < megabytes() < 55
    node.ref(model, "m").fork()
    assert 30 < megabytes() < 60
    with otp.Executor(node, "pool") as executor:
        assert executor.submit(os.getpid).result() == executor.submit(os.getpid).result()
        # This copies the shared pages, and leaves the resident size as it is.
        overwrite = importlib.import_module("large_model").overwrite
        assert executor.submit(overwrite).result() != executor.submit(os.getpid).result()


def test_a_leaking_pool_is_replaced_one_worker_at_a_time(otp_start, model):
    node = otp_start(otp.Supervisor("r", [otp.Pool("m", model, size=3, memory_max="40M")]))
    for number in range(3):
        node.ref(model, f"m/{number}").leak(42 * MEGABYTE)

    def replacements():
        reports = node.control.ask(RecentReports(100, False))
        return [report for report in reports if report.path.startswith("r/m/")][3:]

    # On a busy machine, measurements take long, and the node pauses 20 times as long between them.
    eventually(
        lambda: sum(isinstance(each, otp.ChildStarted) for each in replacements()) == 3, within=90
    )
    kinds = [type(each) for each in replacements() if not isinstance(each, otp.RestartDelayed)]
    assert kinds == [otp.ChildExited, otp.ChildStarted] * 3
