"""Converts between a ballot and the fields of its HTML form.

The field `q1` has the chosen candidates of the first question. For ranks and scores, `q1.heron` has
the number of a candidate.
"""

from __future__ import annotations

import random
from collections.abc import Collection, Mapping
from typing import TYPE_CHECKING, Literal

import msgspec

from ballot.election import messages as m
from ballot.election.scores import choice_to_scores
from ballot.election.short_names import Name
from ballot.election.validation import (
    KIND_OF_METHOD,
    choice_problem,
    motion_answers,
    numbers_to_choice,
)
from ballot.i18n.language import current, later, say
from ballot.i18n.numbers import whole_number
from ballot.office.draft.form import is_link, wording_of
from ballot.report.conditions import conditions
from ballot.report.names import candidate_names, visible
from ballot.web.voting import voter_texts as texts

if TYPE_CHECKING:  # jobs use this module, and load no web framework
    from ballot.web.base.forms import Form

Kind = Literal["ranked", "scores", "one", "some"]
NAMES_SHOWN = 5
"""Of a ballot in one line."""
CAPTION_CHARS_MAX = 60
"""A few words such as "Treasurer since 2021" need no more room than the line that unfolds them."""
TOO_MANY = later("too many marks")


class FormError(Exception):
    """The ballot could not count. The message tells the voter what to change."""


class CodeError(FormError):
    """The code is missing or wrong. No other error shows it: people send screenshots for help."""


class MarkError(FormError):
    """A mistake in the marks for the question with this number."""

    def __init__(self, number: int, text: str) -> None:
        super().__init__(text)
        self.number = number


class CandidateRow(msgspec.Struct, frozen=True):
    """A candidate on the page. `value` is its rank or score, or "1" if it is chosen."""

    id: str
    name: Name
    about: str
    link: str
    value: str


class QuestionFields(msgspec.Struct, frozen=True):
    """A question on the page. `most` is the limit of ranks or choices, or the best score.

    `can_abstain` says that people can abstain: then nobody needs "I do not choose". `rules` are the
    `conditions` of the contest. `folds` says that the texts about its candidates are folded: all or
    none, so that no candidate stands out.
    """

    number: int
    title: str
    about: str
    kind: Kind
    most: int
    hint: str
    rows: tuple[CandidateRow, ...]
    can_abstain: bool
    rules: tuple[str, ...]
    folds: bool


def first(form: Form, name: str) -> str:
    """Returns the first text of a form with this name, or nothing."""
    return "".join(form.get(name, ())[:1])


def kind_of(contest: m.Contest) -> Kind:
    """Returns how people fill in a question."""
    letter = KIND_OF_METHOD[contest.method]
    if letter == "r":
        return "ranked"
    if letter == "s":
        return "scores"
    return "one" if contest.method == "motion" or most_marks(contest) == 1 else "some"


def question(number: int, definition: m.Definition, form: Form, seed: str) -> QuestionFields:
    """Returns a question with the marks of a form.

    Each voter sees the candidates in another order, which `seed` decides; not in a motion.
    """
    contest, kind = definition.contest, kind_of(definition.contest)
    names = candidate_names(contest)
    chosen = form.get(f"q{number}", ())
    rows = [
        CandidateRow(
            each.id,
            names[each.id],
            "" if is_link(each.about) else each.about or "",
            str(each.about) if is_link(each.about) else "",
            ("1" if each.id in chosen else "")
            if kind in ("one", "some")
            else first(form, f"q{number}.{each.id}"),
        )
        for each in contest.candidates
    ]
    if contest.method != "motion":
        nobody = {each.id for each in contest.candidates if each.none_of_the_above}
        last = [row for row in rows if row.id in nobody]
        rows = [row for row in rows if row.id not in nobody]
        random.Random(f"{seed} {number}").shuffle(rows)
        rows += last
    most = most_marks(contest)
    hint = texts.hint(kind, most, len(rows))
    if contest.method == "star" and contest.seats > 1:
        hint += " " + say(texts.FOR_EACH_SEAT)
    return QuestionFields(
        number,
        definition.title,
        wording_of(definition, is_first=number == 1),
        kind,
        most,
        hint,
        tuple(rows),
        contest.method == "motion" and "abstain" in motion_answers(contest),
        conditions(definition),
        not all(_is_caption(row.about) for row in rows),
    )


def _is_caption(about: str) -> bool:
    """Returns whether a text is one short line without links, which can stand beside a name."""
    return len(about) <= CAPTION_CHARS_MAX and about.isprintable() and "://" not in about


def most_marks(contest: m.Contest) -> int:
    """Returns the limit of ranks or choices, or the best score."""
    letter = KIND_OF_METHOD[contest.method]
    if letter == "s":
        return contest.rules.max_score or m.SCORE_MAX
    if letter == "r":
        return min(contest.max_ranks or len(contest.candidates), len(contest.candidates))
    return 1 if contest.method == "motion" else contest.choices_limit


def read_choice(number: int, definition: m.Definition, form: Form) -> m.Choice:
    """Returns the choice in a form. Raises MarkError for one that could not count."""
    try:
        return _choice(number, definition, form)
    except FormError as error:
        raise MarkError(number, str(error)) from None


