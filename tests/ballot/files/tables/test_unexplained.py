"""A file that was hardly understood gets a question, and one with many abstentions does not."""

from __future__ import annotations

from itertools import permutations

import pytest

from ballot.files.dataset import counted
from ballot.files.load import load_election
from ballot.files.tables.questions import AmbiguousTable, told

PARTIES = ["Ida EK, Left", "Jon LI, Left", "Kim WU, Right", "Lou ORR, Centre"]
NUMBERS = [f"{n} {' '.join(one)}" for n, one in enumerate(permutations("1234"), 3)]
LETTERS = [" ".join(one) for one in permutations("ABCD")]
BUDGET = [
    *("META", "key;value", "description;Parks", "country;Poland", "budget;900"),
    *("vote_type;approval", "PROJECTS", "project_id;cost;name", "1;500;Pond", "2;300;Path"),
    *("3;200;Bench", "VOTES", "voter_id;vote", "1;1,2", "2;1", "3;2,3", "4;3,1", "5;1", "6;2,1"),
]
UNKNOWN = {
    "numbers": ["East Ward", "2 4 24 348", *PARTIES, *NUMBERS],
    "headings": ["Name,List", *PARTIES, *NUMBERS],
    "padded": ["East Ward,", *PARTIES, *(f"{line}," for line in NUMBERS)],
    "letters": ["East Ward", *PARTIES, *LETTERS],
    "names last": ["East Ward", *NUMBERS, *PARTIES],
    "one column": ["East Ward", "Ida", "Jon", "Kim", "Lou", *NUMBERS, *NUMBERS[:9]],
    "commas": ["East Ward", *PARTIES, *(line.replace(" ", ",") for line in NUMBERS)],
    "counts": ["East Ward", *PARTIES, *(f"7 x {line.replace(' ', '>')}" for line in LETTERS)],
    "prose": ["Minutes", *PARTIES, *(f"Item {line} was discussed" for line in LETTERS)],
    "no names": ["Ballot", *NUMBERS, *NUMBERS[:9]],
    "few rankings": ["Ballot", *["1 2 3", "2 1 3", "3 2 1", "1 2 3"] * 2],
    "few scores": ["East Ward", "Ida", "Jon", "Kim", *["5 5 0", "0 3 3", "5 5 0"] * 3],
    "sections": BUDGET,
}


@pytest.mark.parametrize("kind", UNKNOWN)
def test_people_are_asked_about_an_unknown_layout_and_programs_get_a_note(tmp_path, kind):
    file = tmp_path / "ward.txt"
    file.write_text("\n".join(UNKNOWN[kind]) + "\n")
    with pytest.raises(AmbiguousTable, match="do not fit") as asked:
        load_election(file, confirm_defaults=True)

    [offer] = asked.value.doubt.answers
    confirmed = load_election(file, told=told(offer.read), confirm_defaults=True)
    unasked = load_election(file)
    assert dict(confirmed.choices.items()) == dict(unasked.choices.items())
    for data in (confirmed, unasked):
        assert any("do not fit" in note for note in data.notes)


@pytest.mark.parametrize(
    ("headings", "vote", "abstention"),
    [
        ("Voter,Chair", "Member {n},{name}", "Member {n},"),
        ("Voter,Chair", "Member {n},{name}", "Member {n}"),
        ("Lot,Chair", "A{n},{name}", "{n}b"),
        ("Phone,Chair", "030 55 {n},{name}", "030 55 {n},"),
        ("Timestamp,Chair", "2026-03-01 10:{n},{name}", "2026-03-01 10:{n},"),
        ("Chair,Comment", "{name},", ",I know none of these {n}"),
        ("Chair", "{name}", "Abstain"),
        ("", "m{n}@club.example,{name}", "m{n}@club.example"),
    ],
)
def test_abstentions_never_count_against_a_reading(tmp_path, headings, vote, abstention):
    votes = [vote.format(n=n, name=name) for n, name in enumerate(["Ida", "Jon", "Ida"] * 2, 10)]
    file = tmp_path / "votes.csv"
    file.write_text("\n".join([headings, *votes, *(abstention.format(n=n) for n in range(20, 40))]))

    data = load_election(file, method="plurality", confirm_defaults=True)
    assert data.count == 26
    assert not data.notes


@pytest.mark.parametrize("line", ["{option}", "Member {n},{option}"])
@pytest.mark.parametrize(
    "options", [("4 4 2", "4 3 3", "3 4 3"), ("50 30 20", "60 30 10", "Other")]
)
def test_the_options_of_a_poll_can_be_lists_of_numbers(tmp_path, line, options):
    heading = "Voter,Choice" if "," in line else "Choice"
    votes = [line.format(n=n, option=options[i]) for n, i in enumerate([0, 1, 0, 2, 0, 1, 0])]
    file = tmp_path / "poll.csv"
    file.write_text("\n".join([heading, *votes]))

    data = load_election(file, method="plurality", confirm_defaults=True)
    assert sorted(dict(data.choices.items()).values()) == [1, 2, 4]
    assert not data.notes


