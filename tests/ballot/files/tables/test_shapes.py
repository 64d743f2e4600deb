"""A table is counted if it proves its shape. Otherwise a question leads to the right result."""

from __future__ import annotations

import re

import pytest

from ballot.files.dataset import counted
from ballot.files.load import load_election
from ballot.files.reading import FileError
from ballot.files.tables.questions import AmbiguousTable, told
from tests.ballot.files.tables.answers import expanded, outcomes

GRID = "Ann,Ben,Cleo / 4*1,2,3 / 3*3,1,2 / 2*3,2,1"
RANKING = "1st choice,2nd choice / 4*Ann,Ben / 3*Ben,Cleo / 2*Cleo,Ben"
CELL = "Your ranking / 4*Ann;Ben;Cleo; / 3*Ben;Cleo;Ann; / 2*Cleo;Ben;Ann;"
LONG = "voter,rank,candidate / a,1,Ann / a,2,Ben / b,1,Ben / b,2,Ann / c,1,Ben"
TALLY = "Candidate,Votes / Ann,23 / Ben,41 / Cleo,7"
TURNED = ",Uma,Vic,Wes,Xia,Yan / Ann,1,1,3,3,3 / Ben,2,2,1,1,2 / Cleo,3,3,2,2,1"
WORDS = "Ann,Ben,Cleo / 4*Gold,Silver,Bronze / 3*Bronze,Gold,Silver / 2*Bronze,Silver,Gold"
PLACES = "Polling station,Ann,Ben / North,41,22 / South,35,30 / East,17,60"

MARKS = "Ballot,Ann,Ben,Cleo / 1,1,1, / 2,1,, / 3,,1,1 / 4,,1,"
OFFICES = "Chair,Treasurer / 4*Ann,Ben / 2*Ben,Ann / Ann,Cleo"
WRITE_INS = "Rank 1,Rank 2 / 3*{0},Ben / 2*{0},Ann / 2*Ben,Ann / Ann,Ben"
NO_OPINION = "Ann,Ben,Cleo / 4*1,No opinion,2 / 3*2,1,3"
SUBMITTED = (
    "Response ID,Date submitted,Chair / 11,2026-03-14 18:10:00,Ann / 12,2026-03-14 18:20:00,Ann"
    " / 13,2026-03-14 18:30:00,Ben / 14,2026-03-14 18:40:00,Ann / 15,,Ben"
)
TWICE = (
    "Timestamp,Email Address,Chair / {0},a@example.org,Ben / {1},a@example.org,Ann"
    " / {0},b@example.org,Ben / {1},c@example.org,Ann"
)


@pytest.fixture
def table(tmp_path):
    """Writes a table, in which " / " ends a line, and "3*" repeats one."""

    def written(text):
        file = tmp_path / "votes.csv"
        file.write_text(expanded(text), encoding="utf-8")
        return file

    return written


def load(file, method, *read):
    return load_election(file, method=method, told=told(read))


def winner_and_ballots(result):
    return *result.winners, result.ballots


@pytest.mark.parametrize(
    ("text", "method", "shape", "winner", "ballots"),
    [
        (GRID, "irv", "grid", "Ben", 9),
        (MARKS, "approval", "grid", "Ben", 4),
        ("Ann,Ben,Cleo / 2*5,4,0 / 3*1,5,2", "star", "grid", "Ben", 5),
        ("Ann,Ben,Cleo / 2*Ann,Ben, / 2*Ann,, / 3*,Ben,Cleo", "approval", "grid", "Ben", 7),
        (RANKING, "irv", "ranking", "Ben", 9),
        (CELL, "irv", "cell", "Ben", 9),
        ("Chair / 3*Ann / 4*Ben", "plurality", "cell", "Ben", 7),
        (LONG, "irv", "long", "Ben", 3),
        (TALLY, "plurality", "tally", "Ben", 71),
        (TURNED, "irv", "turned", "Ben", 5),
    ],
)
def test_a_proved_shape_is_counted_as_if_it_were_stated(
    table, text, method, shape, winner, ballots
):
    for read in ([], [f"shape={shape}"]):
        assert winner_and_ballots(counted(load(table(text), method, *read))) == (winner, ballots)


