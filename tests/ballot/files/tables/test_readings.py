"""Tables with several meanings: the winner, or one question about the table."""

from __future__ import annotations

import pytest

from ballot.election.counting.tally import count
from ballot.files.dataset import counted
from ballot.files.load import load_election
from ballot.files.reading import FileError
from ballot.files.tables.ballots import TableBallots, listed_lines
from ballot.files.tables.questions import AmbiguousTable, told
from ballot.files.tables.table import first_ballots
from tests.support.errors import raises

SHARES = "Owner,Blue,Green,Shares/A,1,2,20/B,2,1,3/C,2,1,5"
TIMES = "Times,Post,Herald/5,2,0/4,5,1/5,0,3/5,1,2"
LISTS = "Your vote/Ann;Ben;Carla/Ben;Ann/Ann;Carla/Ben/Ann"
MARKS = "Ann,Ben,Member since/x,,4/x,,3/,x,5"
BOXES = "Ann 1,Ann 2,Ben 1,Ben 2"
RANKS = "Ann,Ben,Cy/1,2,3/1,2,3/2,1,3/1,2,3/1,2,3"


@pytest.fixture
def load(tmp_path):
    """Reads a table, in which / is the end of a line."""

    def written(text, method="irv", *read, seats=None):
        file = tmp_path / "votes.csv"
        file.write_text(text.replace("/", "\n") + "\n")
        return load_election(file, method=method, seats=seats, told=told(read))

    return written


def winners(data):
    return count(data.definition, data.choices).winners


def asked(load, *given):
    with pytest.raises(AmbiguousTable) as caught:
        load(*given)
    return caught.value.doubt


@pytest.mark.parametrize(
    ("text", "method", "winner", "read"),
    [
        ("Ward,Ames,Bird/1,2,3/1,3,2/2,1,3/3,1,2/2,3,1", "irv", "Ward", "5 ballots; 1 is"),
        (
            "Ann,Ben/1,2/1,2/1,2/2,1/2,1/Checked by,Ada Abel,on 3 May",
            "irv",
            "Ann",
            "no ballots: line 7",
        ),
        (
            "1st choice;2nd choice;Comments/Ann;Ben;/Ann;Ben;sorry, late/Ben;Ann;",
            "irv",
            "Ann",
            "ignored: 'Comments'",
        ),
        (
            "Candidate,Party,Votes/Ann,Red,20/Ben,Blue,31/Cy,Red,14",
            "plurality",
            "Ben",
            "'Party'",
        ),
        ("Candidate,Number of votes/Ann,31/Ben,14/Total,45", "plurality", "Ann", "line 4"),
        ("Ann,Ben,Carla,Total/x,,,1/x,,,1/x,,,1/,x,x,2/,x,x,2", "approval", "Ann", "'Total'"),
        ("Top choice,Second choice/Ann,Ben/Ann,Carla/Ben,Ann", "irv", "Ann", "3 ballots"),
        ("Candidate,Votes/Ann,14/Ben,31", "irv", "Ben", "45 ballots"),
        ('Candidate,Votes/Ann,"1,031"/Ben,914', "plurality", "Ann", "1,945 ballots"),
        ("Candidate,V1,V2,V3/Ann,2,2,1/Ben,1,1,2/Cleo,3,3,3", "irv", "Ben", "3 ballots"),
        ("Ann,Ben,Driver/Yes,No,No/No,Yes,No/Yes,No,Yes", "approval", "Ann", "'Ben', 'Driver'"),
        ("When?;A;B/Mon, 5 May;x;/Tue, 6 May;;x/Wed, 7 May;x;", "approval", "A", "3 ballots"),
        ('Ann\tBen\tNote/1\t2\tsay "hi, all/1\t2\t', "irv", "Ann", "2 ballots"),
        ("Choice,/Ann,/Ben,read twice/Ben,", "plurality", "Ben", "3 ballots"),
        ("Candidate,Votes/Ann,3/Ben,2/Abstain,9", "plurality", "Ann", "no choice: 'Abstain'"),
        # Headings that are easy to miss, or to take for something else.
        ("Date,Chair,1/2026-03-14,Ann,7/,Ben,7/,Ann,7", "plurality", "Ann", "3 ballots"),
        (
            "1st choice,2nd choice,/Ann,Ben,p1/Ann,Cy,p2/Ben,Ann,p3/Ann,Ben,p4",
            "irv",
            "Ann",
            "4 ballots",
        ),
        ("Name,Ballot/Uma,Ann/Vic,Ann/Uma,Ben/Wes,Ann", "plurality", "Ann", "ignored: 'Name'"),
        ("Name,Votes,Incumbent?,Elected?/Ida,34,,x/Jon,21,x,/Kim,9,x,", "plurality", "Ida", "64 b"),
        ("Age,Ann,Ben,Total/31,5,2,7/45,4,1,5/52,3,3,6", "star", "Ann", "'Age', 'Total'"),
        # The line above the names has no questions.
        (
            "Id,Chair,,,,/,Ann,Ben,Cy,Di,Total/1,x,,,x,2/2,x,,x,,2/3,,x,,,1",
            "approval",
            "Ann",
            "3 b",
        ),
        ("Id,Reds,,Blues,/,Ann,Ben,Cy,Di/1,1,2,3,4/2,1,3,2,4/3,3,4,2,1", "irv", "Ann", "3 ballots"),
        (
            "Id,Spring,,Autumn,/,Week 1,Week 2,Week 3,Week 4/1,x,,,x/2,x,,x,/3,x,x,,x",
            "approval",
            "Week 1",
            "'Week 3', 'Week 4'",
        ),
        # Rankings stay rankings in spite of a few ties or mistakes.
        ("Town,Ann,Ben,Cy/Rye,1,2,2/Rye,1,1,3/Ely,2,1,3/Rye,1,2,3", "schulze", "Ann", "1 is the"),
        ("Ann,Ben,Cy,Di/2,2,,/2,,,/1,2,3,4/1,2,3,4", "irv", "Ann", "1 is the best"),
        ("Top choice,Second choice/Ann,Ann" + "/Ann,Ben" * 3 + "/Ben,Ann" * 2, "irv", "Ann", "6 b"),
        (BOXES + "/1,1,0,0" + "/1,0,0,1" * 6 + "/0,1,1,0" * 3, "plurality", "Ann", "and rank"),
        (
            "Name,Ranking/Uma,1. Plan 2: Roof;2. Lift/Vic,1. Plan 2: Roof;2. Lift"
            "/Wes,1. Lift;2. Plan 2: Roof",
            "irv",
            "Plan 2: Roof",
            "3 ballots",
        ),
        ("Yes,No,Abstain/x,,/x,,/,,x", "motion", "Yes", "3 ballots"),
        ("Ann,Ben,Cy,Favourite/1,2,3,Ann/1,3,2,Ann/2,1,3,Ben", "irv", "Ann", "'Favourite'"),
    ],
)
def test_the_likely_meaning_is_counted(load, text, method, winner, read):
    data = load(text, method)
    assert winners(data) == (winner,)
    assert read in data.read


