"""Attacks by other users of the machine, who have neither the authkey nor root's rights."""

from __future__ import annotations

import contextlib
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec
import pytest

import otp
from otp.core.codec import NO_PICKLE
from otp.testing import Start, eventually
from tests.support.errors import raises
from tests.support.ports import free_ports
from tests.system import workers as w
from tests.system.help import MAILROOM_TREE, PATIENCE_SECONDS, key_file, row
from tests.system.processes import user_workers as u

pytestmark = pytest.mark.skipif(os.getuid() != 0, reason="only root can start another user")

SECRET = "the password of a sibling"
RELAY = """
import encodings.idna, os, socket, struct, sys
os.setuid(65534)

def send(sock, frame):
    sock.sendall(struct.pack("!i", len(frame)) + frame)

def receive(sock):
    (size,) = struct.unpack("!i", sock.recv(4, socket.MSG_WAITALL) or sys.exit("refused"))
    return sock.recv(size, socket.MSG_WAITALL)

dead, running = int(sys.argv[1]), int(sys.argv[2])
with socket.create_server(("127.0.0.1", dead)) as listener:
    print("listening", flush=True)
    victim = listener.accept()[0]
node = socket.create_connection(("127.0.0.1", running))
send(victim, receive(node))                    # the challenge of the node is our challenge to it
send(node, receive(victim))
assert receive(node) == b"#WELCOME#"
send(node, b"#CHALLENGE#{sha256}" + bytes(40))
receive(node)
send(node, b"#WELCOME#")
sys.exit("joined: %r" % receive(node))
"""


@pytest.mark.long
def test_a_user_on_the_port_of_a_dead_node_cannot_relay_the_handshake(
    otp_start: Start, tmp_path: Path
) -> None:
    dead, running = free_ports(2)
    node = otp_start(
        MAILROOM_TREE,
        name="a",
        listen=f"127.0.0.1:{running}",
        peers={"b": f"127.0.0.1:{dead}"},
        authkey_file=key_file(tmp_path),
    )
    with subprocess.Popen(
        [sys.executable, "-I", "-S", "-c", RELAY, str(dead), str(running)],
        stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True,
    ) as relay:  # fmt: skip
        assert relay.stdout is not None and relay.stdout.readline() == "listening\n"
        with contextlib.suppress(otp.NodeDown, otp.CallTimeout):
            node.call("counter@b", w.Add(1), timeout=3)
        assert relay.communicate(timeout=PATIENCE_SECONDS)[1] == "refused\n"


# ---------------------------------------------------------------- a worker with `user:`


@pytest.fixture(scope="module")
def confined() -> Iterator[otp.Node]:
    """A node of root with a worker of another user."""
    tree = otp.Supervisor(
        "root",
        max_restarts=1000,
        children=[
            otp.ChildSpec("guarded", u.Guarded, args={"secret": SECRET}),
            otp.ChildSpec("attacker", u.Attacker, user="65534"),
            otp.task_pool("executor", size=1),
            msgspec.structs.replace(otp.task_pool("other-executor", size=1), user="65534"),
            otp.Supervisor(
                "pool", strategy="simple_one_for_one", children=[otp.ChildSpec("x", u.Attacker)]
            ),
        ],
    )
    with otp.start(tree, log="none") as node:
        yield node


@pytest.mark.parametrize(
    ("attack", "error"),
    [
        ("start a child", "StartChild is not accepted"),
        ("start a dynamic child", "StartDynamic is not accepted"),
        ("read a spec", "GetChildSpec is not accepted"),
        ("send a pickle", NO_PICKLE),
        ("register a pickle", NO_PICKLE),
        ("read a state", "otp.sys requests and forwarded calls are not accepted"),
        ("open a lane", "has no lanes"),
        ("run a function", NO_PICKLE),
        ("run a function, without the mark of such requests", "PoolRunner does not accept it"),
        ("run the function of a task", NO_PICKLE),
    ],
)
def test_a_worker_of_another_user_cannot(confined: otp.Node, attack: str, error: str) -> None:
    assert error in str(confined.call("attacker", u.Attack(attack)))
    assert confined.call("guarded", u.Ask()) == 1


