"""Lasting failures and growing queues are warnings, and ordinary incidents are not."""

from itertools import count

import pytest
from msgspec.structs import replace

import otp
from otp.core.codec import encode, to_failure
from otp.core.messages import KILLED
from otp.core.protocol.frames import BACKLOG, CAST, ERROR, SYSTEM, Failure, OpenPool
from otp.core.requests import ProcessInfo
from otp.telemetry.health import Facts, judge
from tests.otp.mailroom.router_room import taken
from tests.otp.mailroom.test_meters import HOUR, SERIES, Model
from tests.otp.mailroom.test_stream_reads import ACTOR, READ

ROW = ProcessInfo(SERIES, "worker", "running", 7, "", 0, 0.0)
HUNG = Failure("refused", "CallTimeout: call predict to model: cancelled after 2 s (call_timeout)")


class Child(Model):
    def __init__(self, *args, **options):
        super().__init__(*args, **options)
        self.refs = count(1)

    def ask(self, timeout=5, times=1, **fields):
        for _ in range(times):
            ref = next(self.refs)
            self.call(ref, timeout, **fields)
        self.server.channel.waiting = 0
        return ref

    def answer(self, times=1):
        for _ in range(times):
            self.reply(self.ask())

    def refuse(self, failure, times=1):
        for _ in range(times):
            self.send(self.server, ERROR, self.caller.process, ref=self.ask(), body=encode(failure))

    def cast(self, size):
        self.send(self.caller, CAST, ACTOR, body=bytes(size))

    def read(self, leaving, size=0):
        """The worker reads its socket, and has `leaving` messages in its mailbox."""
        self.server.channel.waiting = 0
        for envelope in taken(self.server):
            if envelope.kind == CAST and not envelope.frm:
                self.send(self.server, BACKLOG, "", ref=envelope.ref, hops=leaving, ttl=size)

    def warnings(self, **fields):
        facts = Facts(self.time, [replace(ROW, **fields)], calls=self.router.meters.stats())
        return {warning.kind: warning.text for warning in judge(facts)}

    def run(self, seconds, step=lambda child: None):
        """Takes a step each second. Returns all kinds of warnings that have appeared."""
        seen = set()
        for _ in range(seconds):
            step(self)
            self.wait(1)
            seen.update(self.warnings())
        return seen


OUTAGES = [
    (Child.ask, "timed out"),
    (lambda child: (child.ask(1, times=9), child.answer(2)), "timed out"),
    (lambda child: child.refuse(HUNG), "timed out"),
    (lambda child: child.refuse(Failure("overloaded", "")), "overloaded"),
    (lambda child: child.refuse(Failure("serverdown", "")), "down"),
]


@pytest.mark.parametrize(("step", "words"), OUTAGES)
def test_an_outage_is_a_warning_until_recovery(step, words):
    child = Child()
    child.run(2, lambda child: child.answer(100))
    assert not child.run(9, step)
    child.run(9, step)
    child.run(6)
    assert words in child.warnings()["failing_calls"]
    assert not child.warnings(started=child.time)
    assert not child.warnings(status="stopped")
    assert not child.run(1, Child.answer)


def test_a_warning_ends_if_nobody_calls_again():
    child = Child()
    assert child.run(20, Child.ask)
    child.run(35)
    assert not child.warnings()


HARMLESS = {
    "exceptions": lambda child: child.refuse(to_failure(TimeoutError())),
    "nested": lambda child: child.refuse(to_failure(otp.CallTimeout(what="a", to="b", seconds=1))),
    "unknown key": lambda child: child.refuse(Failure("noproc", "")),
    "a minority": lambda child: (child.ask(times=2), child.answer(3)),
    "impatient": lambda child: child.ask(1),
    "polls": lambda child: child.ask(0.05, times=5),
    "cancelled": lambda child: child.send(child.caller, CAST, ACTOR, ref=child.ask(), codec=SYSTEM),
    "subscribers": lambda child: child.ask(body=READ),
    "long polls": lambda child: child.ask(HOUR, times=3),
}


