"""`otp check` and `otp upgrade` say what the new defaults will do to a node of 0.9.0.

Delete this file together with `otp.cli.previous_release`.
"""

import json
import shutil
import sys
from contextlib import closing

import pytest

import otp
from otp.cli import previous_release
from otp.client.nodes.control_connection import ControlConnection
from otp.core.system import disks
from otp.testing import eventually
from tests.compat.test_upgrade import install, shop  # noqa: F401 - a fixture
from tests.otp.upgrade.shops import APP, DB, SLEEP, WORKER, Shop
from tests.support.earlier import PREVIOUS_RELEASE, code_of

SECONDS_MAX = 60
LIMIT = "max_restarts: 1"
ACCOUNTS = "{id: accounts, start: 'bank:Account', durable: {dir: data, shards: 1}}"
BANK = """\
import otp

class Account(otp.Durable):
    balance: int = 0

    def deposit(self, amount: int) -> int:
        self.balance += amount
        return self.balance
"""
DECORATED = """\
import functools, otp

def guarded(method):
    @functools.wraps(method)
    def wrapper(*args, **kwargs):
        assert kwargs.get("user") != "eve"
        return method(*args, **kwargs)
    return wrapper

class Door(otp.Actor):
    @guarded
    def enter(self, user: str) -> None: ...
"""
UNSHAREABLE = """
import mmap, sqlite3
COUNTER = mmap.mmap(-1, 8)
DATABASE = sqlite3.connect("shop.db")
DATABASE.execute("create table if not exists items (name)")
"""


@pytest.fixture
def old(shop: Shop) -> Shop:  # noqa: F811
    """A shop whose commands are those of 0.9.0, unless a call names today's Python."""
    install(shop, code_of(PREVIOUS_RELEASE, shop.base))
    return shop


def warnings_of_check(old: Shop) -> list[str]:
    answer = json.loads(old.must("check", "--json", python=sys.executable))
    return [json.dumps(warning) for warning in answer.get("warnings", [])]


def deposit(old: Shop) -> int:
    return int(old.must("call", "via:accounts:ann", "deposit", "amount=5"))


def test_changed_defaults_are_named_before_the_upgrade_and_not_after_it(old):
    old.write("door.py", DECORATED)
    old.write(".env", "HOST=db\nURL=hunter2@${HOST}\nKEPT='${HOST}'\n")
    members = f"children: [{{id: a, {SLEEP}}}, {{id: b, {SLEEP}}}]"
    before = old.run(
        "{id: door, start: 'door:Door'}",
        f"{{id: app, strategy: rest_for_one, env_file: .env, {members}}}",
        f"{{id: decided, strategy: one_for_all, update: {{group: false}}, {members}}}",
    )
    expected = ["Door.enter()", "replaced in URL;", "`rest_for_one`", "`max_restarts: 1`"]

    warnings = warnings_of_check(old)
    old.python = sys.executable
    done = old.otp("upgrade")

    assert done.returncode == 0, done.stderr
    assert old.pids() == before
    printed = [line for line in done.stderr.splitlines() if "warning: " in line]
    for lines in (warnings, printed):
        assert len(lines) == len(expected), lines
        assert all(text in line for text, line in zip(expected, lines, strict=True)), lines
        assert "hunter2" not in "".join(lines)
    assert not any("after the upgrade" in warning for warning in warnings_of_check(old))


def test_a_tree_that_nothing_changes_for_gets_no_warning(old):
    old.write("bank.py", BANK)
    old.run(DB, ACCOUNTS, root=LIMIT)
    deposit(old)

    assert warnings_of_check(old) == []


@pytest.mark.parametrize(
    ("change", "remedy"), [("rename", "--accept-class"), ("deletion", "--init")]
)
def test_a_durable_child_that_would_be_held_is_refused_until_it_is_accepted(old, change, remedy):
    old.write("bank.py", BANK)
    old.run(ACCOUNTS, root=LIMIT)
    deposit(old)
    old.must("stop")
    if change == "rename":
        old.write("bank.py", BANK.replace("balance", "money"))
    else:
        shutil.rmtree(old.folder / "data")
    old.must("run", "-d")
    eventually(lambda: remedy in old.otp("status").stdout, within=SECONDS_MAX)
    old.python = sys.executable

    (warning,) = warnings_of_check(old)
    assert f"otp durable accounts {remedy}" in warning
    assert f"otp durable accounts {remedy}" in old.refusal()

    old.must("durable", "accounts", remedy)
    eventually(lambda: not warnings_of_check(old), within=SECONDS_MAX)
    old.must("upgrade")
    assert deposit(old) == 5


def test_a_module_that_workers_cannot_share_is_refused_until_a_deploy_repairs_it(old):
    old.write("app.py", APP + UNSHAREABLE)
    old.run(DB, WORKER, root=LIMIT)
    assert "no worker would start" in old.refusal(python=sys.executable)

    old.write("app.py", f"{APP}{UNSHAREABLE}# another release\n")
    old.must("deploy")
    (warning,) = warnings_of_check(old)
    assert "module app stays shared" in warning

    old.write("app.py", APP)
    old.must("deploy")
    old.must("upgrade", python=sys.executable)


def test_such_a_module_is_no_obstacle_once_the_workers_are_gone(old):
    old.write("app.py", APP + UNSHAREABLE)
    old.run(DB, WORKER, root=LIMIT)
    old.declare(DB, root=LIMIT)
    old.must("reload")

    old.must("upgrade", python=sys.executable)


@pytest.mark.parametrize(
    ("kind", "protect", "expected"),
    [("nfs4", False, "network file system"), ("overlay", None, "volume"), ("overlay", False, "")],
)
def test_a_folder_in_a_container_or_on_nfs_is_an_obstacle(
    old, monkeypatch, kind, protect, expected
):
    old.run(DB)
    monkeypatch.setattr(disks, "file_system_of", lambda path: kind)  # only root could mount one
    options = otp.DurableOptions(dir="/srv/data", protect=protect)
    tree = otp.Supervisor("shop", [otp.ChildSpec("accounts", "bank:Account", durable=options)])

    with closing(ControlConnection.of(old.run_dir())) as control:
        found = previous_release.obstacles(control, tree)

    assert [expected in problem.message for problem in found] == [True] * bool(expected)