@pytest.mark.parametrize(
    ("text", "method", "winner", "ballots"),
    [
        # The first line is a ballot, although it has few marks or could be a heading.
        ("Votes,Ann,Ben,Cleo / 150,,,1 / 60,1,2, / 50,2,1,", "irv", "Cleo", 260),
        ("Ben / Ann / Ben / Ann / Ben", "plurality", "Ben", 5),
        # Sums that add up.
        (f"{TALLY} / Total,71", "plurality", "Ben", 71),
        ("Candidate,Votes / Total,64 / Ann,23 / Ben,41", "plurality", "Ben", 64),
        (f"{MARKS} / Total,2,3,1", "approval", "Ben", 4),
        # The headings or the cells leave one layout.
        ("Film,Judge 1,Judge 2,Judge 3 / Emma,5,1,2 / Dune,4,5,4 / Up,3,0,3", "star", "Dune", 3),
        ("Name,Juror A,Juror B,Juror C / Emma,5,1,2 / Dune,4,5,4 / Heat,5,2,0", "star", "Dune", 3),
        ("Id,Chair / ,Response / 11,Ann / 17,Ben / 19,Ben", "plurality", "Ben", 3),
        ("Member,Candidate,Rank / 7,Ben,1 / 7,Ann,2 / 8,Ben,1 / 9,Ann,1", "irv", "Ben", 3),
        ("Ann,23 / Ben,41", "plurality", "Ben", 64),
        (f"{TALLY} / Spoilt papers,3", "plurality", "Ben", 74),
        # All agree.
        ("Name,Treasurer / Uma,Ben / Vic,Ben / Wes,Ben / Xia,Ben", "plurality", "Ben", 4),
        ("Name,Accept the accounts? / Uma,Yes / Vic,Yes / Wes,Yes", "motion", "Yes", 3),
        # The voters are the candidates.
        (
            "Name,1st choice,2nd choice / Ann,Ben,Cleo / Ben,Cleo,Ann / Cleo,Ben,Ann / Dan,Ben,Ann",
            "irv",
            "Ben",
            4,
        ),
        # Two names in one rank end the ballot.
        ("Rank 1,Rank 2 / 3*Ann,Ben / 2*Ben,Ann / 4*Ben|Cleo,Ann", "irv", "Ann", 9),
        # The doubt does not change who wins.
        ("Rank 1,Rank 2 / 4*Ben,Ann / 2*Ann,Ben / Write-in,Ben", "irv", "Ben", 7),
        ("Ann,Ben,Cleo / 4*2,1,No opinion / 3*1,2,3", "schulze", "Ben", 7),
        (SUBMITTED, "plurality", "Ann", 5),
    ],
)
def test_these_tables_need_no_question(table, text, method, winner, ballots):
    assert winner_and_ballots(counted(load(table(text), method))) == (winner, ballots)


@pytest.mark.parametrize(
    ("text", "method", "offer", "winner", "ballots"),
    [
        (PLACES, "plurality", "shape=places", "Ben", 205),
        (f"{PLACES} / Total,93,112", "plurality", "shape=places", "Ben", 205),
        (
            "Option,Uma,Vic,Wes,Xia / Museum,x,,, / Kayak,x,x,,x / Picnic,x,,x,",
            "approval",
            "shape=turned",
            "Kayak",
            4,
        ),
        (f"{TALLY} / Total,71 / Members,120", "plurality", "no-ballots=6", "Ben", 71),
        ("Candidate,Votes / Ann,20 / Cleo,10 / Ben,30", "plurality", "ballots=4", "Ben", 60),
        ("Votes,Ann,Ben / 21,Good,Good / 14,Good,Poor", "approval", "shape=words", "Ann", 35),
        (
            "Question 1,Question 2 / 4*Ann,Ben / 3*Ben,Cleo / 2*Cleo,Ben",
            "irv",
            "question=Question 2",
            "Ben",
            9,
        ),
        ("Ann,Ben,# / 1,2,14 / 2,1,530 / 1,,9", "irv", "count=#", "Ben", 553),
        (OFFICES, "irv", "question=Treasurer", "Ben", 7),
        (OFFICES, "plurality", "question=Chair", "Ann", 7),
        (WRITE_INS.format("Write-in"), "irv", "withdrawn=Write-in", "Ben", 8),
        (WRITE_INS.format("UWI"), "irv", "withdrawn=UWI", "Ben", 8),
        ("Ann,Ben / 2*2 points,1 point / 3*1 point,2 points", "irv", "highest-best", "Ben", 5),
        (NO_OPINION, "schulze", "unranked=left-out", "Ben", 7),
    ],
)
def test_a_question_leads_to_the_right_result(table, text, method, offer, winner, ballots):
    with pytest.raises(AmbiguousTable, match=re.escape(offer)):
        load(table(text), method)
    results, _ = outcomes(table(text), method, [offer])
    assert (winner, ballots) in map(winner_and_ballots, results)


