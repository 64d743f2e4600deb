"""`ref_all` on one node: each worker gets the call once, or is named."""

import asyncio
import json
import os
import pickle
import signal
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

import otp
from otp.core.requests import PlacesOf, Whereis
from otp.testing import eventually
from otp.worker.all_handles import Round
from otp.worker.handles import HandleOwner
from tests.otp.programs import run_otp
from tests.system.help import PATIENCE_SECONDS
from tests.system.messages.all_workers import Account, AsyncModel, Model

MODELS = ["models/0", "models/1", "models/2"]


def tree(**args):
    children = [
        otp.Pool("models", Model, size=3, args=args),
        otp.ChildSpec("one", Model, name="the-one"),
        otp.Supervisor("app", [otp.ChildSpec("copies", AsyncModel, replicas=2)]),
        otp.PerKey("rooms", Model),
    ]
    return otp.Supervisor("root", children, max_restarts=100)


@pytest.fixture(scope="module")
def shared():
    with otp.start(tree(), log="none") as node:
        yield node


@pytest.fixture
def node(shared):
    every(shared).load(1)
    return shared


@pytest.fixture
def threads():
    with ThreadPoolExecutor(4) as executor:
        yield executor


def every(node, to="models", **options):
    return node.ref_all(Model, to, **{"timeout": PATIENCE_SECONDS, **options})


def kinds(answers):
    return {to: type(answer).__name__ for to, answer in answers.items()}


def test_it_takes_a_pool_replicas_or_one_actor(node):
    assert every(node).load(2) == dict.fromkeys(MODELS, 1)
    assert list(every(node, "app/copies").state()) == ["app/copies/0", "app/copies/1"]
    assert every(node, "one").where() == every(node, "the-one").where() == {"one": "one"}
    assert [to.partition("@")[0] for to in every(node, "models@*").state()] == MODELS


def test_the_calls_overlap_and_each_runs_once(node, gate, threads):
    before = every(node).state()
    call = threads.submit(every(node).wait, gate)
    pids = gate.arrived(3)
    gate.open()

    assert sorted(call.result().values()) == sorted(pids)
    assert every(node).state() == {to: [1, runs + 1] for to, (_, runs) in before.items()}


def test_a_failure_has_the_results_of_the_others(node):
    with pytest.raises(otp.SomeFailed) as caught:
        every(node).fail_at("models/1")

    failed = pickle.loads(pickle.dumps(caught.value))
    assert str(failed) == (
        "call Model.fail_at failed for models/1 (KeyError); 2 succeeded; models/1: 'models/1'"
    )
    assert failed.results == {"models/0": "fine", "models/2": "fine"}
    assert kinds(failed.errors) == {"models/1": "KeyError"}
    answers = every(node, return_exceptions=True).fail_at("models/1")
    assert kinds(answers) == {"models/0": "str", "models/1": "KeyError", "models/2": "str"}
    assert kinds(every(node, "nobody", return_exceptions=True).state()) == {"nobody": "NoProcess"}


def test_one_timeout_covers_all_and_the_connection_goes_on(node, gate):
    answers = every(node, timeout=0.2, return_exceptions=True).wait(gate)
    gate.open()

    assert set(kinds(answers).values()) == {"CallTimeout"}
    assert every(node).load(2) == dict.fromkeys(MODELS, 1)


def test_a_cast_comes_before_the_next_call(node):
    assert every(node).load.cast(5) == dict.fromkeys(MODELS)
    assert every(node).load(6) == dict.fromkeys(MODELS, 5)


def test_asyncio_has_it_too(node):
    async def main():
        async with otp.aio.connect(run_dir=node.run_dir) as connected:
            await every(connected).load.cast(3)
            with pytest.raises(otp.SomeFailed):
                await every(connected).fail_at("models/0")
            return await every(connected).load(4)

    assert asyncio.run(main()) == dict.fromkeys(MODELS, 3)


def test_workers_have_it_too(node, gate, threads):
    assert node.ref(Model, "one").tell_all("models", 2) == dict.fromkeys(MODELS, "1")
    copy = node.ref(AsyncModel, "app/copies/0")
    assert copy.tell_all("app/copies", 7) == {"app/copies/0": 1, "app/copies/1": 1}

    call = threads.submit(node.ref(Model, "one", timeout=PATIENCE_SECONDS).wait_for_all, gate)
    gate.arrived(3)
    gate.open()
    assert call.result() == 3


def test_a_blocking_member_gets_an_error_for_itself_but_its_own_cast(node):
    member = node.ref(Model, "models/1")

    answers = member.tell_all("models", 2)

    assert "would wait for itself" in answers.pop("models/1")
    assert answers == {"models/0": "1", "models/2": "1"}
    assert member.cast_all(3) == MODELS
    eventually(lambda: {state[0] for state in every(node).state().values()} == {3})


