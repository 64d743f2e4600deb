"""Tellers can spell a candidate's name their own way, as long as it fits only one."""

import pytest

from ballot.election.messages import CandidateChanges, NewName
from tests.ballot.office.test_paper_ballots import read
from tests.ballot.samples import chosen, definition, ranked

NAMES = CandidateChanges(
    names=(NewName("a", "Pat O\u2019Neil"), NewName("b", "René Roy"), NewName("c", "Rene Roy"))
)


@pytest.mark.parametrize(
    "table",
    [
        "1st,2nd\nPat O'Neil,René Roy\nRene Roy,Pat ONeil",
        '1st,2nd\n"O\'Neil, Pat",René Roy\nRene Roy,Pat O\u2019Neil',
        "Chair [ONeil Pat],Chair [René Roy],Chair [Rene Roy]\n1,2,\n2,,1",
    ],
)
def test_other_spellings_count_and_exact_names_stay_apart(table):
    assert read(table.encode(), definition("irv"), NAMES) == {ranked("a b"): 1, ranked("c a"): 1}


def test_a_comma_in_a_name_makes_no_second_choice():
    table = b'Choice\n"O\'Neil, Pat"\nPat ONeil\nRene Roy'
    assert read(table, definition("plurality"), NAMES) == {chosen("v", "a"): 2, chosen("v", "c"): 1}


@pytest.mark.parametrize(
    "table", ["1st,2nd\nRoy Rene,Pat O'Neil", "Pat ONeil,Pat O\u2019Neil,Rene Roy\n1,2,3\n3,1,2"]
)
def test_a_spelling_never_merges_two_candidates(table):
    with pytest.raises(ValueError, match="Not on the ballot paper"):
        read(table.encode(), definition("irv"), NAMES)


def test_a_column_that_numbers_the_ballots_is_not_an_answer():
    found = read(b"No.,Yes,No\n1,x,\n2,,x\n3,x,", definition("motion"))
    assert found == {chosen("v", ["yes"]): 2, chosen("v", ["no"]): 1}
