"""Valid trees pass the checks. Each mistake is reported, with its place."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Any

import msgspec
import pytest

from otp.core.errors import SpecError
from otp.core.messages import Request
from otp.core.tree import Backoff
from otp.spec import node_checks
from otp.spec.checks import check, find_problems
from otp.spec.loader import loads
from otp.spec.rules import LEVELS_MAX, rules_of
from otp.spec.tree import (
    ChildLogs,
    ChildSpec,
    DurableOptions,
    LogOptions,
    MetricsSpec,
    NodeOptions,
    PoolOptions,
    Supervisor,
    TlsFiles,
    TopologySpec,
    UpdateOptions,
)
from otp.spec.tree_warnings import missing_programs_and_folders, unsafe
from otp.worker.gen_server import GenServer


class Healthy(Request[bool], frozen=True):
    """Can be created without arguments."""


class Exists(Request[bool], frozen=True):
    key: str


class Server(GenServer):
    """Any server."""


class Which(GenServer):
    """Needs the number of its replica."""

    def __init__(self, replica: int) -> None:
        self.replica = replica


def work() -> None:
    """No server."""


def with_health(**fields: Any) -> Supervisor:
    return Supervisor("root", [ChildSpec("a", command=["true"], **fields)])


def server(**fields: Any) -> Supervisor:
    return Supervisor("root", [ChildSpec("a", Server, **fields)])


VALID_HEALTH = [
    with_health(ready="notify"),
    with_health(ready="exit"),
    with_health(ready={"exit": True, "timeout": "1h"}, autostart=False),
    Supervisor("root", [ChildSpec("a", work, ready="exit")]),
    with_health(ready={"notify": True, "timeout": "1m"}, liveness={"tcp": "localhost:80"}),
    with_health(ready={"http": "http://127.0.0.1/"}, liveness={"http": "http://[::1]:80/a?b=c"}),
    with_health(ready={"log": r"listening on port \d+"}),
    with_health(ready={"exec": ["pg_isready", "-q"]}, liveness={"exec": ["true"], "failures": 1}),
    server(ready={"call": Healthy}, liveness={"call": Exists("a")}, heartbeat="2s"),
    server(ready={"call": f"{__name__}:Healthy"}, start_timeout=5, heartbeat=1),
    with_health(replicas=3, ready={"tcp": "127.0.0.1:808{replica}"}),
    with_health(backoff={"initial": "100ms", "max": 5, "factor": 1, "jitter": 0}, essential=True),
    Supervisor("root", [], backoff=Backoff(stable_after="1h"), give_up="wait 30s"),
    Supervisor("root", [ChildSpec("a", Which, replicas=3), ChildSpec("b", Server, replicas=1)]),
    Supervisor("root", [ChildSpec("a", work, ready={"tcp": "[::1]:80"}, start_timeout="infinity")]),
]


@pytest.mark.parametrize("tree", VALID_HEALTH)
def test_valid_health_checks_pass(tree: Supervisor) -> None:
    check(tree)


INVALID_HEALTH = [
    (
        with_health(ready="tcp"),
        "root/a.ready: 'tcp' is not a valid `ready`: use a mapping such as {tcp: '127",
    ),
    (
        with_health(ready={}),
        "use exactly one of notify, tcp, http, exec, call, log, exit, after; this has none",
    ),
    (with_health(ready={"tpc": "a:1"}), "root/a.ready.tpc: 'tpc' is not a key of `ready`; did you"),
    (with_health(ready={"tcp": "127.0.0.1:1", "notify": True}), "this has notify and tcp"),
    (with_health(ready={"tcp": "6390"}), "root/a.ready.tcp: '6390' is not of the form host:port"),
    (with_health(ready={"tcp": "127.0.0.1:0"}), "is not of the form host:port"),
    (with_health(ready={"tcp": "db.example.org:1"}), "has the host 'db.example.org': use a num"),
    (with_health(ready={"tcp": 6390}), "root/a.ready.tcp: 6390 is not text"),
    (
        with_health(ready={"http": "127.0.0.1:80"}),
        "is not of the form http://127.0.0.1:8000/health",
    ),
    (
        with_health(ready={"http": "https://127.0.0.1/"}),
        "is not supported: use http, or exec: [curl",
    ),
    (
        with_health(ready={"http": "http://127.0.0.1/a b"}),
        "has characters that are not allowed in a URL",
    ),
    (with_health(ready={"http": "http://127.0.0.1?a"}), "needs a / before the ?"),
    (with_health(ready={"exec": "true"}), "root/a.ready.exec: 'true' is not a list"),
    (with_health(ready={"exec": []}), "root/a.ready.exec: the program is missing"),
    (with_health(ready={"exec": ["a", 1]}), "root/a.ready.exec.1: 1 is not text"),
    (
        with_health(ready={"notify": True, "timeout": 0}),
        "root/a.ready.timeout: 0.0 is not a valid time limit",
    ),
    (
        with_health(ready={"notify": True, "interval": "x"}),
        "root/a.ready.interval: 'x' is not a dur",
    ),
    (
        with_health(ready={"log": "listening on ["}),
        "root/a.ready.log: 'listening on [' is not a valid regul",
    ),
    (
        with_health(ready={"log": 5}),
        "root/a.ready.log: 5 is not a valid regular expression, such as",
    ),
    (with_health(liveness={"log": "a"}), "root/a.liveness.log: 'log' is not a key of `liveness`"),
    (with_health(ready={"call": Healthy}), "root/a.ready.call: a program cannot answer calls"),
    (
        with_health(liveness="tcp"),
        "root/a.liveness: 'tcp' is not a valid `liveness`: use a mapping",
    ),
    (
        with_health(liveness={"notify": True}),
        "root/a.liveness.notify: 'notify' is not a key of `liven",
    ),
    (
        with_health(liveness={"tcp": "127.0.0.1:1", "failures": 0}),
        "failures: 0 is not a whole number",
    ),
    (with_health(heartbeat=1), "root/a.heartbeat: a program cannot answer heartbeats"),
    (with_health(daemon=True, ready="exit"), "root/a.ready: a daemon runs until it is stopped"),
    (
        with_health(ready="exit", liveness={"exec": ["true"]}),
        "root/a.liveness: with `ready: exit` the child must exit: use `timeout` of `ready`",
    ),
    (server(ready="exit"), "root/a.ready: a server runs until it is stopped"),
    (Supervisor("root", [], autostart=False), "root.autostart: the root always starts"),
    (
        Supervisor("root", [ChildSpec("a", work, autostart=False)], strategy="simple_one_for_one"),
        "root/a.autostart: a template never starts automatically",
    ),
    (with_health(start_timeout=1), "root/a.start_timeout: `start_timeout` only applies to workers"),
    (
        with_health(backoff=1),
        "root/a.backoff: 1 is not a valid `backoff`: use a mapping such as {initial",
    ),
    (
        with_health(backoff={"inital": 1}),
        "root/a.backoff.inital: 'inital' is not a key of `backoff`",
    ),
    (with_health(backoff={"factor": 0.5}), "root/a.backoff.factor: 0.5 is not a number, 1 or more"),
    (with_health(backoff={"jitter": 2}), "root/a.backoff.jitter: 2.0 is not a number from 0 to 1"),
    (with_health(backoff={"initial": "1m"}), "root/a.backoff.max: `max` is less than `initial`"),
    (Supervisor("root", [], backoff={"max": 0}), "root.backoff.max: 0.0 is not a duration"),
    (
        Supervisor("root", [], give_up="wait"),
        "root.give_up: 'wait' is not a valid give_up: use exit, or wait 30s",
    ),
    (
        Supervisor("root", [], give_up="wait 0s"),
        "root.give_up: 'wait 0s' is not a valid give_up: use exit, or wait 30s",
    ),
    (with_health(logs={"file": "logs/"}), "root/a.logs.file: 'logs/' is not the path of a file"),
    (
        with_health(logs={"max_bytes": "1K"}),
        "root/a.logs.max_bytes: 1024 is not a size",
    ),
    (with_health(logs={"dir": "/tmp"}), "root/a.logs.dir: 'dir' is not a key of `logs`"),
    (with_health(logs={"format": "plain"}), "root/a.logs.format: 'plain' is not a valid format"),
    (with_health(logs={"mode": "rw"}), "root/a.logs.mode: 'rw' is not valid permissions"),
    (with_health(essential="yes"), "root/a.essential: 'yes' is not a boolean: use true or false"),
    (server(pool={}), "root/a.pool.size: 0 is not a valid number of workers"),
    (server(pool={"sise": 2}), "root/a.pool.sise: 'sise' is not a key of `pool`; did you mean"),
    (server(pool={"size": 2, "queue_max": 0}), "root/a.pool.queue_max: 0 is not a whole number"),
    (server(pool={"size": 2}, replicas=2), "root/a.replicas: a pool uses `size` instead"),
    (
        with_health(pool={"size": 2}),
        "root/a.pool: only an Actor or a GenServer can be the worker of a pool",
    ),
    (with_health(replicas=0), "root/a.replicas: 0 is not a valid number of replicas: use 1 to"),
    (
        with_health(replicas=2, name="n"),
        "root/a.name: replicas cannot share a name: use their paths a/0, a/1",
    ),
    (server(heartbeat=0), "root/a.heartbeat: 0.0 is not a duration above 0"),
    (server(start_timeout="never"), "root/a.start_timeout: 'never' is not a valid time limit"),
    (server(ready={"call": Exists}), "'Exists' cannot be created without arguments"),
    (server(ready={"call": "no.such:Thing"}), "root/a.ready.call: there is no module 'no'"),
    (server(ready={"call": Server}), "is not an otp.Request"),
    (
        Supervisor("root", [ChildSpec("a", work, heartbeat=1)]),
        "only an Actor or a GenServer answers heartbeats",
    ),
    (
        Supervisor("root", [ChildSpec("a", work, ready={"call": Healthy})]),
        "only an Actor or a GenServer answers calls",
    ),
]


@pytest.mark.parametrize(("tree", "expected"), INVALID_HEALTH)
def test_invalid_health_checks_are_reported(tree: Supervisor, expected: str) -> None:
    with pytest.raises(SpecError) as raised:
        check(tree)
    (line,) = str(raised.value).splitlines()
    assert expected in line


def test_replicas_cannot_be_templates_or_significant() -> None:
    template = [ChildSpec("a", Server, replicas=2)]
    with pytest.raises(SpecError, match="template") as caught:
        check(Supervisor("root", template, strategy="simple_one_for_one"))
    assert [each.path for each in caught.value.problems] == ["root/a.replicas"]
    child = ChildSpec("a", Server, replicas=2, significant=True, restart="transient")
    with pytest.raises(SpecError, match="processes") as caught:
        check(Supervisor("root", [child], auto_shutdown="any_significant"))
    assert [each.path for each in caught.value.problems] == ["root/a.significant"]


def test_without_imports_health_checks_are_not_imported() -> None:
    check(server(ready={"call": "no.such:Thing"}), imports=False)
    spec = ChildSpec("a", "no.such:Server", heartbeat=1)
    check(Supervisor("root", [spec]), imports=False)


def test_problems_in_yaml_have_line_and_column() -> None:
    text = """\