@pytest.mark.parametrize(
    ("text", "method", "question", "answers"),
    [
        (
            SHARES,
            "irv",
            "what 'Shares' contains",
            {"ignore=Shares": "Green", "count=Shares": "Blue"},
        ),
        (
            TIMES,
            "star",
            "what 'Times' contains",
            {"candidate=Times": "Times", "count=Times": "Herald"},
        ),
        (LISTS, "irv", "where the ballots begin", {"heading=0": "Ann"}),
        (
            "Ann,Ben/Ann,Ben/Ben,Ann/Ben,Ann/Ann,Ben",
            "irv",
            "where the ballots begin",
            {"heading=0": "Ann"},
        ),
        (
            "Candidate,Hands/Ann,3/Ben,2/Alle,5",
            "plurality",
            "whether line 4 has votes",
            {"ballots=4": "Alle", "no-ballots=4": "Ann"},
        ),
        (
            "Id,Chair,,Clerk,/,Ann,Ben,Cy,Di/1,x,,,x/2,x,,,x/3,,x,,x",
            "approval",
            "how the table is laid out",
            {"question=Chair": "Ann", "question=Clerk": "Di"},
        ),
        (
            "Office,Candidate,Votes/Chair,Ann,22/Chair,Ben,19/Clerk,Ann,8/Clerk,Ben,33",
            "plurality",
            "which contest is counted",
            {"question=Chair": "Ann", "question=Clerk": "Ben"},
        ),
        (
            "Name,Votes/Ann,21/Ben,19/Blank,1/Members present,45",
            "plurality",
            "whether line 5 has votes",
            {"no-ballots=5": "Ann"},
        ),
        (
            "Station,Ann,Ben/1,410,220/2,300,500/3,120,100",
            "plurality",
            "do not say what this table means",
            {"shape=places": "Ann"},
        ),
        (
            "Count,Weight,Ann,Ben/90,20,1,2/30,40,2,1",
            "irv",
            "which column has the numbers of ballots",
            {"count=Count": "Ann", "count=Weight": "Ben"},
        ),
        (
            "Contest,Candidate,Votes/Chair,Ann,22/Chair,Ben,19/Clerk,Cy,8/Clerk,Dan,33",
            "plurality",
            "which contest is counted",
            {"question=Chair": "Ann", "question=Clerk": "Dan"},
        ),
        (
            "Office 1,Office 2/Ann,Ben/Ann,Cy/Ann,Dan/Ben,Eve/Cy,Fay/Dan,Gil",
            "irv",
            "how the table is laid out",
            {"question=Office 1": "Ann"},
        ),
        (
            "Ann,Ben,Cy,Lunch/x,,,Yes/x,x,,Yes/,,x,Yes/x,,,Yes",
            "approval",
            "what 'Lunch' contains",
            {"ignore=Lunch": "Ann", "candidate=Lunch": "Lunch"},
        ),
        (
            "Option,Uma,Vic,Wes,Xia/Museum,x,,,/Kayak,,x,,x/Picnic,,,x,",
            "plurality",
            "how the table is laid out",
            {"shape=turned": "Kayak"},
        ),
    ],
)
def test_a_doubt_about_the_winner_is_a_question_about_the_table(
    load, text, method, question, answers
):
    doubt = asked(load, text, method)
    assert question in doubt.question
    assert {value for answer in doubt.answers for value in answer.read} >= {*answers}
    for answer, winner in answers.items():
        assert winners(load(text, method, answer)) == (winner,)


