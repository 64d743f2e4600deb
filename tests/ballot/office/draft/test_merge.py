"""A ballot paper that two officers have changed keeps the work of both."""

from __future__ import annotations

import pytest

from ballot.office.draft.form import DraftForm, QuestionForm
from ballot.office.draft.merge import fingerprint, merged


def paper(titles: str, **settings: str) -> DraftForm:
    return DraftForm(questions=tuple(QuestionForm(title=t) for t in titles.split()), **settings)


@pytest.mark.parametrize(
    ("sent", "saved", "both", "marked"),
    [
        ("a b mine", "a b theirs", "a b theirs mine", [3]),
        ("a2 b", "a b2", "a2 b2", [2]),
        ("a2 b", "a3 b", "a3 a2 b", [1]),
        ("a b mine", "b a", "b a mine", []),
        ("b a", "a b theirs", "b a theirs", [3]),
        ("a b mine", "b", "b mine", []),
        ("a2 b", "b", "a2 b", []),
        ("b", "a2 b", "a2 b", [1]),
        ("a b same", "a b same more", "a b same more", [4]),
    ],
)
def test_questions_of_both_sides_stay(sent: str, saved: str, both: str, marked: list[int]) -> None:
    found = merged(fingerprint(paper("a b")), paper(sent), paper(saved))
    assert (found.draft, found.questions) == (paper(both), marked)


@pytest.mark.parametrize("sent", ["a b mine", "a2 b", "b2"])
@pytest.mark.parametrize("saved", ["b", "a3 b"])
def test_a_removed_or_rewritten_question_is_named_as_it_was_shown(sent: str, saved: str) -> None:
    found = merged(fingerprint(paper("a b")), paper(sent), paper(saved), ["a", "b"])
    assert (found.dropped, found.is_reordered) == (["a"], False)


def test_a_new_order_is_reported() -> None:
    assert merged(fingerprint(paper("a b")), paper("a2 b"), paper("b a")).is_reordered


def test_a_setting_that_both_have_changed_is_reported() -> None:
    sent = paper("a", title="Mine", proxies="2")
    saved = paper("a", title="Theirs", secret="1")
    found = merged(fingerprint(paper("a")), sent, saved)
    assert found.draft == paper("a", title="Mine", proxies="2", secret="1")
    assert found.settings == {"title": "Theirs", "secret": "1"}


def test_without_a_fingerprint_nothing_is_dropped() -> None:
    assert merged([], paper("a mine"), paper("a theirs")).draft == paper("a theirs mine")
