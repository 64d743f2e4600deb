"""`production: true` in `otp check`, `install-service`, `reload` and `deploy`."""

import json
import shutil
import subprocess

import pytest

import otp
from otp.cli.service import programs
from tests.otp.programs import SECONDS_MAX, otp_command
from tests.support.forks import forks_with_threads

PLAIN = "id: shop\nchildren: [{id: app, children: [{id: web, command: [sleep, '600']}]}]\n"
PRODUCTION = PLAIN + "production: true\n"


@pytest.fixture
def file(tmp_path):
    return tmp_path / "tree.yaml"


def test_check_shows_the_settings_in_effect(otp_main, file, monkeypatch):
    monkeypatch.setenv("OTP_RUNS_DIR", str(file.parent))  # on a disk, even if /tmp is not
    file.write_text(PRODUCTION + "max_restarts: 7")
    shown = json.loads(otp_main("check", str(file), "--json").stdout)["production"]
    assert [one["max_restarts"] for one in shown["supervisors"].values()] == [7, 5]

    done = otp_main("check", str(file))
    rest = "max_seconds: 60s, backoff: {initial: 1s, max: 10s}, give_up: wait 10s"
    assert done.stdout.splitlines()[1:] == [
        f"  shop       max_restarts: 7, {rest}",
        f"  shop/app   max_restarts: 5, {rest}",
        f"  node.logs  max_bytes: 10M, on_stall: drop, dir: {shown['logs']['dir']}",
        "ok: 2 children",
    ]
    assert (done.returncode, done.stderr) == (0, "")

    file.write_text(PLAIN)
    assert "production" not in json.loads(otp_main("check", str(file), "--json").stdout)


@pytest.mark.parametrize("logs", ["{files: 0}", "{output: inherit}"])
def test_check_shows_no_folder_without_log_files(otp_main, file, logs):
    file.write_text(PRODUCTION + f"node: {{logs: {logs}}}")
    assert "on_stall: drop, no log files\n" in otp_main("check", str(file)).stdout


@pytest.mark.parametrize(
    ("text", "user", "warns"),
    [
        (PRODUCTION, "nobody", True),
        (PRODUCTION, "root", False),
        (PRODUCTION + "node: {logs: {dir: out}}", "nobody", False),
        (PLAIN, "nobody", False),
    ],
)
@forks_with_threads
def test_install_service_warns_of_a_user_without_a_home(otp_main, file, text, user, warns):
    file.write_text(text)
    done = otp_main("install-service", str(file), "--system", "--run-as", user, "--print")
    assert done.returncode == 0
    assert ("`logs.dir`" in done.stderr) == warns


def test_a_service_needs_no_path_for_programs_whose_supervisor_sets_one():
    assert not [*programs(otp.loads(PLAIN + "env: {PATH: /opt/bin}"))]


@pytest.mark.long
@pytest.mark.parametrize(
    ("old", "new", "word"),
    [(PLAIN, PRODUCTION, "added"), (PRODUCTION, PLAIN, "removed")],
    ids=["added", "removed"],
)
def test_a_changed_line_asks_for_a_restart(otp_main, home, file, old, new, word):
    def run(*words):
        return otp_main(*words, "--name", "shop")

    file.write_text(old)
    subprocess.run(
        otp_command("run", "-d", str(file), "--name", "shop"), check=True, timeout=SECONDS_MAX
    )
    try:
        done = run("reload", str(file))
        assert (done.stdout.splitlines()[-1], done.stderr) == ("no changes", "")

        file.write_text(new)
        note = f"`production: true` was {word}"
        done = run("reload", str(file))
        assert done.returncode == 0 and note in done.stderr
        assert "0 to restart, 2 in place" in done.stdout
        assert "`production`" in done.stdout.splitlines()[-1]

        status = run("status").stdout
        assert note in status and "since it was loaded" not in status
        assert note in run("deploy", "--json").stdout
    finally:
        run("stop")
        shutil.rmtree(home / "logs", ignore_errors=True)  # they outlast the node
