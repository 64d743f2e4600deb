"""Who gets a lease for direct calls, and what the mailroom makes of slow ones."""

import msgspec
import pytest

from otp.core.codec import encode
from otp.core.messages import Reason
from otp.core.protocol.direct_calls import (
    MAILROOM,
    AskForLease,
    AwaitExit,
    CallIsSlow,
    Lease,
    SlowCallEnded,
)
from otp.core.protocol.frames import CALL, CAPACITY, CAST, REPLY, HoldMessages, Owners
from otp.core.protocol.singleton_addresses import SingletonAddresses
from tests.otp.mailroom.router_room import Room, failures, taken

PID = "<c.1@a>"


@pytest.fixture
def room():
    room = Room()
    room.actor, room.caller = room.worker(PID, "book"), room.client()
    room.caller.remote = False
    room.send(room.actor, CAPACITY, "", body=b"")
    return room


def ask(room):
    room.send(room.caller, CALL, MAILROOM, body=encode(AskForLease("book")))
    answer = taken(room.caller)[-1]
    return msgspec.msgpack.decode(answer.body, type=Lease | None) if answer.kind == REPLY else None


@pytest.mark.parametrize(
    ("who", "field", "value"),
    [
        ("caller", "remote", True),
        ("caller", "confined", True),
        ("caller", "member", "bank/0"),
        ("actor", "confined", True),
        ("actor", "member", "bank/0"),
        ("actor", "capacity", 0),
        ("actor", "capacity", None),
    ],
)
def test_a_lease_needs_a_running_actor_and_all_rights_on_both_sides(room, who, field, value):
    assert ask(room).pid == PID
    setattr(getattr(room, who), field, value)
    assert ask(room) is None


def test_an_actor_that_is_being_replaced_is_not_lent(room):
    room.router.held.hold(HoldMessages(PID, ("book",), "book", "root/book", "root/book"))
    assert ask(room) is None


def test_a_singleton_is_not_lent(room):
    room.router.set_owners(Owners(SingletonAddresses(paths=frozenset({"book"}))))
    assert ask(room) is None


@pytest.mark.parametrize("is_late", [False, True])
def test_a_caller_learns_why_its_actor_has_exited(room, is_late):
    reason = Reason("crash", "KeyError")
    ask(room)
    if is_late:
        room.router.detach(PID, reason)
    room.send(room.caller, CALL, MAILROOM, body=encode(AwaitExit(PID)))
    room.router.detach(PID, reason)
    assert [failure.reason for _, failure in failures(room.caller)] == [reason]


@pytest.mark.parametrize("has_left", [False, True])
def test_a_slow_call_is_open_until_it_ends_or_its_caller_leaves(room, has_left):
    room.send(room.caller, CAST, MAILROOM, body=encode(CallIsSlow(PID, 0.1, 5.0)))
    assert [caller for caller, _ in room.actor.pending_calls] == [room.caller.process]
    if has_left:
        room.router.connection_closed(room.caller)
    else:
        room.send(room.caller, CAST, MAILROOM, body=encode(SlowCallEnded(REPLY)))
    assert not room.actor.pending_calls
