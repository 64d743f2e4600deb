"""The officers' pages: who is there, and the list of their votes.

An officer has a personal link, `/office#TOKEN`. Browsers never send the part after `#`, so it does
not stand in the logs of servers. The script of the page takes it out of the address line and sends
it once. The answer has a cookie for this session, which only these pages get: see `sessions`.

Each request asks who the sender is, and what this officer may see now: nobody keeps a right that
others have ended.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Mapping, Sequence
from typing import Any
from urllib.parse import urlsplit

import msgspec
from litestar import Request, Response, get, post
from litestar.di import NamedDependency
from litestar.exceptions import HTTPException, NotFoundException
from litestar.params import FromPath
from litestar.response import Redirect

from ballot.client import Elections, new_id
from ballot.cluster.node import link_sites
from ballot.election.messages import BackupMade, ReportDownload, credential_hash
from ballot.election.messages import Officer as OfficerEntry
from ballot.office import sessions
from ballot.office.background import run_office
from ballot.office.changes import Changes
from ballot.office.database import Member, OfficeError, Store, Vote
from ballot.office.desk import (
    NO_ANSWER,
    NO_OFFICER,
    NUMBER_CHARS_MAX,
    ORDER,
    Desk,
    Missing,
    NoOfficer,
    View,
)
from ballot.office.link_again import link_requests
from ballot.office.member_list import mail_address
from ballot.office.paper import BadPaper, PaperForm, QuestionForm, definitions, id_of_name, run_off
from ballot.office.post import MailServer, now_ms
from ballot.office.request_words import request_in_words
from ballot.office.sealing import check_versions, may_seal
from ballot.office.slips import EnteredBoxes
from ballot.report.html import Site, fill
from ballot.report.language import current, language, later, say, say_count
from ballot.web.counts import Counts
from ballot.web.key_file import has_all_keys
from ballot.web.lookup import NO_CACHE, field, form_data, html
from ballot.web.reader import Reader

ASKED_SECONDS_MAX = 2.0
STEPS = (
    later("Ballot paper"),
    later("Members"),
    later("Sealed"),
    later("Voting"),
    later("Count"),
    later("Final"),
)
PREPARED = later("Being prepared")
_LAST_NUMBER = re.compile(r"-(?=[1-9]\d?$)")


class NotSignedIn(HTTPException):
    """The browser has no valid link of an officer."""

    status_code = 401


class NotAdmitted(Exception):
    """An officer does not get a vote now. `page` says why."""

    def __init__(self, page: Response[str]) -> None:
        self.page = page


class Office:
    """The needs of all pages of officers. Without a store, `problem` says why there are none."""

    def __init__(
        self,
        reader: Reader,
        sites: Mapping[str, str],
        *,
        store: Store | None = None,
        token: str = "",
        mail: MailServer | None = None,
        problem: str = "",
        language: str = "",
    ) -> None:
        self.reader, self.token, self.mail = reader, token, mail
        self.language = language
        """Of the members' pages of this site, and so of new votes."""
        self._store, self._problem = store, problem
        self.sites = dict(sites)
        self.community = reader.community
        links = link_sites(self.community, sites) if store else []
        self.urls = [url.rstrip("/") for url in links]
        """The addresses for links: of this site, and of a second one, if any."""
        self.link_requests = link_requests(store)
        self.boxes = EnteredBoxes()
        self.passphrases = asyncio.Lock()
        """Each one needs much memory and time: the site computes one after the other."""
        self.cookie = f"ballot-office-{self.community}"
        """Sites on one host name share cookies, whatever their ports."""
        self.is_https = urlsplit(sites.get(self.community, "")).scheme == "https"

    @property
    def store(self) -> Store:
        """The file with officers and members. Raises OfficeError if this site has none."""
        if self._store is None:
            raise OfficeError(self._problem or say("This site has no pages for officers."))
        return self._store

    @property
    def has_all_keys(self) -> bool:
        """Whether who runs this computer can read secret ballots, as in `ballot cluster`."""
        return self._store is not None and has_all_keys(self._store.file.parent)

    async def run(self) -> None:
        """Sends mails and sees who has voted, until it is cancelled."""
        if self._store is not None:
            await run_office(
                self._store,
                lambda: self.reader.folders,
                self.token,
                self.urls,
                self.mail,
                language(self.language),
            )

    def elections(self, token: str) -> Elections:
        """Returns a client with the token of an officer, or of the cluster. Close it."""
        return Elections(self.reader.folders, token=token, sites=self.sites.values())

    def vote(self, key: str) -> Vote:
        """Reads a vote again that `vote_for` has given out. Raises NotFoundException."""
        vote = self.store.vote(key)
        if vote is None:
            text = "The officers of {community} have no vote {key}."
            raise NotFoundException(say(text, community=self.community, key=key))
        return vote

    async def vote_for(self, officer: Officer, key: str) -> Vote:
        """Returns a vote if this is one of its officers now. No route gets a vote in another way.

        Each question of a sealed vote is asked. Raises NotFoundException, and OfficeError, also if
        one of them does not answer.
        """
        vote = self.vote(key)
        if not officer.sees(vote):
            raise NotFoundException(say("You are a guest of this site, for another vote."))
        if not vote.sealed:
            return vote
        try:
            await self.ask(officer, vote)
        except Missing:
            if not officer.was_sealed_in(vote):
                raise NoOfficer(say(NO_OFFICER)) from None
        return self.vote(key)  # as it is after the wait

    def changes(self, elections: Elections, vote: Vote) -> Changes:
        """Returns what changes the members of a sealed vote, for the officer of `elections`."""
        return Changes(self.store, Desk(elections, vote, self.can_read), vote)

    async def can_read(self, kind: str) -> bool:
        """Returns whether all nodes and sites that answer know a kind of event."""
        async with self.elections(self.token) as cluster:
            try:
                await check_versions(cluster, kind)
            except OfficeError:
                return False
        return True

    async def ask(self, officer: Officer, vote: Vote) -> View:
        """Returns the state of a sealed vote. Raises OfficeError if its officers are others now."""
        if not self.reader.folders:  # no node runs on this machine
            raise OfficeError(say(NO_ANSWER))
        async with self.elections(officer.token) as elections:
            return await Desk(elections, vote).look()

    async def report_download(
        self, officer: Officer, vote: Vote, members: int, *, locked: bool = False
    ) -> None:
        """Records that an officer gets the links of members. Raises OfficeError.

        `locked`: in a backup with a passphrase.
        """
        fields: dict[str, Any] = {"members": members}
        if locked and await self.can_read(BackupMade.kind):
            fields["locked"] = True
        async with self.elections(officer.token) as elections:
            desk = Desk(elections, vote)
            seen = (await desk.look()).seen
            await desk.act(ReportDownload, new_id().hex(), seen, **fields)

    def vote_page(
        self, template: str, officer: Officer, vote: Vote, *, status: int = 200, **values: object
    ) -> Response[str]:
        """Returns a page about one vote."""
        values = {"title": vote.paper.title or vote.key, **values}
        return self.page(template, status=status, officer=officer.name, vote=vote, **values)

    def page(self, template: str, *, status: int = 200, **values: object) -> Response[str]:
        """Returns a page that no browser and no proxy keeps."""
        text = fill(template, site=Site(self.community), **values)
        return html(text, status, NO_CACHE)