@pytest.mark.parametrize(
    ("text", "read", "winner"),
    [
        ("Ann,Ben,Carla/1,2,3/1,2,3/1,3,2/2,1,3/3,2,1", "withdrawn=ann", "Ben"),
        ("Title/Ann,Ben/Ann/Ben/Ben", "heading=2", "Ben"),
        ("Ann,Ben/1,2/2,1/2,1/1,2/1,2", "no-ballots=6", ""),
        ("A;1,2;B/1;3;2/1;3;2", "separator=;", "A"),
        ('Who?,Note/"Bo, Ann",/"Bo, Ann",/"Ann, Bo",', "split=no", "Bo, Ann"),
        ("Ann,Ben,Carla/1,2,3/1,3,2/1,2,3", "ignore=Ann", "Ben"),
        ("Ann,Ben,/1,2,1/1,2,1/2,1,3", "ignore=3", "Ann"),
    ],
)
def test_each_part_of_a_meaning_can_be_told(load, text, read, winner):
    data = load(text, "irv", read)
    result = count(data.definition, data.choices)
    assert result.winners == (winner,) or (not winner and result.ties)


@pytest.mark.parametrize(
    ("text", "method", "read", "winner", "says"),
    [
        ("Chair,1/Ann,7/Ben,7/Ann,7", "plurality", "question=Chair", "Ann", "3 ballots"),
        ("Chair,Deputy/Ann,Cy/Ann,Di/Ben,Cy/Ben,Di/Ann,Cy", "irv", "shape=ranking", "Ann", "5 b"),
        (
            "Ann,Ben/Good,Bad/Good,Bad/Bad,Good/Teller: Uma,",
            "irv",
            "words=Good>Bad",
            "Ann",
            "line 5",
        ),
        (
            "Candidate,Votes,Incumbent,Elected/Ida,34,,x/Jon,21,x,/Kim,9,x,",
            "plurality",
            "columns=1",
            "Ida",
            "a line for each candidate",
        ),
        ("Voter,Choice/a,Ann/a,Ben/b,Ann/c,", "irv", "shape=long columns=1,2", "Ann", "3 ballots"),
        ("Who,Points,Film/a,5,Up/b,4,Heat/c,3,Up", "star", "shape=long columns=1-3", "Up", "3 b"),
        ("Station,Ann,Ben/1,41,22/2,30,40", "plurality", "shape=places", "Ann", "133 ballots;"),
        (
            "Station,For,Against/North,41,18/South,10,12",
            "motion",
            "shape=places words=For>Against",
            "Yes",
            "81 ballots",
        ),
        ("Voter,Votes,Rank,Choice/a,9,1,Ben/a,9,2,Ann/b,3,1,Ann", "irv", "", "Ben", "12 ballots;"),
    ],
)
def test_a_told_meaning_is_counted_and_described(load, text, method, read, winner, says):
    data = load(text, method, *read.split())
    assert winners(data) == (winner,)
    assert says in data.read


def test_totals_in_two_columns_can_be_counted_apart_or_together(load):
    text = "Candidate,Online,Post/Ann,3,9/Ben,7,4"
    assert ("shape=turned", "shape=places") in [
        a.read for a in asked(load, text, "plurality").answers
    ]
    assert asked(load, text, "plurality", "shape=tally").question.endswith("has the votes.")
    assert winners(load(text, "plurality", "shape=tally", "count=Online")) == ("Ben",)


