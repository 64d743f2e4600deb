"""The page of a result as text: what it says, its size, and hostile names."""

from __future__ import annotations

import re
import subprocess
import sys
from contextvars import copy_context
from typing import Any

import msgspec
import pytest

from ballot.election.counting.tally import CountInputs, count
from ballot.election.history import RECOVERED, RESTORED, Change
from ballot.election.messages import Paper
from ballot.installation import Installation, use_installation
from ballot.report.bars import BARS_MAX, bars
from ballot.report.history import history_lines
from ballot.report.html import TEMPLATES, PackageMissing, Site, environment
from ballot.report.names import candidate_names
from ballot.report.result_page import Link, ResultPage, SiteCount, render, sites_part
from ballot.report.rounds import continuing
from ballot.report.sentences import ballots_sentence
from ballot.report.tables import NOTHING, summary_table
from ballot.report.trial import KILLS_SHOWN_MAX, Kill, Trial, time_line
from tests.ballot.report import results
from tests.ballot.samples import chosen, definition

BYTES_MAX = 100_000

SITES = (
    SiteCount("Alderbay", "21:14", "7f3a 9c21"),
    SiteCount("Brackwater", "21:15", "0000 0000", differs="B has 2,980 votes in round 2"),
)


def page_of(name: str, status: str = "certified") -> ResultPage:
    definition, result = results.ELECTIONS[name]()
    precincts = {f"Ward {i}": dict.fromkeys(["a", "b", "c"], i) for i in range(1, 31)}
    return ResultPage(
        definition=definition,
        result=result,
        status=status,  # type: ignore[arg-type]
        sites=SITES,
        precincts=precincts if name == "runoff" else {},
        downloads=(Link("results.json", "results.json", "all figures"),),
    )


@pytest.fixture(autouse=True, scope="module")
def jinja() -> None:
    pytest.importorskip("jinja2", reason="pages need Jinja2: pip install '.[web]'")


@pytest.mark.long
@pytest.mark.parametrize("name", results.ELECTIONS)
def test_a_page_is_small_and_needs_no_other_file(name: str) -> None:
    html = render(page_of(name))
    assert len(html.encode()) <= BYTES_MAX
    assert not re.search(r"""\ssrc=|@import|url\(|<script|href=["']?(https?:|//)""", html)


@pytest.mark.parametrize(
    ("status", "heading"),
    [
        ("closed", "Not final: not yet certified</span> B has won the count"),
        ("certified", "Final result</span> B wins"),
        ("counted", "Counted from files, not an official result</span> B wins"),
    ],
)
def test_the_heading_says_whether_the_result_is_final(status: str, heading: str) -> None:
    assert f"{heading}</h1>" in render(page_of("runoff", status))


@pytest.mark.parametrize("questions", [1, 2])
def test_a_question_leads_to_the_other_ones_of_its_vote(questions: int) -> None:
    page = page_of("motion")
    paper = Paper("lake/agm", tuple(f"lake/agm-{n + 1}" for n in range(questions)), 0, b"", "AGM")
    of_vote = msgspec.structs.replace(page.definition, paper=paper)
    page = msgspec.structs.replace(page, definition=of_vote, site=Site("CA"))
    assert ('<a href="/elections/lake/agm" lang="" dir="auto">AGM</a>' in render(page)) == (
        questions > 1
    )
    in_a_file = msgspec.structs.replace(page, site=None)
    assert '<strong lang="" dir="auto">AGM</strong>' in render(in_a_file)


def test_hostile_names_are_text() -> None:
    html = render(page_of("hostile"))
    assert "&lt;script&gt;alert(1)&lt;/script&gt;" in html
    assert "x" * 256 in html
    assert "{{ 7 * 7 }}" in html
    assert "\u202e" not in html
    assert "evil [U+202E] 25 votes" in html


def test_a_count_that_differs_is_named_in_the_heading_and_in_its_mark() -> None:
    html = render(page_of("runoff"))
    assert "1 of 2 communities got this result" in html
    assert "✗ differs: B has 2,980 votes in round 2" in html


def test_a_community_that_still_counts_has_no_other_result() -> None:
    sites = SiteCount("CA", "21:14", "7f3a"), SiteCount("MI", missing="is still counting")
    html = render(msgspec.structs.replace(page_of("runoff"), sites=sites))
    assert "Counted by 1 of 2 communities so far, with the same result" in html


def test_many_precincts_are_left_to_the_downloads() -> None:
    definition, result = results.runoff()
    precincts = {f"Ward {i}": {"a": i} for i in range(5_000)}
    page = ResultPage(definition=definition, result=result, status="closed", precincts=precincts)
    assert "Ward 1" not in render(page)


