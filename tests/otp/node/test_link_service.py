"""Links and monitors as frames: what is posted, what a worker has heard, what comes again.

Ties with keys that a topology places: asked once, asked again, or wanted no more.
"""

from __future__ import annotations

import msgspec
import pytest

from otp.core.codec import decode_envelope, decode_exit, encode
from otp.core.messages import KILLED, NOCONNECTION, NOPROC, NORMAL, SHUTDOWN, Down, Exit, Reason
from otp.core.protocol.frames import (
    DEMONITOR,
    DOWN,
    EXIT,
    EXIT_SIGNAL,
    KILL_WITH_TARGET,
    LINK,
    MONITOR,
    MSGPACK,
    UNLINK,
    Control,
    Envelope,
    Locate,
    Post,
)
from otp.node import links
from otp.node.links import OWNER_EXITED, AddressTable, LinkService

W1, W2, FAR = "<c.1@a>", "<c.2@a>", "<c.1@b>"
decode_down = msgspec.msgpack.Decoder(Down).decode


class Node:
    """Two workers and what their node posts for them."""

    def __init__(self) -> None:
        self.posted: list[bytes] = []
        self.asked: list[Locate] = []
        self.overflowed: list[tuple[str, str]] = []
        self.deaf: set[str] = set()
        self.ended: list[tuple[str, Reason]] = []
        self.addresses = AddressTable("a")
        self.addresses.register(W1, ("one", "via:rooms:x"))
        self.addresses.register(W2, ("two",))
        self.service = LinkService(
            "a",
            self.addresses,
            send=self.send,
            overflowed=lambda process, text: self.overflowed.append((process, text)),
            traps=lambda process: process not in self.deaf,
            kill=lambda process, reason: self.ended.append((process, reason)),
        )
        self.service.add(W1)
        self.service.add(W2)

    def send(self, message: Control) -> None:
        if isinstance(message, Post):
            self.posted.append(message.envelope)
        else:
            assert isinstance(message, Locate)
            self.asked.append(message)

    def ask(self, kind: int, to: str, ref: int = 1, frm: str = W1, body: bytes = b"") -> None:
        self.service.from_worker(frm, Envelope(kind, to, frm, ref, 0, 0, MSGPACK, "", body))

    def hear(self, kind: int, to: str, ref: int = 1, body: bytes = b"") -> None:
        self.service.from_node(Envelope(kind, to, FAR, ref, 0, 0, MSGPACK, "", body))

    def out(self) -> list[tuple[int, str, Down | Exit | None]]:
        """What was posted since, as (kind, to, message)."""
        envelopes = [decode_envelope(frame) for frame in self.posted]
        self.posted.clear()
        return [(e.kind, e.to, message(e)) for e in envelopes]


def message(envelope: Envelope) -> Down | Exit | None:
    if not envelope.body:
        return None
    return (decode_down if envelope.kind == DOWN else decode_exit)(envelope.body)


@pytest.fixture
def node() -> Node:
    return Node()


def test_a_death_reaches_who_watches_and_who_is_linked(node: Node) -> None:
    node.ask(MONITOR, "two", ref=7)
    node.ask(LINK, W2, ref=8)
    assert node.out() == []
    node.service.exited(W2, KILLED)
    assert node.out() == [(DOWN, W1, Down(7, "two", KILLED)), (EXIT, W1, Exit(W2, KILLED))]


def test_who_wants_no_more_of_it_hears_nothing(node: Node) -> None:
    node.ask(MONITOR, "two", ref=7)
    node.ask(LINK, "two", ref=8)
    node.ask(DEMONITOR, "", ref=7)
    node.ask(UNLINK, "two")
    node.service.exited(W2, KILLED)
    assert node.out() == []


def test_nobody_there_is_told_at_once(node: Node) -> None:
    node.ask(MONITOR, "nobody", ref=7)
    assert node.out() == [(DOWN, W1, Down(7, "nobody", NOPROC))]


