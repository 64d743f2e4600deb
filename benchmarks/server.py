"""What `ballot serve` costs: its memory when idle, and the time of a start.

Memory is the proportional share (PSS) of all its processes, also that of the officers. It has no
proxy. Final votes sleep here after a second, and by default after ten minutes without a request.
"""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from itertools import islice
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from time import monotonic, sleep
from typing import Final
from urllib.request import urlopen

import psutil

import otp
from ballot.authorization import read_token
from ballot.client import Elections, new_id
from ballot.cluster.embedded import default_run_dir
from ballot.cluster.node import SERVER_FILE, load_node
from ballot.election.messages import CastBallot, CloseElection, OpenElection, ValidateElection
from ballot.requests import GROUP
from benchmarks.report import Results, at_most, repeats, run
from benchmarks.support.clusters import BASE_PORT, ballots, carry_out, create_election
from otp.testing import eventually

OPEN, FURTHER, FINAL, FINAL_QUICK, BALLOTS, STARTS = 4, 16, 100, 20, 20, 3
PORT: Final = BASE_PORT + 96
URL: Final = f"http://127.0.0.1:{PORT}"
WAIT_SECONDS_MAX: Final = 120.0
SETTLE_SECONDS, SETTLE_SECONDS_QUICK = 20.0, 3.0
"""After work, processes still exit, and the kernel merges equal pages."""


def get(path: str) -> None:
    """Asks for a page until it is there."""

    def answers() -> bool:
        with urlopen(f"{URL}{path}", timeout=WAIT_SECONDS_MAX) as answer:
            return bool(answer.status == 200)

    eventually(answers, within=WAIT_SECONDS_MAX, ignoring=(OSError,), what=path)


class Server:
    """A server in a folder of its own."""

    def __init__(self, folder: Path, settle_seconds: float) -> None:
        self._folder, self._settle_seconds = folder / "votes", settle_seconds
        self._environ = {**os.environ, "XDG_STATE_HOME": str(folder)}
        self._pid = 0
        self.start_seconds: list[float] = []
        """Of each start, until the site has answered."""

    def _words(self, *words: str) -> list[str]:
        return [sys.executable, "-P", "-m", "ballot", *words]

    @contextmanager
    def running(self) -> Iterator[None]:
        """Runs it for a block."""
        words = self._words("serve", "--dir", str(self._folder), "--url", URL, "--name", "Club")
        began = monotonic()
        with subprocess.Popen(words, env=self._environ, stdout=sys.stderr) as process:
            try:
                get("/")
                self.start_seconds.append(monotonic() - began)
                self._pid = process.pid
                yield
            finally:
                process.terminate()

    def prepare(self) -> None:
        """Appoints an officer, and lets final votes sleep soon after the next start."""
        words = self._words("officer", "Ann Lee")
        subprocess.run(words, env=self._environ, stdout=subprocess.DEVNULL, check=True)
        with (self._folder / SERVER_FILE).open("a") as file:
            file.write("sleep_idle: 1s\n")

    async def hold(self, keys: list[str], *, final: bool = False) -> None:
        """Opens questions, and casts some ballots in each."""
        file = load_node(self._folder / SERVER_FILE)
        token = read_token(Path(file.token_file))
        async with Elections([file.options()["run_dir"]], token=token) as elections:
            for key in keys:
                await create_election(elections, key)
                await carry_out(elections, OpenElection, key)
                for ballot in islice(ballots(key), BALLOTS):
                    cast = CastBallot(command_id=new_id(), key=key, actor="voter", ballot=ballot)
                    await elections.command(cast)
                for kind in (CloseElection, ValidateElection) if final else ():
                    await carry_out(elections, kind, key)

    def idle_mib(self, awake: int) -> float:
        """Returns its memory, when only so many questions have a process."""
        get("/office")
        with otp.Node(load_node(self._folder / SERVER_FILE).options()["run_dir"]) as node:
            eventually(lambda: len(node.which_children(GROUP)) == awake, within=WAIT_SECONDS_MAX)
        sleep(self._settle_seconds)
        main, used = psutil.Process(self._pid), 0
        for process in (main, *main.children(recursive=True)):
            with suppress(psutil.NoSuchProcess):
                used += process.memory_full_info().pss
        return used / (1 << 20)


def measure(quick: bool) -> Results:
    """Fills one server step by step."""
    final = FINAL_QUICK if quick else FINAL
    (on_disk := default_run_dir("benchmarks")).mkdir(parents=True, exist_ok=True)
    with TemporaryDirectory(dir=on_disk) as folder:
        server = Server(Path(folder), SETTLE_SECONDS_QUICK if quick else SETTLE_SECONDS)
        with server.running():
            server.prepare()
        with server.running():
            asyncio.run(server.hold([f"club/open{number}" for number in range(OPEN)]))
            idle = server.idle_mib(OPEN)
            asyncio.run(server.hold([f"club/final{number}" for number in range(final)], final=True))
            with_final = server.idle_mib(OPEN)
            asyncio.run(server.hold([f"club/more{number}" for number in range(FURTHER)]))
            further = (server.idle_mib(OPEN + FURTHER) - with_final) / FURTHER
        for _ in range(repeats(STARTS)):
            with server.running():
                pass
    first, later = server.start_seconds[0], median(server.start_seconds[-repeats(STARTS) :])
    rows = [
        at_most(f"server: memory with officers and {OPEN} open questions", "MiB", idle, 250),
        at_most(f"server: the same with {final} final ones", "MiB", with_final, 250),
        at_most("server: each further open question", "MiB", further, 8),
        at_most("server: first start, until the site answers", "s", first, 15),
        at_most("server: a start with all these questions", "s", later, 15),
    ]
    return {"start_seconds": server.start_seconds}, rows


if __name__ == "__main__":
    run("server", __doc__, measure)
