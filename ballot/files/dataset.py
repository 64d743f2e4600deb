"""The common form in which all file readers return an election and its ballots."""

from array import array
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
lazy import random  # slow to load, and not needed for a count

import msgspec

from ballot.election.candidates import present
from ballot.election.counting.result import Result
from ballot.election.counting.tally import NO_INPUTS, CountInputs, count
from ballot.election.counting.ties import DrawHook
from ballot.election.messages import Ballot, Choice, Definition
from ballot.files.expected import ExpectedResult
from ballot.files.reading import FileError

BALLOTS_MAX = 50_000_000
"""Limit of `ballots`, which needs memory for each one."""

OVERVOTED = Choice("x", (("overvote",),))
"""A ballot with marks for too many candidates, which is possible on paper, and is not counted."""


class BallotGroup(msgspec.Struct, frozen=True, gc=False):
    """`n` identical ballots of one precinct."""

    choice: Choice
    precinct: str | None
    n: int


class Dataset(msgspec.Struct, frozen=True):
    """An election and its ballots, loaded from files.

    - choices, count: the number of ballots for each choice, and their sum
    - inputs: what the files say about the count. By share, `choices` are votes, in parts of `VOTE`
    - read: how a table was read, in one line
    - notes: sentences for people about what the files leave open, or what is ignored
    - groups: the same ballots with their precincts, if they were read from a directory
    - has_own_rules: whether the files state the counting rules, as a folder or an export does
    """

    path: Path
    id: str
    definition: Definition
    choices: Mapping[Choice, int]
    count: int
    inputs: CountInputs = NO_INPUTS
    expected: ExpectedResult | None = None
    notes: tuple[str, ...] = ()
    read: str = ""
    groups: tuple[BallotGroup, ...] = ()
    has_own_rules: bool = False

    @property
    def turnout(self) -> int:
        """The number of all ballots: `count`, and those of which only the totals are known."""
        return self.count + (self.inputs.totals.ballots if self.inputs.totals else 0)

    @property
    def present(self) -> Definition:
        """The definition with the candidates as they are now, for people."""
        return present(self.definition, self.inputs.changes)


def added_up(groups: Iterable[BallotGroup]) -> dict[Choice, int]:
    """Returns the number of ballots for each choice, in all precincts together."""
    choices: dict[Choice, int] = {}
    for group in groups:
        choices[group.choice] = choices.get(group.choice, 0) + group.n
    return choices


def counted(data: Dataset, on_draw: DrawHook | None = None) -> Result:
    """Counts an election from files."""
    return count(data.definition, data.choices, data.inputs, on_draw=on_draw)


def exported(
    path: Path,
    key: str,
    definition: Definition,
    ballots: Iterable[tuple[int, Choice]],
    inputs: CountInputs,
) -> Dataset:
    """Returns a closed election as others get it: how many voters chose what, not who or when."""
    choices = added_up(BallotGroup(choice, None, n) for n, choice in ballots)
    return Dataset(path, key.replace("/", "-"), definition, choices, sum(choices.values()), inputs)


def ballots(dataset: Dataset, *, seed: int = 0) -> Iterator[Ballot]:
    """Yields each ballot of a directory with its own credential, in an order that `seed` shuffles.

    Needs four bytes of memory per ballot. Raises FileError if there are too many.
    """
    if dataset.inputs.totals:
        raise FileError(dataset.path, None, "has totals of paper ballots, which cannot be cast")
    if dataset.count > BALLOTS_MAX:
        raise FileError(dataset.path, None, f"has more than {BALLOTS_MAX:,} ballots to cast")
    order = array("I")
    for number, group in enumerate(dataset.groups):
        order.extend(array("I", [number]) * group.n)
    random.Random(seed).shuffle(order)
    for i, number in enumerate(order, start=1):
        group = dataset.groups[number]
        yield Ballot(f"{dataset.id}-{i:07d}", group.choice, group.precinct)
