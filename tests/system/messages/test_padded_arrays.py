"""Only outsiders have a limit on the padding that turns their strings into an array."""

import numpy as np
import pytest

import otp
from otp.core import codec
from otp.core.protocol.frames import REMOTE, Envelope

WORDS = ["a" * 20_000, *[""] * 1_000]


class Count(otp.Request[int], frozen=True, tag="count"):
    words: list[str]


class Counter(otp.Actor):
    def count(self, words: np.ndarray) -> int:
        return len(words)


class DurableCounter(otp.Durable):
    def count(self, words: np.ndarray) -> int:
        return len(words)


def as_if_remote(kind, to, frm, ref, message, *_):
    return codec.encode(Envelope(kind, to, frm, ref, body=codec.encode(message), origin=REMOTE))


@pytest.mark.long
def test_the_limit_depends_on_the_sender(otp_start, tmp_path, monkeypatch):
    children = [
        otp.ChildSpec("actor", Counter),
        otp.ChildSpec("durable", DurableCounter, durable={"dir": str(tmp_path / "d"), "shards": 1}),
    ]
    node = otp_start(otp.Supervisor("root", children))
    for to in ("actor", "via:durable:key"):
        assert node.call(to, Count(WORDS), timeout=60) == len(WORDS)
        with monkeypatch.context() as patch:
            patch.setattr("otp.client.client.envelope", as_if_remote)
            with pytest.raises(otp.Undecodable, match="pads each string"):
                node.call(to, Count(WORDS), timeout=60)
