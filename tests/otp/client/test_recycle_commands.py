"""What commands make of a child with `recycle`."""

import pytest
from msgspec.structs import replace

from otp.client.control.lifecycle import unstable
from otp.core.requests import ProcessInfo

ROW = ProcessInfo("shop/web", "program", "running", pid=1, process="", restarts=0, started=9.9)


@pytest.mark.parametrize("status", ["running", "recycling"])
def test_a_wait_ends_although_each_run_is_young(status):
    row = replace(ROW, status=status, last_exit="normal: recycled")
    assert not unstable([row], "", now=10.0)
    assert unstable([replace(row, last_exit="normal")], "", now=10.0)