class Officer(msgspec.Struct, frozen=True):
    """The officer who has sent a request. A guest sees `only` some votes: see `Vote.guests`."""

    name: str
    token: str
    only: tuple[str, ...] | None = None

    def sees(self, vote: Vote) -> bool:
        """Returns whether a vote is one of this officer, or of the officer's community."""
        if self.only is not None:
            return vote.key in self.only
        hashed = credential_hash(self.token)
        return not vote.guests or hashed in {guest.token for guest in vote.guests}

    def was_sealed_in(self, vote: Vote) -> bool:
        """Returns whether the sealed questions name this officer, who can have a newer link now."""
        return all(
            self.name in {each.name for each in question.officers or ()}
            for question in vote.sealed.values()
        )


async def signed_in(request: Request[Any, Any, Any], office: NamedDependency[Office]) -> Officer:
    """Returns who has sent a request. Raises NotSignedIn, and OfficeError."""
    cookie = request.cookies.get(office.cookie, "")
    token = sessions.token_of(office.store, cookie, now_ms())
    officer = await officer_of(office, token) if token else None
    if officer is None:
        raise NotSignedIn(say("Open your personal link again."))
    return officer


async def officer_of(office: Office, token: str) -> Officer | None:
    """Returns whose token this is, None if nobody has it now.

    The elections say who their officers are. Raises OfficeError if they do not answer.
    """
    if (name := office.store.officer(token)) is not None:
        return Officer(name, token)
    hashed = credential_hash(token)
    votes = [v for v in office.store.votes() if hashed in {guest.token for guest in v.guests}]

    async def name_in(vote: Vote) -> str | OfficeError | None:
        try:
            view = await Desk(cluster, vote).look()
        except OfficeError as error:
            return error
        return next((each.name for each in view.officer_list if each.token == hashed), None)

    async with office.elections(office.token) as cluster:
        found = await asyncio.gather(*map(name_in, votes))
    names = {v.key: name for v, name in zip(votes, found, strict=True) if isinstance(name, str)}
    if names:
        return Officer(next(iter(names.values())), token, tuple(names))
    for problem in found:
        if isinstance(problem, OfficeError):
            raise problem
    return None


