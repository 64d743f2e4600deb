from __future__ import annotations

import asyncio
import itertools
from collections.abc import Callable, Iterator
from typing import Any

import pytest

import otp
from ballot import client as module
from ballot.client import REQUESTS_BEFORE_LANE, RETRYABLE, CommandTimeout, Elections, new_id
from ballot.election.messages import COMMAND_ID_BYTES, Recorded, Refused, Retry
from ballot.outages import PROBES_MAX
from ballot.requests import (
    COMMANDS_MAX,
    CommandBatch,
    GetKnownRecords,
    GetLog,
    GetOutcome,
    LogPart,
    copy_address,
)
from otp.copies.copy_requests import Changes, CopyStatus, GetCopy
from tests.ballot.actors.memory_writer import request
from tests.ballot.samples import KEY, cast

DONE = Recorded(4, 0, 3)


class Mailrooms:
    """Stands in for the mailrooms of all nodes; answers by the script, then DONE for ever."""

    def __init__(self, *script: Any) -> None:
        self.script: Iterator[Any] = iter(script)
        self.calls: list[tuple[str, Any, Any, float]] = []
        self.called = asyncio.Event()
        self.closed: list[str] = []

    def client(self, path: str) -> Mailroom:
        return Mailroom(self, path)


class Mailroom:
    """One of them."""

    def __init__(self, all_: Mailrooms, path: str) -> None:
        self.all, self.path = all_, path

    async def call(self, to: Any, request: Any, *, timeout: float) -> Any:
        self.all.calls.append((self.path, to, request, timeout))
        self.all.called.set()
        answer = next(self.all.script, DONE)
        if isinstance(answer, Exception):
            raise answer
        return [answer] * len(request.commands) if isinstance(request, CommandBatch) else answer

    async def lane(self, to: str, *, timeout: float) -> Lane:
        return Lane(self.all, f"{self.path} {to}")

    def close(self) -> None:
        self.all.closed.append(self.path)


class Lane(Mailroom):
    """A lane to a writer."""

    async def call(self, request: Any, *, timeout: float) -> Any:
        return await super().call("", request, timeout=timeout)


class Clock:
    """Time that passes only while somebody sleeps."""

    def __init__(self) -> None:
        self.now = 100.0
        self.pauses: list[float] = []

    def monotonic(self) -> float:
        return self.now

    async def sleep(self, seconds: float) -> None:
        self.pauses.append(seconds)
        self.now += seconds
        await asyncio.get_running_loop().run_in_executor(None, int)  # others have their turn


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> Clock:
    clock = Clock()
    monkeypatch.setattr("ballot.client.time.monotonic", clock.monotonic)
    monkeypatch.setattr("ballot.client.asyncio.sleep", clock.sleep)
    return clock


Connect = Callable[..., tuple[Mailrooms, Elections]]


@pytest.fixture
def connect(monkeypatch: pytest.MonkeyPatch, clock: Clock) -> Connect:
    def made(*script: Any, nodes: int = 3) -> tuple[Mailrooms, Elections]:
        mailrooms = Mailrooms(*script)
        monkeypatch.setattr("ballot.client.otp.AsyncClient", mailrooms.client)
        return mailrooms, Elections([f"/run/{i}" for i in range(nodes)], token="secret")

    return made


def passing(kind: Any) -> Any:
    fields: dict[type, dict[str, Any]] = {
        otp.CallTimeout: {"seconds": 2.0},
        otp.NodeDown: {"node": "MI-A-1"},
        otp.Overloaded: {"limit": "20000 messages wait"},
        otp.ServerDown: {"reason": "killed"},
    }
    if kind is otp.NotRunning:
        return otp.NotRunning(where="/run/0/mailroom.sock", problem="no such file")
    return kind(what="call CastBallot", to="via:elections:lake/1", **fields.get(kind, {}))


def test_ids_are_new_and_as_long_as_they_must_be() -> None:
    ids = {new_id() for _ in range(100)}
    assert {len(id) for id in ids} == {COMMAND_ID_BYTES}
    assert len(ids) == 100


@pytest.mark.parametrize("answer", [DONE, Refused("not_open", "it is closed")])
def test_an_answer_is_final(connect: Connect, answer: Any) -> None:
    mailrooms, elections = connect(answer)
    assert asyncio.run(elections.command(cast("ann"))) == answer
    assert (len(mailrooms.calls), elections.retries) == (1, 0)


