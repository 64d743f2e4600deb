"""Takes recipes for production from their pages, and runs each through the failure that it is for.

PROMISES.md lists them, together with the recipes that other files test.
"""

from __future__ import annotations

import gzip
import json
import re
import shutil
import subprocess
import sys
import time
from contextlib import ExitStack
from functools import partial

import pytest
import yaml

import otp
from tests.docs.recipes import BANK, machine, recipe, wait_until
from tests.otp.alerts.monitor import Monitor
from tests.support import etcd, kubernetes_server
from tests.support.kubernetes_proxy import LOSE_REQUEST, api_proxy
from tests.support.ports import ports_in_a_row
from tests.support.postgres import NEEDS_POSTGRES, PROGRAMS, running_postgres
from tests.system.processes.test_ready import READY, probe
from tests.system.singletons.nodes import NAMES, three_nodes

__all__ = ["machine"]  # fixtures

pytestmark = pytest.mark.long

CALL = "otp call --timeout 60"
SLOW_CRASHES_COUNT = {"max_seconds": 3600}
"""On a busy machine, crashes may be too far apart for the default."""


def not_due_soon(tree):
    """Moves a nightly job to another hour, so that only the test starts it."""
    assert '"30 2 * * *"' in tree
    return tree.replace('"30 2 * * *"', f'"30 {(time.localtime().tm_hour + 12) % 24} * * *"')


# ---------------------------------------------------------------- alerts


def has_skipped_the_ping(test_alert):
    return re.search(r'"ping": ?"skipped"', test_alert.stdout)


def test_a_server_that_keeps_crashing_is_mailed_and_stops_the_pings(machine):
    """Both recipes share one node: `alerts`, and `on_give_up`."""
    tree = yaml.safe_load(recipe("production.md", "ping_file"))
    tree["node"] |= yaml.safe_load(recipe("logs-and-metrics.md", "on_give_up"))["node"]
    url = machine.folder / "ping-url"
    tree["node"]["alerts"] |= {"ping_file": str(url), "every": 1}
    machine.write_tree(yaml.safe_dump(tree | SLOW_CRASHES_COUNT | {"give_up": "wait 10s"}))
    with Monitor() as monitor:
        url.touch(0o600)
        url.write_text(f"{monitor.url}\n")
        machine.type("otp run -d")
        monitor.wait_for_pings()

        machine.type("touch broken; otp signal web KILL")
        machine.wait_for_mail("-s shop/web is down ops@example.org: ")
        machine.wait_for_mail("-s shop: alert ops@example.org: shop on ")
        machine.wait_for_mail("\nshop/web: ")
        wait_until(lambda: has_skipped_the_ping(machine.attempt("otp test-alert --json")))


def fires(folder, alert, before, after):
    """Asks promtool about a node that serves the page `before` for ten minutes, and then `after`.

    A page of None is a failed scrape. Without `alert`, it asks whether all rules stay silent.
    """

    def samples(page):
        lines = (line for line in (page or "").splitlines() if not line.startswith("#"))
        return dict(line.rsplit(" ", 1) for line in lines) | {'up{job="otp"}': int(bool(page))}

    old, new = samples(before), samples(after)
    series = []
    for name in old | new:
        values = [old.get(name, "_")] * 10 + ([new[name]] * 10 if name in new else ["stale"])
        series.append({"series": name, "values": " ".join(map(str, values))})
    query = f'group(ALERTS{{alertname="{alert}", alertstate="firing"}})' if alert else "ALERTS"
    expected = [{"labels": "{}", "value": 1}] if alert else []
    question = {"expr": query, "eval_time": "17m", "exp_samples": expected}
    test = {"interval": "1m", "input_series": series, "promql_expr_test": [question]}
    (folder / "test.yaml").write_text(json.dumps({"rule_files": ["rules.yaml"], "tests": [test]}))
    command = ["promtool", "test", "rules", "test.yaml"]
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return True


