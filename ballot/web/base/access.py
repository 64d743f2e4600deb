"""Authenticates requests to the officers' pages, and checks which votes the officer may access.

`check_access` runs before every route of the site. Below `/office`, it lets only officers through,
and to the path of a vote only the officers of this vote. So a new route needs no check of its own.
It gets the dependency `officer`, and with the path of a vote also `visit`. A route that everybody
may open says so with the option `needs_officer=False`. With `reads_state=True`, it also asks for
the ballots of the members, and `visit.read_state` returns this answer instead of asking again.
The option `meanwhile` is a function of the office and the vote's key, which runs at the same time
as the check. It may only read what is public. `visit.meanwhile` has its result.

An archived vote has no members. Only routes with the option `archive` get it: see `ArchiveAccess`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from typing import Any, Final, Literal, TypeAlias
from urllib.parse import urlsplit

import msgspec
from litestar import Request
from litestar.di import NamedDependency
from litestar.exceptions import HTTPException, NotFoundException
from litestar.response import Redirect

from ballot.client import Elections
from ballot.election.messages import credential_hash
from ballot.i18n.language import later, say
from ballot.office import sessions
from ballot.office.actions import (
    NO_ANSWER,
    NO_OFFICER,
    Missing,
    NoOfficer,
    OfficerActions,
    VoteState,
)
from ballot.office.clock import now_ms
from ballot.office.database import Member, OfficeError, OfficeStore, StoredVote
from ballot.office.member_changes import MemberChanges
from ballot.office.sealing import can_read
from ballot.web.base.cluster_reader import ClusterReader
from ballot.web.base.fresh import fresh_read
from ballot.web.base.responses import go

VOTE_PATH: Final = "/office/{facility:str}/{id:str}"
"""The path of each page about one vote begins with this."""
NAMES_DELETED = later("The members' names, addresses and codes have been deleted from this vote.")

ArchiveAccess: TypeAlias = Literal["nobody", "own officers", "all officers"]
"""The users of a route once its vote is archived. "all officers" is only for public data."""


class SignedInOfficer(msgspec.Struct, frozen=True):
    """The officer who sent a request. A guest sees `only` some votes: see `StoredVote.guests`."""

    name: str
    token: str
    only: tuple[str, ...] | None = None

    def sees(self, vote: StoredVote) -> bool:
        """Returns whether a vote belongs to this officer, or to the officer's community."""
        if self.only is not None:
            return vote.key in self.only
        if vote.archived_at and vote.is_home:
            return True
        hashed = credential_hash(self.token)
        return not vote.guests or hashed in {guest.token for guest in vote.guests}

    def was_sealed_in(self, vote: StoredVote) -> bool:
        """Returns whether the sealed questions name this officer, who can have a newer link now."""
        return all(
            self.name in {each.name for each in question.officers or ()}
            for question in vote.sealed.values()
        )


CheckedOfficer: TypeAlias = NamedDependency[SignedInOfficer]


class NotSignedIn(HTTPException):
    """The browser has no valid link of an officer."""

    status_code = 401


class NotAdmitted(OfficeError):
    """An officer may not access a vote at present.

    The page may show only its title, and the `reason`.
    """

    def __init__(self, officer: SignedInOfficer, vote: StoredVote, reason: OfficeError) -> None:
        super().__init__(str(reason))
        self.officer, self.vote, self.reason = officer, vote, reason


VoteSnapshot: TypeAlias = tuple[VoteState, Sequence[Member]]
"""The state of a vote according to its writers, and its current members."""


