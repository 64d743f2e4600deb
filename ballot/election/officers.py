"""Decides who may send which command in an election with officers.

One officer alone can do everything. If there are more, an action that could change the result needs
two: the first one's command is recorded as a request, and another officer confirms this request.
So does a mail with personal links and a text of one's own, which could send the links elsewhere.

    Ann: CloseElection(id=7, reason="storm")  ->  ActionRequested
    Ben: ConfirmAction(id=7)                  ->  ElectionClosed

Officers are compared by name, since a lost link gets a new token. Each command of an officer names
the last change that its page showed, and is refused if there is a newer one. So nobody confirms
something else than what the page said. What ends a request: see `ballot.election.waiting`.

The token of the cluster can only replace the officers: so an election whose officers have lost
their links is not stuck.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final, get_args

from ballot.election import messages as m
from ballot.election.state import Election
from ballot.election.validation import NAME_CHARS_MAX, Problem, folded, name_problem

OFFICERS_MAX = 20
REQUESTS_MAX = 50
"""Requests that can wait in one election."""
REASON_CHARS_MAX = 1_000
MAILINGS_MAX = 100
"""Mails that the state remembers, so that a site can see after a restart which ones to send."""
MAIL_MEMBERS_MAX = 1_000_000
SUBJECT_CHARS_MAX = 200
TEXT_CHARS_MAX = 20_000
SECRETS = ("{link}", "{second link}", "{code}")
"""Placeholders in the text of a mail with which its reader can vote."""

SCHEDULE = "schedule"
"""The actor of commands by the schedule. No other sender may use it."""
CLUSTER = "cluster"
"""The actor of commands with the token of the cluster, in elections with officers."""
_LIKE_A_CODE = re.compile(f"[0-9a-f]{{{2 * m.CREDENTIAL_HASH_BYTES}}}")
"""The actor of a ballot."""

NEEDS_OFFICERS = (
    *(m.ChangeOfficers, m.ReportDownload, m.SendMails),
    *(m.ConfirmAction, m.DeclineAction, m.PermitCommand),
)
NEEDS_NO_OFFICER: Final = (m.CastBallot, m.CastEnvelope, *get_args(m.OfCommunity))
"""Commands that prove by themselves who sends them, or need no proof."""
ONE_IS_ENOUGH = (m.GiveSlips, m.ReportDownload, m.ConfirmAction, m.DeclineAction, m.PermitCommand)


def officer_name(state: Election, token: str) -> str | None:
    """Returns whose token this is, None for an unknown one."""
    hashed = m.credential_hash(token)
    return next((name for name, known in state.officers.items() if known == hashed), None)


def officers_problem(officers: Sequence[m.Officer]) -> str | None:
    """Returns what is wrong with a list of officers, or None."""
    if not 1 <= len(officers) <= OFFICERS_MAX:
        return f"{len(officers)} officers; expected 1 to {OFFICERS_MAX}"
    names = [folded(officer.name) for officer in officers]
    for name, officer in zip(names, officers, strict=True):
        if problem := name_problem("the name of an officer", officer.name):
            return problem
        if name in (SCHEDULE, CLUSTER) or _LIKE_A_CODE.fullmatch(name):
            return f"no officer can have the name {officer.name!r}"
        if names.count(name) > 1:
            return f"{officer.name!r} is listed twice"
        if len(officer.token) != m.CREDENTIAL_HASH_BYTES:
            return f"the hash of a token must be {m.CREDENTIAL_HASH_BYTES} bytes"
    if len({officer.token for officer in officers}) < len(officers):
        return "two officers have the same token"
    return None


def mail_problem(command: m.SendMails) -> str | None:
    """Returns what is wrong with a mail to the members, or None."""
    if command.mail not in m.MAILS:
        return (
            f"the email type {command.mail[:NAME_CHARS_MAX]!r} is not known; use "
            f"{', '.join(m.MAILS)}"
        )
    if not 1 <= command.members <= MAIL_MEMBERS_MAX:
        return f"an email to {command.members:,} members; expected 1 to {MAIL_MEMBERS_MAX:,}"
    if len(command.subject) > SUBJECT_CHARS_MAX:
        return f"the subject is longer than {SUBJECT_CHARS_MAX} characters"
    if len(command.text) > TEXT_CHARS_MAX:
        return f"the text is longer than {TEXT_CHARS_MAX:,} characters"
    if secret := next((each for each in SECRETS if each in command.subject), None):
        return f"other people can easily see a subject line; put {secret} in the text instead"
    return None


def officer_refusal(state: Election, command: m.Command) -> Problem | None:
    """Returns why the sender may not send a command now, or None."""
    actor = command.actor
    if not state.officers:
        if isinstance(command, NEEDS_OFFICERS):
            return "bad_state", "this election has no officers"
        return None
    if isinstance(command, (*NEEDS_NO_OFFICER, m.CreateElection)) or actor == SCHEDULE:
        return None
    if actor == CLUSTER:
        if isinstance(command, m.ChangeOfficers):
            return None
        paper = state.definition.paper if state.definition is not None else None
        key = paper.key if paper else state.key
        return "not_authorized", f"this election is run by its officers; see /office/{key}"
    if actor not in state.officers:
        return "not_authorized", "only officers of this election may do this"
    if command.reason and len(command.reason) > REASON_CHARS_MAX:
        return "bad_command", f"the reason is longer than {REASON_CHARS_MAX:,} characters"
    is_first_list = isinstance(command, m.AddVoters) and not state.complete
    # Several desks mark members at the same time, while others change the vote.
    needs_current_view = not (is_first_list or isinstance(command, m.GiveSlips))
    if needs_current_view and (not command.seen or command.seen < state.changed):
        return (
            "wrong_version",
            "something has changed since you opened the page; reload it and check again",
        )
    return None


def needs_second(state: Election, command: m.Command) -> bool:
    """Returns whether a command of an officer is only a request."""
    if len(state.officers) < 2 or command.actor not in state.officers:
        return False
    if isinstance(command, m.AddVoters):
        return state.complete  # until then, only the sealed list fits
    return is_for_two(command)


def is_for_two(command: m.Command) -> bool:
    """Returns whether a command of a sealed vote needs two officers, if there are several."""
    if isinstance(command, m.SendMails):
        return any(secret in command.text for secret in SECRETS)
    return not isinstance(command, ONE_IS_ENOUGH)


def request_of(state: Election, command: m.ConfirmAction) -> m.Action | Problem:
    """Returns the request that an officer confirms, or why that is not possible."""
    request = state.requests.get(command.command_id)
    if request is None:
        return "bad_state", "this request is no longer pending; reload the page"
    if request.actor == command.actor:
        return "not_authorized", "another officer must confirm your request"
    return request
