"""`otp.connect`, and the operations that programs share with the commands."""

from __future__ import annotations

import asyncio
import os
import pickle
import sys
from contextlib import ExitStack
from unittest import mock

import pytest

import otp
from otp.testing import eventually
from otp.updates.queue import UPDATES_MAX
from tests.otp.programs import Fragile, Idle, run_otp


class Worker(otp.Actor):
    def pid(self) -> int:
        return os.getpid()

    def own_node(self) -> str:
        with otp.connect() as node:
            return node.run_dir

    def cut_off(self, file: str, mailroom: int) -> None:
        with open(file, "a") as runs:
            runs.write("ran\n")
        os.kill(mailroom, 9)


def tree(*more):
    children = [otp.ChildSpec("one", Worker), otp.ChildSpec("many", Idle, replicas=2), *more]
    return otp.Supervisor("root", children=children)


def pids(node):
    return {row.path: row.pid for row in node.processes()}


def test_a_program_controls_a_node_by_its_name(home, otp_start):
    started = otp_start(tree(), name="shop")
    with otp.connect("shop") as node:
        assert node.scale("many", "+1") == otp.Scaled("root/many", 2, 3)
        restarted = node.restart("one")
        assert [step.state for step in restarted.steps] == ["stopped", "started"]
        assert restarted.steps[-1].pid == node.ref(Worker, "one").pid()
        changes = node.reload(tree(otp.ChildSpec("new", Idle))).changes
        assert ("root/new", "add") in [(line.path, line.change) for line in changes]
        status = node.status()
        assert status.ok and status.warnings == []
    assert pids(started)["root/new"]


@pytest.mark.parametrize("kind", [otp.Node, otp.aio.AsyncNode])
@pytest.mark.parametrize("name", ["call", "ref", "keys", "cast", "send", "lane", "start_task"])
def test_a_method_can_be_patched(kind, name, tmp_path):
    with mock.patch.object(kind, name) as patched, otp.Node(str(tmp_path)) as node:
        assert getattr(node if kind is otp.Node else kind(node), name) is patched


@pytest.mark.long
def test_mistakes_get_the_errors_of_the_commands(home, otp_start, otp_main):
    node = otp_start(tree(), name="shop")
    before = pids(node)
    mistakes = {
        ("status", "--name", "shpo"): lambda: otp.connect("shpo"),
        ("restart", "one", "nobody"): lambda: node.restart("one", "nobody"),
        ("restart", ""): lambda: node.restart(""),
        ("restart", "one", "--pause", "1"): lambda: node.restart("one", pause=1),
        ("scale", "nobody", "2"): lambda: node.scale("nobody", 2),
        ("scale", "many", "999999"): lambda: node.scale("many", 999999),
        ("scale", "many", "lots"): lambda: node.scale("many", "lots"),
        ("status", "nobody"): lambda: node.status("nobody"),
    }
    for words, mistake in mistakes.items():
        with pytest.raises(otp.OtpError) as raised:
            mistake()
        assert str(raised.value) in otp_main(*words).stderr
    assert pids(node) == before


@pytest.mark.long
def test_failed_updates_raise(otp_start, tmp_path):
    (file := tmp_path / "there").touch()
    node = otp_start(tree(otp.ChildSpec("fragile", Fragile, args={"file": str(file)})))
    with pytest.raises(otp.OtpError, match="fragile"):
        node.reload(tree(otp.ChildSpec("fragile", Fragile, args={"file": f"{file}.not"})))
    assert pids(node)["root/fragile"]
    with pytest.raises(otp.OtpError, match="not started from a file"):
        node.reload()
    file.unlink()
    with pytest.raises(otp.OtpError, match="fragile"):
        node.restart("fragile", rolling=True)


@pytest.mark.long
def test_reload_reads_the_file_of_the_node(home, tmp_path):
    (tmp_path / "beside.py").write_text("import otp\nclass A(otp.Actor): pass\n")
    file = tmp_path / "tree.yaml"
    file.write_text("id: root\nchildren:\n- {id: a, start: 'beside:A'}\n")
    assert run_otp("run", "-d", str(file)).returncode == 0
    with otp.connect() as node, ExitStack() as stack:
        stack.callback(node.stop)
        more = "- {id: b, start: 'beside:A'}\nnode: {heartbeat: 77}\n"
        file.write_text(file.read_text() + more)
        result = node.reload()
        assert [line.path for line in result.changes] == ["root/b"]
        assert "node.heartbeat" in result.notes[0]
        (other := tmp_path / "other" / "tree.yaml").parent.mkdir()
        other.write_text("id: root\nchildren: []\n")
        with pytest.raises(otp.OtpError, match="would remove root/a, root/b"):
            node.reload(other)
        assert run_otp("stop").returncode == run_otp("run", "-d", str(file)).returncode == 0
        assert node.restart("b", wait=True).paths == ["root/b"]


