"""Lays out a result as tables that fit on a page, or as one table for spreadsheets."""

from __future__ import annotations

import csv
import io
from collections.abc import Iterator, Mapping, Sequence

import msgspec

from ballot.election.counting.result import Result, Round, Votes
from ballot.election.counting.vacancies import with_copies
from ballot.election.messages import Definition
from ballot.election.short_names import Name
from ballot.files.sheets.cells import without_formulas
from ballot.i18n.language import say, say_count
from ballot.i18n.numbers import exact, percent
from ballot.report.names import printable
from ballot.report.rounds import (
    ROUNDED,
    for_seat,
    is_bloc_star,
    percent_base,
    round_name,
    seats_won,
    standing,
    star_seats,
)

ROW_CHARS = 76
"""The characters that all figures of a row may have, so that the table needs no scrolling."""

COLUMN_GAP_CHARS = 3

PRECINCT_COLUMNS_MAX = 5
"""How many candidates the table of precincts names."""

PRECINCTS_MAX = 400
"""With more precincts, the page would be too large. The downloads have them all."""

PAIRS_MAX = 12
"""The table of comparisons has this number of candidates, or all winners and the best loser."""

BYTE_ORDER_MARK = "\ufeff"
"""Spreadsheets need it to read UTF-8."""


class Cell(msgspec.Struct, frozen=True):
    """One number in a table. `mark` is a CSS class."""

    text: str
    mark: str = ""


NOTHING = Cell("\N{EN DASH}", "out")


class TableRow(msgspec.Struct, frozen=True):
    """The totals of one candidate, or of all others."""

    name: str
    party: str
    cells: tuple[Cell, ...]


class Table(msgspec.Struct, frozen=True):
    """A table with a caption. The first of `heads` is that of the names."""

    caption: str
    heads: tuple[str, ...]
    rows: tuple[TableRow, ...]
    note: str = ""


