"""Failures without a caller reach Sentry and the traces, and pending timers can be listed."""

import asyncio
import json
import os
import threading
from collections import Counter
from functools import partial
from pathlib import Path
from unittest.mock import Mock

import pytest

import otp
from otp.cli.main import main
from otp.durable.error_tracking import report_in_front
from otp.durable.fit_record import CHECKING, REFUSING
from otp.durable.missing.messages import no_data
from otp.durable.reporter import Reporter
from otp.durable.state.commands import not_run
from otp.testing import DurableKit, eventually

pytestmark = pytest.mark.long
SECONDS_MAX = 60


def note(file, text):
    with Path(os.environ["NOTES"], file).open("a") as out:
        out.write(f"{text}\n")


def notes(file):
    path = Path(os.environ["NOTES"], file)
    return Counter(path.read_text().splitlines() if path.exists() else ())


def tracing():
    from opentelemetry.sdk.trace import SpanProcessor, TracerProvider

    class ToFile(SpanProcessor):
        def on_end(self, span):
            problem = (span.status.description or "ok").partition(":")[0]
            note("spans", f"{span.kind.name} {span.name} {problem}")

    provider = TracerProvider(shutdown_on_exit=False)
    provider.add_span_processor(ToFile())
    return otp.OpenTelemetry(provider)


def monitor():
    import sentry_sdk

    class ToFile(sentry_sdk.Transport):
        def capture_envelope(self, envelope):
            if event := envelope.get_event():
                error = event["exception"]["values"][-1]
                is_own = error["type"] == "ValueError"
                note("events", error["value"].splitlines()[0] if is_own else error["type"])

    sentry_sdk.init("", transport=ToFile(), release="1", auto_enabling_integrations=False)
    otp.add_hook(tracing())


class Mailer(otp.Actor):
    def fail(self, text: str) -> None:
        note("runs", text)
        raise ValueError(text)

    async def hang(self) -> None:
        await asyncio.Event().wait()

    async def items(self):
        yield await self.hang()

    def stop(self, reason: str) -> None:
        raise otp.Stop(reason)


class Order(otp.Durable):
    fail = Mailer.fail

    def place(self) -> None:
        for retry in (False, True):
            self.otp.later(Order, "orders", key=self.otp.key, retry=retry).fail(f"timer {retry}")
            self.otp.later(Order, "orders", key="other", retry=retry).fail(f"key {retry}")
            self.otp.later(Mailer, "mailer", retry=retry).fail(f"actor {retry}")
        self.otp.later(Mailer, "nobody").hang()
        self.otp.later(Stuck, "orders", key="other").hang()

    def plan(self, name: str, after: float) -> None:
        self.otp.later(Order, "orders", key=self.otp.key, after=after, name=name).fail(name)


class Stuck(otp.Durable):
    call_timeout = 1.0

    def plan(self) -> None:
        self.otp.later(Stuck, "orders", key=self.otp.key).hang()

    def hang(self) -> None:
        note("runs", "hang")
        threading.Event().wait()


@pytest.fixture
def start(otp_start, tmp_path, monkeypatch):
    monkeypatch.setenv("NOTES", str(tmp_path))

    def start(cls=Order, shards=1, setup=f"{__name__}:monitor"):
        preload = ["sentry_sdk", "opentelemetry.sdk.trace"] if setup else []
        orders = otp.ChildSpec("orders", cls, durable={"dir": f"{tmp_path}/d", "shards": shards})
        tree = otp.Supervisor("shop", [otp.ChildSpec("mailer", Mailer), orders], max_restarts=9)
        return otp_start(tree, setup=setup, preload=preload)

    return start


def test_each_call_without_a_caller_is_one_event(start):
    node = start()
    order = node.ref(Order, "orders", key="7", timeout=SECONDS_MAX)
    for request_id in (None, "once"):
        handle = node.ref(Order, "orders", key="7", request_id=request_id, timeout=SECONDS_MAX)
        with pytest.raises(ValueError, match="has a caller"):
            handle.fail("has a caller")
    order.fail.cast("cast")
    order.fail.cast("cast")
    node.ref(Stuck, "orders", key="7").hang.cast()
    order.place()
    kinds = ("timer", "key", "actor")
    eventually(lambda: all(notes("runs")[f"{k} True"] >= 4 for k in kinds), within=SECONDS_MAX)
    deferred = {f"{kind} {retry}": 1 for kind in kinds for retry in (False, True)}
    eventually(lambda: notes("events").total() >= 10, within=SECONDS_MAX)
    assert notes("events") == {**deferred, "cast": 2, "Undecodable": 2}
    assert notes("spans")["CLIENT hang NoProcess"]