@pytest.mark.very_long
@pytest.mark.skipif(not shutil.which("promtool"), reason="needs promtool")
def test_each_rule_for_prometheus_fires_on_the_metrics_of_its_failure(otp_disk_path):
    rules = recipe("logs-and-metrics.md", "groups:")
    (otp_disk_path / "rules.yaml").write_text(rules)
    sleep = ["sleep", "1000"]
    durable = {"dir": "data", "copies": 3, "shards": 1, "records_file": f"{otp_disk_path}/shards"}
    children = [
        {"id": "accounts", "start": "tests.chaos.durable.bank:Account", "durable": durable},
        {"id": "migrate", "command": ["true"], "ready": "exit"},
        {"id": "job", "command": ["false"], "restart": "never", "autostart": False},
        {"id": "web", "command": sleep, "restart": "never"},
        {"id": "pool", "max_restarts": 0, "children": [{"id": "worker", "command": sleep}]},
    ]
    with three_nodes(otp_disk_path, *children, lease=30, start="") as nodes:
        taken = {int(tree["node"]["listen"].rpartition(":")[2]) for tree in nodes.trees.values()}
        first = ports_in_a_row(4)
        port = min({*range(first, first + 4)} - taken)
        nodes.trees["a"]["node"]["metrics"] = f"127.0.0.1:{port}"
        nodes.start()

        def scrape():
            return probe(port, "metrics")[1] if nodes.processes["a"].poll() is None else None

        def is_silent():
            assert probe(port) == READY
            page = scrape()
            assert "durable_shard_writer{" in page
            return fires(otp_disk_path, "", page, page) and page

        def has_fired(alert):
            return fires(otp_disk_path, alert, healthy, scrape())

        healthy = wait_until(is_silent, ignoring=(AssertionError, OSError))
        failures = {
            "GaveUp": lambda: nodes["a"].kill("pool/worker"),
            "ChildDown": lambda: nodes["a"].kill("web"),
            "Warning": lambda: nodes.command("a", "start", "job"),
            "CopyMissing": lambda: nodes.kill("c"),
            "ShardDown": lambda: nodes.kill("b"),
            "NodeDown": lambda: nodes.kill("a"),
        }
        assert set(failures) == set(re.findall(r"alert: (\w+)", rules))
        for alert, fail in failures.items():
            fail()
            wait_until(partial(has_fired, alert), what=alert, ignoring=(AssertionError,))


# ---------------------------------------------------------------- logs

COUNTER = """
import itertools, time
for number in itertools.count():
    print(number, flush=True)
    time.sleep(0.01)
"""


@pytest.mark.skipif(not shutil.which("logrotate"), reason="needs logrotate")
def test_logrotate_loses_no_line_of_a_program_that_keeps_writing(machine):
    def here(text):
        return text.replace("/var/log/shop", str(machine.folder))

    tree = yaml.safe_load(here(recipe("logs-and-metrics.md", "/var/log/shop/web.log, max_bytes")))
    tree["children"][0]["logs"] |= {"format": "raw", "mode": "0644", "max_bytes": "infinity"}
    machine.write_tree(json.dumps(tree))
    (machine.folder / "rotation").write_text(here(recipe("logs-and-metrics.md", "delaycompress")))
    machine.install("gunicorn", f"exec {sys.executable} -c '{COUNTER}'")
    log = machine.folder / "web.log"

    machine.type("chmod 644 rotation; otp run -d")
    for _ in range(2):
        wait_until(log.read_text, ignoring=(FileNotFoundError,))
        machine.type("logrotate --force --state state.txt rotation")
    wait_until(log.read_text, ignoring=(FileNotFoundError,))
    machine.type("otp stop")

    oldest = gzip.decompress(log.with_name("web.log.2.gz").read_bytes()).decode()
    lines = (oldest + log.with_name("web.log.1").read_text() + log.read_text()).splitlines()
    assert lines == [*map(str, range(len(lines)))]


# ---------------------------------------------------------------- files that replace good ones


