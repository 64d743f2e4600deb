"""Three nodes with `cluster` on this machine, for tests and benchmarks::

with three_nodes(tmp_path, ACTOR, KEYS) as nodes:
    old = nodes.holder("actor")
    nodes.kill(old)
    new = nodes.holder("actor", other_than=old)
    assert nodes.ref(new, "actor").node() == new
"""

import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any

import psutil
import yaml

import otp
from otp.testing import eventually
from tests.support.ports import ports_in_a_row
from tests.system.singletons import witness
from tests.system.singletons.relay import Relays

NAMES = "abc"
LEASE_SECONDS = 8.0
"""Some tests wait for its end. A node that stalls for half of it can lose it, which fails most."""
WAIT_SECONDS_MAX = 60.0
ROOT = Path(__file__).parents[3]

ACTOR = {"id": "actor", "start": "witness:Witness", "args": {"label": "actor"}, "singleton": True}
PROGRAM = {
    "id": "program",
    "command": [sys.executable, "witness.py", "program", "86400"],
    "singleton": True,
}
KEYS = {"id": "keys", "start": "witness:Witness", "per_key": {"idle": "1h"}, "singleton": True}


class Nodes:
    """The nodes a, b and c. Each runs `otp run tree.yaml` in `folder / NAME`.

    `nodes["a"]` is a connection. `start` and `write_tree` save changes of `trees`.
    """

    def __init__(self, folder: Path, trees: dict[str, Any], relays: Relays | None) -> None:
        self.folder = folder
        self.trees = trees
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self._relays = relays
        self._connections: dict[str, otp.Node] = {}
        for name in trees:
            (folder / name).mkdir()
            shutil.copy(witness.__file__, folder / name)

    def __getitem__(self, name: str) -> otp.Node:
        if name not in self._connections:
            self._connections[name] = otp.connect(run_dir=self.trees[name]["node"]["run_dir"])
        return self._connections[name]

    def ref(self, name: str, path: str, **options: Any) -> Any:
        """Returns a handle that calls a `Witness` through this node."""
        options.setdefault("timeout", WAIT_SECONDS_MAX)
        return self[name].ref(witness.Witness, path, **options)

    def command(self, name: str, *words: str) -> subprocess.CompletedProcess[str]:
        """Runs `otp WORDS` for a node. `stdout` includes the errors."""
        return subprocess.run(
            [sys.executable, "-m", "otp", *words, "--run-dir", self.trees[name]["node"]["run_dir"]],
            cwd=self.folder / name,
            env=self._environ(name),
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=WAIT_SECONDS_MAX,
            check=False,
        )

    def override(self, module: str, constant: str, value: float) -> None:
        """Changes a constant in the nodes and commands that start from now on."""
        site = self.folder / "site"
        site.mkdir(exist_ok=True)
        with (site / "sitecustomize.py").open("a") as file:
            file.write(f"import {module} as module\nmodule.{constant} = {value!r}\n")

    def timed_out_call(self, name: str, address: str, cause: str, *, seconds: float = 0.5) -> int:
        """Checks that `otp call` names this cause of its timeout. Returns its exit code."""
        # The command would give the node only a second to tell the cause.
        self.override("otp.client.control.cluster", "CAUSE_SECONDS_MAX", WAIT_SECONDS_MAX)
        done = self.command(name, "call", address, "node", "--timeout", str(seconds))
        assert cause in done.stdout, done.stdout
        return done.returncode

    def log(self, name: str) -> str:
        """Returns all that a node has printed."""
        return (self.folder / f"{name}.log").read_text()

    def starts(self, label: str) -> list[witness.Start]:
        """Returns the starts of "actor", "program" or a key, the oldest first."""
        return [start for start in witness.read_starts(self.folder) if start.label == label]

    def holder(self, label: str, *, other_than: str = "") -> str:
        """Waits until a witness is alive outside the nodes `other_than`. Returns its node."""

        def find() -> str:
            for start in self.starts(label)[-1:]:
                if start.node not in other_than and psutil.pid_exists(start.pid):
                    return start.node
            return ""

        return eventually(find, within=WAIT_SECONDS_MAX, what=f"a start of {label}")

    def wait_until_joined(self, name: str = "a") -> None:
        """Waits until `otp status --cluster` passes on this node."""

        def passes() -> bool:
            status = self[name].cluster_status()
            assert status.ok, status.problems
            return True

        eventually(passes, within=WAIT_SECONDS_MAX, ignoring=(AssertionError, otp.OtpError))

    def write_tree(self, name: str) -> None:
        (self.folder / name / "tree.yaml").write_text(yaml.safe_dump(self.trees[name]))

    def start(self, names: str = NAMES) -> None:
        """Starts nodes, and waits until they answer. They may not have a lease yet."""
        for name in names:
            if name in self.processes:
                self.processes[name].wait(WAIT_SECONDS_MAX)
            self.write_tree(name)
            with (self.folder / f"{name}.log").open("ab") as log:
                self.processes[name] = subprocess.Popen(
                    [sys.executable, "-m", "otp", "run", "tree.yaml"],
                    cwd=self.folder / name,
                    env=self._environ(name),
                    stdin=subprocess.DEVNULL,
                    stdout=log,
                    stderr=log,
                )
        for name in names:
            eventually(
                partial(self._answers, name),
                within=WAIT_SECONDS_MAX,
                what=f"the start of node {name}",
                ignoring=(otp.OtpError, OSError),
            )

    def _answers(self, name: str) -> bool:
        assert self.processes[name].poll() is None, self.log(name)
        return bool(self[name].processes())

    def _environ(self, name: str) -> dict[str, str]:
        return os.environ | {
            "NAME": name,
            "WITNESS_DIR": str(self.folder),
            "OTP_RUNS_DIR": str(self.folder / "runs"),
            "XDG_STATE_HOME": str(self.folder / "state"),
            "PYTHONPATH": f"{ROOT}:{self.folder}/site",
        }

    def stop(self, name: str) -> None:
        """Stops a node gracefully, and waits for its exit."""
        self.processes[name].terminate()
        self.processes[name].wait(WAIT_SECONDS_MAX)

    def kill(self, name: str) -> None:
        """Sends SIGKILL to the node's own process only."""
        self.processes[name].kill()
        self.processes[name].wait()

    @contextmanager
    def frozen(self, name: str) -> Iterator[None]:
        """Freezes all processes of a node, so that only the kernel can kill its singletons."""
        processes = self._family(name)
        _signal(processes, signal.SIGSTOP)
        try:
            yield
        finally:
            _signal(processes, signal.SIGCONT)

    @contextmanager
    def cut_off(self, names: str) -> Iterator[None]:
        """Separates nodes from all others and from etcd."""
        assert self._relays is not None, "pass can_cut=True to three_nodes"
        self._relays.cut_off(names)
        try:
            yield
        finally:
            self._relays.cut_off("")

    def _family(self, name: str) -> list[psutil.Process]:
        node = psutil.Process(self.processes[name].pid)
        return [node, *node.children(recursive=True)]

    def close(self) -> None:
        for connection in self._connections.values():
            connection.close()
        for name, process in self.processes.items():
            if process.poll() is None:
                # A program that has just started could fork between the listing and the kill.
                _signal(self._family(name), signal.SIGSTOP)
                _signal(self._family(name), signal.SIGKILL)
                process.wait()