def test_the_numbers_of_ballots_add_up() -> None:
    _, result = results.counted("a b c", {"a": 5, "b": 4, "c": 2, "": 3})
    result = msgspec.structs.replace(result, ballots=result.ballots + 8, informal=8)
    numbers = [int(n.replace(",", "")) for n in re.findall(r"[\d,]*\d", ballots_sentence(result))]
    assert numbers[0] == sum(numbers[1:]) + sum(result.rounds[-1].tally.values())


def test_stv_leads_with_the_first_choices_of_all_candidates() -> None:
    definition, result = results.council()
    chart = bars(definition, continuing(result), candidate_names(definition.contest))
    assert chart.title == "First choices"
    assert [(row.name, row.votes, row.elected) for row in chart.rows] == [
        ("A", "1,001", True),
        ("B", "320", True),
        ("C", "310", False),
        ("D", "121", False),
    ]


def test_an_stv_winner_with_few_first_choices_keeps_a_bar() -> None:
    losers = "bcdefghijklmnopqrstuvwxy"[: BARS_MAX + 2]
    ballots = {"a z": 200, "z": 1, **dict.fromkeys(losers, 2)}
    ids = " ".join(["a", "z", *losers])
    definition, result = results.counted(ids, ballots, "stv-scottish-wigm", seats=2)
    *_, last, rest = bars(definition, result, candidate_names(definition.contest)).rows
    assert (last.name, last.votes, last.elected) == ("Z", "1", True)
    assert (rest.name, rest.votes) == ("4 others combined", "8")


def test_the_turnout_of_stv_has_only_whole_ballots() -> None:
    ballots = {"a b": 6, "a": 1, "b": 2, "c": 3, "": 2}
    _, result = results.counted("a b c", ballots, "stv-scottish-wigm", seats=2)
    assert result.rounds[-1].exhausted % 1
    assert ballots_sentence(result, 20) == "Turnout: 14 of 20 (70.0%). Of these: 2 blank."


@pytest.mark.parametrize("closed", [0, 7_200_000])
@pytest.mark.parametrize("kind", ["election_closed", RECOVERED, RESTORED])
def test_the_zone_is_named_once_and_the_history_folded_unless_ballots_were_lost(
    kind: str, closed: int
) -> None:
    zone = "Europe/Berlin"
    changes = [Change(1, "", 0, "election_opened"), Change(2, "", 60_000, kind, backup_at=1)]
    page = page_of("motion")
    page = msgspec.structs.replace(
        page,
        definition=msgspec.structs.replace(page.definition, time_zone=zone),
        history=tuple(history_lines(changes, zone)),
        closed=closed,
    )
    html = render(page)
    assert html.count(zone) == 1
    (history,) = re.findall(r"<details.*</details>", html, re.DOTALL)
    assert "1970-01-01 01:01" in history
    assert (" open>" in history) == (kind != "election_closed")


@pytest.mark.parametrize("missing", [["jinja2"], ["jinja2", "markupsafe"]])
def test_without_the_extra_the_error_says_what_to_install(
    monkeypatch: pytest.MonkeyPatch, missing: list[str]
) -> None:
    environment.cache_clear()
    for name in missing:
        monkeypatch.setitem(sys.modules, name, None)
    with pytest.raises(PackageMissing, match="pip install jinja2"):
        render(page_of("runoff"))


@pytest.mark.long
def test_sentences_do_not_load_jinja2() -> None:
    code = "import sys, ballot.report.sentences; sys.exit('jinja2' in sys.modules)"
    assert subprocess.run([sys.executable, "-c", code], check=False).returncode == 0


@pytest.mark.parametrize("ids", ["abcdefghi", "abcdefghijklmnopqrst"], ids=len)
def test_each_of_many_candidates_has_a_colour_of_the_style_sheet(ids: str) -> None:
    ballots = {f"{id} {ids[0]}": 100 - 5 * i for i, id in enumerate(ids)}
    definition, result = results.counted(" ".join(ids), ballots)
    page = render(ResultPage(definition=definition, result=result, status="closed"))
    used = set(re.findall(r'<(?:path|rect) class="(c\w+)"', page))
    assert {"c0", "c7", "co"} <= used
    assert used <= set(re.findall(r"\.(c\w) { fill", TEMPLATES.inline(".css")["style"]))


