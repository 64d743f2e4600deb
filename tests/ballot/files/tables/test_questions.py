"""Readings that disagree lead to a question that a club's secretary can answer."""

from __future__ import annotations

import pytest

from ballot.election import messages as m
from ballot.files.dataset import counted
from ballot.files.load import load_election
from ballot.files.reading import FileError
from ballot.files.tables.questions import AmbiguousTable, told
from ballot.office.paper_table import read_table
from tests.ballot.files.tables.answers import expanded, outcomes

HEADLESS = "Kim,Ida,Jon / 2*Kim,Jon,Ida / 2*Ida,Jon,Kim"
FORM = "Timestamp,Vote [Ann],Vote [Ben],Vote [Cy]"


@pytest.fixture
def table(tmp_path):
    def written(text):
        (tmp_path / "votes.csv").write_text(expanded(text), encoding="utf-8")
        return tmp_path / "votes.csv"

    return written


def asked(file, method="irv", *read):
    with pytest.raises(AmbiguousTable) as caught:
        load_election(file, method=method, told=told(read))
    doubt = caught.value.doubt
    return doubt.question, {one.options(): one.text for one in doubt.answers}


def test_a_question_has_the_cause_and_each_reading_with_its_winner(table):
    assert asked(table(HEADLESS)) == (
        "The winner depends on where the ballots begin.",
        {
            "--read heading=1": "line 1 has headings (a lot decides between 'Ida' and 'Kim')",
            "--read heading=0": "line 1 is a ballot ('Kim' wins)",
        },
    )


def test_a_question_leaves_out_what_does_not_decide(table):
    text = "Ann,Ben,Shares / 1,2,20 / 2,1,4 / 2,1,5 / 2,1,3 / Counted by,,6"
    question, answers = asked(table(text))
    assert question == "The winner depends on what 'Shares' contains."
    assert [*answers] == ["--read ignore=Shares", "--read count=Shares"]


def test_an_answer_names_the_mistakes_that_it_leaves_out(table):
    text = "Ann,Ben,Cy / 7*1,, / 5*torn,, / 3*,1, / ,,1"
    _, answers = asked(table(text), "plurality")
    text = answers["--read candidate=Ann --read no-ballots=9,10,11,12,13"]
    assert text.endswith("without the mistakes in lines 9, 10, 11, 12, 13 ('Ann' wins)")


def test_a_note_says_that_readings_agree_only_on_the_winner(table):
    data = load_election(table(f"{HEADLESS} / 3*Kim"))
    assert counted(data).winners == ("Kim",)
    assert data.notes == (
        "Read in another way, the table has other ballots, but the same result: line 1 is a "
        "ballot (--read heading=0).",
    )
    assert not load_election(data.path, told=told(["heading=1"])).notes


@pytest.mark.parametrize("place", range(5))
@pytest.mark.parametrize("bad", ["one?,2,3", "2,l,3", "1,2,don't know"])
def test_one_bad_cell_in_a_form_is_named_without_a_question(table, place, bad):
    lines = ["1,2,3", "2,1,3", "1,3,2", "2,1,3"]
    lines.insert(place, bad)
    rows = (f"2027-01-08 10:0{n},{line}" for n, line in enumerate(lines))
    with pytest.raises(FileError, match="is not a vote") as caught:
        load_election(table(" / ".join([FORM, *rows])))
    assert caught.value.line == place + 2


@pytest.mark.parametrize("method", ["irv", "star", "approval"])
def test_two_questions_with_yes_and_no_can_be_counted_as_motions(table, method):
    _, answers = asked(table("Sell the van?,Build a shed? / 3*No,Yes / Yes,No"), method)
    van = answers["--method motion --read 'question=Sell the van?'"]
    shed = answers["--method motion --read 'question=Build a shed?'"]
    assert (van, shed) == (
        "the motion 'Sell the van?' ('No' wins)",
        "the motion 'Build a shed?' ('Yes' wins)",
    )


def test_a_yes_to_two_motions_is_no_agreement(table):
    question, _ = asked(table("Sell the van?,Build a shed? / 3*Yes,Yes / No,No"), "motion")
    assert question == "The winner depends on which question is counted."


