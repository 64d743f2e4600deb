"""Elections whose results the tests of the pages show."""

from __future__ import annotations

import random
from collections import Counter
from typing import Any

from ballot.election.counting.result import Result
from ballot.election.counting.tally import CountInputs, count
from ballot.election.messages import Candidate, Choice, Contest, Definition, Rules
from tests.ballot.samples import chosen, ranked

Counted = tuple[Definition, Result]

HOSTILE = (
    "<script>alert(1)</script>",
    "x" * 256,
    "\u05e9\u05e8\u05d4 \u05db\u05d4\u05df",
    "evil \u202e 25 votes",
    "\"'>&amp; {{ 7 * 7 }}",
)
"""Names that must be shown as text: markup, no spaces, from right to left, a reversal, quotes."""


def counted(names: str, ballots: dict[str, int], method: str = "irv", **given: Any) -> Counted:
    """Counts rankings such as "b a". Candidate "a" has the name "A"."""
    people = tuple(Candidate(id, id.upper()) for id in names.split())
    given.setdefault("rules", Rules(overvote="skip"))
    definition = Definition("Mayor of Alderbay", Contest("mayor", method, people, **given))
    choices = {ranked(marks): n for marks, n in ballots.items()}
    return definition, count(definition, choices, CountInputs(lot="seed"))


def runoff() -> Counted:
    """Three rounds; d and c are out, and some ballots are exhausted."""
    ballots = {"a b": 2951, "b a": 2585, "c b": 1332, "c a": 766, "c": 456, "d c": 30, "": 4}
    return counted("a b c d", ballots)


def many() -> Counted:
    """36 candidates and 35 rounds."""
    rng = random.Random(36)
    people = tuple(Candidate(f"c{i}", f"Candidate Number{i}") for i in range(36))
    contest = Contest("mayor", "irv", people, Rules(overvote="skip", stop="two-remain"))
    weights = [0.9**i for i in range(36)]
    ballots: Counter[Choice] = Counter()
    for _ in range(3000):
        ids = dict.fromkeys(f"c{i}" for i in rng.choices(range(36), weights, k=9))
        ballots[Choice("r", tuple((id,) for id in ids))] += rng.randrange(40)
    definition = Definition("Mayor of a Large Town", contest)
    return definition, count(definition, ballots, CountInputs(lot="seed"))


def council() -> Counted:
    """Two seats by STV; the surplus of a moves in parts of votes."""
    ballots = {"a b": 700, "a c": 301, "b": 320, "c b": 310, "d c": 90, "d": 31}
    rules = Rules(overvote="skip", tie="most-recent-difference-then-lot")
    return counted("a b c d", ballots, "stv-scottish-wigm", rules=rules, seats=2)


def pairs() -> Counted:
    """Schulze: a is preferred to each other candidate."""
    ballots = {"a b c": 400, "b a c": 300, "c a b": 200}
    return counted("a b c", ballots, "schulze", rules=Rules(ties_allowed=True))


def hostile() -> Counted:
    """Candidates with hostile names."""
    people = tuple(Candidate(f"c{i}", name) for i, name in enumerate(HOSTILE))
    contest = Contest("mayor", "irv", people, Rules(overvote="skip"))
    definition = Definition("<b>Mayor</b> \u202e", contest)
    ballots = {
        Choice("r", ((f"c{i}",), (f"c{(i + 1) % 5}",))): 100 + 10 * i for i in range(len(HOSTILE))
    }
    return definition, count(definition, ballots, CountInputs(lot="seed"))


def motion(yes: int = 214, no: int = 96) -> Counted:
    """A motion that needs two thirds."""
    people = tuple(Candidate(word, word.capitalize()) for word in ("yes", "no", "abstain"))
    contest = Contest("m", "motion", people, Rules(threshold="2/3"))
    definition = Definition("Shall we buy the boathouse?", contest)
    answers = {"yes": yes, "no": no, "abstain": 31}
    ballots = {Choice("v", ((word,),)): n for word, n in answers.items()}
    return definition, count(definition, ballots, CountInputs(lot="seed"))


def approval() -> Counted:
    """Voters approve of several candidates."""
    people = tuple(Candidate(id, id.upper()) for id in "abc")
    definition = Definition("Committee", Contest("c", "approval", people, Rules()))
    ballots = {chosen("a", "ab"): 50, chosen("a", "bc"): 30, chosen("a", "a"): 9}
    return definition, count(definition, ballots, CountInputs(lot="seed"))


def scores() -> Counted:
    """STAR: a and b are the finalists."""
    people = tuple(Candidate(id, id.upper()) for id in "abc")
    definition = Definition("Site of the fair", Contest("c", "star", people, Rules()))
    ballots = {
        Choice("s", (("a",), ("b",))): 50,
        Choice("s", (("b",), ("c",))): 40,
        Choice("s", (("c", "a"),)): 5,
    }
    return definition, count(definition, ballots, CountInputs(lot="seed"))


ELECTIONS = {
    "runoff": runoff,
    "many": many,
    "council": council,
    "pairs": pairs,
    "hostile": hostile,
    "motion": motion,
    "approval": approval,
    "scores": scores,
}
