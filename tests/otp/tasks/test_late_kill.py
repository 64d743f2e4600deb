"""`kill` meets a call that has ended, but whose result the executor has not read."""

import pytest

import otp
from otp.testing import eventually
from tests.otp.programs import SECONDS_MAX

pytestmark = pytest.mark.long


def test_the_call_that_has_begun_since_survives(gate):
    second = gate.another("second")
    with otp.Executor(1) as executor:
        ended = executor.submit(gate.wait)
        other = executor.submit(second.wait)
        thread = executor._thread
        eventually(lambda: thread.sent == 2, within=SECONDS_MAX)

        def kill_late():
            gate.open()
            second.arrived()
            thread.kill(ended)

        thread.run_soon(kill_late)
        pid = ended.result(SECONDS_MAX)
        second.open()
        assert other.result(SECONDS_MAX) == pid


def test_a_process_gets_no_call_while_its_signal_is_on_the_way(gate, monkeypatch):
    with otp.Executor(1) as executor:
        ended = executor.submit(gate.wait)
        [pid] = gate.arrived()
        thread = executor._thread
        delayed = []
        monkeypatch.setattr(thread._control, "ask", delayed.append)
        executor.kill(ended)
        eventually(lambda: delayed, within=SECONDS_MAX)

        other = executor.submit(gate.wait)
        gate.open()
        ended.result(SECONDS_MAX)
        thread._own.control.ask(*delayed)
        assert other.result(SECONDS_MAX) != pid
