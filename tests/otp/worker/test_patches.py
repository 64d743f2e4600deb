import pytest

from tests.otp.programs import GEVENT, run_python

WAIT = """
from otp.worker.patches import blocking_poll
other = gevent.spawn(int)
blocking_poll().poll(1)
print(other.ready())
"""


@pytest.mark.long
def test_no_other_greenlet_runs_during_a_blocking_poll():
    pytest.importorskip("gevent")

    done = run_python("-c", GEVENT + WAIT)

    assert (done.returncode, done.stdout) == (0, "False\n"), done.stderr
