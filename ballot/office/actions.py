"""Sends an officer's commands to all questions of a sealed vote.

An out-of-date page changes none of them, and `steps` makes sure that a command reaches all. Votes
of the first edition take no permits, so a kill can leave a command with only some of their
questions. The page then shows that, and a repetition completes it. Each form has the id of its
command, so a repetition never does anything twice.

The sender chooses this id, so it says nothing about the content: questions can have different
requests with the same one. `VoteState.requests` keeps these apart.
"""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import (
    AsyncIterator,
    Awaitable,
    Callable,
    Collection,
    Iterable,
    Iterator,
    Mapping,
    Sequence,
)
from contextlib import asynccontextmanager
from functools import lru_cache
from typing import Any, cast, get_args

import msgspec
from msgspec import UNSET, UnsetType

from ballot.client import CommandTimeout, Elections
from ballot.election import messages as m
from ballot.election.action_rules import ACTION_RULES
from ballot.election.codes import code_hashes
from ballot.election.officers import is_for_two
from ballot.election.paper_ballots import ON_PAPER, are_missing
from ballot.election.state import FINISHED, Status
from ballot.election.vote import Vote
from ballot.i18n.language import later, say
from ballot.i18n.numbers import listing, whole_number
from ballot.office.database import Member, OfficeError, StoredVote
from ballot.office.steps import SECONDS_MAX, Answers, Steps, refusals, send_all
from ballot.report.action_words import in_words
from ballot.report.names import question_titles
from ballot.requests import CODES_MAX, OfficeStatus

NO_ANSWER = later(
    "The voting system is not responding, so this may or may not have been done. It is safe to try "
    "again."
)
LOOK_AGAIN = later("Something has changed since you opened this page. Check it and try again.")
NO_OFFICER = later("You are not an officer of this vote. One of its officers can add you.")
NOT_CLOSED: tuple[Status, ...] = ("sealed", "open")
NO_ONLINE_BALLOT = (None, b"", ON_PAPER)
ORDER: tuple[Status, ...] = get_args(Status)
"""The statuses in the order in which a question passes through them."""

STATUS_FOR: Mapping[type[m.Command], Sequence[Status]] = {
    **{kind: rule.possible_in for kind, rule in ACTION_RULES.items() if rule.skips_questions},
    m.GiveSlips: NOT_CLOSED,
}
"""The statuses in which a question gets each command. Other commands are always sent."""


HASHES_KEPT_MAX = 200_000
"""The size of the cache of hashed codes, at 0.2 KB each.

Every poll of a vote needs all its hashes.
"""


@lru_cache(HASHES_KEPT_MAX)
def _hash(code: str, secrecy: m.Secrecy) -> bytes:
    (hashed,) = code_hashes([code], secrecy)
    return hashed


class Missing(OfficeError):
    """The cluster does not have a question: sealing was interrupted."""


class NoOfficer(OfficeError):
    """A question does not have the sender among its officers."""


class Request(msgspec.Struct, frozen=True):
    """An officer's request that awaits confirmation.

    `actions` has it for each question where it waits.

    They have the same `gist`, and differ only in what each question has of its own.
    """

    gist: m.Action
    actions: dict[str, m.Action]

    @property
    def id(self) -> str:
        """The id of the request's command. Another request can have the same id."""
        return self.gist.command_id.hex()

    def in_words(self, zone: str, sealed: Mapping[str, m.Definition]) -> str:
        """Returns the requested action, and names its questions unless it concerns all of them."""
        text = in_words(self.gist, zone, sealed)
        if self.actions.keys() >= sealed.keys():
            return text
        where = quoted_titles(sealed, self.actions)
        return say("{request}, only for {questions}", request=text, questions=where)


def quoted_titles(sealed: Mapping[str, m.Definition], keys: Iterable[str]) -> str:
    """Returns the titles of some questions, for a sentence."""
    titles = question_titles(sealed)
    return listing(say("“{text}”", text=titles[key]) for key in keys)


def gist(action: m.Action) -> m.Action:
    """Returns an action without the fields in which the questions of one request differ."""
    rule = ACTION_RULES[type(action)]
    own = {"seen": UNSET, "expected_version": None, "lasting": UNSET, **rule.own_fields}
    own |= {"reason": action.reason or UNSET, "key": action.key if rule.of_one_question else ""}
    return msgspec.structs.replace(action, **own)