def test_a_note_says_that_a_shared_rank_is_skipped(load):
    [note] = load(f"{RANKS}/1,1,2", "irv", "overvote=skip").notes
    assert note.endswith("and that rank is skipped.")


def test_a_label_beside_a_rank_makes_a_ballot_invalid(load):
    data = load("Voter,Rank,Choice/a,1,Ann/a,2,Ben/b,1,Spoilt/c,1,Ann")
    ballots = TableBallots(data.path, data.reading, "irv", 1, told([]), {"spoilt"})
    assert counted(ballots.dataset(())).informal == 1


def test_one_of_two_scores_in_a_line_is_not_guessed(load):
    text = "Judge,Entry,Style,Skill/Uma,Ann,1,5/Uma,Ben,5,1/Vic,Ann,2,5/Vic,Ben,4,2"
    with raises(FileError, "specify the columns"):
        load(text, "star", "shape=long")


@pytest.mark.parametrize(("last", "ending"), [(10, "9, 10"), (11, "9, 10 and 1 more")])
def test_a_long_list_of_lines_says_how_many_it_leaves_out(last, ending):
    assert listed_lines(range(1, last + 1)).endswith(ending)


def test_names_with_their_ranks_are_counted_after_a_question(load):
    text = "Ben=2&Ann=1/Ben=2&Ann=1/Ben=1&Ann=2"
    (yes,) = asked(load, text).answers
    data = load(text, "irv", *yes.read)
    assert (winners(data), data.count) == (("Ann",), 3)


def test_a_first_line_with_a_number_of_ballots_is_no_heading(load):
    data = load("a,9,Cy,Ann,Ben/b,4,Ann,Ben,Cy/c,3,Ben,Ann,Cy", "irv", "count=2")
    assert (winners(data), data.count) == (("Cy",), 16)


def test_a_motion_can_have_other_words(load):
    assert winners(load("Name,Answer/A,For/B,Against/C,For", "motion", "words=For>Against")) == (
        "Yes",
    )


def test_words_are_asked_for_one_after_the_other(load):
    text = "Name,Ann,Ben/Jo,Good,Bad/Al,Good,Fair/Mo,Fair,Good/Di,Fair,Poor"
    assert ("words=Good>",) in [one.read for one in asked(load, text, "irv", "shape=words").answers]
    following = [one.read for one in asked(load, text, "irv", "words=Good>").answers]
    assert {("words=Good",), ("words=Good>Fair>Poor>Bad",)} <= {*following}
    assert winners(load(text, "irv", "words=Good>Fair")) == ("Ann",)


def test_who_has_withdrawn_leaves_all_seats_to_others(load):
    text = "Ann,Ben,Carla,Dan" + "/1,2,3,4" * 4 + "/2,4,1,3" * 2 + "/2,4,3,1" * 3
    data = load(text, "stv-scottish-wigm", "withdrawn=Ann", seats=2)
    assert {*winners(data)} == {"Ben", "Dan"}
    assert "Ann has withdrawn." in data.notes
    with raises(FileError, "'Anne'", "'Ann'", line=None):
        load(text, "irv", "withdrawn=Anne")


def test_the_first_ballots_are_known_with_their_lines(load):
    data = load(SHARES, "irv", "count=Shares")
    (line, choice), *_ = first_ballots(data, told(["count=Shares"]), 2)
    assert (line, choice.marks) == (2, (("Blue",), ("Green",)))
    assert data.reading.label(3) == "Shares"


def test_the_first_ballots_keep_their_scores(load):
    [(_, choice)] = first_ballots(load("Ann,Ben/5,3/4,5/5,0", "star"), told([]), 1)
    assert (choice.kind, choice.marks) == ("s", (("Ann",), (), ("Ben",)))


# --- fractions of votes --------------------------------------------------------------------------


@pytest.mark.parametrize(
    "text",
    [
        "Choice,Weight/Ann,85.25/Ben,40.5/Ben,10",
        "Weight;Choice/85,25;Ann/40,5;Ben/10;Ben/3;Ben/3;Ben",  # only a few have decimals
        "Owner,Votes,Choice/X,85.25,Ann/Y,40.5,Ben/Z,1.001,Ben",
    ],
)
def test_votes_with_fractions_count(load, text):
    data = load(text, "plurality")
    result = counted(data)
    assert result.winners == ("Ann",) and result.members.tally == {}
    assert data.definition.by_share and result.tally["Ann"] == 85_250


