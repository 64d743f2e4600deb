"""A child's `check`, with real programs."""

from __future__ import annotations

import json

import pytest

from tests.otp.cli.running_programs import fails, node, site
from tests.otp.programs import run_otp, write
from tests.system.help import assert_gone

__all__ = ["node", "site"]  # fixtures

SCRIPT = 'sleep 300 & echo $! > orphan; echo "key $KEY"; echo no >&2; [ "$KEY" != bad ]'


@pytest.mark.long
def test_a_failed_check_is_quoted_and_stops_nothing(site):
    check = ["sh", "-c", SCRIPT]
    variables = site.folder / "app.env"
    variables.write_text("KEY=good\n")
    site.start(site.child("web", check=check, env_file="app.env", reload_signal="SIGHUP"))
    assert site.otp("restart", "web").returncode == 0
    site.await_programs()
    pid = site.row("web").pid

    variables.write_text("KEY=bad\n")
    for words in (("restart", "web"), ("restart", "web", "--rolling"), ("reload", "tree.yaml")):
        done = site.otp(*words)
        fails(done, "the check of shop/web failed: exit code 1; nothing was changed")
        assert "output of the check: key bad | no" in done.stderr

    assert site.row("web").pid == pid
    assert_gone([int((site.folder / "orphan").read_text())])


@pytest.mark.long
@pytest.mark.parametrize("format", ["json", "raw"])
def test_without_a_check_the_answer_to_a_reload_signal_is_quoted(home, tmp_path, format):
    script = "trap 'echo typo >&2' HUP; echo up; while :; do sleep 1 & wait; done"
    web = {"id": "web", "command": ["sh", "-c", script], "reload_signal": "SIGHUP"}
    web |= {"ready": {"log": "up"}, "logs": {"format": format}, "update": {"stable_for": 2}}
    write(tmp_path, supervisors_yaml=json.dumps({"id": "shop", "children": [web]}))
    assert run_otp("run", "-d", cwd=tmp_path).returncode == 0
    try:
        done = run_otp("restart", "web", "--rolling", cwd=tmp_path)
    finally:
        run_otp("stop", cwd=tmp_path)

    assert done.returncode == 0
    assert done.stderr.startswith("otp restart: shop/web wrote to stderr after its `reload_signal`")
    assert done.stderr.endswith("  | typo\n")