async def signed_in_vote(
    office: NamedDependency[Office],
    officer: NamedDependency[Officer],  # nobody else learns which votes there are
    facility: FromPath[str],
    id: FromPath[str],
) -> Vote:
    """Returns the vote of a path. Raises what `admitted` and `signed_in` raise."""
    return await admitted(office, officer, f"{facility}/{id}")


async def admitted(office: Office, officer: Officer, key: str) -> Vote:
    """Returns a vote for one of its officers. Raises NotAdmitted, and NotFoundException."""
    try:
        return await office.vote_for(officer, key)
    except OfficeError as error:
        is_out = isinstance(error, NoOfficer)
        page = office.vote_page(
            "office_message.html",
            officer,
            office.vote(key),
            status=403 if is_out else 503,
            text=str(error),
            is_missing=False,
            is_out=is_out,
        )
        raise NotAdmitted(page) from None


def revision_of(text: str) -> int:
    """Returns the revision of a draft that a page has shown. No draft has the revision -1."""
    return int(text) if text.isdecimal() and len(text) <= NUMBER_CHARS_MAX else -1


def go(path: str) -> Redirect:
    """Sends the browser to a page after a change, so that a reload does not repeat it."""
    return Redirect(path, status_code=303, headers=NO_CACHE)


def steps(done: int) -> list[tuple[str, str]]:
    """Returns each step with its class: `done`, `now` or nothing."""
    return [
        (say(name), "done" if number < done else "now" if number == done else "")
        for number, name in enumerate(STEPS)
    ]


@get("/office", include_in_schema=False)
async def office_home(
    request: Request[Any, Any, Any], office: NamedDependency[Office]
) -> Response[Any]:
    """The votes of this community; for everybody else, the place to sign in."""
    try:
        officer = await signed_in(request, office)
    except NotSignedIn:
        return office.page("office_sign_in.html", problem="")
    return await _home(office, officer)


async def _home(office: Office, officer: Officer, problem: str = "") -> Response[Any]:
    rows = []
    votes = [vote for vote in office.store.votes() if officer.sees(vote)]
    asked = await asyncio.gather(*(_asked(office, officer, vote) for vote in votes))
    officers = office.store.officers()
    for vote, request in zip(votes, asked, strict=True):
        if vote.sealed:
            status = _sealed_status(office.reader, vote)
        else:
            status = _draft_status(vote, officer.name, officers)
        said = f"{say(status)}. {request}" if request else say(status)
        rows.append((vote.key, vote.paper.title or vote.key, said))
    return office.page(
        "office.html",
        officer=officer.name,
        officers=[each.name for each in officers],
        rows=rows,
        problem=problem,
        email=office.store.officer_emails().get(officer.name, ""),
        is_guest=officer.only is not None,
        is_home=any(vote.is_home for vote in votes),
        set_aside=sorted(office.store.problems.items()) if officer.only is None else [],
    )


def _sealed_status(reader: Reader, vote: Vote) -> str:
    """Returns the status of the question that is behind the others."""
    found = [known for known in map(reader.known, vote.sealed) if known and known.definition]
    if len(found) < len(vote.sealed):
        return PREPARED
    return min(found, key=lambda known: ORDER.index(known.figures.status)).stage().status


def _draft_status(vote: Vote, officer: str, officers: tuple[OfficerEntry, ...]) -> str:
    """Returns what a vote needs that is not sealed yet, as one officer sees it."""
    try:
        definitions(vote.paper, vote.key)
    except BadPaper:
        return PREPARED
    if not vote.members_by:
        return PREPARED
    if may_seal(vote, officer, officers):
        return later("Ready: check and seal it")
    return later("Ready to be sealed")


async def _asked(office: Office, officer: Officer, vote: Vote) -> str:
    """Says what other officers ask this one, or nothing. Waits only shortly for the writers."""
    if not vote.sealed or vote.ended_at or not office.reader.folders:
        return ""
    try:
        async with asyncio.timeout(ASKED_SECONDS_MAX):
            view = await office.ask(officer, vote)
    except (OfficeError, TimeoutError):
        return ""
    zone = next(iter(vote.sealed.values())).time_zone or ""
    waiting = [each for each in view.requests if each.gist.actor != officer.name]
    if not waiting:
        return ""
    request = request_in_words(waiting[0], zone, vote.named)
    first = say("{name} asks for this: {request}.", name=waiting[0].gist.actor, request=request)
    if not waiting[1:]:
        return first
    more = say_count(len(waiting) - 1, "There is {n} more request.", "There are {n} more requests.")
    return f"{first} {more}"


