"""The expected values are those of PM2's own source: Common.js, God.js and schema.json."""

from __future__ import annotations

import contextlib
import http.client
import os
import random
import shutil
import signal
import subprocess
import time
import urllib.request
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

import otp
from otp.cli.importers import pm2
from otp.cli.importers.blocks import Imported, to_yaml
from otp.cli.importers.pm2 import Project, from_pm2, read_json
from otp.cli.run import AnyVariable
from otp.spec.loader import loads
from otp.spec.tree import paths
from otp.supervisor.restart_rules import is_stable

CPUS = os.cpu_count() or 1
needs_node = pytest.mark.skipif(shutil.which("node") is None, reason="needs node")


OWN = {"NODE_APP_INSTANCE": "0", "pm_id": "0", "name": "a"}
"""The variables that PM2 gives to the first process."""


def tree(found: Imported) -> dict[str, Any]:
    return dict(paths(loads(to_yaml(found.root), environ={}, imports=False)))


def app(**fields: Any) -> Any:
    return tree(from_pm2({"apps": [{"name": "a", "script": "a.js", **fields}]}))["a"]


@pytest.mark.parametrize(
    ("fields", "field", "value"),
    [
        ({}, "command", ("node", "a.js")),
        ({}, "restart", "permanent"),
        ({}, "stop_signal", "SIGINT"),
        ({}, "stop_group", True),
        ({"treekill": False}, "stop_group", False),
        ({"script": "a.py"}, "command", ("python", "a.py")),
        ({}, "env", OWN),
        ({"script": "a.py"}, "env", {"PYTHONUNBUFFERED": "1", **OWN}),
        ({"script": "npm", "args": "run 'a b'"}, "command", ("npm", "run", "a b")),
        ({"script": "npm start"}, "command", ("bash", "-c", "npm start")),
        ({"args": ["--port", 80]}, "command", ("node", "a.js", "--port", "80")),
        ({"args": "--a=\"b c\" d"}, "command", ("node", "a.js", '--a="b c"', "d")),
        ({"interpreter": "none"}, "command", ("a.js",)),
        (
            {"script": "npx", "args": "tailwindcss --watch"},
            "command",
            ("bash", "-c", "exec <> <(:); exec npx tailwindcss --watch"),
        ),
        ({"exec_interpreter": "x", "node_args": "r -A"}, "command", ("x", "r", "-A", "a.js")),
        ({"cwd": "/srv"}, "cwd", "/srv"),
        ({"port": 80}, "env", {"PORT": "80", **OWN}),
        ({"kill_timeout": 1600}, "shutdown", 1.6),
        ({"max_memory_restart": "300M"}, "memory_max", 300 * 2**20),
        ({"max_memory_restart": 1000000}, "memory_max", 1000000),
        ({"autorestart": False}, "restart", "never"),
        ({"autostart": False}, "autostart", False),
        ({"stop_exit_codes": 0}, "success_codes", (0,)),
        ({"stop_exit_codes": [0, 3]}, "restart", "transient"),
        ({"exec_mode": "fork", "instances": 3}, "replicas", 3),
        (
            {"exec_mode": "fork", "instances": 3},
            "env",
            {"NODE_APP_INSTANCE": "{replica}", "pm_id": "{replica}", "name": "a"},
        ),
        ({"script": "a.py", "instances": "max"}, "replicas", CPUS if CPUS > 1 else None),
        ({"script": "a.py", "instances": 0}, "replicas", CPUS if CPUS > 1 else None),
        ({"uid": "nobody", "gid": "adm"}, "user", "nobody:adm"),
        ({"uid": "nobody"}, "inherit_env", True),
    ],
)  # fmt: skip
def test_a_field(fields: dict[str, Any], field: str, value: object) -> None:
    assert getattr(app(**fields), field) == value


