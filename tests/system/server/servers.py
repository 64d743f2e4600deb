"""`ballot serve`, as people start it: see `Server`."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Sequence
from contextlib import closing, suppress
from pathlib import Path
from urllib.request import urlopen

import psutil

import otp
from ballot.authorization import read_token
from ballot.cluster.node import SERVER_FILE, NodeFile, load_node
from ballot.cluster.sites import Sites
from ballot.cluster.topology import parse_node
from ballot.web.secret.key_file import KeyFile
from ballot.web.secret.key_folder import KeyFolder
from otp.testing import eventually
from tests.support.orphans import MARK, marked
from tests.support.ports import free_ports
from tests.system.elections.clusters import SECONDS_MAX, AnyCluster
from tests.system.power.processes import kill_marked
from tests.system.visitors.officers import Browser

NAME, CODE = "Lindenhof owners", "LINDENHO"


def two_ports() -> int:
    """Returns a free port, whose successor is free, too."""
    while True:
        first, second = free_ports(2)
        if second == first + 1:
            return first


class Server(AnyCluster):
    """A server in `folder`, which runs inside a `with` block. It is a cluster with one site.

    `options` are those of the first start, such as `--list-votes` or `--restore FILE`; `typed` is
    its standard input. Without `--url`, links lead to the port of the site. `before` is a program
    that runs the command. What the server prints is in `output()`.
    """

    def __init__(
        self,
        folder: Path,
        *options: str,
        typed: str = "",
        before: Sequence[str] = (),
        **environ: str,
    ) -> None:
        self.run_dir, self.port = folder, two_ports()
        self.url = f"http://127.0.0.1:{self.port}/"
        self.state_home = folder.with_name(f"{folder.name}-state")
        """Its XDG_STATE_HOME, so that the commands of other tests do not find it."""
        self._first = ("--url", self.url, "--name", NAME, "--port", str(self.port), *options)
        self._typed, self._before = typed, before
        self._mark = os.urandom(8).hex()
        self._environ = {**environ, "XDG_STATE_HOME": str(self.state_home)}
        self._output = folder.with_name(f"{folder.name}.log")
        self._process: subprocess.Popen[str] | None = None

    def __enter__(self) -> Server:
        self.start(*self._first)
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        try:
            if kind is None and self._process is not None:
                self.stop()
        finally:
            self.power_cut()
            print(self.output())  # pytest shows it after a failure

    @property
    def file(self) -> NodeFile:
        """The file of its node."""
        return load_node(self.run_dir / SERVER_FILE)

    def working_key(self, election: str) -> bytes | None:
        """Returns the private key of a secret vote, if the state folder has it."""
        file = KeyFolder(Path(self.file.key_dir or ""), self.run_dir).existing_file()
        if file is None:
            return None
        with closing(KeyFile(file)) as keys:
            return keys.get(election, "key")

    def output(self) -> str:
        """Returns what all its runs have printed."""
        return self._output.read_text()

    def start(self, *options: str) -> None:
        """Runs `ballot serve --dir`, and waits until all its processes have started."""
        assert self._process is None
        command = [sys.executable, "-m", "ballot", "serve", "--dir", str(self.run_dir), *options]
        session = f"{os.environ.get(MARK, '')}/{self._mark}"
        with self._output.open("a") as output:
            self._process = process = subprocess.Popen(
                [*self._before, *command],
                env={**os.environ, **self._environ, MARK: session},
                stdin=subprocess.PIPE,
                stdout=output,
                stderr=output,
                text=True,
                start_new_session=True,  # no terminal: a passphrase comes from `typed`
            )

        def answers() -> bool:
            if process.poll() is not None:
                return True
            with urlopen(f"{self.url}health", timeout=SECONDS_MAX), self.node() as node:
                return all(child.state == "running" for child in node.which_children("web"))

        try:
            assert process.stdin is not None
            with suppress(BrokenPipeError), process.stdin:
                process.stdin.write(self._typed)
            eventually(answers, within=2 * SECONDS_MAX, ignoring=(OSError, otp.OtpError))
            assert process.poll() is None, self.output()
        except BaseException:
            self.power_cut()
            raise
        file = self.file
        self.code = parse_node(file.name).data_centre
        self.nodes, self.sockets = [file.name], Path(file.socket_dir)
        self.token = read_token(Path(file.token_file))
        self.sites = Sites({self.code: f"127.0.0.1:{self.port}"})

    def node(self, name: str = "") -> otp.Node:
        """Returns a handle for its node."""
        return otp.Node(self.file.options()["run_dir"])

    def processes(self) -> list[psutil.Process]:
        """Returns all its processes."""
        return marked(self._mark)

    def stop(self) -> None:
        """Stops it as systemd does."""
        assert self._process is not None
        main = psutil.Process(self._process.pid)
        (main.children()[0] if self._before else main).send_signal(signal.SIGTERM)
        assert self._process.wait(SECONDS_MAX) == 0, self.output()
        self.power_cut()

    def power_cut(self) -> None:
        """Kills all its processes."""
        kill_marked(self._mark)
        if self._process is not None:
            self._process.kill()
            self._process.wait()
        self._process = None
        with suppress(otp.SpecError):
            if not (sockets := Path(self.file.socket_dir)).is_relative_to(self.run_dir):
                shutil.rmtree(sockets, ignore_errors=True)

    def officer(self, name: str) -> Browser:
        """Appoints an officer, who signs in."""
        done = self.ballot("officer", name)
        assert done.returncode == 0, done.stderr
        return Browser(self, self.code, done.stdout.split()[-1])
