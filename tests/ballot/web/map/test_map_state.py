"""The lines below the map: what happened between two states."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Any

import pytest
from msgspec.structs import replace

from ballot.i18n.language import speaking
from ballot.web.map.drawing import render_map
from ballot.web.map.map_state import (
    LINES_MAX,
    MapLine,
    MapNode,
    MapState,
    Score,
    after,
    duration,
    score_after,
    score_text,
    what_happened,
    with_lines,
)
from tests.ballot.web.map.maps import state


def told(*states: MapState) -> list[str]:
    """The lines of states that follow each other."""
    found: list[str] = []
    old = states[0]
    for seen in states[1:]:
        new = after(old, seen)
        found += [line.text() for line in what_happened(old, new)]
        old = new
    return found


def test_a_killed_writer_is_replaced_and_returns() -> None:
    assert told(
        state(at=1_000),
        state(at=2_000, killed=["MI-A-1"], writer="", waiting=12),
        state(at=2_400, killed=["MI-A-1"], writer="", waiting=37),
        state(at=2_710, killed=["MI-A-1"], writer="MI-B-1", ballots=4_155),
        state(at=4_300, writer="MI-B-1", ballots=4_160),
    ) == [
        "MI-A-1 was killed; it was the writer",
        "MI-B-1 took over after 710 ms; no ballots lost, 37 sent again",
        "MI-A-1 is running again after 2.3 s, with 4,160 ballots",
    ]


def test_the_score_has_all_kills_lost_ballots_and_the_longest_pause() -> None:
    score, old = Score(), state()
    assert score_text(score) == "0 kills, 0 lost"
    for seen in (
        state(at=1_000, killed=["MI-A-1"], writer=""),
        state(at=1_314, killed=["MI-A-1"], writer="MI-B-1"),
        state(at=2_000, killed=["MI-A-1", "MI-B-1"], writer=""),
        state(at=2_100, writer="CA-A-1", ballots=4_116),
    ):
        new = after(old, seen)
        score, old = score_after(score, old, new), new
    assert score_text(score) == "2 kills, 2 lost, longest pause 314 ms"


def test_a_lost_ballot_is_not_hidden() -> None:
    lines = told(
        state(at=0),
        state(at=100, writer=""),
        state(at=200, writer="MI-B-1", ballots=4_116),
    )
    assert lines == ["MI-B-1 took over after 100 ms; 2 ballots lost"]


def test_a_take_over_between_two_looks_is_told_as_what_is_known() -> None:
    lines = told(state(), state(writer="MI-B-1"))
    assert lines == ["MI-B-1 has taken over from MI-A-1 as the writer"]


def test_a_writer_that_returns_before_anybody_takes_over() -> None:
    lines = told(state(at=0), state(at=10, writer=""), state(at=90))
    assert lines == ["MI-A-1 is writing again after 80 ms; no ballots lost"]


@pytest.mark.parametrize(
    ("change", "line"),
    [
        ({"killed": ["NY-B-1"]}, "NY-B-1 was killed; no copy was affected"),
        ({"killed": ["NY-A-1"]}, "NY-A-1 was killed; it had a copy"),
        ({"killed": ["NY-A-1", "NY-B-1"]}, "NY-A-1 and NY-B-1 were killed; NY-A-1 had a copy"),
        ({"away": ["TX-A-1"]}, "TX-A-1 is not responding; it had a copy"),
        ({"members": ("MI-A-1", "NY-B-1")}, "NY-B-1 gets a copy"),
        ({"status": "closed"}, "voting is closed"),
        ({"status": "opening"}, "voting is closed"),
        ({"ballots": 4_119}, None),
    ],
)
def test_other_changes(change: dict[str, Any], line: str | None) -> None:
    assert told(state(), state(**change)) == ([] if line is None else [line])


def test_the_same_state_says_nothing_again() -> None:
    killed = state(killed=["MI-A-1"], writer="")
    assert len(told(state(), killed, killed, killed)) == 1


def test_a_new_node_is_no_news() -> None:
    old = state()
    new = replace(old, nodes=(*old.nodes, MapNode("MI-C-1", "away")))
    assert told(old, new) == []


def test_only_the_last_lines_stay_and_keep_their_numbers() -> None:
    new: Iterable[MapLine] = [MapLine(0, "back", str) for _ in range(LINES_MAX + 2)]
    lines = with_lines((), new)
    assert [line.number for line in lines] == list(range(3, LINES_MAX + 3))
    assert [line.number for line in with_lines(lines, [MapLine(0, "back", str)])][-1] == 11


def test_durations() -> None:
    assert [duration(n) for n in (0, 999, 1_000, 12_345)] == ["0 ms", "999 ms", "1 s", "12.3 s"]


def test_the_heading_counts_only_what_three_shown_copies_have() -> None:
    pytest.importorskip("jinja2", reason="pages need Jinja2: pip install '.[web]'")
    seen = state(ballots=44)
    copies = [replace(node, ballots=43) for node in seen.nodes if node.name in seen.members]
    copies[0] = replace(copies[0], ballots=44)
    others = [node for node in seen.nodes if node.name not in seen.members]
    assert "43 ballots, each" in render_map(replace(seen, nodes=(*copies, *others)))


@pytest.mark.long
def test_the_map_is_in_the_language_of_the_reader() -> None:
    pytest.importorskip("litestar")
    from tests.ballot.web.voting.test_languages import MadeUp, outside

    lines: tuple[MapLine, ...] = ()
    old = state(at=0)
    for seen in (
        state(at=100, away=["MI-A-1"], writer=""),
        state(at=200, away=["MI-A-1"], writer="MI-B-1"),
        state(at=300, away=["NY-A-1", "NY-B-1"], writer="MI-A-1"),
        state(at=400, away=["TX-A-1"], status="closed", members=("MI-A-1", "TX-A-1", "NY-B-1")),
    ):
        new = after(old, seen)
        lines, old = (*lines, *what_happened(old, new)), new
    with speaking(MadeUp()):
        pages = [render_map(old, lines), render_map(replace(old, ballots=None))]
    for page in pages:
        texts = re.sub("<style>.*?</style>|<[^>]*>", "\n", page, flags=re.DOTALL).splitlines()
        left = {outside(text).strip() for text in texts}
        assert {text for text in left if re.search("[a-z]{2}", text)} == {"Choose a site"}
