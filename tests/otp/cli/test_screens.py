"""Whole screens of failures at 80 columns. `make screens` renews the files in `screens/`."""

import os
import re
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from otp.testing import eventually
from tests.otp.programs import SECONDS_MAX, environ, run_otp
from tests.support.terminal import on_terminal, too_wide

SCREENS = Path(__file__).with_name("screens")
SERVES = "echo up; exec sleep 600\n"
TRACEBACK = """\
cat >&2 <<'END'
Traceback (most recent call last):
  File "app.py", line 1, in <module>
    import requests
ModuleNotFoundError: No module named 'requests'
END
exit 1
"""
WEB = "{id: web, command: [sh, web.sh], ready: {log: up}"
RELEASES = "production: true\nnode: {release: current}"
SLOW_RETRIES = "production: true\nmax_restarts: 99\nbackoff: {initial: 10m, max: 10m}"
VARYING = {
    r"@[0-9a-f]{8}": "@12345678",
    r"restarting in [\d.]+ s": "restarting in 600 s",
    r"failed \w+ ago": "failed 1s ago",
    r"^shop \d+$": "shop 4242",
}


class Shop:
    def __init__(self, folder):
        self.folder = folder

    def write(self, name, text):
        file = self.folder / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)

    def tree(self, *children, options="production: true"):
        lines = ["id: shop", options, "update: {stable_for: 0.1s}", "children:"]
        self.write("supervisors.yaml", "\n".join([*lines, *(f"- {one}" for one in children)]))

    def releases(self, a, b, *before):
        self.write("releases/a/web.sh", a)
        self.write("releases/b/web.sh", b)
        (self.folder / "current").symlink_to("releases/a")
        self.tree(*before, WEB + ", cwd: current}", options=RELEASES)

    def piped(self, *words):
        return run_otp(*words, cwd=self.folder)

    def start(self):
        done = self.piped("run", "-d")
        assert done.returncode == 0, done.stderr

    def wait_for(self, text, count=1):
        eventually(lambda: self.piped("status").stdout.count(text) == count, within=SECONDS_MAX)

    def screen(self, *words, **options):
        options.setdefault("env", environ() | {"PYTHONIOENCODING": "utf-8"})
        command = [sys.executable, "-m", "otp", *words]
        code, lines = on_terminal(command, 80, cwd=self.folder, **options)
        # A busy machine adds lines that say what a slow command is waiting for.
        return code, [line for line in lines if not re.search(r": updating, | is still ", line)]

    def shows(self, name, *words):
        code, lines = self.screen(*words)
        assert not too_wide(lines, 80)
        assert len(lines) < 24
        text = "\n".join([f"$ otp {' '.join(words)}", *lines, f"(exit code {code})", ""])
        for pattern, same in VARYING.items():
            text = re.sub(pattern, same, text, flags=re.MULTILINE)

        file = SCREENS / f"{name}.txt"
        if os.environ.get("RENEW_SCREENS"):
            file.write_text(text, encoding="utf-8")
        assert text == file.read_text(encoding="utf-8"), "if this is right, run `make screens`"


@pytest.fixture
def shop(tmp_path, monkeypatch, short_runs_dir):
    monkeypatch.setenv("OTP_RUNS_DIR", short_runs_dir)
    shop = Shop(tmp_path / "shop")
    yield shop
    shop.piped("stop")


@pytest.fixture
def short_runs_dir():
    """On a disk, or the start would warn that the logs are in memory."""
    with tempfile.TemporaryDirectory(dir="/var/tmp") as folder:
        yield f"{folder}/runs"


def test_a_failed_deploy_shows_its_cause_and_so_does_the_status(shop):
    shop.releases(SERVES, TRACEBACK)
    shop.start()

    shop.shows("deploy", "deploy", "releases/b")
    shop.shows("status-after-deploy", "status")
    assert "ModuleNotFoundError" not in shop.piped("status").stdout


@pytest.mark.long
def test_notes_come_last_on_a_terminal_and_first_in_a_pipe(shop):
    shop.releases(SERVES, TRACEBACK, "{id: migrate, command: ['true'], cwd: current, ready: exit}")
    shop.start()

    shop.shows("deploy-after-migration", "deploy", "releases/b")

    first, *_, last = shop.piped("deploy", "releases/b").stderr.splitlines()
    assert first.startswith("otp deploy: shop/migrate has run for b@")
    assert last.startswith("otp deploy: shop/web did not start: exit code 1; everything runs a@")
    assert last.endswith("import requests | ModuleNotFoundError: No module named 'requests'")


