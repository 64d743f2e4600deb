"""The protocol by which four communities decrypt the ballots (envelopes) of a secret election.

    sealed    KeyAsked -> KeyMade -> KeyConfirmed      for each step; then voting can open
    opening   OpeningReported -> EnvelopesOpened       first the outer envelopes, then the inner

The first two communities by name have the key of the outer envelopes, the other two that of the
inner ones. The first step leaves out who has voted, and sorts. So after the second one, nobody can
connect a choice with a voter, unless two communities of different pairs work together. A list
counts only if both communities of a pair report it. (A decryption mixnet, Chaum 1981.)

A single server is both partners of both steps, and can connect each choice with its voter.

All messages of communities are signed: the token of the cluster is not enough.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable
from datetime import UTC, datetime
from itertools import pairwise
from typing import Final

import msgspec
from cryptography.hazmat.primitives.asymmetric.ec import EllipticCurvePrivateKey

from ballot.election import messages as m
from ballot.election.envelopes import (
    envelope_bytes,
    info,
    is_cast_by_voter,
    is_signed,
    open_envelopes,
    part_hash,
)
from ballot.election.paper_ballots import ON_PAPER
from ballot.election.phrases import Phrase, later
from ballot.election.projections import Projection
from ballot.election.state import Election, Opening, StepState
from ballot.election.validation import SECRET_BALLOTS_MIN, Problem

ENVELOPES: Final = "envelopes"
"""The name of the projection."""
OPENS_ENVELOPES = "voting has closed, and the envelopes are being opened; try again later"
"""Why a secret vote has no result yet."""
ABSENT_MS: Final = 86_400_000
"""After this time without a report of a community, officers can go on without it."""

STEPS: Final[tuple[m.Step, ...]] = ("outer", "inner")


EventHeader = tuple[int, int, bytes, str, bytes]
"""The fields of `ElectionEvent`, which all events start with."""
SIGNED_EVENTS: Final[dict[type[m.Command], type[m.Event]]] = {
    m.AskForKey: m.KeyAsked,
    m.MakeKey: m.KeyMade,
    m.ConfirmKey: m.KeyConfirmed,
    m.ReportOpening: m.OpeningReported,
}
"""The event of each command that a community signs. It has the same fields, `signature` last."""


def signed_text(key: str, kind: str, *fields: object) -> bytes:
    """Returns what a community signs: the kind of its event, and the fields before `signature`."""
    return b"ballot-opening/1\n" + msgspec.msgpack.encode((key, kind, *fields))


def is_from(definition: m.Definition, community: str, signature: bytes, text: bytes) -> bool:
    """Returns whether this community has signed a text."""
    keys = {holder.name: holder.key for holder in definition.holders or ()}
    return community in keys and is_signed(keys[community], signature, text)


def only_holder(definition: m.Definition) -> str:
    """Returns the server that has sealed a secret vote alone, or nothing for any other vote."""
    holders = definition.holders or ()
    return holders[0].name if len(holders) == 1 else ""


def keys_of(key: str, definition: m.Definition, opening: Opening) -> dict[m.Step, bytes]:
    """Returns the public keys of the envelopes that both communities of each pair have signed.

    A dishonest writer could put its own keys into the log.
    """
    keys: dict[m.Step, bytes] = {}
    for name in STEPS:
        step, (first, second) = opening.step(name), opening.pair(name)
        made = signed_text(key, m.KeyMade.kind, name, step.public, step.private)
        confirmed = signed_text(key, m.KeyConfirmed.kind, name, step.public)
        if is_from(definition, first, step.made, made) and is_from(
            definition, second, step.confirmed, confirmed
        ):
            keys[name] = step.public
    return keys


def waits_for_key(opening: Opening) -> str:
    """Returns the community whose part of a key is missing, or nothing. Then people can vote."""
    for name in STEPS:
        step, (first, second) = opening.step(name), opening.pair(name)
        if not step.confirmed:
            return first if step.letter and not step.public else second
    return ""


def present_step(opening: Opening) -> m.Step | None:
    """Returns the step whose envelopes are opened now."""
    return next((s for s in STEPS if opening.step(s).since and not opening.step(s).complete), None)


def agreed(opening: Opening, name: m.Step) -> m.Report | None:
    """Returns the report on which both communities of a step agree, or the one that is left."""
    names = [each for each in opening.pair(name) if each not in opening.skipped]
    reports = opening.step(name).reports
    found = {reports[each].findings if each in reports else None for each in names}
    report = found.pop() if len(found) == 1 else None
    return None if report is None or report.refused else report


def ballots_hash(definition: m.Definition, ballots: Iterable[tuple[bytes, bytes]]) -> bytes:
    """Returns what names the ballots of a vote, 32 bytes.

    `ballots` has the hash of each valid code, with the id of its envelope, or nothing without one.
    """
    content = m.definition_hash(definition), sorted(ballots)
    return hashlib.sha256(b"ballot-box/1\n" + msgspec.msgpack.encode(content)).digest()


def ballots_hash_of(state: Election) -> bytes:
    """Returns the `ballots_hash` of a secret election."""
    assert state.definition is not None
    ids = ((code, state.present.get(code.hex(), b"")) for code in state.roll)
    return ballots_hash(state.definition, ((c, b"" if id == ON_PAPER else id) for c, id in ids))


def notes(opening: Opening, ballots: int) -> tuple[str, ...]:
    """Returns what a result must say for ever. `ballots` are all that the log has."""
    found = []
    for pair in map(opening.pair, STEPS):
        if away := [name for name in pair if name in opening.skipped]:
            (alone,) = {*pair} - {*away}
            note = later(
                "{community} opened its envelopes alone, since {other} did not take part: it could "
                "have read or replaced ballots"
            )
            found.append(Phrase(note, community=alone, other=away[0]))
    report = agreed(opening, "outer")
    if report is not None and (others := ballots - report.envelopes) > 0:
        one = later("{number} ballot in the log was not made by a voter, and not opened")
        many = later("{number} ballots in the log were not made by a voter, and not opened")
        found.append(Phrase(many if others > 1 else one, number=others))
    return tuple(found)


# --- commands ------------------------------------------------------------------------------------


def cast(state: Election, command: m.CastEnvelope, header: EventHeader) -> m.Event | Problem:
    """Returns the event of a secret ballot, or why it is none. The actor is the hash of its key."""
    assert state.definition is not None
    size = envelope_bytes(state.definition.contest)
    if len(command.envelope) != size:
        return "bad_ballot", f"an envelope for this election must be {size} bytes"
    if command.replaces != state.present.get(header[3], b""):
        return "other_ballot", "a different ballot from this voter now counts"
    fields = command.envelope, command.voter, command.signature, command.replaces
    event = m.EnvelopeCasted(*header, *fields)
    if not is_cast_by_voter(command.key, event):
        return "bad_ballot", "the signature does not match the envelope"
    return event


def carry_out(
    state: Election, command: m.OfCommunity | m.SkipCommunity, header: EventHeader, absent_ms: int
) -> m.Event | Problem:
    """Returns the event of a command for the envelopes, or why it is refused."""
    opening, definition = state.opening, state.definition
    if opening is None or definition is None:
        return "bad_state", "this election has no envelopes"
    if isinstance(command, m.SkipCommunity):
        return _skip(state, opening, command, header, absent_ms)
    if isinstance(command, m.RecordOpening):
        return _record(state, opening, command, header)
    kind = SIGNED_EVENTS[type(command)]
    fields = [getattr(command, name) for name in kind.__struct_fields__[len(header) :]]
    event = kind(*header, *fields)
    text = signed_text(command.key, event.kind, *fields[:-1])
    if not is_from(definition, command.actor, command.signature, text):
        return "not_authorized", f"{command.actor} has not signed this"
    if isinstance(command, m.ReportOpening):
        return _report_problem(state, opening, command) or event
    step, (first, second) = opening.step(command.step), opening.pair(command.step)
    if state.status != "sealed" or step.confirmed:
        return "bad_state", "both communities have the key, or it is too late"
    match command:
        case m.AskForKey():
            is_next = command.actor == second
        case m.MakeKey():
            is_next = command.actor == first and bool(step.letter) and not step.public
        case m.ConfirmKey():
            is_next = command.actor == second and step.public == command.public != b""
    return event if is_next else ("bad_state", "another message must come first")


def _report_problem(state: Election, opening: Opening, command: m.ReportOpening) -> Problem | None:
    name, report = command.actor, command.report
    if state.status != "opening" or command.step != present_step(opening):
        return "bad_state", "these envelopes cannot be opened at this stage"
    if name not in opening.pair(command.step) or name in opening.skipped:
        return "not_authorized", "these envelopes are opened by other communities"
    if name in opening.step(command.step).reports:
        return "bad_state", f"{name} has already reported"
    if bool(report.parts) == bool(report.refused):
        return "bad_command", "a report must either have a list or say why there is none"
    if report.ballots is not msgspec.UNSET and report.ballots != ballots_hash_of(state):
        return "bad_state", f"the report of {name} does not match the ballots in this log"
    envelopes = state.from_browsers if command.step == "outer" else opening.outer.listed
    if not report.refused and report.envelopes != envelopes:
        return "bad_command", f"{name} reports {report.envelopes:,} envelopes, not {envelopes:,}"
    return None


def _record(
    state: Election, opening: Opening, command: m.RecordOpening, header: EventHeader
) -> m.Event | Problem:
    step, report = opening.step(command.step), agreed(opening, command.step)
    if state.status != "opening" or report is None or step.complete:
        return "bad_state", "both communities must have the same list first"
    if part_hash(command.contents) != report.parts[step.parts]:
        return "bad_state", "this is not the next part of the list"
    contents = [step.last, *command.contents] if step.listed else [*command.contents]
    if contents != sorted(contents):
        return "bad_command", "the list is not sorted"
    # With an envelope that is there several times, the totals would show what is in it.
    if command.step == "outer" and any(a == b for a, b in pairwise(contents)):
        return "bad_command", "the list contains the same envelope twice"
    if step.listed + len(command.contents) > report.envelopes:
        return "bad_command", "the list is longer than the number of envelopes"
    complete = step.parts + 1 == len(report.parts)
    return m.EnvelopesOpened(*header, command.step, command.contents, complete)


def _skip(
    state: Election,
    opening: Opening,
    command: m.SkipCommunity,
    header: EventHeader,
    absent_ms: int,
) -> m.Event | Problem:
    if opening.alone:
        return "bad_state", "only this server has the keys, so the vote cannot continue without it"
    name = present_step(opening)
    if state.status != "opening" or name is None or command.community not in opening.pair(name):
        return "bad_state", f"nobody is waiting for {command.community}"
    step, pair = opening.step(name), opening.pair(name)
    if command.community in step.reports:
        return "bad_state", f"{command.community} has already reported"
    if any(each in opening.skipped for each in pair):
        return "bad_state", "one of the two communities with this key must open the envelopes"
    if header[1] < (end := step.since + absent_ms):
        until = datetime.fromtimestamp(end / 1000, UTC)
        return "bad_state", f"{command.community} still has until {until:%Y-%m-%d %H:%M} UTC"
    return m.CommunitySkipped(*header, command.community)


# --- events --------------------------------------------------------------------------------------


def new_opening(definition: m.Definition) -> Opening | None:
    """Returns the state of a new election, None without secret ballots."""
    if definition.secrecy == "named":
        return None
    return Opening(tuple(sorted(holder.name for holder in definition.holders or ())))


def follow(opening: Opening, event: m.Event) -> None:
    """Applies an event to what the communities have done."""
    match event:
        case m.ElectionClosed():
            opening.outer.since = event.at
        case m.KeyAsked():
            # A new letter needs a new answer.
            setattr(opening, event.step, StepState(letter=event.letter))
        case m.KeyMade():
            step = opening.step(event.step)
            step.public, step.private, step.made = event.public, event.private, event.signature
        case m.KeyConfirmed():
            opening.step(event.step).confirmed = event.signature
        case m.OpeningReported():
            opening.step(event.step).reports[event.actor] = event.report
        case m.CommunitySkipped():
            opening.skipped = (*opening.skipped, event.community)
        case m.EnvelopesOpened():
            step = opening.step(event.step)
            step.parts, step.complete = step.parts + 1, event.complete
            step.listed += len(event.contents)
            step.last = event.contents[-1] if event.contents else step.last
            if event.complete and event.step == "outer":
                opening.inner.since = event.at


class Envelopes(Projection):
    """A projection of the communities' progress with the envelopes, without individual ballots."""

    public = True

    def __init__(self) -> None:
        self._opening: Opening | None = None

    def value(self) -> Opening | None:
        return self._opening

    def election_created(self, event: m.ElectionCreated) -> None:
        self._opening = new_opening(event.definition)

    def election_closed(self, event: m.ElectionClosed) -> None:
        if self._opening is not None:
            follow(self._opening, event)

    key_asked = key_made = key_confirmed = election_closed
    opening_reported = envelopes_opened = community_skipped = election_closed


