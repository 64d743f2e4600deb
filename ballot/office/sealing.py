"""Seals a vote: from then on, nobody can change the questions, and members have their codes.

The codes are in the store before the cluster gets the first command. So a site that is killed
continues later with the same ones, and each member gets exactly one code.
"""

from __future__ import annotations

import asyncio
import hashlib
import secrets
from collections.abc import Sequence
from contextlib import suppress

from msgspec import UNSET
from msgspec.structs import replace

from ballot.client import CommandTimeout, Elections
from ballot.election import messages as m
from ballot.election.codes import CODE_BYTES, new_code
from ballot.election.edition import needs_edition, with_edition
from ballot.election.paper_totals import with_totals_rule
from ballot.election.validation import SECRET_BALLOTS_MIN, definition_problem
from ballot.i18n.language import later, say, translated
from ballot.office.actions import NO_ANSWER
from ballot.office.database import OfficeError, OfficeStore, StoredVote
from ballot.office.draft.form import BadDraft, definitions, limit_of
from ballot.office.members.proxies import check_limit
from ballot.office.steps import SECONDS_MAX
from ballot.requests import OfficeStatus

GUESTS_CANNOT_SEAL = later(
    "Guests cannot seal a vote. Start a new one on your own community's site."
)
CODES_IN_COMMAND = 20_000
"""The most codes in one command. Their hashes take 0.4 MB."""
QUESTIONS_AT_ONCE_MAX = 8
"""Questions that are created at the same time. Each starts a process on five nodes."""
CREATION_ROUND_TRIPS = 40
"""Round trips that are added to the time for one creation: twice as many as it usually takes."""


def random_code() -> str:
    """Returns a new voting code."""
    return new_code(secrets.token_bytes(CODE_BYTES))


def may_seal(vote: StoredVote, officer: str, officers: tuple[m.Officer, ...]) -> bool:
    """Returns whether an officer may seal a vote.

    With several officers, its last author may not.
    """
    return len(officers) < 2 or officer not in (vote.paper_by, vote.members_by)


def freeze(
    store: OfficeStore,
    key: str,
    revision: int,
    officer: str,
    holders: tuple[m.Holder, ...] = (),
    *,
    small_box: bool = False,
    paper_totals: bool = False,
    edition: bool = True,
) -> StoredVote:
    """Gives each member a code, and fixes the definitions. Raises OfficeError.

    `revision` is that of the page on which the officer has read what is sealed. `holders` open the
    envelopes of a secret vote. With `small_box`, such a vote gets the rule of that name.
    With `paper_totals`, questions with several marks get the rule of that name. Without `edition`,
    the vote keeps the first edition, unless a question needs the current one.
    """
    with store.change():
        vote, officers = store.vote(key), store.officers()
        if vote is None:
            raise OfficeError(say("This vote has been deleted."))
        if vote.guests:
            raise OfficeError(say(GUESTS_CANNOT_SEAL))
        if not may_seal(vote, officer, officers):
            text = later(
                "You were the last to change this vote, so another officer must check and seal it."
            )
            raise OfficeError(say(text))

        try:
            questions = definitions(vote.paper, key)
        except BadDraft as error:
            raise OfficeError(str(error)) from None
        if paper_totals:
            questions = {each: with_totals_rule(question) for each, question in questions.items()}
        if edition or any(needs_edition(each.contest) for each in questions.values()):
            questions = {each: with_edition(question) for each, question in questions.items()}

        members = [replace(member, code=random_code()) for member in store.members(key)]
        if not members:
            raise OfficeError(say("The member list is empty."))
        if vote.secrecy == "secret" and len(members) < SECRET_BALLOTS_MIN:
            text = later("Nothing was sealed: secret ballots need at least 5 members.")
            raise OfficeError(say(text))

        check_limit(members, limit_of(vote.paper.proxies))
        by_share = bool(vote.paper.shares)
        if by_share and not all(member.share for member in members):
            text = later(
                "The list has no shares. Upload it again and say which column contains them."
            )
            raise OfficeError(say(text))

        codes = vote.hashes([member.code for member in members])
        titles = {definition.title for definition in questions.values()}
        title = "" if titles == {vote.paper.title} else vote.paper.title
        entries = codes
        if by_share:
            pairs = zip(codes, members, strict=True)
            entries = tuple(m.with_share(code, member.share) for code, member in pairs)

        paper = m.Paper(key, tuple(questions), len(codes), m.roll_hash(entries), title)
        fields = {"paper": paper, "officers": officers}
        if vote.secrecy == "secret":
            fields |= {"secrecy": "secret", "holders": holders}
            if small_box:
                fields |= {"small_box": "set-aside"}

        sealed = {each: replace(question, **fields) for each, question in questions.items()}
        if problem := next(filter(None, map(definition_problem, sealed.values())), None):
            raise OfficeError(say("Nothing was sealed: {reason}.", reason=translated(problem)))
        store.save_members(key, members)
        return store.edit(key, revision, sealed=sealed, sealed_by=officer)


async def check_versions(cluster: Elections, what: m.Command | m.Definition | str) -> None:
    """Raises OfficeError if a node or site is too old to read this: see `Elections`."""
    if (refused := await _version_refusal(cluster, what)) is not None:
        text = later("{reason}. Contact the administrator.")
        raise OfficeError(say(text, reason=refused.text))


async def can_read(cluster: Elections, kind: str) -> bool:
    """Returns whether all nodes and sites that answer know a kind of event.

    Raises OfficeError if no node answers: a vote would keep the rules of old versions for good.
    """
    return await _version_refusal(cluster, kind) is None


async def _version_refusal(
    cluster: Elections, what: m.Command | m.Definition | str
) -> m.Refused | None:
    try:
        return await cluster.check_versions(what, timeout=SECONDS_MAX)
    except CommandTimeout:
        raise OfficeError(say(NO_ANSWER)) from None


