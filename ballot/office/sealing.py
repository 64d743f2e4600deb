"""Seals a vote: from then on, nobody can change the questions, and members have their codes.

The codes are in the store before the cluster gets the first command. So a site that is killed
continues later with the same ones, and each member gets exactly one code.
"""

from __future__ import annotations

import hashlib
import secrets
from contextlib import suppress

from msgspec import UNSET
from msgspec.structs import replace

from ballot.client import CommandTimeout, Elections
from ballot.election import messages as m
from ballot.election.codes import CODE_BYTES, new_code
from ballot.election.paper_totals import with_totals_rule
from ballot.election.validation import SECRET_BALLOTS_MIN, definition_problem
from ballot.i18n.language import later, say, translated
from ballot.office.actions import NO_ANSWER, SECONDS_MAX
from ballot.office.database import OfficeError, OfficeStore, StoredVote
from ballot.office.draft.form import BadDraft, definitions, limit_of
from ballot.office.members.proxies import check_limit
from ballot.requests import OfficeStatus

GUESTS = later("Guests cannot seal a vote. Start a new one on your own community's site.")
CODES_IN_COMMAND = 20_000
"""Their hashes have 0.4 MB."""


def random_code() -> str:
    """Returns a new voting code."""
    return new_code(secrets.token_bytes(CODE_BYTES))


def may_seal(vote: StoredVote, officer: str, officers: tuple[m.Officer, ...]) -> bool:
    """Returns whether this officer may seal a vote: if there are others, not the last author."""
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
) -> StoredVote:
    """Gives each member a code, and fixes the definitions. Raises OfficeError.

    `revision` is that of the page on which the officer has read what is sealed. `holders` open the
    envelopes of a secret vote. With `small_box`, such a vote gets the rule of that name.
    With `paper_totals`, questions with several marks get the rule of that name.
    """
    with store.change():
        vote, officers = store.vote(key), store.officers()
        if vote is None:
            raise OfficeError(say("This vote has been deleted."))
        if vote.guests:
            raise OfficeError(say(GUESTS))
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
    try:
        refused = await cluster.check_versions(what, timeout=SECONDS_MAX)
    except CommandTimeout:
        raise OfficeError(say(NO_ANSWER)) from None
    if refused is not None:
        text = later("{reason}. Contact the administrator.")
        raise OfficeError(say(text, reason=refused.text))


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
            await check_versions(cluster, replace(definition, secrecy=vote.secrecy))


async def create(
    store: OfficeStore, vote: StoredVote, cluster: Elections, officer: Elections
) -> None:
    """Creates all questions with their members. A repetition changes nothing. Raises OfficeError.

    `cluster` has the token of the cluster, and `officer` that of an officer of this vote. If the
    first question is refused, the vote is not sealed any more.
    """
    if vote.guests:  # this site would create in its own name what others have written
        raise OfficeError(say(GUESTS))
    members = store.members(vote.key)
    codes = vote.hashes([(member.old_codes or (member.code,))[0] for member in members])
    try:
        for number, (key, definition) in enumerate(vote.sealed.items()):
            id = hashlib.sha256(f"{vote.revision}\n{key}".encode()).digest()[: m.COMMAND_ID_BYTES]
            creation = m.CreateElection(
                command_id=id, key=key, actor=vote.sealed_by, definition=definition
            )
            await check_versions(cluster, creation)  # the vote stays sealed, and continues later
            answer, is_lost = await _create(cluster, creation)
            if isinstance(answer, m.Refused):
                text = answer.text.removeprefix(f"{key}: ")
                if number > 0:
                    problem = later(
                        "Question {n} cannot be sealed: {reason}. Start a new vote with the same "
                        "questions."
                    )
                    raise OfficeError(say(problem, n=number + 1, reason=text))
                if not is_lost:  # else it is sealed, and members have their codes
                    store.update(vote.key, sealed={}, sealed_by="")
                raise OfficeError(say("Nothing was sealed: {reason}.", reason=text))
            status = await officer.office(key, timeout=SECONDS_MAX)
            if isinstance(status, OfficeStatus) and status.complete:
                continue  # another officer has sealed it at the same time
            for start in range(0, len(codes), CODES_IN_COMMAND):
                some = codes[start : start + CODES_IN_COMMAND]
                shares = tuple(each.share for each in members[start : start + CODES_IN_COMMAND])
                id = hashlib.sha256(id + bytes([start // CODES_IN_COMMAND])).digest()
                added = m.AddVoters(
                    command_id=id[: m.COMMAND_ID_BYTES],
                    key=key,
                    actor="officer",
                    credentials=some,
                    shares=shares if definition.by_share else UNSET,
                )
                answer = await officer.command(added, timeout=SECONDS_MAX)
                if isinstance(answer, m.Refused):
                    problem = later("The members could not be added: {reason}.")
                    raise OfficeError(say(problem, reason=answer.text))
    except CommandTimeout:
        raise OfficeError(say(NO_ANSWER)) from None


async def _create(cluster: Elections, creation: m.CreateElection) -> tuple[m.Answer, bool]:
    """Returns the answer to a creation, and whether the election exists but its record was lost.

    Nobody can read such an election until `ballot recover` has run.
    """
    answer = await cluster.command(creation, timeout=SECONDS_MAX)
    if not (isinstance(answer, m.Refused) and answer.reason == "election_exists"):
        return answer, False
    if isinstance(await cluster.projection(creation.key, timeout=SECONDS_MAX), m.Refused):
        return answer, True
    return await cluster.command(creation, timeout=SECONDS_MAX), False  # it may be back just now