@pytest.mark.long
@pytest.mark.parametrize("has_run_dir", [False, True])
def test_everything_reconnects_after_a_restart(home, tmp_path_factory, has_run_dir):
    where = {"run_dir": str(tmp_path_factory.mktemp("r"))} if has_run_dir else {"name": "shop"}
    with_tasks = tree(otp.task_supervisor("tasks"))

    async def main(stack):
        started = stack.enter_context(otp.start(with_tasks, **where))
        node = stack.enter_context(otp.connect(**where))
        pickled = pickle.dumps(node)
        async with otp.aio.connect(**where) as other:
            handle = node.ref(Worker, "one")
            awaited = other.ref(Worker, "one")
            for is_restarted in (False, True):
                if is_restarted:  # without an await, so the event loop cannot notice
                    started.stop()
                    started = stack.enter_context(otp.start(with_tasks, **where))
                assert handle.pid() == await awaited.pid() == pids(node)["root/one"]
                assert node.start_task(pow, 2, 3).result() == 8
                assert await (await other.start_task(pow, 2, 3)).result() == 8
                assert (await other.scale("many", 1)).before == 2
        assert pids(stack.enter_context(pickle.loads(pickled))) == pids(started)
        started.stop()
        with pytest.raises(otp.NotRunning):
            node.restart("one")

    with ExitStack() as stack:
        asyncio.run(main(stack))


@pytest.mark.long
def test_an_unnamed_node_is_not_confused_with_a_later_one(home, otp_start):
    first = otp_start(tree())
    with otp.connect() as node:
        first.stop()
        otp_start(tree())
        with pytest.raises(otp.NotRunning):
            node.restart("one")


@pytest.mark.long
def test_a_request_that_may_have_run_is_not_repeated(otp_start, tmp_path):
    started = otp_start(tree())

    async def main():
        async with otp.aio.connect(run_dir=started.run_dir) as node:
            worker = node.ref(Worker, "one")
            await worker.pid()
            with pytest.raises(otp.Disconnected):
                await worker.cut_off(str(tmp_path / "runs.txt"), pids(started)["otp/mailroom"])

    asyncio.run(main())
    assert (tmp_path / "runs.txt").read_text() == "ran\n"


@pytest.mark.long
def test_an_operation_blocks_no_other_request_and_can_be_cancelled():
    async def main():
        async with otp.aio.start(tree()) as node:
            async with node.expect(otp.ChildStarted):
                slow = asyncio.create_task(node.restart("many", rolling=True, pause=3600))
            assert await node.processes()
            slow.cancel()
            await asyncio.wait([slow], timeout=30)
            assert slow.cancelled()

    asyncio.run(main())


APP = """\
import os, pathlib, otp

async def app(scope, receive, send):
    await receive()
    async with otp.aio.connect() as node:
        pathlib.Path(f"{os.getpid()}.found").write_text(node.run_dir)
        await send({"type": "lifespan.startup.complete"})
        await receive()
    await send({"type": "lifespan.shutdown.complete"})
"""


@pytest.mark.long
@pytest.mark.parametrize("has_run_dir", [False, True])
def test_actors_and_uvicorn_workers_find_their_own_node(
    home, otp_start, tmp_path, tmp_path_factory, has_run_dir
):
    pytest.importorskip("uvicorn")
    otp_start(tree())  # it has the same default name
    (tmp_path / "app.py").write_text(APP)
    command = [sys.executable, "-m", "uvicorn", "app:app", "--workers", "2", "--uds", "web.sock"]
    web = otp.ChildSpec("web", command=command, cwd=str(tmp_path))
    node = otp_start(tree(web), run_dir=str(tmp_path_factory.mktemp("r")) if has_run_dir else None)
    assert node.ref(Worker, "one", timeout=60).own_node() == node.run_dir
    eventually(
        lambda: [file.read_text() for file in tmp_path.glob("*.found")].count(node.run_dir) >= 2,
        within=60,
    )


@pytest.mark.long
def test_an_autoscaler_does_not_end_the_warning_of_a_failed_deploy(otp_start, tmp_path):
    def with_file(name):
        return tree(otp.ChildSpec("web", Fragile, args={"file": str(tmp_path / name)}, replicas=2))

    (tmp_path / "there").touch()
    node = otp_start(with_file("there"))
    with pytest.raises(otp.OtpError):
        node.reload(with_file("missing"))
    for _ in range(UPDATES_MAX + 1):
        node.scale("web", 2)
    assert [warning.kind for warning in node.status().warnings] == ["failed_update"]
    node.reload(with_file("there"))
    assert node.status().warnings == []
