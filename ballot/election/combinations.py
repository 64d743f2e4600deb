"""Features of a vote that do not work together, and what people are told about them.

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
        "a secret vote by share is not possible: a rare share names its owner",
        later(
            "A vote by share cannot be secret: a rare share names its owner. Take out one of the "
            "two marks."
        ),
    ),
    ("shares", "stv"): Conflict(
        "STV takes whole votes only, and not shares; choose another method",
        later("By share, members cannot rank for several seats. Choose another way to vote."),
    ),
    ("shares", "ties for officers"): Conflict(
        "by share, a lot decides ties: the history would say that two sums are equal",
        later("By share, a lot decides ties: the history would say that two sums are equal."),
    ),
    ("shares", "threshold or quorum"): Conflict(
        "by share, a motion has majorities and quorums, such as 2/3 of votes"
    ),
    ("ties for officers", "no officers"): Conflict(
        "only an election with officers can leave ties to them"
    ),
    ("shares", "no officers"): Conflict("votes by share need officers: make the vote in a browser"),
    ("shares", "paper ballots"): Conflict(
        "by share, a ballot on paper would need its share, which names the owner: who has no phone "
        "can vote at a tablet in the hall, with the printed letter"
    ),
    ("shares", "run-off"): Conflict(
        advice=later(
            "In a vote by share, a run-off would tell everybody who had equal votes. Copy the "
            "whole vote."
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