@NEEDS_POSTGRES
def test_a_backup_while_the_database_is_down_keeps_the_last_good_dump(machine):
    tree = not_due_soon(recipe("fields.md", "pg_dump"))
    machine.write_tree(tree.replace("/var/backups", str(machine.folder)))
    machine.env["PATH"] += f":{PROGRAMS}"

    def back_up(result):
        machine.type("otp start backup")
        wait_until(lambda: re.search(rf"  {result}\b", machine.attempt("otp jobs").stdout))
        return machine.type("pg_restore --file=- shop.dump")

    with running_postgres() as variables:
        machine.env |= variables
        machine.type("createdb shop; psql shop -c \"create table orders as select 'first order'\"")
        machine.type("otp run -d")
        assert "first order" in back_up("ok")

    assert "first order" in back_up("failed")


def test_a_download_that_breaks_off_keeps_the_last_good_backup(machine):
    script = recipe("kubernetes.md", "kubectl exec shop-0 -- otp durable --backup")
    download = 'case "$*" in *--backup*) exit 0;; cp*) echo $DATA > $3;; *) echo $DATA;; esac'
    machine.install("kubectl", f"{download}; test $DATA = whole")

    machine.type(f"export DATA=whole\n{script}")
    machine.attempt(f"set +e; export DATA=half\n{script}")

    assert (machine.folder / "shop.zip").read_text() == "whole\n"


# ---------------------------------------------------------------- containers


def test_the_health_check_of_the_image_fails_without_a_volume_a_child_or_the_node(machine):
    """Runs the image's `CMD` and `HEALTHCHECK` as plain processes, without a container engine."""
    image = recipe("systemd-and-containers.md", "HEALTHCHECK")
    (check,) = re.findall(r"^HEALTHCHECK .*? CMD (.+)$", image, re.M)
    (command,) = re.findall(r"^CMD (.+)$", image, re.M)
    (init,) = re.findall(r"docker exec shop (.+)", recipe("systemd-and-containers.md", "--init"))
    children = [
        {"id": "accounts", "start": "bank:Account", "durable": {"dir": "data", "protect": True}},
        {"id": "web", "command": ["gunicorn"]},
    ]
    tree = {"id": "shop", "give_up": "wait 1h", "children": children}
    machine.write_tree(json.dumps(tree | SLOW_CRASHES_COUNT))

    def wait_for_health(code, text):
        def matches():
            done = machine.attempt(check)
            assert done.returncode == code and text in done.stdout, done
            return True

        wait_until(matches, ignoring=(AssertionError,))

    with subprocess.Popen(json.loads(command), cwd=machine.folder, env=machine.env) as node:
        try:
            wait_for_health(1, "--init")
            wait_until(lambda: machine.type(init) or True, ignoring=(AssertionError,))
            wait_for_health(0, "")
            machine.type("touch broken; otp signal web KILL")
            wait_for_health(1, "shop/web")
        finally:
            node.terminate()
    assert machine.attempt(check).returncode == 1


# ---------------------------------------------------------------- backups


def test_the_nightly_backup_survives_a_rehearsal_and_the_loss_of_the_data(machine):
    def here(text):
        return text.replace("/srv/shop", str(machine.folder))

    def has_backed_up():
        """On a busy machine, a backup can fail because the shards do not pause in time."""
        result = machine.attempt("otp jobs").stdout.rstrip()
        if "exit code" in result:
            machine.attempt("otp start backup")
        return result.endswith(" ok")

    machine.write_tree(not_due_soon(here(recipe("durable-operations.md", "id: backup"))))
    machine.type(f"otp run -d; {CALL} via:accounts:ann deposit amount=5; otp start backup")
    wait_until(has_backed_up)
    (backup,) = machine.folder.glob("backups/*.zip")
    assert machine.type(f"{CALL} via:accounts:ann deposit amount=1") == "6\n"

    machine.type(
        "mkdir -p rehearsal releases/1; cp bank.py releases/1; ln -s releases/1 current\n"
        f"ln -s {sys.prefix} releases/1/.venv"
    )
    rehearsal = here(recipe("durable-operations.md", "name: rehearsal"))
    (machine.folder / "rehearsal/supervisors.yaml").write_text(rehearsal)
    steps = here(recipe("durable-operations.md", "--name rehearsal --restore"))
    steps = steps.replace("Mon.zip", backup.name).replace("otp call", CALL)
    assert "5" in machine.type(f"cd rehearsal\n{steps}").splitlines()
    assert machine.type(f"{CALL} via:accounts:ann read") == "6\n"

    steps = recipe("durable-operations.md", "otp run -d --only").replace("Mon.zip", backup.name)
    machine.type(steps)
    assert machine.type(f"{CALL} via:accounts:ann read") == "5\n"


