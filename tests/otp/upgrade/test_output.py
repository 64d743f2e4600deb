"""Programs do not block on their output during an upgrade."""

import fcntl
import os
import subprocess
import sys

import pytest

from otp.testing import eventually
from otp.upgrade import output
from otp.upgrade.output import USUAL_PIPE_BYTES, LargePipes
from tests.otp.upgrade.shops import APP, COMMAND_SECONDS_MAX, WORKER

LINES = 3_000
"""Of 1,000 bytes each, which is more than the largest pipe holds."""
CHATTY = f"""
import os, time
while not os.path.exists("importing"):
    time.sleep(0.02)
for number in range({LINES}):
    os.write(1, (b"%d " % number).ljust(999, b".") + b"\\n")
open("written", "w").close()
time.sleep(600)
"""
SLOW_IMPORT = """
while os.path.exists("slow") and "otp.zygote.zygote" in sys.orig_argv:
    open("importing", "w").close()
    time.sleep(0.02)
"""


def test_pipes_share_a_budget_and_get_their_size_back(monkeypatch):
    monkeypatch.setattr(output, "ALL_PIPES_BYTES_MAX", 10 * USUAL_PIPE_BYTES)
    usual, resized = os.pipe(), os.pipe()
    ends = [usual[0], resized[0]]

    def sizes():
        return [fcntl.fcntl(fd, fcntl.F_GETPIPE_SZ) // USUAL_PIPE_BYTES for fd in ends]

    try:
        fcntl.fcntl(resized[1], fcntl.F_SETPIPE_SZ, 2 * USUAL_PIPE_BYTES)
        old = LargePipes(())
        old.enlarge(ends)
        assert sizes() == [4, 2]

        LargePipes(old.enlarged).shrink(ends)
        assert sizes() == [1, 2]
    finally:
        for fd in (*usual, *resized):
            os.close(fd)


@pytest.mark.long
def test_output_is_logged_while_the_workers_modules_import(shop):
    shop.write("chatty.py", CHATTY)
    shop.write("app.py", APP + SLOW_IMPORT)
    before = shop.run(f"{{id: web, command: [{sys.executable}, chatty.py]}}", WORKER)
    shop.write("slow", "")

    with subprocess.Popen(shop.command("upgrade"), cwd=shop.folder) as command:
        try:
            eventually((shop.folder / "written").exists, within=COMMAND_SECONDS_MAX)
        finally:
            (shop.folder / "slow").unlink()

    assert command.returncode == 0
    assert shop.pids() == before
    lines = shop.must("logs", "web", "-n", "10000").splitlines()
    assert [int(line.split()[-2]) for line in lines if line.endswith("...")] == [*range(LINES)]
