"""A caller that is busy or descheduled at its deadline still gets CallTimeout.

It then reads the actor's answer before it looks at its clock.
"""

from __future__ import annotations

import asyncio
from multiprocessing.connection import wait

import pytest

import otp
from otp.client import client as blocking_client
from otp.worker import direct
from tests.otp.actor.direct_actors import over_lane
from tests.otp.actor.slow_actors import AsyncSlow, Slow

TIMEOUT = 0.05
LATE_SECONDS_MAX = 2
"""A late caller wakes at the answer. On a busy machine, a call may expire without one."""
SECONDS_MAX = 60


@pytest.fixture(scope="module")
def call_path():
    """Both paths run a method in the same function."""
    return "short"


@pytest.fixture
def oversleeping(monkeypatch):
    monkeypatch.setattr(blocking_client, "_milliseconds", lambda seconds: LATE_SECONDS_MAX * 1000)


@pytest.mark.parametrize(
    "child",
    [otp.ChildSpec("slow", AsyncSlow), otp.Pool("slow", AsyncSlow, size=1)],
    ids=["actor", "pool"],
)
def test_a_caller_whose_event_loop_is_blocked(start, in_asyncio, child):
    async def main(client):
        await client.ref(AsyncSlow, "slow", timeout=SECONDS_MAX).route()
        call = asyncio.ensure_future(client.ref(AsyncSlow, "slow", timeout=TIMEOUT).sleep())
        answer = [client._connection.frames.sock]
        asyncio.get_running_loop().call_soon(wait, answer, LATE_SECONDS_MAX)  # after it is sent
        await call

    with pytest.raises(otp.CallTimeout) as raised:
        in_asyncio(start(child), main)

    assert raised.value.seconds == TIMEOUT


@pytest.mark.long
def test_an_actor_whose_event_loop_is_blocked(start):
    node = start(otp.ChildSpec("slow", AsyncSlow), otp.ChildSpec("caller", AsyncSlow))
    caller = node.ref(AsyncSlow, "caller", timeout=SECONDS_MAX)

    assert caller.call_while_busy("slow", TIMEOUT) == "CallTimeout"


@pytest.mark.long
@pytest.mark.usefixtures("oversleeping")
@pytest.mark.parametrize("is_direct", [False, True], ids=["mailroom", "direct"])
@pytest.mark.parametrize(
    ("cls", "method"),
    [
        (AsyncSlow, "sleep"),
        (AsyncSlow, "return_early_in_thread"),
        (Slow, "return_early"),
        (Slow, "refuse_early"),
    ],
)
def test_a_blocking_caller_gets_no_partial_result(start, monkeypatch, cls, method, is_direct):
    monkeypatch.setattr(direct, "SLOW_SECONDS", TIMEOUT / 10)
    node = start(otp.ChildSpec("slow", cls))
    patient = node.ref(cls, "slow", timeout=SECONDS_MAX, direct=is_direct)
    (over_lane(patient) if is_direct else patient).route()

    with pytest.raises(otp.CallTimeout):
        getattr(node.ref(cls, "slow", timeout=TIMEOUT, direct=is_direct), method)()

    assert patient.route() in ("lane", "mailroom")  # the next call is not overdue


@pytest.mark.long
@pytest.mark.usefixtures("oversleeping")
@pytest.mark.parametrize(
    ("cls", "method"), [(AsyncSlow, "sleep_in_stream"), (Slow, "end_early"), (Slow, "yield_early")]
)
def test_a_stream_that_has_timed_out_never_looks_complete(start, cls, method):
    node = start(otp.ChildSpec("slow", cls))
    node.ref(cls, "slow", timeout=SECONDS_MAX).route()
    items = []

    with pytest.raises(otp.CallTimeout):
        items.extend(getattr(node.ref(cls, "slow", timeout=TIMEOUT), method)())

    assert "half" not in items
