"""The rule `vacant_seats`: an option such as "Re-open nominations" can leave several seats vacant.

| method | effect of an option with `none_of_the_above` |
|---|---|
| plurality, approval | nobody with fewer votes than the option can win |
| Schulze, STAR | nobody can win if more ballots prefer the option to them than the reverse |
| STV | once elected, it is followed by a fresh copy of itself, which gets its surplus |

Apart from that, the option is counted like a candidate. So a tie with it is an ordinary tie.
"""

from __future__ import annotations

import re
from collections.abc import Callable

from msgspec.structs import replace

from ballot.election.counting.ranking import Pile
from ballot.election.counting.result import Result
from ballot.election.edition import is_default_option
from ballot.election.messages import Candidate, Contest, Definition
from ballot.election.phrases import Phrase, later

CANNOT_WIN = later(
    "{name} cannot win: {over} ballots prefer {name} to {rival}, {under} the reverse."
)

_COPY = re.compile(r"(.+)#([0-9]{1,4})#*", re.DOTALL)


def vacancy_options(contest: Contest) -> list[str]:
    """Returns the ids of the options that can leave several seats vacant."""
    if not contest.rules.vacant_seats:
        return []
    return [each.id for each in contest.candidates if each.none_of_the_above]


def beaten(definition: Definition, prefer: Callable[[str, str], int]) -> dict[str, str]:
    """Returns a note for each candidate whom an option beats head to head.

    `prefer` gives the number of ballots that prefer one candidate to another.
    """
    options = vacancy_options(definition.contest)
    names = {each.id: each.name for each in definition.contest.candidates}
    notes: dict[str, str] = {}
    for id, name in names.items():
        if id in options or is_default_option(definition.contest, id):
            continue
        for option in options:
            over, under = prefer(id, option), prefer(option, id)
            if over >= under:
                continue
            who = {"name": name, "rival": names[option]}
            if definition.by_share:  # these numbers are thousandths of votes, not ballots
                notes[id] = Phrase(later("{name} cannot win against {rival}."), **who)
            else:
                notes[id] = Phrase(CANNOT_WIN, **who, over=over, under=under)
            break
    return notes


def with_vacancies(contest: Contest, result: Result) -> Result:
    """Returns a finished result with its number of vacant seats, if the contest has the rule."""
    options = vacancy_options(contest)
    if not options:
        return result
    filled = sum(id not in options for id in result.winners)
    undecided = result.undecided.seats if result.undecided else 0
    return replace(result, vacant=contest.seats - filled - undecided)


# --- the copies of STV -------------------------------------------------------------------------


class Copies:
    """The options of an STV count, and their copies so far.

    A copy joins only when its predecessor is elected. With no votes until then, it would otherwise
    be the first to be eliminated.
    """

    def __init__(self, contest: Contest, letters: dict[str, str]) -> None:
        self._letters = letters
        self._origins = {id: (id, 1) for id in vacancy_options(contest)}

    def __contains__(self, id: str) -> bool:
        return id in self._origins

    def add(self, elected: str) -> str:
        """Returns the id of the copy that follows an elected option, and gives it a letter."""
        option, number = self._origins[elected]
        copy = f"{option}#{number + 1}"
        while copy in self._letters:
            copy += "#"
        self._origins[copy] = option, number + 1
        self._letters[copy] = chr(len(self._letters) + 1)
        return copy

    def ranked(self, pile: Pile, holder: str, elected: str, copy: str) -> Pile:
        """Returns ballots of `holder` on which the copy comes right after the elected option."""
        letter, new = self._letters[elected], self._letters[copy]
        if holder == elected:
            return {new + order: n for order, n in pile.items()}
        return {order.replace(letter, letter + new): n for order, n in pile.items()}

    def without(self, winners: list[str]) -> tuple[str, ...]:
        """Returns winners without copies: programs expect only ids of the definition there."""
        return tuple(id for id in winners if self._origins.get(id, (id, 1))[1] == 1)


def origin_of(copy: str) -> tuple[str, int] | None:
    """Returns the option and the number of a copy, given an id that no candidate has."""
    found = _COPY.fullmatch(copy)
    return (found[1], int(found[2])) if found else None


def with_copies(contest: Contest, result: Result) -> tuple[Candidate, ...]:
    """Returns the candidates of a contest, and then the copies in the rounds of its result."""
    found = {each.id: each for each in contest.candidates}
    for round_ in result.rounds if contest.rules.vacant_seats else ():
        for id in round_.tally:
            if id not in found and (origin := origin_of(id)) and origin[0] in found:
                option = found[origin[0]]
                found[id] = replace(option, id=id, name=f"{option.name} #{origin[1]}")
    return tuple(found.values())