class VoteState(msgspec.Struct, frozen=True):
    """The current state of a vote, as the writers of its questions report it.

    `ballots` has the present ballot of each code.
    """

    questions: dict[str, OfficeStatus]
    ballots: dict[str, dict[str, bytes | None]]

    @property
    def status(self) -> Status:
        """The status of the question that is behind the others."""
        return Vote.status(each.status for each in self.questions.values())

    @property
    def is_before_close(self) -> bool:
        """Whether no question has closed."""
        return all(each.status in NOT_CLOSED for each in self.questions.values())

    @property
    def members_on_paper(self) -> int:
        """The largest number of paper voters that any question reports."""
        return max(each.paper_ballots.out for each in self.questions.values())

    @property
    def given(self) -> str:
        """How many paper ballots each question has ever handed out, as a field of a form."""
        return " ".join(str(each.paper_ballots.given) for each in self.questions.values())

    @property
    def seen(self) -> str:
        """The last change of each question, as a field of a form."""
        return " ".join(str(each.changed) for each in self.questions.values())

    @property
    def officer_list(self) -> tuple[m.Officer, ...]:
        """The officers that all questions have in common, with the hashes of their tokens."""
        questions = self.questions.values()
        return tuple(o for o in self.any_officers if all(o in q.officers for q in questions))

    @property
    def any_officers(self) -> tuple[m.Officer, ...]:
        """The officers of any question.

        There are more while a change has not reached all questions.
        """
        return tuple(dict.fromkeys(o for each in self.questions.values() for o in each.officers))

    @property
    def needs_two(self) -> bool:
        """Whether some question has a second officer, who must agree to changes."""
        return any(len(each.officers) > 1 for each in self.questions.values())

    @property
    def officers(self) -> tuple[str, ...]:
        """The names of the officers."""
        return tuple(each.name for each in self.officer_list)

    @property
    def complete(self) -> bool:
        """Whether every question has received the whole list of members."""
        return all(each.complete for each in self.questions.values())

    @property
    def closes(self) -> int:
        """When the last question closes, in ms since 1970, or 0."""
        return max(each.closes for each in self.questions.values())

    @property
    def requests(self) -> list[Request]:
        """The requests that wait for a second officer.

        Each pending action belongs to exactly one.
        """
        found: dict[m.Action, dict[str, m.Action]] = {}
        for key, question in self.questions.items():
            for action in question.requests:
                found.setdefault(gist(action), {})[key] = action
        return [Request(*each) for each in found.items()]

    @property
    def request_ids(self) -> set[str]:
        """The ids of the requests that wait at some question."""
        return {r.command_id.hex() for each in self.questions.values() for r in each.requests}

    def ms_left(self, now: int) -> int:
        """Returns the time until voting closes by itself, or 0 if it has closed or never will."""
        return max(self.closes - now, 0) if self.status in NOT_CLOSED else 0

    def waits(self, kind: type[m.Command]) -> bool:
        """Returns whether a request of this kind waits at each question that can carry it out."""
        able = [q for q in self.questions.values() if q.status in STATUS_FOR.get(kind, ORDER)]
        return bool(able) and all(any(isinstance(r, kind) for r in q.requests) for q in able)

    @property
    def mailings(self) -> set[str]:
        """The ids of the mailings that every question has recorded."""
        recorded = [{id.hex() for id in each.mailings} for each in self.questions.values()]
        return set.intersection(*recorded) if recorded else set()

    def is_declared_invalid(self, code: str) -> bool:
        """Returns whether officers have declared a ballot with this code invalid."""
        lists = (each.invalid for each in self.questions.values() if each.invalid)
        return any(_hash(code, "named") in each for each in lists)  # secret votes have none

    def is_valid(self, code: str) -> bool:
        """Returns whether a code may vote on every question that has not closed."""
        return self.is_known(code) and all(
            ballot is not None or self.questions[key].status not in NOT_CLOSED
            for key, ballot in self.ballots[code].items()
        )

    def is_known(self, code: str) -> bool:
        """Returns whether a code may vote on at least one question."""
        return any(ballot is not None for ballot in self.ballots.get(code, {}).values())

    def has_voted(self, code: str) -> bool:
        """Returns whether there is a ballot for every question, also if it is on paper."""
        return bool(code) and all(self.ballots.get(code, {"": None}).values())

    def has_any_ballot(self, code: str) -> bool:
        """Returns whether there is a ballot for some question, also if it is on paper."""
        return any(self.ballots.get(code, {}).values())

    @property
    def has_opened(self) -> bool:
        """Whether the vote is past its preparation."""
        return self.status not in ("absent", "sealed")

    def without_ballot(self, members: Iterable[Member]) -> Iterator[Member]:
        """Yields those of these members who have no ballot for any question."""
        voted = {code for code, ballots in self.ballots.items() if any(ballots.values())}
        yield from (member for member in members if member.code not in voted)

    def from_browsers(self, key: str) -> int:
        """Returns how many ballots from browsers a question has."""
        found = (ballots.get(key) for ballots in self.ballots.values())
        return sum(ballot not in NO_ONLINE_BALLOT for ballot in found)

    def has_ballot(self, code: str) -> bool:
        """Returns whether there is a ballot from a browser for some question."""
        return any(each not in NO_ONLINE_BALLOT for each in self.ballots[code].values())

    def on_paper(self, code: str) -> set[bool]:
        """Returns whether every question that has not closed lists a code as a paper voter.

        They can differ: some questions did not answer, or had a ballot from a browser.
        """
        return {
            ballot == ON_PAPER
            for key, ballot in self.ballots.get(code, {}).items()
            if self.questions[key].status in NOT_CLOSED
        }

    def is_on_paper(self, code: str) -> bool:
        """Returns whether all questions that are not closed know that a code votes on paper."""
        return self.on_paper(code) == {True}

    def awaits_paper_ballots(self, now: int) -> bool:
        """Returns whether voting is over at a time in ms, but ballots on paper are missing."""
        return any(
            each.status == "open" and are_missing(each.paper_ballots) and 0 < each.closes <= now
            for each in self.questions.values()
        )