@pytest.mark.parametrize(
    ("fields", "file"),
    [
        ({"out_file": "o.log", "error_file": "/dev/null"}, "o.log"),
        ({"log_file": "all.log", "out": "o.log"}, "all.log"),
        ({"out": "~/o.log", "cwd": "api"}, "/root/o.log"),
        ({"out": "logs/o.log", "cwd": "./api"}, "api/logs/o.log"),
        ({"out": "/var/log/o.log", "cwd": "api"}, "/var/log/o.log"),
        ({"out": "o.log", "exec_mode": "fork", "instances": 2}, "o-{replica}.log"),
        ({"out": "o.log", "exec_mode": "fork", "instances": 2, "merge_logs": True}, "o.log"),
    ],
)
def test_log_files(fields: dict[str, Any], file: str) -> None:
    text = to_yaml(from_pm2([{"name": "a", "script": "a.js", **fields}]).root)
    (found,) = loads(text, environ={"HOME": "/root"}, imports=False).children
    assert isinstance(found, otp.ChildSpec)
    assert found.logs is not None
    assert (found.logs.file, found.logs.max_bytes) == (file, 100 * 2**20)


def test_pauses_between_restarts() -> None:
    pause = app(restart_delay=3000).backoff
    assert (pause.initial, pause.factor, pause.max) == (3.0, 1, 3.0)
    growing = app(exp_backoff_restart_delay=100).backoff
    assert (growing.initial, growing.factor, growing.max, growing.stable_after) == (
        0.1,
        1.5,
        15,
        30,
    )


@pytest.mark.parametrize(
    ("min_uptime", "seconds"), [(None, 1), (1000, 1), (5000, 5), ("10s", 10), ("soon", 1)]
)
def test_only_a_crash_loop_is_slowed_down(min_uptime: object, seconds: float) -> None:
    """PM2 takes an app for stable after `min_uptime`."""
    found = loads(
        to_yaml(from_pm2({"script": "a.js", "min_uptime": min_uptime}).root), imports=False
    )
    (child,) = found.children
    assert isinstance(child, otp.ChildSpec)
    pause = child.backoff or found.backoff
    assert isinstance(pause, otp.Backoff)
    assert is_stable(pause, seconds)
    assert not is_stable(pause, seconds * 0.9)


def test_a_job_has_a_schedule_and_a_service_is_restarted() -> None:
    job = {"name": "job", "script": "a.js", "cron_restart": "*/5 * * * *", "autorestart": False}
    service = {"name": "web", "script": "b.js", "cron_restart": "0 0 3 * * *"}
    found = tree(from_pm2([job, service]))
    assert {path: spec.schedule for path, spec in found.items()} == {
        "job": "*/5 * * * *",
        "web": None,
        "web-restart": "0 3 * * *",
    }
    assert found["web-restart"].command == ("otp", "restart", "web")


def test_processes_are_numbered_across_the_apps() -> None:
    """Apps use `pm_id` to let only one process do a job."""
    apps: list[dict[str, Any]] = [{"script": "a.py", "instances": 10}]
    apps += [{"script": "b.py", "instances": 2}, {"script": "c.js", "instances": 1}]
    apps.append({"script": "d.py"})
    found = tree(from_pm2(apps))
    assert [found[id].env.get("pm_id") for id in "abcd"] == ["{replica}", "1{replica}", None, "13"]
    assert '"first_id": 12' in " ".join(found["c"].command), "cluster mode sets it itself"


@pytest.mark.parametrize(
    ("fields", "is_cluster"),
    [({}, False), ({"instances": 1}, True), ({"instances": 1, "exec_mode": "fork"}, False)],
)
def test_any_number_of_instances_is_a_cluster(fields: dict[str, Any], is_cluster: bool) -> None:
    assert (app(**fields).reload_signal == "SIGUSR2") is is_cluster


def test_variables_are_text() -> None:
    """PM2 starts an app with the same text for each value."""
    env = {"A": 1, "B": True, "C": "${X}", "D": None, "E": {"x": [1, 2]}}
    found = app(env=env).env
    assert found == {"A": "1", "B": "true", "C": "${X}", "D": "null", "E": '{"x":[1,2]}', **OWN}


