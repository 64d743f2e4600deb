"""Commands with a node that knows no updates, and fewer fields."""

from __future__ import annotations

import msgspec
import pytest

import otp
from otp.client.control.older_nodes import unknown_fields
from otp.client.control_connection import ControlConnection
from otp.core import requests
from otp.core.tree import EnvFile, EnvSource, ProcessLimits, WireChild, WireSupervisor
from otp.testing import eventually
from tests.otp.programs import is_one_line, write

NEWER = requests.Update, requests.StopChild, requests.ListUpdates, requests.KeepStopped
NEWER += requests.GetReleases, requests.Deploy, requests.Rollback, requests.UpdateCode


def without(value, *fields):
    if isinstance(value, list | tuple):
        return [without(item, *fields) for item in value]
    if isinstance(value, dict):
        return {key: without(item, *fields) for key, item in value.items() if key not in fields}
    return value


def sent_by_older(encoded, *fields):
    older = without(msgspec.msgpack.decode(encoded), "socket", "update", "durable", *fields)
    return msgspec.Raw(msgspec.msgpack.encode(older))


@pytest.fixture
def node(on_shared_node, tmp_path, monkeypatch):
    """It refuses what an older one does not know."""
    ask = ControlConnection.ask

    def older_ask(self, request, **options):
        if isinstance(request, NEWER):
            raise otp.Undecodable(what="call", to="node", problem="Invalid value")
        reply = ask(self, request, **options)
        return (
            sent_by_older(reply, "on_give_up", "start_method")
            if isinstance(reply, msgspec.Raw)
            else reply
        )

    script = f"test ! -e {tmp_path}/broken && touch {tmp_path}/runs && exec sleep 1000"
    web = otp.ChildSpec("web", command=["sh", "-c", script], restart="never")
    node = on_shared_node(otp.Supervisor("root", [web]))
    eventually((tmp_path / "runs").exists)
    with monkeypatch.context() as patch:
        patch.setattr(ControlConnection, "ask", older_ask)
        yield node


@pytest.mark.long
def test_a_restart_is_a_stop_and_a_start(otp_main, node):
    assert otp_main("restart", "web").stdout.startswith("root/web: stopped\nroot/web: started, pid")
    assert otp_main("status").stdout == "all is well\n"
    assert otp_main("stop", "web").stdout == "root/web: stopped\n"
    for words in (("stop", "--keep", "web"), ("wait",)):
        is_one_line(otp_main(*words), 1, "this node is older than the command; restart it")


def test_new_code_is_refused_instead_of_restarting_the_old_code(otp_main, node):
    for words in (("deploy",), ("rollback",), ("restart", "web", "--new-code")):
        is_one_line(otp_main(*words), 1, "not possible: this node is older than the command")


@pytest.mark.long
def test_a_rolling_restart_finds_a_broken_program(otp_main, node, tmp_path):
    (tmp_path / "broken").touch()
    done = otp_main("restart", "web", "--rolling")
    assert done.returncode == 1 and "root/web exited again: crash: exit code 1" in done.stderr


def test_a_reload_refuses_what_the_node_would_ignore(otp_main, node, project):
    root = node.control.ask(requests.GetDeclared()).tree.id
    child = "{id: web, command: [sleep, '9'], socket: '127.0.0.1:1'}"
    write(project, new_yaml=f"{{id: {root}, children: [{child}]}}")
    is_one_line(otp_main("reload", "new.yaml"), 1, "the node would ignore socket: this node is")


@pytest.mark.long
def test_a_reload_refuses_fork_even_if_the_tree_does_not_show_the_version(otp_main, node, project):
    root = node.control.ask(requests.GetDeclared()).tree.id
    child = "{id: a, start: 'tests.otp.client.test_start_limit:job', fork: false}"
    write(project, new_yaml=f"{{id: {root}, children: [{child}]}}")
    is_one_line(otp_main("reload", "new.yaml"), 1, "the node would ignore fork: this node is")


def test_a_reload_refuses_a_durable_child(otp_main, node, project):
    root = node.control.ask(requests.GetDeclared()).tree.id
    child = "{id: a, start: 'tests.otp.durable.accounts:Account', durable: {dir: data}}"
    write(project, new_yaml=f"{{id: {root}, children: [{child}]}}")
    is_one_line(otp_main("reload", "new.yaml"), 1, "the node would ignore durable: this node is")


def test_unknown_fields_are_those_that_the_node_has_not_sent_and_that_are_set():
    running = msgspec.msgpack.encode(WireSupervisor("r", (WireChild("a", limits=ProcessLimits()),)))
    files = EnvFile("", {}, (EnvSource("a.env"), EnvSource("b.env")))
    child = WireChild("a", daemon=True, env_file=files, limits=ProcessLimits(oom_score=1))
    new = WireSupervisor("r", (child,))
    assert unknown_fields(new, msgspec.Raw(running)) == []
    older = sent_by_older(running, "daemon", "oom_score", "logs")
    assert unknown_fields(new, older) == ["daemon", "env_file as a list", "oom_score"]
