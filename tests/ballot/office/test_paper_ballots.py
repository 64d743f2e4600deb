"""The content of a box, as officers type it or load it from a table."""

from __future__ import annotations

import pytest

from ballot.election.messages import CandidateChanges, Choice, NewName
from ballot.office.database import OfficeError
from ballot.office.paper_ballots import check_box, from_totals
from ballot.office.paper_table import read_table
from tests.ballot.samples import chosen, definition, ranked, spoilt
from tests.support.errors import raises

NONE = CandidateChanges()


def read(text, what, changes=NONE, name="box.csv", language=""):
    return {choice: n for n, choice in read_table(name, text, what, changes, language).ballots}


def test_totals_say_what_is_on_ballots_with_one_choice():
    totals = {"a": "1 200", "b": "", "c": "0", "blank": "2", "informal": "1"}
    assert from_totals(definition("plurality"), totals) == (
        *((1200, chosen("v", "a")), (2, spoilt("blank")), (1, spoilt("informal"))),
    )
    motion = from_totals(definition("motion"), {"yes": "3", "no": "4"})
    assert motion == ((3, Choice("v", (("yes",),))), (4, Choice("v", (("no",),))))


@pytest.mark.parametrize("what", [definition("irv"), definition("plurality", seats=2)])
def test_totals_of_ballots_with_several_choices_are_refused(what):
    with pytest.raises(OfficeError, match="more than one"):
        from_totals(what, {"a": "1"})


@pytest.mark.parametrize("text", ["-1", "1.5", "x", "٣", "99999999"])
def test_what_is_no_number_of_ballots(text):
    with raises(OfficeError, "“A question”, a:", "number"):
        from_totals(definition("plurality"), {"a": text})


def test_each_question_has_all_ballots_of_the_box():
    sealed = {"1": definition("plurality"), "2": definition("motion")}
    two, three = ((2, chosen("v", "a")),), ((3, Choice("v", (("yes",),))),)
    check_box(sealed, 2, {"1": two})
    with pytest.raises(OfficeError, match="2 ballots were in the box, but “A question” has 3"):
        check_box(sealed, 2, {"1": two, "2": three})


def test_a_table_has_the_names_on_the_ballot_or_those_of_before():
    table = b"1st,2nd\na,B\n c ,\nCora,a\n"
    changes = CandidateChanges(names=(NewName("c", "Cora"),))
    assert read(table, definition("irv"), changes) == {
        **{ranked("a b"): 1, ranked("c"): 1, ranked("c a"): 1},
    }


def test_names_that_are_not_on_the_ballot():
    with raises(ValueError, "box.csv", "“A question”", "“Zoe”"):
        read(b"choice\nZoe\na\n", definition("plurality"))


def test_too_many_choices_on_paper_are_counted_as_such():
    table = b"a,b,c\n1,1,\n1,,\n"
    assert read(table, definition("plurality")) == {spoilt("overvote"): 1, chosen("v", "a"): 1}


def test_a_motion_has_one_answer():
    found = read(b"answer\nYes\nno\nyes\n", definition("motion"))
    assert found == {Choice("v", (("yes",),)): 2, Choice("v", (("no",),)): 1}


def test_a_file_that_is_no_table_is_one_clear_error():
    with pytest.raises(ValueError, match=r"^box\.csv: .*PDF"):
        read(b"%PDF-1.7 x", definition("plurality"))


def test_further_choices_of_a_ballot_without_ranks_count():
    what = definition("plurality", "a b c d", seats=2, max_choices=3)
    names = b"1st choice,2nd choice,3rd choice\na,b,c\na,b,c\nd,b,c\n"
    marks = b"a,b,c,d\n1,1,1,\n1,1,1,\n,1,1,1\n"
    for table in (names, marks):
        assert read(table, what) == {
            chosen("v", "abc"): 2,
            chosen("v", "dbc" if table is names else "bcd"): 1,
        }
    assert read(b"a,b,c,d\n1,1,1,1\n", what) == {spoilt("overvote"): 1}


def test_a_column_with_names_is_never_left_out_silently():
    with raises(ValueError, "“b”", "ignored"):
        read(b"1st choice,2nd choice,Note\na,c,\nc,a,b\n", definition("irv"))
    found = read(b"1st choice,2nd choice\na,b\novervote,\n", definition("irv"))
    assert found[ranked("a b")] == 1


def test_blank_ballots_need_no_table():
    assert from_totals(definition("irv"), {"blank": "3", "informal": ""}) == ((3, spoilt("blank")),)


def test_a_ballot_that_one_question_refuses_is_found_before_another_one_closes():
    what = definition("irv", max_ranks=2)
    with pytest.raises(OfficeError, match="“A question”: 3 ranks, at most 2 allowed"):
        check_box({"1": what}, 1, {"1": ((1, ranked("a b c")),)})


def named(**names):
    return CandidateChanges(names=tuple(NewName(*each) for each in names.items()))


