"""The rules for actions that one officer requests and another confirms.

Waiting requests, the audit, the history, the check of versions and the officers' pages use them.
`rules` carries an action out, and `ballot.report.action_words` has its sentences.

Sites apply these rules to the logs of earlier versions, too. So a released row never changes.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import Any, Final, TypeVar, get_args

import msgspec
from msgspec import UNSET

from ballot.election import messages as m
from ballot.election.state import Status

T = TypeVar("T")


class ActionRule(msgspec.Struct, frozen=True):
    """The rules of one action. Both functions get the action or its event.

    - event: what the log records when the action is carried out
    - level: the first level of `ballot.cluster.versions` that can read both. 0: all versions that
      can hold such a vote
    - possible_in: the statuses in which it is possible, if people vote with codes
    - leads_to: the status after it, if that is another one
    - changes: returns what it changes. It ends each request that would change the same
    - public: also gets the names of the candidates by their ids. Returns the fields of its
      `history.Change`, which everybody can read
    - has_private_request: the history leaves out that somebody has asked for it
    - skips_questions: a site sends it only to the questions of a vote where it is possible. Else
      the officer reads why the others refuse it
    - of_one_question: it means something else in each question, as the id of a candidate does
    - own_fields: the fields in which the questions of one request differ, with empty values
    """

    event: type[m.Event]
    level: int
    possible_in: tuple[Status, ...] = get_args(Status)
    leads_to: Status | None = None
    changes: Callable[[Any], Iterable[str | bytes]] = lambda what: ()
    public: Callable[[Any, Mapping[str, str]], Mapping[str, object]] = lambda what, names: {}
    has_private_request: bool = False
    skips_questions: bool = False
    of_one_question: bool = False
    own_fields: Mapping[str, object] = {}


def _new_codes(what: m.RemoveVoters | m.VotersRemoved) -> tuple[bytes, ...]:
    return what.replacements if isinstance(what, m.RemoveVoters) else what.added


ACTION_RULES: Final[Mapping[type[m.Command], ActionRule]] = {
    m.OpenElection: ActionRule(
        m.ElectionOpened,
        level=0,
        possible_in=("sealed",),
        leads_to="open",
        changes=lambda what: ("status",),
        skips_questions=True,
    ),
    m.CloseElection: ActionRule(
        m.ElectionClosed,
        level=0,
        possible_in=("open",),
        leads_to="closed",
        changes=lambda what: ("status", "closing time"),
        skips_questions=True,
    ),
    m.ExtendElection: ActionRule(
        m.ElectionExtended,
        level=0,
        possible_in=("sealed", "open"),
        changes=lambda what: ("closing time",),
        public=lambda what, names: {"closes": what.closes},
    ),
    m.ValidateElection: ActionRule(
        m.ElectionValidated,
        level=0,
        possible_in=("closed",),
        leads_to="certified",
        changes=lambda what: ("status",),
        skips_questions=True,
    ),
    m.InvalidateElection: ActionRule(
        m.ElectionInvalidated,
        level=0,
        possible_in=("sealed", "open", "opening", "closed"),
        leads_to="voided",
        changes=lambda what: ("status", "closing time"),
        skips_questions=True,
    ),
    m.AddVoters: ActionRule(
        m.VotersAdded,
        level=0,
        possible_in=("sealed", "open"),
        changes=lambda what: what.credentials,
        public=lambda what, names: {"members": len(what.credentials)},
    ),
    m.RemoveVoters: ActionRule(
        m.VotersRemoved,
        level=0,
        possible_in=("sealed", "open"),
        changes=lambda what: (*what.credentials, *_new_codes(what)),
        public=lambda what, names: {
            "members": len(what.credentials),
            "new_codes": len(_new_codes(what)),
        },
        own_fields={"ballots": UNSET},
    ),
    m.ValidateBallot: ActionRule(
        m.BallotValidated, level=0, possible_in=("closed",), changes=lambda what: (what.credential,)
    ),
    m.InvalidateBallot: ActionRule(
        m.BallotInvalidated,
        level=0,
        possible_in=("closed",),
        changes=lambda what: (what.credential,),
    ),
    m.ChangeOfficers: ActionRule(m.OfficersChanged, level=0, changes=lambda what: ("officers",)),
    m.SendMails: ActionRule(
        m.MailsSent,
        level=2,
        public=lambda what, names: {
            "members": what.members,
            "mail": what.mail,
            "own_text": bool(what.subject or what.text),
        },
    ),
    m.SkipCommunity: ActionRule(
        m.CommunitySkipped,
        level=0,
        possible_in=("opening",),
        changes=lambda what: (what.community,),
        public=lambda what, names: {"community": what.community},
        skips_questions=True,
    ),
    m.WithdrawCandidate: ActionRule(
        m.CandidateWithdrawn,
        level=4,
        possible_in=("sealed", "open"),
        changes=lambda what: (f"candidate {what.candidate}",),
        public=lambda what, names: {"candidate": names[what.candidate]},
        of_one_question=True,
    ),
    m.CorrectName: ActionRule(
        m.NameCorrected,
        level=4,
        possible_in=("sealed", "open"),
        changes=lambda what: (f"candidate {what.candidate}",),
        public=lambda what, names: {"candidate": names[what.candidate], "new_name": what.name},
        of_one_question=True,
    ),
    m.CountSlips: ActionRule(
        m.SlipsCounted,
        level=5,
        possible_in=("open",),
        changes=lambda what: ("status", "closing time"),
        has_private_request=True,  # ballots on paper are not public before their count
        skips_questions=True,
        own_fields={"ballots": (), "given": 0, "totals": msgspec.UNSET},
    ),
    m.SetBoxAside: ActionRule(
        m.BoxSetAside,
        level=11,
        possible_in=("open",),
        changes=lambda what: ("status", "closing time", *what.credentials, *what.replacements),
        public=lambda what, names: {
            "set_aside": what.box,
            "members": len(what.credentials),
            "new_codes": len(what.replacements),
            "closes": what.closes,
        },
        has_private_request=True,
        skips_questions=True,
    ),
    m.DecideTie: ActionRule(
        m.TieDecided,
        level=5,
        possible_in=("closed",),
        changes=lambda what: ("tie",),
        public=lambda what, names: {
            "tied": tuple(names[each] for each in what.decision.tied),
            "winners": tuple(names[each] for each in what.decision.winners),
            "how": what.decision.how,
        },
        skips_questions=True,
        of_one_question=True,
    ),
}

RULE_OF_KIND: Final = {rule.event.kind: rule for rule in ACTION_RULES.values()}
"""The same rules, by the kind of their event."""


def rule_of(what: m.Action | m.Event) -> ActionRule | None:
    """Returns the rule of an action or of its event, None for other events."""
    if isinstance(what, m.ElectionEvent):
        return RULE_OF_KIND.get(what.kind)
    return ACTION_RULES[type(what)]


def handles_actions(method: str) -> Callable[[type[T]], type[T]]:
    """Decorates a projection: `method` gets the event of each action that has no method yet."""

    def decorate(projection: type[T]) -> type[T]:
        for kind in RULE_OF_KIND.keys() - vars(projection).keys():
            setattr(projection, kind, getattr(projection, method))
        return projection

    return decorate
