"""The ballot paper: from the form of the officers to the definitions of its questions."""

from __future__ import annotations

from typing import Any

import pytest

from ballot.election.quorum import share
from ballot.office.draft.form import (
    METHODS,
    BadDraft,
    DraftForm,
    QuestionForm,
    definitions,
    draft_of,
    form_of,
    motion_buttons,
    with_motions,
)

BOARD = QuestionForm(
    title="Who joins the board?",
    method="stv-scottish-wigm",
    seats="2",
    choices="3",
    candidates="Ann Lee https://ann.example/me\n\n Bo  Ruiz \nÅsa Ek\n李",
)
MOTION = QuestionForm(title="A new boat?", quorum="25%", majority="2/3")
PAPER = DraftForm(title="General meeting", time_zone="Europe/Berlin", questions=(BOARD, MOTION))


def test_a_paper_with_two_questions() -> None:
    board, motion = definitions(PAPER, "lake/board").values()
    people = {each.id: (each.name, each.about or "") for each in board.contest.candidates}
    assert people == {
        "ann-lee": ("Ann Lee", "https://ann.example/me"),
        "bo-ruiz": ("Bo Ruiz", ""),
        "asa-ek": ("Åsa Ek", ""),
        "no-name": ("李", ""),
    }
    assert (board.contest.seats, board.contest.max_ranks) == (2, 3)
    assert (motion.contest.rules.threshold, motion.contest.rules.quorum) == ("2/3", "25%")
    assert [each.id for each in motion.contest.candidates] == ["yes", "no", "abstain"]


def test_one_question_has_the_title_of_the_vote() -> None:
    one = DraftForm(title="A new boat?", questions=(QuestionForm(),))
    (definition,) = definitions(one, "lake/boat").values()
    assert definition.title == "A new boat?"


@pytest.mark.parametrize(
    ("of_paper", "of_questions", "copied"),
    [
        ("For members.", ["For a year.", "By the lake."], None),
        ("For members.", ["", "By the lake."], None),
        ("", ["For a year.", ""], None),
        ("For members.\n\n\n\nAll.", ["For a year."], ("For members.\n\nAll.", ["For a year."])),
        ("For members.", [""], None),
        ("", ["For a year."], ("For a year.", [""])),
    ],
)
def test_a_copy_of_a_vote_has_each_text_in_its_place(
    of_paper: str, of_questions: list[str], copied: tuple[str, list[str]] | None
) -> None:
    questions = tuple(QuestionForm(title=f"A {about}?", about=about) for about in of_questions)
    form = DraftForm(title="2027", about=of_paper, questions=questions)
    copy = form_of([*definitions(form, "lake/boat").values()])
    texts = copy.about, [each.about for each in copy.questions]
    assert texts == (copied or (of_paper, of_questions))


@pytest.mark.parametrize("method", METHODS)
def test_each_method_is_possible(method: str) -> None:
    question = QuestionForm(method=method, candidates="" if method == "motion" else "Ann\nBo")
    (definition,) = definitions(DraftForm(title="T", questions=(question,)), "lake/1").values()
    assert definition.contest.method == method


def with_nobody(name: str, **fields: str) -> QuestionForm:
    return QuestionForm(method="approval", candidates=f"Ann\n{name}", none="1", **fields)


def test_members_can_want_nobody() -> None:
    chair = QuestionForm(method="irv", candidates="Ann\nBo", none="1")
    (sealed,) = definitions(DraftForm(title="T", questions=(chair,)), "lake/1").values()
    *people, nobody = sealed.contest.candidates
    assert (nobody.name, nobody.none_of_the_above) == ("None of these", True)
    assert not any(each.none_of_the_above for each in people)
    (copy,) = form_of([sealed]).questions
    assert (copy.candidates, copy.none) == ("Ann\nBo", "1")


def test_the_form_comes_back_as_it_was_sent() -> None:
    sent: dict[str, Any] = {name: getattr(PAPER, name) for name in ("title", "time_zone")}
    for number, question in enumerate(PAPER.questions, start=1):
        for name in {*QuestionForm.__struct_fields__} - {"statements", "ordinary"}:
            sent[f"{name}{number}"] = getattr(question, name).replace("\n", "\r\n")
    assert draft_of(sent) == PAPER


