"""Tables with several meanings: the winner, or one question about the table."""

from __future__ import annotations

import pytest

from ballot.election.counting.tally import count
from ballot.files.dataset import counted
from ballot.files.load import load_election
from ballot.files.reading import FileError
from ballot.files.tables.ballots import TableBallots, listed_lines
from ballot.files.tables.marked_columns import check_width
from ballot.files.tables.questions import AmbiguousTable, UnreadableTable, told
from ballot.files.tables.table import first_ballots
from tests.ballot.files.tables.random_tables import random_table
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
        (SHARES, "irv", "Does 'Shares' say", {"ignore=Shares": "Green", "count=Shares": "Blue"}),
        (TIMES, "star", "Is 'Times' a cand", {"candidate=Times": "Times", "ignore=Times": "Post"}),
        (LISTS, "irv", "Is line 2 a ballot", {"heading=1": "Ann"}),
        (
            "Ann,Ben/Ann,Ben/Ben,Ann/Ben,Ann/Ann,Ben",
            "irv",
            "Is line 1 a ballot",
            {"heading=0": "Ann"},
        ),
        (
            "Candidate,Online,Post/Ann,3,9/Ben,7,4",
            "plurality",
            "Which column contains the votes?",
            {"count=Online": "Ben", "count=Post": "Ann"},
        ),
        (
            "Candidate,Hands/Ann,3/Ben,2/Alle,5",
            "plurality",
            "Does line 4 contain votes, or is it a total",
            {"ballots=4": "Alle", "no-ballots=4": "Ann"},
        ),
        (
            "Id,Chair,,Clerk,/,Ann,Ben,Cy,Di/1,x,,,x/2,x,,,x/3,,x,,x",
            "approval",
            "Does line 1 contain several different questions?",
            {"question=Chair": "Ann", "question=Clerk": "Di"},
        ),
        (
            "Office,Candidate,Votes/Chair,Ann,22/Chair,Ben,19/Clerk,Ann,8/Clerk,Ben,33",
            "plurality",
            "What does the column 'Office' contain?",
            {"question=Chair": "Ann", "question=Clerk": "Ben"},
        ),
        (
            "Name,Votes/Ann,21/Ben,19/Blank,1/Members present,45",
            "plurality",
            "Does line 5 contain votes",
            {"no-ballots=5": "Ann"},
        ),
        (
            "Station,Ann,Ben/1,410,220/2,300,500/3,120,100",
            "plurality",
            "The layout of the table is not clear",
            {"shape=places": "Ann"},
        ),
        (
            "Count,Weight,Ann,Ben/90,20,1,2/30,40,2,1",
            "irv",
            "Which column says how many ballots",
            {"count=Count": "Ann", "count=Weight": "Ben"},
        ),
        (
            "Contest,Candidate,Votes/Chair,Ann,22/Chair,Ben,19/Clerk,Cy,8/Clerk,Dan,33",
            "plurality",
            "What does the column 'Contest' contain?",
            {"question=Chair": "Ann", "question=Clerk": "Dan"},
        ),
        (
            "Office 1,Office 2/Ann,Ben/Ann,Cy/Ann,Dan/Ben,Eve/Cy,Fay/Dan,Gil",
            "irv",
            "The headings do not mention ranks",
            {"question=Office 1": "Ann"},
        ),
        (
            "Lead,Pick 2,Pick 3/Ann,Ben,Cy/Ann,Ben,Cy/Ann,Cy,Ben/Ann,Ben,Cy",
            "irv",
            "Does the column 'Lead' also contain choices?",
            {"ignore=Lead": "Ben"},
        ),
        (
            "Ann,Ben,Cy,Lunch/x,,,Yes/x,x,,Yes/,,x,Yes/x,,,Yes",
            "approval",
            "Is 'Lunch' a candidate?",
            {"ignore=Lunch": "Ann", "candidate=Lunch": "Lunch"},
        ),
        (
            "Option,Uma,Vic,Wes,Xia/Museum,x,,,/Kayak,,x,,x/Picnic,,,x,",
            "plurality",
            "The layout of the table is not clear",
            {"shape=turned": "Kayak"},
        ),
    ],
)
def test_a_doubt_about_the_winner_is_a_question_about_the_table(
    load, text, method, question, answers
):
    doubt = asked(load, text, method)
    assert doubt.question.startswith(question)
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
        ("Ann,Ben/Good,Bad/Good,Bad/Bad,Good/18:30,", "irv", "words=Good>Bad", "Ann", "line 5"),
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


