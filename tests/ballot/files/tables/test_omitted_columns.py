"""Words in a column of votes never remove a winner in silence."""

from __future__ import annotations

import pytest

from ballot.files.dataset import counted
from ballot.files.load import load_election
from ballot.files.reading import FileError
from ballot.files.tables.questions import AmbiguousTable, told

NAMES = ("Ann", "Ben", "Cy")
EACH_MARK = pytest.mark.parametrize(
    ("method", "marks"),
    [
        ("plurality", "1,,"),
        ("plurality", "x,,"),
        ("approval", "1,0,0"),
        ("approval", "Yes,No,No"),
        ("irv", "1,2,3"),
        ("schulze", "1,2,3"),
        ("stv-scottish-wigm", "1,2,"),
        ("star", "5,1,0"),
    ],
)


def papers(word, marks="1,,", place=0, names=NAMES):
    """Returns a table with `word` on lines 9 to 13 of the column at `place`, which wins."""

    def row(text, shift):
        cells = text.split(",")
        return ",".join(cells[(j - place - shift) % 3] for j in range(3))

    rows = [row(marks, 0)] * 7 + [row(f"{word},,", 0)] * 5 + [row(marks, 1)] * 3 + [row(marks, 2)]
    return "".join(f"{n or 'Ballot'},{text}\n" for n, text in enumerate([",".join(names), *rows]))


@pytest.fixture
def load(tmp_path):
    def loaded(text, *read, method="plurality", **options):
        (tmp_path / "votes.csv").write_text(text, encoding="utf-8")
        return load_election(tmp_path / "votes.csv", method=method, told=told(read), **options)

    return loaded


@EACH_MARK
@pytest.mark.parametrize(("place", "word"), [(0, "spoilt"), (1, "Ungültig"), (2, "INVALID")])
def test_spoilt_papers_are_invalid_ballots(load, method, marks, place, word):
    data = load(papers(word, marks, place), method=method, confirm_columns=True)
    result = counted(data)
    assert (result.winners, result.ballots, result.informal) == ((NAMES[place],), 16, 5)


def test_spoilt_papers_do_not_carry_a_motion(load):
    text = papers("spoilt", "x,,", 1, ("Yes", "No", "Abstain"))
    result = counted(load(text, method="motion"))
    assert (result.tally["No"], result.informal) == (7, 5)


def test_remarks_below_yes_and_no_give_an_error_about_the_file(load):
    with pytest.raises(FileError):
        load("Yes,No\nx,\n" + "torn,\nx,\n,x\n" * 3, method="motion")


def test_the_first_and_last_papers_can_be_spoilt_unless_they_are_left_out(load):
    text = "Ann,Ben\nspoilt,spoilt\nx,\nx,\n,x\n,spoilt\n"
    assert counted(load(text)).informal == 2
    assert counted(load(text, "no-ballots=2,6")).ballots == 3


def test_a_subheading_below_a_spoilt_paper_is_no_ballot(load):
    result = counted(load("Ann,Ben\nspoilt,\nFirst box,\n1,\n1,\n,1\n"))
    assert (result.ballots, result.informal) == (4, 1)


def test_rejected_can_be_an_option(load):
    assert counted(load("Budget\nApproved\nRejected\nRejected\n")).winners == ("Rejected",)


def test_a_column_of_verdicts_does_not_become_a_candidate(load):
    text = "Ann,Ben,Verdict\n" + "1,,ok\n,,spoilt\n" * 2 + ",1,ok\n"
    assert counted(load(text)).tally == {"Ann": 2, "Ben": 1}


