"""Deploys as users see them: commands, methods of nodes, notices, warnings and --watch."""

from __future__ import annotations

import asyncio
import json
import re
import shlex
import signal
import subprocess
import sys
import urllib.request

import pytest

import otp
from otp.client.control import usage
from otp.core.requests import ListUpdates
from otp.testing import eventually
from tests.support.ports import ports_in_a_row
from tests.system.help import PATIENCE_SECONDS
from tests.system.releases.projects import BROKEN_MODEL

pytestmark = pytest.mark.long

CARTS = {"id": "carts", "start": "shop:Carts"}
MODEL = {"id": "model", "start": "shop:Model", "pool": {"size": 2}}
WEB = {"id": "web", "command": ["sleep", "1000"]}


def warnings(node):
    return [warning.kind for warning in node.status().warnings]


def until(condition):
    return eventually(condition, within=PATIENCE_SECONDS, ignoring=(otp.OtpError, OSError))


def test_restart_and_reload_say_that_they_keep_old_code(project):
    project.code(1)
    node = project.run(CARTS, MODEL, WEB)
    assert node.restart("carts").notes == []
    project.code(2)
    assert node.restart("web").notes == []
    done = project.otp("restart", "carts")
    assert done.returncode == 0 and "`otp deploy`" in done.stderr
    project.tree(CARTS | {"args": {"key": "a"}}, MODEL, WEB)
    assert "`otp deploy`" in project.otp("reload").stderr
    assert (project.versions("carts"), warnings(node)) == ([1], ["undeployed_code"])

    project.tree(CARTS, MODEL, WEB)
    assert project.otp("reload", "--new-code").stderr == ""
    assert project.versions("carts", "model") == [2, 1]
    assert "mixed_releases" in warnings(node)
    assert node.restart("carts").notes == []
    node.restart("model", rolling=True, new_code=True)
    node.scale("model", 3)
    assert project.versions("model/0", "model/2") == [2, 2]
    assert warnings(node) == []


def test_json_and_the_command_for_programs_that_were_left_alone(project):
    project.code(1)
    project.run(CARTS, WEB)
    done = project.otp("deploy", "missing", "--json")
    assert (done.returncode, json.loads(done.stdout)["state"]) == (1, "failed")
    project.code(2)
    done = project.otp("deploy", "--json", "--name", "shop")
    answer = json.loads(done.stdout)
    assert (done.returncode, answer["state"], answer["committed"]) == (0, "done", True)
    actions = {child["path"]: child["action"] for child in answer["children"]}
    assert actions == {"shop/carts": "replace", "shop/web": "leave"}
    waited = project.otp("wait")
    assert "`otp restart shop/web --rolling`" in waited.stderr
    assert waited.stdout == f"shop now runs {answer['release']}\n"
    assert project.otp("ps", "carts").stdout.split()[-1] == answer["release"]
    assert project.otp("stack", "carts").returncode == 0
    (command,) = re.findall("`otp (.*)`", done.stderr)
    assert "--name shop" in command
    assert "shop/web: started" in project.otp(*shlex.split(command)).stdout


def test_ctrl_c_undoes_a_deploy_before_the_command_exits(project):
    project.code(1)
    project.run(CARTS, update={"stable_for": "10m"})
    project.code(2)
    with subprocess.Popen(
        [sys.executable, "-m", "otp", "deploy"],
        cwd=project.folder,
        env=project.env,
        stderr=subprocess.PIPE,
        text=True,
        preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL),  # noqa: PLW1509
    ) as command:
        try:
            (info,) = until(lambda: project.ask(ListUpdates()))
            info = project.wait(info, "trial")
            assert f"deploy to {info.deploy.release}" in project.otp("status").stdout
            command.send_signal(signal.SIGINT)
            said = command.communicate(timeout=PATIENCE_SECONDS)[1]
        finally:
            command.kill()
    assert command.returncode == 130 and f"runs {info.deploy.previous} again" in said
    assert project.versions("carts") == [1]


