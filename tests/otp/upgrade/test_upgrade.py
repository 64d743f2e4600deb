"""`otp upgrade` keeps programs running, whether it succeeds or fails."""

import json
import os
import signal
import socket
import subprocess
import sys
import time
from contextlib import contextmanager

import psutil
import pytest

import otp
from otp.testing import eventually
from tests.otp.upgrade.shops import APP, COMMAND_SECONDS_MAX, DB, SLEEP, TIMER, WORKER
from tests.support.ports import ports_in_a_row
from tests.support.terminal import on_terminal
from tests.support.versions import NEXT_VERSION

SERVER = """
import itertools, os, socket, threading, time
address = os.environ["NOTIFY_SOCKET"]
manager = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
manager.connect("\\0" + address[1:] if address[0] == "@" else address)
listener = socket.socket(fileno=3)

def serve():
    while True:
        with listener.accept()[0] as client:
            client.sendall(b"%d" % os.getpid())

threading.Thread(target=serve, daemon=True).start()
manager.send(b"READY=1")
for number in itertools.count():
    manager.send(b"STATUS=serving")  # raises if the socket has closed
    os.write(1, b"%d\\n" % number)
    time.sleep(0.01)
"""


@pytest.mark.long
def test_the_number_of_otp_scale_outlasts_two_upgrades(shop):
    shop.run("{id: worker, command: [sleep, '1000'], replicas: 1}")
    shop.must("scale", "worker", "3")
    before = shop.pids()

    for _ in range(2):
        shop.must("upgrade")
        assert shop.pids() == before

    shop.must("reload")
    assert len(shop.pids()) == len(before) - 2


def test_programs_keep_their_pids_sockets_and_output(shop, home):
    path = str(home.parent / "web.sock")
    web = f"{{id: web, command: [{sys.executable}, server.py], socket: {path}, ready: notify}}"
    children = "{id: migrate, command: [sh, -c, 'echo ran >> ran'], ready: exit}", web, WORKER
    shop.write("server.py", SERVER)
    before = shop.run(*children, node="logs: {dir: logs}")
    worker = shop.rows()["shop/worker"]["pid"]
    shop.declare(*children, node="logs: {dir: logs}, heartbeat: 7")

    result = json.loads(shop.must("upgrade", "--json"))

    assert (result["kept"], result["problem"]) == (1, "")
    assert shop.pids() == before
    assert shop.rows()["shop/worker"]["pid"] not in (0, worker)
    assert (shop.folder / "ran").read_text() == "ran\n"
    assert shop.must("status", "--strict") == "all is well\n"
    with socket.socket(socket.AF_UNIX) as client:
        client.settimeout(COMMAND_SECONDS_MAX)
        client.connect(path)
        assert int(client.recv(100)) == before["shop/web"]

    shop.must("stop")
    entries = map(json.loads, (shop.folder / "logs/shop@web.log").read_text().splitlines())
    numbers = [int(entry["line"]) for entry in entries if entry["stream"] == "stdout"]
    assert numbers == list(range(len(numbers)))
    logs = "".join(file.read_text() for file in shop.folder.glob("logs/*.log"))
    assert "upgraded; this is otp" in logs
    assert "did not stop cleanly" not in logs


@pytest.mark.long
def test_status_reload_and_diff_name_the_command_only_if_it_would_work(shop):
    shop.run(DB)

    shop.declare(DB, node="logs: {dir: new}")
    assert "use `otp upgrade`" in shop.must("status", "--strict")
    assert "use `otp upgrade`" in shop.must("reload")
    assert "use `otp upgrade`" in shop.otp("diff").stderr

    shop.declare(DB, node="heartbeat: 7, logs: {output: inherit}")
    for text in (shop.must("status"), shop.must("reload"), shop.otp("diff").stderr):
        assert "restart the node" in text
        assert "otp upgrade" not in text


@pytest.mark.long
def test_logs_that_leave_the_run_directory_keep_their_earlier_lines(shop, home):
    home.mkdir(mode=0o700)
    (home / "logs").touch()  # so they begin in the run directory, as those of 0.9.0 do
    shop.run("{id: web, command: [sh, -c, 'echo early; exec sleep 600'], ready: {log: early}}")
    (home / "logs").unlink()

    shop.must("upgrade")
    shop.must("stop")

    assert "early" in shop.must("logs", "web")