def test_what_it_cannot_do_gets_a_clear_error(node):
    for use, error, text in [
        (lambda: node.ref_all(Account, "accounts"), TypeError, "is durable"),
        (lambda: node.ref_all(int, "models"), TypeError, "not a subclass of otp.Actor"),
        (lambda: every(node, otp.Via("rooms", "a")), TypeError, "not the path or name"),
        (lambda: every(node).lines(), TypeError, "is a generator"),
        (lambda: every(node).load(), TypeError, "version"),
        (lambda: every(node).unknown, AttributeError, "its methods are"),
        (lambda: every(node, "rooms").state(), ValueError, "one actor per key"),
        (lambda: every(node, "rooms@*").state(), ValueError, "one actor per key"),
        (lambda: every(node, "app").state(), ValueError, "is a supervisor"),
        (lambda: every(node, "/").state(), ValueError, "is a supervisor"),
        (lambda: every(node, "@*").state(), ValueError, "is a supervisor"),
        (lambda: pickle.dumps(every(node)), TypeError, "belongs to its process"),
    ]:
        with pytest.raises(error, match=text):
            use()


def call_the_pool_before(node, action):
    async def main():
        async with otp.aio.connect(run_dir=node.run_dir) as connected:
            await connected.nodes()  # connects, so that the calls leave in their order
            where = connected.ref(Model, "models", timeout=PATIENCE_SECONDS).where()
            call = asyncio.ensure_future(where)
            await asyncio.ensure_future(connected.nodes())
            action()
            return await call

    return asyncio.run(main())


def test_the_pool_passes_over_a_worker_that_is_busy_with_its_own_calls(node, gate, threads):
    def handle(to):
        return node.ref(Model, to, timeout=PATIENCE_SECONDS)

    reloads = [threads.submit(handle(to).wait, gate) for to in MODELS[:2]]
    gate.arrived(2)
    assert {handle("models").where() for _ in range(6)} == {"models/2"}

    # Nor does a call go there while the only other worker has one.
    brief = gate.another("brief")
    threads.submit(handle("models").wait, brief)
    brief.arrived()
    assert call_the_pool_before(node, brief.open) == "models/2"
    assert not any(call.done() for call in reloads)
    gate.open()


def test_a_waiting_call_starts_when_a_call_to_all_ends(node, gate, threads):
    reload = threads.submit(every(node).wait, gate)
    gate.arrived(3)

    assert call_the_pool_before(node, gate.open) in reload.result()


def test_endless_calls_to_the_workers_own_paths_leave_turns_for_the_pool(node):
    async def keep_busy(handle):
        while True:
            await handle.think()

    async def main():
        async with otp.aio.connect(run_dir=node.run_dir) as connected:
            handles = [connected.ref(Model, to, timeout=PATIENCE_SECONDS) for to in MODELS]
            callers = [asyncio.create_task(keep_busy(handle)) for handle in handles * 20]
            await handles[-1].where()
            await handles[-1].where()  # by now, each worker has a backlog
            try:
                return await connected.ref(Model, "models", timeout=PATIENCE_SECONDS).where()
            finally:
                for caller in callers:
                    caller.cancel()
                await asyncio.gather(*callers, return_exceptions=True)

    assert asyncio.run(main()) in MODELS


@pytest.mark.long
def test_the_command_prints_the_replies_and_names_the_rest(node):
    def call(*words):
        done = run_otp("call", "--all", "--run-dir", node.run_dir, *words)
        return done.returncode, json.loads(done.stdout or "null"), done.stderr

    assert call("root/models", "load", "version=2") == (0, dict.fromkeys(MODELS, 1), "")
    code, replies, errors = call("models", "fail_at", "path=models/0")
    assert (code, list(replies)) == (1, MODELS[1:])
    assert errors == "otp call: models/0: KeyError: 'models/0'\n"
    assert "is a generator" in call("one", "lines")[2]
    code, _, errors = call("rooms", "state")
    assert (code, "one actor per key" in errors) == (1, True)


# ---------------------------------------------------------------- failures


@pytest.mark.long
@pytest.mark.parametrize("is_cast", [False, True])
def test_it_waits_for_a_worker_that_is_restarting(otp_start, gate, threads, is_cast):
    node = otp_start(tree(slow_start=gate))
    Path(gate.folder, "slow").touch()
    node.kill("models/1")
    gate.arrived()

    method = every(node).load
    call = threads.submit(method.cast if is_cast else method, 2)
    eventually(lambda: node.ref(Model, "models/0").state() == [2, 1])
    gate.open()

    assert list(call.result()) == MODELS
    eventually(lambda: every(node).state() == {to: [2, 1] for to in MODELS})


