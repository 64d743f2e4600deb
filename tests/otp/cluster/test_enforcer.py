"""The kernel kills guarded process groups with their lease holder. This test plays the node."""

import os
import signal
import subprocess
import sys
from contextlib import ExitStack

import psutil
import pytest

from otp.core.system.kill_switch import HolderConnection, KillSwitch, guard_group
from otp.testing import eventually
from tests.system.machines.test_sandboxes import without

SECONDS_MAX = 30
HOLDER = """
import resource, sys
from otp.cluster.enforcer import Enforcer, now

resource.setrlimit(resource.RLIMIT_NOFILE, (100, 100))
enforcer = Enforcer(int(sys.argv[1]))
for line in sys.stdin:
    print(eval(line), flush=True)
"""


class Session:
    def __init__(self, cleanup):
        self._cleanup = cleanup
        self.switch = KillSwitch()
        cleanup.callback(self.switch.close)
        fd = self.switch.holder_fd
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
        self.holder = self.start(sys.executable, "-c", HOLDER, str(fd), pass_fds=[fd], **pipes)
        self.switch.holder_started(self.holder.pid)
        assert self.ask("1") == "1"

    def start(self, *command, **options):
        process = subprocess.Popen(command, start_new_session=True, **options)
        self._cleanup.enter_context(process)
        self._cleanup.callback(process.kill)
        return process

    def guarded(self):
        process = self.start("sleep", "600")
        guard_group(self.switch.fd_for_child(), process.pid)
        return process

    def ask(self, expression):
        print(expression, file=self.holder.stdin, flush=True)
        return self.holder.stdout.readline().strip()

    def freeze(self):
        self.holder.send_signal(signal.SIGSTOP)
        os.waitid(os.P_PID, self.holder.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)


@pytest.fixture
def session():
    with ExitStack() as cleanup:
        yield Session(cleanup)


def test_the_deadline_kills_although_the_holder_is_frozen(session):
    process = session.guarded()
    session.ask("enforcer.set_deadline(now() + 0.05)")
    session.holder.send_signal(signal.SIGSTOP)
    assert process.wait(SECONDS_MAX) == -signal.SIGKILL
    assert not session.switch.is_armed


@pytest.mark.long
def test_a_tripwire_works_before_the_holder_has_read_it(session):
    session.freeze()
    process = session.guarded()
    session.holder.kill()
    assert process.wait(SECONDS_MAX) == -signal.SIGKILL


@pytest.mark.long
def test_nothing_can_start_after_a_missed_deadline(session):
    fd = session.switch.fd_for_child()
    assert session.ask("enforcer.set_deadline(now() - 1)") == ""
    session.holder.wait(SECONDS_MAX)
    process = session.start("sleep", "600")
    with pytest.raises(BrokenPipeError):
        guard_group(fd, process.pid)
    process.terminate()
    assert process.wait() == -signal.SIGTERM


@pytest.mark.long
def test_exits_free_their_descriptors_and_harm_no_other_process(session):
    survivor = session.guarded()
    for _ in range(100):
        process = session.guarded()
        process.kill()
        process.wait()
    last = session.guarded()
    eventually(lambda: psutil.Process(survivor.pid).status() == psutil.STATUS_SLEEPING)
    assert session.ask("enforcer.kill_all(0)") == "True"
    assert survivor.wait(SECONDS_MAX) == last.wait(SECONDS_MAX) == -signal.SIGKILL


@pytest.mark.long
@pytest.mark.parametrize("zygote", ["confirms", "hangs", "dies"])
def test_an_early_release_needs_the_confirmation_of_the_zygote(session, zygote):
    connection = HolderConnection()
    connection.connect(session.switch.fd_for_child())
    with connection._sock:
        if zygote == "confirms":
            connection.confirm_all_reaped()
        elif zygote == "dies":
            connection._sock.close()
        assert session.ask("enforcer.kill_all(0.01)") == str(zygote == "confirms")


@pytest.mark.long
@pytest.mark.parametrize(
    ("call", "error", "cause"),
    [("timer_create", 1, "timer_create is not available"), ("timer_settime", 0, "survived")],
)
def test_the_self_test_finds_a_call_that_fails_or_does_nothing(tmp_path, call, error, cause):
    code = "from otp.cluster import enforcer as e; e.SELF_TEST_SECONDS_MAX = 0.1; e.Enforcer(0)"
    last_line = without(call, tmp_path, "-c", code, error=error).stderr.splitlines()[-1]
    assert "the kernel cannot enforce" in last_line
    assert cause in last_line