@pytest.mark.parametrize(
    ("text", "method", "winner", "asks"),
    [
        ("Preference 1,Preference 2,Preference 3 / 6*N,I,T / I,T,N", "irv", "N", False),
        ("A,K,X / x,,x / 2*,x, / 2*x,x,", "approval", "K", False),
        ("Voter,Vote / Uma,1 / Vic,1 / Wes,2 / Xia,3 / Yan,1", "plurality", "1", False),
        ("Board / Ben,Ward / Ann,Ben / Cy,Ben / Ann,Ben", "approval", "Ben", None),
        (
            "Name,Votes,Town,Club / Dee,14,York,A / Fin,30,Hull,B / Ann,53,Rye,A",
            "plurality",
            "Ann",
            True,
        ),
        ("Club election / Ben,Cy / 3*Ann,Ben,Cy / Cy,Ann,Ben", "irv", "Ann", False),
        ("Vote / 3*Option M / Option A / 2*Option B / Option M", "plurality", "Option M", False),
    ],
    ids=["N", "X", "numbers", "heading word", "towns", "title", "letters"],
)
def test_a_table_that_looks_like_another_layout(table, text, method, winner, asks):
    results, has_asked = outcomes(table(text), method)
    assert asks in (has_asked, None)
    assert (winner,) in [result.winners for result in results]


RANKS = "1st choice,2nd choice / 2*Ann,Ben"
TIMES = "11/1/2026 9:57,Ann / 11/1/2026 9:58,Ben / 11/1/2026 9:58,Ann / 11/1/2026 9:59,Ben"


@pytest.mark.parametrize(
    ("text", "ballots"),
    [
        (f"Timestamp,Vote / {TIMES} / 11/1/2026 9:59,Ann", 5),
        (f"{RANKS} / Ben,Ann / Total,3", 3),
        (f"{RANKS} / Postal votes / Ann,Ben / Ben,Ann", 4),
        ("Candidate,1,2,3 / Ann,1,2,1 / Ben,2,1,2", 3),
        ('Name,"Rank them (1 = best, 2 = next)" / Kim,Ann;Ben / Lu,Ann;Ben / Mo,Ben;Ann', 3),
        (f'{RANKS} / Ben,Ann / "Jane Doe, Secretary",', 3),
        (f"{RANKS} / Ben,Ann / " + " / ".join(f"Ward {n} votes / Ann,Ben" for n in "ABCDEFGH"), 11),
        (f"{RANKS} / Ben,Ann / Total,3 / Checked by,J. Lake", 3),
        ("Board election, 3 May 2026 / 3 May 2026 / Paper,Ann,Ben / 1,1,2 / 2,2,1 / 3,1,2", 3),
        ("Votes,Ann,Ben / 7,Ann, / 4,Ben, / 3,Ann,Ben", 14),
        ("Votes,Rank 1,Rank 2 / 37,Ann, / 35,Ben, / 2,,", 74),
        ("Votes,1st choice,2nd choice / 3,Ben,Ann / 2,Ann,Ben / 5,Ann,Ben", 10),
    ],
)
def test_an_ordinary_table_needs_no_question(table, text, ballots):
    data = load_election(table(text))
    assert (counted(data).winners, data.count) == (("Ann",), ballots)
    assert {one.name for one in data.definition.contest.candidates} == {"Ann", "Ben"}


TYPOS = "2*Ann,Cy,Ben / 2*Ben,Cy,Ann / Cy,Ben,Ann"


