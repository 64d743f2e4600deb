"""Describes paper ballots identically for the officer who enters them and the one who confirms."""

from __future__ import annotations

from collections import Counter

import msgspec

from ballot.election import messages as m
from ballot.election.scores import choice_to_scores
from ballot.election.validation import KIND_OF_METHOD
from ballot.i18n.language import current, later, say, say_count
from ballot.i18n.numbers import number
from ballot.office.paper_ballots import OTHERS, Ballots
from ballot.office.paper_table import PaperTable
from ballot.report.action_words import whole_names
from ballot.report.names import with_usual_answers
from ballot.web.voting.ballot_form import TOO_MANY, marked, marks_of

FIRST_ROWS = 5
FAULTY_ROWS_MAX = 50


class BoxPreview(msgspec.Struct, frozen=True):
    """One question of a box before it is entered.

    - first: the first ballots of its spreadsheet
    - faulty: those that are invalid, or skip or repeat a rank
    - ignored: the columns that are not counted
    """

    title: str
    summary: list[str]
    first: list[str]
    faulty: list[str]
    ignored: tuple[str, ...]


class BoxWords:
    """Describes the paper ballots of one question."""

    def __init__(self, definition: m.Definition) -> None:
        self._title = definition.title
        self._contest = with_usual_answers(definition).contest
        self._names = whole_names(self._contest)

    def summary(self, ballots: Ballots, totals: m.Totals | None) -> list[str]:
        """Returns the totals, and how many ballots do not count in full."""
        invalid = sum(n for n, choice in ballots if _is_invalid(choice))
        lines = [
            self._totals(without_invalid(ballots), totals),
            say("Invalid ballots: {n}", n=invalid),
        ]
        if irregular := sum(n for n, choice in ballots if self._is_irregular(choice)):
            text = later("Ballots that skip a rank, or repeat a rank or a name: {n}")
            lines.append(say(text, n=irregular))
        if totals:
            text = later(
                "Paper ballots entered as totals, excluding blank and invalid ones: {number}."
            )
            lines.append(say(text, number=totals.ballots))
        return lines

    def grouped(self, ballots: Ballots) -> list[str]:
        """Returns each different ballot with its number, the most frequent one first."""
        return [
            say_count(n, "{n} ballot: {choice}", "{n} ballots: {choice}", choice=self._marks(each))
            for n, each in sorted(ballots, key=lambda each: -each[0])
        ]

    def preview(self, ballots: Ballots, table: PaperTable, totals: m.Totals | None) -> BoxPreview:
        """Describes all `ballots`, and how those among them were read that come from a table."""
        wrong = tuple((n, c) for n, c in table.ballots if _is_invalid(c) or self._is_irregular(c))
        choices = {choice for _, choice in wrong}
        first = [self._row(*row) for row in table.rows[:FIRST_ROWS]]
        faulty = [self._row(line, choice) for line, choice in table.rows if choice in choices]
        if len(faulty) < sum(n for n, _ in wrong):  # not every ballot has a row number
            faulty = self.grouped(wrong)
        if (more := len(faulty) - FAULTY_ROWS_MAX) > 0:
            faulty[FAULTY_ROWS_MAX:] = [say("and {n} more", n=more)]
        first = first or self.grouped(table.ballots[:FIRST_ROWS])
        return BoxPreview(self._title, self.summary(ballots, totals), first, faulty, table.ignored)

    def _row(self, line: int, choice: m.Choice) -> str:
        return say("Row {n}: {choice}", n=line, choice=self._marks(choice))

    def _marks(self, choice: m.Choice) -> str:
        """Returns all marks of a ballot in one line."""
        if choice.kind == "x":
            return say(OTHERS.get(choice.marks[0][0], TOO_MANY))
        marks = [
            marked(choice, mark, say(TOO_MANY) if id == m.UNKNOWN_CANDIDATE else self._names[id])
            for mark, id in marks_of(self._contest, choice)
        ]
        return current().comma.join(marks) or say("no vote")

    def _is_irregular(self, choice: m.Choice) -> bool:
        """Returns whether a ranking has a mistake, which can also be one of whoever typed it."""
        if choice.kind != "r":
            return False
        ids = [id for rank in choice.marks for id in rank]
        if len({*ids}) < len(ids):
            return True
        if self._contest.rules.ties_allowed:  # 1, 1, 3 is a usual way to rank two equally
            return bool(ids) and not choice.marks[0]
        return any(len(rank) != 1 for rank in choice.marks)

    def _totals(self, ballots: Ballots, sums: m.Totals | None) -> str:
        """Returns what officers can count by hand: votes, points, or marks at the first rank."""
        totals = Counter(dict(sums.votes if sums else ()))
        others = Counter[str]()
        for count, choice in ballots:
            if choice.kind == "x":
                others[self._marks(choice)] += count
            elif not any(choice.marks):
                others[say(OTHERS["blank"])] += count
            elif choice.kind == "s":
                scores = choice_to_scores(choice, self._contest)
                totals.update({id: count * n for id, n in scores.items()})
            else:
                totals.update(dict.fromkeys(choice.marks[0], count))
        pairs = [*((name, totals[id]) for id, name in self._names.items()), *others.items()]
        said = current().comma.join(f"{name} {number(total)}" for name, total in pairs)
        if KIND_OF_METHOD[self._contest.method] == "r":
            return say("First choices: {totals}", totals=said)
        return say("Totals: {totals}", totals=said)


def without_invalid(ballots: Ballots) -> Ballots:
    """Leaves out the invalid ballots, which have their own line in the summary."""
    return tuple((n, choice) for n, choice in ballots if not _is_invalid(choice))


def _is_invalid(choice: m.Choice) -> bool:
    return choice.kind == "x" and choice.marks[0][0] != "blank"
