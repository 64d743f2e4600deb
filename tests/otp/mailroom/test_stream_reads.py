"""The router cancels the waiting reads of a caller that has gone, and none of its other calls."""

from __future__ import annotations

import pytest

from otp.core.messages import KILLED, NEXT
from otp.core.protocol.frames import CALL, CAST, REPLY, SYSTEM
from otp.worker.methods import Stream
from otp.worker.streams import StreamStep
from tests.otp.mailroom.router_room import Room, taken

ACTOR = "<c.1@a>"
_, READ = StreamStep(NEXT, Stream(ACTOR, 700), "Chat.listen", print).dump("a")


def cancelled(at):
    return [(one.frm, one.ref) for one in taken(at) if (one.kind, one.codec) == (CAST, SYSTEM)]


@pytest.mark.parametrize("kind", ["client", "worker"])
@pytest.mark.parametrize("to", [ACTOR, "<c.1@b>"])
def test_an_exit_cancels_only_the_own_unanswered_reads(kind, to):
    room = Room()
    actor = room.worker(to) if to == ACTOR else room.peers["b"].up()
    reader = getattr(room, kind)("<c.2@a>")
    room.send(room.client(), CALL, to, body=READ)
    room.send(reader, CALL, to, ref=1, body=READ)
    room.send(reader, CALL, to, ref=2, body=READ)
    room.send(reader, CALL, to, ref=3)
    list(room.router.sweep())
    room.send(actor, REPLY, reader.process, ref=1)
    if kind == "client":
        room.close(reader, "")
    else:
        room.router.detach(reader.process, KILLED)
    assert cancelled(actor) == [(reader.process, 2)]


def test_a_lost_node_cancels_the_reads_of_its_processes():
    room = Room()
    actor = room.worker(ACTOR)
    room.send(room.client(), CALL, ACTOR, body=READ)
    room.send(room.accept_node(), CALL, ACTOR, frm="<c.2@b>", body=READ)
    list(room.router.sweep())
    assert cancelled(actor) == []
    room.node_lost("b", [])
    assert cancelled(actor) == [("<c.2@b>", 1)]


def test_a_read_that_is_routed_after_the_exit_is_cancelled_once():
    room = Room()
    actor = room.worker(ACTOR)
    reader = room.client()
    room.close(reader, "")
    room.send(reader, CALL, ACTOR, body=READ)
    for _ in range(2):
        list(room.router.sweep())
    assert cancelled(actor) == [(reader.process, 1)]