def test_an_environment_is_chosen() -> None:
    one = {"name": "a", "script": "a.js", "env": {"A": 1, "B": 1}, "env_production": {"B": 2}}
    assert tree(from_pm2([one], "production"))["a"].env == {"A": "1", "B": "2", **OWN}
    told = from_pm2([one]).warnings
    assert told == ["a: env_production: to use one, run `otp import --env production`"]
    assert from_pm2([one], "test").warnings == ["a: env_test is missing: only `env` is used"]


def test_ports_that_count_up() -> None:
    one = {"script": "a.py", "instances": 3, "increment_var": "PORT", "env": {"PORT": 3000}}
    assert tree(from_pm2(one))["a"].env["PORT"] == "300{replica}"


@pytest.mark.parametrize(
    ("fields", "warning"),
    [
        ({"watch": True, "ignore_watch": ["x"]}, "a: watch: list file patterns under `watch`"),
        ({"wait_ready": True}, "a: wait_ready: "),
        ({"max_restarts": 5}, "a: max_restarts: "),
        ({"pid_file": "x"}, "a: pid_file: has no equivalent in otp"),
        ({"script": None}, "a: commented out: it has no `script`"),
        ({"max_memory_restart": "much"}, "a: max_memory_restart is 'much', which is not a size"),
        ({"kill_timeout": "soon"}, "a: kill_timeout is 'soon', which is not a number"),
    ],
)
def test_what_has_no_equivalent_is_told_and_written(fields: dict[str, Any], warning: str) -> None:
    found = from_pm2([{"name": "a", "script": "a.js", **fields}])
    (told,) = found.warnings
    assert told.startswith(warning)
    assert f"# {told.removeprefix('a: ')}\n" in to_yaml(found.root)
    tree(found)


def test_a_file_without_extension_is_a_program_or_for_node(tmp_path: Path) -> None:
    (tmp_path / "program").write_bytes(b"\x7fELF\0")
    (tmp_path / "text").write_text("console.log(1)")
    found = {
        name: from_pm2({"script": name}, project=Project(str(tmp_path)))
        for name in ("program", "text", "true", "missing", "missing.js")
    }
    assert [tree(one)[name.partition(".")[0]].command for name, one in found.items()] == [
        ("./program",),
        ("node", "text"),
        ("true",),
        ("missing",),
        ("node", "missing.js"),
    ]
    assert [len(one.warnings) for one in found.values()] == [0, 0, 0, 1, 1]
    assert found["missing.js"].warnings == ["missing: script: there is no file missing.js"]


def test_python_may_have_its_other_name(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "a.py").touch()
    monkeypatch.setenv("PATH", str(tmp_path))
    found = from_pm2({"script": "a.py"}, project=Project(str(tmp_path)))
    assert tree(found)["a"].command == ("python3", "a.py")


@pytest.mark.long
@needs_node
def test_an_app_can_send_messages_to_pm2(tmp_path: Path) -> None:
    """A library has its own check whether there is somebody who reads them."""
    (tmp_path / "node_modules").mkdir()
    (tmp_path / "node_modules" / "a.js").write_text("process.send?.('x')")
    (tmp_path / "a.js").write_text("require('./lib'); console.log('runs', process.argv[2])")
    (tmp_path / "lib.js").touch()

    def command() -> Any:
        fields = {"script": "a.js", "args": "well"}
        return tree(from_pm2(fields, project=Project(str(tmp_path))))["a"].command

    assert command() == ("node", "a.js", "well")
    (tmp_path / "lib.js").write_text("process.send('ready')")
    done = subprocess.run(command(), cwd=tmp_path, capture_output=True, text=True, check=False)
    assert (done.stdout, done.stderr) == ("runs well\n", "")


def test_logs_stay_after_a_stop() -> None:
    """As in ~/.pm2/logs. By default, they are in the run directory, which is removed."""
    node = loads(to_yaml(from_pm2({"script": "a.js"}).root), imports=False).node
    assert node is not None
    assert isinstance(node.logs, otp.LogOptions)
    assert (node.logs.dir, node.logs.max_bytes) == ("logs", 100 * 2**20)