@pytest.mark.parametrize(
    ("method", "options", "has_note"),
    [
        ("irv", ("4 4 2", "Other", "4 3 3", "Unsure", "Diamond"), False),
        ("irv", ("1 2 3", "4 5 6", "7 8 9"), False),
        ("plurality", ("1 2 3", "2 1 3", "3 2 1"), True),
    ],
)
def test_a_poll_with_lists_of_numbers_is_counted(tmp_path, method, options, has_note):
    votes = [f"Member {n},{one}" for n, one in enumerate([*options, *[options[0]] * 6])]
    file = tmp_path / "poll.csv"
    file.write_text("\n".join(["Voter,Choice", *votes]))

    data = load_election(file, method=method, confirm_defaults=True)

    assert [*counted(data).winners] == [options[0]]
    assert any("line 2: '1 2 3'" in note for note in data.notes) == has_note


OFFICES = "Chair\nCandidate,Votes\nAnn,50\nBen,35\n\nTreasurer\nCandidate,Votes\nCleo,70\nBen,25\n"
NO_BALLOTS = {
    "offices": OFFICES,
    "tabs": OFFICES.replace(",", "\t"),
    "spaces": OFFICES.replace(",", " "),
    "unopposed": "Chair\nCandidate,Votes\nAnn,50\nTreasurer\nCandidate,Votes\nCleo,70\n",
    "sums": "Chair\nAnn 50\nBen 35\nTotal 85\nTreasurer\nCleo 60\nBen 25\nTotal 85\n",
    "markdown": "Chair\n|Name|Votes|\n|---|---|\n|Ann|50|\n|Ben|35|\n"
    "Treasurer\n|Name|Votes|\n|---|---|\n|Cleo|70|\n|Ben|25|\n",
    "minutes": "Minutes\nThe chair opened.\nAgreed\nThe treasurer reported.\nAgreed\nAll left.\n",
    "attendance": "Present\nAnn\nBen\nCleo\nDan\nEva\nFinn\nGus\nHal\nIda\nJon\nAnn\n",
}


@pytest.mark.parametrize("method", ["plurality", "irv"])
@pytest.mark.parametrize("kind", NO_BALLOTS)
def test_whole_lines_are_ballots_only_with_evidence(tmp_path, kind, method):
    file = tmp_path / "report.csv"
    file.write_text(NO_BALLOTS[kind])

    with pytest.raises(AmbiguousTable, match="do not fit"):
        load_election(file, method=method, confirm_defaults=True)
    assert "do not fit" in load_election(file, method="plurality").notes[0]


@pytest.mark.parametrize(
    "options",
    [
        ("Ann", "Ben", "Cleo", "Dora", "Eva"),
        ("Option 1", "Option 2", "Option 3", "Option 4", "Option 5"),
        ("3 May", "10 May", "7 June", "14 June", "1 July"),
        ("10 euros", "25 euros", "200 dollars", "Nothing"),
    ],
)
def test_a_small_poll_in_which_most_voters_differ_is_counted(tmp_path, options):
    file = tmp_path / "poll.csv"
    file.write_text("\n".join(["Choice", *options, options[0]]))

    data = load_election(file, method="plurality", confirm_defaults=True)

    assert [*counted(data).winners] == [options[0]]
    assert not data.notes


@pytest.mark.parametrize(
    "lines",
    [
        "Vote/Option 1/Option 1/Option 2/Option 3/Option 4/Abstain",
        "Vote/Option 1/Option 2/Abstain/Option 3/Option 1/Option 4",
        "Date/3 May/3 May/10 May/17 May/24 May/None",
        "Date/May 3/May 10/June 7/May 3/June 14/None",
        "Book/Dune/Catch-22/Dune/Fahrenheit 451/Dune/The Left Hand of Darkness/1984",
        "Film/Dune/Dune/Apollo 13/District 9/Fahrenheit 451",
    ],
)
def test_figures_in_the_options_do_not_make_a_poll_a_report(tmp_path, lines):
    file = tmp_path / "poll.csv"
    file.write_text(lines.replace("/", "\n"))

    data = load_election(file, method="plurality", confirm_defaults=True)

    assert [*counted(data).winners] == [lines.split("/")[1]]
    assert not data.notes


def test_a_poll_can_have_twelve_options_that_look_like_rankings(tmp_path):
    options = [" ".join(each) for each in permutations("1234", 3)][:12]
    file = tmp_path / "votes.csv"
    file.write_text("\n".join(["Formation", *options, *options[:1] * 5]))
    data = load_election(file, method="plurality", confirm_defaults=True)
    assert counted(data).winners == ("1 2 3",)


def test_candidates_in_a_list_can_be_numbers(tmp_path):
    file = tmp_path / "votes.csv"
    file.write_text("Ranking\n1>2>3\n2>1>3\n1>3>2\n1>2>3\n3>2>1\n")
    data = load_election(file, confirm_defaults=True)
    assert (counted(data).winners, data.notes) == (("1",), ())
