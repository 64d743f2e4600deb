"""The router marks where a message comes from, whatever the message itself claims."""

import pytest

from otp.core.codec import encode
from otp.core.protocol.frames import CALL, OTHER_USER, REMOTE, SAVED, Envelope
from tests.otp.mailroom.router_room import Room, taken


@pytest.mark.parametrize("claimed", [0, SAVED])
def test_a_sender_can_give_up_rights_but_not_claim_any(claimed):
    room = Room()
    server, guest = room.worker("<c.1@a>"), room.worker("<c.2@a>")
    guest.confined = True
    for source, flag in ((guest, OTHER_USER), (room.client(), REMOTE)):
        call = Envelope(CALL, "<c.1@a>", source.process, origin=claimed, member="bank/front")
        room.router.route(call, encode(call), source)
        assert [(one.origin, one.member) for one in taken(server)] == [(claimed | flag, "")]


@pytest.mark.parametrize("caller", ["<c.2@a>", "caller", "caller@a", "via:elections:7@b"])
def test_a_call_from_the_network_cannot_direct_its_reply_to_a_local_process(caller):
    room = Room()
    server = room.worker("<c.1@a>")
    room.worker("<c.2@a>", "caller")
    for source in (room.client(), room.accept_node()):
        room.send(source, CALL, "<c.1@a>", frm=caller, ref=1)
    assert taken(server) == []


def test_another_node_can_forward_a_call_back():
    room = Room()
    server, caller, peer = room.worker("<c.1@a>"), room.worker("<c.2@a>"), room.accept_node()
    room.others.find("b").up()
    room.send(caller, CALL, "manager@b", ref=1)
    room.send(peer, CALL, "<c.1@a>", frm="<c.2@a>", ref=1)
    assert [call.origin for call in taken(server)] == [REMOTE]
