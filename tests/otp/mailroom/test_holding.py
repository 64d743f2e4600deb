"""The queue of messages whose receiver is being replaced."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from otp.core.codec import decode_envelope, encode_frame
from otp.core.large import LARGE_QUEUE_BYTES_MAX, LargeFrame
from otp.core.protocol.frames import CALL, CAST, Envelope
from otp.mailroom import holding
from otp.mailroom.holding import HeldMessages


def add(held, kind, ref, ttl=0, now=0.0):
    envelope = Envelope(kind, "to", "<1@a>", ref, ttl)
    return held.add(envelope, encode_frame(envelope), now)


def test_messages_keep_their_order_and_calls_the_rest_of_their_time():
    held = HeldMessages()
    for message in ((CAST, 0), (CALL, 1, 5000), (CALL, 2, 1000), (CALL, 3), (CAST, 0), (CALL, 4)):
        add(held, *message)
    assert held.cancel(("<1@a>", 3))
    assert not held.cancel(("<2@a>", 4))
    sent = [decode_envelope(one.frame) for one in held.release(2.0)]
    assert [(one.ref, one.ttl) for one in sent] == [(0, 0), (1, 3000), (0, 0), (4, 0)]
    assert not held


@pytest.mark.parametrize("limit", ["CALLS_MAX", "QUEUE_BYTES_MAX"])
def test_a_full_queue_has_room_again_after_a_timeout_or_a_release(monkeypatch, limit):
    monkeypatch.setattr(holding, limit, 1)
    held = HeldMessages()
    assert add(held, CALL, 1, 1000) is None
    assert add(held, CALL, 2).kind == "overloaded"
    assert add(held, CALL, 3, now=1.0) is None
    held.release(1.0)
    assert add(held, CALL, 4, now=1.0) is None


def test_large_messages_have_a_limit_of_their_own():
    held = HeldMessages()
    file = SimpleNamespace(size=LARGE_QUEUE_BYTES_MAX, is_large=True, shared=())
    large = Envelope(CAST, "", ""), LargeFrame(b"", file)
    assert held.add(*large, 0.0) is None
    assert held.add(*large, 0.0).kind == "overloaded"
    assert add(held, CAST, 0) is None
