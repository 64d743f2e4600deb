"""Code is checked against durable data before it is loaded, and a new version comes last."""

import shutil

import pytest

import otp
from otp.core.requests import CancelUpdate
from otp.testing import eventually
from tests.system.help import PATIENCE_SECONDS
from tests.system.releases.projects import BROKEN_MODEL
from tests.system.releases.test_changed_shapes import calls_to
from tests.system.releases.test_connected_nodes import await_health, connected

pytestmark = pytest.mark.long

ORDER = """
def upgrade(saved, version):
    {upgrade}
    return {{"{field}": saved.popitem()[1]}}


class Order(otp.Durable{keywords}):
    {field}: int = 0

    def add(self) -> list[int]:
        self.{field} += 1
        return [VERSION, self.{field}]
"""
SLOW = """
    def slow(self) -> None:
        time.sleep(1.5)
"""
MODEL = {"id": "model", "start": "shop:Model"}


def order(field, version=1, upgrade="pass"):
    keywords = f", version={version}, upgrade=upgrade" * (version > 1)
    return ORDER.format(field=field, keywords=keywords, upgrade=upgrade)


def orders(**options):
    return {"id": "orders", "start": "shop:Order", "durable": {"dir": "d", "shards": 2, **options}}


@pytest.fixture
def add(project):
    project.code(1, order("count"))
    project.run(orders(), MODEL)
    add = project.actor("orders", "7").add
    assert add() == [1, 1]
    return add


def test_nothing_loads_a_class_that_does_not_fit(project, add):
    node = project.node
    project.code(2, order("total"))
    project.tree(orders() | {"env": {"CHANGED": "1"}}, MODEL)
    for load in (
        node.deploy,
        lambda: node.deploy(dry_run=True),
        lambda: node.restart("orders", new_code=True),
    ):
        with pytest.raises(otp.OtpError, match=r"key '7'.*like a rename.*nothing was changed"):
            load()
    assert "like a rename" in project.otp("reload", "--new-code").stderr
    assert (add(), project.versions("model")) == ([1, 2], [1])

    project.code(3, order("total", 2, "os.abort()"))
    assert "the check of shop/orders failed" in project.deploy().problem
    project.code(4, order("total", 2, "time.sleep(600)"))
    info = project.wait(project.begin(), "checking")
    project.ask(CancelUpdate(info.id))
    assert project.wait(info).state == "cancelled"

    project.code(5, order("total"))
    assert project.otp("deploy", "--skip-data-check").returncode == 0
    assert add() == [5, 1]


def test_a_new_version_runs_only_after_the_commit(project, add):
    with calls_to(project.actor("orders", "busy")):
        project.code(2, order("total", 2) + BROKEN_MODEL)
        assert project.deploy().state == "failed"
        assert add() == [1, 2]
        project.code(3, order("total", 2))
        first, *_, last, _ = project.otp("deploy").stdout.splitlines()
    assert "cannot be rolled back" in first
    assert last == "shop/orders    2 of 2 replaced, with a new version"
    for shard in "01":
        project.node.kill(f"orders/{shard}")
    assert add() == [3, 3]
    assert "the state has version 2" in project.rollback().problem

    project.code(4, order("count", 3))
    project.node.restart("orders", new_code=True)
    assert add() == [4, 4]
    assert project.rollback(skip_data_check=True).state == "done"
    with pytest.raises(otp.Undecodable):
        add()
    assert "unreadable_key" in [one.kind for one in project.node.status().warnings]


@pytest.mark.very_long
def test_three_nodes_keep_the_old_version_until_all_have_the_new_one(otp_disk_path):
    def prepare(project):
        project.code(1, order("count"))
        return [orders(copies=3, records_file=str(otp_disk_path / "records"))]

    def says(text):
        return any(text in one.text for one in a.node.status().warnings)

    with connected(otp_disk_path, prepare) as projects:
        a, b, c = projects.values()
        await_health(a)
        keys = [a.actor("orders", key) for key in "abcd"]
        with calls_to(b.actor("orders", "busy")):
            for count, (project, lacking) in enumerate(((a, "b, c;"), (b, "c;")), 1):
                project.code(2, order("total", 2))
                assert project.deploy().state == "done"
                eventually(lambda text=f"missing on {lacking}": says(text), within=PATIENCE_SECONDS)
                eventually(lambda: a.node.status().ok, within=PATIENCE_SECONDS)
                assert [key.add() for key in keys] == [[1, count]] * len(keys)
            c.code(2, order("total", 2))
            assert c.deploy().state == "done"
            await_health(a)
            assert [key.add() for key in keys] == [[2, 3]] * len(keys)
        c.stop()  # the log remembers that it has the class
        a.node.restart("orders")
        b.node.restart("orders")
        assert [key.add() for key in keys] == [[2, 4]] * len(keys)


