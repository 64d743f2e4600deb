"""A project that one user runs, as seen by a colleague and by root."""

import os
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

import psutil
import pytest

from tests.system.help import PATIENCE_SECONDS

OWNER = 300_000 + 2 * os.getpid()
MATE = OWNER + 1
TREE = "{id: shop, node: {name: shop}, children: [{id: web, command: [sleep, '300']}]}"

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(os.getuid() != 0, reason="only root can act as other users"),
]


class Server:
    """The project `shop` belongs to root, and each user has a home with run directories."""

    def __init__(self, top):
        self.top = top
        self.shop = top / "shop"
        self.shop.mkdir()
        (self.shop / "supervisors.yaml").write_text(TREE)
        for path in (top, self.shop, self.shop / "supervisors.yaml"):
            path.chmod(0o755)
        for user in (OWNER, MATE):
            (top / str(user)).mkdir()
            os.chown(top / str(user), user, user)

    def start(self, user, *words, **variables):
        home = self.top / str(user)
        environ = {"PATH": os.environ["PATH"], "HOME": str(home), "OTP_RUNS_DIR": f"{home}/runs"}
        return subprocess.Popen(
            [sys.executable, "-m", "otp", *words],
            cwd=self.shop,
            env=environ | variables,
            user=user,
            group=user,
            extra_groups=[],
            text=True,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
        )

    def otp(self, user, *words, **variables):
        with self.start(user, *words, **variables) as process:
            output, _ = process.communicate(timeout=PATIENCE_SECONDS)
        return process.returncode, output


@pytest.fixture
def server():
    with tempfile.TemporaryDirectory(prefix="otp") as folder:
        server = Server(Path(folder))
        try:
            is_usable = server.otp(OWNER, "--version")[0] == 0
        except OSError:
            is_usable = False
        if not is_usable:
            pytest.skip("other users cannot run this otp")

        code, output = server.otp(OWNER, "run", "-d", "supervisors.yaml")
        assert code == 0, output
        yield server
        for user in (MATE, OWNER):
            server.otp(user, "stop")


def test_a_colleague_learns_who_runs_the_project(server):
    for words in (["status"], ["logs"], ["reload"], ["stop", "--name", "shop"]):
        code, output = server.otp(MATE, *words)
        assert code == 1
        assert f"node shop is running as user {OWNER}; use `sudo -u" in output
        assert "otp run" not in output

    os.chown(server.shop, OWNER, OWNER)
    for user, words in ((MATE, []), (MATE, ["supervisors.yaml"]), (0, ["supervisors.yaml"])):
        code, output = server.otp(user, "run", "-d", *words)
        assert code == 1
        assert "is already running as node shop" in output

    os.chown(server.shop, 0, 0)
    code, output = server.otp(MATE, "run", "-d", "supervisors.yaml")
    assert code == 0
    assert "warning" in output


def test_the_owner_starts_no_copy_with_other_run_directories(server):
    elsewhere = {"OTP_RUNS_DIR": f"{server.top}/{OWNER}/other"}

    assert "another run directory" in server.otp(OWNER, "status", **elsewhere)[1]
    assert server.otp(OWNER, "run", "-d", "supervisors.yaml", **elsewhere)[0] == 1


def test_root_becomes_the_user_of_the_node(server):
    for words in (["status"], ["ps", "--name", "shop"], ["reload"]):
        code, output = server.otp(0, *words)
        assert code == 0, output

    with server.start(0, "events", "-f", SECRET="of root") as command:
        try:
            command.stdout.readline()
            [child] = psutil.Process(command.pid).children()
            assert child.uids() == (OWNER, OWNER, OWNER)
            assert "SECRET" not in child.environ()
            assert os.getsid(child.pid) == child.pid
        finally:
            command.send_signal(signal.SIGTERM)
        assert command.wait(PATIENCE_SECONDS) == 128 + signal.SIGTERM

    assert server.otp(0, "restart", "nothing")[0] == 1
    assert server.otp(0, "stop")[0] == 0
    assert "no node is running" in server.otp(MATE, "status")[1]


def test_two_users_who_start_at_the_same_moment_start_no_copy(server):
    assert server.otp(OWNER, "stop")[0] == 0
    server.shop.chmod(0o777)

    starts = [server.start(user, "run", "-d", "supervisors.yaml") for user in (OWNER, MATE)]
    outputs = [start.communicate(timeout=PATIENCE_SECONDS)[0] for start in starts]

    assert [start.returncode for start in starts] != [0, 0]
    assert "as node shop of user" in "".join(outputs)
