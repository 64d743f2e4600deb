"""Explains to officers what blocks a vote: keys, unopened envelopes, or a failed audit."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from contextlib import suppress

from msgspec.structs import replace

from ballot.actors.commands import ABSENT_MS
from ballot.election.opening import only_holder, present_step, waits_for_key
from ballot.election.state import BEFORE_RESULT, Status
from ballot.i18n.language import say
from ballot.installation import CallAddress
from ballot.office.actions import VoteState
from ballot.office.clock import now_ms
from ballot.office.communities import other_key, public_key
from ballot.office.database import StoredVote
from ballot.report.names import question_titles
from ballot.report.opening_status import (
    CANNOT_SAVE_KEY,
    KEY_IS_LOCKED,
    KEY_IS_LOST,
    ONLY_VOID,
    OpeningStatus,
    missing_key_notice,
    opening_status,
)
from ballot.report.sentences import answer
from ballot.web.audit.log_jobs import broken_text
from ballot.web.base.cluster_reader import KnownElection, opening_of
from ballot.web.base.responses import NOT_CONNECTED
from ballot.web.office.context import Office
from ballot.web.results.counts import Counts
from ballot.web.secret.key_file import KeyFileError, is_key_named

KEY_SECONDS_MAX = 1.0
"""How long the page waits for the key of a site, beyond the time on the network."""
KEY_ROUND_TRIPS = 4
"""For TCP, TLS and the request, and one to spare."""
NEEDS_KEYS = ("sealed", "open", "opening")


async def broken_rules(office: Office, counts: Counts, vote: StoredVote) -> list[str]:
    """Says why a vote can have no result: a log has failed the audit, or the only key is lost."""
    questions = [k for k in map(office.reader.known, vote.sealed) if k and k.definition]
    found = await asyncio.gather(*(counts.broken(each, will_count=False) for each in questions))
    titles = question_titles(vote.sealed)
    rules = [
        answer(titles[known.key], broken_text(broken)) if len(titles) > 1 else broken_text(broken)
        for known, broken in zip(questions, found, strict=True)
        if broken is not None
    ]
    return [*rules, say(KEY_IS_LOST)] if await is_key_lost(office, vote) else rules


async def is_key_lost(office: Office, vote: StoredVote) -> bool | None:
    """Returns whether nobody can open the envelopes of some question, not even with a link.

    None: it is unknown, because no copy answers.
    """
    questions = [k for k in map(office.reader.known, vote.sealed) if k and k.definition]
    found = await asyncio.gather(*(_has_lost_key(office, each) for each in questions))
    if any(found):
        return True
    return None if None in found else False


async def _has_lost_key(office: Office, known: KnownElection) -> bool | None:
    """Returns whether this site alone had the key of envelopes that are not open yet."""
    if only_holder(known.sealed) != office.community or known.stats.status not in BEFORE_RESULT:
        return False
    if (opening := await opening_of(office.reader, known)) is None:
        return None
    with suppress(KeyFileError):  # the log of the site says why
        return is_key_named(opening) and office.keys.state(known.key) == "missing"
    return False


def _is_locked(office: Office, key: str) -> bool:
    with suppress(KeyFileError):
        return office.keys.state(key) == "locked"
    return False


def _locked_key(office: Office, view: VoteState) -> str:
    """Says why this officer's visit has not restored the key of some question, or nothing."""
    waiting = [key for key, each in view.questions.items() if each.status in NEEDS_KEYS]
    if not any(_is_locked(office, key) for key in waiting):
        return ""
    if office.keys.problem:
        return say(CANNOT_SAVE_KEY, reason=office.keys.problem)
    advice = say(
        "Your current link cannot unlock it. Open your earlier link, or ask another officer."
    )
    return f"{say(KEY_IS_LOCKED)} {advice}"


async def site_keys(office: Office, round_trip: float = 0.0) -> dict[str, str]:
    """Returns the public keys of the communities whose sites answer in time."""
    keys: dict[str, str] = {}

    async def ask(name: str, url: CallAddress) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(KEY_SECONDS_MAX + KEY_ROUND_TRIPS * round_trip):
                if (key := await public_key(name, url)) is not None:
                    keys[name] = key

    await asyncio.gather(*(ask(*each) for each in office.calls.items()))
    return keys


async def changed_key(
    office: Office, vote: StoredVote, view: VoteState, keys: Mapping[str, str] | None = None
) -> str:
    """Says which community cannot do its part in a secret vote, because it was set up anew.

    On a single server, it also says that the key is locked.
    `keys` are those of `site_keys`, if the caller has them.
    """
    if vote.secrecy != "secret" or view.status not in NEEDS_KEYS:
        return ""
    if keys is None:
        keys = await site_keys(office)

    problem = next(filter(None, (other_key(each, keys) for each in vote.sealed.values())), "")
    what_now = say(
        "Its site cannot accept ballots or open envelopes. If voting can still open, continue with "
        "the other three sites. Otherwise, declare the vote void."
    )
    if any(map(only_holder, vote.sealed.values())):
        if not problem:
            return _locked_key(office, view)
        what_now = say(ONLY_VOID)
    return f"{problem} {what_now}" if problem else ""


async def envelope_status(office: Office, view: VoteState) -> OpeningStatus | None:
    """Returns what the communities do for the envelopes, if some question waits for that."""
    asked = (_question_status(office, key, each.status) for key, each in view.questions.items())
    found = [each for each in await asyncio.gather(*asked) if each is not None]
    if not found:
        return None
    if without_result := [each for each in found if each.only_void]:
        return without_result[0]
    missing = dict.fromkeys(name for each in found for name in each.missing)
    text = " ".join(dict.fromkeys(each.text for each in found))
    return OpeningStatus(text, tuple(missing), alone=all(each.alone for each in found))


async def _question_status(office: Office, key: str, status: Status) -> OpeningStatus | None:
    if status not in ("sealed", "opening"):
        return None
    known = office.reader.known(key)
    if known is None or (opening := await opening_of(office.reader, known)) is None:
        return OpeningStatus(say(NOT_CONNECTED), alone=office.reader.installation.alone)
    if status == "sealed":
        community = waits_for_key(opening)
        return OpeningStatus(missing_key_notice(community)) if community else None
    if opening.alone and _is_locked(office, key):
        return OpeningStatus(say(KEY_IS_LOCKED), alone=True)
    if known.stats.status not in ("opening", "closed"):  # it lacks the last ballots
        return OpeningStatus(say("The list of ballots is being recorded."), alone=opening.alone)
    progress, step = opening_status(opening, known.stats.casted_ballots), present_step(opening)
    is_overdue = step is not None and now_ms() >= opening.step(step).since + ABSENT_MS
    return replace(progress, missing=progress.missing if is_overdue else (), alone=opening.alone)