def can_use_totals(vote: StoredVote) -> bool:
    """Returns whether the rule `paper_totals` matters to a draft. If not, no node is asked."""
    with suppress(BadDraft):  # `freeze` says what is wrong
        questions = definitions(vote.paper, vote.key).values()
        return any(with_totals_rule(each) != each for each in questions)
    return False


async def check_draft(cluster: Elections, vote: StoredVote) -> None:
    """Raises OfficeError if a node or site is too old to read a question of a vote."""
    with suppress(BadDraft):  # `freeze` says what is wrong
        for definition in definitions(vote.paper, vote.key).values():
            question = with_edition(definition) if needs_edition(definition.contest) else definition
            await check_versions(cluster, replace(question, secrecy=vote.secrecy))


async def create(
    store: OfficeStore,
    vote: StoredVote,
    cluster: Elections,
    officer: Elections,
    round_trip: float = 0.0,
) -> None:
    """Creates all questions with their members. A repetition changes nothing. Raises OfficeError.

    `cluster` has the token of the cluster, and `officer` that of an officer of this vote. If the
    first question is refused, the vote is not sealed any more. `round_trip` is that to the most
    distant node, in seconds.
    """
    if vote.guests:  # this site would create in its own name what others have written
        raise OfficeError(say(GUESTS_CANNOT_SEAL))
    members = store.members(vote.key)
    codes = vote.hashes([(member.old_codes or (member.code,))[0] for member in members])
    shares = [member.share for member in members]
    seconds = SECONDS_MAX + CREATION_ROUND_TRIPS * round_trip
    creations = [_creation(vote, key) for key in vote.sealed]
    places = asyncio.Semaphore(QUESTIONS_AT_ONCE_MAX)
    problems: dict[int, Exception] = {}

    async def create_first() -> None:
        answer, is_lost = await _create(cluster, creations[0], seconds)
        if isinstance(answer, m.Refused):
            if not is_lost:  # else it is sealed, and members have their codes
                store.update(vote.key, sealed={}, sealed_by="")
            reason = answer.text.removeprefix(f"{creations[0].key}: ")
            raise OfficeError(say("Nothing was sealed: {reason}.", reason=reason))

    async def complete(number: int, creation: m.CreateElection) -> None:
        async with places:
            if problems:  # the officer would wait for one timeout after the other
                return
            try:
                if number > 1:
                    await _create_later(cluster, creation, number, seconds)
                await _add_members(officer, creation, codes, shares)
            except Exception as error:  # it is raised when no other question is under way
                problems[number] = error

    try:
        for creation in creations:
            await check_versions(cluster, creation)  # the vote stays sealed, and continues later

        # The first question goes alone. Its refusal makes the vote a draft again, which is only
        # right while no other question exists.
        await create_first()
        await asyncio.gather(*(complete(*each) for each in enumerate(creations, start=1)))
        if problems:
            raise problems[min(problems)]
    except CommandTimeout:
        raise OfficeError(say(NO_ANSWER)) from None


def _creation(vote: StoredVote, key: str) -> m.CreateElection:
    """Returns the command that creates a question. Each repetition has the same id."""
    id = hashlib.sha256(f"{vote.revision}\n{key}".encode()).digest()[: m.COMMAND_ID_BYTES]
    return m.CreateElection(
        command_id=id, key=key, actor=vote.sealed_by, definition=vote.sealed[key]
    )


async def _create_later(
    cluster: Elections, creation: m.CreateElection, number: int, seconds: float
) -> None:
    """Creates a question after the first. Raises OfficeError and CommandTimeout."""
    answer, _ = await _create(cluster, creation, seconds)
    if isinstance(answer, m.Refused):
        problem = later(
            "Question {n} cannot be sealed: {reason}. Start a new vote with the same questions."
        )
        reason = answer.text.removeprefix(f"{creation.key}: ")
        raise OfficeError(say(problem, n=number, reason=reason))


async def _add_members(
    officer: Elections, creation: m.CreateElection, codes: tuple[bytes, ...], shares: Sequence[int]
) -> None:
    """Gives a question the hashes of all codes. Raises OfficeError and CommandTimeout."""
    status = await officer.office(creation.key, timeout=SECONDS_MAX)
    if isinstance(status, OfficeStatus) and status.complete:
        return  # another officer has sealed it at the same time

    id = creation.command_id
    for start in range(0, len(codes), CODES_IN_COMMAND):
        part = slice(start, start + CODES_IN_COMMAND)
        id = hashlib.sha256(id + bytes([start // CODES_IN_COMMAND])).digest()
        added = m.AddVoters(
            command_id=id[: m.COMMAND_ID_BYTES],
            key=creation.key,
            actor="officer",
            credentials=codes[part],
            shares=tuple(shares[part]) if creation.definition.by_share else UNSET,
        )
        answer = await officer.command(added, timeout=SECONDS_MAX)
        if isinstance(answer, m.Refused):
            problem = later("The members could not be added: {reason}.")
            raise OfficeError(say(problem, reason=answer.text))


async def _create(
    cluster: Elections, creation: m.CreateElection, seconds: float
) -> tuple[m.Answer, bool]:
    """Returns the answer to a creation, and whether the election exists but its record was lost.

    Nobody can read such an election until `ballot recover` has run.
    """
    answer = await cluster.send(creation, timeout=seconds)
    if not (isinstance(answer, m.Refused) and answer.reason == "election_exists"):
        return answer, False
    if isinstance(await cluster.projection(creation.key, timeout=SECONDS_MAX), m.Refused):
        return answer, True
    return await cluster.send(creation, timeout=seconds), False  # it may be back just now