class OfficerActions:
    """Sends the commands of one officer. `elections` has the officer's token.

    `can_read` returns whether all nodes and sites know a kind of event. Without it, requests are of
    the earlier kind, which ends as soon as anything is carried out. Whoever sends commands
    passes the `steps` of the site.
    """

    def __init__(
        self,
        elections: Elections,
        vote: StoredVote,
        can_read: Callable[[str], Awaitable[bool]] | None = None,
        steps: Steps | None = None,
    ) -> None:
        self._elections, self._vote, self._can_read = elections, vote, can_read
        self._steps = steps

    async def read_state(self, members: Sequence[Member] = ()) -> VoteState:
        """Asks all writers, also for the ballots of these members. Raises OfficeError.

        It raises `Missing` only if all questions that exist have accepted the token.
        """
        codes = [code for each in members for code in (each.code, *each.offers) if code]
        answers = await _ask_all(self._vote.sealed, lambda key: self._status(key, codes))
        ballots: dict[str, dict[str, bytes | None]] = {code: {} for code in codes}
        for key, (_, found) in answers.items():
            for code, ballot in zip(codes, found, strict=True):
                ballots[code][key] = ballot
        return VoteState({key: status for key, (status, _) in answers.items()}, ballots)

    async def _status(
        self, key: str, codes: Sequence[str]
    ) -> tuple[OfficeStatus, list[bytes | None]]:
        parts, secrecy = [], self._vote.secrecy
        for start in range(0, max(1, len(codes)), CODES_MAX):
            some = [_hash(code, secrecy) for code in codes[start : start + CODES_MAX]]
            answer = await self._elections.office(key, some, timeout=SECONDS_MAX)
            if isinstance(answer, m.Refused):
                if answer.reason == "not_authorized":
                    raise NoOfficer(say(NO_OFFICER))
                is_missing = answer.reason == "no_such_election"
                raise (Missing if is_missing else OfficeError)(_text(answer, key))
            parts.append(answer)
        invalid = tuple(code for part in parts for code in part.invalid)
        status = msgspec.structs.replace(parts[-1], invalid=invalid)
        return status, [ballot for part in parts for ballot in part.ballots]

    async def act(
        self,
        kind: type[m.Command],
        id: str,
        seen: str,
        of_question: Callable[[str], Mapping[str, Any]] = lambda key: {},
        *,
        waiting: Sequence[Request] | None = None,
        only: Collection[str] | None = None,
        **fields: Any,
    ) -> None:
        """Sends a command to each question that can carry it out. Raises OfficeError.

        `id` and `seen` come from the page. `of_question` returns more fields for one question. With
        `waiting`, only questions where exactly one of these requests still waits get the command.
        `only` has the keys of the questions that get it.
        """

        def gets_it(key: str, status: OfficeStatus) -> bool:
            return (
                status.status in STATUS_FOR.get(kind, ORDER)
                and (only is None or key in only)
                and (waiting is None or any(r.actions.get(key) in status.requests for r in waiting))
            )

        try:
            async with self._turn(kind):
                view = await self.read_state()
                keys = [key for key, status in view.questions.items() if gets_it(key, status)]
                own = {key: {**fields, **of_question(key)} for key in keys}
                commands = await self._commands(view, kind, id, _versions(view, kind, seen), own)
                answers = await self._send(view, commands)
        except CommandTimeout, TimeoutError:
            raise OfficeError(say(NO_ANSWER)) from None

        if refused := refusals(answers):
            key = next(iter(refused))
            text = _text(refused[key], key)
            if len(refused) < len(answers):
                title = self._vote.sealed[key].title
                done = say("This was done for other questions, but not for “{title}”.", title=title)
                text = f"{done} {text}"
            raise OfficeError(text)

    @asynccontextmanager
    async def _turn(self, kind: type[m.Command]) -> AsyncIterator[None]:
        """Waits until the vote's previous step is finished. Raises TimeoutError and CommandTimeout.

        Paper ballots are handed out at several desks at once, and make no page out of date.
        """
        if self._steps is None or kind is m.GiveSlips:
            yield
            return
        turn = self._steps.turns[self._vote.key]
        async with asyncio.timeout(SECONDS_MAX):
            await turn.acquire()
        try:
            await self._steps.finish(self._vote.key)
            yield
        finally:
            turn.release()

    async def _commands(
        self,
        view: VoteState,
        kind: type[m.Command],
        id: str,
        versions: Mapping[str, int],
        fields: Mapping[str, Mapping[str, Any]],
    ) -> list[m.Command]:
        """Returns the command for each question that has `fields`. Raises OfficeError."""
        try:
            command_id = bytes.fromhex(id)
        except ValueError:
            raise OfficeError(say(LOOK_AGAIN)) from None
        if not fields:
            raise OfficeError(say(LOOK_AGAIN))
        # The writer takes the actor from the token.
        commands = [
            kind(command_id=command_id, key=key, actor="officer", **{"seen": versions[key], **own})
            for key, own in fields.items()
        ]
        if isinstance(first := commands[0], m.Action):
            sent = msgspec.structs.replace(gist(first), actor="")
            same_id = (each.gist for each in view.requests if each.gist.command_id == command_id)
            if any(msgspec.structs.replace(each, actor="") != sent for each in same_id):
                raise OfficeError(say(LOOK_AGAIN))
        if view.needs_two and is_for_two(first):
            lasting = await self._is_lasting(view, id)
            return [msgspec.structs.replace(each, lasting=lasting) for each in commands]
        return commands

    async def _send(self, view: VoteState, commands: Sequence[m.Command]) -> Answers:
        """Returns the answers. If nothing has changed, all are refusals. Raises CommandTimeout."""
        # A question has changed since the page if that is out of date, or if the same form has
        # reached it before. Only its writer can tell which, and neither answer changes anything.
        stale = [
            each
            for each in commands
            if (each.seen or 0) < view.questions[each.key].changed
            and not isinstance(each, m.GiveSlips)
        ]
        answers = await send_all(self._elections, stale)
        if refused := refusals(answers):
            return {**refused}

        rest = [each for each in commands if each.key not in answers]
        of_step = [each for each in rest if isinstance(each, m.OfStep)]
        takes_permits = all(each.edition for each in self._vote.sealed.values())
        if self._steps is not None and takes_permits and len(of_step) > 1:
            return answers | await self._steps.take(self._vote.key, self._elections, of_step)
        return answers | await send_all(self._elections, rest)

    async def _is_lasting(self, view: VoteState, id: str) -> bool | UnsetType:
        """Returns the field `lasting` of a request. A repeated request keeps its first value."""
        actions = [action for each in view.questions.values() for action in each.requests]
        for known in actions:
            if known.command_id.hex() == id:
                return known.lasting
        is_read = any(each.lasting for each in actions)
        if is_read or (self._can_read and await self._can_read(m.RequestAdded.kind)):
            return True
        return UNSET

    async def confirm(self, request: Request, seen: str) -> None:
        """Confirms a request at each question where it has not changed. Raises OfficeError.

        `seen` covers the moment after this check: the writers refuse if anything has changed.
        """
        await self.act(m.ConfirmAction, request.id, seen, waiting=[request])

    async def decline(self, requests: Sequence[Request], seen: str) -> None:
        """Ends some requests that have the same id. Raises OfficeError."""
        asked = requests[0].gist.command_id
        id = hashlib.sha256(f"decline {asked.hex()}".encode()).digest()[: m.COMMAND_ID_BYTES].hex()
        await self.act(m.DeclineAction, id, seen, waiting=requests, request=asked)