@EACH_MARK
@pytest.mark.parametrize("place", [0, 2])
def test_a_column_that_decides_is_a_note_or_a_question(load, method, marks, place):
    text, name = papers("torn", marks, place), NAMES[place]
    layout = ["shape=grid", *(["ranks"] if "2" in marks else [])]
    data = load(text, *layout, method=method, confirm_defaults=True)
    (note,) = data.notes
    assert "lines 9, 10, 11, 12, 13." in note and f"{name!r} would win" in note

    with pytest.raises(AmbiguousTable) as asked:
        load(text, *layout, method=method, confirm_columns=True)
    no, yes = (
        counted(load(text, *layout, *answer.read, method=method, confirm_columns=True))
        for answer in asked.value.doubt.answers
    )
    assert no.winners == counted(data).winners != yes.winners == (name,)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (papers("11"), "'Ann' would win"),
        (papers("spoilt").replace("spoilt", "torn", 1), "except on line 9."),
        (papers("torn").replace("Ann", "Ward"), "'Ward' would win"),
        (papers("").replace("Ann", ""), "'Column 2' would win"),
        (papers("torn") + "".join(f"{n},,1,\n" for n in range(17, 21)), "'Ann' and 'Ben' could"),
        ("Ann,Ben\n" + "1,\n1,\ntorn,torn\ntorn,torn\n1,\n,1\n" * 3, "'Ann' would win"),
    ],
    ids=["typing errors", "mixed words", "name with a meaning", "no heading", "tie", "all columns"],
)
def test_other_omitted_columns_get_a_note(load, text, expected):
    assert expected in load(text).notes[0]


def test_columns_that_decide_only_together_share_a_note(load):
    rows = "1,1,,\n,1,,1\n" * 2 + "torn,,,\n,,,torn\n" * 2 + ",1,,\n,,1,\n" * 3 + ",,1,\n"
    (note,) = load(f"Ann,Ben,Cy,Di\n{rows}", "heading=1", "shape=grid").notes
    assert "'Ann' and 'Di'" in note and "'Cy' would win" in note


def test_a_column_that_changes_nothing_gets_no_note(load):
    text = "Ann,Ben,Dues\n" + "1,,1\n1,,late\n1,,\n" * 2 + ",1,\n" * 5
    assert not load(text, method="approval", confirm_columns=True).notes


@pytest.mark.long
def test_words_outside_the_sample_of_a_large_table_are_found(load):
    text = "Ann,Ben,Cy\n" + "1,,\ntorn,,\n1,,\n,1,\ntorn,,\n1,,\n,,1\n" * 3_000
    (note,) = load(text).notes
    assert "5990 more" in note and "'Ann' would win" in note


@pytest.mark.parametrize("method", ["plurality", "approval", "star"])
def test_a_column_that_ticks_off_every_ballot_stays_out(load, method):
    data = load("Ann,Ben,Dues\n" + "1,,1\n,,rejected\n1,,1\n" * 4 + ",1,1\n", method=method)
    assert counted(data).winners == ("Ann",) and "'Dues'" in data.notes[0]


def test_a_counted_column_that_ticks_off_most_ballots_gets_a_note(load):
    text = "Ann,Ben,Dues\n" + "1,,1\n" * 6 + ",,rejected\n,1,\n"
    assert "--read ignore=Dues" in load(text).notes[0]
    assert not load(text, "candidate=Dues").notes


@pytest.mark.parametrize(
    "text",
    [
        "Votes,Ann,Ben,Cy\n30,x,,\n20,,x,\n5,,,x\n,Spoilt papers,,\n",
        "Count,Ann,Ben,Cy\n30,x,,\n20,,x,\n5,,,x\nTotal,30,20,5\n,Rejected,,\n",
        "Ann,Ben,Cy\n" + "x,,\n" * 30 + ",x,\n" * 20 + ",,x\n" * 5 + "Spoilt,,,3\n",
    ],
    ids=["no count", "below totals", "number beside"],
)
def test_a_footer_about_spoilt_papers_is_no_ballot(load, text):
    assert counted(load(text)).ballots == 55


def test_a_line_weighs_as_many_ballots_as_it_stands_for(load):
    text = "Count,Ann,Ben,Cy\n30,1,,\n2,torn,,\n20,,1,\n1,void,,\n5,,,1\n"
    assert "'Ann' would win" in load(text).notes[0]


@pytest.mark.parametrize(
    "text",
    [
        "Vote\n" + "Ann\nSpoiled\nAnn\n" * 3 + "Ben\nBen\n",
        "Candidate,Votes\nAnn,70\nBen,3\nSpoiled,4\n",
        "Ann,Ben,Spoiled\n" + "x,,\n,,x\nx,,\n" * 3 + ",x,\n",
    ],
    ids=["names", "totals", "own column"],
)
def test_spoiled_does_not_take_a_seat_in_silence(load, text):
    (note,) = load(text, seats=2, confirm_defaults=True).notes
    assert "--read withdrawn=Spoiled" in note
    assert counted(load(text, "withdrawn=Spoiled", seats=2)).winners == ("Ann", "Ben")
    assert not load(text).notes and not load(text, "as-written", seats=2).notes


