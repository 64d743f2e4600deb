"""The tables of a result in a terminal."""

from ballot.report.names import text_width
from ballot.report.result_text import _table


def test_names_are_aligned_by_their_columns():
    rows = [("山田太郎", "12"), ("Zoe\u0308", "7"), ("Ann", "3")]

    assert [*_table(("candidate", "votes"), rows)] == [
        "candidate  votes",
        "山田太郎      12",
        "Zoe\u0308            7",
        "Ann            3",
    ]


def test_a_wide_name_is_cut_by_its_columns_and_keeps_its_number():
    _, wide, narrow = _table(("", "n"), [("山" * 20 + " #2", "1"), ("a" * 40 + " #2", "1")])

    assert wide == "山" * 10 + "… #2  1"
    assert narrow == "a" * 20 + "… #2  1"


def test_a_wide_letter_needs_more_room_in_a_chart():
    assert [text_width(letter) for letter in "aA山"] == [1.0, 1.2, 1.8]
