"""Raises an exception at the start of each function that an update calls, one run for each."""

import ast
import gc
import sys
from traceback import walk_tb

import pytest

import otp
from otp.core import requests
from otp.core.loop.containment import Fatal
from otp.spec import encode
from otp.spec.diff import digest
from otp.spec.replicas import expanded
from otp.updates.replace import ProcessReplacer
from tests.otp.programs import ROOT
from tests.otp.updates.simulated_node import SimulatedNode, ignore
from tests.support.containing import PROBLEM, Planted, containing

LONG = pytest.mark.long
VERY_LONG = [LONG, pytest.mark.very_long]
FIRST = ["a", "b", "pool/0", "pool/1"]


def tree(*more, **fields):
    start = "tests.otp.programs:Idle"
    children = [
        otp.ChildSpec("a", start, **fields),
        otp.ChildSpec("b", start),
        otp.ChildSpec("pool", start, replicas=2),
        *(otp.ChildSpec(id, start) for id in more),
    ]
    return expanded(encode.tree(otp.Supervisor("root", children, max_restarts=100)))


RESTART = requests.Update("x", restart=(("a", "b"), ("pool",)))
REQUESTS = {
    "deploy": lambda node: requests.Deploy("x"),
    "deploy of a tree": lambda node: requests.Deploy("x", tree=tree("new", env={"A": "1"})),
    "restart": lambda node: RESTART,
    "new code": lambda node: requests.UpdateCode(RESTART, skip_data_check=False),
    "reload": lambda node: requests.Update(
        "x", tree=tree("new", env={"A": "1"}), seen=digest(node.updates.as_started())
    ),
}


@pytest.fixture(autouse=True)
def _no_collection():
    """Collecting the update of a node that has ended would add calls to a later run."""
    gc.collect()
    gc.disable()
    yield
    gc.enable()


def run(kind, failing_call):
    """Returns the node, and the functions of updates that were called until the failure."""
    node = SimulatedNode(tree())
    node.reactor.before_pause = ignore  # its calls are not the node's, and must get no bug
    request = REQUESTS[kind](node)
    calls = []
    entered = set()

    def trace(frame, event, argument):
        name = frame.f_code.co_qualname
        is_fresh = frame not in entered and "<" not in name.rpartition(".")[2]
        if frame.f_globals["__name__"].startswith("otp.updates.") and is_fresh:
            entered.add(frame)  # a generator is entered again at each step
            if calls or name == "UpdateQueue._begin_next":  # before it, only a request fails
                calls.append(name)
            if calls and len(calls) == failing_call:
                raise Planted(name)

    outer = sys.gettrace()
    sys.settrace(trace)
    try:
        node.updates.begin(request)
        node.settle()
    finally:
        sys.settrace(outer)
    return node, calls


def check(kind, failing_call):
    with containing() as errors:
        node, _ = run(kind, failing_call)

    info = node.info
    assert errors
    assert info.has_ended
    running = {process.address: process for process in node.processes if process.has_started}
    assert running.keys() >= {*FIRST}, [*running]
    assert not node.mailroom.holds
    assert len(node.processes) == len(running)

    releases = {process.release.name for process in running.values()}
    if info.state == "done":
        assert releases == {"v2" if info.deploy else "v1"}
    else:
        assert info.state == "failed"
        assert PROBLEM in info.problem
        if kind.startswith("deploy") and not info.deploy.committed:
            assert releases == {"v1"}, info.problem

    assert node.run(requests.Deploy("next", force=True)).state == "done"
    assert {process.release.name for process in node.processes} == {"v2"}


FATAL = ("Driver.", "Update._finished", "Update.until.<locals>.begin.<locals>.end")
QUEUE = {"UpdateQueue._changed", "UpdateQueue._begin_next"}
"""The driver and the queue of updates belong to the core, with all that these two call."""
OF_FAKES = "Update.results_of.<locals>.done"
"""The real `ReleaseManager` contains this callback, with its calls."""


@pytest.mark.parametrize(
    ("kind", "each"),
    [
        ("restart", "function"),
        *(pytest.param(kind, "function", marks=LONG) for kind in ("deploy of a tree", "reload")),
        *(pytest.param(kind, "call", marks=VERY_LONG) for kind in REQUESTS),
    ],
)
def test_an_update_with_a_bug_ends_honestly_and_leaves_all_running(kind, each):
    run(kind, 0)  # fills caches
    node, calls = run(kind, 0)
    assert node.info.state == "done"
    numbers = range(1, len(calls) + 1)
    if each == "function":
        numbers = dict(zip(calls, numbers, strict=True)).values()  # the last call of each

    bad = {}
    for number in numbers:
        name = calls[number - 1]
        try:
            check(kind, number)
        except (Fatal, Planted) as error:
            frames = walk_tb((error.__cause__ or error).__traceback__)
            callers = {frame.f_code.co_qualname for frame, _ in frames}
            if not (name.startswith(FATAL) or {*QUEUE, OF_FAKES} & callers):
                bad[name] = f"call {number} has ended the node"
        except AssertionError as error:
            bad[name] = f"call {number}: {str(error)[:300]}"
    assert not bad, "\n".join(f"{name}: {problem}" for name, problem in bad.items())


@pytest.mark.parametrize("strategy", ["one_for_one", "rest_for_one", "one_for_all"])
@pytest.mark.parametrize("ready", [None, "notify"])
def test_siblings_come_back_in_order_after_a_bug_between_stop_and_start(
    monkeypatch, strategy, ready
):
    def restart(*args, **options):
        raise Planted("restart")

    ids = tuple("abcdef")
    children = [otp.ChildSpec(id, command=["true"], ready=ready) for id in ids]
    node = SimulatedNode(encode.tree(otp.Supervisor("root", children, strategy=strategy)))
    before = {process.serial for process in node.processes}
    monkeypatch.setattr(ProcessReplacer, "restart", restart)

    with containing():
        assert node.run(requests.Update("x", restart=(ids,))).state == "failed"
        node.settle()

    assert tuple(process.address for process in node.processes if process.has_started) == ids
    assert not before & {process.serial for process in node.processes}


def test_each_handler_of_a_failed_update_also_gets_unexpected_exceptions():
    files = {*(ROOT / "otp/updates").glob("*.py")} - {ROOT / "otp/updates/steps.py"}
    bodies = [
        (f"{file.name}:{block.lineno}", block.body)
        for file in files
        for block in ast.walk(ast.parse(file.read_text("utf-8")))
        if isinstance(block, ast.Try)
        if any("UpdateAborted" in ast.dump(one.type) for one in block.handlers)
    ]

    assert len(bodies) > 15
    for place, body in bodies:
        assert [ast.unparse(one).partition("\n")[0] for one in body] == ["with aborting():"], place
