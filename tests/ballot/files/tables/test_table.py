"""Tables as people, forms and spreadsheets save them: the right ballots, or one clear question."""

from __future__ import annotations

import pytest

from ballot.election.counting.tally import count
from ballot.files.load import load_election
from ballot.files.reading import FileError
from ballot.files.tables.questions import told


@pytest.fixture
def load(tmp_path):
    """Writes a table and reads it."""

    def written(text, method=None, seats=None, read=(), name="votes.csv"):
        data = text.encode() if isinstance(text, str) else text
        (tmp_path / name).write_bytes(data)
        return load_election(tmp_path / name, method=method, seats=seats, told=told(read))

    return written


def ballots(data):
    """The ballots with one letter for each candidate: "A BC -"."""
    return {
        " ".join("".join(c[0] for c in cell) or "-" for cell in choice.marks): n
        for choice, n in data.choices.items()
    }


def winners(data):
    return count(data.definition, data.choices).winners


HEAD = "Ann,Ben,Carla\n"


# --- lines of names, and of marks ---------------------------------------------------------------


@pytest.mark.parametrize(
    ("rows", "expected"),
    [
        ("Ann,Ben\nCarla\nAnn,Ben", {"A B": 2, "C": 1}),
        ("2,,1\n,1,\n3,2,1", {"C A": 1, "B": 1, "C B A": 1}),
        ("Carla,Ann\n2,,1\n", {"C A": 2}),
        ("1,3,\n", {"A - B": 1}),
        ("Ann,,Ben,\n", {"A - B": 1}),
        (",,\n\nAnn\n", {"": 1, "A": 1}),
        ('"Ann", Ben \r\n', {"A B": 1}),
        ("Ann,Ann,Ben\n", {"A A B": 1}),
        ("1,1,2\n", {"AB C": 1}),  # an overvote on this ballot
        ("0,1,2\n", {"B C": 1}),
        ("1st,2.0,n/a\n-,*,1\n", {"A B": 1, "C": 1}),
        ("ann,BEN\n", {"A B": 1}),
    ],
)
def test_a_row_is_a_ballot(load, rows, expected):
    data = load(HEAD + rows, read=["heading=1", "ranks", "overvote=exhaust"])
    assert (data.definition.contest.method, data.definition.title) == ("irv", "votes")
    assert ballots(data) == expected


def test_the_method_decides_what_a_row_means(load):
    assert ballots(load(HEAD + "Ann,Ben\n1,0,x\n", "approval")) == {"AB": 1, "AC": 1}
    single = load(HEAD + "Ann\nAnn,Ben\n,1,\n", "plurality")
    assert ballots(single) == {"A": 1, "o": 1, "B": 1}  # o: an overvote
    assert ballots(load(HEAD + "5,0,4\n", "star")) == {"A C": 1}
    assert ballots(load(HEAD + "1,1,2\n", "schulze", read=["overvote=equal"])) == {"AB C": 1}
    assert winners(load("Yes,No,Abstain\nYes\nNo\nYes\n", "motion")) == ("Yes",)
    assert load(HEAD + "1,2,\n", seats=2).definition.contest.method == "stv-scottish-wigm"


def test_scores_above_5_are_scores_up_to_10(load):
    data = load(HEAD + "9,0,4\n10,3,\n2,8,1\n", "star")
    assert data.definition.contest.rules.max_score == 10
    assert winners(data) == ("Ann",)


def test_empty_rows_of_a_spreadsheet_are_no_ballots_at_the_end_of_the_file(load):
    data = load(HEAD + "1,2,\n,,\n,,\n,1,\n,,\n,,\n")
    assert ballots(data) == {"A B": 1, "": 2, "B": 1}
    assert data.notes == (
        "The last 2 lines contain only separators and are not counted as ballots.",
    )


