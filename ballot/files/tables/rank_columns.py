"""Tells the columns of a ranking from other columns that repeat the candidates' names."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from ballot.files.sheets.cells import key, kind_of, rank_in_header
from ballot.files.tables.headings import NOBODY, numbered, words_of
from ballot.files.tables.questions import Answer, Doubt, answer
from ballot.files.tables.roles import FEW, Body, is_year

WHICH_RANKS = "Which columns contain the ranking?"

_ABOUT_FIRST = words_of("top best main favourite favorite preferred choice vote pick")
_ABOUT_BACKUP = words_of("next further other reserve backup fallback alternate alternative")
_ABOUT_LATER = words_of("then last final preference rank place letzte wahl dernier choix")
_ABOUT_RANK = _ABOUT_FIRST | _ABOUT_BACKUP | _ABOUT_LATER
_FILLERS = words_of("my your the optional if any")


def stated_ranks(body: Body, columns: Iterable[int]) -> dict[int, int]:
    """Returns the rank of each of these columns whose heading states one."""
    ranks = {}
    for j in columns:
        found = rank_in_header(body.headings[j])
        if found and not is_year(body.headings[j]):
            ranks[j] = found[0]
    return ranks


def in_rank_order(body: Body, columns: Sequence[int]) -> list[int]:
    """Sorts columns by rank. One that states no rank follows all ranks before it."""
    # Under "3rd choice, 2nd choice, Favourite", the ranking starts on the right.
    stated = [*stated_ranks(body, sorted(columns)[:-1]).values()]
    is_backwards = len(stated) > 1 and stated == [*range(len(columns), 1, -1)]

    places = {}
    highest = 0
    for j in sorted(columns, reverse=is_backwards):
        found = rank_in_header(body.headings[j])
        places[j] = found[0] if found else highest
        highest = max(highest, places[j])
    return sorted(places, key=places.__getitem__)


def is_further_rank(body: Body, j: int, ranks: dict[int, int]) -> bool:
    """Returns whether a column such as "Top choice" belongs to the columns with these ranks."""
    return _is_rank_by_headings(body, j, ranks) or _continues_ranking(body, j, ranks)


def _is_rank_by_headings(body: Body, j: int, ranks: dict[int, int]) -> bool:
    """Returns whether a column's heading, or a gap among the others, makes it a rank."""
    before = next((rank for i, rank in reversed(ranks.items()) if i < j), 0)
    after = next((rank for i, rank in ranks.items() if i > j), None)
    if not before and 1 in ranks.values():  # "Favourite" can precede "Backup choice 1"
        words = words_of(body.headings[j]) - _FILLERS
        has_backups = j + 1 in ranks and bool(words_of(body.headings[j + 1]) & _ABOUT_BACKUP)
        is_first = has_backups or (bool(words) and words <= _ABOUT_FIRST)
        return is_first and not _repeats_choices(body, j, ranks)
    if after == before + 1:
        return False  # no rank is missing here
    if after == before + 2 and j + 1 in ranks:
        return True
    if after == 2 and j + 1 in ranks and 1 not in ranks.values():
        return True  # the first choice of the next question
    if _repeats_choices(body, j, ranks):
        return False
    if after is not None and after > before + 2:
        return True  # one of several missing ranks

    numbers, text = numbered(body.headings[j])
    shared = {word for i in ranks for word in words_of(body.headings[i])}
    has_next_number = any(before < n <= before + len(body.headings) for n in numbers)
    return has_next_number or words_of(text) <= _ABOUT_RANK | _FILLERS | shared


def _continues_ranking(body: Body, j: int, ranks: dict[int, int]) -> bool:
    """Returns whether a column after the ranks adds a new name to ballots that use them all.

    Its heading does not matter, but at least 90% of its names must do so (see `FEW`).
    """
    if j < max(ranks):
        return False

    rows = [row for row in body.rows if _is_name(row[j])]
    faulty = 0
    for row in rows:
        earlier = [row[i] for i in ranks]
        has_gap = any(kind_of(cell) == "blank" for cell in earlier)
        faulty += has_gap or key(row[j]) in map(key, earlier)
    return faulty <= FEW * len(rows)  # a few voters always repeat a name or skip a rank


def note_guessed_ranks(body: Body, columns: Sequence[int]) -> None:
    """Adds a note, in case it matters, about columns that are ranks only by their cells."""
    ranks = stated_ranks(body, columns)
    if len(ranks) < 2:
        return
    guessed = [j for j in columns if j > max(ranks) and not _is_rank_by_headings(body, j, ranks)]
    if guessed:
        without, included = _answers(body, columns, guessed)
        body.doubts.append(
            Doubt("Where does the ranking end?", (included, without), is_implied=True)
        )


def note_other_order(body: Body, columns: Sequence[int]) -> None:
    """Adds a note, if it matters, about "Chair 2,Chair 1": the numbers may be ranks or points."""
    numbers = {j: numbered(body.headings[j])[0] for j in columns}
    by_number = sorted(columns, key=numbers.__getitem__)
    is_series = [numbers[j] for j in by_number] == [(n + 1,) for n in range(len(columns))]
    if not is_series or by_number == [*columns]:
        return

    def in_order(text: str, order: Sequence[int]) -> Answer:
        return answer(text, "shape=ranking", f"columns={','.join(f'{j + 1}' for j in order)}")

    answers = (in_order("from left to right", columns), in_order("by their numbers", by_number))
    question = "In which order are the columns ranked?"
    body.doubts.append(Doubt(question, answers, is_implied=True, has_default=True))


def note_possible_ranks(body: Body, columns: Sequence[int], ignored: Iterable[int]) -> None:
    """Adds a note, in case it matters, about ignored columns that might continue the ranking."""
    more = [j for j in ignored if j > max(columns) and not _repeats_choices(body, j, columns)]
    if more:
        answers = _answers(body, [*columns, *more], more)
        body.doubts.append(Doubt(WHICH_RANKS, answers, is_implied=True))


def _answers(body: Body, columns: Sequence[int], more: Sequence[int]) -> tuple[Answer, Answer]:
    """Returns two answers: the ranking in `columns` without the columns `more`, and with them."""
    labels = ", ".join(repr(body.label(j)) for j in more)
    span = ",".join(f"{j + 1}" for j in columns)
    return (
        answer("ranks only where a heading names one", *(f"ignore={body.label(j)}" for j in more)),
        answer(f"further ranks under {labels}", "shape=ranking", f"columns={span}"),
    )


def _is_name(cell: str) -> bool:
    return kind_of(cell) == "text" and key(cell) not in NOBODY


def _repeats_choices(body: Body, j: int, ranking: Iterable[int]) -> bool:
    """Returns whether a column often names someone whom the same ballot has already ranked."""
    question = [*ranking]
    nearest = min(question, key=lambda i: (i > j, abs(i - j)))
    title = numbered(body.headings[nearest])[1]
    question = [i for i in question if numbered(body.headings[i])[1] == title]

    rows = (row for row in body.rows if _is_name(row[j]))
    repeats = sum(any(key(row[j]) == key(row[i]) for i in question) for row in rows)
    return repeats > 2 * FEW * len(body.rows)