@pytest.mark.long
@pytest.mark.parametrize(
    ("text", "method", "possible"),
    [
        (
            "No.,Title,Author,Uma,Vic,Wes,Mean / 1,Emma,Austen,5,1,3,3 / 2,Dune,Herbert,4,5,3,4"
            " / 3,Ulysses,Joyce,5,2,2,3",
            "star",
            {("Dune", 3)},
        ),
        ("Name,Fri,Sat / Uma,Yes,Maybe / Vic,No,Yes / Wes,No,Maybe", "approval", {("Sat", 3)}),
        (",Fri,Sat / Uma,OK,(OK) / Vic,OK,OK / Wes,,(OK)", "approval", {("Fri", 3), ("Sat", 3)}),
        (
            "Voter,Shares,Rank,Candidate / a,20,1,Ben / a,20,2,Ann / b,3,1,Ann / c,5,1,Ann",
            "irv",
            {("Ann", 3), ("Ben", 28)},
        ),
        ("Candidate,In person,Proxy / Ann,30,2 / Ben,20,15", "plurality", {("Ben", 67)}),
        ("Motion,For,Against / Raise the fee,41,18", "motion", {("Yes", 59)}),
        (PLACES, "star", {("Ann", 3), ("Ben", 205)}),
        ("Timestamp,Fee / 3*2026-03-14,20 / 4*2026-03-15,30", "plurality", {("30", 7)}),
        (NO_OPINION, "schulze", {("Ann", 7), ("Ben", 7)}),
        (f"{SUBMITTED} / 16,,Ben / 17,,Ben", "plurality", {("Ann", 4), ("Ben", 7)}),
        (
            "Office,Candidate,Votes / Chair,Ann,22 / Chair,Ben,19 / Clerk,Cleo,8 / Clerk,Dan,33",
            "plurality",
            {("Ann", 41), ("Dan", 41)},
        ),
    ],
)
def test_each_meaning_with_another_winner_is_offered(table, text, method, possible):
    results, has_asked = outcomes(table(text), method)
    assert has_asked
    assert possible <= set(map(winner_and_ballots, results))


def test_a_grid_with_words_always_gets_a_question(table):
    with pytest.raises(AmbiguousTable, match=r"shape=words|words=Gold"):
        load(table(WORDS), "irv")


@pytest.mark.parametrize(
    ("text", "method", "read", "winner", "ballots"),
    [
        (WORDS, "irv", ["shape=words", "words=Gold>Silver>Bronze"], "Ben", 9),
        (WORDS, "irv", ["shape=words", "words=Bronze>Silver>Gold"], "Ann", 9),
        (WORDS, "approval", ["shape=words", "words=Silver"], "Ben", 9),
        (
            "Voter,Option,Answer / Uma,Tea,no / Uma,Wine,yes / Vic,Tea,yes / Vic,Wine,yes",
            "approval",
            ["shape=long"],
            "Wine",
            2,
        ),
        (
            "Judge,Entry,Score / Uma,Ann,1 / Uma,Ben,5 / Vic,Ann,2 / Vic,Ben,4",
            "star",
            ["shape=long"],
            "Ben",
            2,
        ),
        ("Floor,Ann,Ben,Door / 3*1,2,1,4 / 2*3,1,2,4", "irv", ["columns=2-3"], "Ben", 5),
        (OFFICES, "plurality", ["columns=2-2"], "Ben", 7),
        (
            "Sell the van?,Buy a shed? / 3*No,Yes / Yes,No",
            "motion",
            ["question=shed"],
            "Yes",
            4,
        ),
    ],
)
def test_a_stated_meaning_is_counted(table, text, method, read, winner, ballots):
    assert winner_and_ballots(counted(load(table(text), method, *read))) == (winner, ballots)