@pytest.mark.long
def test_logs_follow_a_new_folder(shop):
    counter = "{id: count, command: [sh, -c, 'while sleep 0.1; do cat word; done']}"
    shop.write("word", "before\n")
    shop.run(counter, node="logs: {dir: old}")
    shop.declare(counter, node="logs: {dir: new}")

    shop.must("upgrade")

    shop.write("word", "after\n")
    eventually(lambda: "after" in shop.must("logs", "count"))


@pytest.mark.long
def test_an_installation_in_place_is_noted_and_applied(shop):
    shop.python = shop.install("old", "1.0.0")
    before = shop.run(DB, WORKER)
    shop.install("old", "1.1.0")
    assert "1.1.0 is installed; use `otp upgrade`" in shop.must("status")
    assert "use `otp upgrade`" in shop.otp("deploy").stderr

    assert "now runs otp 1.1.0" in shop.must("upgrade")

    assert shop.pids() == before
    assert shop.must("status", "--strict") == "all is well\n"
    shop.must("deploy")


@pytest.mark.long
@pytest.mark.parametrize("fault", ["init", "crash", "hang"])
@pytest.mark.sampled(3)
def test_a_failed_worker_brings_the_old_version_back(shop, fault):
    shop.python = shop.install("old", "1.0.0")
    before = shop.run(DB, WORKER, f"{{id: last, {SLEEP}}}")
    shop.write("fault", fault)

    done = shop.otp("upgrade", "--json", "--timeout", "6", python=shop.install("new", "1.1.0"))

    result = json.loads(done.stdout)
    assert done.returncode == 1
    assert (result["version"], result["undone"], result["child"]) == ("1.0.0", True, "shop/worker")
    assert shop.pids() == before
    assert shop.rows()["shop/worker"]["status"] == "running"


@pytest.mark.long
def test_a_terminal_gets_the_layout_of_a_failure(shop):
    shop.python = shop.install("old", "1.0.0")
    shop.run(DB, WORKER)
    shop.python = shop.install("new", "1.1.0")
    shop.write("fault", "init")

    code, lines = on_terminal(shop.command("upgrade"), 100, cwd=shop.folder)

    screen = "\n".join(lines)
    assert code == 1
    assert "error: shop/worker did not start" in screen
    assert "state: the node has returned to otp" in screen
    assert "fix the cause, and repeat `otp upgrade`" in screen


@pytest.mark.long
@pytest.mark.parametrize("fault", ["init", "hang"])
@pytest.mark.sampled(2)
def test_without_a_way_back_only_the_failed_worker_stays_down(shop, fault):
    shop.python = shop.install("same", "1.0.0")
    before = shop.run(DB, WORKER, f"{{id: last, {SLEEP}}}")
    shop.install("same", "1.1.0")
    shop.write("fault", fault)

    done = shop.otp("upgrade", "--timeout", "6")

    assert done.returncode == 1
    assert "stays on otp 1.1.0" in done.stderr
    assert shop.pids() == before


@pytest.mark.long
@pytest.mark.parametrize("root", ["", "give_up: wait 0.2s", "max_restarts: 1"])
@pytest.mark.sampled(3)
def test_workers_that_start_in_neither_version_return_after_a_repair(shop, root):
    shop.write("app.py", APP.replace("is_new and ", ""))
    before = shop.run(DB, "{id: pool, start: 'app:Worker', pool: {size: 2}}", root=root)
    shop.write("fault", "init")

    done = shop.otp("upgrade")
    assert done.returncode == 1
    assert "see `otp status` for the children that are down" in done.stderr

    state = "failed" if "max_restarts" in root else "restarting"
    eventually(lambda: shop.rows()["shop/pool/1"]["status"] == state, within=COMMAND_SECONDS_MAX)
    (shop.folder / "fault").unlink()
    if "max_restarts" in root:  # nothing retries them
        shop.must("upgrade")

    eventually(lambda: shop.otp("status").returncode == 0, within=COMMAND_SECONDS_MAX)
    assert shop.pids() == before


