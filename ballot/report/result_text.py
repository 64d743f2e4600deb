"""The result of a count as plain text: who won, each round, ties, and the rules."""

from __future__ import annotations

import textwrap
from collections.abc import Iterator, Mapping, Sequence

import msgspec

from ballot.election.counting.motion import corrected
from ballot.election.counting.result import Result, Round, Votes
from ballot.election.counting.schulze import UNRANKED
from ballot.election.counting.vacancies import with_copies
from ballot.election.messages import Definition
from ballot.files.no_ballots import RULES_LABEL
from ballot.i18n.numbers import exact, listing, percent
from ballot.report.names import candidate_names, printable, terminal_width
from ballot.report.reason import correction, headline_with_reason, reasons
from ballot.report.rounds import ROUNDED, is_bloc_star, readable, seats_won, star_seats
from ballot.report.sentences import (
    ballots_sentence,
    outcome,
    round_sentences,
    rule_sentences,
    tie_sentences,
)
from ballot.report.shares import in_votes

NAME_COLUMNS_MAX = 24
"""Longer names are cut in tables."""

WIDTH_MIN = 40


def result_text(
    definition: Definition, result: Result, *, width: int, eligible: int | None = None
) -> Iterator[str]:
    """Yields the lines of the text. No line is longer than `width`.

    `eligible` is the number of people who could vote, if it is known.
    """
    result = in_votes(definition, result)
    known = candidate_names(definition.contest)
    names = {c.id: printable(known[c.id].short) for c in with_copies(definition.contest, result)}
    width = max(width, WIDTH_MIN)

    def wrapped(text: str) -> list[str]:
        return textwrap.wrap(printable(text), width, subsequent_indent="  ", break_on_hyphens=False)

    yield from wrapped(_winner(definition, result, eligible))
    yield from wrapped(correction(definition, result, "counted", eligible))
    result = readable(corrected(definition, result) or result)
    yield from wrapped(f"{definition.title}: {ballots_sentence(result, eligible)}")
    yield ""
    if result.pairwise is not None:
        yield from _pairwise_table(result, result.pairwise, names)
    elif result.rounds:
        for part in star_seats(result) if is_bloc_star(result) else (result,):
            yield from _round_table(part, names, width)
            yield ""
        for round_, text in zip(result.rounds, round_sentences(definition, result), strict=True):
            yield from wrapped(f"{round_.round}. {text}")
    else:
        yield from _tally_table(result, names)
    yield ""
    if result.method == "stv-meek":
        yield from wrapped(ROUNDED)
    for text in (*tie_sentences(definition, result), *result.notes):
        yield from wrapped(text)
    rules = (*rule_sentences(definition, eligible), *_unranked(result), *_values(definition))
    yield from wrapped(RULES_LABEL + " ".join(rules))


def _winner(definition: Definition, result: Result, eligible: int | None) -> str:
    """Returns who won, with numbers and the reason."""
    text = outcome(definition, result)
    nobody = (c.id for c in definition.contest.candidates if c.none_of_the_above)
    if result.winners and result.method != "motion" and not {*nobody} & {*result.winners}:
        if why := reasons(definition, result, eligible):
            text = f"{text.removesuffix('.')}; {'; '.join(why)}."
        names = candidate_names(definition.contest)
        winners = listing(names[id].short for id in result.winners)
        if len(result.winners) == 1:
            return f"{winners} won. {text}" if result.method == "stv-meek" else text
        seats = definition.contest.seats
        of = "the" if len(result.winners) == seats else f"{len(result.winners)} of"
        return f"{winners} won {of} {seats} seats. {text}"
    return f"{headline_with_reason(definition, result, 'counted', eligible)}. {text}"


def _unranked(result: Result) -> Iterator[str]:
    """Yields how Schulze has counted candidates without a rank, unless a note says it."""
    text = UNRANKED[result.rules.unranked or "tied-last"]
    if result.method == "schulze" and text not in result.notes:
        yield text


def _values(definition: Definition) -> Iterator[str]:
    """Yields the rules that are a value, such as "Quorum: 25%."."""
    rules = msgspec.structs.asdict(definition.contest.rules)
    names = {candidate.id: candidate.name for candidate in definition.contest.candidates}
    for name in ("variant", "default_option", "max_score"):
        if rules[name]:
            value = names[rules[name]] if name == "default_option" else rules[name]
            yield f"{name.replace('_', ' ').capitalize()}: {value}."


