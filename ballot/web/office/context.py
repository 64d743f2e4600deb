"""The parts that all pages of officers share. `ballot.web.base.access` decides who gets them."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from functools import cached_property
from typing import Any

from litestar import Request, Response
from litestar.response import Redirect

from ballot.client import Elections, new_id
from ballot.cluster.node import link_sites
from ballot.election.messages import BackupMade, Holder, ReportDownload
from ballot.i18n.language import language, say
from ballot.office.actions import NoOfficer, OfficerActions, VoteState
from ballot.office.background import VoteWatcher, run_office
from ballot.office.clock import now_ms
from ballot.office.communities import holders
from ballot.office.database import Member, OfficeError, OfficeStore, StoredVote, without_address
from ballot.office.mail.link_again import link_requests
from ballot.office.mail.smtp import MailSender, MailServer
from ballot.office.mail.unsent import UnsentNotice, unsent_notice
from ballot.office.paper_ballots import EnteredBoxes
from ballot.office.steps import Steps
from ballot.report.html import Site
from ballot.report.opening_status import CANNOT_SAVE_KEY
from ballot.web.base.access import OfficeAccess, SignedInOfficer, VoteSnapshot
from ballot.web.base.cluster_reader import ClusterReader
from ballot.web.base.fresh import request_began
from ballot.web.base.responses import NO_CACHE, go, html
from ballot.web.base.round_trips import NEAR_SECONDS
from ballot.web.office import TEMPLATES
from ballot.web.secret.key_file import KeyFileError, has_all_keys
from ballot.web.secret.server_keys import ServerKeys


class Office(OfficeAccess):
    """The services that all officers' pages depend on."""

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
        super().__init__(reader, sites, store, token, problem)
        self.mail, self.language = mail, language
        """Of the members' pages of this site, and so of new votes."""
        links = link_sites(self.community, sites) if store else []
        self.urls = [url.rstrip("/") for url in links]
        """The addresses for links: of this site, and of a second one, if any."""
        self.link_requests = link_requests(store if mail else None)
        self.boxes = EnteredBoxes()
        self.passphrases = asyncio.Lock()
        """Each one needs much memory and time: the site computes one after the other."""

    @property
    def has_all_keys(self) -> bool:
        """Whether who runs this computer can read secret ballots, as in `ballot cluster`."""
        is_shared = self._store is not None and has_all_keys(self._store.file.parent)
        return self.reader.installation.one_computer or is_shared

    @cached_property
    def keys(self) -> ServerKeys:
        """The keys of the secret votes that this server holds alone. Raises OfficeError."""
        folder, installation = self.store.file.parent, self.reader.installation
        return ServerKeys(folder, self.community, installation, store=self.store)

    def unlock(self, token: str) -> bool:
        """Lets a link restore the keys of secret votes. Returns whether it has restored one."""

        def is_opened(key: str) -> bool:
            return (known := self.reader.known(key)) is not None and known.closed

        return bool(self.keys.admit(token, is_opened))

    async def holders(self) -> tuple[Holder, ...]:
        """Returns who would open the envelopes of a new vote. Raises OfficeError."""
        if self.reader.installation.alone:
            try:
                self.keys.check()
            except KeyFileError as error:
                raise OfficeError(say(CANNOT_SAVE_KEY, reason=error)) from None
        return await holders(self.community, self.sites, self.reader.installation)

    async def run(self) -> None:
        """Sends mails and sees who has voted, until it is cancelled."""

        def connect() -> Elections | None:
            return self.elections(self.token) if self.reader.folders else None

        if (store := self._store) is not None:
            sender = MailSender(store, self.mail, self.urls) if self.mail else None
            await run_office(self.reader.loops, store, self.watcher, connect, sender, self.steps)

    @cached_property
    def steps(self) -> Steps:
        """Takes each step in all questions of a vote. Raises OfficeError if there is no store."""
        return Steps(self.store, self.elections)

    @cached_property
    def watcher(self) -> VoteWatcher:
        """Keeps the store as current as the writers. Raises OfficeError if there is no store."""
        return VoteWatcher(self.store, next(iter(self.urls), ""), language(self.language))

    async def catch_up(self, vote: StoredVote) -> None:
        """Brings the store up to date, which says who has voted and what has ended."""
        versions = [k.stats.version for k in filter(None, map(self.reader.known, vote.sealed))]
        async with self.elections(self.token) as cluster:
            await self.watcher.catch_up(cluster, vote.key, versions, request_began())

    async def catch_up_early(self, vote: StoredVote) -> None:
        """Polls a distant vote at once: to check for changes first would take as long."""
        reader = self.reader
        if (
            reader.folders
            and reader.round_trips.longest(reader.members(vote.sealed)) > NEAR_SECONDS
        ):
            async with self.elections(self.token) as cluster:
                await self.watcher.catch_up(cluster, vote.key, None, request_began())

    def page(self, template: str, *, status: int = 200, **values: object) -> Response[str]:
        """Returns a page that no browser and no proxy keeps."""
        site = Site(self.community, installation=self.reader.installation)
        text = TEMPLATES.fill(template, site=site, **values)
        return html(text, status, NO_CACHE)


