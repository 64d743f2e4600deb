"""The process that counts reads a copy that may be behind."""

from __future__ import annotations

import msgspec
import pytest

from ballot.actors.counting import Counting
from ballot.election.messages import EnvelopesOpened, Retry
from ballot.requests import GetOutcome, LogPart, Outcome
from otp.replication.messages import START, batch, entry_after
from tests.ballot.samples import KEY
from tests.ballot.secret import CODES, Vote


class FromCopy(Counting):
    """Reads the first entries of a log, as a follower has them that is behind."""

    node = "MI-A-1"

    def __init__(self, events):
        super().__init__()
        self.entries, self.visible = [], len(events)
        for event in events:
            last = self.entries[-1].id if self.entries else START
            self.entries.append(entry_after(last, 1, batch([msgspec.msgpack.encode(event)])))

    def call(self, address, request):
        return LogPart(tuple(self.entries[request.after : self.visible]), end=True)


def test_a_secret_vote_is_counted_only_with_all_ballots():
    vote = Vote().open()
    for code in CODES:
        vote.cast(code, [1, 0, 0])
    vote.close().open_envelopes()
    assert isinstance(vote.log[-1], EnvelopesOpened)
    counting, request = FromCopy(vote.log), GetOutcome(KEY, count=True)
    for missing in (2, 1):
        counting.visible = len(vote.log) - missing
        assert isinstance(counting.handle_call(request, None), Retry)
    counting.visible = len(vote.log)
    outcome = counting.handle_call(request, None)
    assert isinstance(outcome, Outcome)
    assert outcome.result.rounds[0].tally["a"] == len(CODES)


@pytest.mark.parametrize("step", ["tally.count", "evolve"])
def test_a_count_that_raises_is_refused_and_leaves_nothing_behind(step, monkeypatch, capsys):
    vote = Vote().open()
    for code in CODES:
        vote.cast(code, [1, 0, 0])
    vote.close().open_envelopes()
    counting = FromCopy(vote.log)
    request = GetOutcome(KEY, count=True)
    with monkeypatch.context() as patched:
        patched.setattr(f"ballot.actors.counting.{step}", lambda *_: 1 / 0)
        assert counting.handle_call(request, None).reason == "failed"
    assert "ZeroDivisionError" in capsys.readouterr().err
    assert counting.handle_call(request, None).result.rounds[0].tally["a"] == len(CODES)