# --- what a community opens ----------------------------------------------------------------------


class BallotBox:
    """Collects the envelopes of a log and their contents, which are too large for the state.

    It checks nothing, so a site gives it only events that have passed the audit.
    """

    def __init__(self, key: str) -> None:
        self.key = key
        self.ballots: dict[str, m.EnvelopeCasted] = {}
        """The ballots that count, by the hash of the voter's key."""
        self.roll: set[str] = set()
        """The hashes of all codes that may vote."""
        self.sealed_roll: frozenset[str] = frozenset()
        """The same when the vote was sealed."""
        self.reports: list[m.OpeningReported] = []
        self.contents: dict[m.Step, list[bytes]] = {step: [] for step in STEPS}
        self._sealed_codes = 0

    def add(self, event: m.Event) -> None:
        """Adds the next event of the log."""
        match event:
            case m.EnvelopeCasted():
                self.ballots[event.actor] = event
            case m.ElectionCreated():
                paper = event.definition.paper
                self._sealed_codes = paper.codes if paper else 0
            case m.VotersAdded():
                self.roll |= {each.hex() for each in event.credentials}
                if not self.sealed_roll and len(self.roll) == self._sealed_codes:
                    self.sealed_roll = frozenset(self.roll)
            case m.VotersRemoved():
                for each in event.credentials:
                    self.ballots.pop(each.hex(), None)
                    self.roll.discard(each.hex())
                self.roll |= {each.hex() for each in event.added}
            case m.BoxSetAside():
                self.roll -= {each.hex() for each in event.credentials}
                self.roll |= {each.hex() for each in event.replacements}
            case m.OpeningReported():
                self.reports.append(event)
            case m.EnvelopesOpened():
                self.contents[event.step] += event.contents

    def envelopes(self, step: m.Step) -> tuple[list[tuple[bytes, bytes]], m.Refusal]:
        """Returns what is opened in a step, each with its `info`, or why nothing may be opened."""
        if step == "outer":
            ballots = [self.ballots[voter] for voter in sorted(self.ballots)]
            found = [(each.envelope, info("outer", self.key, each.voter)) for each in ballots]
        else:
            about = info("inner", self.key)
            found = [(envelope, about) for envelope in self.contents["outer"]]
        return (found, "") if len(found) >= SECRET_BALLOTS_MIN else ([], "few")


def contents_of(
    step: m.Step, private: EllipticCurvePrivateKey, envelopes: Iterable[tuple[bytes, bytes]]
) -> list[bytes]:
    """Opens the envelopes of a step. Returns the sorted list of their contents.

    Equal inner envelopes count once: else a holder could cast a copy of an envelope with another
    code, and look which choice is there twice.
    """
    contents = open_envelopes(private, envelopes)
    return sorted({*contents}) if step == "outer" else contents
