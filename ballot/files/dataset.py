"""An election from files."""

from __future__ import annotations

from array import array
from collections.abc import Collection, Iterable, Iterator, Mapping
from pathlib import Path

import msgspec

from ballot.election.candidates import present
from ballot.election.counting.choices import Choices
from ballot.election.counting.result import Result
from ballot.election.counting.tally import NO_INPUTS, CountInputs, count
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


class WithoutPrecincts(Collection[BallotGroup]):
    """The groups of a file that names no precincts. Each one is made when somebody reads it."""

    def __init__(self, choices: Choices) -> None:
        self.choices = choices

    def __contains__(self, group: object) -> bool:
        return any(group == one for one in self)

    def __iter__(self) -> Iterator[BallotGroup]:
        return (BallotGroup(choice, None, n) for choice, n in self.choices.items())

    def __len__(self) -> int:
        return len(self.choices)


class Dataset(msgspec.Struct, frozen=True):
    """An election from files; `ballots(dataset)` yields its `count` ballots one by one.

    - inputs: what the files say about the count. By share, `groups` are votes, in parts of `VOTE`
    - read: how a table was read, in one line
    - notes: sentences for people about what the files leave open, or what is ignored
    """

    path: Path
    id: str
    definition: Definition
    groups: Collection[BallotGroup]
    count: int
    inputs: CountInputs = NO_INPUTS
    expected: ExpectedResult | None = None
    notes: tuple[str, ...] = ()
    read: str = ""

    @property
    def present(self) -> Definition:
        """The definition with the candidates as they are now, for people."""
        return present(self.definition, self.inputs.changes)

    def choices(self) -> Mapping[Choice, int]:
        """Returns the number of ballots for each choice, for `tally.count`."""
        if isinstance(self.groups, WithoutPrecincts):
            return self.groups.choices
        choices: dict[Choice, int] = {}
        for group in self.groups:
            choices[group.choice] = choices.get(group.choice, 0) + group.n
        return choices


def counted(data: Dataset) -> Result:
    """Counts an election from files."""
    return count(data.definition, data.choices(), data.inputs)


def exported(
    path: Path,
    key: str,
    definition: Definition,
    ballots: Iterable[tuple[int, Choice]],
    inputs: CountInputs,
) -> Dataset:
    """Returns a closed election as others get it: how many voters chose what, not who or when."""
    groups = tuple(BallotGroup(choice, None, n) for n, choice in ballots)
    number = sum(group.n for group in groups)
    return Dataset(path, key.replace("/", "-"), definition, groups, number, inputs)


def ballots(dataset: Dataset, *, seed: int = 0) -> Iterator[Ballot]:
    """Yields each ballot with its own credential, in an order that `seed` shuffles.

    Needs four bytes of memory per ballot. Raises FileError if there are too many.
    """
    import random  # slow to load, and not needed for a count

    if dataset.count > BALLOTS_MAX:
        raise FileError(dataset.path, None, f"has more than {BALLOTS_MAX:,} ballots to cast")
    order = array("I")
    groups = tuple(dataset.groups)
    for number, group in enumerate(groups):
        order.extend(array("I", [number]) * group.n)
    random.Random(seed).shuffle(order)
    for i, number in enumerate(order, start=1):
        group = groups[number]
        yield Ballot(f"{dataset.id}-{i:07d}", group.choice, group.precinct)
