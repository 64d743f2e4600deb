"""Specs converted to the tree that a node stores."""

from __future__ import annotations

import sys
import types
from pathlib import Path
from typing import Any

import pytest

from otp.core import pickling
from otp.core.errors import SpecError, StartError
from otp.core.requests import StartChild
from otp.core.tree import Backoff, HealthConfig, WireChild, WireProbe, WireSupervisor
from otp.spec import encode
from otp.spec.loader import load
from otp.spec.tree import ChildSpec, Supervisor, TopologySpec
from otp.worker.gen_server import GenServer


class Server(GenServer):
    def __init__(self, start: int = 0) -> None:
        self.start = start


def work(n: int = 0) -> None:
    """Runs once."""


def test_every_field_of_a_tree_is_encoded() -> None:
    spec = Supervisor(
        "root",
        strategy="rest_for_one",
        max_restarts=3,
        max_seconds=7,
        auto_shutdown="any_significant",
        children=[Supervisor("pool", shutdown=2.0, restart="transient", name="p", parallel=True)],
    )
    inner = WireSupervisor("pool", shutdown=2.0, restart="transient", name="p", parallel=True)
    assert encode.tree(spec) == WireSupervisor(
        "root", (inner,), "rest_for_one", 3, 7.0, "any_significant"
    )


@pytest.mark.parametrize(
    ("start", "kind", "module"),
    [
        (Server, "server", __name__),
        (work, "function", __name__),
        (f"{__name__}:Server", "server", __name__),
        (f"{__name__}:work", "function", __name__),
        ("json.decoder:JSONDecoder", "function", "json.decoder"),
    ],
)
def test_a_start_is_a_server_or_a_function(start: Any, kind: str, module: str) -> None:
    made = encode.child(ChildSpec("c", start, args={}))
    assert isinstance(made, WireChild)
    assert (made.kind, made.modules) == (kind, (module,))
    assert pickling.loads(made.payload) == (start, {}, None)


def test_every_option_of_a_child_is_encoded() -> None:
    made = encode.child(
        ChildSpec(
            "c",
            work,
            args={"n": 3},
            restart="transient",
            shutdown="brutal_kill",
            significant=True,
            name="w",
            env={"A": "1"},
            cwd="/",
        )
    )
    assert isinstance(made, WireChild)
    assert (made.restart, made.shutdown, made.significant) == ("transient", "brutal_kill", True)
    assert (made.name, made.env, made.cwd) == ("w", {"A": "1"}, "/")
    assert pickling.loads(made.payload)[1] == {"n": 3}


def test_a_program_has_a_command_and_no_payload() -> None:
    made = encode.child(ChildSpec("p", command=["a", "b"], ready="notify", stop_signal="SIGINT"))
    assert isinstance(made, WireChild)
    assert (made.kind, made.command, made.payload) == ("program", ("a", "b"), b"")
    assert (made.health, made.stop_signal) == (HealthConfig(WireProbe("notify")), 2)


def test_a_missing_start_is_reported() -> None:
    with pytest.raises(LookupError, match="Sever"):
        encode.child(ChildSpec("c", f"{__name__}:Sever"))


def test_a_class_pickled_by_value_has_its_message_types(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    script = types.ModuleType("__main__")
    source = (
        "from __future__ import annotations\n"
        "import otp\n"
        "class Add(otp.Request[int], frozen=True):\n"
        "    n: int\n"
        "class Counter(otp.GenServer):\n"
        "    def handle_call(self, request: Add, sender: otp.From[int]) -> int:\n"
        "        return request.n\n"
    )
    with monkeypatch.context() as patch:
        patch.setitem(sys.modules, "__main__", script)
        exec(source, script.__dict__)
        made = encode.child(ChildSpec("c", script.Counter))
    assert isinstance(made, WireChild) and made.modules[0] == "otp.core.script_pickler"
    start, args, handlers = pickling.loads(made.payload)
    assert (start.__name__, args) == ("Counter", {})
    assert handlers["handle_call"].__name__ == "Add" and handlers["handle_cast"] is Any


def test_an_unknown_annotation_is_reported_before_the_start() -> None:
    class Lost(GenServer):
        def handle_cast(self, m: Nowhere) -> None: ...  # type: ignore[name-defined]  # noqa: F821

    with pytest.raises(TypeError, match=r"Lost.handle_cast: the annotation cannot be resolved"):
        encode.payload(Lost, {})


def test_a_request_to_add_a_child_is_checked_first() -> None:
    assert encode.start_child(ChildSpec("c", work)) == StartChild(
        encode.child(ChildSpec("c", work))
    )
    assert encode.start_child(Supervisor("s")) == StartChild(WireSupervisor("s", retries=True))
    for wrong in (ChildSpec(""), ChildSpec("c", work, args={"m": 1}), ChildSpec("c", command=[])):
        with pytest.raises(SpecError):
            encode.start_child(wrong)


def test_a_topology_is_pickled_with_its_arguments() -> None:
    spec = TopologySpec(start="a.b:C", args={"n": 1})
    assert pickling.loads(encode.topology(spec)) == ("a.b:C", {"n": 1})


def test_health_checks_backoff_and_give_up_are_encoded() -> None:
    made = encode.child(
        ChildSpec(
            "c",
            Server,
            liveness={"exec": ["true"], "failures": 2},
            heartbeat="1s",
            start_timeout=7,
            backoff={"initial": "1s"},
            essential=True,
            replicas=3,
        )
    )
    assert isinstance(made, WireChild)
    assert made.health == HealthConfig(
        liveness=WireProbe("exec", command=("true",), timeout=5.0, interval=10.0, failures=2),
        heartbeat=1.0,
        start_timeout=7.0,
    )
    assert made.backoff == Backoff(initial=1.0, factor=2.0, max=30.0, jitter=0.2, stable_after=60.0)
    assert (made.essential, made.replicas, made.takes_replica) == (True, 3, False)
    tree = encode.tree(
        Supervisor("s", [], backoff={"jitter": 0}, give_up="wait 1m", essential=True)
    )
    assert tree.backoff == Backoff(initial=0.5, factor=2.0, max=30.0, jitter=0.0, stable_after=60.0)
    assert (tree.give_up, tree.essential) == (60.0, True)


def test_args_that_are_too_large_are_refused_with_advice(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(encode, "CONTROL_FRAME_BYTES_MAX", 1000)
    with pytest.raises(StartError, match=r"big did not start: its `args` .* pass its path"):
        encode.child(ChildSpec("big", Server, args={"start": bytes(1000)}))


def test_a_file_may_name_an_actor_and_its_methods(tmp_path: Path) -> None:
    (file := tmp_path / "tree.yaml").write_text("""
id: root
children:
  - id: shop
    start: "tests.otp.actor.actors:Shop"
    ready: {call: notes}
    pool: {size: 2, hash_by: customer}
""")
    (shop,) = encode.tree(load(file)).children
    assert isinstance(shop, WireChild) and shop.kind == "server"
    assert shop.health and shop.health.ready and b"notes" in shop.health.ready.request