@pytest.mark.parametrize(
    ("text", "method", "read", "says"),
    [
        (
            "Count,Ann,Ben/8,1,2/na,1,2/50,2,1/na,1,2",
            "irv",
            "",
            "correct the mistake there): --read count=Count --read no-ballots=3,5",
        ),
        (
            "Id,Sent,Chair/11,2026-03-14,Ann/12,2026-03-14,Ann/13,2026-03-14,Ben/14,,Ben/15,,Ben",
            "plurality",
            "",
            "yes: --read ballots=5,6; no: --read no-ballots=5,6",
        ),
        (
            "Date,Email,Chair/2026-03-14,a@a.org,Ben/2026-03-14,a@a.org,Ann"
            "/2026-03-14,b@a.org,Ben/2026-03-15,c@a.org,Ann",
            "plurality",
            "last",
            "the line further down: --read no-ballots=2",
        ),
        (
            "Name,Fri,Sat/Uma,OK,(OK)/Vic,OK,OK/Wes,,(OK)",
            "approval",
            "shape=grid",
            "Is '(OK)' a vote, too? no: --read marks;",
        ),
        (
            "Station,Ann,Ben/North,41,22/South,35,30/East,17,60",
            "star",
            "",
            "--method plurality --read shape=places",
        ),
        (
            "Chair,Ann,Ann,Ben,Ann/Clerk,Ben,Ben,Ann,Cy",
            "irv",
            "ranks shape=turned",
            "count 'Clerk': --read question=Clerk",
        ),
        ("Ann,Ben,Teller/x,,x/,,Spoilt/,,Spoilt/x,,x/x,,x/,x,", "plurality", "", "shape=grid"),
    ],
)
def test_a_question_gives_each_answer_with_its_options(load, text, method, read, says):
    with raises(AmbiguousTable, says):
        load(text, method, *read.split())


@pytest.mark.parametrize(
    ("text", "method", "says"),
    [
        ("Ann,Ben,Teller/x,,x/x,,x/,x,x/,,Rejected", "approval", "yes (--read candidate=Teller)"),
        ("Chair 2,Chair 1/Ann,Ben/Ann,Ben/Ben,Ann", "irv", "Assumed: from left to right"),
        (
            "1st choice,2nd choice,Proposer"
            + "/Ann,Ben,Cy/Ben,Ann,Cy" * 2
            + "/Cy,Di,Ben/Di,Cy,Ben/Ann,Cy,Ben",
            "irv",
            "ranks only where a heading names one (--read ignore=Proposer)",
        ),
        (
            "Name,Votes,Yes,No,Size/Ann,30,x,,140/Ben,20,,x,120/Cy,15,,x,190",
            "plurality",
            "--read columns=3,4 --read count=Votes",
        ),
        (
            BOXES + "/1,1,0,0" * 4 + "/1,0,0,1" * 3 + "/0,1,1,0" * 2,
            "plurality",
            "were read as separate options",
        ),
    ],
)
def test_a_note_names_the_assumption_and_the_other_meaning(load, text, method, says):
    [note] = load(text, method).notes
    assert says in note


def test_a_note_says_that_a_shared_rank_is_skipped(load):
    [note] = load(f"{RANKS}/1,1,2", "irv", "overvote=skip").notes
    assert note.endswith("and that rank is skipped.")


def test_the_doubt_about_weights_offers_both_layouts(load):
    [doubt] = load("Name,Votes,Ida,Jon/Ann,9,x,/Ben,31,,x/Cy,25,x,", "plurality").reading.doubts
    assert [one.read for one in doubt.answers] == [("shape=grid",), ("shape=tally",)]


def test_a_label_beside_a_rank_makes_a_ballot_invalid(load):
    data = load("Voter,Rank,Choice/a,1,Ann/a,2,Ben/b,1,Spoilt/c,1,Ann")
    ballots = TableBallots(data.path, data.reading, "irv", 1, told([]), invalid_labels={"spoilt"})
    assert counted(ballots.dataset(())).informal == 1


def test_names_that_share_a_part_are_no_lists(load):
    text = "Board" + '/"Lee, Kim"' * 3 + '/"Kim, Ann"' * 2 + '/"Ames, Bo"/"Cole, Di"'
    data = load(text, "plurality", seats=2)
    assert (winners(data), data.notes) == (("Lee, Kim", "Kim, Ann"), ())


def test_one_of_two_scores_in_a_line_is_not_guessed(load):
    text = "Judge,Entry,Style,Skill/Uma,Ann,1,5/Uma,Ben,5,1/Vic,Ann,2,5/Vic,Ben,4,2"
    with raises(FileError, "specify their columns"):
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
    text = "Name,Ann,Ben/Jo,Good,Bad/Al,Good,Fair/Mo,Fair,Good"
    assert ("words=Good>",) in [one.read for one in asked(load, text, "irv", "shape=words").answers]
    following = [one.read for one in asked(load, text, "irv", "words=Good>").answers]
    assert following == [("words=Good",), ("words=Good>Bad>",), ("words=Good>Fair>",)]
    assert winners(load(text, "irv", "words=Good>Fair")) == ("Ann",)


