"""What the mailroom remembers of jobs, and what it tells their shards."""

import pytest

from otp.core.codec import encode
from otp.core.protocol import jobs
from otp.core.protocol.direct_calls import MAILROOM
from otp.core.protocol.frames import CALL, REPLY, SAVED
from tests.otp.mailroom.router_room import Room, taken

SHARD = "batches/0"
REF = jobs.FIRST_REF


@pytest.fixture
def room():
    return Room()


@pytest.fixture
def shard(room):
    shard = room.worker("<1.1@a>")
    shard.member = SHARD
    return shard


def test_a_writer_that_returns_still_gets_the_answer_of_a_job(room, shard):
    worker = room.worker("<2.1@a>", "worker")
    room.hello(room.client(), "c", "127.0.0.1:2")
    nodes = {name: room.peers[name].up() for name in "bc"}
    room.send(shard, CALL, "worker", ref=REF, origin=SAVED)

    # The role moves from a to b, to c, and back to b, which is still waiting.
    for name, node in nodes.items():
        fields = {"frm": f"<1.1@{name}>", "ref": REF, "member": SHARD}
        room.send(node, CALL, f"{MAILROOM}@a", body=encode(jobs.AwaitRun()), **fields)
    room.send(worker, REPLY, shard.process, ref=REF, body=encode(7))

    for node in nodes.values():
        assert [answer.body for answer in taken(node) if answer.kind == REPLY] == [encode(7)]
