"""The ways in which an actor ends: `on_stop` runs, and only calls that have begun fail."""

from __future__ import annotations

import asyncio

import pytest

import otp
from tests.otp.actor.leavers import AsyncLeaver, Leaver


@pytest.mark.parametrize(
    ("cls", "call_timeout", "error"),
    [
        (Leaver, None, otp.Stop()),
        pytest.param(Leaver, 60, otp.Stop("worn out"), marks=pytest.mark.long),
        pytest.param(Leaver, None, SystemExit(), marks=pytest.mark.long),
        pytest.param(AsyncLeaver, None, otp.Stop(), marks=pytest.mark.long),
    ],
)
def test_an_own_stop_fails_only_the_call_that_has_begun(
    one, gate, in_asyncio, cls, call_timeout, error
):
    node, _ = one(cls, gate=gate, call_timeout=call_timeout)
    addresses = "shop", otp.Via("leavers", gate.folder), node.whereis("shop")

    async def main(client):
        handles = [client.ref(cls, to, timeout=60) for to in addresses]
        last = asyncio.ensure_future(handles[0].end(error))
        await asyncio.to_thread(gate.arrived)
        pings = [asyncio.ensure_future(handle.ping()) for handle in handles]
        with pytest.raises(otp.NoProcess):  # so the pings have passed the mailroom
            await asyncio.ensure_future(client.ref(cls, "nobody", timeout=60).ping())
        assert not last.done()
        gate.open()
        return await asyncio.gather(last, *pings, return_exceptions=True)

    results = in_asyncio(node, main)
    assert list(map(type, results)) == [otp.ServerDown, str, otp.NoProcess, otp.NoProcess]
    assert len(gate.another("ran").arrived()) == 1


@pytest.mark.long
@pytest.mark.parametrize("cls", [Leaver, AsyncLeaver])
@pytest.mark.parametrize(
    ("error", "kind"),
    [(SystemExit(), "normal"), (SystemExit(3), "crash"), (KeyboardInterrupt(), "crash")],
)
def test_on_stop_runs_after_any_exception(one, gate, cls, error, kind):
    gate.open()
    _, leaver = one(cls, gate=gate)
    stream = leaver.exits_when_closed()
    next(stream)
    with pytest.raises(otp.ServerDown) as caught:
        leaver.end(error)
    assert caught.value.reason.kind == kind
    assert len(gate.another(kind).arrived()) == 1


@pytest.mark.long
def test_on_stop_runs_although_background_tasks_exit(one, gate):
    gate.open()
    _, leaver = one(AsyncLeaver, gate=gate)
    leaver.exit_in_two_tasks.cast()
    assert gate.another("normal").arrived()


def without_wraps(hook):
    def wrapper(*args):
        return hook(*args)

    return wrapper


class Disguised(otp.Actor):
    def __init__(self, gate):
        self.gate = gate

    @without_wraps
    async def on_start(self):
        self.otp.send_after(0, "leave")

    @without_wraps
    async def on_message(self, message):
        raise otp.Stop

    @without_wraps
    async def on_stop(self, reason):
        self.gate.report()


@pytest.mark.long
def test_async_hooks_run_although_a_decorator_hides_them(start, gate):
    start(otp.ChildSpec("shop", Disguised, args={"gate": gate}, restart="temporary"))
    assert gate.arrived()
