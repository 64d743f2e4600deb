"""The forms with which officers change a sealed vote, and the command that each one sends.

An action with a `Button` in `ballot.report.action_words` needs nothing here: the inputs of its form
have the names of its command's fields. The other forms convert or look up what officers type.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final

import msgspec
from litestar.exceptions import ClientException

from ballot.election import messages as m
from ballot.election.action_rules import ACTION_RULES
from ballot.election.phrases import problem_of
from ballot.i18n.language import say, translated
from ballot.i18n.local_time import BadTime, time_ms
from ballot.i18n.machine_zone import machine_zone
from ballot.office.actions import OfficerActions
from ballot.office.clock import now_ms
from ballot.office.database import OfficeError, StoredVote
from ballot.report.action_words import ACTION_WORDS
from ballot.web.base.forms import ButtonForm, Form, as_struct, values_of

COMMAND_OF_BUTTON: Final = {
    words.button.value: kind for kind, words in ACTION_WORDS.items() if words.button
}


class ActionForm(ButtonForm, frozen=True):
    """The form of a `Button`. `question` has the key for an action `of_one_question`."""

    question: str = ""
    sent: Form = msgspec.field(default_factory=dict)

    async def send(
        self, actions: OfficerActions, vote: StoredVote, known: Sequence[m.Officer]
    ) -> None:
        """Sends the command. `known` are all officers of the site. Raises OfficeError."""
        if (kind := COMMAND_OF_BUTTON.get(self.action)) is None:
            raise ClientException(say("This page has no such button."))
        view = await actions.read_state()
        if self.id not in view.request_ids and view.waits(kind):
            raise OfficeError(say("An officer has already requested this."))
        common = m.ElectionCommand.__struct_fields__
        own = [each for each in msgspec.structs.fields(kind) if each.name not in common]
        typed = values_of(own, self.sent)
        if any(each.required and each.name not in typed for each in own):
            raise ClientException(say("This page has no such button."))
        only = (self.question,) if ACTION_RULES[kind].of_one_question else None
        await self._act(actions, kind, only=only, **typed)

    async def _act(self, actions: OfficerActions, kind: type[m.Command], **fields: Any) -> None:
        await actions.act(kind, self.id, self.seen, reason=self.reason, **fields)


def closing_time(typed: str, vote: StoredVote) -> int:
    """Returns a future time from a form, in ms since 1970. Raises OfficeError."""
    try:
        closes = time_ms(typed, vote.whole.time_zone or machine_zone(), only_once=True)
    except BadTime as error:
        raise OfficeError(
            say("This time cannot be used: {reason}.", reason=translated(problem_of(error)))
        ) from None
    if closes <= now_ms():
        raise OfficeError(say("This closing time is in the past."))
    return closes


class ClosingTimeForm(ActionForm, frozen=True):
    """Changes when voting closes."""

    closes: str = ""

    async def send(self, actions: OfficerActions, vote: StoredVote, _: object) -> None:
        await self._act(actions, m.ExtendElection, closes=closing_time(self.closes, vote))


class OfficersForm(ActionForm, frozen=True):
    """Names the officers of the vote."""

    officer: tuple[str, ...] = ()

    async def send(
        self, actions: OfficerActions, vote: StoredVote, known: Sequence[m.Officer]
    ) -> None:
        present = (await actions.read_state()).any_officers
        # Who has got a new link is newer here. But guests are not known here, only their namesakes.
        newest = (*known, *present) if vote.guests else (*present, *known)
        by_name = {each.name: each for each in newest}
        officers = tuple(by_name[name] for name in sorted({*self.officer} & {*by_name}))
        await self._act(actions, m.ChangeOfficers, officers=officers)


class SkipForm(ActionForm, frozen=True):
    """Opens the envelopes without a community. Its buttons are called `skip`, not `action`."""

    skip: str = ""

    async def send(self, actions: OfficerActions, *_: object) -> None:
        await self._act(actions, m.SkipCommunity, community=self.skip)


class CandidateForm(ActionForm, frozen=True):
    """Takes out a candidate, or corrects a name. `candidate` begins with the key of a question."""

    candidate: str = ""
    name: str = ""

    async def send(self, actions: OfficerActions, *_: object) -> None:
        key, _space, id = self.candidate.partition(" ")
        name = " ".join(self.name.split())
        if not id:
            raise OfficeError(say("Choose a candidate."))
        if self.action == "withdraw":
            if name:
                raise OfficeError(say("To withdraw a candidate, leave the name field empty."))
            await self._act(actions, m.WithdrawCandidate, only=(key,), candidate=id)
        elif not name:
            raise OfficeError(say("Enter the correct name."))
        else:
            await self._act(actions, m.CorrectName, only=(key,), candidate=id, name=name)


class TieForm(ActionForm, frozen=True):
    """Decides the tie of one question."""

    tied: tuple[str, ...] = ()
    winner: tuple[str, ...] = ()
    how: str = ""

    async def send(self, actions: OfficerActions, *_: object) -> None:
        decision = m.TieDecision(self.tied, self.winner, self.how)
        await self._act(actions, m.DecideTie, only=(self.question,), decision=decision)


FORM_OF_BUTTON: Final[Mapping[str, type[ActionForm]]] = {
    "extend": ClosingTimeForm,
    "officers": OfficersForm,
    "withdraw": CandidateForm,
    "correct": CandidateForm,
    "tie": TieForm,
}


def action_form(sent: Form) -> ActionForm:
    """Returns the form whose button was pressed."""
    pressed = as_struct(SkipForm, sent)
    if pressed.skip:
        return pressed
    return as_struct(FORM_OF_BUTTON.get(pressed.action, ActionForm), sent)
