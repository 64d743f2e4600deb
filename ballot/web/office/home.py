"""The officers' home page: signing in, and the list of votes.

An officer has a personal link, `/office#TOKEN`. Browsers never send the part after `#`, so it does
not appear in server logs. The script of the page removes it from the address bar and sends
it once. The answer has a cookie for this session, which only these pages get: see `sessions`.

Each request asks who the sender is, and what this officer may see now: nobody keeps a right that
others have ended.
"""

from __future__ import annotations

import asyncio
import re
import secrets
from string import ascii_lowercase
from typing import Any

import msgspec
from litestar import Request, Response, get
from litestar.di import NamedDependency
from litestar.exceptions import NotFoundException

from ballot.election.candidates import present
from ballot.election.combinations import conflict
from ballot.election.messages import Officer
from ballot.election.validation import SECRET_BALLOTS_MIN
from ballot.i18n.language import current, later, say, say_count
from ballot.office.actions import Missing, NoOfficer
from ballot.office.database import OfficeError, OfficeStore, StoredVote
from ballot.office.draft.form import (
    BadDraft,
    DraftForm,
    QuestionForm,
    definitions,
    form_of,
    id_of_name,
    run_off,
)
from ballot.office.members.member_list import mail_address
from ballot.office.members.proxies import carried_over
from ballot.office.sealing import may_seal
from ballot.web.base.access import (
    NAMES_DELETED,
    NotAdmitted,
    NotSignedIn,
    SignedInOfficer,
    officer_of,
    sign_in,
    signed_in,
)
from ballot.web.base.forms import post_form
from ballot.web.base.fresh import fresh_read, in_page_time
from ballot.web.base.responses import go
from ballot.web.office.archive_page import archived_status, held_text, sealed_status
from ballot.web.office.context import Office
from ballot.web.office.unsaved import refused_page
from ballot.web.office.vote_problems import is_key_lost
from ballot.web.results.counts import Counts

STEPS = (
    later("Ballot paper"),
    later("Members"),
    later("Sealed"),
    later("Voting"),
    later("Count"),
    later("Final"),
)
PREPARED = later("Being prepared")
WITHOUT_KEY = later("Key lost: this vote can only be declared void")
UNKNOWN = later("No answer in time. Open this vote to check for requests and problems.")
NOT_FOR_GUESTS = later("Only officers of this community can do this.")
RANDOM_LETTERS = 12
"""At the end of a key that nobody may guess: 56 bits."""
_LAST_NUMBER = re.compile(r"-(?=[1-9]\d?$)")


def steps(done: int) -> list[tuple[str, str]]:
    """Returns each step with its class: `done`, `now` or nothing."""
    return [
        (say(name), "done" if number < done else "now" if number == done else "")
        for number, name in enumerate(STEPS)
    ]


@get("/office", include_in_schema=False, needs_officer=False, calls_fresh_read=True)
async def office_home(
    request: Request[Any, Any, Any], office: NamedDependency[Office]
) -> Response[Any]:
    """The votes of this community; for everybody else, the place to sign in."""
    try:
        officer = await signed_in(request, office)
    except NotSignedIn:
        return office.page("office_sign_in.html", problem="")
    return await _home(office, officer)


async def _home(
    office: Office, officer: SignedInOfficer, problem: str = "", typed: HomeForm | None = None
) -> Response[Any]:
    """Returns the list of votes. `typed` is a refused form, which the officer can correct."""
    votes = [vote for vote in office.store.votes() if officer.sees(vote)]
    officers = office.store.officers()
    statuses = await asyncio.gather(*(_status(office, officer, vote, officers) for vote in votes))
    rows = [
        (vote.key, vote.paper.title or vote.key, status)
        for vote, status in zip(votes, statuses, strict=True)
    ]

    await fresh_read()
    archived = [
        (
            vote.key,
            vote.paper.title or vote.key,
            archived_status(office.reader, vote),
            held_text(vote),
        )
        for vote in office.store.archived_votes()
        if officer.sees(vote)
    ]
    return office.page(
        "office.html",
        officer=officer.name,
        officers=[each.name for each in officers],
        rows=rows,
        archived=archived,
        problem=problem,
        typed=typed or HomeForm(),
        email=office.store.officer_emails().get(officer.name, ""),
        is_guest=officer.only is not None,
        is_home=any(vote.is_home for vote in votes),
        set_aside=sorted(office.store.problems.items()) if officer.only is None else [],
    )