def _signal(processes: list[psutil.Process], number: int) -> None:
    for process in processes:
        with suppress(psutil.NoSuchProcess):
            process.send_signal(number)


@contextmanager
def three_nodes(
    folder: Path,
    *children: Mapping[str, Any],
    etcd: Sequence[str] = (),
    lease: float | None = LEASE_SECONDS,
    start: str = NAMES,
    can_cut: bool = False,
    **root_fields: Any,
) -> Iterator[Nodes]:
    """Runs the tree `root` on the nodes `start`. At the end, it checks overlaps and fences.

    The store is a file, unless `etcd` has the endpoints of `tests.support.etcd.etcd_members`.
    `lease=None` is the product's default. `can_cut` puts a relay into each connection.
    """
    key = folder / "authkey"
    key.touch(0o600)
    key.write_text(os.urandom(16).hex())
    ports = {name: port for port, name in enumerate(NAMES, ports_in_a_row(len(NAMES)))}
    with ExitStack() as stack:
        relays = stack.enter_context(closing(Relays())) if can_cut else None

        def address(port: int, *between: str) -> str:
            if relays is not None:
                port = relays.add(port, between={*between})
            return f"127.0.0.1:{port}"

        trees = {}
        for name in NAMES:
            cluster: dict[str, Any] = {"records_file": str(folder / "records")}
            if etcd:
                urls = [f"http://{address(int(url.rpartition(':')[2]), name)}" for url in etcd]
                cluster = {"etcd": {"endpoints": urls}}
            if lease is not None:
                cluster["lease"] = lease
            node = {
                "name": name,
                "listen": f"127.0.0.1:{ports[name]}",
                "peers": {peer: address(ports[peer], name, peer) for peer in NAMES if peer != name},
                "authkey_file": str(key),
                "run_dir": str(folder / f"run-{name}"),
                "cluster": cluster,
            }
            trees[name] = {"id": "root", "node": node, "children": [*map(dict, children)]}
            trees[name] |= root_fields
        nodes = stack.enter_context(closing(Nodes(folder, trees, relays)))
        try:
            nodes.start(start)
            yield nodes
            found = witness.violations(witness.read_starts(folder))
            assert not found, found
        except Exception as error:
            for name in nodes.processes:
                error.add_note(f"--- the log of {name} ends with:\n{nodes.log(name)[-2000:]}")
            raise
