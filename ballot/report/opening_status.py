"""Describes the progress in opening the envelopes of a secret vote."""

from __future__ import annotations

import msgspec

from ballot.election.opening import STEPS, present_step
from ballot.election.state import Opening
from ballot.election.validation import SECRET_BALLOTS_MIN
from ballot.i18n.language import later, say, say_count
from ballot.i18n.numbers import listing
from ballot.installation import current_installation
from ballot.report.stages import Stage

KEY_IS_LOST = later(
    "The key to the envelopes in this vote has been lost, for example because the server was "
    "restored from a backup. Nobody can open them."
)
KEY_IS_LOCKED = later(
    "The key to the envelopes is locked, for example because the server was restored or moved. "
    "Before the ballots can be counted, an officer must open their link."
)
CANNOT_SAVE_KEY = later(
    "The server cannot save the key to the envelopes. Please tell its administrator: {reason}"
)
ONLY_VOID = later(
    "This vote therefore has no result. The officers can only declare it void and start a new one."
)


class OpeningStatus(msgspec.Struct, frozen=True):
    """A status message about the opening of the envelopes.

    - missing: communities without which officers can go on
    - only_void: whether officers can only declare the vote void
    - alone: whether a single server opens the envelopes, so that nobody can go on without it
    """

    text: str
    missing: tuple[str, ...] = ()
    only_void: bool = False
    alone: bool = False


def holder_name(community: str) -> str:
    """Returns how pages call who opens envelopes: on a single server, by the name of the club."""
    installation = current_installation()
    return installation.name if installation.alone and installation.name else community


def lost_key_notice() -> str:
    """Returns why a vote whose only key is lost has no result, and what officers can do."""
    return _no_result(say(KEY_IS_LOST)).text


def locked_stage(stage: Stage, *, has_closed: bool) -> Stage:
    """Returns the stage of a vote whose key is locked. Members can still vote until the close."""
    stage = msgspec.structs.replace(stage, public=KEY_IS_LOCKED)
    if not has_closed:
        return stage
    closed = later(
        "Voting has closed. Before the ballots can be counted, an officer must open their link."
    )
    return msgspec.structs.replace(stage, ballot=closed, untimed=closed)


def missing_key_notice(community: str) -> str:
    """Returns whose key a sealed vote waits for."""
    name = holder_name(community)
    return say(
        "Voting can open as soon as the site of {community} has created its key.", community=name
    )


def opening_status(opening: Opening, ballots: int) -> OpeningStatus:
    """Returns why a vote that has closed has no result yet. `ballots` are all that were cast."""
    if ballots < SECRET_BALLOTS_MIN:
        return _no_result(
            say(
                "Fewer than {least} ballots are in the box. They will not be opened, because the "
                "result would reveal who chose what.",
                least=SECRET_BALLOTS_MIN,
            )
        )
    for name in STEPS:
        step, pair = opening.step(name), opening.pair(name)
        for community, report in step.reports.items():
            if report.refused == "few":
                text = later("{name} found fewer than {least} ballots that count.")
                return _no_result(say(text, name=holder_name(community), least=SECRET_BALLOTS_MIN))
            if report.refused == "others":
                text = later(
                    "{name} previously saw a different set of ballots from those now in the box."
                )
                return _no_result(say(text, name=holder_name(community)))
        if len({each.findings for each in step.reports.values()}) > 1:
            text = later(
                "{names} opened the same envelopes but found different ballots. One of them is "
                "wrong."
            )
            return _no_result(say(text, names=listing(pair)))
    if (present := present_step(opening)) is None:
        return OpeningStatus(say("The envelopes are open, and the ballots are being counted."))
    missing = tuple(
        name
        for name in opening.pair(present)
        if name not in opening.step(present).reports and name not in opening.skipped
    )
    if not missing or opening.alone:
        return OpeningStatus(say("The list of ballots is being recorded."))
    text = say_count(
        len(missing),
        "The site of {names} must now open its envelopes.",
        "The sites of {names} must now open their envelopes.",
        names=listing(missing),
    )
    return OpeningStatus(text, missing)


def _no_result(why: str) -> OpeningStatus:
    """Returns the notice that officers can only declare the vote void."""
    return OpeningStatus(f"{why} {say(ONLY_VOID)}", only_void=True)