async def _status(
    office: Office, officer: SignedInOfficer, vote: StoredVote, officers: tuple[Officer, ...]
) -> str:
    """Returns what the list says about a vote. If an answer is missing, it says that, too."""
    if not vote.sealed:
        return say(_draft_status(office.store, vote, officer.name, officers))

    request, is_lost = await asyncio.gather(_asked(office, officer, vote), _is_lost(office, vote))
    status = WITHOUT_KEY if is_lost else sealed_status(office.reader, vote)
    is_unread = any(
        known.is_missing for known in filter(None, map(office.reader.known, vote.sealed))
    )
    is_unknown = request is None or is_lost is None or is_unread
    if status is None and is_unknown and not request:
        return say(UNKNOWN)

    details = " ".join(filter(None, (request, say(UNKNOWN) if is_unknown else "")))
    said = say(status or PREPARED)
    return f"{said}. {details}" if details else said


async def _is_lost(office: Office, vote: StoredVote) -> bool | None:
    """Returns whether a secret vote has lost its key, or None if no copy answers in time."""
    await fresh_read()
    try:
        return await in_page_time(office.reader, vote.sealed, is_key_lost(office, vote))
    except TimeoutError:
        return None


def _draft_status(
    store: OfficeStore, vote: StoredVote, officer: str, officers: tuple[Officer, ...]
) -> str:
    """Returns what a vote needs that is not sealed yet, as one officer sees it."""
    try:
        definitions(vote.paper, vote.key)
    except BadDraft:
        return PREPARED
    if not vote.members_by:
        return PREPARED
    if vote.secrecy == "secret" and store.member(vote.key, SECRET_BALLOTS_MIN) is None:
        return PREPARED  # a draft's members are numbered from 1, without gaps
    if may_seal(vote, officer, officers):
        return later("Ready: check and seal it")
    return later("Ready to be sealed")


async def _asked(office: Office, officer: SignedInOfficer, vote: StoredVote) -> str | None:
    """Says what other officers ask this one, or nothing. None: no writer answers in time."""
    if vote.ended_at:
        return ""
    try:
        view = await in_page_time(office.reader, vote.sealed, office.ask(officer, vote))
    except Missing, NoOfficer:  # nobody can ask this officer anything
        return ""
    except OfficeError, TimeoutError:
        return None

    zone = vote.whole.time_zone
    waiting = [each for each in view.requests if each.gist.actor != officer.name]
    if not waiting:
        return ""
    request = waiting[0].in_words(zone, vote.named)
    first = say("Request from {name}: {request}.", name=waiting[0].gist.actor, request=request)
    if not waiting[1:]:
        return first
    more = say_count(len(waiting) - 1, "There is {n} more request.", "There are {n} more requests.")
    return f"{first} {more}"


class HomeForm(msgspec.Struct, frozen=True, rename="kebab"):
    """The forms of this page: to sign in or out, for the own mail address, and for a new vote.

    `copy` is the key of the vote whose questions, `members` or `run_off` the new one gets. The
    page proposes to leave out the `proxies`. Programs that do not send this field get them copied.
    """

    token: str | None = None
    sign_out: bool = False
    email: str | None = None
    title: str = ""
    copy: str = ""
    members: str = ""
    proxies: str = "copy"
    run_off: str = ""


