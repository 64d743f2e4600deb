"""Runs `ballot cluster` on a folder that keeps its elections, and commands of `ballot`.

`RealCluster` of the system tests always starts empty, and deletes its elections when it stops.
"""

import json
import os
import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cached_property
from pathlib import Path
from typing import Any

from ballot.cluster.embedded import find_cluster, site_addresses
from otp.testing import eventually
from tests.support.ports import ports_in_a_row
from tests.system.elections.clusters import HOST_NODES_AND_SITES, Done, ballot, wait_for_site

BALLOT = (sys.executable, "-m", "ballot")
SECONDS_MAX = 180.0
"""For a start or stop with all elections of an archive, on a busy machine."""


def run(*words: object) -> str:
    """Runs a command of `ballot` in this process, and returns its output. It must succeed."""
    done = ballot(*map(str, words))
    assert done.returncode == 0, f"ballot {' '.join(map(str, words))}: {done}"
    return done.stdout


class Cluster:
    """A running cluster. Commands find it with the options in `where`."""

    def __init__(self, folder: Path, process: subprocess.Popen, output: Path, port: int) -> None:
        self.folder, self._process, self._output, self._port = folder, process, output, port
        self.where = ("--run-dir", str(folder))

    def ballot(self, *words: str) -> Done:
        """Runs a command that may fail."""
        return ballot(*words, *self.where)

    def run(self, *words: object) -> str:
        """Runs a command that must succeed, and returns its output."""
        return run(*words, *self.where)

    def json(self, *words: object) -> Any:
        return json.loads(self.run(*words, "--json"))

    @cached_property
    def sites(self) -> dict[str, str]:
        """Waits for the sites. Returns their addresses by community, without a final slash."""
        lines = self.printed(r"(  [A-Z]{2} .*\n){4}")
        addresses = site_addresses(find_cluster(self.folder).nodes, self._port)
        urls = {name: f"http://{address}" for name, address in addresses.items()}
        for url in urls.values():
            if url not in lines:  # on a busy machine, its supervisor may need another attempt
                print(lines, file=sys.stderr)
                wait_for_site(f"{url}/")
        return urls

    def printed(self, pattern: str) -> str:
        """Waits until the cluster has printed a match, and returns it."""

        def found() -> re.Match[str] | None:
            assert self._process.poll() is None, f"the cluster exited:\n{self._output.read_text()}"
            return re.search(pattern, self._output.read_text())

        return eventually(found, within=SECONDS_MAX, what=f"{pattern} in {self._output}")[0]


@contextmanager
def running(folder: Path, *options: str, **environ: str) -> Iterator[Cluster]:
    """Starts a cluster with `--dir FOLDER`, and stops it like Ctrl-C.

    Its other files go into the parent of `folder`. Its sites send mails only with `SMTP_URL=...`.
    """
    output, port = folder.with_suffix(".log"), ports_in_a_row(HOST_NODES_AND_SITES)
    words = [*BALLOT, "cluster", "--dir", folder, "--list-votes", *options]
    words += ["--run-dir", folder.parent / "runs", "--base-port", str(port)]
    env = os.environ | {"SMTP_URL": "", "MAIL_FROM": "office@club.example"} | environ
    with output.open("w") as file:
        process = subprocess.Popen(words, stdout=file, stderr=file, env=env)
    try:
        cluster = Cluster(folder, process, output, port)
        cluster.printed("are ready")
        yield cluster
    except BaseException:
        print(f"{output} ends with:\n{output.read_text()[-3000:]}", file=sys.stderr)
        raise
    finally:
        interrupt(process)
    assert process.returncode == 0, f"the cluster did not stop cleanly:\n{output.read_text()}"


def interrupt(process: subprocess.Popen) -> None:
    """Stops a process like Ctrl-C, and kills it if that fails."""
    with process:
        try:
            process.send_signal(signal.SIGINT)
            process.wait(SECONDS_MAX)
        finally:
            process.kill()