def _table(head: Sequence[str], rows: Sequence[Sequence[str]]) -> Iterator[str]:
    """Yields the lines of a table. The first column is text, the others are numbers."""
    rows = [[_cut(row[0]), *row[1:]] for row in rows]
    widths = [max(map(terminal_width, column)) for column in zip(head, *rows, strict=True)]
    for name, *numbers in (head, *rows):
        padding = " " * (widths[0] - terminal_width(name))
        cells = map(str.rjust, numbers, widths[1:], strict=True)
        yield "  ".join((name + padding, *cells)).rstrip()


def _cut(name: str) -> str:
    """Cuts a long name, but not a short text in brackets or after "#", which tells it apart."""
    if terminal_width(name) <= NAME_COLUMNS_MAX:
        return name
    from rich.cells import set_cell_size  # slow to load

    _, bracket, mark = name.rpartition(" #" if name[-1].isdecimal() else " (")
    end = f"{bracket}{mark}" if bracket and terminal_width(mark) <= NAME_COLUMNS_MAX // 2 else ""
    return f"{set_cell_size(name, NAME_COLUMNS_MAX - 1 - terminal_width(end))}…{end}"


def _tally_table(result: Result, names: Mapping[str, str]) -> Iterator[str]:
    tally = result.tally or {}
    # As in the headline, a voter who approves of nobody is still a voter.
    ballots = result.ballots if result.method == "approval" else result.votes
    rows = [
        (names[c], exact(tally[c]), percent(tally[c], ballots))
        for c in sorted(tally, key=lambda c: (c not in result.winners, -tally[c]))
    ]
    yield from _table(("candidate", "votes", "of ballots"), rows)


def _pairwise_table(
    result: Result, pairwise: Mapping[str, Mapping[str, int]], names: Mapping[str, str]
) -> Iterator[str]:
    """Yields how many ballots prefer whom. Candidates are in order, the best one first."""
    order = result.order or tuple(pairwise)
    yield "Ballots that prefer the candidate in the row to the candidate in the numbered column:"
    yield ""
    numbers = range(1, len(order) + 1)
    rows = [
        (f"{i}. {names[a]}", *("" if a == b else exact(pairwise[a][b]) for b in order))
        for i, a in zip(numbers, order, strict=True)
    ]
    yield from _table(("", *map(str, numbers)), rows)


def _round_table(result: Result, names: Mapping[str, str], width: int) -> Iterator[str]:
    """Yields the votes of each candidate: in the first round, and in the last ones that fit."""
    rounds = result.rounds
    figures = (v for r in rounds for v in (*r.tally.values(), r.exhausted, r.quota or 0))
    widest = max(len(exact(v)) for v in figures)
    fit = max(2, (width - NAME_COLUMNS_MAX) // (widest + 2))
    shown = [rounds[0], *rounds[1:][1 - fit :]]
    winners = {c: place for place, c in enumerate(seats_won(result))}
    ids = dict.fromkeys(c for round_ in rounds for c in round_.tally)
    places = {c: (winners.get(c, len(winners)), *_end(rounds, c)) for c in ids}
    rows = [
        (names[c], *(_votes(round_, c) for round_ in shown))
        for c in sorted(places, key=lambda c: places[c])
    ]
    rows.append(("exhausted", *(exact(round_.exhausted) for round_ in shown)))
    if result.method == "stv-meek":
        rows.append(("quota", *(exact(round_.quota or 0) for round_ in shown)))
    yield from _table(("round", *(str(round_.round) for round_ in shown)), rows)
    if len(shown) < len(rounds):
        last = shown[1].round - 1
        if last == 2:
            yield "Round 2 is not in this table; use --csv FILE to get all rounds."
        else:
            yield f"Rounds 2 to {last} are not in this table; use --csv FILE to get all of them."


def _end(rounds: Sequence[Round], candidate: str) -> tuple[int, Votes]:
    """Returns a key that sorts candidates: the last round with votes, then how many. Negative."""
    for round_ in reversed(rounds):
        if votes := round_.tally.get(candidate):
            return -round_.round, -votes
    return 0, 0


def _votes(round_: Round, candidate: str) -> str:
    votes = round_.tally.get(candidate)
    return "" if votes is None or (not votes and round_.round > 1) else exact(votes)