def test_ties_with_another_node_travel_as_frames_to_it(node: Node) -> None:
    node.ask(MONITOR, "there@b", ref=7)
    node.ask(LINK, FAR, ref=8)
    assert node.out() == [(MONITOR, "there@b", None), (LINK, FAR, None)]
    assert node.service.nodes() == ["b"]
    node.ask(DEMONITOR, "", ref=7)
    node.ask(UNLINK, FAR)
    assert node.out() == [(DEMONITOR, "node@b", None)] * 2
    assert node.service.nodes() == []


def test_a_lost_node_is_a_death_of_all_on_it(node: Node) -> None:
    node.ask(MONITOR, "there@b", ref=7)
    node.out()
    node.service.node_disconnected("b")
    assert node.out() == [(DOWN, W1, Down(7, "there@b", NOCONNECTION))]


def test_another_nodes_ties_with_ours(node: Node) -> None:
    node.hear(MONITOR, "one", ref=3)
    node.hear(LINK, W1, ref=4)
    node.hear(MONITOR, "nobody", ref=5)
    assert node.out() == [(DOWN, "node@b", Down(5, "nobody", NOPROC))]
    node.service.exited(W1, KILLED)
    assert node.out() == [
        (DOWN, "node@b", Down(3, "one", KILLED)),
        (EXIT, "node@b", Exit(W1, KILLED)),
    ]


def test_another_node_takes_back_or_ends_a_tie(node: Node) -> None:
    node.hear(MONITOR, "one", ref=3)
    node.hear(DEMONITOR, "node@a", ref=3)
    node.hear(LINK, W1, ref=4)
    node.hear(EXIT, "node@a", ref=4, body=encode(Exit(FAR, KILLED)))
    assert node.out() == [(EXIT, W1, Exit(FAR, KILLED))]
    node.service.exited(W1, KILLED)
    assert node.out() == []


@pytest.mark.parametrize("kind", [DOWN, EXIT])
def test_a_death_that_is_garbage_is_a_value_error(node: Node, kind: int) -> None:
    for body in (b"", b"\xc1", encode({"type": "otp.Down"}), encode(7)):
        with pytest.raises(ValueError):
            node.hear(kind, "node@a", body=body)


# ---------------------------------------------------------------- across the mailroom's deaths


def test_what_was_not_heard_comes_again_in_order_with_the_next_mailroom(node: Node) -> None:
    for ref, frm in enumerate((W1, W2, W1)):
        node.ask(MONITOR, "nobody", ref=ref, frm=frm)
    posted = list(node.posted)
    serials = [decode_envelope(frame).ref for frame in posted]
    assert serials == sorted(set(serials))
    assert node.service.unconfirmed() == posted
    node.service.confirmed(W1, serials[0])
    assert node.service.unconfirmed() == posted[1:]
    node.service.confirmed(W1, serials[2])
    assert node.service.unconfirmed() == posted[1:2]
    node.service.exited(W2, KILLED)
    assert node.service.unconfirmed() == []


def test_what_was_heard_twice_or_by_nobody_changes_nothing(node: Node) -> None:
    node.ask(MONITOR, "nobody")
    for _ in range(2):
        node.service.confirmed(W1, 10)
        node.service.confirmed("<c.9@a>", 10)
    assert node.service.unconfirmed() == []


def test_a_process_without_signals_is_sent_none(node: Node) -> None:
    node.addresses.register("<c.s1@a>", ("pool",))
    node.hear(LINK, "pool", ref=1)
    node.service.node_disconnected("b")
    assert node.out() == []


