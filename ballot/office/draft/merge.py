"""Combines a ballot paper that an officer sends with what others have saved in the meantime.

The form has the `fingerprint` of the paper that it began with, which tells who has changed what.
"""

from __future__ import annotations

import hashlib
from collections.abc import Sequence

import msgspec
from msgspec.structs import replace

from ballot.office.draft.form import DraftForm, QuestionForm

SETTINGS = tuple(name for name in DraftForm.__struct_fields__ if name != "questions")


class Merged(msgspec.Struct, frozen=True):
    """A paper with the changes of both sides, which nobody has seen yet.

    - questions: the numbers, from 1, of those that the other side has added or changed
    - settings: the other side's value of each setting that it has changed. If both have changed
      one, `draft` has the sender's
    - dropped: the earlier titles of the questions that the other side has removed or renamed
    - candidates: the names that it has added and removed, by the number of the question
    - is_reordered: whether the other side has moved questions
    """

    draft: DraftForm
    questions: list[int]
    settings: dict[str, str]
    dropped: list[str]
    candidates: dict[int, tuple[list[str], list[str]]]
    is_reordered: bool


def fingerprint(draft: DraftForm) -> list[str]:
    """Returns a hash of each setting, and then of each question.

    A paper keeps them when a browser sends its form back unchanged.
    """
    plain = replace(
        draft,
        opens=draft.opens.replace("T", " "),
        closes=draft.closes.replace("T", " "),
        language=draft.language or "en",
    )
    settings = [_hash(getattr(plain, name)) for name in SETTINGS]
    return settings + [_hash(_plain(each)) for each in draft.questions]


def _plain(question: QuestionForm) -> QuestionForm:
    return replace(
        question,
        seats="1" if question.has_one_seat else question.seats,
        statements=tuple(sorted(question.statements)),
        bloc="",
        turnout=question.min_turnout,
    )


def _hash(value: object) -> str:
    return hashlib.sha256(msgspec.json.encode(value)).hexdigest()[:16]


def _difference(old: list[str], new: list[str]) -> tuple[list[str], list[str]]:
    """Returns the names that were added, and those that were removed."""
    return [name for name in new if name not in old], [name for name in old if name not in new]


def merged(
    shown: list[str], sent: DraftForm, saved: DraftForm, titles: Sequence[str] = ()
) -> Merged:
    """Returns `sent` with the changes from the paper with the fingerprint `shown` to `saved`.

    If both sides have changed a question, both versions stay. Without a fingerprint, every
    difference counts as a change of both. `titles` are those of the questions that were shown: if
    both sides have changed or removed one, neither paper has its title any more.
    """
    size = len(SETTINGS)
    mine, theirs = fingerprint(sent), fingerprint(saved)
    settings, taken = {}, {}
    before = shown[:size] if len(shown) >= size else [""] * size
    for name, old, own, other in zip(SETTINGS, before, mine, theirs, strict=False):
        if other not in (old, own):
            settings[name] = getattr(saved, name)
            if own == old:
                taken[name] = settings[name]

    before, mine, theirs = shown[size:], mine[size:], theirs[size:]
    own_rows = [*zip(mine, sent.questions, strict=True)]
    other_rows = [*zip(theirs, saved.questions, strict=True)]
    gone = {*before} - {*theirs}
    new = {*theirs} - {*before, *mine}
    rows = [row for row in own_rows if row[0] not in gone]
    shared = {*before} & {*mine} & {*theirs}
    first, kept, last = ([h for h in side if h in shared] for side in (before, mine, theirs))
    if kept == first and len(kept) == len(last):  # only the other side can have moved questions
        moved = (row for row in other_rows if row[0] in shared)
        rows = [next(moved) if row[0] in shared else row for row in rows]
    for place, row in enumerate(other_rows):
        if row[0] in new:
            rows.insert(place, row)
    title_of = {hashed: question.title for hashed, question in own_rows}
    title_of.update(zip(before, titles, strict=False))
    changed = {number: q for number, (hashed, q) in enumerate(rows, start=1) if hashed in new}
    still_there = {question.title for hashed, question in other_rows if hashed not in before}
    earlier = {question.title: question.names for hashed, question in own_rows if hashed in gone}
    return Merged(
        replace(sent, **taken, questions=tuple(question for _, question in rows)),
        [*changed],
        settings,
        [t for h in before if h in gone and (t := title_of.get(h, "")) not in still_there],
        {
            n: _difference(earlier[q.title], q.names)
            for n, q in changed.items()
            if q.title in earlier
        },
        [h for h in before if h in theirs] != [h for h in theirs if h in before],
    )