def test_who_has_withdrawn_leaves_all_seats_to_others(load):
    text = "Ann,Ben,Carla,Dan" + "/1,2,3,4" * 4 + "/2,4,1,3" * 2 + "/2,4,3,1" * 3
    data = load(text, "stv-scottish-wigm", "withdrawn=Ann", seats=2)
    assert {*winners(data)} == {"Ben", "Dan"}
    assert "Ann has withdrawn." in data.notes
    with raises(FileError, "'Anne'", "'Ann'", line=None):
        load(text, "irv", "withdrawn=Anne")


@pytest.mark.parametrize(
    "method",
    [
        "star",
        *(
            pytest.param(one, marks=pytest.mark.long)
            for one in ("irv", "approval", "plurality", "schulze")
        ),
    ],
)
def test_each_answer_leads_to_a_result_or_the_next_question(tmp_path, method):
    file, answered = tmp_path / "votes.csv", 0
    texts = [random_table(seed).text for seed in range(0, 400, 10)]
    for text in [*texts, *(one.replace("/", "\n") for one in (SHARES, TIMES, LISTS, MARKS))]:
        file.write_text(text)
        try:
            load_election(file, method=method)
        except AmbiguousTable as question:
            left = [(question.doubt, method, ())]
        except FileError:
            continue  # no ballots for this method
        else:
            continue
        while left:
            doubt, method_then, read = left.pop()
            if any(value.startswith("words=") for value in read):
                continue  # each order of the words is an answer
            assert len(read) < 9, text
            for answer in doubt.answers:
                now, words = answer.method or method_then, (*read, *answer.read)
                try:
                    load_election(file, method=now, told=told(words))
                except AmbiguousTable as question:
                    left.append((question.doubt, now, words))
                answered += 1
    assert answered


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
        ("name=1 other=2/name=2 other=1", "irv", "unknown format"),
        ("Name,Ann,Ben/Jo,x,/Al,x,/Bo,,x/Cy,,x/Di,,x (faint)", "approval", ":6: unknown"),
        (f"{RANKS}/1,x,", "irv", ":7: 'x' is not a number"),
        (f"{RANKS}/1,late,", "irv", ":7: 'late' in the column 'Ben' is not a vote"),
        ('Who?;Why?/Ann;"big, fat/Ben;', "plurality", ":2: a cell has an opening quotation mark"),
        (
            "Name,Answer/A,For/B,Against/C,For",
            "motion",
            "Abstain, not 'For', 'Against'",
        ),
        ("Ann,Ben,/Ann,Ben,1/Ann,,1/Ben,Ann,1", "irv", ":2: '1' is in a column without a heading"),
        ("Candidate,Votes/Ann,3/Ben,2/Cy,7/Di/Eve,4", "plurality", ":5: 'Votes' is ''; expected a"),
    ],
)
def test_bad_input_is_one_clear_error(load, text, method, says):
    with pytest.raises(FileError) as caught:
        load(text, method)
    assert says in str(caught.value) and not isinstance(caught.value, AmbiguousTable)


def test_too_many_columns_are_refused():
    with pytest.raises(UnreadableTable, match="more than 1,000 different candidate names"):
        check_width(2_000)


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


@pytest.mark.parametrize(
    ("text", "question", "answers"),
    [
        ("Ann,Ben (withdrawn),Cy/2,1,3/3,1,2/1,2,3/3,1,2/3,2,1",
         "Has 'Ben (withdrawn)' withdrawn?", {"yes": "Cy", "no": "Ben (withdrawn)"}),
        ("Name,Ann,Ben,Cy/Mia,1,0,1/Tom,0,1,1/Jo,1,0,0/Sam,0,0,1",
         "The table contains marks", {"the candidate with the most marks wins": "Cy"}),
        ("Name,Ann,Ben,Cy/Mia,Yes,No,Yes/Tom,Yes,No,Yes/Jo,No,Yes,Yes/Sam,No,Yes,No answer",
         "The table contains marks", {"the candidate with the most marks wins": "Cy"}),
        ("Wohnung;Eigentümer;Dach;Lift;Anteile/1;Ames;1;2;320/2;Bird;2;1;85/3;Cole;2;1;85",
         "Does 'Anteile' say", {"no": "Lift", "yes": "Dach"}),
    ],
)  # fmt: skip
def test_clubs_are_asked_what_their_tables_mean(load, text, question, answers):
    doubt = asked(load, text)
    assert doubt.question.startswith(question)
    for answer in doubt.answers:
        if answer.text in answers:
            given = (answer.method or "irv", *answer.read)
            assert winners(load(text, *given)) == (answers[answer.text],)