@pytest.mark.parametrize("trouble", [*RETRYABLE, Retry])
def test_what_passes_is_tried_again_with_the_same_command_at_another_node(
    connect: Connect, trouble: Any
) -> None:
    what = Retry("the writer ended") if trouble is Retry else passing(trouble)
    mailrooms, elections = connect(what, what)
    vote = cast("ann")
    assert asyncio.run(elections.command(vote)) == DONE
    assert [call[2] for call in mailrooms.calls] == [request(vote)] * 3
    assert len({call[0] for call in mailrooms.calls}) == 3
    assert {call[1] for call in mailrooms.calls} == {otp.Via("elections", KEY)}
    assert elections.retries == 2


def test_many_commands_go_to_the_writer_directly(connect: Connect) -> None:
    """Until it fails, or the writer has moved."""
    before = [DONE] * REQUESTS_BEFORE_LANE
    writer = CopyStatus("writer", "2", "serve", 1, 4, 4, "")
    mailrooms, elections = connect(*before, writer, DONE, DONE, passing(otp.ServerDown))

    async def work() -> None:
        for number in range(REQUESTS_BEFORE_LANE + 3):
            await elections.command(cast(f"v{number}"))

    asyncio.run(work())
    lookup, *after = mailrooms.calls[REQUESTS_BEFORE_LANE:]
    assert lookup[1:3] == (otp.Via("elections", KEY), GetCopy(KEY))
    lane = f"/run/2/mailroom.sock {copy_address(KEY, '2')}"
    assert [call[0] for call in after[:3]] == [lane] * 3
    assert after[3][1] == otp.Via("elections", KEY)  # the retry
    assert mailrooms.closed == [lane]


def test_what_does_not_pass_is_raised_at_once(connect: Connect) -> None:
    error = otp.Undecodable(what="call CastBallot", to="x", problem="not a command")
    mailrooms, elections = connect(error)
    with pytest.raises(otp.Undecodable):
        asyncio.run(elections.command(cast("ann")))
    assert len(mailrooms.calls) == 1


def test_commands_of_one_turn_leave_together(connect: Connect) -> None:
    mailrooms, elections = connect()
    votes = [cast(f"v{number}") for number in range(COMMANDS_MAX + 2)]

    async def all_at_once() -> list[Any]:
        return await asyncio.gather(*(elections.command(vote) for vote in votes))

    assert asyncio.run(all_at_once()) == [DONE] * len(votes)
    first, second = (call[2] for call in mailrooms.calls)
    assert first == request(*votes[:COMMANDS_MAX])
    assert second == request(*votes[COMMANDS_MAX:])


def test_large_commands_travel_alone(connect: Connect, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "REQUEST_BYTES_MAX", 10)
    mailrooms, elections = connect()

    async def both() -> None:
        await asyncio.gather(*(elections.command(cast(name)) for name in ("ann", "bob")))

    asyncio.run(both())
    assert len(mailrooms.calls) == 2


def test_time_is_bounded_and_the_last_trouble_is_told(connect: Connect, clock: Clock) -> None:
    mailrooms, elections = connect(*[Retry("the election stands still")] * 1000)
    with pytest.raises(CommandTimeout) as raised:
        asyncio.run(elections.command(cast("ann"), timeout=30.0))
    assert 130.0 <= clock.now <= 130.0 + module.PAUSE_SECONDS_MAX
    assert raised.value.key == KEY
    assert "the election stands still" in str(raised.value)
    assert "retry it with the same id" in str(raised.value)
    assert all(0 < call[3] <= module.ATTEMPT_SECONDS for call in mailrooms.calls)
    assert clock.pauses[:3] == [0.002, 0.004, 0.008]
    assert clock.pauses[10] == 0.1
    assert max(clock.pauses) == module.PAUSE_SECONDS_MAX  # it retries less often when it waits long


def test_a_timeout_does_not_hide_the_reason_of_an_earlier_attempt(connect: Connect) -> None:
    _, elections = connect(Retry("no quorum"), *[passing(otp.CallTimeout)] * 1000)
    with pytest.raises(CommandTimeout, match=r"no reply within 1 s \(no quorum\)"):
        asyncio.run(elections.command(cast("ann"), timeout=1.0))


def test_a_full_queue_is_told_by_its_reason(connect: Connect) -> None:
    """Such as "the record could not be created: .." of a full record store."""
    _, elections = connect(*[passing(otp.Overloaded)] * 1000)
    with pytest.raises(CommandTimeout) as caught:
        asyncio.run(elections.command(cast("ann"), timeout=1.0))
    assert caught.value.last == "20000 messages wait"


def test_the_last_attempt_has_only_the_time_that_is_left(connect: Connect) -> None:
    mailrooms, elections = connect()
    asyncio.run(elections.command(cast("ann"), timeout=0.5))
    assert mailrooms.calls[0][3] == 0.5


def test_a_read_goes_the_same_way(connect: Connect) -> None:
    refused = Refused("no_such_election", "there is none")
    mailrooms, elections = connect(Retry("later"), refused)
    assert asyncio.run(elections.outcome(KEY, count=True)) == refused
    assert [call[2] for call in mailrooms.calls] == [GetOutcome(KEY, True)] * 2