@needs_node
@pytest.mark.long
def test_processes_of_a_cluster_share_their_port(
    otp_start: Callable[..., otp.Node], tmp_path: Path
) -> None:
    (tmp_path / "a.js").write_text(
        "require('http').createServer((_, answer) => answer.end(process.env.NODE_APP_INSTANCE))"
        ".listen(0, '127.0.0.1', function () { console.log('port', this.address().port) })"
    )
    spec = tree(from_pm2({"script": "a.js", "cwd": str(tmp_path), "instances": 2}))["a"]
    log = tmp_path / "log"
    command = ["sh", "-c", f'exec "$@" > {log}', "sh", *spec.command]
    child = otp.ChildSpec(
        "a",
        command=command,
        cwd=spec.cwd,
        stop_group=True,
        ready={"exec": ["grep", "port", str(log)]},
    )
    otp_start(otp.Supervisor("root", children=[child]))
    port = log.read_text().split()[1]
    answers = set()
    for _ in range(20):
        with urllib.request.urlopen(f"http://127.0.0.1:{port}/", timeout=10) as answer:
            answers.add(answer.read())
    assert answers <= {b"0", b"1"}
    assert answers


SERVER = """\
require("http").createServer((_, answer) => setTimeout(() => answer.end(`${process.pid}`), 20))
  .listen(0, "127.0.0.1", function () { console.log(this.address().port); });
"""


@contextlib.contextmanager
def cluster(folder: Path, **fields: Any) -> Iterator[tuple[subprocess.Popen[str], int]]:
    """Runs SERVER in cluster mode, and yields the launcher and the port."""
    (folder / "a.js").write_text(SERVER)
    spec = tree(from_pm2({"script": "a.js", "instances": 2, **fields}))["a"]
    assert (spec.reload_signal, spec.stop_group, spec.memory_max) == ("SIGUSR2", True, None)
    with subprocess.Popen(
        spec.command, cwd=folder, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    ) as launcher:
        assert launcher.stdout is not None
        try:
            yield launcher, {int(launcher.stdout.readline()) for _ in range(2)}.pop()
        finally:
            launcher.kill()  # its workers exit, too


def workers(port: int, seconds: float, until: Callable[[set[bytes]], bool]) -> set[bytes]:
    """Sends requests until the pids of those that answer fulfil a condition. None may fail."""
    pids: set[bytes] = set()
    end = time.monotonic() + seconds
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=10)) as server:
        while not until(pids):
            assert time.monotonic() < end, pids
            server.request("GET", "/")
            with server.getresponse() as answer:
                pids.add(answer.read())
            if random.random() < 0.5:  # the other requests use the same connection
                server.close()
    return pids


@needs_node
@pytest.mark.long
def test_a_reload_of_a_cluster_loses_no_request(tmp_path: Path) -> None:
    with cluster(tmp_path) as (launcher, port), ThreadPoolExecutor() as pool:
        old = workers(port, 20, lambda pids: len(pids) == 2)
        clients = [
            pool.submit(workers, port, 20, lambda pids: len(pids - old) == 2) for _ in range(4)
        ]
        launcher.send_signal(signal.SIGUSR2)
        assert all(client.result() for client in clients)


@needs_node
@pytest.mark.long
def test_a_broken_version_does_not_replace_the_old_one(tmp_path: Path) -> None:
    with cluster(tmp_path) as (launcher, port):
        old = workers(port, 20, lambda pids: len(pids) == 2)
        (tmp_path / "a.js").write_text("process.exit(1)")
        launcher.send_signal(signal.SIGUSR2)
        assert launcher.stderr is not None
        assert (
            "The new worker 0 does not serve. The old one continues." in launcher.stderr.readline()
        )
        assert workers(port, 20, lambda pids: len(pids) == 2) == old


@needs_node
@pytest.mark.long
def test_each_worker_of_a_cluster_has_its_own_memory_limit(tmp_path: Path) -> None:
    with cluster(tmp_path, max_memory_restart="1M") as (_, port):
        assert len(workers(port, 30, lambda pids: len(pids) == 3)) == 3