# --- what a column is ---------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("text", "method", "winner", "number"),
    [
        ("Votes,Ann,Ben,Carla\n45,1,2,3\n20,3,1,2\n20,2,1,3\n", "irv", "Ann", 85),
        ("Ballot,Ann,Ben\n1,1,\n2,1,\n3,,1\n", "approval", "Ann", 3),
        (HEAD + "3\n3\n3\n3\n1,2\n", "irv", "Carla", 5),
        (HEAD + "1,,1\n1,1,\n1,1,\n3,2,1\n", "approval", "Ann", 3),
        ("Voter,Ann,Ben\nJoe,1,\nSue,1,\nTotal,2,0\n", "approval", "Ann", 2),
        ("Ann,Ben,Total\n1,1,2\n1,,1\n", "approval", "Ann", 2),
        ("Ann,Ben,Carla,\n1,1,,2\n1,,1,2\n", "approval", "Ann", 2),
        ("#,Ann,Ben\n1,2,1\n2,2,1\n3,1,2\n", "irv", "Ben", 3),
        ("Ward,Ann,Ben,Carla\n1,1,2,3\n2,1,2,3\n3,1,3,2\n1,2,1,3\n2,1,3,2\n", "irv", "Ann", 5),
        ("Chess club,,\n,,\nAnn,Ben,Carla\n2,1,3\n2,1,3\n1,2,3\n", "irv", "Ben", 3),
        ("Voter,Rank them,\n,Ann,Ben\n1,2,1\n2,2,1\n", "irv", "Ben", 2),
        (
            'Q1_1,Q1_2\nVote - Ann,Vote - Ben\n"{""I"": 1}","{""I"": 2}"\n' + "2,1\n" * 3,
            "irv",
            "Ben",
            3,
        ),
        ("Timestamp,Vote [Ann],Vote [Ben]\n1/2/2026 9:30,2,1\n", "irv", "Ben", 1),
        ("1st choice,2nd choice,Count\nAnn,Ben,3\nBen,undervote,4\n", "irv", "Ben", 7),
        ("Votes,Ann,Ben\n3,1,2\n4,2,1\n7,,\n", "irv", "Ben", 7),
        ("Votes,Ann,Ben\n3,1,2\n,,\n4,2,1\n", "irv", "Ben", 7),
        ("Ward,1st choice,Votes\n1,Ann,3\n2,Ben,4\nTotal,,7\n", "irv", "Ben", 7),
        ("Remark,Ann,Ben\n,1,2\n,2,1\ntotal chaos,2,1\n", "irv", "Ben", 3),
        ("Rank One,Rank Two\nBen,Ann\novervote,Ann\nBen,Ben\n", "irv", "Ben", 3),
        ("ballot_id,rank,choice\n7,1,Ben\n7,2,Ann\n9,1,Ben\n9,2,$UNDERVOTE\n", "irv", "Ben", 2),
        ("Timestamp,Who?\n1/2/2026 9:30,Ben\n1/2/2026 9:31,Ben\n", "plurality", "Ben", 2),
        ("ID,Email,Rank them\n1,x,Ben;Ann;\n2,x,Ann;Ben;\n3,x,Ben;Ann;\n", "irv", "Ben", 3),
        ('Whom?\n"Ann, Ben"\nBen\n"Ben, Cleo"\n', "approval", "Ben", 3),
        ('Who?\n"Bird, Ben"\n"Ames, Ann"\n"Bird, Ben"\n', "approval", "Bird, Ben", 3),
        ("Name,Vote\nJoe,Ben\nSue,Ann\nTim,Ben\n", "plurality", "Ben", 3),
        ("2024,2025\n2025,2024\n2025\n", "irv", "2025", 2),
        ("Name,Ann,Ben,Member\nMoss,x,,x\nReed,,x,x\nHill,,x,x\n", "approval", "Ben", 3),
        ("No.,Ann,Ben,Table\n1,1,2,3\n2,2,1,1\n3,2,1,1\n4,2,1,2\n", "irv", "Ben", 4),
        ("Candidate,Hands\nAnn,14\nBen,15\nCarla,9\nTotal,38\n", "plurality", "Ben", 38),
        ("Vote\nYes\nNo\nYes\nAbstain\n", "motion", "Yes", 4),
        ("Votes,Answer\n41,Yes\n18,No\n3,Abstain\n", "motion", "Yes", 62),
        ("Name,Vote\nMoss,Yes\nReed,Yes\nHill,Yes\nLane,Yes\n", "motion", "Yes", 4),
    ],
)
def test_what_a_column_means_is_recognised(load, text, method, winner, number):
    data = load(text, method)
    assert (winners(data), data.count) == ((winner,), number)


