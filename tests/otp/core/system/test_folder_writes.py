import contextlib
import errno
import threading
from unittest.mock import Mock

import pytest

from otp.core.system import folder_writes
from otp.core.system.folder_writes import STALLED, patiently, problems
from otp.testing import eventually


@pytest.fixture(autouse=True)
def _no_earlier_failure(monkeypatch):
    monkeypatch.setattr(folder_writes, "_failed", {})
    monkeypatch.setattr(folder_writes, "_is_stuck", {})
    monkeypatch.setattr(folder_writes, "PATIENCE_SECONDS", 30)


def test_a_failure_is_named_until_a_write_succeeds_or_it_is_old(monkeypatch):
    full = Mock(side_effect=OSError(errno.ENOSPC, "No space"))
    for folder in ("/a", "/b"):
        with pytest.raises(OSError, match="No space"):
            patiently(folder, full)
    assert problems() == {"/a": "No space", "/b": "No space"}

    patiently("/a", Mock())
    assert problems() == {"/b": "No space"}

    monkeypatch.setattr(folder_writes, "FAILED_SECONDS", 0)
    assert problems() == {}


def test_a_path_that_python_refuses_says_nothing_of_the_disk():
    with pytest.raises(OSError, match="too long"):
        patiently("/a", Mock(side_effect=OSError("AF_UNIX path too long")))

    assert problems() == {}


def test_a_stall_costs_one_wait_and_one_thread(monkeypatch):
    monkeypatch.setattr(folder_writes, "PATIENCE_SECONDS", 0)
    monkeypatch.setattr(folder_writes, "STALL_SECONDS", 0)
    thawed = threading.Event()
    later = Mock()

    with pytest.raises(TimeoutError):
        patiently("/a", thawed.wait)
    eventually(lambda: problems() == {"/a": STALLED})
    with pytest.raises(TimeoutError):
        patiently("/a", later)
    with contextlib.suppress(TimeoutError):
        patiently("/a", insisted := Mock(), insists=True)

    thawed.set()
    eventually(lambda: not problems())
    eventually(lambda: insisted.called)
    later.assert_not_called()