def test_the_title_and_the_preview_in_a_chat_have_the_question_and_the_date() -> None:
    definition, result = results.motion()
    day = 1_801_418_400_000  # 31 January 2027, 18:00 UTC
    html = render(ResultPage(definition=definition, result=result, status="certified", closed=day))
    answer = "Shall we buy the boathouse? The motion is carried"
    assert f"<title>{answer}</title>" in html
    assert f'<meta property="og:title" content="{answer}">' in html
    described = re.search(r'property="og:description" content="(.*?)"', html)
    assert described
    assert described[1].startswith("Final result, Sunday, 31 January 2027. 214 voted yes")
    assert ">Shall we buy the boathouse?</p>" in html
    assert "Voting closed: Sunday, 31 January 2027, 18:00 (UTC)." in html


@pytest.mark.long
def test_many_candidates_have_one_table_with_their_first_and_last_votes() -> None:
    definition, result = results.many()
    table = summary_table(continuing(result), candidate_names(definition.contest))
    assert table.heads == ("Candidate", "First choices", "Final votes", "Round")
    rows = {row.name: [cell.text for cell in row.cells] for row in table.rows}
    assert len(rows) == 36
    assert rows["Candidate Number0"] == ["6,376", "25,888", "35 ✓"]
    assert rows["Candidate Number1"] == ["5,542", "24,701", NOTHING.text]
    assert rows["Candidate Number35"] == ["53", "53", "1 out"]
    html = render(page_of("many"))
    assert html.index("All 36 candidates") < html.index("Votes in rounds 1 to")
    assert "First choices</th>" not in render(page_of("runoff"))  # all its rounds fit in a table


def test_all_votes_stand_on_the_page_though_only_twelve_candidates_have_a_bar() -> None:
    given = definition("approval", " ".join("abcdefghijklmnop"))
    ballots = {chosen("a", id): n for n, id in enumerate("abcdefghijklmnop", start=70)}
    page = render(
        ResultPage(
            definition=given, result=count(given, ballots, CountInputs(lot="x")), status="closed"
        )
    )
    assert "4 others combined" in page and "All candidates</h2>" in page
    assert all(f"<td>{n}</td>" in page for n in range(70, 85))


def trial(**given: Any) -> Trial:
    kill = Kill("Writer process", "MI-A-1", 1.0, "back in 12 ms", 0.012)
    node = Kill("Whole node", "MI-A-1", 4.0, "did not recover")
    fields = {"kills": (kill, node), "ballots": 6_400, "lost": 0, "seconds": 4.0, "ok": True}
    return Trial(**fields | given)


def test_the_page_of_a_demo_begins_with_its_kills_on_a_time_line() -> None:
    definition, result = results.runoff()
    page = ResultPage(definition=definition, result=result, status="closed", trial=trial())
    html = render(page)
    assert "<title>2 kills, 6,400 ballots, 0 lost</title>" in html
    assert "Demo</span> 2 kills, 6,400 ballots, 0 lost</h1>" in html
    assert html.index("back in 12 ms") < html.index("did not recover") < html.index("B has won")
    assert "Not final" not in html
    assert [(mark.x, mark.width) for mark in time_line(trial())] == [
        ("25.0", "0.8"),
        ("99.2", "0.8"),
    ]


def test_a_demo_with_a_fault_says_so_and_one_without_kills_has_no_time_line() -> None:
    definition, result = results.runoff()
    failed = trial(kills=(), lost=3, ok=False)
    page = ResultPage(definition=definition, result=result, status="closed", trial=failed)
    html = render(page)
    assert "Demo: a check failed</span> 6,400 ballots, 3 lost</h1>" in html
    assert "Killed while people were voting" not in html
    assert len(time_line(trial(kills=trial().kills * 100))) == KILLS_SHOWN_MAX


def test_counts_on_one_computer_are_not_called_independent() -> None:
    def part(**kind: bool) -> str:
        use_installation(Installation(**kind))
        return sites_part(SITES[:1], "From a copy.", "lake/boat")

    inside = copy_context().run
    assert "Counted independently by 1 community" in inside(part)
    cluster, alone = inside(part, one_computer=True), inside(part, one_computer=True, alone=True)
    for text in (cluster, alone):
        assert "Counted on one computer" in text and "independently" not in text
    assert "Alderbay" in cluster and "Alderbay" not in alone and "/map" not in alone
    assert "trusting its administrator" in alone and "administrator" not in cluster


@pytest.mark.parametrize(("paragraphs", "is_folded"), [(1, False), (40, True)])
def test_long_wording_is_folded(paragraphs: int, is_folded: bool) -> None:
    page = page_of("runoff")
    worded = msgspec.structs.replace(page.definition, about="We meet twice.\n\n" * paragraphs)
    html = render(msgspec.structs.replace(page, definition=worded))
    section = html.partition('<h2 id="wording">')[2].partition("</section>")[0]
    assert (section.count("We meet twice."), "<details>" in section) == (paragraphs, is_folded)