@needs_node
@pytest.mark.long
def test_a_cluster_ends_with_its_last_worker(tmp_path: Path) -> None:
    (tmp_path / "a.js").write_text("process.exit(+process.env.N + +process.env.PORT)")
    env = {"PORT": 3}
    fields = {"instances": 2, "increment_var": "PORT", "instance_var": "N", "env": env}
    spec = tree(from_pm2({"script": "a.js", "stop_exit_codes": [3, 5], **fields}))["a"]
    env = {**os.environ, **spec.env}
    done = subprocess.run(spec.command, cwd=tmp_path, env=env, check=False, timeout=30)
    assert done.returncode in spec.success_codes


def test_json_has_a_line_in_errors(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(shutil, "which", lambda _: None)
    with pytest.raises(ValueError, match="line 2, column 7: Expecting ':' delimiter"):
        read_json('{"apps": [\n {"a" "b"}]}')
    with pytest.raises(ValueError, match="is not installed here"):
        pm2.evaluate("file", "/x.js")


@pytest.mark.long
@needs_node
def test_json_with_comments() -> None:
    assert read_json("{apps: [{script: 'a.js',}] /* as in PM2 */} // end") == {
        "apps": [{"script": "a.js"}]
    }


@pytest.mark.long
@needs_node
@pytest.mark.parametrize(
    ("name", "text", "message"),
    [
        ("a.config.js", "module.exports = {\n apps: [ }", "line 2: SyntaxError"),
        ("a.config.js", "\n\nfoo()", "line 3: ReferenceError: foo is not defined"),
        ("a.config.js", "module.exports = () => 1", "it does not export an object with `apps`"),
        ("a.config.js", "for (;;);", "Node.js did not evaluate it within 0.5 s"),
    ],
)
def test_errors_of_javascript(
    name: str, text: str, message: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    if "for" in text:
        monkeypatch.setattr(pm2, "EVALUATION_SECONDS", 0.5)
    (tmp_path / name).write_text(text)
    with pytest.raises(ValueError, match=message):
        pm2.evaluate("file", str(tmp_path / name))


@pytest.mark.long
@needs_node
@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("a.config.js", "console.log('noise'); module.exports = {apps: [{script: 'a.js'}]}"),
        ("a.config.cjs", "exports.apps = [{script: 'a.js', f: () => 1}]"),
        ("a.config.mjs", "export default {apps: [{script: 'a.js'}]}"),
    ],
)
def test_javascript_is_evaluated(name: str, text: str, tmp_path: Path) -> None:
    (tmp_path / name).write_text(text)
    assert pm2.evaluate("file", str(tmp_path / name))["apps"] == [{"script": "a.js"}]


@pytest.mark.parametrize("configuration", [{"apps": []}, {"apps": ["x"]}, {}, [], 3, None])
def test_what_is_no_configuration(configuration: Any) -> None:
    with pytest.raises(ValueError, match=r"is empty|is not an object|no `apps`"):
        from_pm2(configuration)


FIELDS = st.sampled_from(
    [
        *("name", "script", "args", "cwd", "env", "instances", "exec_mode", "interpreter"),
        *("kill_timeout", "max_memory_restart", "restart_delay", "out_file", "increment_var"),
        *("stop_exit_codes", "uid", "watch", "port"),
    ]
)
JSON = st.recursive(
    st.none() | st.booleans() | st.integers(0, 20) | st.text("ab $1{}-'\" ", max_size=5),
    lambda inner: st.lists(inner, max_size=2) | st.dictionaries(st.text("ab"), inner, max_size=2),
    max_leaves=3,
)


@pytest.mark.long
@given(st.dictionaries(FIELDS, JSON))
def test_whatever_is_written_there_is_yaml(fields: dict[str, Any]) -> None:
    """A value may be wrong for otp, but never for YAML."""
    text = to_yaml(from_pm2([fields]).root)
    try:
        loads(text, environ=AnyVariable(), imports=False)
    except otp.SpecError as error:
        assert "invalid YAML" not in str(error)
