"""Neither a heading nor a voter wins, and the headings of a quiz are not a ballot."""

from __future__ import annotations

import pytest

from ballot.files.dataset import counted
from ballot.files.load import load_election
from ballot.files.tables.questions import AmbiguousTable, told

PAIRS = ["North,South"] * 3 + ["North,West", "North,East", "South,West"]
WEIGHTED = "\nAnn,9,x,\nBen,31,,x\nCleo,25,x,\n"


def quiz(first="101: Two halls", second="102: A day", points="1"):
    return f"name,submitted,attempt,{first},{points},{second},{points},score\n" + "".join(
        f'P{"abcdef"[n]},2026-03-02 10:0{n}:00 UTC,1,"{pair}",0,{"Fri" if n % 3 else "Mon"},0,0\n'
        for n, pair in enumerate(PAIRS)
    )


@pytest.fixture
def load(tmp_path):
    def loaded(text, *read, method="plurality", **options):
        (tmp_path / "votes.csv").write_text(text)
        return load_election(tmp_path / "votes.csv", told=told(read), method=method, **options)

    return loaded


def answered(load, text, words, *read, method="plurality", **options):
    """Returns the result after the answer with these words. Fails if nothing is asked."""
    with pytest.raises(AmbiguousTable) as asked:
        load(text, *read, method=method, confirm_defaults=True, **options)
    (one,) = (each for each in asked.value.doubt.answers if words in each.text)
    return counted(load(text, *read, *one.read, method=one.method or method, **options))


@pytest.mark.parametrize(
    ("text", "method", "votes"),
    [
        ("Candidate,In the hall,By proxy\nAnn,1,2\nBen,2,3\n", "plurality", 8),
        ("Candidate,Saturday,Sunday\nAnn,0,1\nBen,7,19\n", "plurality", 27),
        ("Candidate,Hall\nAnn,1\nBen,2\n", "plurality", 3),
        ("Nominee,Party,Hall,Post\nAnn,Red,1,2\nBen,Blue,2,3\n", "star", 8),
        ("No.,Name of candidate,Hall,Post\n1,Ann,1,2\n2,Ben,2,3\n", "irv", 8),
        ("Kandidat;Saal;Brief\nAnn;1;2\nBen;2;3\nSumme;3;5\n", "irv", 8),
    ],
)
def test_a_list_of_candidates_is_not_ignored(load, text, method, votes):
    result = answered(load, text, "a line for each", method=method)
    assert (result.winners, result.ballots) == (("Ben",), votes)


def test_a_list_of_candidates_can_be_ignored_on_purpose(load):
    text = "Candidate,Ida,Jon\nAnn,1,2\nBen,1,2\nCy,2,1\n"
    for read in ("ignore=Candidate", "shape=grid"):
        assert counted(load(text, read, method="irv")).winners == ("Ida",)


@pytest.mark.parametrize(
    ("headings", "method", "winner"),
    [
        ("Name,Votes,Yes,No", "plurality", "Yes"),
        ("Name,Stimmen,Ja,Nein", "approval", "Ja"),
        ("Name,Votes,Smith,Jones", "irv", "Smith"),
    ],
)
def test_crosses_beside_weights_are_not_ignored(load, headings, method, winner):
    result = answered(load, headings + WEIGHTED, "weighted", method=method)
    assert (result.winners, result.ballots) == ((winner,), 65)


def test_weighted_ballots_get_a_note_unless_the_weights_are_told(load):
    data = load("Name,Votes,Smith,Jones" + WEIGHTED)
    assert counted(data).winners == ("Smith",)
    assert "weighted by 'Votes'" in data.notes[0]
    assert "--read shape=tally" in data.notes[0]
    assert not load("Name,Votes,Smith,Jones" + WEIGHTED, "count=Votes").notes


def test_flags_beside_totals_raise_no_question(load):
    assert counted(load("Name,Votes,Incumbent,Elected" + WEIGHTED)).winners == ("Ben",)


@pytest.mark.parametrize("read", ["question=two halls", "columns=4"])
@pytest.mark.parametrize("text", [quiz(), quiz("Two halls", "A day", "2.0")], ids=["ids", "plain"])
def test_points_among_the_headings_do_not_make_them_a_ballot(load, text, read):
    result = answered(load, text, "yes", read, seats=2)
    assert (result.winners, result.ballots) == (("North", "South"), 6)