@pytest.mark.very_long
@pytest.mark.skipif(not etcd.installed(), reason=etcd.WITHOUT_ETCD)
def test_the_data_of_one_machine_starts_a_cluster_after_the_loss_of_two(otp_disk_path):
    """Follows "After the loss of most disks" in durable-operations.md."""
    folder = otp_disk_path

    def start_all(members):
        durable = {
            "dir": "data",
            "copies": 3,
            "shards": 2,
            "etcd": {"endpoints": members.endpoints},
        }
        for name, tree in nodes.trees.items():
            (folder / name / "bank.py").write_text(BANK)
            tree["node"]["cluster"] = {"etcd": durable["etcd"], "lease": 30}
            tree["children"] = [{"id": "accounts", "start": "bank:Account", "durable": durable}]
        nodes.start()
        wait_until(lambda: all(nodes[name].status().ok for name in NAMES))

    def all_are_well():
        return all(nodes[name].status().ok and not nodes[name].status().warnings for name in NAMES)

    def call(name, *words):
        return nodes.command(name, "call", "--timeout", "50", "via:accounts:ann", *words).stdout

    with etcd.etcd_members(folder / "old-etcd") as old, three_nodes(folder, start="") as nodes:
        start_all(old)
        wait_until(all_are_well)
        nodes.kill("c")  # first, so that the majority with the change includes a
        assert call("b", "deposit", "amount=5") == "5\n"
        nodes.kill("b")
        old.kill()
        nodes.stop("a")
        export = ["otp", "durable", "--export", "a/data", "--output", "export.jsonl"]
        done = subprocess.run(
            [sys.executable, "-m", *export], cwd=folder, capture_output=True, text=True, check=True
        )
        assert "may" in done.stderr, "the export must warn of missing changes"

        for name in NAMES:
            (folder / name / "data").rename(folder / f"old-{name}")
        port = int(old.endpoints[0].rpartition(":")[2])
        with etcd.etcd_members(folder / "new-etcd", first_port=port) as new:
            start_all(new)
            done = nodes.command("a", "durable", "accounts", "--import", f"{folder}/export.jsonl")
            assert done.returncode == 0, done.stdout
            wait_until(all_are_well)
            assert call("c", "deposit", "amount=1") == "6\n"


# ---------------------------------------------------------------- Kubernetes


@pytest.mark.very_long
@pytest.mark.xdist_group("kubernetes")
@pytest.mark.skipif(not kubernetes_server.installed(), reason=kubernetes_server.WITHOUT_SERVER)
def test_the_backup_catches_up_after_an_outage_of_the_api_server(otp_disk_path, pod, monkeypatch):
    """The outage lasts beyond the minute by which any job may start late."""
    due = (time.time() + 180) // 60 * 60  # even a slow start ends before that
    (job,) = yaml.safe_load(recipe("kubernetes.md", "id: backup"))["children"]
    job |= {
        "command": ["sh", "-c", "echo run >> ../runs.txt"],
        "schedule": time.strftime("%-M %-H * * *", time.gmtime(due)),
        "timezone": "UTC",
    }
    runs = otp_disk_path / "runs.txt"
    with api_proxy(pod.server) as proxy, three_nodes(otp_disk_path, job, start="") as nodes:
        monkeypatch.setenv("KUBERNETES_SERVICE_PORT", str(proxy.port))
        nodes.trees["a"]["node"] |= {"cluster": {"kubernetes": "prod"}, "peers": {}}
        nodes.start("a")
        wait_until(lambda: '"backup":{"minute"' in str(pod.server.request("GET", pod.leases)))
        proxy.choose_fault = lambda method: LOSE_REQUEST
        for moment in (due - 90, due, due + 75):  # each wait has a limit
            wait_until(lambda moment=moment: time.time() > moment)
        assert not runs.exists()
        proxy.choose_fault = lambda method: None
        wait_until(lambda: nodes.command("a", "jobs").stdout.rstrip().endswith(" ok"))
    assert runs.read_text() == "run\n"