def test_a_worker_that_leaves_too_much_unread_is_reported(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(links, "SIGNALS_MAX", 2)
    for ref in range(2):
        node.ask(MONITOR, "nobody", ref=ref)
    assert node.overflowed == []
    node.ask(MONITOR, "nobody", ref=2)
    assert node.overflowed == [(W1, "it has more than 2 unread signals")]


# ---------------------------------------------------------------- exit signals, and those who end


def test_an_exit_signal_is_a_message_an_end_or_nothing(node: Node) -> None:
    node.ask(EXIT_SIGNAL, "two", body=encode(SHUTDOWN))
    assert node.out() == [(EXIT, W2, Exit(W1, SHUTDOWN))]
    node.ask(EXIT_SIGNAL, "two", body=encode(KILLED))
    assert (node.out(), node.ended) == ([], [(W2, KILLED)])
    node.ask(EXIT_SIGNAL, "nobody", body=encode(KILLED))
    assert node.out() == []
    node.ask(EXIT_SIGNAL, "far@b", body=encode(SHUTDOWN))
    (frame,) = node.posted
    sent = decode_envelope(frame)
    assert (sent.kind, sent.to, sent.frm, sent.body) == (
        EXIT_SIGNAL,
        "far@b",
        W1,
        encode(SHUTDOWN),
    )


def test_a_worker_speaks_only_for_itself(node: Node) -> None:
    forged = Envelope(EXIT_SIGNAL, "two", FAR, 1, body=encode(SHUTDOWN))
    node.service.from_worker(W1, forged)
    assert node.out() == [(EXIT, W2, Exit(W1, SHUTDOWN))]


def test_an_exit_signal_from_another_node(node: Node) -> None:
    for address in ("two@a", W2):
        node.hear(EXIT_SIGNAL, address, body=encode(SHUTDOWN))
        assert node.out() == [(EXIT, W2, Exit(FAR, SHUTDOWN))]
    with pytest.raises(ValueError):
        node.hear(EXIT_SIGNAL, W2, body=b"junk")


def test_who_reads_no_signals_is_ended_by_its_node(node: Node) -> None:
    node.deaf.add(W1)
    node.ask(LINK, W2)
    node.ask(EXIT_SIGNAL, "one", frm=W2, body=encode(NORMAL))
    assert node.ended == []
    node.out()
    node.service.exited(W2, KILLED)
    assert (node.out(), node.ended) == ([], [(W1, KILLED)])


def test_a_leash_ends_whoever_asked_for_it_and_nobody_else(node: Node) -> None:
    node.ask(MONITOR, W2, ref=7, body=KILL_WITH_TARGET)
    node.ask(MONITOR, W2, ref=8)
    node.service.exited(W2, KILLED)
    assert (node.out(), node.ended) == ([(DOWN, W1, Down(8, W2, KILLED))], [(W1, OWNER_EXITED)])
    node.ask(MONITOR, "nobody", ref=9, body=KILL_WITH_TARGET)
    assert node.ended[1:] == [(W1, OWNER_EXITED)], "nobody there: at once"
    node.service.exited(W1, KILLED)
    assert not node.service._exits_with


# ---------------------------------------------------------------- keys that a topology places


def test_only_a_key_that_is_not_ours_is_asked_for(node: Node) -> None:
    for ref, to in enumerate(("counter@b", W2, "via:rooms:x")):
        node.ask(MONITOR, to, ref)
    assert (node.out(), node.asked) == ([(MONITOR, "counter@b", None)], [])
    node.ask(LINK, "via:keys:1", 7)
    assert (node.out(), node.asked) == ([], [Locate(1, "via:keys:1")])
    for _ in range(2):
        node.service.located(1, "counter@b")
    assert node.out() == [(LINK, "counter@b", None)]


def test_a_key_that_is_nowhere_or_leads_to_a_key_is_nobody(node: Node) -> None:
    for number, address in enumerate(("", "via:keys:2"), 1):
        node.ask(MONITOR, "via:keys:1", number)
        node.service.located(number, address)
        assert node.out() == [(DOWN, W1, Down(number, "via:keys:1", NOPROC))]


def test_who_has_ended_or_wants_no_more_is_not_tied(node: Node) -> None:
    node.ask(MONITOR, "via:keys:1", ref=7)
    node.ask(MONITOR, "via:keys:1", ref=7, frm=W2)
    node.ask(DEMONITOR, W1, ref=7)
    node.service.exited(W2, KILLED)
    node.service.located(1, "nobody")
    node.service.located(2, "nobody")
    assert node.out() == []


def test_the_next_mailroom_is_asked_again(node: Node) -> None:
    node.ask(MONITOR, "via:keys:1")
    node.service.repeat_lookups()
    assert node.asked == [Locate(1, "via:keys:1")] * 2