def test_methods_return_the_result_or_raise(project):
    project.release(1)
    project.run(MODEL)

    async def operate():
        async with otp.aio.connect(run_dir=project.node.run_dir) as node:
            with pytest.raises(otp.OtpError, match="leave it out"):
                await node.deploy("")
            with pytest.raises(otp.OtpError, match="KeyError"):
                await node.deploy(project.release(2, BROKEN_MODEL))
            deployed = await node.deploy(project.release(3))
            assert deployed.children == [otp.DeployedChild("shop/model", "replace", 2, 2)]
            assert (await node.rollback(dry_run=True)).release == deployed.previous
            assert project.versions("model") == [3]
            await node.rollback()

    asyncio.run(operate())
    assert project.versions("model") == [1]


def test_top_and_the_metrics_warn_about_changed_files(project):
    address = f"127.0.0.1:{ports_in_a_row(1)}"
    project.code(1)
    node = project.run(CARTS, node={"metrics": {"listen": address}})
    project.code(2)
    snapshot = usage.sample(node.control, usage.Sampler())
    assert [warning.kind for warning in snapshot.warnings()] == ["undeployed_code"]

    def has_warning():
        with urllib.request.urlopen(f"http://{address}/metrics") as page:
            return re.search(rb'kind="undeployed_code".*} 1', page.read())

    until(has_warning)


def test_a_moved_link_is_a_warning_in_a_tree_without_release(project):
    for number in (1, 2):
        folder = project.code(number, folder=f"releases/{number}/src")
        (folder / "run").write_text("exec sleep 1000")
    link = project.folder / "live"
    link.symlink_to("releases/1")
    by_command = {"id": "worker", "command": ["/bin/sh", f"{link}/src/run"]}
    node = project.run(WEB | {"cwd": "live/src"}, by_command, WEB | {"id": "db"})
    assert warnings(node) == []
    link.unlink()
    link.symlink_to("releases/2")
    assert [one.path for one in node.status().warnings] == ["shop/web", "shop/worker"]
    node.restart("web")
    assert [(one.path, one.kind) for one in node.status().warnings] == [
        ("shop/worker", "moved_link")
    ]
    assert node.status("web").named[0].folder == str(folder.resolve())
    lines = project.otp("ps", "web", "worker").stdout.splitlines()
    assert [line.split()[-1] for line in lines] == ["RELEASE", "2", "1"]


@pytest.mark.parametrize("name", ["3.15.1", "current"])  # as pyenv and SDKMAN! call their links
def test_a_link_in_the_nodes_path_is_no_release_until_it_moves(project, name):
    for folder in ("tools/3.15", "tools/3.16", "releases/41"):
        (project.folder / folder / "bin").mkdir(parents=True)
    tool, live = project.folder / name, project.folder / "live"
    tool.symlink_to("tools/3.15")
    live.symlink_to("releases/41")
    project.env["PATH"] = f"{tool}/bin:{project.env['PATH']}"
    node = project.run(WEB, WEB | {"id": "worker", "env": {"APP": f"{live}/bin"}})

    assert "RELEASE" not in project.otp("ps", "web").stdout
    assert project.otp("ps", "worker").stdout.split()[-1] == "41"

    tool.unlink()
    tool.symlink_to("tools/3.16")
    assert warnings(node) == ["moved_link", "moved_link"]


def test_watch_gives_new_code_to_workers_and_survives_broken_code(project):
    keys = {"id": "keys", "start": "shop:Plain", "per_key": {}}
    project.code(1)
    project.tree(*(child | {"watch": ["*.py"]} for child in (CARTS, MODEL, keys)))
    log = project.folder / "run.log"
    node = project.run(options=("--watch", "--log", str(log)))
    until(lambda: log.read_text().count(": watching") == 3)
    project.code(2, "def broken(")
    until(lambda: "will try again" in log.read_text())
    assert project.versions("carts", "model") == [1, 1]
    project.code(3)
    until(lambda: project.versions("carts", "model/0", "model/1") == [3, 3, 3])
    until(lambda: all(info.has_ended for info in project.ask(ListUpdates())))
    assert project.versions("via:keys:first") == [3]
    assert warnings(node) == []
