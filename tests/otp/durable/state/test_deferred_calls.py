"""Retries, failed calls, order and named timers, and the kit that makes them testable."""

import time
from datetime import UTC, datetime, timedelta

import pytest

import otp
from otp.core import codec
from otp.core.protocol.frames import Failure
from otp.durable.answers import attempt_of
from otp.durable.requests import ListFailed, SettleFailed
from otp.durable.rows import Later, State
from otp.durable.state import commands, failed_calls
from otp.testing import DurableKit
from tests.otp.durable.accounts import NoMoney
from tests.otp.durable.memory_shard import MemoryShard
from tests.otp.durable.state.test_later import deliver, due


class Box(otp.Durable):
    seen: list[str] = []  # noqa: RUF012
    at: datetime | None = None

    def send(self, to: str, text: str, options: dict) -> None:
        self.otp.later(Box, "boxes", key=to, **options).put(text)

    def put(self, text: str) -> None:
        self.seen.append(text)
        self.at = datetime.now(UTC)

    def cancel(self, name: str, fails: bool = False) -> None:
        self.otp.cancel(name)
        assert not fails

    def change_mind(self) -> None:
        for text in ("first", "second"):
            self.send(self.otp.key, text, {"name": "n", "after": timedelta(days=30)})

    def notify(self) -> None:
        self.otp.later(Provider, "provider", retry=True).charge(self.otp.key)
        self.otp.later(Printer, "printer").call(Print("receipt"))


class Typo(Box):
    def put(self, text: str) -> None:
        super().put(text)
        if text.startswith("bad"):
            raise KeyError(text)


class Provider(otp.Actor):
    async def charge(self, key: str) -> None:
        if time.time() < 100:
            raise ConnectionError("down")
        await self.otp.aio_ref(Box, "boxes", key=key).put("charged")


class Print(otp.Request[None], frozen=True):
    text: str


class Printer(otp.GenServer):
    def handle_call(self, request: Print, sender: otp.From[None]) -> None:
        self.printed = request.text


@pytest.fixture
def kit():
    return DurableKit({"boxes": Typo}, now=0)


@pytest.fixture
def ann(kit):
    return kit.ref(Box, "boxes", key="ann")


def seen(kit, key):
    return getattr(kit.state("boxes", key), "seen", [])


def test_calls_with_retry_wait_for_a_fix_and_keep_their_order(kit, ann):
    for to, text in (("bob", "1"), ("bob", "bad 2"), ("bob", "3"), ("cy", "4")):
        ann.send(to, text, {"retry": True})
    kit.advance(minutes=1)
    assert (seen(kit, "bob"), seen(kit, "cy"), kit.failed) == (["1"], ["4"], [])
    assert [call.error for call in kit.overdue] == ["KeyError: 'bad 2'", ""]
    kit.deploy("boxes", Box)
    kit.advance()
    assert (seen(kit, "bob"), kit.overdue) == (["1", "bad 2", "3"], [])


@pytest.mark.parametrize("to", ["ann", "bob"])
def test_a_plain_call_that_raises_is_kept_and_not_repeated(kit, ann, to):
    ann.send(to, "bad", {})
    kit.advance()
    kit.deploy("boxes", Box)
    kit.advance(days=9999)
    (call,) = kit.failed
    assert (call.method, call.arguments, call.error) == ("put", '{"text":"bad"}', "KeyError: 'bad'")
    assert seen(kit, to) == []


def test_a_named_timer_is_replaced_or_cancelled_together_with_the_state(kit, ann, monkeypatch):
    monkeypatch.setattr(commands, "TIMERS_MAX", 2)
    ann.send("ann", "bad", {"name": "n", "after": -5})
    kit.advance()
    assert len(kit.failed) == 1
    ann.send("ann", "cancelled", {"name": "other", "after": 1})
    for _ in range(3):
        ann.change_mind()
    ann.cancel("other")
    ann.cancel("unknown")
    with pytest.raises(AssertionError):
        ann.cancel("n", fails=True)
    kit.advance(days=99)
    assert (seen(kit, "ann"), kit.failed) == (["second"], [])
    assert kit.state("boxes", "ann").at == datetime(1970, 1, 31, tzinfo=UTC)
    assert time.time() > 1e9


def test_a_call_to_another_key_cannot_have_a_name(kit, ann):
    with pytest.raises(ValueError, match="cannot have a `name`"):
        ann.send("bob", "text", {"name": "n"})
    kit.advance()
    assert seen(kit, "bob") == []


def test_async_actors_and_servers_receive_calls_and_can_call_back(kit, ann):
    kit.deploy("provider", Provider())
    kit.deploy("printer", printer := Printer())
    ann.notify()
    kit.advance(99)
    assert (seen(kit, "ann"), printer.printed) == ([], "receipt")
    kit.advance(timedelta(minutes=1))
    assert seen(kit, "ann") == ["charged"]


def test_the_kit_names_mistakes_of_a_test(kit, ann):
    with pytest.raises(TypeError, match="an object of an actor"):
        kit.deploy("provider", Provider)
    ann.notify()
    with pytest.raises(LookupError, match="calls 'provider'"):
        kit.advance()


def test_an_undelayed_call_and_its_pauses_ignore_the_time_of_day():
    shard = MemoryShard()
    shard.call("ann", "plan", "bob", 0, "deposit", 1)
    shard.restart()
    (call,) = shard.outbox.take(time.time() - 3600, shard.last)
    shard.outbox.repeat(call)
    shard.clock += 1
    assert shard.outbox.take(0.0, shard.last) == [call]