def test_one_copy_is_asked_by_its_own_address_and_not_again(connect: Connect) -> None:
    status = CopyStatus("follower", "CA-A-1", "voter", 1, 2, 2, "ab")
    no_sleeper = Changes(0, [], None)
    mailrooms, elections = connect(status, LogPart((), True), passing(otp.NoProcess), no_sleeper)
    assert asyncio.run(elections.copy(KEY, "CA-A-1")) == status
    assert asyncio.run(elections.log_part(KEY, "CA-A-1", 7)) == LogPart((), True)
    with pytest.raises(otp.NoProcess):
        asyncio.run(elections.copy(KEY, "CA-A-1"))
    assert [(call[1], call[2]) for call in mailrooms.calls] == [
        ("elections/lake~1/copy@CA-A-1", GetCopy(KEY)),
        ("elections/lake~1/copy@CA-A-1", GetLog(KEY, 7)),
        ("elections/lake~1/copy@CA-A-1", GetCopy(KEY)),
        ("manager@CA-A-1", GetKnownRecords()),
    ]


def test_the_end_of_the_block_closes_all_connections(connect: Connect) -> None:
    mailrooms, elections = connect()

    async def block() -> None:
        async with elections:
            await elections.command(cast("ann"))

    asyncio.run(block())
    assert {*mailrooms.closed} == {f"/run/{i}/mailroom.sock" for i in range(3)}


@pytest.mark.long
def test_few_requests_retry_in_an_outage_and_all_follow_the_first_answer(monkeypatch) -> None:
    monkeypatch.setattr(module, "OUTAGE_SECONDS", 0.0)
    count = 100
    mailrooms = Mailrooms()
    mailrooms.script = itertools.repeat(Retry("no quorum"))
    monkeypatch.setattr("ballot.client.otp.AsyncClient", mailrooms.client)
    elections = Elections(["/run/0"])

    async def next_callers(calls: int) -> set[int]:
        mailrooms.calls.clear()
        while len(mailrooms.calls) < calls:
            mailrooms.called.clear()
            await mailrooms.called.wait()
        return {int(call[2].code) for call in mailrooms.calls}

    async def main() -> None:
        tasks = [asyncio.create_task(elections.voter(KEY, str(n))) for n in range(count)]
        assert len(await next_callers(count)) == count
        first = await next_callers(4 * PROBES_MAX)
        assert len(first) == PROBES_MAX
        for number in first:
            tasks[number].cancel()
        assert len(await next_callers(4 * PROBES_MAX) - first) == PROBES_MAX
        with pytest.raises(CommandTimeout, match="no quorum"):
            await elections.voter(KEY, "impatient", timeout=0.2)
        answer = Refused("not_authorized", "unknown code")
        mailrooms.script = itertools.repeat(answer)
        answers = await asyncio.gather(*tasks, return_exceptions=True)
        assert answers.count(answer) == count - PROBES_MAX

    asyncio.run(asyncio.wait_for(main(), 30))


def test_attempts_get_longer_once_every_node_has_timed_out(connect: Connect) -> None:
    mailrooms, elections = connect(*[passing(otp.CallTimeout)] * 7, nodes=2)
    asyncio.run(elections.command(cast("ann")))
    assert [call[3] for call in mailrooms.calls] == [2, 2, 4, 4, 8, 8, 8, 8]


def test_a_timeout_is_called_slow(connect: Connect) -> None:
    _, elections = connect(*[passing(otp.CallTimeout)] * 1000)
    with pytest.raises(CommandTimeout, match="slow"):
        asyncio.run(elections.command(cast("ann"), timeout=1.0))


def test_a_request_that_outlives_the_client_leaves_no_connection(connect: Connect) -> None:
    mailrooms, elections = connect(passing(otp.Disconnected), Refused("not_open", "no"), nodes=1)

    async def run() -> None:
        async with elections:
            sibling = asyncio.create_task(elections.outcome(KEY))
        mailrooms.closed.clear()
        await sibling  # it connects again

    asyncio.run(run())
    assert mailrooms.closed == ["/run/0/mailroom.sock"]


def test_a_node_of_a_distant_version_is_skipped_unless_all_are(connect: Connect) -> None:
    refusal = otp.WrongVersion(node="0.8.0", ours="0.10.0", step="restart it")
    _, elections = connect(refusal, refusal, Refused("unknown", "no such election"))
    assert asyncio.run(elections.outcome(KEY)).text == "no such election"

    _, elections = connect(refusal, refusal, refusal)
    with pytest.raises(otp.WrongVersion):
        asyncio.run(elections.outcome(KEY))