def round_tables(result: Result, names: Mapping[str, Name]) -> tuple[Table, ...]:
    """Returns the exact votes in all rounds. Many rounds are divided into several tables.

    Each table has only the candidates that were still in the count.
    """
    if not result.rounds:
        return ()
    if is_bloc_star(result):
        seats = (_round_table(s, s.rounds, standing(s), names) for s in star_seats(result))
        return tuple(
            msgspec.structs.replace(table, caption=for_seat(n, table.caption))
            for n, table in enumerate(seats, start=1)
        )
    chars = max(len(exact(n)) for r in result.rounds for n in (*r.tally.values(), r.exhausted))
    fit = max(2, ROW_CHARS // (max(chars, len(round_name(10))) + COLUMN_GAP_CHARS))
    tables = -(-len(result.rounds) // fit)
    size = -(-len(result.rounds) // tables)
    order = standing(result)
    return tuple(
        _round_table(result, result.rounds[i : i + size], order, names)
        for i in range(0, len(result.rounds), size)
    )


def _out(votes: Votes) -> Cell:
    return Cell(say("{votes} out", votes=exact(votes)), "out")


def summary_table(result: Result, names: Mapping[str, Name]) -> Table:
    """Returns a row for each candidate: the first choices, the last votes, and what became of it.

    It is for many rounds, whose votes do not fit into one table.
    """
    last: dict[str, Round] = {}
    for round_ in result.rounds:
        last |= dict.fromkeys(round_.tally, round_)
    rows, winners = [], seats_won(result)
    for id in standing(result):
        first, final = result.rounds[0].tally.get(id, 0), last[id]
        became = NOTHING
        if id in winners:
            elected = next((r.round for r in result.rounds if id in r.elected), final.round)
            became = Cell(f"{elected} ✓", "won")
        elif id in final.eliminated:
            became = _out(final.round)
        cells = (Cell(exact(first)), Cell(exact(final.tally[id])), became)
        rows.append(TableRow(names[id].full, names[id].party, cells))
    heads = (say("Candidate"), say("First choices"), say("Final votes"), say("Round"))
    caption = say("All {n} candidates", n=len(rows))
    return Table(caption, heads, tuple(rows), say(ROUNDED) if result.method == "stv-meek" else "")


def _round_table(
    result: Result, rounds: Sequence[Round], order: Sequence[str], names: Mapping[str, Name]
) -> Table:
    here = [id for id in order if any(id in r.tally for r in rounds)]
    rows = [TableRow(names[id].full, names[id].party, tuple(_cells(id, rounds))) for id in here]
    star = result.method == "star"
    exhausted = tuple(Cell(exact(r.exhausted)) for r in rounds)
    nobody = say("No preference") if star else say("No remaining choice")
    rows.append(TableRow(nobody, "", exhausted))
    is_meek = result.method == "stv-meek"
    if is_meek:
        rows.append(TableRow(say("Quota"), "", tuple(Cell(exact(r.quota or 0)) for r in rounds)))
    first, last = rounds[0].round, rounds[-1].round
    heads = tuple(round_name(r.round) for r in rounds)
    if star:
        caption = say("Scores and runoff")
        heads = (say("Total score"), say("Runoff"))[: len(rounds)]
    elif first < last:
        caption = say("Votes in rounds {first} to {last}", first=first, last=last)
    else:
        caption = say("Votes in round {round}", round=first)
    return Table(caption, (say("Candidate"), *heads), tuple(rows), say(ROUNDED) if is_meek else "")


def _cells(id: str, rounds: Sequence[Round]) -> Iterator[Cell]:
    for round_ in rounds:
        votes = round_.tally.get(id)
        if votes is None:
            yield NOTHING
        elif id in round_.eliminated:
            yield _out(votes)
        elif id in round_.elected:
            yield Cell(f"{exact(votes)} ✓", "won")
        else:
            yield Cell(exact(votes))


def precinct_table(
    result: Result, precincts: Mapping[str, Mapping[str, int]], names: Mapping[str, Name]
) -> Table | None:
    """Returns the votes in each precinct for the strongest candidates and for all others."""
    if not 0 < len(precincts) <= PRECINCTS_MAX:
        return None
    order = standing(result)
    sums = {id: sum(tally.get(id, 0) for tally in precincts.values()) for id in order}
    order.sort(key=lambda id: -sums[id])
    named = order if len(order) <= PRECINCT_COLUMNS_MAX + 1 else order[:PRECINCT_COLUMNS_MAX]
    rest = order[len(named) :]
    rows = []
    for precinct, tally in precincts.items():
        most = max((tally.get(id, 0) for id in order), default=0)
        votes = [tally.get(id, 0) for id in named]
        cells = [Cell(exact(n), "most" if n and n == most else "") for n in votes]
        if rest:
            cells.append(Cell(exact(sum(tally.get(id, 0) for id in rest))))
        rows.append(TableRow(precinct, "", tuple(cells)))
    others = (say_count(len(rest), "{n} other", "{n} others"),) if rest else ()
    if result.rounds:
        caption = say("First choices in each precinct")
    else:
        caption = say("Votes in each precinct")
    heads = (say("Precinct"), *(names[id].short for id in named), *others)
    return Table(caption, heads, tuple(rows))


def tally_table(result: Result, names: Mapping[str, Name]) -> Table | None:
    """Returns the votes of each candidate, for methods that count them once."""
    if not result.tally:
        return None
    cast = percent_base(result, result.tally)
    rows = []
    for id in standing(result):
        votes = Cell(exact(result.tally[id]), "won" if id in result.winners else "")
        share = Cell(percent(result.tally[id], cast))
        rows.append(TableRow(names[id].full, names[id].party, (votes, share)))
    share_of = say("Of all votes")
    if result.method == "approval":
        share_of = say("Of all ballots")
    elif cast < sum(result.tally.values()):
        share_of = say("Of ballots with a vote")
    heads = (say("Candidate"), say("Votes"), share_of)
    return Table(say("Votes for each candidate"), heads, tuple(rows))


def pairwise_table(result: Result, names: Mapping[str, Name]) -> Table | None:
    """Returns how many voters prefer each candidate to each other one."""
    if result.pairwise is None:
        return None
    order = (result.order or tuple(result.pairwise))[: max(PAIRS_MAX, len(result.winners) + 1)]
    rows = []
    for id in order:
        cells = []
        for rival in order:
            ours, theirs = result.pairwise[id].get(rival, 0), result.pairwise[rival].get(id, 0)
            mark = "most" if ours > theirs else ""
            cells.append(NOTHING if id == rival else Cell(exact(ours), mark))
        rows.append(TableRow(names[id].full, names[id].party, tuple(cells)))
    return Table(
        caption=say("Voters who prefer one candidate to another"),
        heads=(say("Candidate"), *(names[id].short for id in order)),
        rows=tuple(rows),
        note=say(
            "Each number shows how many voters prefer the candidate in that row to the candidate "
            "in that column. It is bold if fewer voters have the opposite preference."
        ),
    )


def result_csv(definition: Definition, result: Result) -> str:
    """Returns a line for each candidate, and a column for each round.

    Further lines have the ballots that are for nobody. Only ranked ballots can be exhausted.
    """
    rounds = result.rounds or (Round(1, {**(result.tally or {})}, 0),)
    text = io.StringIO(newline="")
    text.write(BYTE_ORDER_MARK)
    table = csv.writer(text)
    table.writerow(["id", "candidate", "elected", *(f"round {r.round}" for r in rounds)])
    winners = seats_won(result)
    for candidate in with_copies(definition.contest, result):
        place = winners.index(candidate.id) + 1 if candidate.id in winners else ""
        who = (without_formulas(printable(text)) for text in (candidate.id, candidate.name))
        table.writerow([*who, place, *(r.tally.get(candidate.id, "") for r in rounds)])
    if result.rounds:
        name = "no preference" if result.method == "star" else "exhausted"
        table.writerow(["", name, "", *(r.exhausted for r in rounds)])
        if result.method == "stv-meek":
            table.writerow(["", "quota", "", *(r.quota for r in rounds)])
    else:
        table.writerow(["", "blank", "", result.blank])
        if result.overvoted:
            table.writerow(["", "too many marks", "", result.overvoted])
    if result.vacant:
        table.writerow(["", "vacant seats", result.vacant])
    return text.getvalue()