@post_form("/office", HomeForm, needs_officer=False)
async def office_form(
    request: Request[Any, Any, Any],
    office: NamedDependency[Office],
    counts: NamedDependency[Counts],
    form: NamedDependency[HomeForm],
) -> Response[Any]:
    """Signs in or out, or starts a new vote."""
    if form.token is not None:
        token = form.token.rpartition("#")[2]
        has_unlocked = office.unlock(token)
        if not token or await officer_of(office, token) is None:
            problem = say(
                "This link is not valid here. You may have a newer one, or it may be for another "
                "community's site."
            )
            if office.reader.installation.alone:
                problem = say("This link is not valid here. Check whether you have a newer one.")
            if has_unlocked:
                problem = say(
                    "This link no longer signs you in, but it has unlocked the key to the "
                    "envelopes. The ballots can now be counted as usual."
                )
            return office.page("office_sign_in.html", status=403, problem=problem)
        return sign_in(request, office, token)
    if form.sign_out:
        return sign_in(request, office, "")
    try:
        officer = await signed_in(request, office)
    except NotSignedIn as error:
        return await refused_page(request, error)
    if officer.only is not None:
        return await _home(office, officer, say(NOT_FOR_GUESTS), form)
    if form.email is not None:
        email = mail_address(form.email) if form.email else ""
        if email is None:
            problem = say("“{text}” is not a valid email address.", text=form.email)
            return await _home(office, officer, problem, form)
        office.store.set_officer_email(officer.name, email)
        return go("/office")
    title = form.title
    if not title:
        return await _home(office, officer, say("Give the vote a title."), form)
    reads = current().code  # probably, the members read the same as this officer
    is_usual = reads == (office.language or "en")
    draft = DraftForm(title=title, secret="1", language=office.language if is_usual else reads)
    try:
        copied = await _vote_to_copy(office, officer, form)
    except OfficeError as error:
        return await _home(office, officer, str(error), form)
    if copied is not None:
        draft = msgspec.structs.replace(_present_draft(copied), title=title, opens="", closes="")
        if form.run_off:
            if refused := conflict({"shares": copied.paper.shares, "run-off": True}):
                return await _home(office, officer, say(refused.advice), form)
            if not (questions := await _run_off(office, counts, copied)):
                problem = say(
                    "There is nothing to hold a run-off for: no seat in this vote was decided by "
                    "lot or left undecided."
                )
                return await _home(office, officer, problem, form)
            draft = msgspec.structs.replace(draft, questions=questions)
    before = office.store.members(copied.key) if copied and form.members else []
    if form.proxies != "copy":
        before = [msgspec.structs.replace(member, proxy=None) for member in before]
    # The others were removed, or nobody has agreed to add them.
    members, ended = carried_over([m for m in before if m.code or not (m.old_codes or m.offers)])
    key, by = new_key(office, title), officer.name
    vote = StoredVote(key=key, paper=draft, contact=draft.contact, paper_by=by, ended_proxies=ended)
    with office.store.change():
        office.store.save(msgspec.structs.replace(vote, members_by=by) if members else vote)
        office.store.replace_members(key, members)
    return go(f"/office/{key}/paper")


async def _vote_to_copy(
    office: Office, officer: SignedInOfficer, form: HomeForm
) -> StoredVote | None:
    """Returns the vote that a new one starts from, if any. Raises OfficeError."""
    try:
        vote, _ = await office.admitted(officer, form.copy, archive="all officers")
    except NotFoundException:
        return None
    except NotAdmitted as error:
        if form.members or not error.vote.ended_at:
            raise
        return error.vote  # every officer may copy the questions of a finished vote
    if vote.archived_at and form.members:
        advice = say("Copy only its questions, and then add your current member list.")
        raise OfficeError(f"{say(NAMES_DELETED)} {advice}")
    return vote


async def _run_off(office: Office, counts: Counts, vote: StoredVote) -> tuple[QuestionForm, ...]:
    """Returns the questions in which candidates were tied for a seat, with only these."""
    found = []
    for number, key in enumerate(vote.sealed, start=1):
        known = office.reader.election(key)
        if known is not None and known.has_result:
            counted = await counts.result(known)
            found.append(run_off(known.present, counted.result, is_first=number == 1))
    return tuple(filter(None, found))


def _present_draft(vote: StoredVote) -> DraftForm:
    """Returns the ballot paper of a vote with the candidates as they are now."""
    questions = [*vote.paper.questions]
    for place, (key, sealed) in enumerate([*vote.sealed.items()][: len(questions)]):
        if key in vote.candidates:
            (now,) = form_of([present(sealed, vote.candidates[key])]).questions
            questions[place] = msgspec.structs.replace(
                questions[place],
                candidates=now.candidates,
                statements=now.statements,
                none=now.none,
            )
    secret = "1" if vote.secrecy == "secret" and not vote.paper.shares else ""
    return msgspec.structs.replace(vote.paper, questions=tuple(questions), secret=secret)


def new_key(office: Office, title: str) -> str:
    """Returns a free key. It never ends like `board-2`, which is a question of `board`.

    On a site that lists no votes, only who has the link knows the key: nobody can guess it.
    """
    taken = {vote.key for vote in (*office.store.votes(), *office.store.archived_votes())}
    taken |= {known.key for known in office.reader.elections()}
    name = id_of_name(title, ())
    if not office.reader.installation.lists_votes:
        name += "-" + "".join(secrets.choice(ascii_lowercase) for _ in range(RANDOM_LETTERS))
    first = f"{office.community.lower()}/{_LAST_NUMBER.sub('-v', name)}"
    keys = (first, *(f"{first}-v{number}" for number in range(2, len(taken) + 2)))
    return next(key for key in keys if key not in taken)


ROUTES = (office_home, office_form)