@pytest.mark.long
def test_it_reaches_all_workers_of_a_pool_that_waits_for_its_restart(otp_start, gate, threads):
    first = otp.ChildSpec("first", Model, args={"slow_start": gate})
    children = [first, otp.Pool("models", Model, size=3)]
    node = otp_start(otp.Supervisor("root", children, strategy="rest_for_one"))
    Path(gate.folder, "slow").touch()
    node.kill("first")
    gate.arrived()

    late = every(node, timeout=0.2, return_exceptions=True).load(2)
    call = threads.submit(every(node).load, 2)
    gate.open()

    assert isinstance(late["models"], otp.CallTimeout)
    assert call.result() == dict.fromkeys(MODELS, 1)


@pytest.mark.long
def test_a_killed_and_a_stopped_worker_are_named(otp_start, gate, threads):
    node = otp_start(tree())
    every(node).load(2)
    node.terminate_child("models", "2")
    call = threads.submit(every(node, return_exceptions=True).wait, gate)
    gate.arrived(2)
    with node.expect(otp.ChildStarted, "root/models/0"):
        node.kill("models/0")
    gate.open()

    assert list(kinds(call.result()).values()) == ["ServerDown", "int", "NoProcess"]
    assert node.ref(Model, "models/0").state() == [1, 0]


@pytest.mark.long
def test_a_killed_mailroom_disconnects_all_although_they_run_the_call(otp_start, gate, threads):
    node = otp_start(tree())
    call = threads.submit(every(node, return_exceptions=True).wait, gate)
    gate.arrived(3)
    node.kill("mailroom")

    assert set(kinds(call.result()).values()) == {"Disconnected"}
    gate.open()
    states = eventually(every(node).state, ignoring=(otp.OtpError,))
    assert states == {to: [1, 1] for to in MODELS}


@pytest.mark.long
def test_ctrl_c_leaves_the_node_usable(otp_start, gate, threads):
    node = otp_start(tree())
    threads.submit(lambda: gate.arrived(3) and os.kill(os.getpid(), signal.SIGINT))
    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        with pytest.raises(KeyboardInterrupt):
            every(node).wait(gate)
    finally:
        signal.signal(signal.SIGINT, before)
    gate.open()

    assert every(node).state() == {to: [1, 1] for to in MODELS}


@pytest.mark.long
@pytest.mark.parametrize("to", ["the-one", "pool"])
def test_it_waits_for_a_successor(otp_start, gate, threads, tmp_path, monkeypatch, to):
    app = tmp_path / "release" / "successor_app.py"
    app.parent.mkdir()
    app.write_text(f"from {Model.__module__} import Model\nclass Slow(Model): pass\n")
    monkeypatch.syspath_prepend(app.parent)
    fields = {"args": {"slow_start": gate}, "update": {"order": "start_first"}}
    child = otp.ChildSpec("one", "successor_app:Slow", name="the-one", **fields)
    if to == "pool":
        child = otp.Pool("pool", "successor_app:Slow", size=1, **fields)
    node = otp_start(otp.Supervisor("root", [child]), release=str(app.parent))
    Path(gate.folder, "slow").touch()
    restart = threads.submit(node.restart, child.id, rolling=True, new_code=True)
    gate.arrived()

    try:
        early = every(node, to, timeout=0.3, return_exceptions=True).load(2)
        call = threads.submit(every(node, to).load, 3)
    finally:
        gate.open()
    restart.result(PATIENCE_SECONDS)

    assert [isinstance(error, otp.CallTimeout) for error in early.values()] == [True]
    assert [*call.result(PATIENCE_SECONDS).values()] == [1]
    assert [*every(node, to).state().values()] == [[3, 1]]


@pytest.mark.parametrize("lost", [PlacesOf, Whereis])
def test_it_asks_again_if_the_connection_is_lost_before_any_call(lost):
    losses = [otp.Disconnected(what="call", to="node")]

    async def call(to, request, timeout):
        if isinstance(request, lost) and losses:
            raise losses.pop()
        return ["one"] if isinstance(request, PlacesOf) else "<c.1@a>"

    async def send(owner, to, seconds):
        return "done"

    async def pause(seconds):
        pass

    owner = HandleOwner(call, None, pause, None)
    round_ = Round("call load", "one", send, PATIENCE_SECONDS)

    assert asyncio.run(round_.wait(owner, return_exceptions=False)) == {"one": "done"}