def test_a_worker_of_another_user_names_no_file_for_an_executor(confined: otp.Node) -> None:
    """The process would open any file of root."""
    with confined.expect_none(otp.ChildExited):
        confined.call("attacker", u.Attack("open a file"))
        with otp.Executor(confined, "executor") as executor:
            assert executor.submit(os.getuid).result() == 0


def test_a_worker_of_another_user_cannot_reply_with_a_pickle(confined: otp.Node) -> None:
    with raises(otp.Undecodable, "its reply is pickled", processed=True):
        confined.call("attacker", u.Attack("reply"))


def test_the_result_of_a_function_that_another_user_runs_is_not_read(confined: otp.Node) -> None:
    """It is a pickle, too, and the program has the rights of root."""
    refused = raises(otp.Undecodable, NO_PICKLE, processed=False)
    with otp.Executor(confined, "other-executor") as executor, refused:
        executor.submit(os.getuid).result()


def test_no_lane_leads_to_a_worker_of_another_user(confined: otp.Node) -> None:
    """Pickled replies over a lane do not pass the mailroom."""
    with pytest.raises(otp.Undecodable, match="has no lanes"):
        confined.client.lane("attacker")


def test_a_worker_of_another_user_has_no_memory_of_its_siblings(confined: otp.Node) -> None:
    find = u.FindInMemory(SECRET[::-1])
    assert confined.call("guarded", find), "the search must find what is there"
    assert not confined.call("attacker", find)


def test_invented_nodes_are_not_reported(confined: otp.Node) -> None:
    """Each report would go to a log file of its own, until those of the children are removed."""
    with confined.expect_none(otp.PeerDown):
        confined.call("attacker", u.Attack("monitor nodes that do not exist"))
        assert confined.call("guarded", u.Ask()) == 1


@pytest.mark.long
def test_a_running_worker_that_says_it_does_not_start_is_killed(confined: otp.Node) -> None:
    """The node would wait for ever for the exit of a child that it no longer knows."""
    started = confined.expect(otp.ChildStarted, "root/attacker")
    with started, contextlib.suppress(otp.ServerDown):
        confined.call("attacker", u.Attack("say that it does not start"))


# ---------------------------------------------------------------- paths in a folder of a program


