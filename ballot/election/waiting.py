"""Tracks the officers' requests that await confirmation, and the events that cancel them.

The state and the public history both use `waiting_after`, so they always agree.

A request waits until somebody carries out something that changes the same thing: see
`action_rules`. It also ends if it is not possible any more, or if its author is no longer an
officer. Requests of older versions, `ActionRequested`, end as soon as anything but a mail is
carried out.
"""

from __future__ import annotations

from ballot.election import messages as m
from ballot.election.action_rules import ACTION_RULES, rule_of


def waiting_after(requests: dict[bytes, m.Action], event: m.Event) -> dict[bytes, m.Action]:
    """Returns the requests that wait after an event, by command id. Does not change the given ones.

    Ballots end none: else the list would show when somebody votes.
    """
    match event:
        case m.ActionRequested() | m.RequestAdded():
            return {**requests, event.command_id: event.action}
        case m.ActionDeclined():
            return {id: each for id, each in requests.items() if id != event.request}
        case m.BallotCasted() | m.BallotReplaced() | m.EnvelopeCasted() | m.SlipsGiven():
            return requests
        case m.LinksDownloaded() | m.BackupMade() | m.CommandPermitted():
            return requests
        case m.KeyAsked() | m.KeyMade() | m.KeyConfirmed() | m.EnvelopesOpened():  # sites send them
            return requests
        case m.OpeningReported():
            return {
                id: each
                for id, each in requests.items()
                if not isinstance(each, m.SkipCommunity) or each.community != event.actor
            }
    return {
        id: each
        for id, each in requests.items()
        if id != event.command_id and not ends_with(each, event, event.at)
    }


def ends_with(request: m.Action, done: m.Action | m.Event, at: int = 0) -> bool:
    """Returns whether a request ends when something else is carried out, at a time in ms.

    `done` is its event, or an action that somebody could still carry out.
    """
    if isinstance(done, (m.SendMails, m.MailsSent)):
        return False
    if not request.lasting:
        return True
    asked = ACTION_RULES[type(request)]
    if (rule := rule_of(done)) is not None:
        if not {*asked.changes(request)}.isdisjoint(rule.changes(done)):
            return True
        if rule.leads_to is not None and rule.leads_to not in asked.possible_in:
            return True
    if isinstance(done, (m.ChangeOfficers, m.OfficersChanged)):
        names = {officer.name for officer in done.officers}
        return len(names) < 2 or request.actor not in names
    return isinstance(request, m.ExtendElection) and request.closes <= at
