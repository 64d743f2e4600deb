"""The winners of a reading, in a form that does not depend on a lot."""

import msgspec

from ballot.election.counting.tally import count
from ballot.files.dataset import Dataset
from ballot.files.sheets.cells import key
from ballot.files.tables.readings import quoted
from ballot.i18n.numbers import listing

LOTS_MAX = 40
"""So many different lots are drawn to find everyone who can win a tied count."""

CHOICES_RETRIED_MAX = 1_000
"""With more different ballots, a tie without a winner in it is drawn only twice."""

NAMES_SHOWN_MAX = 6


class Outcome:
    """The candidates who win under every lot, and those who win under some."""

    def __init__(self, sure: set[str], possible: set[str]) -> None:
        self.sure = sorted(sure)
        self.by_lot = sorted(possible - sure)
        self._keys = frozenset(map(key, sure)), frozenset(map(key, possible))

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Outcome) and self._keys == other._keys

    def __hash__(self) -> int:
        return hash(self._keys)

    def __str__(self) -> str:
        parts = []
        if self.sure:
            parts.append(f"{_names(self.sure)} {'wins' if len(self.sure) == 1 else 'win'}")
        if self.by_lot:
            parts.append(f"a lot decides between {_names(self.by_lot)}")
        return ", and ".join(parts) or "nobody wins"


def outcome_of(data: Dataset) -> Outcome:
    """Counts with several lots, so that a tie among losers does not matter."""
    results: list[set[str]] = []
    for lot in range(LOTS_MAX):
        inputs = msgspec.structs.replace(data.inputs, lot=f"{lot}")
        result = count(data.definition, data.choices, inputs)
        results.append({*result.winners})
        drawn = {id for tie in result.ties if tie.by == "lot" for id in tie.candidates}
        # Each count of a large election is slow, and its ties are among the last candidates.
        is_remote = len(data.choices) > CHOICES_RETRIED_MAX and drawn.isdisjoint(result.winners)
        if not drawn or (is_remote and lot > 0):
            break
    return Outcome(set.intersection(*results), set.union(*results))


def _names(names: list[str]) -> str:
    more = [f"{len(names) - NAMES_SHOWN_MAX} more"] if names[NAMES_SHOWN_MAX:] else []
    return listing([*map(quoted, names[:NAMES_SHOWN_MAX]), *more])
