"""Lists incompatible features of a vote, with their error messages.

Sites apply the rules to old logs again. So a new row must not refuse an election that can exist:
give it a new feature, or only a text for the officers' pages.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, Literal, TypeAlias

import msgspec

from ballot.election.messages import Definition
from ballot.election.phrases import later

Feature: TypeAlias = Literal[
    "shares",
    "secrecy",
    "stv",
    "ties for officers",
    "threshold or quorum",
    "no officers",
    "paper ballots",
    "run-off",
]


class Conflict(msgspec.Struct, frozen=True):
    """Why two features are refused together.

    - rule: what the rules of an election answer. Empty if they cannot see this combination
    - advice: what the officers' pages say before sealing. Empty if their forms do not offer it
    """

    rule: str = ""
    advice: str = ""


REFUSED: Final[Mapping[tuple[Feature, Feature], Conflict]] = {
    ("shares", "secrecy"): Conflict(
        "a secret vote by share is not possible: an unusual share would identify its owner",
        later(
            "A vote by share cannot be secret: an unusual share would identify its owner. Clear "
            "one of the two checkboxes."
        ),
    ),
    ("shares", "stv"): Conflict(
        "STV only supports whole votes, not shares; choose another method",
        later(
            "In a vote by share, members cannot rank candidates for more than one seat. Choose a "
            "different voting method."
        ),
    ),
    ("shares", "ties for officers"): Conflict(
        "in a vote by share, ties must be decided by drawing lots; otherwise the history would "
        "reveal that two totals are equal",
        later(
            "In a vote by share, ties must be decided by drawing lots. Otherwise the history would "
            "reveal that two totals are equal."
        ),
    ),
    ("shares", "threshold or quorum"): Conflict(
        "in a vote by share, a motion uses majorities and quorums, such as 2/3 of votes"
    ),
    ("ties for officers", "no officers"): Conflict(
        "only an election with officers can leave ties to them"
    ),
    ("shares", "no officers"): Conflict(
        "votes by share need officers: create the vote in a browser"
    ),
    ("shares", "paper ballots"): Conflict(
        "in a vote by share, a paper ballot would have to show its share, which identifies the "
        "owner; members without a phone can vote on a tablet in the hall, using their printed "
        "letter"
    ),
    ("shares", "run-off"): Conflict(
        advice=later(
            "In a vote by share, a run-off would reveal which candidates were tied. Copy the whole "
            "vote instead."
        )
    ),
}


def conflict(features: Mapping[Feature, object]) -> Conflict | None:
    """Returns the first conflict between those features whose values are true, or None."""
    return next((why for pair, why in REFUSED.items() if all(map(features.get, pair))), None)


def rule_against(definition: Definition, *more: Feature) -> str | None:
    """Returns why the rules refuse a definition that is used with `more` features, or None."""
    rules = definition.contest.rules
    features: dict[Feature, object] = {
        "shares": definition.by_share,
        "secrecy": definition.secrecy == "secret",
        "stv": definition.contest.method.startswith("stv"),
        "ties for officers": rules.tie == "officers",
        "threshold or quorum": rules.threshold or rules.quorum,
    }
    found = conflict(features | dict.fromkeys(more, True))
    return (found.rule or None) if found else None