def _choice(number: int, definition: m.Definition, form: Form) -> m.Choice:
    contest, kind = definition.contest, kind_of(definition.contest)
    ids, title = [each.id for each in contest.candidates], visible(definition.title)
    if kind in ("one", "some"):
        chosen = {id for id in form.get(f"q{number}", ()) if id}
        if len(chosen) > most_marks(contest):
            raise FormError(texts.too_many(title, most_marks(contest)))
        if not chosen <= {*ids}:
            raise FormError(say(texts.NO_SUCH_VOTE))  # no page of this site sends this
        numbers = {id: 1 for id in ids if id in chosen}
    else:
        numbers = {
            id: _number(value, title, most_marks(contest))
            for id in ids
            if (value := first(form, f"q{number}.{id}").strip())
        }
        if kind == "ranked" and not contest.rules.ties_allowed:
            _check_ranks(numbers, definition)
    choice = numbers_to_choice(contest, numbers)
    if choice_problem(contest, choice):
        text = later(
            "{title}: these choices are not valid. Please reload this page and choose again."
        )
        raise FormError(say(text, title=title))
    return choice


def has_mark(number: int, ids: Collection[str], form: Form) -> bool:
    """Returns whether a form has a mark for one of these candidates."""
    ranked = ("".join(form.get(f"q{number}.{id}", ())).strip(" 0") for id in ids)
    return any(ranked) or not {*ids}.isdisjoint(form.get(f"q{number}", ()))


def _number(value: str, title: str, most: int) -> int:
    if (number := whole_number(value, 4)) is None or number > most:
        text = later("{title}: “{value}” is not valid. Use whole numbers up to {most}.")
        raise FormError(say(text, title=title, value=value[:20], most=most))
    return number


def _check_ranks(numbers: Mapping[str, int], definition: m.Definition) -> None:
    """Raises FormError if several candidates have the same rank."""
    for rank in sorted({*numbers.values()} - {0}):
        ids = [id for id, number in numbers.items() if number == rank]
        if len(ids) > 1:
            names = candidate_names(definition.contest)
            title, who = visible(definition.title), current().listing(names[id].short for id in ids)
            text = later(
                "{title}: you have given the same number, {rank}, to {names}. Give each a "
                "different number."
            )
            raise FormError(say(text, title=title, rank=rank, names=who))


def marks_of(contest: m.Contest, choice: m.Choice) -> list[tuple[str, str]]:
    """Returns (mark, id) of each chosen candidate, the best one first. A mark may be empty."""
    if choice.kind == "x":
        return []
    if choice.kind == "s":
        scores = choice_to_scores(choice, contest)
        return [(str(scores[id]), id) for ids in choice.marks for id in ids]
    ranks = enumerate(choice.marks, start=1)
    return [(str(rank) if choice.kind == "r" else "", id) for rank, ids in ranks for id in ids]


def fields(number: int, contest: m.Contest, choice: m.Choice) -> list[tuple[str, str]]:
    """Returns the fields of a form that has this choice."""
    if choice.kind == "s":
        scores = choice_to_scores(choice, contest)
        return [(f"q{number}.{id}", str(score)) for id, score in scores.items()]
    marks = marks_of(contest, choice)
    return [(f"q{number}.{id}", rank) if rank else (f"q{number}", id) for rank, id in marks]


def summary(contest: m.Contest, choice: m.Choice) -> list[tuple[str, str]]:
    """Returns `marks_of` with the names of the candidates."""
    names = candidate_names(contest)
    return [(mark, names[id].full) for mark, id in marks_of(contest, choice)]


def score_summary(
    contest: m.Contest, choice: m.Choice, withdrawn: Collection[str]
) -> list[tuple[str, str]]:
    """Returns pairs such as ("5 of 5", "Ann"), the best first. Those who got 0 come last."""
    names, scores = candidate_names(contest), choice_to_scores(choice, contest)
    zeros = {id: 0 for id in names if id not in scores and id not in withdrawn}
    most = most_marks(contest)
    return [(texts.score(score, most), names[id].full) for id, score in (scores | zeros).items()]


def marked(choice: m.Choice, mark: str, name: str) -> str:
    """Returns a name with its score or its rank, such as "Ann 5" or "1. Ann"."""
    return f"{name} {mark}" if choice.kind == "s" else f"{mark}. {name}" if mark else name


def in_words(contest: m.Contest, choice: m.Choice) -> str:
    """Returns a ballot in one line, such as "1. Ann, 2. Bo"."""
    overvote = m.Candidate(m.UNKNOWN_CANDIDATE, say(TOO_MANY))
    contest = msgspec.structs.replace(contest, candidates=(*contest.candidates, overvote))
    words = [marked(choice, *each) for each in dict.fromkeys(summary(contest, choice))]
    if not words:
        return say("no vote")
    if len(words) <= NAMES_SHOWN + 1:
        return current().comma.join(words)
    more = say("and {n} more", n=len(words) - NAMES_SHOWN)
    return current().comma.join([*words[:NAMES_SHOWN], more])