@pytest.mark.parametrize("name", HARMLESS)
def test_harmless_traffic_is_no_warning(name):
    assert not Child().run(40, HARMLESS[name])


def test_a_caller_is_impatient_if_others_wait_longer_with_success():
    child = Child()
    for _ in range(15):
        patient = child.ask()
        assert not child.run(2, lambda child: child.ask(1, times=5))
        child.reply(patient)


def test_internal_calls_of_a_durable_child_are_no_warning():
    child = Child()
    child.server.member = "model/0"
    assert not child.run(30, Child.ask)


def test_short_outages_do_not_add_up():
    child = Child()
    for _ in range(4):
        assert not child.run(6, lambda child: child.refuse(Failure("serverdown", ""), times=10))
        assert not child.run(3, Child.answer)


def test_calls_to_a_worker_that_has_exited_are_a_warning_unless_it_was_stopped():
    child = Child()
    child.router.alias(ACTOR, "model", remove=False)
    child.router.detach(ACTOR, KILLED)
    child.run(12, lambda child: child.ask(to="model"))
    assert "down" in child.warnings(status="finished")["failing_calls"]
    assert not child.warnings(status="stopped", paused=True)


@pytest.mark.parametrize(("size", "kinds"), [(0, set()), (1, {"failing_calls"})])
def test_a_pool_is_not_expected_to_answer_at_size_0(size, kinds):
    child = Child(pool=True)
    child.router.open_pool(OpenPool("model", size, 2, series=SERIES))
    assert child.run(20, Child.ask) == kinds


@pytest.mark.parametrize("pool", [False, True])
def test_a_growing_queue_is_a_warning_but_a_burst_is_not(pool):
    child = Child(1, pool=pool)
    child.router.open_pool(OpenPool("model", 1, 1000, series=SERIES))
    served = count(1)

    def serve(child):
        child.reply(next(served))

    child.ask(HOUR, times=50)
    assert not child.run(40, serve)
    assert child.run(25, lambda child: (child.ask(HOUR, times=2), serve(child)))
    assert [*child.warnings()] == ["growing_queue"]
    assert not child.warnings(started=child.time)
    child.run(12, serve)
    assert not child.warnings()


@pytest.mark.parametrize(("burst", "each_second"), [(1_000_000, 0), (0, 2000)])
def test_unread_casts_are_a_warning_until_the_worker_reads_them(burst, each_second):
    child = Child()
    child.cast(burst)
    assert child.run(21, lambda child: child.cast(each_second)) == {"growing_queue"}
    child.read(leaving=0)
    child.wait(1)
    child.read(leaving=0)
    assert not child.run(1)


def test_casts_may_wait_behind_a_long_call():
    child = Child()
    child.ask(HOUR)
    child.cast(1_000_000)
    assert not child.run(30)


@pytest.mark.parametrize(
    ("first", "change", "size", "warns"),
    [(0, 5, 0, True), (30, 0, 80_000_000, True), (0, 0, 0, False), (99, -1, 80_000_000, False)],
)
def test_casts_in_a_mailbox_are_a_warning_if_they_pile_up(first, change, size, warns):
    child = Child(1)
    lengths = count(first, change)
    rates = count(10)

    def step(child):
        child.read(next(lengths), size)
        for _ in range(next(rates)):
            child.cast(1)
        child.server.channel.waiting = 0

    assert bool(child.run(25, step)) == warns
    assert not child.run(2, lambda child: child.read(leaving=0))


def test_a_worker_without_casts_is_not_asked_for_its_backlog():
    child = Child()
    child.run(20, Child.answer)
    assert all(envelope.frm for envelope in taken(child.server))


def test_the_end_of_a_slow_start_clears_all_symptoms():
    child = Child(1)
    child.run(35, lambda child: (child.ask(), child.ask(HOUR), child.cast(1)))
    assert [*child.warnings()] == ["failing_calls", "growing_queue"]
    child.router.meters.forget_symptoms(SERIES)
    assert not child.run(5)
