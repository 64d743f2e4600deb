"""Waits for one descriptor, and the descriptors that a process inherits."""

import math
import os
import socket
import subprocess
import sys
import time

import pytest

from otp.core.system import descriptors
from otp.core.system.descriptors import is_readable, is_writable

SECONDS_MAX = 60

CLOSES = """
import os
from otp.core.system.descriptors import close_inherited

kept, _, _ = os.dup(0), os.dup(0), os.dup2(0, 900)
close_inherited(keep=kept)
print(kept, *(fd for fd in range(1000) if os.path.exists(f"/proc/self/fd/{fd}")))
"""


@pytest.fixture
def pair():
    ours, theirs = socket.socketpair()
    with ours, theirs:
        yield ours, theirs


@pytest.mark.parametrize("seconds", [-1, 0, 30 * 24 * 3600, 1e12, math.inf])
def test_any_timeout_is_accepted(pair, seconds):
    ours, theirs = pair
    theirs.send(b"x")

    assert is_readable(ours.fileno(), seconds)
    assert is_writable(ours.fileno(), seconds)


def test_a_timeout_that_has_passed_does_not_wait(pair):
    assert not is_readable(pair[0].fileno(), -1)  # for `poll`, this means no limit


def test_a_long_wait_goes_on_after_each_step(pair, monkeypatch):
    monkeypatch.setattr(descriptors, "POLL_SECONDS_MAX", 0.001)
    began = time.monotonic()

    assert not is_readable(pair[0].fileno(), 0.02)
    assert time.monotonic() - began >= 0.02


def test_a_hang_up_ends_the_wait():
    reader, writer = os.pipe()
    os.close(writer)

    with open(reader, "rb"):
        assert is_readable(reader, SECONDS_MAX)


def test_only_the_standard_streams_and_one_more_stay_open():
    command = [sys.executable, "-c", CLOSES]
    output = subprocess.check_output(command, stdin=subprocess.DEVNULL, timeout=SECONDS_MAX)

    kept, *still_open = map(int, output.split())
    assert still_open == [0, 1, 2, kept]