class Visit:
    """The context of an officer's request for a page about one vote.

    Routes get it as the dependency `visit`.
    """

    def __init__(
        self,
        office: Office,
        officer: SignedInOfficer,
        vote: StoredVote,
        snapshot: VoteSnapshot | None = None,
        meanwhile: Any = None,
    ) -> None:
        self.office, self.store, self.officer, self.vote = office, office.store, officer, vote
        self._snapshot = snapshot
        self.meanwhile = meanwhile
        """The result of the route's option of this name, if it has one."""
        self.refused: Mapping[str, str] = {}
        """The fields of a form that was refused, so that its page can show them again."""

    def renewed(self) -> Visit:
        """Returns the same with the vote as it is now. Raises NotFoundException."""
        return Visit(self.office, self.officer, self.office.vote(self.vote.key))

    @asynccontextmanager
    async def actions(self) -> AsyncIterator[OfficerActions]:
        """Connects to the writers of a sealed vote, with the token of this officer."""
        async with self.office.elections(self.officer.token) as elections:
            yield OfficerActions(elections, self.vote, self.office.can_read, self.office.steps)

    async def read_state(self) -> VoteSnapshot:
        """Returns what the writers say, and the members as they are now. Raises OfficeError."""
        return self._snapshot or await self.office.read_state(self.officer, self.vote)

    def unsent(self, view: VoteState, members: Sequence[Member]) -> UnsentNotice:
        """Returns what pages say about the members who have no link."""
        now = now_ms()
        mail, key = self.office.mail, self.vote.key
        found = without_address(members)
        no_address = view.without_ballot(found) if found else ()  # spares a pass over all ballots
        return unsent_notice(
            self.store,
            mail,
            key,
            view.without_ballot(members),
            view.ms_left(now),
            now,
            no_address,
            has_opened=view.has_opened,
        )

    async def report_download(self, members: int, *, locked: bool = False) -> None:
        """Records that the officer gets the links of members. Raises OfficeError.

        `locked`: in a backup with a passphrase.
        """
        fields: dict[str, Any] = {"members": members}
        if locked and await self.office.can_read(BackupMade.kind):
            fields["locked"] = True
        async with self.actions() as actions:
            seen = (await actions.read_state()).seen
            await actions.act(ReportDownload, new_id().hex(), seen, **fields)

    def page(self, template: str, *, status: int = 200, **values: object) -> Response[str]:
        """Returns a page about the vote."""
        vote, name = self.vote, self.officer.name
        values = {"title": vote.paper.title or vote.key, "new_id": lambda: new_id().hex(), **values}
        values["refused"] = self.refused
        return self.office.page(template, status=status, officer=name, vote=vote, **values)

    def error_page(self, error: OfficeError, status: int = 503, **values: object) -> Response[str]:
        """Returns the page that says why the officer does not get the vote."""
        values = {"is_out": isinstance(error, NoOfficer), "is_missing": False, **values}
        return self.page("office_message.html", status=status, text=str(error), **values)

    def go(self, page: str = "") -> Redirect:
        """Sends the browser to the page of the vote, or to one below it, such as `/members`."""
        return go(f"/office/{self.vote.key}{page}")


async def checked_visit(request: Request[SignedInOfficer, Any, Any]) -> Visit:
    """The dependency `visit`: whom `check_access` has let through, and to which vote."""
    return Visit(request.app.state.access, request.user, *request.auth)
