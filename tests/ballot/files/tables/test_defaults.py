"""A default that decides who wins is a question for people, and a note for programs."""

from __future__ import annotations

import pytest

from ballot.files.dataset import counted
from ballot.files.load import load_election
from ballot.files.tables.questions import AmbiguousTable, told

RANKS = "1st choice,2nd choice,3rd choice\n"
REPEATS = "Email,Captain\n" + "p@a.org,Ida\n" * 3 + "q@a.org,Jon\nr@a.org,Jon\n"
SHARED = "Ida,Jon,Kim,Lou\n" + "1,2,3,4\n" * 4 + "2,1,4,3\n" * 3 + "3,2,1,1\n" * 2
EQUAL = "Ida,Jon,Kim\n" + "1,2,3\n" * 3 + "2,1,3\n" * 4 + "1,2,1\n" * 2
EXTRA = RANKS + "Ida,Jon,Kim\n" * 2 + "Jon,Ida,Lou\n" * 2 + "Kim,Lou,\nLou,Kim,\n"
HEADLESS = "Kim,Ida,Jon\n" + "Kim,Jon,Ida\nIda,Jon,Kim\n" * 2


@pytest.fixture
def load(tmp_path):
    def loaded(text, *read, **options):
        (tmp_path / "votes.csv").write_text(text)
        return load_election(tmp_path / "votes.csv", told=told(read), **options)

    return loaded


@pytest.mark.parametrize(
    ("text", "options", "other", "winners"),
    [
        (REPEATS, {"method": "plurality"}, "last", {"Jon"}),
        (SHARED, {}, "overvote=skip", {"Jon"}),
        (EQUAL, {"method": "schulze"}, "overvote=skip", {"Jon"}),
        (EXTRA, {"method": "plurality", "seats": 2}, "overvote=not-counted", {"Kim", "Lou"}),
        (HEADLESS, {}, "heading=0", {"Kim"}),
        (HEADLESS + "Kim\nIda\n", {}, "heading=0", {"Kim"}),
        (
            RANKS + "Ida,Jon,\nJon,Ida,\n" * 2 + "Kim,Lou,\n",
            {"method": "approval", "seats": 4},
            "ballots=6",
            {"Ida", "Jon", "Kim", "Lou"},
        ),
    ],
    ids=["repeats", "shared", "equal", "extra", "headless", "some short", "signature"],
)
def test_a_default_that_decides_is_a_question_or_a_note(load, text, options, other, winners):
    for_programs = load(text, **options)
    assert f"(--read {other})" in for_programs.notes[-1]
    with pytest.raises(AmbiguousTable) as asked:
        load(text, confirm_defaults=True, **options)
    default, changed = (
        counted(load(text, *one.read, confirm_defaults=True, **options))
        for one in asked.value.doubt.answers
    )
    assert (default.rounds, default.tally) == (
        counted(for_programs).rounds,
        counted(for_programs).tally,
    )
    assert default.winners == counted(for_programs).winners
    assert {*changed.winners} == winners


@pytest.mark.parametrize(
    ("text", "method"),
    [
        (REPEATS + "s@a.org,Ida\nt@a.org,Ida\n", "plurality"),
        (REPEATS.replace("Email", "Zip code").replace("@a.org", "1"), "plurality"),
        (SHARED + "1,2,3,4\n" * 2, "irv"),
        (SHARED, "stv-scottish-wigm"),
        (HEADLESS + "Ida,Kim,Jon\n" * 2, "irv"),
        (RANKS + "Ida,Jon,Kim\nIda,Kim,Jon\nJon,,\n", "plurality"),
    ],
)
def test_no_question_without_a_fitting_reading_with_other_winners(load, text, method):
    assert counted(load(text, method=method, confirm_defaults=True)).winners == ("Ida",)


def test_repeats_in_an_ignored_column_raise_no_question(load):
    data = load(REPEATS, "ignore=Email", method="plurality", confirm_defaults=True)
    assert counted(data).winners == ("Ida",)


@pytest.mark.parametrize(("last", "ballots"), [("Kim,Lou", 5), ("Counted by,Lou", 4)])
def test_a_numbered_last_line_is_a_ballot_unless_it_says_otherwise(load, last, ballots):
    lines = "".join(f"{n},Ida,Jon\n" for n in range(1, 5))
    assert load(f"No.,1st choice,2nd choice\n{lines}5,{last}\n").count == ballots


SHORT = "Ann,Ben,Cleo\nAnn,Cleo,Ben\nBen,Ann,Cleo\nAnn,,\nBen,Cleo,\n"


@pytest.mark.parametrize("confirm_defaults", [False, True])
@pytest.mark.parametrize(
    ("text", "line", "other"),
    [
        (SHORT, 1, ["heading=0"]),
        ("Board,,\n" + SHORT, 2, ["heading=0", "no-ballots=1"]),
        ("Pia,Ann,Ben\nQuin,Ben,Ann\nRon,Ann,Ben\nSue,Ben,\nTom,Ann,\n", 1, ["heading=0"]),
    ],
    ids=["short ballots", "title", "voters"],
)
def test_a_first_ballot_that_decides_gets_a_note(load, text, line, other, confirm_defaults):
    data = load(text, confirm_defaults=confirm_defaults)

    [note] = data.notes
    assert note.startswith(f"Is line {line} a ballot")
    assert f"a ballot (--read {' --read '.join(other)})" in note
    assert f"line {line} has headings" in data.read

    with_line = load(text, *other, confirm_defaults=confirm_defaults)
    assert with_line.count == 5
    assert [*counted(with_line).winners] == ["Ann"]
    assert not load(text, f"heading={line}").notes


@pytest.mark.parametrize(
    ("text", "is_named"),
    [
        (SHORT + "Ann,,\n" * 3, True),
        (HEADLESS + "Ida,Kim,Jon\n" * 2, True),
        ("Zoe\nAnn\nBen\nAnn\n", True),
        ("Vote\nAnn\nBen\nAnn\n", False),
        ("Ann,Ben\n1,2\n1,2\n2,1\n", False),
    ],
)
def test_headings_that_could_be_a_ballot_are_named_even_if_the_same_win(load, text, is_named):
    data = load(text, confirm_defaults=True)

    assert ("line 1 has headings (--read heading=0" in data.read) == is_named
    assert not data.notes