@pytest.mark.parametrize(
    ("table", "ballots"),
    [
        ("a,b,c\n" + "1,2,3\n" * 4 + "2,3,1\n2,,\n", {"a b c": 4, "c a b": 1, "- a": 1}),
        ("Box 1\n\nNo.;c;b;a\n1;2;;\n2;2;3;1\n", {"- c": 1, "a c b": 1}),
        ("a,b,c\n2\n3\n3,1\n2,3\n", {"b": 1, "c": 1, "c a": 1, "b c": 1}),
        ("a,b\nc,a\nb,c\n", {"a b": 1, "c a": 1, "b c": 1}),
        ("1st,2nd\n" + "a,b\nb,a\n" * 2 + "c,d\n", {"a b": 2, "b a": 2, "c d": 1}),
    ],
)
def test_the_sealed_question_says_what_a_table_means(table, ballots):
    found = read(table.encode(), definition("irv", "a b c d"))
    assert found == {ranked(text): n for text, n in ballots.items()}


@pytest.mark.parametrize(
    "table", [b"Answer\nFor\nagainst\nFor\n", b"Against\nFor\nFor\n", b"For,Against\nx,\n,x\nx,\n"]
)
def test_a_motion_takes_its_own_answers(table):
    found = read(table, definition("motion"), named(yes="For", no="Against"))
    assert found == {Choice("v", (("yes",),)): 2, Choice("v", (("no",),)): 1}


def test_a_candidate_can_be_called_like_no_choice():
    found = read(b"choice\nSkip\nSkip\nb\nb\nb\n", definition("plurality"), named(a="Skip"))
    assert found == {chosen("v", "a"): 2, chosen("v", "b"): 3}


def test_scores_are_on_the_sealed_scale():
    assert read(b"a,b,c\n" + b"3,2,1\n" * 3, definition("star")) == {
        Choice("s", ((), (), ("a",), ("b",), ("c",))): 3
    }
    with raises(ValueError, "is 9", "0 to 5"):
        read(b"a,b,c\n9,8,7\n9,7,7\n", definition("star"))


def test_a_misspelled_heading_is_not_set_aside():
    with raises(ValueError, "“Zoe”"):
        read(b"a,b,Zoe\n1,2,1\n2,1,1\n1,2,2\n2,1,2\n", definition("irv"))


def test_a_doubt_is_raised_even_if_the_winner_on_paper_is_the_same():
    with raises(ValueError, "the words in the cells", "make this clear"):
        read(b"a,b,c\nOK,(OK),\nOK,,OK\nOK,OK,\nOK,,\n", definition("approval"))


@pytest.mark.parametrize("table", [b"a,b,c\n1,2,3\n1,what,2\n3,2,1\n", b"hello\n"])
def test_errors_recommend_no_option_of_a_command(table):
    with pytest.raises(ValueError, match=r"^box\.csv") as error:
        read(table, definition("irv"))
    assert "--" not in str(error.value)


@pytest.mark.parametrize(
    ("method", "table"),
    [
        ("plurality", "Choice\na\nInvalid\nb\nBlank\na\nspoilt"),
        ("plurality", "Choice\na\nOngeldig\nb\nBlank\nOngeldig\na"),
        ("plurality", "Candidate,Votes\na,2\nb,1\nBlank,1\nInvalid,2"),
        ("motion", "Answer\nYes\nInvalid\nNo\nBlank\nYes\nInvalid"),
        ("irv", "1st,2nd\na,b\nInvalid,\nb,a\nBlank,\nInvalid,-\na,Invalid"),
    ],
)
def test_an_invalid_row_is_not_a_blank_ballot(method, table):
    found = read(table.encode(), definition(method), language="nl")
    assert found[spoilt("informal")] == 2
    assert sum(found.values()) == 6


@pytest.mark.parametrize(
    "rows",
    [
        ["x,,", ",x,", ",,", "Invalid,,", "Invalid,,"],
        ["Invalid,,", "x,,", ",x,", ",,", ",,Invalid"],
        ["x,,", "Invalid,,", ",,", ",x,", "Invalid,,", "Counted by Pia,,"],
    ],
    ids=["last", "first", "above a signature"],
)
def test_an_invalid_row_counts_anywhere_below_the_candidates(rows):
    found = read("\n".join(["a,b,c", *rows]).encode(), definition("plurality", seats=2))
    assert found[spoilt("informal")] == 2
    assert sum(found.values()) == 5


def test_an_answer_can_be_called_like_an_invalid_ballot():
    found = read(b"Answer\nYes\nInvalid\nYes", definition("motion"), named(no="Invalid"))
    assert found == {chosen("v", ["yes"]): 2, chosen("v", ["no"]): 1}


def test_rejected_is_an_unclear_answer_to_a_motion():
    with raises(ValueError, "“Rejected”"):
        read(b"Answer\nYes\nRejected\nNo\nYes", definition("motion"))
