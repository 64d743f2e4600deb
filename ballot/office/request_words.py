"""What an officer asks for, in one line: for pages, the list of votes and mails."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final, assert_never

from ballot.election.messages import (
    Action,
    AddVoters,
    ChangeOfficers,
    CloseElection,
    Contest,
    CorrectName,
    CountSlips,
    DecideTie,
    Definition,
    ExtendElection,
    InvalidateBallot,
    InvalidateElection,
    OpenElection,
    RemoveVoters,
    SendMails,
    SkipCommunity,
    ValidateBallot,
    ValidateElection,
    WithdrawCandidate,
)
from ballot.i18n.language import current, later, say, say_count
from ballot.i18n.numbers import listing
from ballot.office.actions import Request
from ballot.report.names import candidate_names, question_titles

NOTHING: Final[Mapping[str, Definition]] = {}

_MAILS = {
    "invitation": later("invitation"),
    "reminder": later("reminder"),
    "result": later("result"),
}


def request_in_words(request: Request, zone: str, sealed: Mapping[str, Definition]) -> str:
    """Returns what an officer asks for, and at which questions, unless it is at all of them."""
    text = in_words(request.gist, zone, sealed)
    if request.actions.keys() >= sealed.keys():
        return text
    titles = question_titles(sealed)
    where = listing(say("“{text}”", text=titles[key]) for key in request.actions)
    return say("{request}, only in {questions}", request=text, questions=where)


def in_words(action: Action, zone: str, sealed: Mapping[str, Definition] = NOTHING) -> str:
    """Returns what an officer asks for, such as "open voting now". It stands behind a colon.

    `sealed` has the questions of the vote, which know the names of candidates.
    """
    match action:
        case OpenElection():
            return say("open voting now")
        case CloseElection():
            return say("close voting now")
        case ExtendElection():
            return say("close voting on {time}", time=current().when(action.closes, zone))
        case ValidateElection():
            return say("declare the result final")
        case InvalidateElection():
            return say("declare the vote void")
        case AddVoters():
            return say_count(len(action.credentials), "add {n} member", "add {n} members")
        case RemoveVoters() if action.replacements:
            return say_count(
                len(action.credentials),
                "give {n} member a new link",
                "give {n} members a new link",
            )
        case RemoveVoters():
            return say_count(
                len(action.credentials),
                "remove {n} member, with their ballots",
                "remove {n} members, with their ballots",
            )
        case ChangeOfficers():
            names = listing(each.name for each in action.officers)
            return say("change the officers to {names}", names=names)
        case ValidateBallot():
            return say("declare the ballot of a member valid")
        case InvalidateBallot():
            return say("declare the ballot of a member invalid")
        case SendMails():
            return say_count(
                action.members,
                "send {n} member a changed text with a personal link ({mail})",
                "send {n} members a changed text with their personal links ({mail})",
                mail=say(_MAILS.get(action.mail, action.mail)),
            )
        case SkipCommunity():
            return say("open the envelopes without {name}", name=action.community)
        case WithdrawCandidate():
            return say("take out a candidate who withdraws ({name})", name=_name(action, sealed))
        case CorrectName():
            name = _name(action, sealed)
            return say("correct the name of {name} to {new}", name=name, new=action.name)
        case CountSlips():
            return say_count(
                action.box,
                "enter {n} ballot on paper, which closes voting",
                "enter {n} ballots on paper, which closes voting",
            )
        case DecideTie():
            names = listing(names_of(action.key, action.decision.winners, sealed))
            return say("decide a tie: {names} ({how})", names=names, how=action.decision.how)
        case _:
            assert_never(action)


def _name(action: WithdrawCandidate | CorrectName, sealed: Mapping[str, Definition]) -> str:
    (name,) = names_of(action.key, (action.candidate,), sealed)
    return name


def names_of(key: str, ids: Sequence[str], sealed: Mapping[str, Definition]) -> list[str]:
    """Returns the names of some candidates of a question."""
    names = whole_names(sealed[key].contest) if key in sealed else {}
    return [names.get(id, id) for id in ids]


def whole_names(contest: Contest) -> dict[str, str]:
    """Returns the name of each candidate by its id. None is cut, and all of them differ."""
    return {
        id: f"{name.full} ({name.party})" if name.party else name.full
        for id, name in candidate_names(contest).items()
    }