@post("/office", include_in_schema=False, status_code=200)
async def office_form(
    request: Request[Any, Any, Any],
    office: NamedDependency[Office],
    counts: NamedDependency[Counts],
) -> Response[Any]:
    """Signs in or out, or starts a new vote."""
    form = await form_data(request)
    if "token" in form:
        token = field(form, "token").rpartition("#")[2]
        if not token or await officer_of(office, token) is None:
            problem = say(
                "This link is not valid here. Perhaps you have a newer one, or it is for the "
                "site of another community."
            )
            return office.page("office_sign_in.html", status=403, problem=problem)
        return sign_in(request, office, token)
    if "sign-out" in form:
        return sign_in(request, office, "")
    officer = await signed_in(request, office)
    if officer.only is not None:
        return await _home(office, officer, say("Only officers of this community can do this."))
    if "email" in form:
        written = field(form, "email")
        email = mail_address(written) if written else ""
        if email is None:
            problem = say("“{text}” is no mail address.", text=written)
            return await _home(office, officer, problem)
        office.store.set_officer_email(officer.name, email)
        return go("/office")
    title = field(form, "title")
    if not title:
        return await _home(office, officer, say("Give the vote a title."))
    reads = current().code  # probably, the members read the same as this officer
    is_usual = reads == (office.language or "en")
    paper = PaperForm(title=title, secret="1", language=office.language if is_usual else reads)
    try:
        copied = await office.vote_for(officer, field(form, "copy"))
    except NotFoundException:
        copied = None
    except OfficeError as error:
        return await _home(office, officer, str(error))
    if copied is not None:
        secret = "" if copied.paper.shares else "1"
        paper = msgspec.structs.replace(
            copied.paper, title=title, opens="", closes="", secret=secret
        )
        if field(form, "run-off"):
            if copied.paper.shares:
                problem = say(
                    "In a vote by share, a run-off would tell everybody who had equal votes. Copy "
                    "the whole vote."
                )
                return await _home(office, officer, problem)
            if not (questions := await _run_off(office, counts, copied)):
                problem = say(
                    "No seat of this vote was decided by lot or is open, so there is no run-off."
                )
                return await _home(office, officer, problem)
            paper = msgspec.structs.replace(paper, questions=questions)
    vote = Vote(
        key=_new_key(office, title), paper=paper, contact=paper.contact, paper_by=officer.name
    )
    if copied is not None and field(form, "members"):
        members = _same_members(office.store.members(copied.key))
        vote = msgspec.structs.replace(vote, members_by=officer.name if members else "")
        with office.store.change():
            office.store.save(vote)
            office.store.replace_members(vote.key, members)
    else:
        office.store.save(vote)
    return go(f"/office/{vote.key}/paper")


async def _run_off(office: Office, counts: Counts, vote: Vote) -> tuple[QuestionForm, ...]:
    """Returns the questions in which candidates were tied for a seat, with only these."""
    found = []
    for key in vote.sealed:
        known = await office.reader.election(key)
        if known is not None and known.has_result:
            found.append(run_off(known.present, (await counts.result(known)).result))
    return tuple(filter(None, found))


def _same_members(members: Sequence[Member]) -> list[Member]:
    """Returns those who are members still, without their codes and ballots.

    Somebody may have downloaded the old links, and the new history would not say so.
    """
    present = [each for each in members if each.code or not each.old_codes]
    return [
        Member(
            number=number,
            name=each.name,
            email=each.email,
            wrong=each.wrong,
            share=each.share,
            language=each.language,
        )
        for number, each in enumerate(present, start=1)
    ]


def _new_key(office: Office, title: str) -> str:
    """Returns a free key. It never ends like `board-2`, which is a question of `board`."""
    taken = {vote.key for vote in office.store.votes()}
    taken |= {known.key for known in office.reader.elections()}
    first = f"{office.community.lower()}/{_LAST_NUMBER.sub('-v', id_of_name(title, ()))}"
    keys = (first, *(f"{first}-v{number}" for number in range(2, len(taken) + 2)))
    return next(key for key in keys if key not in taken)


def sign_in(
    request: Request[Any, Any, Any], office: Office, token: str, path: str = "/office"
) -> Redirect:
    """Ends the session of this browser, and begins one with a token, if any. Goes to a page."""
    answer = go(path)
    sessions.end(office.store, request.cookies.get(office.cookie, ""))
    answer.set_cookie(
        office.cookie,
        value=sessions.begin(office.store, token, now_ms()) if token else "",
        path="/office",
        max_age=sessions.SESSION_MS // 1000 if token else 0,
        httponly=True,
        samesite="lax",  # also for links in webmail; the guard refuses forms of other sites
        secure=office.is_https,
    )
    return answer


ROUTES = (office_home, office_form)