@pytest.mark.parametrize("is_in_release", [True, False])
def test_data_inside_a_release_folder_is_not_left_behind(project, is_in_release):
    folders = [project.release(number, order("count")) for number in (1, 2)]
    if is_in_release:
        project.tree(orders(), node={"release": "."})
        for folder in folders:
            shutil.copy(project.folder / "supervisors.yaml", folder)
        project.run(options=("current/supervisors.yaml",))
    else:
        project.run(orders(dir="current/d"))
    assert project.actor("orders", "7").add() == [1, 1]
    assert "would leave its data behind" in project.otp("deploy", "releases/2").stderr
    assert project.actor("orders", "7").add() == [1, 2]


def test_a_shard_that_is_always_busy_can_be_replaced(project):
    project.code(1, order("count") + SLOW)
    project.run(orders(shards=1))
    handle = project.actor("orders", "7")
    handle.add = handle.slow
    with calls_to(handle):
        project.node.restart("orders/0", rolling=True)


def test_failed_trials_are_no_crash_loop(project, add):
    project.code(2, order("count") + BROKEN_MODEL)
    assert project.deploy().state == "failed"
    assert [row.crashes for row in project.node.processes() if row.path == "shop/model"] == [0]


def test_a_field_can_be_added_after_another_was_rolled_back(project, add):
    project.code(2, order("count") + "    colour: str = ''\n")
    project.node.deploy()
    assert add() == [2, 2]
    project.node.rollback()
    project.code(3, order("count") + "    size: int = 0\n")
    project.node.deploy()
    assert add() == [3, 3]


def test_a_restore_says_that_a_node_with_only_needs_a_restart(project, add):
    assert project.otp("durable", "--backup", "all.zip").returncode == 0
    for options in ((), ("--only", "orders")):
        project.stop()
        shutil.rmtree(project.folder / "d")
        project.run(options=options)
        done = project.otp("durable", "--restore", "all.zip")
        assert done.returncode == 0
        assert ("restart it without" in done.stderr) == bool(options)


def test_a_deploy_can_repair_or_override_a_class_that_does_not_fit(project, add):
    project.stop()
    project.code(2, order("total"))
    project.run(orders(), MODEL)
    add = project.actor("orders", "7").add
    with pytest.raises(otp.Undecodable):
        add()
    project.code(3, order("total"))
    assert "still does not fit" in project.deploy().problem
    project.code(4, order("total", 2))
    project.node.deploy()
    assert add() == [4, 2]
    project.code(5, order("sum", 2))
    project.node.deploy(skip_data_check=True)
    assert add() == [5, 1]


def test_a_child_that_waits_for_its_data_does_not_block_a_deploy(project):
    project.code(1, order("count"))
    project.run(orders(), MODEL)
    project.code(2, order("total"))
    done = project.otp("deploy")
    assert (done.returncode, done.stderr) == (0, "")
    assert project.otp("durable", "orders", "--init").returncode == 0
    assert project.actor("orders", "7").add() == [2, 1]


BILLING = """
    def bill(self) -> None:
        self.otp.later(Bank, "bank", after=3600).charge(5)


class Bank(otp.Actor):
    def charge(self, cents: int{}) -> None: ...
"""


def test_a_deploy_that_strands_calls_is_refused(project):
    bank = {"id": "bank", "start": "shop:Bank", "pool": {"size": 1}}
    project.code(1, order("count") + BILLING.format(""))
    project.run(orders(), bank)
    project.actor("orders", "7").bill()
    project.code(2, order("count") + BILLING.format(", currency: str = 'EUR'"))
    assert project.otp("deploy", "--dry-run").stderr == ""
    project.code(3, order("count") + BILLING.format(", currency: str"))
    for others, word in (([bank], "currency"), ([], "no child")):
        project.tree(orders(), *others)
        done = project.otp("deploy")
        assert (done.returncode, word in done.stderr) == (1, True)
    project.tree(orders(), bank)
    assert project.otp("deploy", "--skip-data-check").returncode == 0