def test_pods_back_up_while_one_is_away_and_ping_only_while_all_is_well(machine, monkeypatch):
    """Each pod is a process, and a file stands in for the Leases."""
    folder = machine.folder
    backup = not_due_soon(recipe("kubernetes.md", "id: backup")).replace("/tmp/", f"{folder}/")
    (job,) = yaml.safe_load(backup)["children"]
    alerts = recipe("kubernetes.md", "ping_file").replace("/alerts/", f"{folder}/alerts/")
    alerts = yaml.safe_load(alerts.replace("${POD}", "${NAME}"))["node"]["alerts"]
    durable = {"dir": "data", "copies": 3, "shards": 1, "records_file": f"{folder}/shards"}
    accounts = {"id": "accounts", "start": "bank:Account", "durable": durable}
    machine.install(
        "upload", f'cp "$1" {folder}/bucket/new && mv {folder}/bucket/new {folder}/bucket/shop.zip'
    )
    for name in ("PATH", "no_proxy"):
        monkeypatch.setenv(name, machine.env[name])
    # As the kubelet mounts a Secret: each key is a link into a hidden folder.
    (folder / "alerts/..data").mkdir(parents=True)
    with ExitStack() as stack:
        nodes = stack.enter_context(three_nodes(folder, accounts, job, lease=30, start=""))
        monitors = {name: stack.enter_context(Monitor()) for name in NAMES}
        for name, tree in nodes.trees.items():
            (folder / name / "bank.py").write_text(BANK)
            (folder / "alerts/..data" / name).write_text(monitors[name].url)
            (folder / "alerts" / name).symlink_to(f"..data/{name}")
            del tree["node"]["peers"]
            tree["node"]["cluster"]["discover"] = True
            tree["node"]["alerts"] = alerts | {"every": 1}

        def is_silent(name):
            return has_skipped_the_ping(nodes.command(name, "test-alert", "--json"))

        def has_failed_job(name):
            return any(one.kind == "failed_job" for one in nodes[name].status().warnings)

        def start_backup():
            return any(nodes.command(name, "start", "backup").returncode == 0 for name in "bc")

        def repeat_a_failed_backup():
            """On a busy machine, the shard may not pause in time."""
            if has_failed_job("b"):
                start_backup()

        def all_have_pinged():
            return all(monitor.pings for monitor in monitors.values())

        nodes.start("a")  # first, so that it gets the job
        nodes.start("bc")
        wait_until(all_have_pinged)
        words = ("call", "--timeout", "50", "via:accounts:ann", "deposit", "amount=5")
        assert nodes.command("a", *words).stdout == "5\n"

        nodes.stop("a")
        wait_until(lambda: is_silent("b") and is_silent("c"))
        wait_until(start_backup)  # its upload fails, since there is no bucket
        wait_until(lambda: has_failed_job("b") and has_failed_job("c"), ignoring=(otp.OtpError,))
        (folder / "bucket").mkdir()
        uploaded = (folder / "bucket/shop.zip").exists
        wait_until(lambda: uploaded() or repeat_a_failed_backup(), ignoring=(otp.OtpError,))

        for monitor in monitors.values():
            monitor.pings.clear()
        nodes.start("a")
        wait_until(lambda: all_have_pinged() or repeat_a_failed_backup(), ignoring=(otp.OtpError,))

    alone = accounts | {"durable": {"dir": "data"}}
    machine.write_tree(json.dumps({"id": "root", "children": [alone]}))
    machine.type("otp run -d; otp durable --restore bucket/shop.zip")
    assert machine.type(f"{CALL} via:accounts:ann read") == "5\n"