@pytest.mark.parametrize(
    ("change", "problem"),
    [
        ({"title": ""}, "needs a title"),
        ({"opens": "soon"}, "is not a time"),
        ({"opens": "2099-01-02 10:00", "closes": "2099-01-01 10:00"}, "close before it opens"),
        ({"questions": ()}, "0 questions"),
        ({"reminders": "48, soon"}, "Reminders: “soon” is not a number of hours"),
        ({"closes": "2027-10-31T02:30"}, "2027-10-31 02:30 occurs twice in Europe/Berlin"),
        ({"opens": "2027-03-28T02:30"}, "a time before 02:00, or 03:00 or later"),
        ({"questions": (QuestionForm(method="irv"),)}, "Enter the candidates"),
        ({"questions": (QuestionForm(method="irv", candidates="Ann"),)}, "yes-or-no"),
        ({"questions": (QuestionForm(method="irv", candidates="Ann\nann"),)}, "appears twice"),
        ({"questions": (QuestionForm(method="irv", candidates="https://x.y\nA"),)}, "needs a"),
        ({"questions": (QuestionForm(method="?"),)}, "Choose how"),
        (
            {"questions": (QuestionForm(method="irv", candidates="A\nnone of these", none="1"),)},
            "twice",
        ),
        ({"questions": (QuestionForm(quorum="many"),)}, "not a quorum"),
        (
            {
                "questions": (
                    MOTION,
                    QuestionForm(title="Q", method="irv", candidates="A\nB", choices="all"),
                )
            },
            "Question 2: The number",
        ),
        (
            {"questions": (QuestionForm(method="approval", candidates="A\nB", quorum="3"),)},
            "does not use a quorum",
        ),
    ],
)
def test_wrong_papers(change: dict[str, Any], problem: str) -> None:
    fields = {name: getattr(PAPER, name) for name in DraftForm.__struct_fields__}
    with pytest.raises(BadDraft, match=problem):
        definitions(DraftForm(**{**fields, **change}), "lake/1")


@pytest.mark.parametrize(
    ("question", "button"),
    [
        (QuestionForm(method="irv", candidates="Ann Lee https://a.example"), "Ann Lee"),
        (QuestionForm(method="approval", seats="2", candidates="Ann\nBo"), "Ann and Bo"),
        (
            QuestionForm(method="approval", seats="9", candidates="A\nB\nC\nD\nE\nF"),
            "each of 6 candidates",
        ),
        (QuestionForm(method="approval", seats="1", candidates="Ann\nBo"), ""),
        (QuestionForm(method="irv", seats="2", candidates="Ann\nBo"), ""),
        (QuestionForm(method="irv"), ""),
        (QuestionForm(candidates="Yes"), ""),
    ],
)
def test_a_button_asks_yes_or_no_if_all_would_win(question: QuestionForm, button: str) -> None:
    buttons = motion_buttons(DraftForm(questions=(MOTION, question)))
    assert buttons == ({2: f"Ask yes or no about {button}"} if button else {})


@pytest.mark.parametrize(
    ("title", "asked"),
    [("Chair", "Chair: Ann Lee?"), ("Who leads?", "Who leads? Ann Lee?")],
)
def test_a_question_about_each_candidate(title: str, asked: str) -> None:
    alone = QuestionForm(method="irv", about="For a year.", candidates="Ann Lee https://a.example")
    one = with_motions(DraftForm(title=title, questions=(alone,)), 1)
    (definition,) = definitions(one, "lake/1").values()
    assert (definition.title, definition.contest.method) == (asked, "motion")
    assert definition.about == "For a year.\nhttps://a.example"
    both = QuestionForm(title=title, method="approval", seats="2", candidates="Ann Lee\nBo")
    several = with_motions(DraftForm(title="T", questions=(MOTION, both, BOARD)), 2)
    titles = [each.title for each in definitions(several, "lake/1").values()]
    assert titles == [MOTION.title, asked, asked.replace("Ann Lee", "Bo"), BOARD.title]


def test_a_motion_has_its_answers_in_any_language():
    """Rules read the ids, which stay English."""
    polish = QuestionForm(title="Nowa łódź?", yes="Tak", no="Nie", abstain="Wstrzymuję się")
    form = DraftForm(title="Zebranie", questions=(polish,))
    (found,) = definitions(form, "lake/boat").values()
    assert {each.id: each.name for each in found.contest.candidates} == {
        **{"yes": "Tak", "no": "Nie", "abstain": "Wstrzymuję się"},
    }
    (again,) = form_of([found]).questions
    assert (again.yes, again.no, again.abstain) == ("Tak", "Nie", "Wstrzymuję się")
    same = DraftForm(title="Zebranie", questions=(QuestionForm(yes="Tak", no="tak"),))
    with pytest.raises(BadDraft, match="Two answers are the same"):
        definitions(same, "lake/boat")


@pytest.mark.parametrize("majority", ["66.7%", "66,7 %", "66,7\N{NO-BREAK SPACE}%"])
def test_people_write_a_share_as_in_their_language(majority):
    question = QuestionForm(title="A boat?", majority=majority, quorum="25\N{NO-BREAK SPACE}%")
    (sealed,) = definitions(DraftForm(title="Boat", questions=(question,)), "lake/boat").values()
    rules = sealed.contest.rules
    assert (share(str(rules.threshold)), share(str(rules.quorum))) == ((667, 1000), (25, 100))