@pytest.mark.long
def test_only_a_folder_that_ran_before_is_advised_to_skip_its_failed_migration(shop):
    migrate = "{id: migrate, command: [sh, migrate.sh], cwd: current, ready: exit}"
    shop.releases(SERVES, SERVES, migrate)
    shop.write("releases/a/migrate.sh", "test ! -e ../../b2 || { echo no revision b2; exit 1; }")
    shop.write("releases/b/migrate.sh", "exit 1")
    shop.start()
    assert "to go back" not in shop.piped("deploy", "releases/b").stderr
    shop.write("releases/b/migrate.sh", "touch ../../b2")
    assert shop.piped("deploy", "releases/b").returncode == 0

    code, lines = shop.screen("deploy", "releases/a")

    assert code == 1
    assert len(lines) < 24
    assert not too_wide([line for line in lines if str(shop.folder) not in line], 80)
    words = ("deploy", "--no-migrate", str(shop.folder / "releases/a"))
    assert f"otp {' '.join(words)}" in "\n".join(lines)
    assert shop.piped(*words).returncode == 0


@pytest.mark.long
def test_a_failed_rollback(shop):
    shop.releases(f"cat ../../old.key || exit 1\n{SERVES}", SERVES)
    shop.write("old.key", "")
    shop.start()
    assert shop.piped("deploy", "releases/b").returncode == 0
    shop.write("releases/a/web.sh", "echo 'cannot read old.key' >&2; exit 1")

    shop.shows("rollback", "rollback")


@pytest.mark.long
def test_failed_reloads(shop):
    shop.write("web.sh", SERVES)
    shop.write("new.sh", """echo 'unknown directive "lisen" in web.conf:2' >&2; exit 1""")
    shop.tree(WEB + "}")
    shop.start()

    shop.tree(WEB.replace("web.sh", "new.sh") + "}")
    shop.shows("reload", "reload", "supervisors.yaml")
    shop.tree(WEB + ", restrat: permanent}")
    shop.shows("reload-with-typo", "reload", "supervisors.yaml")
    shop.shows("reload-of-a-program", "reload", "web")


@pytest.mark.long
def test_a_failed_restart_and_start(shop):
    shop.write("web.sh", SERVES)
    shop.tree(WEB + "}", options="")
    shop.start()
    shop.write("web.sh", "echo 'bind: address already in use' >&2; exit 98")

    shop.shows("restart", "restart", "web")
    shop.shows("start", "start", "web")


@pytest.mark.long
def test_a_node_that_does_not_start(shop):
    shop.write("web.sh", TRACEBACK)
    shop.tree(WEB + "}", options="")

    shop.shows("run", "run", "-d")

    assert "ModuleNotFoundError" in shop.piped("logs", "shop/web", "--name", "shop").stdout


@pytest.mark.long
def test_a_node_that_starts_without_a_child_says_why(shop):
    shop.write("web.sh", TRACEBACK)
    shop.tree(WEB + "}", options=SLOW_RETRIES)

    code, lines = shop.screen("run", "-d")

    assert code == 1
    assert "  │ ModuleNotFoundError: No module named 'requests'" in lines
    assert not any("otp run -d" in line for line in lines)


@pytest.mark.long
def test_replicas_in_a_crash_loop_share_an_entry(shop):
    shop.write("web.sh", SERVES)
    shop.write("job.sh", "printf '\\033[31mconnection refused\\033[0m\\n' >&2; exit 1")
    shop.tree(WEB + "}", "{id: job, command: [sh, job.sh], replicas: 3}", options=SLOW_RETRIES)
    shop.piped("run", "-d")
    assert shop.piped("stop", "web").returncode == 0
    shop.wait_for("2 crashes in a row", 3)

    shop.shows("status-of-a-crash-loop", "status")


@pytest.mark.long
def test_a_wait_that_times_out_does_not_advise_a_second_node(shop):
    shop.write("web.sh", TRACEBACK)
    shop.tree(WEB + "}", options=SLOW_RETRIES)

    code, lines = shop.screen("run", "-d", "--wait", "--timeout", "5")

    assert code == 1
    assert sum("ModuleNotFoundError" in line for line in lines) == 1
    assert "state: the node keeps running, and keeps trying" in lines
    assert any(line.startswith("warning: shop/web has failed") for line in lines)
    assert not any("otp run -d" in line for line in lines)


@pytest.mark.long
def test_a_restarted_group_explains_its_children_and_names_the_node(shop):
    shop.write("web.sh", SERVES)
    shop.tree(f"{{id: app, children: [{WEB}}}]}}")
    shop.start()
    shop.write("web.sh", TRACEBACK)

    code, lines = shop.screen("restart", "app", "--name", "shop")

    assert code == 1
    assert "  │ ModuleNotFoundError: No module named 'requests'" in lines
    assert "next:  fix the cause, then use `otp restart shop/app/web --name shop`" in lines


@pytest.mark.long
def test_a_restart_that_fails_like_a_deploy_is_not_called_a_deploy(shop):
    shop.releases(SERVES, SERVES + "# new\n")
    shop.tree(WEB + ", cwd: current, check: ['false']}", options=RELEASES)
    shop.start()
    assert shop.piped("deploy", "releases/b").returncode == 1
    assert shop.piped("restart", "web").returncode == 1

    _, lines = shop.screen("status")

    assert sorted(re.findall(r"the (\w+) failed \w+ ago", " ".join(lines))) == ["deploy", "update"]


