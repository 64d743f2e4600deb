"""Who has sent a request to the officers' pages, and which votes this officer gets."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Any
from urllib.parse import urlsplit

import msgspec
from litestar import Request, Response
from litestar.di import NamedDependency
from litestar.exceptions import HTTPException, NotFoundException
from litestar.params import FromPath
from litestar.response import Redirect

from ballot.client import Elections, new_id
from ballot.cluster.node import link_sites
from ballot.election.messages import BackupMade, ReportDownload, credential_hash
from ballot.i18n.language import language, later, say
from ballot.office import sessions
from ballot.office.actions import (
    NO_ANSWER,
    NO_OFFICER,
    Missing,
    NoOfficer,
    OfficerActions,
    VoteState,
)
from ballot.office.background import run_office
from ballot.office.clock import now_ms
from ballot.office.database import OfficeError, OfficeStore, StoredVote
from ballot.office.mail.link_again import link_requests
from ballot.office.mail.smtp import MailServer
from ballot.office.member_changes import MemberChanges
from ballot.office.paper_ballots import EnteredBoxes
from ballot.office.sealing import check_versions
from ballot.report.html import Site, fill
from ballot.web.base.cluster_reader import ClusterReader
from ballot.web.base.responses import NO_CACHE, go, html
from ballot.web.secret.key_file import has_all_keys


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
        reader: ClusterReader,
        sites: Mapping[str, str],
        *,
        store: OfficeStore | None = None,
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
    def store(self) -> OfficeStore:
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

    def vote(self, key: str) -> StoredVote:
        """Reads a vote again that `vote_for` has given out. Raises NotFoundException."""
        vote = self.store.vote(key)
        if vote is None:
            text = later("The officers of {community} have no vote {key}.")
            raise NotFoundException(say(text, community=self.community, key=key))
        return vote

    async def vote_for(self, officer: SignedInOfficer, key: str) -> StoredVote:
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

    def changes(self, elections: Elections, vote: StoredVote) -> MemberChanges:
        """Returns what changes the members of a sealed vote, for the officer of `elections`."""
        return MemberChanges(self.store, OfficerActions(elections, vote, self.can_read), vote)

    async def can_read(self, kind: str) -> bool:
        """Returns whether all nodes and sites that answer know a kind of event."""
        async with self.elections(self.token) as cluster:
            try:
                await check_versions(cluster, kind)
            except OfficeError:
                return False
        return True

    async def ask(self, officer: SignedInOfficer, vote: StoredVote) -> VoteState:
        """Returns the state of a sealed vote. Raises OfficeError if its officers are others now."""
        if not self.reader.folders:  # no node runs on this machine
            raise OfficeError(say(NO_ANSWER))
        async with self.elections(officer.token) as elections:
            return await OfficerActions(elections, vote).look()

    async def report_download(
        self, officer: SignedInOfficer, vote: StoredVote, members: int, *, locked: bool = False
    ) -> None:
        """Records that an officer gets the links of members. Raises OfficeError.

        `locked`: in a backup with a passphrase.
        """
        fields: dict[str, Any] = {"members": members}
        if locked and await self.can_read(BackupMade.kind):
            fields["locked"] = True
        async with self.elections(officer.token) as elections:
            actions = OfficerActions(elections, vote)
            seen = (await actions.look()).seen
            await actions.act(ReportDownload, new_id().hex(), seen, **fields)

    def vote_page(
        self,
        template: str,
        officer: SignedInOfficer,
        vote: StoredVote,
        *,
        status: int = 200,
        **values: object,
    ) -> Response[str]:
        """Returns a page about one vote."""
        values = {"title": vote.paper.title or vote.key, **values}
        return self.page(template, status=status, officer=officer.name, vote=vote, **values)

    def page(self, template: str, *, status: int = 200, **values: object) -> Response[str]:
        """Returns a page that no browser and no proxy keeps."""
        text = fill(template, site=Site(self.community), **values)
        return html(text, status, NO_CACHE)


class SignedInOfficer(msgspec.Struct, frozen=True):
    """The sender of a request. A guest sees `only` some votes: see `StoredVote.guests`."""

    name: str
    token: str
    only: tuple[str, ...] | None = None

    def sees(self, vote: StoredVote) -> bool:
        """Returns whether a vote is one of this officer, or of the officer's community."""
        if self.only is not None:
            return vote.key in self.only
        hashed = credential_hash(self.token)
        return not vote.guests or hashed in {guest.token for guest in vote.guests}

    def was_sealed_in(self, vote: StoredVote) -> bool:
        """Returns whether the sealed questions name this officer, who can have a newer link now."""
        return all(
            self.name in {each.name for each in question.officers or ()}
            for question in vote.sealed.values()
        )


async def signed_in(
    request: Request[Any, Any, Any], office: NamedDependency[Office]
) -> SignedInOfficer:
    """Returns who has sent a request. Raises NotSignedIn, and OfficeError."""
    cookie = request.cookies.get(office.cookie, "")
    token = sessions.token_of(office.store, cookie, now_ms())
    officer = await officer_of(office, token) if token else None
    if officer is None:
        raise NotSignedIn(say("Open your personal link again."))
    return officer


async def officer_of(office: Office, token: str) -> SignedInOfficer | None:
    """Returns whose token this is, None if nobody has it now.

    The elections say who their officers are. Raises OfficeError if they do not answer.
    """
    if (name := office.store.officer(token)) is not None:
        return SignedInOfficer(name, token)
    hashed = credential_hash(token)
    votes = [v for v in office.store.votes() if hashed in {guest.token for guest in v.guests}]

    async def name_in(vote: StoredVote) -> str | OfficeError | None:
        try:
            view = await OfficerActions(cluster, vote).look()
        except OfficeError as error:
            return error
        return next((each.name for each in view.officer_list if each.token == hashed), None)

    async with office.elections(office.token) as cluster:
        found = await asyncio.gather(*map(name_in, votes))
    names = {v.key: name for v, name in zip(votes, found, strict=True) if isinstance(name, str)}
    if names:
        return SignedInOfficer(next(iter(names.values())), token, tuple(names))
    for problem in found:
        if isinstance(problem, OfficeError):
            raise problem
    return None


async def signed_in_vote(
    office: NamedDependency[Office],
    officer: NamedDependency[SignedInOfficer],  # nobody else learns which votes there are
    facility: FromPath[str],
    id: FromPath[str],
) -> StoredVote:
    """Returns the vote of a path. Raises what `admitted` and `signed_in` raise."""
    return await admitted(office, officer, f"{facility}/{id}")


async def admitted(office: Office, officer: SignedInOfficer, key: str) -> StoredVote:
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