@pytest.mark.parametrize(
    ("later", "earlier"),
    [
        ("2026-03-14 18:10", "2026-03-14 09:30"),
        ("3/14/2026 1:05:00 PM", "3/14/2026 11:05:00 AM"),
        ("3/14/2026 1:05:00 PM", "3/14/2026 12:05:00 PM"),
        ("13.02.2026 10:00", "28.01.2026 10:00"),
        ("2026-03-14", "2026-03-13"),
    ],
)
def test_the_last_answer_is_that_with_the_latest_time(table, later, earlier):
    for times, winner in ([later, earlier], "Ben"), ([earlier, later], "Ann"):
        data = load(table(TWICE.format(*times)), "plurality", "last")
        assert winner_and_ballots(counted(data)) == (winner, 3)


def test_times_with_an_unclear_order_get_a_question(table):
    file = table(TWICE.format("3/4/2026 10:00", "4/3/2026 10:00"))
    results, has_asked = outcomes(file, "plurality", ["last"])
    assert has_asked
    assert {("Ann", 3), ("Ben", 3)} <= set(map(winner_and_ballots, results))


@pytest.mark.parametrize(
    ("read", "named"),
    [
        ("question=Auditor", "Auditor"),
        ("ignore=Dora", "Dora"),
        ("candidate=Dora", "Dora"),
        ("count=Shares", "Shares"),
        ("columns=2-9", "columns="),
    ],
)
def test_a_question_or_column_that_does_not_exist_is_an_error(table, read, named):
    file = table(GRID)
    with pytest.raises(FileError) as caught:
        load(file, "irv", read)
    assert not isinstance(caught.value, AmbiguousTable)
    assert named in str(caught.value).replace(str(file), "")


@pytest.mark.parametrize("read", ["no-ballots=40", "split=+"])
def test_a_value_that_is_not_used_gets_a_warning(table, read):
    data = load(table(GRID), "irv", read)
    assert winner_and_ballots(counted(data)) == ("Ben", 9)
    assert any(read in note for note in data.notes)


def test_the_candidates_are_listed_because_a_column_of_yes_and_no_may_be_none(table):
    data = load(table("Ann,Ben,Driver / 2*Yes,No,No / No,Yes,Yes"), "approval")
    assert "'Ann', 'Ben', 'Driver'" in data.read


def test_a_faulty_line_is_named_and_does_not_turn_the_table_into_another_shape(table):
    with pytest.raises(FileError, match=r":6: .*'l'"):
        load(table("Ann,Ben,Cleo / 4*1,2,3 / 3,l,2 / 4*3,1,2"), "irv")


def test_a_word_that_no_cell_has_gets_a_warning(table):
    data = load(table(WORDS), "irv", "words=Gold>Silber")
    assert any("words=Silber" in note for note in data.notes)


def test_short_forms_of_a_name_stop_the_count_if_they_decide(table):
    with pytest.raises(FileError, match=r"'Zoe' \('Zoe Park'\?\), 'Zoe P\.'"):
        load(table("Chair / 3*Ann Ames / 2*Zoe Park / Zoe / Zoe P."), "plurality")


def test_marks_beside_numbered_lines_get_the_question_for_a_method(table):
    with pytest.raises(AmbiguousTable, match="--method approval"):
        load(table("No.,Ann,Ben / 1,x, / 2,x,x / 3,,x / 4,,x"), "irv")