@pytest.mark.parametrize("separator", [",", ";", "\t", "|"])
@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
def test_separators_and_line_ends(load, separator, end):
    text = end.join(["Ann,Ben", "Ben,Ann", "Ben,", ""]).replace(",", separator)
    assert ballots(load(text)) == {"B A": 1, "B": 1}


def test_names_with_the_separator_of_another_country(load):
    data = load("Ames, Ann;Bird, Ben\nBird, Ben\nBird, Ben;Ames, Ann\n")
    assert winners(data) == ("Bird, Ben",)
    assert ballots(load("sep=;\nAnn;Ben\n2;1\n")) == {"B A": 1}


def test_the_output_says_how_a_table_was_read(load):
    data = load("Timestamp,Votes,Ann,Ben\n1/2/2026,5,1,2\n1/2/2026,3,2,1\n")
    assert data.read == (
        "8 ballots in 2 lines; 'Votes' says how many ballots each line stands for; ignored: "
        "'Timestamp'; 1 is the best rank"
    )


# --- questions to the person --------------------------------------------------------------------


@pytest.mark.parametrize(
    ("text", "method", "asks", "answers"),
    [
        (HEAD + "5,3,\n5,4,1\n4,,2\n", "irv", "--method star", {"highest-best": "Ann"}),
        (HEAD + "1,2,3\n1,3,2\n2,1,3\n", "star", "--method irv", {"scores": "Carla"}),
        (HEAD + "1,2,3\n1,3,2\n2,1,3\n", "plurality", "--read marks", {"ranks": "Ann"}),
        (
            "Ann,Ben,Carla,Dora\n1,1,1,4\n1,1,1,4\n1,4,1,1\n",
            "schulze",
            "what the numbers mean",
            {"highest-best": "Dora"},
        ),
        (
            "Members,Ann,Ben\n45,1,2\n20,2,1\n21,2,1\n",
            "irv",
            "'Members' says how many ballots each line stands for",
            {"count=Members": "Ann", "ignore=Members": "Ben"},
        ),
        (
            ",Ann,Ben\n45,1,2\n20,2,1\n20,2,1\n",
            "irv",
            "column 1 says how many ballots each line stands for",
            {"count=1": "Ann", "ignore=1": "Ben"},
        ),
        (
            "Chair [Ann],Chair [Ben],Clerk [Cleo],Clerk [Dan]\n1,2,2,1\n1,2,1,2\n1,2,2,1\n",
            "irv",
            "which question is counted",
            {"question=chair": "Ann", "question=clerk": "Dan"},
        ),
        (HEAD + "x,,\nx,x,\n", "irv", "--method approval", {}),
        (
            'Chair?,Board?\nAnn,"Ben, Cleo"\nBen,"Ben, Dora"\nAnn,"Cleo, Dora"\nAnn,Cleo\n',
            "approval",
            "the question 'Board?'",
            {"question=board": "Cleo", "question=chair": "Ann"},
        ),
        (
            'Board?\n"Ann, Ben"\n"Ann, Ben"\nBen\n',
            "irv",
            "in order of preference",
            {"ranks": "Ann"},
        ),
    ],
)
def test_a_table_with_two_meanings_is_a_question(load, text, method, asks, answers):
    with pytest.raises(FileError) as caught:
        load(text, method)
    assert asks in str(caught.value)
    for answer, winner in answers.items():
        assert winners(load(text, method, read=[answer])) == (winner,)