def test_numbers_of_votes_with_three_decimals_or_mixed_signs(load):
    data = load("Owner;Votes;Choice/X;1.250;Ann/Y;12.125;Ben/Z;1000.125;Ben", "plurality")
    assert counted(data).tally["Ann"] == 1_250
    with raises(FileError, "'Votes'", "'85.5'", "“,”", line=3):
        load("Owner;Votes;Choice/X;85,25;Ann/Y;85.5;Ben/Z;3;Ben", "plurality")


def test_a_column_that_can_be_shares_is_asked_about(load):
    with raises(AmbiguousTable, "ignore=Shares", "count=Shares"):
        load("Choice,Shares/Ann,85.25/Ben,40/Ben,10", "plurality")
    data = load("Choice,Shares/Ann,85.25/Ben,40/Ben,10", "plurality", "count=Shares")
    assert "'Shares' says how many votes each voter has" in data.read


# --- bad input ----------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("text", "method", "says"),
    [
        ("Name", "irv", "no ballots found"),
        ("Name,Email", "approval", "no ballots found"),
        ("Votes,Ann,Ben/1.5,1,2/2.5,2,1", "stv-scottish-wigm", "STV only supports whole votes"),
        ("name=1 other=2/name=2 other=1", "irv", "no ballots found"),
        ("17: 4,1,2/16: 4,5,2/5: 3,2,5", "irv", "move that number to a column of its own"),
        ("17: Ann,Ben/16: Ben,Ann/5: Cy", "irv", "write rankings as '13: Ann>Ben'"),
        (",".join(f"C{n}" for n in range(2_000)) + "/1", "irv", "more than 1,000 different"),
        ("Name,Ann,Ben/Jo,x,/Al,x,/Bo,,x/Cy,,x/Di,,x (faint)", "approval", ":6: unknown"),
        (f"{RANKS}/1,x,", "irv", ":7: 'x' is not a number"),
        (f"{RANKS}/1,late,", "irv", ":7: 'late' in the column 'Ben' is not a vote"),
        ('Who?;Why?/Ann;"big, fat/Ben;', "plurality", ":2: a cell has an opening quotation mark"),
        (
            "Name,Answer/A,For/B,Against/C,For",
            "motion",
            "Abstain, not 'For', 'Against'",
        ),
        ("Ann,Ben,/1,2,1/1,,/2,1,", "irv", ":2: '1' is in a column without a heading"),
        ("Candidate,Votes/Ann,3/Ben,2/Cy,7/Di/Eve,4", "plurality", ":5: 'Votes' is ''; expected a"),
    ],
)
def test_bad_input_is_one_clear_error(load, text, method, says):
    with pytest.raises(FileError) as caught:
        load(text, method)
    assert says in str(caught.value) and not isinstance(caught.value, AmbiguousTable)


def test_a_separator_can_be_told_by_its_name():
    assert told(["separator=tab"]).separator == "\t"


@pytest.mark.parametrize("method", ["approval", "plurality", "star"])
def test_without_votes_nobody_wins(load, method):
    data = load("Votes,Ann,Times", method)
    assert winners(data) == ()
    assert [c.name for c in data.definition.contest.candidates] == ["Ann", "Times"]


def test_the_files_of_a_site_lead_to_no_question(load):
    assert winners(load("Votes,Times,Post/9,x,/4,,x/2,x,x", "approval")) == ("Times",)
    assert winners(load("Votes,Times,Post,Total/9,5,2,1/4,3,4,0", "star")) == ("Times",)


@pytest.mark.parametrize(
    ("text", "winner", "read"),
    [
        ("Nr.;Lena;Max;Cy/1;1;2;3/2;1;2;3/3;1;2;3/4;3;1;2/5;3;1;2/Summe;9;8;13/Bern, 12.12.;;;",
         "Lena", "lines 7, 8"),
        ("Name,Votes/Ann,21/Ben,19/Blank,1/Members present,41", "Ann", "line 5"),
        ("Anzahl,Beat,Anna/12,2,1/15,1,2/27,,", "Beat", "line 4"),
        ("Nr,Ann,Ben/1,1,2/2,1,2/3,2,1//Total,4,5", "Ann", "3 ballots; ignored: 'Nr'; no ballots"),
        ("Vote [Ann],Vote [Ben],Vote [Cy]/1er choix,2ème choix,3ème choix"
         "/3ème choix,1er choix,2ème choix/3ème choix,1er choix,2ème choix", "Ben", "the best"),
    ],
)  # fmt: skip
def test_clubs_write_more_than_ballots(load, text, winner, read):
    data = load(text)
    assert winners(data) == (winner,)
    assert read in data.read
