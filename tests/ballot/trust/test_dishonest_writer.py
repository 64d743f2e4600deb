"""A dishonest writer gets no key, and changes no result without somebody noticing it."""

from __future__ import annotations

import pytest

pytest.importorskip("litestar")

from ballot.election.audit import Auditor
from ballot.web.audit import own_clock
from tests.ballot.trust import dishonest
from tests.ballot.trust.dishonest import HOLES, verdicts


def holes(seed, tries):
    return [(verdict, told) for verdict, told in verdicts(seed, tries) if verdict in HOLES]


def test_some_lies():
    assert holes(1, 15) == []


@pytest.mark.long
@pytest.mark.parametrize("seed", range(16))
@pytest.mark.sampled(4)
def test_many_lies(seed):
    assert holes(seed, 40) == []


@pytest.mark.long
@pytest.mark.very_long
def test_without_the_audit_lies_have_their_effect(monkeypatch):
    monkeypatch.setattr(Auditor, "problem", lambda audit, event: "")
    monkeypatch.setattr(dishonest, "LIES", ("change", "insert"))
    found = set()
    for seed in range(100):
        found |= {verdict for verdict, _ in holes(seed, 30)}
        if {"another result", "the writer has a key"} <= found:
            return
    pytest.fail(f"only {found}")


@pytest.mark.long
def test_only_the_own_clock_stops_lies_about_the_time(monkeypatch):
    monkeypatch.setattr(dishonest, "LIES", ("time",))
    assert not any(holes(seed, 5) for seed in range(4))
    monkeypatch.setattr(own_clock, "TOLERANCE_SECONDS", float("inf"))
    assert any(dishonest.EARLY in dict(holes(seed, 5)) for seed in range(4))
