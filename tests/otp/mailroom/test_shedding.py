"""An overloaded pool spends its time on calls that can finish. The clock is simulated."""

import heapq
import random
from typing import NamedTuple

import pytest

import otp
from otp.core.messages import replica_number
from otp.core.protocol.frames import CALL, Envelope, OpenPool
from otp.mailroom.pools import WaitingCall, WorkerPool
from otp.worker.methods import methods_of
from tests.otp.mailroom.router_room import CLIENT, endpoint

WORKERS = 2
LATENCY = 0.001


class Model(otp.Actor):
    def predict(self, data): ...

    def ping(self, data): ...


METHODS = methods_of(Model)


class Call(NamedTuple):
    at: float
    seconds: float
    timeout: float
    method: str = "predict"
    data: object = 0


def simulate(calls, server="actor", hash_by=""):
    """Returns the numbers of the calls that were started, and of those answered in time."""
    pool = WorkerPool(OpenPool("model", WORKERS, 1000, hash_by=hash_by))
    for number in range(WORKERS):
        pool.join(number, endpoint(f"<c.{number}@a>"))
    events = sorted((call.at, ref, "arrive", None) for ref, call in enumerate(calls))
    started = []
    answered = []
    while events:
        now, ref, event, worker = heapq.heappop(events)
        call = calls[ref]
        if event == "arrive":
            codec, body = METHODS[call.method].dump_call({"data": call.data}, is_local=True)
            envelope = Envelope(
                CALL, "model", CLIENT, ref, int(call.timeout * 1000), codec=codec, body=body
            )
            pool.add(WaitingCall(envelope, b"", now + call.timeout), now)
            if server != "gen_server":
                heapq.heappush(events, (now + call.timeout - LATENCY, ref, "cancel", None))
        elif event == "cancel":
            pool.cancel((CLIENT, ref), now)
        else:
            pool.finished(worker, (CLIENT, ref), now, is_error=ref not in answered)
        for worker, waiting in pool.assign(now):
            ref = waiting.envelope.ref
            started.append(ref)
            end = now + calls[ref].seconds
            if end < waiting.deadline - LATENCY:
                answered.append(ref)
            elif server == "async":
                end = waiting.deadline
            heapq.heappush(events, (end, ref, "finish", worker))
    return started, answered


def traffic(kinds, load):
    chance = random.Random(1)
    rate = load * WORKERS * len(kinds) / sum(kind[0] for kind in kinds)
    calls = []
    now = 0.0
    for _ in range(int(250 * load)):
        now += chance.expovariate(rate)
        seconds, *rest = chance.choice(kinds)
        calls.append(Call(now, seconds * chance.uniform(0.8, 1.2), *rest))
    return calls


MIXES = {
    "uniform": [(0.5, 5)],
    "tight": [(2, 5)],
    "durations": [(0.05, 5), (0.3, 5), (1.5, 5)],
    "timeouts": [(0.5, 1), (0.5, 3), (0.5, 8)],
    "both": [(0.05, 0.5), (2, 10)],
    "methods": [(0.01, 5, "ping"), (1, 5)],
}


@pytest.mark.parametrize("server", ["actor", "async", "gen_server"])
@pytest.mark.parametrize("load", [1.5, 5])
@pytest.mark.parametrize("mix", MIXES)
def test_overload_costs_only_the_excess(mix, load, server):
    calls = traffic(MIXES[mix], load)
    started, answered = simulate(calls, server)
    assert sum(calls[ref].seconds for ref in answered) >= 0.85 * WORKERS * calls[-1].at
    assert started == sorted(started)


def test_nothing_is_skipped_until_a_call_times_out():
    calls = [Call(0, 1, 4.5)] * 8 + [Call(0, 0.1, 4.5)] * 4
    assert len(simulate(calls)[1]) == len(calls)


def test_an_overload_ends():
    later = [Call(30, 1, 4.5)] * 8 + [Call(30, 0.1, 4.5)] * 4
    _, answered = simulate([Call(0, 1, 4.5)] * 50 + later)
    assert answered[-len(later) :] == list(range(50, 62))


@pytest.mark.parametrize("data", [0, {"pickled"}])
def test_only_hopeless_calls_of_a_burst_are_skipped(data):
    calls = [Call(0, 1, 4.5)] * 20 + [Call(0, 1, 3), Call(0, 0.01, 4.5, "ping"), Call(0, 1, 5.2)]
    started, answered = simulate([call._replace(data=data) for call in calls])
    assert started == answered == [*range(8), 21, 22]


def test_a_slow_first_call_predicts_nothing():
    calls = [Call(0, 4, 5)] * 2 + [Call(0, 0.1, 3)] + [Call(0, 0.1, 5)] * 10
    assert len(simulate(calls)[1]) == len(calls) - 1


def test_an_answer_just_in_time_is_no_overload():
    calls = [Call(0, 1.15, 5)] * 8 + [Call(0, 0.01, 5)] * 4
    assert len(simulate(calls)[1]) == len(calls)


def test_an_impatient_caller_costs_others_nothing():
    calls = [Call(0, 1, 4.5)] * 8 + [Call(0, 0.1, 4.5)] * 4
    assert len(simulate([*calls, Call(3.4, 0.01, 0.5, "ping")])[1]) == len(calls)


def test_a_busy_key_costs_other_workers_nothing():
    busy, quiet = {replica_number(key, WORKERS): key for key in "abcdefgh"}.values()
    calls = [Call(2, 1, 4.5, data=quiet)] * 4 + [Call(2, 0.1, 4.5, data=quiet)]
    _, answered = simulate(calls + [Call(0, 1, 4.5, data=busy)] * 20, hash_by="data")
    assert set(range(len(calls))) <= set(answered)
