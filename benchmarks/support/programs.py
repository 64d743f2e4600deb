"""A tiny program for the restart benchmark, and other supervisors that can run it.

The program writes its pid to a FIFO and then sleeps. So the time of a restart is the same for all
supervisors: from kill -9 to the next pid. The program is C if there is a compiler, else shell.
"""

from __future__ import annotations

import contextlib
import os
import select
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from importlib.util import find_spec
from pathlib import Path
from time import perf_counter
from typing import Final

SOURCE: Final = """
#include <fcntl.h>
#include <stdio.h>
#include <unistd.h>
int main(int argc, char **argv) {
    char text[16];
    int fd = open(argv[1], O_WRONLY);
    if (fd < 0 || write(fd, text, snprintf(text, sizeof text, "%d\\n", getpid())) < 0) return 1;
    close(fd);
    for (;;) pause();
}
"""
SHELL: Final = 'echo $$ > "$0"; exec sleep 1000000'
RESTART_S_MAX: Final = 10.0
SHUTDOWN_S_MAX: Final = 10.0

SUPERVISORD: Final = """
[supervisord]
nodaemon=true
logfile={folder}/supervisord.log
pidfile={folder}/supervisord.pid
[program:tiny]
command={command}
startsecs=0
startretries=1000000
"""
CIRCUS: Final = """
[circus]
endpoint = ipc://{folder}/endpoint
pubsub_endpoint = ipc://{folder}/pubsub
loglevel = ERROR
[watcher:tiny]
cmd = {command}
copy_env = True
"""
PM2: Final = """{{"apps": [{{
    "name": "tiny", "script": "{command}", "interpreter": "none", "max_restarts": 1000000,
    "vizion": false, "out_file": "/dev/null", "error_file": "/dev/null"
}}]}}"""
PYTHON: Final = (sys.executable, "-W", "ignore", "-m")
PEERS: Final = {
    "supervisord": ((*PYTHON, "supervisor.supervisord", "-c"), "supervisord.conf", SUPERVISORD),
    "circus": ((*PYTHON, "circus.circusd"), "circus.ini", CIRCUS),
    "PM2": (("pm2-runtime", "start"), "ecosystem.json", PM2),
}
"""The command of each supervisor, and its configuration for the tiny program."""


def compiled(folder: Path) -> list[str]:
    """Compiles the tiny program and returns its command, without the FIFO."""
    compiler = shutil.which("cc")
    if compiler is None:
        return ["/bin/sh", "-c", SHELL]
    source, program = folder / "tiny.c", folder / "tiny"
    source.write_text(SOURCE)
    subprocess.run([compiler, "-O1", "-o", program, source], check=True)
    return [str(program)]


class Tiny:
    """The command of a tiny program, and the pid that it reported last."""

    def __init__(self, command: list[str], fifo: Path) -> None:
        os.mkfifo(fifo)
        self.command = [*command, str(fifo)]
        self._fd = os.open(fifo, os.O_RDWR | os.O_NONBLOCK)
        self._poll = select.poll()
        self._poll.register(self._fd, select.POLLIN)
        self.pid = 0

    def wait(self, seconds: float = RESTART_S_MAX) -> int:
        """Waits for the next start and returns the pid. Raises RuntimeError after the timeout."""
        if not self._poll.poll(seconds * 1000):
            raise RuntimeError(f"{self.command[0]} did not start within {seconds:g} s")
        self.pid = int(os.read(self._fd, 64).split()[-1])
        return self.pid

    def restart_s(self) -> float:
        """Kills the program; seconds until its supervisor has restarted it."""
        start = perf_counter()
        os.kill(self.pid, signal.SIGKILL)
        self.wait()
        return perf_counter() - start

    def floor_s(self) -> float:
        """Floor: seconds to kill, wait, fork and execute the program, until its pid arrives."""
        victim = self._fork()
        self.wait()
        start = perf_counter()
        os.kill(victim, signal.SIGKILL)
        os.waitpid(victim, 0)
        pid = self._fork()
        self.wait()
        seconds = perf_counter() - start
        os.kill(pid, signal.SIGKILL)
        os.waitpid(pid, 0)
        return seconds

    def _fork(self) -> int:
        pid = os.fork()
        if pid == 0:
            try:
                os.execv(self.command[0], self.command)
            finally:
                os._exit(127)
        return pid

    def close(self) -> None:
        os.close(self._fd)


@contextlib.contextmanager
def tiny_programs() -> Iterator[Callable[[str], Tiny]]:
    """Yields a function that creates tiny programs by name, each with its own FIFO."""
    programs: list[Tiny] = []
    with tempfile.TemporaryDirectory(prefix="bench") as name:
        folder = Path(name)
        command = compiled(folder)

        def make(name: str) -> Tiny:
            programs.append(Tiny(command, folder / name))
            return programs[-1]

        try:
            yield make
        finally:
            for tiny in programs:
                tiny.close()


@contextlib.contextmanager
def supervised_by(peer: str, tiny: Tiny) -> Iterator[None]:
    """Runs the tiny program with another supervisor."""
    start, name, config = PEERS[peer]
    with tempfile.TemporaryDirectory(prefix="bench") as folder:
        file = Path(folder, name)
        # The supervisors quote words with spaces differently.
        script = Path(folder, "run")
        script.write_text("#!/bin/sh\nexec " + " ".join(f"'{word}'" for word in tiny.command))
        script.chmod(0o755)
        file.write_text(config.format(folder=folder, command=script))
        environ = os.environ | {"PM2_HOME": folder, "PM2_DISABLE_VERSION_CHECK": "true"}
        with subprocess.Popen(
            [*start, str(file)], env=environ, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
        ) as process:
            try:
                tiny.wait()
                yield
            finally:
                process.terminate()
                process.wait(SHUTDOWN_S_MAX)


def installed(peer: str) -> bool:
    """True if this supervisor is installed: `pip install -e '.[bench]'`, `npm install -g pm2`."""
    command = PEERS[peer][0]
    if command[: len(PYTHON)] != PYTHON:
        return shutil.which(command[0]) is not None
    return find_spec(command[len(PYTHON)].partition(".")[0]) is not None