ZYGOTE_DEATHS = {
    "as it is told to wait": (
        "zygote/zygote.py",
        r"self\._hold\(kept\)",
        "os.kill(os.getpid(), 9)",
    ),
    "in the last round of the event loop": (
        "node/node.py",
        r"if self\._stopping_services:\s+self\._reactor\.stop\(\)",
        r"\g<0>; os.kill(self._spawner.zygote.pid, 9); "
        r"os.waitid(os.P_PID, self._spawner.zygote.pid, os.WEXITED | os.WNOWAIT); "
        r"self._reactor.at_end_of_round(self._spawner._zygote_exit_seen)",
    ),
}


@pytest.mark.long
@pytest.mark.parametrize("moment", ZYGOTE_DEATHS)
@pytest.mark.sampled(2)
def test_the_node_outlives_a_zygote_that_dies(shop, moment):
    shop.python = shop.install("old", "1.0.0")
    new = shop.install("new", "1.1.0")
    shop.edit("old", *ZYGOTE_DEATHS[moment])
    before = shop.run(DB)

    done = shop.otp("upgrade", python=new)

    assert done.returncode == 1
    assert "the zygote exited" in done.stderr
    eventually(lambda: shop.pids().get("shop/db") not in (None, 0, before["shop/db"]), within=30)


@pytest.mark.long
def test_a_sigterm_after_the_last_round_of_the_old_version_stops_the_node(shop):
    shop.python = shop.install("old", "1.0.0")
    new = shop.install("new", "1.1.0")
    term = r"os.kill(os.getpid(), signal.SIGTERM); \g<0>"
    shop.edit("old", "node/node.py", r"self\._upgrade\.execute\(\)", term)
    before = shop.run(DB)

    assert shop.otp("upgrade", python=new).returncode == 1

    eventually(lambda: shop.otp("ps").returncode == 1, within=COMMAND_SECONDS_MAX)
    eventually(lambda: not psutil.pid_exists(before["shop/db"]), within=COMMAND_SECONDS_MAX)


@pytest.mark.long
@pytest.mark.very_long
def test_a_program_that_dies_between_the_versions_does_not_count_as_kept(shop):
    shop.python = shop.install("old", "1.0.0")
    new = shop.install("new", "1.1.0")
    kill = r"[os.kill(pid, 9) for pid in pids[:1]]; \g<0>"
    shop.edit("old", "zygote/zygote.py", r"self\._send\(Hold\(\)\)", kill)
    shop.run(DB, f"{{id: last, {SLEEP}}}")

    assert json.loads(shop.must("upgrade", "--json", python=new))["kept"] == 1


@pytest.mark.long
def test_a_taken_metrics_port_is_undone(shop):
    before = shop.run(DB)
    with socket.create_server(("127.0.0.1", 0)) as taken:
        shop.declare(DB, node=f"metrics: '127.0.0.1:{taken.getsockname()[1]}'")

        done = shop.otp("upgrade")

    assert done.returncode == 1
    assert "has returned to" in done.stderr
    assert shop.pids() == before


@pytest.mark.long
def test_ps_and_status_tell_the_truth_while_a_worker_is_slow_to_stop(shop):
    slow = "{id: worker, start: 'app:Worker', shutdown: 60}"
    job = "{id: job, command: [sh, -c, 'echo ran >> ran; until [ -e held ]; do sleep 0.1; done'], "
    job += "autostart: false, restart: temporary, schedule: '0 0 1 1 *'}"
    shop.run(job, slow, DB, f"{{id: group, children: [{DB}]}}")
    shop.must("start", "job")
    before = shop.pids()
    shop.write("hold", "")

    with subprocess.Popen(shop.command("upgrade"), cwd=shop.folder) as command:
        try:
            eventually((shop.folder / "held").exists, within=COMMAND_SECONDS_MAX)
            rows = shop.rows()
            status = shop.otp("status").stdout
            tree = shop.must("tree")
            second = shop.otp("upgrade").stderr
            restart = shop.otp("restart", "db", "--rolling")
        finally:
            command.kill()  # the node needs no command
            (shop.folder / "hold").unlink()

    for path in ("shop/db", "shop/group/db"):
        assert (rows[path]["status"], rows[path]["pid"]) == ("running", before[path])
    assert "an upgrade is under way" in status
    assert "group" in tree
    assert "another upgrade is under way" in second
    assert restart.returncode == 1
    eventually(lambda: "upgraded; this is otp" in shop.otp("events").stdout)
    assert shop.pids() == before | {"shop/job": 0}
    assert (shop.folder / "ran").read_text() == "ran\n"  # it has ended during the shutdown


