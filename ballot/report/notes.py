"""The notes of a result, which communities sign in English, in the language of the reader."""

from __future__ import annotations

from ballot.election.counting.result import Result
from ballot.election.majorities import MAJORITY_MISSED, QUORUM_MISSED, SIMPLE
from ballot.election.phrases import phrases_of
from ballot.i18n.language import current, say, translated
from ballot.report.conditions import majority_text, quorum_text


def note_texts(result: Result) -> list[str]:
    """Returns the notes of a result. One that has only its English text stays English."""
    if current().code == "en":
        return [*result.notes]
    missed = {note: f"{text[:1].upper()}{text[1:]}." for note, text in missed_rules(result).items()}
    return [missed.get(note) or translated(note) for note in phrases_of(result.notes)]


def missed_rules(result: Result) -> dict[str, str]:
    """Returns a clause for each note about a missed quorum or majority."""
    found = {}
    turnout = result.rules.min_turnout
    for rule in (turnout,) if turnout else result.rules.quorums or ():
        if (note := QUORUM_MISSED.format(rule)) in result.notes:
            found[note] = say("the quorum of {quorum} was not reached", quorum=quorum_text(rule))
    for rule in (*(result.rules.majorities or ()), *SIMPLE.values()):
        if (note := MAJORITY_MISSED.format(rule)) in result.notes:
            found[note] = say("“yes” did not receive {majority}", majority=majority_text(rule))
    return found