def test_the_oldest_failed_calls_are_discarded_and_counted(monkeypatch):
    monkeypatch.setattr(failed_calls, "FAILED_MAX", 2)
    shard = MemoryShard()
    for number in (1, 2, 3):
        shard.call("ann", "plan", "bob", 0, "withdraw", number)
        shard.outbox.answered(*due(shard), number, f"error {number}")
    shard.step()
    shard.restart()
    discarded, calls = shard.operate(ListFailed(0))
    assert (discarded, [call.error for call in calls]) == (1, ["error 2", "error 3"])
    assert shard.operate(ListFailed(0, (calls[0].due, calls[0].id)))[1] == calls[1:]
    request = SettleFailed(0, [(call.key, call.id) for call in calls], retry=True)
    assert [shard.operate(request) for _ in range(2)] == [2, 0]
    assert (shard.operate(ListFailed(0)), len(due(shard))) == ((0, []), 2)


@pytest.mark.parametrize("limit", ["TIMERS_MAX", "LATERS_MAX"])
def test_failed_timers_count_towards_no_limit_and_free_no_place(kit, ann, monkeypatch, limit):
    monkeypatch.setattr(commands, limit, 2)
    for name in ("first", "second"):
        ann.send("ann", "bad", {"name": name})
    kit.advance(minutes=1)
    for _ in range(2):
        ann.send("ann", "good", {"after": 60})
    with pytest.raises(otp.Overloaded, match=r"2 (timers|deferred calls)"):
        ann.send("ann", "good", {"after": 60, "name": "first"})


@pytest.mark.parametrize(
    ("kind", "error", "is_final"),
    [("noproc", otp.NoProcess, False), ("refused", otp.OtpError, True)],
)
def test_a_call_fails_for_good_only_if_its_receiver_has_run_it(kind, error, is_final):
    attempt = attempt_of(Failure(kind, "no"), "mailer")
    assert type(attempt.error) is error
    assert attempt.is_final(Later("ann", "id", 0.0, "mailer", b"", 60.0)) == is_final
    missing = str(otp.NoProcess(what="call", to="mailer"))
    assert attempt.problem == ("OtpError: no" if is_final else missing)


def test_a_call_that_its_receiver_cannot_decode_has_not_run():
    assert not attempt_of(Failure("undecodable", "no such method"), "mailer").has_raised


def test_a_timeout_is_no_exception_of_the_receiver():
    timeout = otp.CallTimeout(what="call", to="mailer", seconds=1)
    assert not attempt_of(codec.to_failure(timeout), "mailer").has_raised


def test_a_repeated_call_defers_its_call_only_once():
    shard = MemoryShard(Box)
    shard.call("ann", "put", "a state that does not change")
    call = shard.new_call("ann", "send", "bob", "text", {})
    for _ in range(2):
        shard.send(call)
    assert shard.table.laters == 1


def test_a_timer_that_raises_runs_once_even_if_its_answer_is_lost():
    shard = MemoryShard()
    shard.call("ann", "plan", "ann", 0, "withdraw", 1)
    (timer,) = due(shard)
    with pytest.raises(NoMoney):
        deliver(shard, timer)
    assert deliver(shard, timer) is None
    assert len(shard.operate(ListFailed(0))[1]) == 1


def test_a_timer_that_has_run_leaves_only_the_state():
    shard = MemoryShard()
    shard.call("ann", "plan", "ann", 0, "deposit", 1)
    deliver(shard, *due(shard))
    assert [type(row) for row in shard.table.user_rows()] == [State]


def test_a_key_with_too_many_timers_can_still_call_others(kit, ann, monkeypatch):
    ann.send("ann", "timer", {"after": 3600})
    monkeypatch.setattr(commands, "TIMERS_MAX", 0)
    ann.send("bob", "text", {})
    kit.advance(minutes=1)
    assert seen(kit, "bob") == ["text"]


def test_a_call_that_is_refused_for_its_timers_saves_nothing(monkeypatch):
    monkeypatch.setattr(commands, "TIMERS_MAX", 0)
    shard = MemoryShard()
    with pytest.raises(otp.Overloaded):
        shard.call("ann", "plan", "ann", 0, "deposit", 1, request_id="id")
    assert shard.table.row_bytes == 0


def test_a_retried_timer_runs_under_its_new_id():
    shard = MemoryShard()
    shard.call("ann", "plan", "ann", 0, "deposit", 1)
    shard.outbox.answered(*due(shard), shard.now, "KeyError")
    (failed,) = shard.operate(ListFailed(0))[1]
    shard.operate(SettleFailed(0, [("ann", failed.id)], retry=True))
    deliver(shard, *due(shard))
    assert shard.call("ann", "read") == 1 and shard.table.laters == 0


def test_a_shard_with_too_many_deferred_calls_still_runs_calls_that_add_none(monkeypatch):
    shard = MemoryShard()
    shard.call("ann", "plan", "bob", 0, "deposit", 1)
    monkeypatch.setattr(commands, "LATERS_MAX", 0)
    assert shard.call("ann", "deposit", 1) == 1


class Snoozer(Box):
    def snooze(self, names: list[str]) -> None:
        self.cancel("alarm")
        for name in names:
            self.otp.later(Snoozer, "accounts", key=self.otp.key, name=name, after=60).put(name)


def test_a_timer_that_is_both_cancelled_and_replaced_makes_room_for_only_one(monkeypatch):
    monkeypatch.setattr(commands, "TIMERS_MAX", 1)
    shard = MemoryShard(Snoozer)
    shard.call("ann", "snooze", ["alarm"])
    with pytest.raises(otp.Overloaded):
        shard.call("ann", "snooze", ["alarm", "reminder"])
