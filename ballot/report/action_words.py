"""The texts for actions that one officer requests and another confirms.

Buttons, the page of the second officer, the mail to this officer and the history read it.
`ballot.election.action_rules` has the rules.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final, NamedTuple

import msgspec

from ballot.election import messages as m
from ballot.election.action_rules import ACTION_RULES
from ballot.election.history import Change
from ballot.i18n.language import current, later, say, say_count
from ballot.i18n.numbers import listing
from ballot.report.names import candidate_names, visible

NOTHING: Final[Mapping[str, m.Definition]] = {}
_MAILS = {
    "invitation": later("invitation"),
    "reminder": later("reminder"),
    "result": later("result"),
}
REVEALS_BALLOT: Final = later(
    "Declaring a ballot invalid reveals how this member voted: the totals change by exactly this "
    "ballot. Anyone who compares them before and after can see what was on it."
)


class RequestContext(NamedTuple):
    """The time zone and the questions of a vote, for the sentence of a request."""

    zone: str
    sealed: Mapping[str, m.Definition]


class Button(NamedTuple):
    """The button of an action. The form sends its `value` as `action`, and the command's fields.

    An officer who needs a second one reads `ask` in place of `text`. If it `asks_first`, the
    browser shows `ballot.office.consequences` once more before it sends the form.
    """

    value: str
    text: str
    ask: str
    asks_first: bool = False


class ActionWords(msgspec.Struct, frozen=True):
    """The sentences of one action. `report.history` fills in the placeholders of the history.

    - request: what the second officer agrees to, on pages and in mails. It stands behind a colon
    - asked: the request in the history, behind "Ann asked"
    - done: its event in the history. The officers follow it, unless a text has them as `{names}`
    """

    request: str | Callable[[Any, RequestContext], str]
    asked: str
    done: str | Callable[[Change], str]
    button: Button | None = None


def _to_remove(action: m.RemoveVoters, vote: RequestContext) -> str:
    n = len(action.credentials)
    if action.replacements:
        return say_count(n, "give {n} member a new link", "give {n} members a new link")
    return say_count(
        n, "remove {n} member and their ballots", "remove {n} members and their ballots"
    )


def _members_changed(change: Change) -> str:
    n = change.members - change.repeated
    if change.members and not n:
        return say("The list of members was submitted again, with no changes")
    if change.kind == m.VotersAdded.kind:
        return say_count(
            n, "A code was created for {n} member", "Codes were created for {n} members"
        )
    if change.new_codes:
        return say_count(
            n, "A new link was created for {n} member", "New links were created for {n} members"
        )
    return say_count(n, "{n} member removed", "{n} members removed")


def _officers_changed(change: Change) -> str:
    if change.new_links:
        names = listing(map(visible, change.new_links))
        return say("A new officer link was issued to {names}", names=names)
    return say("The officers are now {names}", names=listing(map(visible, change.officers)))


ACTION_WORDS: Final[Mapping[type[m.Command], ActionWords]] = {
    m.OpenElection: ActionWords(
        request=later("open voting now"),
        asked=later("to open voting now"),
        done=later("Voting opened"),
        button=Button(
            "open", later("Open voting now"), later("Ask another officer to open voting now")
        ),
    ),
    m.CloseElection: ActionWords(
        request=later("close voting now"),
        asked=later("to close voting now"),
        done=later("Voting closed"),
        button=Button(
            "close",
            later("Close voting now"),
            later("Ask another officer to close voting now"),
            asks_first=True,
        ),
    ),
    m.ExtendElection: ActionWords(
        request=lambda action, vote: say(
            "close voting on {time}", time=current().when(action.closes, vote.zone)
        ),
        asked=later("to close voting at {time}"),
        done=later("Voting will close at {time}"),
    ),
    m.ValidateElection: ActionWords(
        request=later("declare the result final"),
        asked=later("to declare the result final"),
        done=later("The result was declared final"),
        button=Button(
            "certify",
            later("Declare the result final"),
            later("Ask another officer to declare the result final"),
            asks_first=True,
        ),
    ),
    m.InvalidateElection: ActionWords(
        request=later("declare the vote void"),
        asked=later("to declare the election void"),
        done=later("The election was declared void"),
        button=Button(
            "void",
            later("Declare the vote void"),
            later("Ask another officer to declare the vote void"),
            asks_first=True,
        ),
    ),
    m.AddVoters: ActionWords(
        request=lambda action, vote: say_count(
            len(action.credentials), "add {n} member", "add {n} members"
        ),
        asked=later("to add {who}"),
        done=_members_changed,
    ),
    m.RemoveVoters: ActionWords(
        request=_to_remove, asked=later("to remove {who}"), done=_members_changed
    ),
    m.ValidateBallot: ActionWords(
        request=later("declare the ballot of a member valid"),
        asked=later("to declare a ballot valid"),
        done=later("A ballot was declared valid"),
    ),
    m.InvalidateBallot: ActionWords(
        request=later("declare the ballot of a member invalid"),
        asked=later("to declare a ballot invalid"),
        done=later("A ballot was declared invalid"),
    ),
    m.ChangeOfficers: ActionWords(
        request=lambda action, vote: say(
            "change the officers to {names}", names=listing(each.name for each in action.officers)
        ),
        asked=later("to change the officers"),
        done=_officers_changed,
    ),
    m.SendMails: ActionWords(
        request=lambda action, vote: say_count(
            action.members,
            "send {n} member an edited email with a personal link ({mail})",
            "send {n} members an edited email with their personal links ({mail})",
            mail=say(_MAILS.get(action.mail, action.mail)),
        ),
        asked=later("to send {mail} to {who}"),
        done=later("{names} began sending {mail} to {who}"),
    ),
    m.SkipCommunity: ActionWords(
        request=lambda action, vote: say(
            "open the envelopes without {name}", name=action.community
        ),
        asked=later("to open the envelopes without {community}"),
        done=later("It was decided to open the envelopes without {community}"),
    ),
    m.WithdrawCandidate: ActionWords(
        request=lambda action, vote: say(
            "withdraw the candidate {name}",
            name=candidates_in_words(action.key, [action.candidate], vote.sealed),
        ),
        asked=later("to withdraw the candidate {candidate}"),
        done=later("{candidate} has withdrawn"),
    ),
    m.CorrectName: ActionWords(
        request=lambda action, vote: say(
            "correct the name of {name} to {new}",
            name=candidates_in_words(action.key, [action.candidate], vote.sealed),
            new=action.name,
        ),
        asked=later("to correct the name of {candidate} to {new_name}"),
        done=later("The name {candidate} was corrected to {new_name}"),
    ),
    m.CountSlips: ActionWords(
        request=lambda action, vote: say_count(
            action.box,
            "enter {n} paper ballot, which closes voting",
            "enter {n} paper ballots, which closes voting",
        ),
        asked=later("to enter the paper ballots, which closes voting"),
        done=lambda change: say_count(
            change.slips,
            "{n} paper ballot was counted (members who were given one: {given})",
            "{n} paper ballots were counted (members who were given one: {given})",
            given=change.slips_given,
        ),
    ),
    m.SetBoxAside: ActionWords(
        request=lambda action, vote: say(
            "set the ballot box aside (ballots in it: {n}, handed out: {given})",
            n=action.box,
            given=len(action.credentials),
        ),
        asked=later("to set the ballot box aside"),
        done=lambda change: say(
            "The ballot box was set aside uncounted (ballots in it: {n}, handed out: {given})",
            n=change.set_aside,
            given=change.members,
        ),
    ),
    m.DecideTie: ActionWords(
        request=lambda action, vote: say(
            "decide a tie: {names} ({how})",
            names=candidates_in_words(action.key, action.decision.winners, vote.sealed),
            how=action.decision.how,
        ),
        asked=later("to decide the tie between {tied}: {winners} ({how})"),
        done=later("The tie between {tied} was decided in favour of {winners} ({how})"),
    ),
}

WORDS_OF_KIND: Final = {ACTION_RULES[kind].event.kind: each for kind, each in ACTION_WORDS.items()}
"""The same sentences, by the kind of their event."""


def in_words(action: m.Action, zone: str, sealed: Mapping[str, m.Definition] = NOTHING) -> str:
    """Returns what an officer asks for, such as "open voting now".

    `sealed` has the questions of the vote, which know the names of candidates.
    """
    request = ACTION_WORDS[type(action)].request
    return (
        say(request) if isinstance(request, str) else request(action, RequestContext(zone, sealed))
    )


def candidates_in_words(key: str, ids: Sequence[str], sealed: Mapping[str, m.Definition]) -> str:
    """Returns the names of some candidates of a question."""
    names = whole_names(sealed[key].contest) if key in sealed else {}
    return listing(names.get(id, id) for id in ids)


def whole_names(contest: m.Contest) -> dict[str, str]:
    """Returns the name of each candidate by its id. None is cut, and all of them differ."""
    return {
        id: f"{name.full} ({name.party})" if name.party else name.full
        for id, name in candidate_names(contest).items()
    }
