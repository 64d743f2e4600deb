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
from tests.otp.upgrade.shops import DB, WORKER, Shop
from tests.otp.upgrade.visitors import SITE, under_load
from tests.support.earlier import ROOT, code_of
from tests.support.ports import ports_in_a_row

LAST_WITHOUT_UPGRADE = "b2cae459"  # 0.8.0
WITH_UPGRADE = releases()[releases().index(LAST_WITHOUT_UPGRADE) + 1 :]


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
@pytest.mark.parametrize("commit", WITH_UPGRADE)
def test_a_node_of_a_release_is_upgraded_under_load(shop, commit, is_in_place):
    port = ports_in_a_row(1)
    gunicorn = f"[{sys.executable}, -m, gunicorn, --bind, 'fd://{{socket}}', wsgi]"
    web = f"{{id: web, command: {gunicorn}, socket: '127.0.0.1:{port}', ready: notify}}"
    shop.write("wsgi.py", SITE)
    install(shop, code_of(commit, shop.base))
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
    install(shop, code_of(WITH_UPGRADE[0], shop.base))
    shop.run("{id: web, command: [sh, -c, 'echo early; exec sleep 600'], ready: {log: early}}")
    shop.python = sys.executable

    shop.must("upgrade")
    shop.must("stop")

    assert "early" in shop.must("logs", "web")


@pytest.mark.skipif(os.getuid() != 0, reason="only root can start another user")
@pytest.mark.parametrize("is_in_place", [True, False], ids=["in place", "new environment"])
@pytest.mark.parametrize("inherits", ["true", "false"])
def test_a_child_with_another_user_must_state_inherit_env(shop, monkeypatch, inherits, is_in_place):
    web = "{id: web, command: [sleep, '600'], user: '65534', cwd: /, replicas: 2%s}"
    monkeypatch.setenv("DATABASE", "secret")
    install(shop, code_of(WITH_UPGRADE[0], shop.base))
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
    install(shop, code_of(WITH_UPGRADE[0], shop.base))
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


def test_a_node_of_0_8_0_needs_one_last_restart(shop):
    install(shop, code_of(LAST_WITHOUT_UPGRADE, shop.base))
    shop.run(DB, WORKER)
    install(shop, ROOT)

    message = shop.refusal()

    assert "otp 0.8.0" in message
    assert "restart the node" in message
