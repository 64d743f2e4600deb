"""The number of ballots for each choice, in a quarter of the memory that a dict needs."""

from __future__ import annotations

from collections import Counter
from collections.abc import ItemsView, Iterable, Iterator, Mapping, ValuesView
from itertools import chain
from typing import cast

from ballot.election.messages import BallotKind, Choice

Cell = tuple[str, ...]

END = "\0"
"""Ends each cell of a text. It is lower than all letters, so texts sort as marks do."""


class Choices(Mapping[Choice, int]):
    """The number of ballots for each choice, like a dict.

    A million different `Choice` objects need 400 MB. Here each choice is a text, with a letter for
    its kind and one for each mark. Reading a choice creates a new object.
    """

    def __init__(self, ballots: Iterable[tuple[Choice, int]] = ()) -> None:
        self._numbers: dict[str, int] = {}
        self._letters: dict[str, str] = {}
        """The letter of each mark. Marks are ids of candidates, and words such as "blank"."""
        self._marks: dict[str, str] = {}
        self._texts: dict[Cell, str] = {(): END}
        """The texts of cells with at most one mark, which occur again and again."""
        self._cells: dict[str, Cell] = {"": ()}
        for choice, n in ballots:
            self.add(choice, n)

    def add(self, choice: Choice, n: int) -> None:
        """Adds equal ballots."""
        text = self._text(choice)
        self._numbers[text] = self._numbers.get(text, 0) + n

    def __getitem__(self, choice: Choice) -> int:
        return self._numbers[self._text(choice)]

    def __iter__(self) -> Iterator[Choice]:
        return map(self._choice, self._numbers)

    def __len__(self) -> int:
        return len(self._numbers)

    def items(self) -> ItemsView[Choice, int]:
        """Returns a view of all choices and their numbers."""
        return _Items(self)

    def values(self) -> ValuesView[int]:
        """Returns a view of the numbers, without reading any choice."""
        return self._numbers.values()

    def uses(self) -> Counter[str]:
        """Returns how many ballots have each mark."""
        by_number: dict[int, list[str]] = {}
        for text, n in self._numbers.items():
            by_number.setdefault(n, []).append(text)
        uses = Counter[str]()
        for n, texts in by_number.items():
            letters = Counter(chain.from_iterable({*text[1:]} for text in texts))
            uses.update({self._marks[c]: n * times for c, times in letters.items() if c != END})
        return uses

    def orders(self, letters: Mapping[str, str]) -> Iterator[tuple[str | Choice, int]]:
        """Yields choices and their numbers, like `items`, but most rankings as a text of `letters`.

        These are the rankings with one candidate at each rank, and none of them twice.
        """
        theirs = {ord(own): letters.get(mark, END) for own, mark in self._marks.items()}
        for text, n in self._numbers.items():
            order = text[1::2].translate(theirs)
            is_plain = text[0] == "r" and END not in order
            if is_plain and 0 < len(order) == text.count(END) == len(set(order)):
                yield order, n
            else:
                yield self._choice(text), n

    def in_order(self) -> Iterator[tuple[Choice, int]]:
        """Yields choices and their numbers, sorted by kind and marks."""
        letters = [self._letters[mark] for mark in sorted(self._letters)]
        sorted_letters = sorted(letters)
        there = str.maketrans(dict(zip(letters, sorted_letters, strict=True)))
        for text in sorted(self._numbers, key=lambda text: text[0] + text[1:].translate(there)):
            yield self._choice(text), self._numbers[text]

    def _text(self, choice: Choice) -> str:
        texts = self._texts
        try:
            return choice.kind + "".join(map(texts.__getitem__, choice.marks))
        except KeyError:  # a new mark, or several in one cell
            return choice.kind + "".join([texts.get(c) or self._cell_text(c) for c in choice.marks])

    def _cell_text(self, cell: Cell) -> str:
        for mark in cell:
            if mark not in self._letters:
                letter = chr(len(self._letters) + 1)
                self._letters[mark], self._marks[letter] = letter, mark
                self._texts[mark,], self._cells[letter] = letter + END, (mark,)
        return "".join([self._letters[mark] for mark in cell]) + END

    def _choice(self, text: str) -> Choice:
        cells, marks = self._cells, self._marks
        codes = text[1:-1].split(END) if len(text) > 1 else []
        try:
            found = tuple(map(cells.__getitem__, codes))
        except KeyError:  # several marks in one cell
            found = tuple([cells.get(code) or tuple([marks[c] for c in code]) for code in codes])
        return Choice(cast("BallotKind", text[0]), found)


class _Items(ItemsView[Choice, int]):
    """Reads each choice once; the usual view would look each of them up again."""

    _mapping: Choices

    def __iter__(self) -> Iterator[tuple[Choice, int]]:
        return zip(self._mapping, self._mapping._numbers.values(), strict=True)