@pytest.mark.long
def test_a_failed_update_names_a_child_that_somebody_has_stopped(shop):
    shop.releases(SERVES, TRACEBACK, "{id: db, command: [sleep, '600']}")
    shop.start()
    assert shop.piped("stop", "db").returncode == 0

    shop.shows("deploy-without-database", "deploy", "releases/b")


@pytest.mark.long
def test_a_status_that_is_too_long_ends_with_the_names(shop):
    shop.write("web.sh", TRACEBACK)
    shop.tree(*(f"{{id: w{n}, command: [sh, web.sh]}}" for n in range(8)), options=SLOW_RETRIES)
    shop.piped("run", "-d")
    shop.wait_for("2 crashes in a row", 8)

    _, lines = shop.screen("status")

    assert sum("ModuleNotFoundError" in line for line in lines) == 8
    assert any(line.startswith("above: problems of shop/w0, shop/w1") for line in lines[-2:])


@pytest.mark.long
def test_each_stream_is_judged_by_itself_and_plain_terminals_get_ascii(shop, tmp_path):
    shop.releases(SERVES, TRACEBACK)
    shop.start()

    with (tmp_path / "errors").open("w") as errors:
        assert shop.screen("deploy", "releases/b", stderr=errors) == (1, [])
    (line,) = (tmp_path / "errors").read_text().splitlines()
    assert line.startswith("otp deploy: shop/web did not start")

    in_ascii = environ() | {"PYTHONIOENCODING": "ascii"}
    _, lines = shop.screen("deploy", "releases/b", stdout=subprocess.DEVNULL, env=in_ascii)
    assert "  | ModuleNotFoundError: No module named 'requests'" in lines


@pytest.mark.long
def test_a_child_with_the_id_of_the_root(shop):
    shop.tree("{id: db, command: [sleep, '600']}", "{id: shop, command: [sleep, '600']}")
    assert "shop/shop" in shop.piped("check").stderr
    shop.start()

    assert shop.piped("stop", "shop").stdout == "shop/shop: stopped\n"
    assert shop.piped("start", "shop").stdout.startswith("shop/shop: started")
    restarted = shop.piped("restart", "shop")
    assert "shop/db: started" in restarted.stdout
    assert "`otp restart shop/shop`" in restarted.stderr


@pytest.mark.long
def test_a_start_that_times_out_lets_its_migration_finish(shop):
    shop.write("migrate.sh", "until test -e go; do sleep 0.05; done")
    shop.write("web.sh", SERVES)
    shop.tree("{id: migrate, command: [sh, migrate.sh], ready: exit}", WEB + "}")

    code, lines = shop.screen("run", "-d", "--timeout", "1")
    shop.write("go", "")

    assert code == 1
    assert "state: the node keeps starting" in lines
    assert any("`otp logs -f" in line for line in lines)
    shop.wait_for("all is well")


@pytest.mark.long
@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGINT])
def test_only_ctrl_c_ends_the_migration_of_a_start(shop, number):
    shop.write("migrate.sh", "touch begun; until test -e go; do sleep 0.05; done")
    shop.write("web.sh", SERVES)
    shop.tree("{id: migrate, command: [sh, migrate.sh], ready: exit}", WEB + "}")

    words = [sys.executable, "-m", "otp", "run", "-d"]
    with subprocess.Popen(words, cwd=shop.folder, env=environ()) as command:
        eventually((shop.folder / "begun").exists, within=SECONDS_MAX)
        command.send_signal(number)
    shop.write("go", "")

    if number == signal.SIGKILL:
        shop.wait_for("all is well")
    else:
        assert "no node" in shop.piped("ps").stderr


@pytest.mark.long
def test_a_restart_after_an_edit_names_the_reload(shop):
    shop.write("web.sh", SERVES)
    shop.tree(WEB + "}")
    shop.start()
    shop.write("web.sh", TRACEBACK)
    shop.tree(WEB + ", env: {FIXED: '1'}}")

    code, lines = shop.screen("restart", "web")

    assert code == 1
    assert lines[0].startswith("otp restart: supervisors.yaml has changed")
    assert [line for line in lines if line.startswith("next:")] == [
        "next:  this start has used the old tree; apply your edit with `otp reload`"
    ]


@pytest.mark.long
def test_a_wait_for_a_job_reports_its_failure(shop):
    shop.write("job.sh", "echo disk full; exit 7")
    shop.tree("""{id: "o'job", command: [sh, job.sh], schedule: '0 3 1 1 *'}""")
    shop.start()

    code, lines = shop.screen("start", "o'job", "--wait")
    shop.write("job.sh", "exit 0")
    repeated = shop.piped("start", "o'job", "--wait")

    assert code == 1
    assert "error: shop/o'job has failed (crash: exit code 7)" in lines
    assert "  │ disk full" in lines
    assert "more:  `otp logs 'shop/o'\\''job'`" in lines
    assert repeated.returncode == 0
    assert repeated.stdout.endswith("shop/o'job: finished\n")