def _versions(view: VoteState, kind: type[m.Command], seen: str) -> dict[str, int]:
    """Returns the last change of each question that a page has shown. Raises OfficeError."""
    numbers = [whole_number(each) for each in seen.split()]
    if len(numbers) != len(view.questions) or None in numbers:
        raise OfficeError(say(LOOK_AGAIN))
    versions = dict(zip(view.questions, cast(list[int], numbers), strict=True))

    # A finished question gets no command, so its writer cannot say that the page is out of date.
    leads_to = ACTION_RULES[kind].leads_to if kind in ACTION_RULES else None
    for key, each in view.questions.items():
        has_other_end = leads_to in FINISHED and each.status in FINISHED and each.status != leads_to
        if has_other_end and versions[key] < each.changed:
            raise OfficeError(say(LOOK_AGAIN))
    return versions


async def _ask_all[T](
    questions: Collection[str], ask: Callable[[str], Awaitable[T]]
) -> dict[str, T]:
    """Returns the answers of the writers of all these questions. Raises OfficeError."""
    missing: list[Missing] = []

    async def one(key: str) -> T | None:
        try:
            return await ask(key)
        except Missing as error:  # it must not hide the refusal of another question
            missing.append(error)
            return None

    try:
        answers = cast(list[T], await asyncio.gather(*map(one, questions)))
    except CommandTimeout:
        raise OfficeError(say(NO_ANSWER)) from None
    if missing:
        raise missing[0]
    return dict(zip(questions, answers, strict=True))