class OfficeAccess:
    """Knows the officers of a site and of its votes. Without a store, `problem` says why not."""

    def __init__(
        self,
        reader: ClusterReader,
        sites: Mapping[str, str],
        store: OfficeStore | None,
        token: str,
        problem: str,
    ) -> None:
        self.reader, self.sites, self.token = reader, dict(sites), token
        self.calls = reader.installation.calls(sites)
        """Where this process calls the sites. `sites` has their addresses for links."""
        self._store, self._problem = store, problem
        self.community = reader.community
        self.cookie = f"ballot-office-{self.community}"
        """Sites on one host name share cookies, whatever their ports."""
        self.is_https = urlsplit(sites.get(self.community, "")).scheme == "https"

    @property
    def store(self) -> OfficeStore:
        """The file with officers and members. Raises OfficeError if this site has none."""
        if self._store is None:
            raise OfficeError(self._problem or say("This site has no pages for officers."))
        return self._store

    def elections(self, token: str) -> Elections:
        """Returns a client with the token of an officer, or of the cluster. Close it."""
        return Elections(self.reader.folders, token=token, sites=self.calls.values())

    def vote(self, key: str) -> StoredVote:
        """Rereads a vote that `admitted` has returned. Raises NotFoundException."""
        vote = self.store.vote(key)
        if vote is None:
            text = later("The officers of {community} have no vote {key}.")
            raise NotFoundException(say(text, community=self.community, key=key))
        return vote

    async def ask(self, officer: SignedInOfficer, vote: StoredVote) -> VoteState:
        """Returns a sealed vote's state. Raises OfficeError if this is no longer its officer."""
        if not self.reader.folders:  # no node runs on this machine
            raise OfficeError(say(NO_ANSWER))
        async with self.elections(officer.token) as elections:
            return await OfficerActions(elections, vote).read_state()

    async def can_read(self, kind: str) -> bool:
        """Returns whether all nodes and sites that answer know a kind of event."""
        async with self.elections(self.token) as cluster:
            try:
                return await can_read(cluster, kind)
            except OfficeError:  # the caller uses the older event, which every version knows
                return False

    async def read_state(self, officer: SignedInOfficer, vote: StoredVote) -> VoteSnapshot:
        """Like `ask`, with the members and their ballots."""
        async with self.elections(officer.token) as elections:
            actions = OfficerActions(elections, vote, self.can_read)
            return await MemberChanges(self.store, actions, vote).read_state()

    def unlock(self, token: str) -> bool:
        """Lets a link restore the keys of secret votes. Returns whether it has restored one."""
        return False

    async def catch_up(self, vote: StoredVote) -> None:
        """Brings the store up to date before an officer gets a sealed vote."""

    async def catch_up_early(self, vote: StoredVote) -> None:
        """Does the work of `catch_up` while the writers are asked, if they are far away."""

    async def admitted(
        self,
        officer: SignedInOfficer,
        key: str,
        *,
        reads_state: bool = False,
        archive: ArchiveAccess = "nobody",
    ) -> tuple[StoredVote, VoteSnapshot | None]:
        """Returns a vote after checking that `officer` is one of its officers. All routes use it.

        Each question of a sealed vote is asked; with `reads_state`, the snapshot is returned, too.
        Raises NotFoundException, and NotAdmitted, also if a question does not answer.
        """
        vote = self.store.archived_vote(key) or self.vote(key)
        snapshot = None
        if not officer.sees(vote):
            raise NotFoundException(say("You are a guest on this site for a different vote."))
        if vote.archived_at:
            await self._check_archive_access(officer, vote, archive)
            return vote, None
        if not vote.sealed:
            return vote, None

        early = asyncio.create_task(self.catch_up_early(vote))
        try:
            if reads_state and self.reader.folders:
                snapshot = await self.read_state(officer, vote)
            else:
                await self.ask(officer, vote)
        except Missing:
            if not officer.was_sealed_in(vote):
                raise NotAdmitted(officer, vote, NoOfficer(say(NO_OFFICER))) from None
        except OfficeError as error:
            raise NotAdmitted(officer, vote, error) from None
        else:
            await early
        finally:
            early.cancel()

        await fresh_read()
        await self.catch_up(vote)
        return self.vote(key), snapshot  # as it is after the wait

    async def _check_archive_access(
        self, officer: SignedInOfficer, vote: StoredVote, access: ArchiveAccess
    ) -> None:
        if access == "all officers":
            return
        if access != "own officers":
            raise NotFoundException(say(NAMES_DELETED))
        try:
            await self.ask(officer, vote)
        except OfficeError as error:
            raise NotAdmitted(officer, vote, error) from None


async def check_access(request: Request[Any, Any, Any]) -> None:
    """Checks a request to an officers' page before its form is read, and stores officer and vote.

    Raises what `signed_in` and `OfficeAccess.admitted` raise.
    """
    is_office, opt = request.scope["path_template"].startswith("/office"), request.route_handler.opt
    if not is_office or not opt.get("needs_officer", True):
        return

    office: OfficeAccess = request.app.state.access
    # This comes first: nobody else learns which votes there are.
    request.scope["user"] = officer = await signed_in(request, office)

    if "facility" in (parts := request.path_params):
        key = f"{parts['facility']}/{parts['id']}"
        admission = office.admitted(
            officer,
            key,
            reads_state=opt.get("reads_state", False),
            archive=opt.get("archive", "nobody"),
        )
        if "meanwhile" in opt:
            admitted, found = await asyncio.gather(admission, opt["meanwhile"](office, key))
            request.scope["auth"] = (*admitted, found)
        else:
            request.scope["auth"] = await admission


async def checked_officer(request: Request[SignedInOfficer, Any, Any]) -> SignedInOfficer:
    """Provides the dependency `officer`: the officer whom `check_access` has admitted."""
    return request.user


async def signed_in(request: Request[Any, Any, Any], office: OfficeAccess) -> SignedInOfficer:
    """Returns the officer who sent a request. Raises NotSignedIn, and OfficeError."""
    cookie = request.cookies.get(office.cookie, "")
    token = sessions.token_of(office.store, cookie, now_ms())
    officer = await officer_of(office, token) if token else None
    if officer is None:
        raise NotSignedIn(say("Open your personal link again."))
    office.unlock(officer.token)
    return officer


async def officer_of(office: OfficeAccess, token: str) -> SignedInOfficer | None:
    """Returns the officer who currently has this token, or None.

    The elections say who their officers are. Raises OfficeError if they do not answer.
    """
    if (name := office.store.officer(token)) is not None:
        return SignedInOfficer(name, token)

    hashed = credential_hash(token)
    stored = (*office.store.votes(), *office.store.archived_votes())
    votes = [v for v in stored if hashed in {guest.token for guest in v.guests}]

    async def name_in(vote: StoredVote) -> str | OfficeError | None:
        try:
            view = await OfficerActions(cluster, vote).read_state()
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


def sign_in(
    request: Request[Any, Any, Any], office: OfficeAccess, token: str, path: str = "/office"
) -> Redirect:
    """Replaces the browser's session, and redirects to `path`. An empty token only signs out."""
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