@pytest.mark.long
def test_stopped_and_started_children_stay_so(shop):
    shop.run(DB, f"{{id: by-hand, {SLEEP}, autostart: false}}")
    shop.must("stop", "db")
    shop.must("start", "by-hand")
    before = shop.pids()

    shop.must("upgrade")

    assert shop.pids() == before
    assert "stopped on request: db" in shop.otp("status").stdout


@pytest.mark.long
@pytest.mark.very_long
def test_a_crash_loop_and_recycling_do_not_prevent_it(shop):
    loop = (
        "{id: loop, command: [sh, -c, 'echo >> tries; sleep 0.1; exit 1'], update: {stable_for: 0}}"
    )
    recycled = "{id: queue, command: [sh, -c, 'echo >> runs; sleep 1.1'], recycle: true}"
    before = shop.run(DB, loop, recycled, node="logs: {dir: logs}", root="production: true")

    shop.must("upgrade")

    assert shop.pids()["shop/db"] == before["shop/db"]
    for file in (shop.folder / "tries", shop.folder / "runs"):
        file.unlink()
        eventually(file.exists, within=COMMAND_SECONDS_MAX)


@pytest.mark.long
def test_a_running_job_is_not_reported_as_lost(shop):
    shop.run(DB, f"{{id: job, {SLEEP}, schedule: '0 0 1 1 *', success_within: 400d}}")
    shop.must("start", "job")
    before = shop.pids()

    shop.must("upgrade")

    assert shop.pids() == before
    assert "lost" not in shop.must("status", "--jobs")


