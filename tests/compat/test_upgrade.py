"""`otp upgrade` moves a running node of each release to today's code, or advises a restart.

A release is tested from the moment that `make record-release` adds it to `releases.txt`.
"""

import json
import os
import shutil
import sys
from pathlib import Path
from unittest.mock import ANY

import pytest

import otp
from otp.testing import eventually
from tests.compat.releases import releases
from tests.compat.sandbox import sandbox
from tests.otp.upgrade.shops import APP, DB, TIMER, WORKER, Shop
from tests.otp.upgrade.visitors import SITE, under_load
from tests.support.earlier import PREVIOUS_RELEASE, ROOT, code_of
from tests.support.ports import ports_in_a_row


@pytest.fixture
def shop():
    with sandbox() as folder, pytest.MonkeyPatch.context() as patch:
        patch.delenv("PYTHONPATH", raising=False)
        shop = Shop(folder)
        yield shop
        shop.otp("stop")


def install(shop: Shop, code: Path) -> None:
    """Gives the shop an environment with the otp in this folder, or overwrites the one it has."""
    shop.python = shop.install("old", "0")
    (package,) = shop.base.glob("old/lib/*/site-packages/otp")
    shutil.rmtree(package)
    shutil.copytree(code / "otp", package)


@pytest.mark.parametrize("is_in_place", [True, False], ids=["in place", "new environment"])
def test_a_node_of_the_previous_release_is_upgraded_under_load(shop, is_in_place):
    port = ports_in_a_row(1)
    gunicorn = f"[{sys.executable}, -m, gunicorn, --bind, 'fd://{{socket}}', wsgi]"
    web = f"{{id: web, command: {gunicorn}, socket: '127.0.0.1:{port}', ready: notify}}"
    shop.write("wsgi.py", SITE)
    install(shop, code_of(PREVIOUS_RELEASE, shop.base))
    before = shop.run(DB, web, WORKER, root="production: true")

    with under_load(port) as visitors:
        if is_in_place:
            install(shop, ROOT)
        else:
            shop.python = sys.executable
        result = json.loads(shop.must("upgrade", "--json"))

    assert (result["version"], result["python"]) == (otp.__version__, shop.python)
    assert shop.pids() == before
    assert shop.must("status", "--strict") == "all is well\n"
    assert str(shop.folder) in shop.must("call", "worker", "folder")
    shop.must("stop")
    visitors.check_log(shop.must("logs", "web", "--json", "-n", "1000000"))


def test_the_logs_of_a_node_of_0_9_0_outlast_its_stop_after_an_upgrade(shop):
    install(shop, code_of(PREVIOUS_RELEASE, shop.base))
    shop.run("{id: web, command: [sh, -c, 'echo early; exec sleep 600'], ready: {log: early}}")
    shop.python = sys.executable

    shop.must("upgrade")
    shop.must("stop")

    assert "early" in shop.must("logs", "web")


def test_a_check_can_be_added_only_after_the_upgrade(shop):
    web = "{id: web, command: [sleep, '600']%s}"
    install(shop, code_of(PREVIOUS_RELEASE, shop.base))
    before = shop.run(web % "")
    shop.python = sys.executable
    shop.must("diff")

    shop.declare(web % ", check: ['false']")
    assert "would ignore `check`" in shop.otp("reload").stderr
    assert "use `otp reload` first" in shop.refusal()

    shop.declare(web % "")
    shop.must("upgrade")
    shop.declare(web % ", check: ['false']")
    shop.must("reload")
    assert "the check of shop/web failed" in shop.otp("restart", "web").stderr
    assert shop.pids() == before


@pytest.mark.skipif(os.getuid() != 0, reason="only root can start another user")
@pytest.mark.parametrize("is_in_place", [True, False], ids=["in place", "new environment"])
@pytest.mark.parametrize("inherits", ["true", "false"])
@pytest.mark.long
@pytest.mark.sampled(3)
def test_a_child_with_another_user_must_state_inherit_env(shop, monkeypatch, inherits, is_in_place):
    web = "{id: web, command: [sleep, '600'], user: '65534', cwd: /, replicas: 2%s}"
    monkeypatch.setenv("DATABASE", "secret")
    install(shop, code_of(PREVIOUS_RELEASE, shop.base))
    before = shop.run(web % "")
    if is_in_place:
        install(shop, ROOT)
    else:
        shop.python = sys.executable
    assert "`inherit_env: true`" in shop.refusal()

    shop.declare(web % f", inherit_env: {inherits}")
    if inherits == "true":
        shop.must("diff")
        shop.must("reload")
    else:
        assert "would ignore `inherit_env: false`" in shop.otp("reload").stderr
    done = shop.otp("upgrade")

    assert done.returncode == 0, done.stderr
    assert ("until its next start" in done.stdout + done.stderr) == (inherits == "false")
    assert shop.pids() == before
    shop.must("diff")
    shop.must("restart", "web")
    variables = Path(f"/proc/{shop.pids()['shop/web/0']}/environ").read_text()
    assert ("DATABASE=secret" in variables) == (inherits == "true")


def test_a_node_of_0_9_0_without_a_limit_keeps_retrying_after_an_upgrade(shop):
    script = "echo >>tries; test ! -e outage && exec sleep 600"
    app = f"{{id: app, children: [{{id: job, command: [sh, -c, '{script}'], replicas: 2}}]}}"
    install(shop, code_of(PREVIOUS_RELEASE, shop.base))
    before = shop.run(DB, app)
    shop.python = sys.executable

    shop.must("diff")
    shop.must("reload")
    shop.must("upgrade")
    shop.must("diff")
    shop.write("outage", "")
    shop.must("kill", "app/job/0")

    eventually(lambda: len((shop.folder / "tries").read_text()) > 4, within=30)
    assert shop.pids() == before | {"shop/app/job/0": ANY}


def test_a_node_goes_back_to_the_previous_release(shop):
    shop.python = shop.install("new", otp.__version__)
    before = shop.run(DB, WORKER)
    install(shop, code_of(PREVIOUS_RELEASE, shop.base))

    done = shop.otp("upgrade", "--downgrade")

    assert done.returncode == 0, done.stderr
    assert shop.pids()["shop/db"] == before["shop/db"]


@pytest.mark.parametrize("commit", releases()[1:])  # the first cannot start on every Python
def test_a_node_of_any_release_can_be_stopped(shop, commit):
    install(shop, code_of(commit, shop.base))
    (shop.folder / "supervisors.yaml").write_text(f"{{id: shop, children: [{DB}]}}")
    assert shop.otp("run", "-d", "supervisors.yaml").returncode == 0
    install(shop, ROOT)

    stopped = shop.otp("stop")

    assert stopped.returncode == 0, stopped.stderr
    assert stopped.stdout.startswith("stopped, pid ")


def test_a_node_of_0_9_0_with_an_interval_timer_needs_a_restart(shop):
    shop.write("app.py", APP + TIMER)
    install(shop, code_of(PREVIOUS_RELEASE, shop.base))
    shop.run(DB, WORKER)
    shop.python = sys.executable

    assert "interval timer" in shop.refusal()