def _text(refused: m.Refused, key: str) -> str:
    """Returns a translated reason for a writer's refusal, whose own message is in English."""
    if refused.reason == "wrong_version":
        return say(LOOK_AGAIN)
    return say("This is not possible: {reason}.", reason=refused.text.removeprefix(f"{key}: "))


def settled(members: Sequence[Member], view: VoteState) -> list[Member]:
    """Returns the members for whom a request was carried out, as they are now.

    The cluster knows: the new code is valid, or a removed one is not. So nothing is lost if the
    site was killed after the second officer had confirmed.
    """
    found, requests = [], view.request_ids
    for member in members if view.complete else ():
        code = member.code
        if not member.offers and (not code or view.is_known(code)):
            continue  # nobody has asked for a change: that is almost everybody
        codes = filter(None, (code, *member.offers))
        if member.request in requests or not all(each in view.ballots for each in codes):
            continue  # the view is older than this change

        old = (*member.old_codes, *filter(None, [code]))
        if new := next(filter(view.is_valid, member.offers), ""):
            owner = member.owners.get(new)
            found.append(
                msgspec.structs.replace(
                    member,
                    code=new,
                    old_codes=old,
                    email=member.offers[new] or member.email,
                    name=(owner and owner.name) or member.name,
                    member_id="" if owner and owner.name else member.member_id,
                    share=(owner and owner.share) or member.share,
                    language=owner.language_after(member.language) if owner else member.language,
                    owners={},
                    wrong=member.wrong and not member.offers[new],
                    proxy=member.proxy if not code or (owner and owner.keeps_proxy) else None,
                    voted_at=0,
                    ballots={},
                    offers={},
                    request="",
                )
            )
        elif code and not any(map(view.is_known, (code, *member.offers))):
            found.append(msgspec.structs.replace(member, code="", old_codes=old, request=""))
    return found


def mark(view: VoteState, member: Member) -> str:
    """Returns a short hash of a member's ballots, by which a form says which ballots it showed."""
    ballots = sorted((view.ballots.get(member.code) or {}).items())
    return hashlib.sha256(repr(ballots).encode()).hexdigest()[:16]