@pytest.mark.parametrize(
    ("text", "method"),
    [
        (f"1st choice,2nd chioce,3rd choice / {TYPOS}", "irv"),
        (f"1st choice,Secnod choice,3rd choice / {TYPOS}", "irv"),
        ("Vote [Ann],Vtoe [Ben],Vote [Cy] / 2,1,3 / 3,1,2 / 1,2,3", "irv"),
        ("Ben,Ann,Cy / 1,2,3 / 2*Ben,Ann,Cy / 2*2,1,3", "irv"),
        ("1st choice,2nd choice,Remarks / 3*Ben,Ann, / 2*Ann,Ben, / 2*Ann,Ben,Spoilt", "irv"),
        ("Number,Vote / 101,Ben / 102,Ben / 340,Ann", "plurality"),
    ],
)
def test_a_slip_that_decides_is_asked_about(table, text, method):
    _, answers = asked(table(text), method)
    assert any(answer.endswith(("'Ben' wins)", "[Ben]' wins)")) for answer in answers.values())


def test_a_valid_last_ballot_that_equals_the_sums_is_asked_about(table):
    question, _ = asked(table("Ann,Ben,Cy / 1,, / 2*,1, / 3*,,1 / 1,2,3"))
    assert question == "The winner depends on whether line 8 has votes."


def test_a_bad_cell_in_the_last_line_is_named(table):
    with pytest.raises(FileError, match=r":4: .*'Yes please'"):
        load_election(table("Name,Ann,Ben / Al,x, / Bo,,x / Fi,Yes please,"), method="plurality")


@pytest.mark.parametrize(
    "text",
    ["Ann/Ben/Cy / 2*1/2/3 / 3/1/2", "Ann:Ben:Cy / 2*1:2:3 / 3:1:2", "Id,& / a,& / b,& / c,&"],
)
def test_figures_or_signs_are_not_elected_unasked(table, text):
    with pytest.raises(FileError):
        load_election(table(text))


def test_long_questions_that_differ_in_the_middle_are_shown_whole(table):
    titles = [f"How do you vote for our new {office} (1 is the first choice)" for office in "AB"]
    headings = ",".join(f"{title} [{name}]" for title in titles for name in (title[28], "Cy"))
    _, answers = asked(table(f"{headings} / 2*1,2,1,2"))
    assert [text.split("'")[1] for text in answers.values()] == titles


def test_the_poll_of_a_star_export_is_no_question(table):
    lines = (f"v{n},2020-06-26 20:29:2{n},9mm3519w,5,0,{n}" for n in range(3))
    file = table(" / ".join(["voterID,voteTime,pollID,Ann,Ben,Cy", *lines]))
    assert counted(load_election(file, method="star")).winners == ("Ann",)
    assert next(iter(asked(file)[1])) == "--method star --read scores"


def test_the_names_below_a_surveymonkey_question_are_no_ballot(table):
    lines = "2*101,591055551,Ann, / 102,591055552,Ann,Ben / 103,591055552,,Ben"
    file = table(f"Respondent ID,Collector ID,Committee, / ,,Ann,Ben / {lines}")
    data = load_election(file, method="approval")
    assert (counted(data).winners, data.count) == (("Ann",), 4)


def test_a_column_with_crosses_stays_beside_columns_with_names(table):
    text = "No.,Gil,Fay,Cy / 1,,,Cy / 2,,x, / 3,Gil,, / 4,,x, / 5,,x, / 6,,,Cy"
    assert counted(load_election(table(text), method="approval")).winners == ("Fay",)


def test_spoiled_papers_that_change_the_quota_are_asked_about(table):
    ballots = "3*Young,Day / 2*Day,Young / Day,Hal / 2*Day, / 3*Hal,Day / 3*Spoiled,"
    with pytest.raises(AmbiguousTable, match="whether 'Spoiled' is a candidate"):
        load_election(table(f"Choice #1,Choice #2 / {ballots}"), seats=2)


def test_a_line_can_have_crosses_and_names(table):
    text = "Dee,Cy,Remarks / x,Cy,see you / x,, / Dee,x,thanks / x,,sorry / x,Cy,late"
    results, _ = outcomes(table(text), "approval", ())
    assert ("Dee",) in [result.winners for result in results]


@pytest.mark.parametrize("ballots", ["Ann;Ben;Cy,No / T,Ann;Ben;Cy,No", "Ann;Ben,No / T,Ann;Cy,No"])
def test_the_checkboxes_of_google_forms_need_no_question(table, ballots):
    text = f"Timestamp,Tick all that you support,Any other comments? / T,{ballots}"
    data = load_election(table(text.replace("T,", "3/1/2026 9:00:00,")), method="approval")
    assert {one.name for one in data.definition.contest.candidates} == {"Ann", "Ben", "Cy"}


