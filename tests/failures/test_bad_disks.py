"""A node whose run directory, state and logs are on a file system that freezes, or fills up."""

import contextlib
import json
import os
import signal
import subprocess
import sys
from pathlib import Path

import psutil
import pytest

import otp
from otp.core.requests import GetConditions
from otp.telemetry.log_writer import BUFFER_BYTES
from otp.testing import eventually
from tests.failures.lab import NOTIFY
from tests.otp.programs import COUNTER, environ, write
from tests.system.help import PATIENCE_SECONDS, leaves_nothing, row

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(os.getuid() != 0, reason="only root can mount a file system"),
]

AS_USER = ["unshare", "-U", "--map-user=1000", "--map-group=1000"]
"""Root's nodes keep their notify sockets in /run."""
TALKER = """
import os, signal
def talk(*_):
    for number in range(int(open("lines").read())):
        print(f"{number:01000}")
    print(end="", flush=True)
    open("done", "w").close()
signal.signal(signal.SIGUSR1, talk)
print("up", flush=True)
while True:
    signal.pause()
"""


def wait(condition):
    return eventually(condition, within=PATIENCE_SECONDS)


@pytest.fixture
def disk(tmp_path_factory):
    folder = tmp_path_factory.mktemp("d")
    image = folder.with_suffix(".img")
    commands = ["mkfs.ext4", "-q", image, "200M"], ["mount", "-o", "loop", image, folder]
    for command in ([*AS_USER, "true"], *commands):
        try:
            subprocess.run(command, check=True, capture_output=True)
        except OSError, subprocess.CalledProcessError:
            pytest.skip(f"{command[0]} does not work here")
    yield folder
    subprocess.run(["umount", "--lazy", folder], check=True)
    image.unlink()


@contextlib.contextmanager
def frozen(disk):
    """The thaw does not depend on this process: nothing could end those that wait for the disk."""
    script = 'fsfreeze -f "$0" && echo && read _; fsfreeze -u "$0"'
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen(["sh", "-c", script, disk], **pipes, start_new_session=True) as shell:
        assert shell.stdout.readline()
        yield


class Site:
    def __init__(self, folder, disk, **logs):
        self.folder = folder
        python = [sys.executable, "-S", "-c"]
        logs |= {"dir": f"{disk}/logs", "output": "none", "format": "raw", "max_bytes": "infinity"}
        tree = {
            "id": "shop",
            "max_restarts": 100,
            "node": {"logs": logs},
            "children": [
                {"id": "talker", "command": [*python, TALKER], "ready": {"log": "up"}},
                {"id": "line", "command": [*python, TALKER], "ready": {"log": "up"}},
                {"id": "notify", "command": [*python, NOTIFY], "ready": "notify"},
                {"id": "late", "command": [*python, NOTIFY], "ready": "notify", "autostart": False},
                {"id": "counter", "start": "counter:Counter"},
                {
                    "id": "job",
                    "command": ["true"],
                    "schedule": "0 0 1 1 *",
                    "success_within": "400d",
                },
            ],
        }
        write(folder, counter_py=COUNTER, supervisors_yaml=json.dumps(tree))
        self._env = environ(OTP_RUNS_DIR=f"{disk}/runs")
        self._file = disk / "logs/shop@talker.log"
        self.node = otp.connect(run_dir=json.loads(self.otp("run", "-d", "--json"))["run_dir"])
        self.pids = {one.path: one.pid for one in self.node.processes()}

    def otp(self, *words):
        command = [*AS_USER, sys.executable, "-m", "otp", *words]
        options = {"cwd": self.folder, "env": self._env, "timeout": PATIENCE_SECONDS}
        return subprocess.check_output(command, text=True, **options)

    def talk(self, lines):
        (self.folder / "lines").write_text(str(lines))
        self.node.kill("talker", signal=signal.SIGUSR1)

    def has_talked(self):
        return (self.folder / "done").exists()

    def written(self):
        return [int(line) for line in self._file.read_text().split()[1:]]

    def warnings(self):
        return {one.kind: one.text for one in self.node.control.ask(GetConditions()).found}

    def notify_address(self, id):
        return psutil.Process(row(self.node, f"shop/{id}").pid).environ()["NOTIFY_SOCKET"]


@contextlib.contextmanager
def running(*args, **logs):
    with leaves_nothing():
        site = Site(*args, **logs)
        with site.node:
            try:
                yield site
                assert row(site.node, "otp/logger").pid == site.pids["otp/logger"]
            finally:
                site.node.stop()


def test_a_frozen_disk_stops_no_restart_no_status_and_no_program(tmp_path, disk):
    lines = 16 * 1024 * 1024 // 1000
    with running(tmp_path, disk) as site:
        node = site.node
        address = site.notify_address("notify")
        with frozen(disk):
            assert not site.warnings()  # nobody has written yet
            site.talk(lines)
            wait(site.has_talked)

            for id in ("line", "notify", "counter"):
                with node.expect(otp.ChildStarted, f"shop/{id}", timeout=PATIENCE_SECONDS):
                    node.kill(id)
            assert site.notify_address("notify") == address == str(Path(address).resolve())
            node.restart_child("/", "late")
            node.restart_child("/", "job")

            folders = (f"{disk}/logs (", f"{disk}/runs (", f"{node.run_dir} (")
            wait(lambda: all(map(site.warnings().get("bad_disk", "").count, folders)))
            status = site.otp("status")
            assert "the disk has stalled" in status
            assert "all is well" not in status

        wait(lambda: not site.warnings())
        wait(lambda: site.written() == [*range(lines)])


@pytest.mark.parametrize("on_stall", ["wait", "drop"])
def test_beyond_the_buffer(tmp_path, disk, on_stall):
    lines = BUFFER_BYTES // 1000 + 3000
    with running(tmp_path, disk, on_stall=on_stall) as site:
        with frozen(disk):
            site.talk(lines)
            if on_stall == "drop":
                wait(site.has_talked)
                wait(lambda: "dropped_logs" in site.warnings())
            else:
                wait(site.warnings)
                assert not site.has_talked()

        wait(site.has_talked)
        if on_stall == "wait":
            wait(lambda: site.written() == [*range(lines)])
        else:
            wait(lambda: "lines were dropped" in site.otp("events"))
            count = site.otp("events").partition(" lines were dropped")[0].split()[-1]
            wait(lambda: len(site.written()) == lines - int(count))