@pytest.mark.long
@pytest.mark.very_long
def test_a_job_that_becomes_due_meanwhile_runs_once(shop):
    job = "{id: job, command: [sh, -c, 'echo $(($(date +%s) / 60)) >> ran'], schedule: '* * * * *'}"
    shop.run(job, "{id: worker, start: 'app:Worker', shutdown: 100}")
    shop.write("hold", "")

    with subprocess.Popen(shop.command("upgrade", "--timeout", "100"), cwd=shop.folder) as command:
        try:
            eventually((shop.folder / "held").exists, within=COMMAND_SECONDS_MAX)
            shop.write("ran", "")
            due = (time.time() // 60 + 1) * 60
            eventually(lambda: time.time() > due + 1, within=COMMAND_SECONDS_MAX)
        finally:
            (shop.folder / "hold").unlink()
        assert command.wait(COMMAND_SECONDS_MAX) == 0

    eventually((shop.folder / "ran").read_text)
    assert len((shop.folder / "ran").read_text().split()) == 1


@pytest.mark.long
def test_workers_get_the_folder_of_the_deployed_release(shop):
    shop.declare(DB, WORKER, node=f"name: shop, release: {shop.folder}/current")
    for name in "ab":
        shop.write(f"{name}/app.py", APP)
        shop.write(f"{name}/supervisors.yaml", (shop.folder / "supervisors.yaml").read_text())
    (shop.folder / "supervisors.yaml").unlink()
    (shop.folder / "app.py").unlink()
    shop.link("a")
    shop.must("run", "-d", "supervisors.yaml", cwd="current")
    shop.must("deploy", "--name", "shop", "b")

    shop.must("upgrade", "--name", "shop")

    assert str(shop.folder / "b") in shop.must("call", "--name", "shop", "worker", "folder")


TRAPS_TERM = "{id: db, command: [sh, -c, 'trap \"touch term; exit\" TERM; sleep 600 & wait']}"
SLOW_APP = """\
import os, time, otp

class Worker(otp.Actor):
    def __init__(self) -> None:
        while os.path.exists("slow"):
            open("starting", "w").close()
            time.sleep(0.02)
"""


def begin_slow_upgrade(shop, *children):
    """Returns the command, once the new version is waiting for its worker to start."""
    shop.write("app.py", SLOW_APP)
    shop.run(*children, WORKER)
    shop.write("slow", "")
    command = subprocess.Popen(shop.command("upgrade"), cwd=shop.folder, stderr=subprocess.PIPE)
    eventually((shop.folder / "starting").exists, within=COMMAND_SECONDS_MAX)
    return command


@pytest.mark.long
@pytest.mark.very_long
def test_a_program_that_is_stopped_during_an_upgrade_really_stops(shop):
    with begin_slow_upgrade(shop, f"{{id: data, children: [{TRAPS_TERM}]}}") as command:
        shop.must("stop", "data/db")
        has_stopped = (shop.folder / "term").exists()
        (shop.folder / "slow").unlink()

    assert has_stopped
    assert command.returncode == 0


@contextmanager
def old_version_stopping(shop, code=0, python=""):
    """Upgrades the node, whose last worker does not stop before the end of the block."""
    shop.write("hold", "")
    with subprocess.Popen(shop.command("upgrade", python=python), cwd=shop.folder) as command:
        try:
            eventually((shop.folder / "held").exists, within=COMMAND_SECONDS_MAX)
            yield
        finally:
            (shop.folder / "hold").unlink()
    assert command.returncode == code


SLOW_TO_STOP = "{id: worker, start: 'app:Worker', shutdown: 100}"


@pytest.mark.long
@pytest.mark.very_long
def test_an_undone_upgrade_finishes_the_restart_of_a_group(shop):
    shop.python = shop.install("old", "1.0.0")
    shop.write("env", "WORD=stopped\n")
    stop = "[sh, -c, 'echo $WORD >> said; kill $OTP_PID']"
    web = f"{{id: web, {SLEEP}, env_file: env, stop_command: {stop}}}"
    # With these probes, the new version handles the exit before its worker fails.
    caches = [f"{{id: {id}, ready: {{after: 0.1s}}, {SLEEP}}}" for id in "ab"]
    before = shop.run(DB, *caches, SLOW_TO_STOP, web, root="strategy: rest_for_one")
    shop.write("fault", "init")

    with old_version_stopping(shop, code=1, python=shop.install("new", "1.1.0")):
        os.kill(before["shop/a"], signal.SIGKILL)

    after = shop.pids()
    assert after["shop/db"] == before["shop/db"]
    assert after["shop/web"] not in (0, before["shop/web"])
    assert (shop.folder / "said").read_text() == "stopped\n"
    assert "stopping shop/web, since its group restarts" in shop.must("logs")


@pytest.mark.long
def test_stops_and_starts_are_refused_while_the_old_version_shuts_down(shop):
    before = shop.run(
        f"{{id: data, children: [{DB}, {{id: idle, {SLEEP}, autostart: false}}]}}", SLOW_TO_STOP
    )

    with old_version_stopping(shop):
        for words in ("stop data/db", "stop --keep data/db", "start data/idle"):
            done = shop.otp(*words.split())
            assert done.returncode == 1
            assert "an upgrade is under way" in done.stderr
        with otp.connect("shop") as node, pytest.raises(otp.SupervisorError, match="an upgrade is"):
            node.terminate_child("data", "db")
        for words in ("deploy", "durable --backup backup.zip"):
            said = shop.otp(*words.split()).stderr
            assert f"otp {words.split()[0]}: an upgrade is under way; try again after it" in said

    assert shop.pids() == before


def kill_and_wait(pid):
    os.kill(pid, signal.SIGKILL)
    eventually(lambda: not psutil.pid_exists(pid), within=COMMAND_SECONDS_MAX)


@pytest.mark.long
def test_the_rules_of_the_tree_apply_to_programs_that_die_meanwhile(shop):
    group = f"{{id: app, strategy: rest_for_one, children: [{DB}, {{id: web, {SLEEP}}}]}}"
    before = shop.run(group, f"{{id: once, {SLEEP}, restart: never}}", SLOW_TO_STOP)

    with old_version_stopping(shop):
        kill_and_wait(before["shop/app/db"])
        kill_and_wait(before["shop/once"])
        assert before["shop/app/db"] not in shop.pids().values()

    eventually(lambda: shop.pids()["shop/app/web"] not in (0, before["shop/app/web"]), within=30)
    assert shop.rows()["shop/once"]["status"] == "failed"


@pytest.mark.long
@pytest.mark.very_long
def test_a_job_that_exceeds_its_time_meanwhile_has_failed(shop):
    polite = "command: [sh, -c, 'trap \"exit 0\" TERM; sleep 600 & wait']"
    shop.run(f"{{id: job, {polite}, schedule: '0 0 1 1 *', run_timeout: 5s}}", SLOW_TO_STOP)
    shop.must("start", "job")
    due = time.monotonic() + 5

    with old_version_stopping(shop):
        eventually(lambda: time.monotonic() > due + 1, within=COMMAND_SECONDS_MAX)

    eventually(lambda: shop.rows()["shop/job"]["pid"] == 0, within=COMMAND_SECONDS_MAX)
    assert "run_timeout" in shop.rows()["shop/job"]["last_exit"]


@pytest.mark.long
@pytest.mark.very_long
def test_an_essential_program_that_ends_meanwhile_stops_the_node(shop):
    before = shop.run(f"{{id: main, {SLEEP}, restart: never, essential: true}}", SLOW_TO_STOP)

    with old_version_stopping(shop, code=1):
        kill_and_wait(before["shop/main"])

    eventually(lambda: shop.otp("ps").returncode == 1, within=COMMAND_SECONDS_MAX)


@pytest.mark.long
def test_a_client_of_a_server_on_demand_waits_for_the_next_version(shop):
    inner = ports_in_a_row(2)
    server = f"command: [{sys.executable}, -m, http.server, '{inner}', -b, 127.0.0.1]"
    relay = f"command: [{sys.executable}, -m, otp, on-demand, site, --to, '127.0.0.1:{inner}']"
    shop.run(
        f"{{id: site, {server}, autostart: false, ready: {{tcp: '127.0.0.1:{inner}'}}}}",
        f"{{id: relay, {relay}, socket: '127.0.0.1:{inner + 1}'}}",
        SLOW_TO_STOP,
    )

    with old_version_stopping(shop):
        client = socket.create_connection(("127.0.0.1", inner + 1), COMMAND_SECONDS_MAX)
        client.sendall(b"HEAD / HTTP/1.0\r\n\r\n")
        eventually(lambda: "for a client" in shop.otp("logs", "relay").stdout, within=30)

    with client:
        assert client.recv(12) == b"HTTP/1.0 200"


@pytest.mark.long
@pytest.mark.parametrize("kind", [SLEEP, f"children: [{DB}]"], ids=["program", "group"])
@pytest.mark.sampled(2)
def test_the_way_back_keeps_the_stops_and_starts_of_the_new_version(shop, kind):
    later = f"{{id: later, {kind}, autostart: false}}"
    with begin_slow_upgrade(shop, f"{{id: data, children: [{DB}, {later}]}}") as command:
        shop.must("stop", "data/db")
        shop.must("start", "data/later")
        before = shop.pids()
        os.kill(shop.rows()["shop/worker"]["pid"], signal.SIGKILL)
        (shop.folder / "slow").unlink()
        said = command.stderr.read().decode()

    assert "has returned to" in said
    assert shop.pids() == before


@pytest.mark.long
@pytest.mark.parametrize("place", ["{}", "{{id: group, children: [{}]}}"], ids=["root", "group"])
@pytest.mark.very_long
def test_a_transient_program_that_finishes_meanwhile_does_not_run_again(shop, place):
    script = "echo ran >> ran; until [ -e held ]; do sleep 0.1; done"
    once = f"{{id: once, command: [sh, -c, '{script}'], restart: transient}}"
    before = shop.run(place.format(once), SLOW_TO_STOP)
    (pid,) = [pid for path, pid in before.items() if path.endswith("/once")]

    with old_version_stopping(shop):
        eventually(lambda: not psutil.pid_exists(pid), within=COMMAND_SECONDS_MAX)

    assert (shop.folder / "ran").read_text() == "ran\n"
    assert shop.must("status", "--strict") == "all is well\n"


@pytest.mark.long
@pytest.mark.very_long
def test_the_way_back_stops_a_program_that_was_added_meanwhile(shop):
    with begin_slow_upgrade(shop, DB, "{id: extra, children: []}") as command:
        rows = shop.rows()
        with otp.connect("shop") as node:
            late = node.start_child("extra", otp.ChildSpec("late", command=["sleep", "600"]))
        os.kill(rows["shop/worker"]["pid"], signal.SIGKILL)
        (shop.folder / "slow").unlink()
        said = command.stderr.read().decode()

    assert "has returned to" in said
    assert shop.pids()["shop/db"] == rows["shop/db"]["pid"]
    assert not psutil.pid_exists(late.pid)


@pytest.mark.long
def test_a_pull_in_a_clone_inside_the_project_does_not_prevent_it(shop):
    shop.write("ballot/deploy/otp-only/pyproject.toml", "")
    shop.write("ballot/otp/__init__.py", "")
    shop.run(WORKER)
    shop.write("ballot/otp/__init__.py", "# pulled")

    shop.must("upgrade")


@pytest.mark.long
def test_a_stop_of_the_node_does_not_wait_for_a_worker_that_hangs(shop):
    with begin_slow_upgrade(shop, TRAPS_TERM) as command:
        shop.must("stop", "--timeout", "60")  # less than the timeout of the upgrade
        said = command.stderr.read().decode()

    assert "the node was stopped during the upgrade, and its programs with it" in said
    assert (shop.folder / "term").exists()
    assert command.returncode == 1


@pytest.mark.long
def test_a_preloaded_module_that_kills_its_process_is_refused(shop):
    shop.run(DB)
    shop.write("broken.py", "import os; os.kill(os.getpid(), 9)")
    shop.declare(DB, node="preload: [broken]")

    shop.refusal()


@pytest.mark.long
def test_ctrl_c_says_that_the_node_goes_on(shop):
    with begin_slow_upgrade(shop, DB) as command:
        command.send_signal(signal.SIGINT)
        said = command.stderr.read().decode()
        (shop.folder / "slow").unlink()

    assert command.returncode == 130
    assert "interrupted; the node finishes an upgrade" in said


@pytest.mark.long
def test_an_undone_upgrade_still_knows_the_files_of_a_deployed_release(shop):
    shop.python = shop.install("old", "1.0.0")
    shop.run(DB, WORKER)
    shop.write("app.py", APP + "# changed\n")
    shop.must("deploy")
    new = shop.install("new", "1.1.0")
    shop.write("fault", "init")
    metadata = "Name: extra\nVersion: 1\n"  # other packages make it another release
    shop.write(
        f"{next(shop.base.glob('new/lib/*/site-packages'))}/extra-1.dist-info/METADATA", metadata
    )

    assert "has returned to" in shop.otp("upgrade", python=new).stderr
    shop.must("status", "--strict")


@pytest.mark.long
def test_a_missing_library_gets_no_advice_that_an_upgrade_would_refuse(shop):
    shop.run(DB, WORKER)
    shop.write("app.py", "import os, sys\nif 'new' in sys.prefix.split('/'): import absent\n" + APP)
    shop.must("deploy")

    done = shop.otp("upgrade", python=shop.install("new", NEXT_VERSION))

    assert done.returncode == 2
    assert "install it for" in done.stderr
    assert "under `node:`" not in done.stderr


@pytest.mark.long
def test_the_variables_of_the_node_keep_each_byte(shop, monkeypatch):
    value = b"first\r\nsecond\xff\r"
    monkeypatch.setitem(os.environb, b"KEY", value)
    shop.run(DB)
    monkeypatch.delitem(os.environb, b"KEY")

    shop.must("upgrade")
    shop.must("exec", "db", "--", "sh", "-c", 'printf %s "$KEY" > seen')

    assert (shop.folder / "seen").read_bytes() == value


@pytest.mark.long
def test_a_timer_from_an_import_does_not_kill_the_zygote(shop):
    shop.write("app.py", APP + TIMER)
    before = shop.run(DB, WORKER)

    shop.must("upgrade")

    assert shop.pids() == before


@pytest.mark.long
def test_a_command_that_another_upgrade_overtakes_says_so(shop):
    shop.write(
        "wait.py",
        """
        import os, sys, time
        if "otp.cli.upgrade_job" in sys.orig_argv and os.path.exists("first"):
            os.rename("first", "waiting")
            while os.path.exists("waiting"):
                time.sleep(0.02)
        """,
    )
    shop.run(DB, node="preload: [wait]")
    shop.write("first", "")

    with subprocess.Popen(shop.command("upgrade"), cwd=shop.folder, stderr=subprocess.PIPE) as slow:
        try:
            eventually((shop.folder / "waiting").exists, within=COMMAND_SECONDS_MAX)
            shop.must("upgrade")
        finally:
            (shop.folder / "waiting").unlink(missing_ok=True)
        said = slow.stderr.read().decode()

    assert "another upgrade is under way, or has just ended; nothing was changed" in said
