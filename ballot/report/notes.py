"""Sentences that are English where they are made, in the language of the reader.

These are the notes of a result, which communities sign, and reasons why rules or times are refused.
Some of what they say stands nowhere else, such as the text from which lots were drawn. So they are
read with the texts that a translation has.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from functools import cache

from ballot.election.candidates import GONE, NEW_NAME
from ballot.election.majorities import MISSED
from ballot.i18n.language import current, say
from ballot.report.conditions import majority_text, quorum_text

NOTES = (
    "The quorum was not checked: {rule} needs the number of people who may vote.",
    "The quorum is {number} votes over {name}.",
    "{name} cannot win: {over} ballots prefer {name} to {rival}, {under} the reverse.",
    "The quorum of {quorum} ballots was reached: there are {ballots}.",
    "The quorum of {quorum} ballots was not reached: there are {ballots}.",
    '"Yes" needs more than half of the {cast} votes for yes or no, and has {yes}.',
    '"Yes" needs at least {part} of the {cast} votes for yes or no, and has {yes}.',
    "Lots were drawn from the hash of the ballots, {text}.",
    "Lots were drawn from the text {text}.",
    "{number} ballot was on paper.",
    "{number} ballots were on paper.",
    "{community} opened its envelopes alone, since {other} did not take part: it could have "
    "read or replaced ballots",
    "{number} ballot in the log was not made by a voter, and not opened",
    "{number} ballots in the log were not made by a voter, and not opened",
    NEW_NAME,
    GONE,
)
"""All notes but those on the rules of `majorities`. A later version can have more."""
NUMBERS = {"number", "quorum", "ballots", "over", "under", "cast", "yes"}
"""Which places have a number. A name can look like one."""


def note_text(note: str) -> str:
    """Returns a note as the reader understands it. One that nobody has translated stays English."""
    if current().code == "en":
        return note
    if missed := missed_rule(note):
        return f"{missed[:1].upper()}{missed[1:]}."
    return _translated(note, NOTES)


def _translated(english: str, texts: Sequence[str]) -> str:
    for text in texts if current().code != "en" else ():
        if found := _pattern(text).fullmatch(english):
            values = found.groupdict()
            numbers = {name: int(values[name].replace(",", "")) for name in NUMBERS & {*values}}
            return say(text, **values | numbers)
    return english


def missed_rule(note: str) -> str:
    """Returns which rule of `majorities` a motion has missed, as a clause, or an empty text."""
    quorum, majority = MISSED
    if note.startswith(quorum) and note.endswith(" was not reached."):
        rule = note.removeprefix(quorum).removesuffix(" was not reached.")
        return say("the quorum of {quorum} was not reached", quorum=quorum_text(rule))
    if note.startswith(majority):
        rule = note.removeprefix(majority).removesuffix(".")
        return say("“yes” does not have {majority}", majority=majority_text(rule))
    return ""


@cache
def _pattern(text: str) -> re.Pattern[str]:
    """Returns what reads the values out of a note."""
    seen: set[str] = set()

    def place(found: re.Match[str]) -> str:
        name = found[1]
        if name in seen:
            return f"(?P={name})"
        seen.add(name)
        return rf"(?P<{name}>\d[\d,]*)" if name in NUMBERS else f"(?P<{name}>.+?)"

    return re.compile(re.sub(r"\\{(\w+)\\}", place, re.escape(text)), re.DOTALL)