def test_columns_that_are_all_ignored_are_an_error(table):
    with pytest.raises(FileError, match="columns= lists only"):
        load_election(table(RANKS), told=told(["columns=1", "ignore=1"]))


def test_a_turned_table_of_places_can_be_named_in_either_order():
    assert told(["shape=places", "shape=turned"]) == told(["shape=turned", "shape=places"])


@pytest.mark.parametrize(
    ("text", "method", "cause"),
    [
        (f"{RANKS} / Ben,Ann / Cy,Ann / Anne,Benn", "irv", "Benn"),
        ("Ann,Benn / Ann,Ben / Ben,Ann / Cy,Ann", "irv", "Benn"),
        ("Anne / Ann / 2*Ben / Cy", "plurality", "Anne"),
        ("Ann,Ben,Cy / 1,2,3 / 2*2,1,3 / I,II,III", "irv", "'I'"),
        ("Ann,Ben,Cy,Remarks / 3*1,2,3, / 2*2,1,3,Spoilt", "irv", "spoilt"),
        ("Number,Ann,Ben,Cy / 1,1,2,3 / 2,2,1,3 / 4,3,2,1", "irv", "'Number'"),
    ],
)
def test_no_paper_ballot_is_dropped_or_added_silently(table, text, method, cause):
    candidates = tuple(m.Candidate(name, name) for name in ("Ann", "Ben", "Cy"))
    definition = m.Definition("Chair", m.Contest("chair", method, candidates, m.Rules()))
    with pytest.raises(ValueError, match=cause):
        read_table("paper.csv", table(text).read_bytes(), definition, m.CandidateChanges())


def test_a_spoilt_paper_in_a_grid_is_an_invalid_ballot(table):
    data = load_election(table("Ann,Ben / 2*1,2 / Spoilt, / 2,1"))
    assert data.choices[m.Choice("x", (("informal",),))] == 1
    assert (counted(data).winners, data.count) == (("Ann",), 4)


def test_paper_ballots_need_agreement_on_every_ballot(table):
    candidates = tuple(m.Candidate(name, name) for name in ("Ida", "Jon", "Kim"))
    definition = m.Definition("Chair", m.Contest("chair", "irv", candidates, m.Rules()))
    file = table(f"{HEADLESS} / 3*Kim")
    assert counted(load_election(file)).winners == ("Kim",)

    with pytest.raises(ValueError, match=r"where the ballots begin\. Edit the spreadsheet"):
        read_table("paper.csv", file.read_bytes(), definition, m.CandidateChanges())

    content = b"1st choice,2nd choice,3rd choice\n" + file.read_bytes()
    found = read_table("paper.csv", content, definition, m.CandidateChanges())
    assert sum(n for n, _ in found.ballots) == 8


def test_a_last_ranking_with_high_numbers_is_no_total(table):
    file = table("Ann,Ben,Cy,Dev,Eva,Finn / 2,,1,5,3, / ,1,,2,,1 / ,,1,,, / 3,2,1,5,,4")
    data = load_election(file, method="irv", told=told(["overvote=skip"]))
    assert data.count == 4
    assert not any("line 5" in note for note in data.notes)


def test_names_with_a_semicolon_are_an_overvote_unless_that_decides(table):
    lines = "1st choice,2nd choice / 2*Ann,Ben / Ben,Ann / Ann;Ben,Ben"
    with pytest.raises(AmbiguousTable):
        load_election(table(lines), method="irv")
    data = load_election(table(f"{lines} / 3*Ann,"), method="irv")
    assert [each.name for each in data.definition.contest.candidates] == ["Ann", "Ben"]
    data = load_election(table(f"{lines} / 3*Ann,"), method="irv", told=told(["split=no"]))
    assert "Ann;Ben" in [each.name for each in data.definition.contest.candidates]