class App:
    """A folder of a program, which runs as its user and executes the commands of a test there."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.secret = folder / "app", folder / "secret"
        folder.chmod(0o755)
        self.secret.mkdir(mode=0o700)
        for made in (self.folder, self.folder / "logs"):
            made.mkdir()
            os.chown(made, 65534, 65534)
        os.mkfifo(self.folder / "commands")
        os.chmod(self.folder / "commands", 0o644)

    def spec(self, **fields: Any) -> otp.ChildSpec:
        code = 'while read -r line; do eval "$line"; done < commands'
        return otp.ChildSpec(
            "web", command=["sh", "-c", code], cwd=str(self.folder), user="65534", **fields
        )

    def run(self, command: str) -> None:
        self._commands.write(f"{command}\n")

    def __enter__(self) -> App:
        self._commands = open(os.open(self.folder / "commands", os.O_RDWR), "w", buffering=1)
        return self

    def __exit__(self, *_: object) -> None:
        self._commands.close()


@pytest.fixture
def app() -> Iterator[App]:
    folder = Path(tempfile.mkdtemp(prefix="otp-app-"))  # other users cannot enter `tmp_path`
    with App(folder) as made:
        yield made
    shutil.rmtree(folder)


SLOWLY = "while [ -L logs ]; do echo '* * * * * root id'; sleep 0.1; done"
ROTATION = "yes '* * * * * root id' | head -n 10000"  # more than a file can hold


@pytest.mark.parametrize(
    "write",
    [
        pytest.param(SLOWLY, id="slowly"),
        pytest.param(ROTATION, id="rotation", marks=pytest.mark.long),
    ],
)
def test_a_program_cannot_make_root_write_its_lines_elsewhere(
    app: App, otp_start: Start, write: str
) -> None:
    file = app.folder / "logs" / "web"
    tree = otp.Supervisor("root", [app.spec(logs=otp.ChildLogs(file=str(file), format="raw"))])
    node = otp_start(tree, logs=otp.LogOptions(output="none", max_bytes="64K"))
    pid = row(node, "root/web").pid
    app.run("echo first")
    eventually(lambda: file.read_text() == "first\n", ignoring=(FileNotFoundError,))
    with node.expect(otp.NodeFault) as fault:
        app.run(f"mv logs away && ln -s ../secret logs; {write}")
    assert (
        f"{app.folder}/logs is a link owned by nobody and leads to {app.secret}"
        in fault.report.text
    )
    assert os.listdir(app.secret) == []
    if write == ROTATION:
        with node.expect(otp.NodeFault, timeout=20) as fault:
            app.run("rm logs; mv away logs; while sleep 0.1; do echo last; done")
        assert "log files are being written again" in fault.report.text
        eventually(lambda: "last" in file.read_text())
    assert row(node, "root/web").pid == pid


def test_a_program_cannot_read_a_file_of_root_as_its_env_file(app: App, otp_start: Start) -> None:
    (app.secret / "key").write_text("KEY=secret\n")
    (app.folder / ".env").write_text("KEY=own\n")
    spec = app.spec(env_file=str(app.folder / ".env"))
    node = otp_start(otp.Supervisor("root", [spec], max_restarts=9))
    for command in ("ln -sf ../secret/key .env", "rm .env; ln -s ../secret x; ln -s x/key .env"):
        with node.expect(otp.NodeFault) as fault, node.expect(otp.ChildStarted, "root/web"):
            app.run(f"{command}; kill -9 $$")
        assert "is a link owned by nobody and leads to" in fault.report.text
        app.run("echo $KEY > key; mv key seen")
        seen = app.folder / "seen"
        eventually(lambda: seen.read_text() == "own\n", ignoring=(FileNotFoundError,))  # noqa: B023
        seen.unlink()


@pytest.mark.long
def test_a_program_enters_its_folder_with_its_own_rights(app: App, otp_start: Start) -> None:
    (app.folder / "cwd").symlink_to("../secret")
    spec = otp.ChildSpec("web", command=["pwd"], cwd=str(app.folder / "cwd"), user="65534")
    with pytest.raises(otp.StartError, match=r"cannot change to the folder .*Permission denied"):
        otp_start(otp.Supervisor("root", [spec]))


def test_a_program_runs_in_the_releases_of_another_user(app: App, otp_start: Start) -> None:
    """The user 64321 deploys it. Only the folders for its log and its settings are its own."""
    release, shared = app.folder / "releases" / "7", app.folder / "shared"
    for made in (release.parent, release, shared):
        made.mkdir()
    for folder in (app.folder, release.parent, release, shared):
        folder.chmod(0o755)
    for name in ("log", "config"):
        (shared / name).mkdir()
        os.chown(shared / name, 65534, 65534)
        (release / name).symlink_to(f"../../shared/{name}")
    (app.folder / "current").symlink_to("releases/7")
    (shared / "config" / "env").write_text("KEY=own\n")
    for made in (app.folder, app.folder / "current", release, *release.iterdir(), shared):
        os.chown(made, 64321, 64321, follow_symlinks=False)
    current = app.folder / "current"
    logs = otp.ChildLogs(file=str(current / "log" / "web.log"), format="raw")
    node = otp_start(
        otp.Supervisor("root", [app.spec(env_file=str(current / "config" / "env"), logs=logs)]),
        logs=otp.LogOptions(output="none"),
    )
    app.run("echo $KEY")
    file = shared / "log" / "web.log"
    eventually(lambda: file.read_text() == "own\n", ignoring=(FileNotFoundError,))
    command = [sys.executable, "-m", "otp", "logs", "--run-dir", node.run_dir, "web"]
    assert "own" in subprocess.run(command, capture_output=True, text=True, check=True).stdout
