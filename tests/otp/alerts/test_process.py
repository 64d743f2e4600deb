"""`alerts` on real nodes."""

import json
import os
import signal
import subprocess
import sys
from contextlib import contextmanager, suppress
from functools import partial

import psutil
import pytest

import otp
from otp.testing import eventually
from tests.otp.alerts.monitor import SECRET
from tests.otp.programs import environ, otp_command, run_otp

WEB = otp.ChildSpec("web", command=["sleep", "1000"])
TREE = otp.Supervisor("shop", [WEB], max_restarts=5)
wait_until = partial(eventually, within=60)  # a restart of the alerts alone takes 5 s


class Mailbox:
    """A command that saves each alert. It first runs the file `hook`, if there is one."""

    def __init__(self, folder):
        self.folder = folder
        self.hook = folder / "hook"
        script = 'cd "$0"; test -e hook && . ./hook; text=$(cat); echo "$OTP_ALERT" $text >> mails'
        self.command = ["sh", "-fc", script, str(folder)]

    def all(self):
        file = self.folder / "mails"
        return file.read_text().splitlines() if file.exists() else []

    def wait_for(self, text):
        return wait_until(lambda: next((one for one in self.all() if text in one), None))


@pytest.fixture
def mails(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.delenv("OTP_RUNS_DIR", raising=False)
    return Mailbox(tmp_path)


@pytest.fixture
def alerts(mails, monitor):
    return {"ping": monitor.url, "command": mails.command, "every": 0.2, "grace": 0.2}


@pytest.fixture
def patient(alerts):
    """No slow start on a busy machine counts as a problem."""
    return alerts | {"grace": 1000}


def alert_process(pid):
    def find():
        with suppress(psutil.Error):
            found = [one for one in psutil.Process(pid).children() if one.name() == "alerts"]
            return found[0] if found and found[0].status() != psutil.STATUS_ZOMBIE else None

    return wait_until(find)


def is_gone(process):
    with suppress(psutil.NoSuchProcess):
        return not process.is_running() or process.status() == psutil.STATUS_ZOMBIE
    return True


def kinds(node):
    return {one.kind for one in node.status().warnings}


def test_a_missing_command_is_a_warning_before_any_alert(otp_start, alerts, monitor, tmp_path):
    program = tmp_path / "sendmial"
    node = otp_start(otp.Supervisor("shop"), alerts=alerts | {"command": [str(program)]})

    (warning,) = node.status().warnings
    assert warning.kind == "failed_alert"
    assert "there is no program" in warning.text
    assert not monitor.pings

    program.symlink_to("/bin/true")
    monitor.wait_for_pings()
    wait_until(lambda: node.status().is_all_well)


def test_a_failed_job_stops_the_pings_and_runs_the_command(otp_start, alerts, mails, monitor):
    script = f"test -e {mails.folder}/fixed"
    job = otp.ChildSpec("backup", command=["sh", "-c", script], restart="never", autostart=False)
    node = otp_start(otp.Supervisor("shop", [job]), alerts=alerts)
    monitor.wait_for_pings()
    node.restart_child("/", "backup")
    assert mails.wait_for("shop/backup: its last run failed").startswith("problem shop on ")
    pings = len(monitor.pings)
    tested = run_otp("test-alert", "--json", "--run-dir", node.run_dir)
    assert json.loads(tested.stdout) == {
        "ok": True,
        "command": "sent",
        "ping": "skipped",
        "errors": [],
    }
    assert len(monitor.pings) == pings
    (mails.folder / "fixed").touch()
    node.restart_child("/", "backup")
    assert mails.wait_for("ended: shop/backup").startswith("recovery")
    monitor.wait_for_pings()


@pytest.mark.long
def test_a_hung_monitor_delays_no_restart_and_a_stop_is_silent(
    otp_start, patient, mails, monitor, otp_expect
):
    monitor.drips = True
    node = otp_start(TREE, alerts=patient)
    monitor.wait_for_pings()
    process = alert_process(node.pid)
    process.suspend()  # so that the ping lasts for the whole test
    with otp_expect(node, (otp.ChildStarted, "shop/web")):
        node.kill("web")
    node.stop()
    assert is_gone(process)
    assert mails.all() == []


@pytest.mark.long
def test_failures_of_both_channels_are_warnings_without_the_url(
    otp_start, patient, mails, monitor, tmp_path, capfd
):
    monitor.status = 500
    metrics = tmp_path / "otp.prom"
    node = otp_start(TREE, alerts=patient, metrics={"textfile": str(metrics), "interval": 0.2})
    wait_until(lambda: kinds(node) == {"failed_ping"})
    mails.hook.write_text(f"echo cannot reach {monitor.url} >&2; exit 7")
    tested = run_otp("test-alert", "--run-dir", node.run_dir)
    assert tested.returncode == 1
    assert "exit code 7: cannot reach URL" in tested.stderr
    assert kinds(node) == {"failed_ping", "failed_alert"}
    wait_until(lambda: metrics.exists() and "failed_alert" in metrics.read_text())
    assert SECRET not in repr([tested, node.status(), metrics.read_text(), capfd.readouterr()])
    monitor.status = 200
    mails.hook.unlink()
    mails.wait_for("this is a test")
    wait_until(lambda: not kinds(node))


@pytest.mark.long
def test_the_text_of_a_child_is_one_line_on_stdin(otp_start, alerts, mails):
    mails.hook.write_text("cat > stdin; env > env; echo saved >> mails; exit")
    start = "tests.otp.alerts.workers:raise_commands"
    job = otp.ChildSpec("job", start, restart="never", autostart=False)
    node = otp_start(otp.Supervisor("shop", [job]), alerts=alerts | {"grace": 1000})
    with suppress(otp.OtpError):
        node.restart_child("/", "job")
    wait_until(lambda: "failed_job" in kinds(node))
    assert run_otp("test-alert", "--run-dir", node.run_dir).returncode == 0
    _, line = (mails.folder / "stdin").read_text().splitlines()
    assert line.startswith("shop/job: ")
    assert line.isprintable()
    assert "$(touch owned)" in line
    assert "owned" not in (mails.folder / "env").read_text()


@pytest.mark.long
def test_failed_boots_alert_once(otp_start, patient, mails, monitor):
    step = otp.ChildSpec("migrate", command=["false"], ready="exit", restart="never")
    for _ in range(2):
        with pytest.raises(otp.StartError):
            otp_start(otp.Supervisor("shop", [step]), alerts=patient)
    (mail,) = mails.all()
    assert "did not start: shop/migrate" in mail
    assert monitor.pings == []


@contextmanager
def hanging_import(folder, options):
    """Runs a node whose zygote imports a module for ever."""
    (folder / "slow.py").write_text(
        "import sys, time\n"
        "while any('otp.' in word for word in sys.orig_argv):\n"
        "    open('importing', 'w').close()\n"
        "    time.sleep(1000)\n"
    )
    node = {"preload": ["slow"], "run_dir": str(folder / "run"), **options}
    (folder / "supervisors.yaml").write_text(
        json.dumps({"id": "shop", "node": node, "children": []})
    )
    with subprocess.Popen(otp_command("run"), cwd=folder, env=environ()) as process:
        try:
            wait_until((folder / "importing").exists)
            yield lambda: run_otp("status", "--strict", "--run-dir", node["run_dir"])
        finally:
            process.terminate()


@pytest.mark.long
def test_an_import_that_hangs_is_an_alert(alerts, mails, monitor):
    with hanging_import(mails.folder, {"alerts": alerts}) as status:
        mails.wait_for("its tree is not running")
        assert status().returncode == 3
    assert monitor.pings == []


@pytest.mark.long
def test_without_alerts_it_is_a_note_in_place_of_all_is_well(mails):
    with hanging_import(mails.folder, {}) as status:
        shown = status()
    assert shown.returncode == 0
    assert "its tree is not running" in shown.stdout
    assert "all is well" not in shown.stdout


@pytest.mark.long
def test_a_killed_node_alerts_and_leaves_no_process(otp_start, patient, mails, monitor):
    mails.hook.write_text("setsid sleep 1000 & echo $! > left")
    node = otp_start(TREE, alerts=patient)
    monitor.wait_for_pings()
    process = alert_process(node.pid)
    os.kill(node.pid, signal.SIGKILL)
    mails.wait_for("it was killed")
    wait_until(lambda: is_gone(process))
    assert not psutil.pid_exists(int((mails.folder / "left").read_text()))


@pytest.mark.long
def test_the_alerts_return_after_the_loss_of_their_process_or_the_zygote(
    otp_start, patient, monitor
):
    node = otp_start(TREE, alerts=patient)
    monitor.wait_for_pings()
    alert_process(node.pid).kill()
    wait_until(lambda: kinds(node) == {"failed_alert"})
    wait_until(lambda: not kinds(node))
    second = alert_process(node.pid)
    node.kill("zygote")
    wait_until(lambda: is_gone(second))
    monitor.wait_for_pings(2)


@pytest.mark.long
def test_a_node_without_alerts_says_so_and_imports_nothing_for_them(otp_start):
    tested = run_otp("test-alert", "--run-dir", otp_start(TREE).run_dir)
    assert tested.returncode == 1
    assert "has no `alerts`" in tested.stderr
    code = "import sys, otp.node.launch, otp.node.node; print(*sys.modules)"
    modules = subprocess.check_output([sys.executable, "-c", code], text=True, env=environ())
    assert "alert" not in modules


@pytest.mark.long
def test_a_boot_that_keeps_failing_alerts_although_no_job_runs(otp_start, alerts, mails, monitor):
    step = otp.ChildSpec("migrate", command=["false"], ready="exit")
    job = otp.ChildSpec("backup", command=["true"], schedule="@yearly")
    node = otp_start(otp.Supervisor("shop", [step, job], give_up="wait 1m"), alerts=alerts)
    mails.wait_for("shop/migrate: ")
    assert monitor.pings == []
    assert "no runs until siblings start" in run_otp("ps", "--run-dir", node.run_dir).stdout


NO_SECOND_ZYGOTE = """
import errno, sys

def refuse(event, arguments):
    if event == "subprocess.Popen" and "otp.zygote.zygote" in arguments[1]:
        raise OSError(errno.EAGAIN, "no more processes")

sys.addaudithook(refuse)
"""
"""A `sitecustomize`. The first zygote is forked, so it starts all the same."""


@pytest.mark.long
def test_a_node_that_cannot_restart_its_zygote_sends_its_last_alert(
    otp_start, patient, mails, tmp_path, monkeypatch
):
    (tmp_path / "sitecustomize.py").write_text(NO_SECOND_ZYGOTE)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=os.pathsep)
    node = otp_start(TREE, alerts=patient)
    web = next(row.pid for row in node.processes() if row.path == "shop/web")
    psutil.Process(web).parent().kill()
    assert "no more processes" in mails.wait_for("the node has exited")


@pytest.mark.long
def test_a_signal_that_the_program_blocks_does_not_disable_the_limit_of_pings(
    otp_start, patient, monitor
):
    monitor.drips = True
    before = signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGALRM])
    try:
        node = otp_start(TREE, alerts=patient)
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)
    wait_until(lambda: "failed_ping" in kinds(node))


@pytest.mark.long
def test_the_alert_about_a_crash_names_the_exception(
    otp_start, patient, mails, monitor, monkeypatch
):
    (mails.folder / "sitecustomize.py").write_text(
        "import sys\n"
        "if 'otp.node.launch' in sys.orig_argv:\n"
        "    from otp.supervisor.machine import SupervisorMachine\n"
        "    SupervisorMachine._handle_exit = lambda *args: 1 / 0\n"
    )
    monkeypatch.setenv("PYTHONPATH", str(mails.folder), prepend=os.pathsep)
    node = otp_start(TREE, alerts=patient)
    monitor.wait_for_pings()
    process = alert_process(node.pid)
    os.kill(node.kill("web", signal=0), signal.SIGKILL)
    assert "ZeroDivisionError" in mails.wait_for("the node has exited")
    wait_until(lambda: is_gone(process))