def test_spoilt_lines_that_can_hide_the_layout_get_a_note(load):
    text = "Polling station,Ann,Ben\nHarbour,37,30\n" + ",,spoilt\n" * 3 + "Mill,33,26\n"
    assert any("half of the lines" in note for note in load(text).notes)


def test_a_spoilt_paper_does_not_hide_that_numbers_are_no_marks(load):
    with pytest.raises(AmbiguousTable, match="ranks or scores"):
        load("Ann,Ben,Cy\n" + "1,2,3\n1,3,2\n" * 3 + "spoilt,,\n1,2,3\n", method="approval")


def test_a_remark_that_calls_deciding_ballots_spoilt_gets_a_note(load):
    text = "Ann,Ben,Cy,Remarks\n1,,,\n1,,,\n,1,,\n,1,,spoilt\n,1,,Spoilt\n,,1,\n"
    data = load(text, confirm_defaults=True)
    assert counted(data).winners == ("Ben",)
    assert "--read no-ballots=5,6" in data.notes[0]

    assert counted(load(text, "no-ballots=5,6")).winners == ("Ann",)
    assert not load(text, "as-written").notes
    assert not load(text + ",1,,\n" * 3).notes  # Ben wins either way


def test_spoilt_lines_without_votes_get_no_note_of_their_own(load):
    (note,) = load(papers("spoilt").replace("spoilt", "torn", 1)).notes
    assert "'Ann' would win" in note


@pytest.mark.parametrize(
    ("method", "lines"),
    [
        ("star", "13: 5,4,1/9: 0,1,5/4: 5,0,2"),
        ("star", "13:5,4,1/9:0,1,5/4:5,0,2"),
        ("star", "13 x 5,4,1/9 x 0,1,5/4 x 5,0,2"),
        ("star", "0,5,1/9: 0,1,5/8: 0,1,4/0,5,2"),
        ("approval", "13: x,x,/9: ,,x/4: x,,x"),
    ],
)
def test_a_number_of_ballots_before_the_first_vote_is_a_note_or_a_question(load, method, lines):
    text = "Ann,Ben,Cy\n" + lines.replace("/", "\n")

    assert "'Ann' seems to have a number of ballots" in load(text, method=method).notes[0]
    with pytest.raises(AmbiguousTable, match="heading Votes") as asked:
        load(text, method=method, confirm_columns=True)
    (answer,) = asked.value.doubt.answers
    assert not load(text, *answer.read, method=method, confirm_columns=True).notes


@pytest.mark.parametrize(
    "lines",
    [
        "At,Ann,Ben/9:05,5,1/13:10,4,2/13:10:05,4,2",
        "Time,Ann,Ben/9:05,5,1/10:00,4,2/9:5,4,2",
        "Room,Ann,Ben/2x,5,1/3x,4,2/4x,4,2",
    ],
)
def test_a_time_or_a_room_is_no_number_of_ballots(load, lines):
    assert not load(lines.replace("/", "\n"), method="star").notes


@pytest.mark.parametrize(
    ("method", "lines"),
    [("star", "1,3,5/2,0,3/,,rejected/3,2,4"), ("approval", "1,,1/,1,1/,,rejected/1,,0/,1,1")],
)
def test_a_winning_column_with_varying_marks_and_verdicts_gets_a_note(load, method, lines):
    text = "Ann,Ben,Dues\n" + lines.replace("/", "\n")

    data = load(text, method=method, confirm_defaults=True)

    assert counted(data).winners == ("Dues",)
    assert data.notes[0].startswith("Is 'Dues' a candidate?")
    assert not load(text, "candidate=Dues", method=method).notes


def test_spoilt_in_the_first_column_casts_no_doubt_on_its_candidate(load):
    assert not load("Ann,Ben,Cy\n5,3,1\n3,0,2\nspoilt,,\n4,2,3\n", method="star").notes