id: root
children:
  - id: a
    command: [x]
    ready: {tcp: nowhere}
    liveness: {htp: "http://127.0.0.1/"}
"""
    with pytest.raises(SpecError) as raised:
        loads(text, file="f")
    first, second = str(raised.value).splitlines()
    assert first.startswith("f:5:18: 'nowhere' is not of the form host:port")
    assert second.startswith("f:6:16: 'htp' is not a key of `liveness`; did you mean 'http'?")


FILES = TlsFiles(cert="a.pem", key="a.key", ca="ca.pem")


class Counter:
    def __init__(self, start: int = 0) -> None: ...


class Pool:
    def __init__(self, size: int) -> None: ...


def root(*children: Any, **options: Any) -> Supervisor:
    return Supervisor("root", children, **options)


def options(**fields: Any) -> NodeOptions:
    return NodeOptions(**fields)


def lines(tree: Supervisor, **options: Any) -> list[str]:
    with pytest.raises(SpecError) as raised:
        check(tree, **options)
    return str(raised.value).splitlines()


def logs(**options: Any) -> Supervisor:
    return root(node=NodeOptions(logs=LogOptions(**options)))


def program(**fields: Any) -> ChildSpec:
    return ChildSpec("a", **({"command": ["true"]} | fields))


def worker(**fields: Any) -> ChildSpec:
    return ChildSpec("a", **({"start": Counter} | fields))


SOUND = [
    root(),
    root(node=NodeOptions(metrics="127.0.0.1:9464")),
    root(node=NodeOptions(listen="0.0.0.0:7000", peers={"b": "b:1"}, tls=FILES)),
    root(node=NodeOptions(listen="10.0.0.1:7000", peers={"b": "b:1"}, insecure=True)),
    root(ChildSpec("counter", Counter, args={"start": 10}), Supervisor("pool", max_restarts=10)),
    root(worker(shutdown="brutal_kill"), auto_shutdown="any_significant"),
    root(worker(shutdown=0.1, name="a")),
    root(worker(name="far/off"), Supervisor("b", [worker(name="other")])),
    root(
        worker(significant=True, restart="transient"),
        Supervisor("b", significant=True, restart="temporary"),
        auto_shutdown="all_significant",
    ),
    root(ChildSpec("a", Pool), strategy="simple_one_for_one"),
    root(Supervisor("template", [worker()]), strategy="simple_one_for_one"),
    root(program(ready="notify", env={"PORT": "1"}, cwd="/", stop_signal="SIGINT", name="n")),
    root(program(user="0:0", umask="022", nice=-20, stdin="/dev/null", memory_max="1.5G")),
    root(worker(user="root", rlimits={"as": "1G", "core": 0, "nofile": "infinity"}, memory_max=5)),
    root(
        node=NodeOptions(
            name="MI-A-1",
            listen="[::1]:7000",
            peers={"TO-A-1": "localhost:7001"},
            topologies={"e": TopologySpec(Pool), "f": TopologySpec("json:JSONDecoder")},
            preload=["json.decoder"],
        )
    ),
]


@pytest.mark.parametrize("tree", SOUND)
def test_a_valid_tree_passes(tree: Supervisor) -> None:
    check(tree)
    assert list(find_problems(tree)) == []


WRONG: list[tuple[Supervisor, str]] = [
    # single values
    (root(ChildSpec("a b", Counter)), "root/a b.id: 'a b' is not a valid id: use text without"),
    (root(ChildSpec("", Counter)), "root/.id: '' is not a valid id"),
    (root(ChildSpec("a/b", Counter)), "root/a/b.id: 'a/b' is not a valid id"),
    (root(ChildSpec("a\x07", Counter)), "is not a valid id"),
    (root(ChildSpec("a" * 201, Counter)), "is not a valid id"),
    (root(ChildSpec(5, Counter)), "root/5.id: 5 is not a valid id"),  # type: ignore[arg-type]
    (root(worker(name="a@b")), "root/a.name: 'a@b' is not a valid name"),
    (
        root(worker(restart="permanant")),
        "root/a.restart: 'permanant' is not a valid restart type: use permanent, transient, "
        "temporary or never; did you mean 'permanent'?",
    ),
    (root(worker(shutdown="soon")), "root/a.shutdown: 'soon' is not a valid shutdown time"),
    (root(worker(shutdown=-1)), "root/a.shutdown: -1.0 is not a valid shutdown time"),
    (root(worker(shutdown=float("inf"))), "root/a.shutdown: inf is not a valid shutdown time"),
    (root(worker(shutdown=float("nan"))), "root/a.shutdown: nan is not a valid shutdown time"),
    (
        root(worker(significant="yes")),
        "root/a.significant: 'yes' is not a boolean: use true or false",
    ),
    (root(worker(start=7)), "root/a.start: 7 is not a class or function: use 'module:Class'"),
    (root(worker(args=[1])), "root/a.args: a list is not a mapping"),
    (root(worker(args={1: 2})), "root/a.args: a mapping is not a mapping with text as keys"),
    (
        root(program(command="ls -l")),
        "root/a.command: 'ls -l' is not a list of a program and its arguments: use [ls, -l]",
    ),
    (root(program(command=[])), "root/a.command: the program is missing"),
    (root(program(command=["a", 7])), "root/a.command.1: 7 is not text"),
    (root(program(command=["a\0"])), "root/a.command.0: 'a\\x00' is not text"),
    (root(program(env={"PORT": 1})), "root/a.env.PORT: 1 is not text"),
    (root(program(env={"A=B": ""})), "'A=B' is not a valid name of an environment variable"),
    (root(program(env=["A=B"])), "root/a.env: a list is not a mapping"),
    (root(program(cwd=7)), "root/a.cwd: 7 is not text"),
    (
        root(program(stop_signal="TERM")),
        "root/a.stop_signal: 'TERM' is not a signal: use its name, such as SIGTERM",
    ),
    (
        root(program(schedule="* * * *")),
        "root/a.schedule: '* * * *' is not a valid schedule: use minute",
    ),
    (root(program(schedule="0 0 30 2 *")), "root/a.schedule: '0 0 30 2 *' is not a valid schedule"),
    (root(program(schedule=5)), "root/a.schedule: 5 is not text"),
    (
        root(program(schedule="@daily", timezone="Europe/Berln")),
        "root/a.timezone: there is no time zone 'Europe/Berln'; did you mean 'Europe/Berlin'?",
    ),
    (root(program(timezone="UTC")), "root/a.timezone: `timezone` requires `schedule`"),
    (
        root(program(schedule="@daily", replicas=2)),
        "root/a.schedule: only a child with one process",
    ),
    (root(program(schedule="@daily", essential=True)), "root/a.essential: the node would stop"),
    (root(program(env_file=7)), "root/a.env_file: 7 is not text"),
    (root(program(env_file="/no/such")), "root/a.env_file: /no/such cannot be read: No such file"),
    (
        root(program(user="")),
        "root/a.user: '' is not a valid user: use a name or number, or user:group",
    ),
    (root(program(user="a:b:c")), "root/a.user: 'a:b:c' is not a valid user"),
    (root(program(user="no-such")), "root/a.user: there is no user 'no-such' on this machine"),
    (root(program(user="0:no-such")), "root/a.user: there is no group 'no-such' on this machine"),
    (
        root(program(umask="088")),
        "root/a.umask: '088' is not a valid umask: use octal text, such as",
    ),
    (root(program(umask="1777")), "root/a.umask: '1777' is not a valid umask"),
    (root(program(umask=22)), "root/a.umask: 22 is not a valid umask"),
    (
        root(program(nice=20)),
        "root/a.nice: 20 is not a valid nice value: use -20 (highest priority)",
    ),
    (root(program(nice=True)), "root/a.nice: true is not a valid nice value"),
    (root(program(rlimits=[1])), "root/a.rlimits: a list is not a mapping"),
    (
        root(program(rlimits={"nofile": -1})),
        "root/a.rlimits.nofile: -1 is not a valid limit: use a",
    ),
    (root(program(rlimits={"as": "512Q"})), "root/a.rlimits.as: '512Q' is not a valid limit"),
    (
        root(program(rlimits={"nofiles": 5})),
        "root/a.rlimits.nofiles: 'nofiles' is not a resource limit; did you mean 'nofile'?",
    ),
    (
        root(program(rlimits={"x": 5})),
        "root/a.rlimits.x: 'x' is not a resource limit; use as, core, cpu,",
    ),
    (root(program(stdin=7)), "root/a.stdin: 7 is not text"),
    (root(program(memory_max="a lot")), "root/a.memory_max: 'a lot' is not a valid size: use"),
    (root(program(memory_max=0)), "root/a.memory_max: 0 is not a valid size"),
    (
        logs(output="tty"),
        "root.node.logs.output: 'tty' is not a valid output: use auto, terminal",
    ),
    (logs(max_bytes="10"), "root.node.logs.max_bytes: 10 is not a size of at least 64K"),
    (logs(files=-1), "root.node.logs.files: -1 is not a whole number from 0 to 1000"),
    (logs(dir=7), "root.node.logs.dir: 7 is not text"),
    (
        root(node=NodeOptions(logs="json")),  # type: ignore[arg-type]
        "root.node.logs: 'json' is not a valid `logs`: use a mapping such as {dir: ",
    ),
    (root(strategy="one_for_al"), "root.strategy: 'one_for_al' is not a valid strategy"),
    (root(max_restarts=True), "root.max_restarts: true is not a whole number, 0 or more"),
    (root(max_restarts=-1), "root.max_restarts: -1 is not a whole number, 0 or more"),
    (root(max_seconds=0), "root.max_seconds: 0.0 is not a duration above 0"),
    (root(auto_shutdown="always"), "root.auto_shutdown: 'always' is not a valid auto_shutdown"),
    (Supervisor("root", 7), "root.children: 7 is not a list"),  # type: ignore[arg-type]
    (root("counter"), "root/?: 'counter' is not a ChildSpec or a Supervisor"),
    # combinations
    (
        root(worker(), parallel=True, strategy="rest_for_one"),
        "root.parallel: the order of the children matters for rest_for_one: use one_for_one",
    ),
    (
        root(Supervisor("a"), parallel=True),
        "root/a: the children of a parallel supervisor must be workers or programs",
    ),
    (
        root(worker(depends_on=["b"]), parallel=True),
        "root/a.depends_on: 'root' has no child 'b'",
    ),
    (
        root(worker(depends_on=["a"]), parallel=True),
        "root/a.depends_on: 'a' would wait for itself",
    ),
    (
        root(ChildSpec("b", command=["true"]), worker(depends_on=["b"])),
        "root/a.depends_on: the children start in order: put it after its dependencies, or add "
        "`parallel: true` to 'root'",
    ),
    (root(worker(start=None)), "root/a: 'a' needs `start` (a class or function) or `command`"),
    (root(worker(command=["true"])), "root/a.command: a child has either `start` or `command`"),
    (root(program(args={"n": 1})), "root/a.args: `args` only applies to `start`"),
    (root(worker(), worker()), "root/a.id: child 1 of 'root' already has the id 'a'"),
    (root(worker(), Supervisor("a")), "root/a.id: child 1 of 'root' already has the id 'a'"),
    (
        root(worker(significant=True, restart="transient")),
        "root/a.significant: `significant` has no effect: `auto_shutdown` of 'root' is never",
    ),
    (
        root(worker(significant=True), auto_shutdown="any_significant"),
        "root/a.significant: a permanent child cannot be significant",
    ),
    (
        root(significant=True, restart="transient"),
        "root.significant: `significant` has no effect on the root",
    ),
    (
        root(strategy="simple_one_for_one"),
        "root.children: simple_one_for_one needs exactly one child, which is the template for "
        "every child it starts; this supervisor has 0",
    ),
    (
        root(worker(), ChildSpec("b", Counter), strategy="simple_one_for_one"),
        "root.children: simple_one_for_one needs exactly one child",
    ),
    (
        root(worker(name="n"), strategy="simple_one_for_one"),
        "root/a.name: a template cannot have a name",
    ),
    (
        root(worker(name="b"), ChildSpec("b", Counter)),
        "root/a.name: the name 'b' is the path of another child",
    ),
    (
        root(worker(name="b/c"), Supervisor("b", [ChildSpec("c", Counter)])),
        "root/a.name: the name 'b/c' is the path of another child",
    ),
    (
        root(worker(name="n"), Supervisor("b", name="n")),
        "root/b.name: 'a' already has the name 'n'",
    ),
    (root(Supervisor("b", node=NodeOptions())), "root/b.node: only the root can have `node`"),
    # what start names
    (root(worker(start="json:nothing")), "root/a.start: module 'json' has no 'nothing'"),
    (root(worker(start="json.loads")), "root/a.start: 'json.loads' is not of the form"),
    (root(worker(args={"begin": 1})), "root/a.args.begin: Counter takes no argument 'begin'"),
    (root(worker(start=Pool)), "root/a.start: Pool needs the argument 'size': add it to `args`"),
    # the node
    (root(node=7), "root.node: 7 is not a valid `node`"),
    (root(node=NodeOptions(name="a@b")), "root.node.name: 'a@b' is not a valid id"),
    (root(node=NodeOptions(listen="7000")), "root.node.listen: '7000' is not of the form host:"),
    (root(node=NodeOptions(listen="a:70000")), "root.node.listen: 'a:70000' is not of the form"),
    (root(node=NodeOptions(peers={"b": "b"})), "root.node.peers.b: 'b' is not of the form"),
    (
        root(node=NodeOptions(listen="0.0.0.0:7000")),
        "root.node.listen: '0.0.0.0:7000' accepts unencrypted",
    ),
    (
        root(node=NodeOptions(peers={"b": "b:1"})),
        "root.node.peers.b: the connection to 'b:1' on another",
    ),
    (root(node=options(metrics=3)), "root.node.metrics: 3 is not a valid `metrics`"),
    (root(node=options(metrics="9464")), "root.node.metrics.listen: '9464' is not of the form"),
    (
        root(node=options(metrics=MetricsSpec())),
        "root.node.metrics: `metrics` needs `listen` (host:port)",
    ),
    (
        root(node=options(metrics=MetricsSpec(textfile="x.prom", interval=0))),
        "root.node.metrics.interval: 0.0 is not a duration above 0",
    ),
    (
        root(node=options(metrics={"textfile": "/var/lib/node_exporter/otp.txt"})),
        "root.node.metrics.textfile: '/var/lib/node_exporter/otp.txt' is not a file name with the "
        "suffix .prom",
    ),
    (root(node=options(web="9000")), "root.node.web: '9000' is not of the form host:port"),
    (
        root(node=options(web="0.0.0.0:9000")),
        "root.node.web: '0.0.0.0:9000' can be reached from other machines",
    ),
    (
        root(node=options(tls={})),
        "root.node.tls: a mapping is not a valid `tls`: use otp.TlsFiles(",
    ),
    (
        root(node=options(tls=msgspec.structs.replace(FILES, ca=5))),
        "root.node.tls.ca: 5 is not text",
    ),
    (
        root(node=NodeOptions(tls=FILES, insecure=True)),
        "root.node.insecure: a node cannot have both `tls`",
    ),
    (root(node=options(insecure=1)), "root.node.insecure: 1 is not a boolean: use true or false"),
    (
        root(node=NodeOptions(peers={"b/": "127.0.0.1:1"})),
        "root.node.peers.b/: 'b/' is not a valid id",
    ),
    (
        root(node=NodeOptions(isolation="pid")),  # type: ignore[arg-type]
        "root.node.isolation: 'pid' is not a valid isolation: use none or pidns; did you mean",
    ),
    (root(node=NodeOptions(preload=["not_there"])), "root.node.preload.0: there is no module"),
    (
        root(node=NodeOptions(topologies={"g": "a:b"})),  # type: ignore[dict-item]
        "root.node.topologies.g: 'a:b' is not a valid topology",
    ),
    (
        root(node=NodeOptions(topologies={"g": TopologySpec("json:x")})),
        "root.node.topologies.g.start: module 'json' has no 'x'",
    ),
    (
        root(node=NodeOptions(topologies={"g": TopologySpec(None)})),  # type: ignore[arg-type]
        "root.node.topologies.g: a topology needs `start:`",
    ),
]


@pytest.mark.long
@pytest.mark.parametrize(("tree", "message"), WRONG, ids=[case[1][:40] for case in WRONG])
def test_each_mistake_is_one_problem_with_its_path(tree: Supervisor, message: str) -> None:
    found = lines(tree)
    assert len(found) == 1, found
    assert message in found[0]


def test_all_problems_are_reported_together() -> None:
    tree = root(
        worker(restart="nevr"),
        Supervisor("b", [ChildSpec("c"), program(cwd=1)], max_restarts=-1),
        strategy="all",
    )
    assert [line.partition(":")[0] for line in lines(tree)] == [
        "root.strategy",
        "root/a.restart",
        "root/b.max_restarts",
        "root/b/c",
        "root/b/a.cwd",
    ]


def test_without_imports_only_the_form_of_start_is_checked() -> None:
    check(root(worker(start="not_there:X", args={"any": 1})), imports=False)
    check(root(node=NodeOptions(preload=["not_there"])), imports=False)
    assert "not of the form" in lines(root(worker(start="not there")), imports=False)[0]


def test_nesting_is_bounded() -> None:
    def nested(levels: int) -> Supervisor:
        return root(nested(levels - 1)) if levels else root()

    check(nested(LEVELS_MAX))
    assert lines(nested(LEVELS_MAX + 1))[0].endswith(f"nested deeper than {LEVELS_MAX} levels")


def test_the_root_must_be_a_supervisor() -> None:
    tree: Any = worker()
    assert lines(tree) == ["a: the root must be a Supervisor, not a ChildSpec"]


@pytest.mark.parametrize(
    ("spec", "elsewhere"),
    [
        (
            ChildSpec,
            {"ready", "liveness", "backoff", "pool", "logs", "update", "durable", "per_key"},
        ),
        (DurableOptions, {"etcd"}),
        (UpdateOptions, set()),
        (ChildLogs, set()),
        (PoolOptions, set()),
        (Supervisor, {"node", "backoff", "update"}),
        (NodeOptions, {"cluster", "tls", "metrics", "logs", "alerts"}),
        (MetricsSpec, set()),
        (TlsFiles, set()),
        (LogOptions, set()),
    ],
)
def test_every_field_has_a_rule(spec: Any, elsewhere: set[str]) -> None:
    assert rules_of(spec).keys() | elsewhere == {f.name for f in msgspec.structs.fields(spec)}


def test_a_dashboard_without_its_packages_says_what_to_install(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(node_checks, "DASHBOARD_PACKAGES", ("jinja2", "no_such_package"))
    (problem,) = lines(root(node=NodeOptions(web="127.0.0.1:9000")))
    assert "missing (no_such_package): " in problem
    assert "'jinja2>=" in problem


@pytest.mark.parametrize(
    ("fields", "problem"),
    [
        ({"command": ["sh"]}, ""),
        ({"command": ["/bin/sh"]}, ""),
        ({"command": ["./run"], "cwd": "here"}, ""),
        ({"command": ["run"], "env": {"PATH": "here"}}, ""),
        ({"command": ["run-{replica}"], "replicas": 2}, ""),
        ({"command": ["/opt/gone"]}, "command: there is no program '/opt/gone' on this machine"),
        ({"command": ["no-such"]}, "command: there is no program 'no-such' on this machine"),
        (
            {"command": ["here/text"]},
            "command: cannot run 'here/text': it is not executable: run `chmod +x here/text`",
        ),
        (
            {"command": ["sh -c x"]},
            "command: cannot run 'sh -c x': write each argument as a separate item: [sh, -c, x]",
        ),
        ({"command": ["./run"]}, "command: there is no program './run' on this machine"),
        ({"command": ["sh"], "cwd": "gone"}, "cwd: there is no folder 'gone' on this machine"),
        ({"command": ["sh"], "stdin": "gone"}, "stdin: there is no file 'gone' on this machine"),
        ({"command": ["sh"], "logs": {"file": "/tmp/new/web.log"}}, ""),
        (
            {"command": ["sh"], "logs": {"file": "/no/such/web.log"}},
            "logs.file: there is no folder '/no' on this machine",
        ),
        (
            {"command": ["sh"], "ready": {"exec": ["no-such"]}},
            "ready.exec: there is no program 'no-such' on this machine",
        ),
        (
            {"command": ["sh"], "liveness": {"exec": ["no-such"]}},
            "liveness.exec: there is no program 'no-such' on this machine",
        ),
    ],
)
def test_programs_and_folders_that_do_not_exist(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, fields: dict[str, Any], problem: str
) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "here").mkdir()
    (tmp_path / "here" / "text").touch()
    (tmp_path / "here" / "run").touch(mode=0o755)
    tree = Supervisor("shop", [Supervisor("web", [ChildSpec("a", **fields)])])
    found = list(map(str, missing_programs_and_folders(tree)))
    assert found == ([f"shop/web/a.{problem}"] if problem else [])


def test_what_the_node_needs_to_report_trouble_must_exist() -> None:
    alerts = {"command": ["sendmial", "ops"], "ping_file": "/no/ping"}
    tree = Supervisor("shop", node=NodeOptions(alerts=alerts, on_give_up=["no-such"]))

    assert list(map(str, missing_programs_and_folders(tree))) == [
        "shop.node.alerts.command: there is no program 'sendmial' on this machine",
        "shop.node.on_give_up: there is no program 'no-such' on this machine",
        "shop.node.alerts.ping_file: there is no file '/no/ping' on this machine",
    ]


@pytest.mark.skipif(os.getuid() != 0, reason="only root can make folders of other users")
def test_folders_of_other_users_are_named_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    app = tmp_path / "app"
    for folder in (app, app / "logs", tmp_path / "own"):
        folder.mkdir()
    os.chown(app, 65534, 65534)
    (app / ".env").touch()
    logs, env_file = ChildLogs(file=str(app / "logs" / "{replica}")), str(app / ".env")
    tree = Supervisor(
        "shop",
        [
            ChildSpec("web", command=["true"], replicas=2, user="65534", logs=logs),
            ChildSpec("same", command=["true"], user="65534", logs=logs),
            ChildSpec("own", command=["true"], logs=ChildLogs(file=str(tmp_path / "own" / "x"))),
        ],
    )
    text = f"nobody can replace {app}/logs/{{replica}}, as the owner of the folder {app}"
    assert list(map(str, unsafe(tree))) == [
        f"shop/web.logs.file: {text}: use a folder owned by root"
    ]
    for user, count in (("65534", 0), (None, 1)):  # a program may write its own variables
        child = ChildSpec("web", command=["true"], user=user, env_file=env_file)
        assert len(list(unsafe(Supervisor("shop", [child])))) == count
    node = NodeOptions(
        run_dir=str(app / "run"),
        logs=LogOptions(dir=str(tmp_path / "own" / "logs")),
        metrics=MetricsSpec(textfile=str(tmp_path / "own" / "otp.prom")),
    )
    (found,) = unsafe(Supervisor("shop", [], node=node))
    assert found.path == "shop.node.run_dir"
    monkeypatch.setattr(os, "geteuid", lambda: 64321)
    assert len(list(unsafe(tree))) == 1  # `user` needs a node of root
    assert not list(unsafe(Supervisor("shop", [], node=node)))