def test_a_timer_that_kills_its_shard_is_one_event(start):
    start(Stuck).ref(Stuck, "orders", key="7", timeout=SECONDS_MAX).plan()
    assert eventually(lambda: notes("events"), within=SECONDS_MAX) == {"ServerDown": 1}


def test_a_call_without_an_answer_leaves_a_span_with_an_error(start, request):
    node = start()
    otp.add_hook(hook := tracing())
    request.addfinalizer(lambda: otp.remove_hook(hook))
    mailer = node.ref(Mailer, "mailer", timeout=SECONDS_MAX)
    hasty = node.ref(Mailer, "mailer", timeout=0.3)

    async def awaited():
        async with otp.aio.connect(run_dir=node.run_dir) as client:
            handle = client.ref(Mailer, "mailer", timeout=0.3)
            with pytest.raises(otp.CallTimeout):
                await anext(handle.items())
            await handle.hang()

    for error, call in (
        (otp.CallTimeout, hasty.hang),
        (otp.CallTimeout, lambda: list(hasty.items())),
        (otp.CallTimeout, lambda: asyncio.run(awaited())),
        (otp.NoProcess, node.ref(Mailer, "nobody").hang),
        (ValueError, lambda: mailer.fail("no")),
        (otp.ServerDown, lambda: mailer.stop("normal")),
        (otp.ServerDown, lambda: mailer.stop("broken")),
    ):
        with pytest.raises(error):
            call()
    assert {span: n for span, n in notes("spans").items() if not span.endswith(" ok")} == {
        "CLIENT Mailer.hang CallTimeout": 2,
        "CLIENT Mailer.items CallTimeout": 2,
        "CLIENT Mailer.hang NoProcess": 1,
        "SERVER Mailer.fail ValueError": 1,
        "SERVER Mailer.stop Stop": 1,
        "CLIENT Mailer.stop ServerDown": 1,
    }


def test_the_command_lists_the_timers_of_a_key(start, capsys):
    node = start(shards=3, setup=None)
    command = ["durable", "orders", "--run-dir", str(node.run_dir), "--timers"]
    for key in "abcd":
        node.ref(Order, "orders", key=key, timeout=SECONDS_MAX).plan(f"bill {key}", 3600)
        assert main([*command, key, "--json"]) == 0
        (timer,) = json.loads(capsys.readouterr().out)["timers"]
        assert (timer["name"], timer["method"]) == (f"bill {key}", "fail")
    assert [main([*command, key]) for key in ("a", "e", "")] == [0, 0, 2]
    out = capsys.readouterr().out
    assert '{"text":"bill a"}' in out and "key 'e' has no timers" in out


def test_the_kit_lists_only_pending_timers(tmp_path, monkeypatch):
    monkeypatch.setenv("NOTES", str(tmp_path))
    kit = DurableKit({"orders": Order}, now=1000)
    for name, after in (("late", 5), ("late", 30), ("fails", 1), ("soon", 20)):
        kit.ref(Order, "orders", key="7").plan(name, after)
    kit.advance(10)
    assert [(t.name, t.due) for t in kit.timers("orders", "7")] == [("soon", 1020), ("late", 1030)]


def test_a_deferred_call_that_waits_for_a_protected_child_is_no_event(monkeypatch):
    events = []
    monkeypatch.setattr("sys.excepthook", lambda _, error, __: events.append(error))
    server = Mock(path="orders/front")
    server.call.return_value = []
    report = partial(report_in_front, Reporter(server))
    id = os.urandom(8).hex()
    for text in (no_data("orders"), CHECKING, f"{REFUSING} Order does not fit its data"):
        report(not_run(text).failure, "orders", id)
    assert not events
    report(not_run("no such method").failure, "orders", id)
    report(not_run(CHECKING).failure, "orders")  # a cast is lost
    assert [error.problem for error in events] == ["no such method", CHECKING]