def test_who_answers_twice_is_named_and_can_count_once(load):
    text = "Email,Ann,Ben\na@example.org,1,2\nb@example.org,2,1\na@example.org,2,1\n"
    data = load(text)
    assert data.notes[0].startswith(
        "a@example.org answered twice, on lines 2, 4: all of them count"
    )
    assert ballots(data) == {"A B": 1, "B A": 2}
    assert ballots(load(text, read=["last"])) == {"B A": 2}


def test_a_rare_name_that_is_like_another_one_is_named(load):
    data = load("Who?\n" + "John Smith\n" * 5 + "Jon Smith\n" + "Eve\n" * 2, "plurality")
    assert data.notes == ("'Jon Smith' may be a misspelling of 'John Smith'.",)


def test_a_misspelled_name_cannot_cost_the_winner_the_seat(load):
    text = "1st choice\n" + "Ann Ames\n" * 3 + "Ben Bird\n" * 2 + "Ben Brid\nBen Brd\n"
    with pytest.raises(FileError, match=r"'Ben Brid' \('Ben Bird'\?\), 'Ben Brd' \('Ben Bird'\?\)"):
        load(text, "plurality")
    assert winners(load(text, "plurality", read=["as-written"])) == ("Ann Ames",)


def test_two_first_choices_are_told(load):
    data = load("No.,Ann,Ben,Carla\n1,1,2,3\n2,2,1,3\n3,2,1,3\n4,1,3,1\n")
    assert data.notes == (
        "1 ballot gives the same rank to several candidates and is only counted up to that rank.",
    )


def test_what_was_taken_for_no_choice_is_told(load):
    assert "; no choice: '*', 'undervote'; " in load("Ann,Ben\n1,*\nundervote,1\n2,1\n").read


# --- errors -------------------------------------------------------------------------------------

ROW = "expected candidates' names in order of preference, or a rank in each column"


@pytest.mark.parametrize(
    ("text", "says"),
    [
        ("", ": no ballots found; expected a line with the names of all candidates"),
        ("A letter\nDear all,\nAnn wins.\nBen loses.\nYours\n", ": no ballots found; expected a"),
        ("Ann,Ann\n1,2\n", ":1: a candidate appears twice: 'Ann'"),
        (HEAD + "Ann\n2,1\nCarla,Ben\nZed\n", f":5: unknown candidate 'Zed'; {ROW}"),
        (HEAD + "1,2,3\nKarla\n2,1,3\n", ":3: unknown candidate 'Karla', did you mean 'Carla'?"),
        (HEAD + "1,2,3,4\n", f":2: '4' is in a column without a heading; {ROW}"),
        (HEAD + '"Ann\nBen\n', ":2: a cell has an opening quotation mark but no closing one"),
        (
            HEAD + "1,2,3\n2,1?,3\n2,1,3\n3,1,2\n",
            ":3: '1?' in the column 'Ben' is not a vote; if",
        ),
        ("Votes,Ann,Ben\n5,1,2\nmany,1,2\n3,2,1\n", ":3: 'Votes' is 'many'; expected a number"),
    ],
)
def test_faults_of_a_table(load, tmp_path, text, says):
    with pytest.raises(FileError) as caught:
        load(text)
    assert str(caught.value).startswith(f"{tmp_path}/votes.csv{says}")


def test_all_errors_come_at_once(load):
    with pytest.raises(FileError) as caught:
        load(HEAD + "Ann\nBen\n" * 20 + "Zed\n" * 12, read=["heading=1"])
    lines = str(caught.value).splitlines()
    assert len(lines) == 11 and ":42: " in lines[0] and lines[-1] == "and 2 more"


def test_a_score_cannot_be_a_name(load):
    with pytest.raises(FileError, match="'Ann' is not a score; expected a score in each column"):
        load(HEAD + "Ann,3\n4,3,1\n", "star")


def test_totals_of_first_choices_are_not_counted_as_a_ballot_unasked(tmp_path):
    file = tmp_path / "votes.csv"
    file.write_text("Ann,Ben,Cy\n1,,\n1,,\n,1,2\n1,,\n,1,\n3,2,0\n")

    with pytest.raises(FileError, match="whether line 7 has votes"):
        load_election(file, method="schulze")
