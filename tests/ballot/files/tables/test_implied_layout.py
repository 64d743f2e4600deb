"""`--read marks` and `--read ranks` confirm the usual layout of a table."""

from __future__ import annotations

import pytest

from ballot.election.counting.tally import count
from ballot.files.tables.questions import AmbiguousTable, told
from ballot.files.tables.table import load_table

MARKS = ",Oak,Elm,Ash\nUma,x,x,\nVic,x,,x\nWes,,,x\nZoe,x,,\n"
SCORES = ",Oak,Elm,Ash\nUma,5,1,0\nVic,4,0,2\nWes,5,3,3\nZoe,2,2,1\n"
NAMES = "Wish,Fallback\nOak,Elm\nElm,Oak\nOak,Ash\n"


@pytest.fixture
def load(tmp_path):
    def load(text, method, *read):
        file = tmp_path / "trees.csv"
        file.write_text(text)
        return load_table(file, method=method, told=told(read))

    return load


def winners(data):
    return count(data.definition, data.choices).winners


@pytest.mark.parametrize(
    ("text", "method", "read", "other"),
    [
        (MARKS, "approval", "marks", "shape=turned"),
        (SCORES, "star", "scores", "shape=turned"),
        (NAMES, "irv", "ranks", "question=Fallback"),
        (NAMES, "approval", "marks", "question=Fallback"),
    ],
)
def test_a_note_replaces_the_question(load, text, method, read, other):
    with pytest.raises(AmbiguousTable, match=other):
        load(text, method)
    data = load(text, method, read)
    assert winners(data) == ("Oak",)
    (note,) = data.notes
    assert f"--read {other}" in note


def test_a_told_shape_decides_and_needs_no_note(load):
    data = load(SCORES, "star", "scores", "shape=turned")
    assert winners(data) == ("Wes",)
    assert not data.notes


@pytest.mark.parametrize(
    "text",
    [
        MARKS.replace("Oak,Elm,Ash", "Voter 1,Voter 2,Voter 3"),
        "Oak,Elm,Ash\nLike,Like,Hate\nHate,Like,Like\nLike,Hate,Hate\n",
        "Voter,Tree,Answer\nUma,Oak,yes\nUma,Elm,no\nVic,Oak,yes\nVic,Elm,no\n",
    ],
)
def test_a_table_that_speaks_against_the_layout_is_still_a_question(load, text):
    with pytest.raises(AmbiguousTable):
        load(text, "approval", "marks")


def test_other_questions_are_still_asked(load):
    text = "Wish,Fallback,Shares\nOak,Elm,2\nElm,Oak,40\nOak,Ash,7\n"
    with pytest.raises(AmbiguousTable, match="count=Shares"):
        load(text, "irv", "ranks")


@pytest.mark.parametrize(
    "text",
    [
        ",Tree\nUma,Oak\nVic,Elm\nWes,Oak\nYan,Elm\nZoe,Oak\n",
        ",Wish,Fallback\nUma,Oak,Elm\nVic,Elm,Oak\nWes,Oak,Elm\nYan,Elm,Oak\nZoe,Oak,Elm\n",
    ],
)
def test_the_first_ballot_counts_if_the_voters_have_no_heading(load, text):
    assert sum(n for _, n in load(text, "irv", "ranks").choices.items()) == 5