def test_a_quiz_asks_for_its_question(load):
    result = answered(load, quiz(), "A day")
    assert (result.winners, result.ballots) == (("Fri",), 6)


@pytest.mark.parametrize("points", ["", "points", "1 pt"])
def test_attempts_do_not_win_whatever_stands_above_the_points(load, points):
    text = quiz(points=points)
    without_ids = quiz("Two halls", "A day", points).replace("score", "n correct")
    for one in (text, without_ids):
        result = answered(load, one, "A day")
        assert (result.winners, result.ballots) == (("Fri",), 6)


@pytest.mark.parametrize("read", ["question=day", "columns=6"])
@pytest.mark.parametrize("total", ["Total,,6,,0,,0,0", "Total,,,6,0,6,0,0", ",,,,,Total,0,0"])
def test_a_total_below_a_quiz_is_not_a_ballot(load, total, read):
    result = counted(load(f"{quiz()}{total}\n", read))
    assert (result.winners, result.ballots) == (("Fri",), 6)


@pytest.mark.parametrize("day", ["Total", ""])
def test_a_last_answer_with_a_date_is_a_ballot(load, day):
    text = f"{quiz()}Pg,2026-03-02 11:00:00 UTC,1,North,0,{day},0,0\n"
    assert counted(load(text, "question=day")).ballots == 7


def test_numbered_ranks_are_not_the_points_of_a_quiz(load):
    lines = "a,Ann,Ben,Cy\nb,Ben,Ann,Cy\nc,Cy,Ben,Ann\nd,Ann,Cy,Ben\ne,Ben,Cy,Ann\n"
    data = load(f"Name,1: First choice,2,3\n{lines}", method="irv")
    assert len(next(iter(dict(data.choices.items()))).marks) == 3


@pytest.mark.parametrize(
    "names", [("Smith,John", "Smith,Ann", "Lee,Bo"), ("Lee, Kim", "Kim, Ann", "Ray, Bo")]
)
def test_names_that_share_a_part_raise_no_question(load, names):
    text = "Vote\n" + "".join(f'"{name}"\n' * (3 - n) for n, name in enumerate(names))
    assert counted(load(text, seats=2)).winners == names[:2]


def test_a_comma_within_names_raises_no_question(load):
    text = "City\n" + '"Salem, OR"\n' * 3 + '"Bend, OR"\n' * 2 + '"Austin, TX"\n'
    assert counted(load(text, seats=2)).winners == ("Salem, OR", "Bend, OR")


def test_a_first_ballot_without_its_number_is_still_a_ballot(load):
    text = "lost,2026-03-01,Ann\n707,2026-03-02,Ben\n708,2026-03-02,Ben\n709,2026-03-03,Cy\n"
    assert counted(load(text)).ballots == 4


@pytest.mark.parametrize(
    ("text", "seats", "winners"),
    [
        ("Candidate,Smith,Jones\nAnn,1,0\nBen,1,0\nCleo,0,1\nDan,1,0\n", 1, ("Smith",)),
        ("Name,Votes,Yes,No\nAnn,9,x,\nBen,31,,x\nCleo,25,x,\n", 1, ("Ben",)),
        ("Vote\nAnn|Red\nAnn|Red\nAnn|Red\nBo|Blue\nBo|Blue\nCy|Red\n", 2, ("Ann|Red", "Bo|Blue")),
    ],
)
def test_programs_keep_a_reading_that_can_be_right_and_get_a_note(load, text, seats, winners):
    data = load(text, seats=seats)
    assert counted(data).winners == winners
    assert "This decides who wins" in " ".join(data.notes)
    with pytest.raises(AmbiguousTable):
        load(text, seats=seats, confirm_defaults=True)


@pytest.mark.parametrize(
    "text",
    [
        "Candidate,In the hall,By proxy\nAnn,1,2\nBen,2,3\n",
        "Candidate,Saturday,Sunday\nAnn,0,1\nBen,7,19\n",
        "Candidate,Hall\nAnn,1\nBen,2\n",
    ],
)
def test_programs_get_no_reading_that_cannot_be_right(load, text):
    with pytest.raises(AmbiguousTable):
        load(text)
