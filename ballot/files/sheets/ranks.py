"""Turns a rank for each candidate into a ranking."""

from collections.abc import Iterable, Sequence
from operator import itemgetter

from ballot.election.messages import Marks
from ballot.election.validation import RANKS_MAX
from ballot.files.sheets.cells import number


def ranks_of(given: Iterable[tuple[str, int]]) -> Marks:
    """Returns the candidates of each rank. 0 is no rank. Raises ValueError."""
    ranks: list[tuple[str, ...]] = []
    for name, n in filter(itemgetter(1), given):
        if n > RANKS_MAX:
            raise ValueError(f"rank {n} is too large; the maximum is {RANKS_MAX}")
        ranks += [()] * (n - len(ranks))
        ranks[n - 1] += (name,)
    return tuple(ranks)


class PlainRanks:
    """A fast path for lines that have the ranks 1 to n once each, and whose other cells are empty.

    A table spells a rank alike in all lines. So the known spellings find the column of each rank.
    """

    def __init__(self, names: Sequence[str]) -> None:
        self._cells = [(name,) for name in names]
        self._spellings: list[str] = []
        """Those of the first ranks, such as "1st" and "2nd"."""

    def marks(self, cells: Sequence[str]) -> Marks | None:
        """Returns the ranking of a line with a cell for each name, or None for any other line."""
        ranks = len(cells) - cells.count("")
        if ranks > len(self._spellings):
            filled = sorted(filter(None, cells), key=lambda cell: number(cell) or 0)
            if [*map(number, filled)] != [*range(1, ranks + 1)]:
                return None
            self._spellings = filled
        by_rank = dict(zip(cells, self._cells, strict=True))
        try:
            return tuple(map(by_rank.__getitem__, self._spellings[:ranks]))
        except KeyError:
            return None
