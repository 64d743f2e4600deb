"""Follows docs/otp/run-your-programs.md. gunicorn is real; Redis, RQ and mail are stand-ins.

`make test-server` runs its unit under systemd, and `make test-libraries` its worker with real RQ.
"""

from __future__ import annotations

import json
import re
import sys
import time
import urllib.request
import zipfile

import pytest

from otp.core.reports import BACKOFF
from otp.supervisor.supervisor import START_SECONDS
from tests.docs.pages import TEXTS
from tests.docs.recipes import SECONDS_MAX, machine, recipe, wait_until
from tests.support.ports import ports_in_a_row
from tests.system.releases.commits import commit_all

__all__ = ["machine"]  # fixtures

PAGE = "run-your-programs.md"
SITE = """
def application(environ, start_response):
    start_response("200 OK", [])
    return [b"{version}"]
"""
WORKER = """#!/bin/sh
test -e ../../outage && echo "cannot reach $RQ_REDIS_URL" && exit 1
echo Listening on default; exec sleep 1000
"""
LIBRARIES = {
    "tools-1.data/scripts/gunicorn": f'#!/bin/sh\nexec {sys.executable} -m gunicorn "$@"\n',
    "tools-1.data/scripts/rq": WORKER,
    "tools-1.dist-info/METADATA": "Metadata-Version: 2.1\nName: tools\nVersion: 1",
    "tools-1.dist-info/WHEEL": "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any",
    "tools-1.dist-info/RECORD": "",
}
"""The application's only requirement, as a wheel, so that pip needs no index."""
PYTHON = f"""
{sys.executable} "$@" --without-pip
echo 'exec {sys.executable} -m pip --python .venv "$@"' > .venv/bin/pip; chmod +x .venv/bin/pip
"""
"""Lends our pip to each new environment, since installing one takes seconds."""
SHORTER_WAITS = {
    "ops@example.org]}": "ops@example.org], every: 1}",
    "update: {stable_for: 5s}": "update: {stable_for: 0}\n    backoff: {initial: 10ms}",
}


def test_it_needs_no_actors():
    text = TEXTS[f"docs/otp/{PAGE}"]
    assert not re.search(r"\bactor|erlang", text, re.IGNORECASE)


def create_application(origin):
    (origin / "shop").mkdir(parents=True)
    (origin / "manage.py").write_text("print('migrated', file=open('../../migrations', 'a'))")
    (origin / "requirements.txt").write_text("./tools-1-py3-none-any.whl")
    with zipfile.ZipFile(origin / "tools-1-py3-none-any.whl", "w") as wheel:
        for path, text in LIBRARIES.items():
            entry = zipfile.ZipInfo(path)
            entry.external_attr = 0o100755 << 16  # pip keeps a script's mode
            wheel.writestr(entry, text)


def words(output):
    return re.sub(r"\w+@\w+", "RELEASE", output).split()


@pytest.mark.long
def test_an_application_survives_a_crash_loop_and_a_broken_release(machine):
    home, port = machine.folder, ports_in_a_row(1)
    origin, shop = home / "origin", home / "shop"
    machine.env = {k: v for k, v in machine.env.items() if not k.startswith(("GIT_", "PIP_"))}
    machine.env |= {"HOME": str(home), "XDG_CONFIG_HOME": str(home), "PIP_NO_INDEX": "1"}
    machine.install("redis-server", "echo Ready to accept connections; exec sleep 1000")
    machine.install("python3", PYTHON)
    browser = urllib.request.build_opener(urllib.request.ProxyHandler({}))

    def type_in_shop(script):
        return machine.type(f"cd shop\n{script}")

    def push(code):
        (origin / "shop/wsgi.py").write_text(code)
        commit_all(origin)

    def version():
        with browser.open(f"http://127.0.0.1:{port}/", timeout=SECONDS_MAX) as answer:
            return int(answer.read())

    def has_reached_the_limit():
        assert version() == 1
        reports = map(json.loads, type_in_shop("otp events --json").splitlines())
        return any(one["type"] == "RestartDelayed" and one["text"] != BACKOFF for one in reports)

    create_application(origin)
    push(SITE.format(version=1))
    machine.type(recipe(PAGE, "git clone").replace(" URL ", f" {origin} "))
    (shop / "deploy.sh").write_text(recipe(PAGE, "git -C repo fetch"))
    tree = recipe(PAGE, "release: current").replace("8000", str(port))
    for shown, shorter in SHORTER_WAITS.items():
        assert shown in tree
        tree = tree.replace(shown, shorter)
    (shop / "supervisors.yaml").write_text(tree)
    type_in_shop("sh deploy.sh")
    type_in_shop(recipe(PAGE, "otp kill app/worker/0"))
    type_in_shop(recipe(PAGE, "otp test-alert"))
    machine.wait_for_mail("-s shop: alert ops@example.org")

    start_ends_at = time.monotonic() + START_SECONDS  # until then, a crash loop is a failed start
    wait_until(lambda: time.monotonic() > start_ends_at)
    starts = type_in_shop("otp logs app/web").count("Starting gunicorn")
    type_in_shop("touch outage; otp signal app/worker/1 KILL")
    wait_until(has_reached_the_limit)
    machine.wait_for_mail("\nshop/app/worker/1: ")
    (shop / "outage").unlink()
    wait_until(lambda: machine.attempt("otp status").returncode == 0)
    assert type_in_shop("otp logs app/web").count("Starting gunicorn") == starts > 0
    assert (shop / "migrations").read_text() == "migrated\n"

    type_in_shop(recipe(PAGE, "otp install-service"))
    assert str(shop / "supervisors.yaml") in (home / "systemd/user/shop.service").read_text()
    assert "cannot reach redis://" in type_in_shop("otp logs app/worker")
    type_in_shop("otp run --wait supervisors.yaml")  # in place of systemd

    push("import no_such_module")
    assert "shop/app/web did not start" in machine.attempt("cd shop; sh deploy.sh").stdout
    assert version() == 1

    push(SITE.format(version=2))
    command, _, shown = recipe(PAGE, "$ sh deploy.sh").removeprefix("$ ").partition("\n")
    printed = type_in_shop(f"{command} 2> notes")  # our `stable_for` is too short for the probe
    assert words(printed) == words(shown), printed
    assert version() == 2

    type_in_shop(recipe(PAGE, "otp rollback"))
    assert version() == 1
    assert "migrate is skipped" in type_in_shop("otp status")
    type_in_shop("otp deploy --migrate")
    assert "is skipped" not in type_in_shop("otp status")
