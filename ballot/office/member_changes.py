"""Changes the members of a sealed vote: new links, additions, removals, and voting on paper.

If there are several officers, the change waits in the store until another one confirms it. The
cluster knows what has become of it: see `actions.settled`.
"""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import Final
from weakref import WeakValueDictionary

import msgspec
from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from ballot.client import new_id
from ballot.election import messages as m
from ballot.election.paper_ballots import ON_PAPER
from ballot.i18n.language import later, say
from ballot.office.actions import LOOK_AGAIN, OfficerActions, VoteState, mark, settled
from ballot.office.clock import now_ms
from ballot.office.consequences import TOO_FEW_MEMBERS, leaves_too_few
from ballot.office.database import Member, NewOwner, OfficeError, OfficeStore, StoredVote
from ballot.office.draft.form import length_problem
from ballot.office.mail.mail_texts import (
    LINK_REPLACED,
    REMOVED,
    new_mails,
    opening_time,
    receipt_corrections,
)
from ballot.office.mail.mailings import write_recorded
from ballot.office.members.duplicates import listed_twice
from ballot.office.members.member_list import mail_address
from ballot.office.members.proxies import refreshed, represented_by
from ballot.office.members.share_column import in_words
from ballot.office.sealing import random_code
from ballot.report.names import visible

HAS_NEW_LINK = later("{name} has a new link. The old one no longer works.")
_TURNS = WeakValueDictionary[str, asyncio.Lock]()


def turn_of(key: str) -> asyncio.Lock:
    """Returns the lock that a change of a vote's members holds while it asks the writers.

    A change reads members, waits, and saves them with their new codes. Without the lock, the second
    request of a double click would overwrite the code that the first one has just made valid.
    """
    return _TURNS.setdefault(key, asyncio.Lock())


def settle(
    store: OfficeStore, vote: StoredVote, view: VoteState, members: Sequence[Member]
) -> Sequence[Member]:
    """Saves the outcome of requests. If links were emailed, members with a new code get an email.

    Those who lose a ballot are told so, at the address to which their receipt went.

    `members` are those of the view. Returns them as they are now.
    """
    if view.has_opened and opening_time(vote, now_ms()):
        store.update(vote.key, opened_early=True)
    write_recorded(store, vote.key, view, now_ms())
    if any(_is_new_on_paper(view, member) for member in members):
        with store.change():  # the members can be others than before the answer of the cluster
            members = store.members(vote.key)
            marked = [member for member in members if _is_new_on_paper(view, member)]
            store.save_members(vote.key, [replace(member, slip=member.code) for member in marked])
            members = store.members(vote.key)
    if not settled(members, view):
        return members

    with store.change():
        before = {member.number: member for member in store.members(vote.key)}
        changed = settled([*before.values()], view)
        store.save_members(vote.key, changed)
        store.save_members(vote.key, refreshed(store.members(vote.key)))
        numbers = {member.number for member in changed}
        changed = [each for each in store.members(vote.key) if each.number in numbers]
        is_invited = store.has_mail(vote.key, "invitation")
        for member in changed:
            old = before[member.number]
            # The email with a new link says this too, but may go to a proxy or to a new address.
            is_told = is_invited and member.code and member.link_email == old.email
            if (old.voted_at or old.ballots) and not is_told:
                action = LINK_REPLACED if member.code else REMOVED
                store.add_mails(receipt_corrections(action, vote, [old], now_ms()))
        if is_invited:
            first = [member for member in changed if not member.old_codes]
            again = [member for member in changed if member.old_codes]
            represented = [member for member in first if member.proxy]
            store.add_mails(new_mails("invitation", vote, first, now_ms()))
            store.add_mails(new_mails("proxy", vote, represented, now_ms()))
            store.add_mails(new_mails("new link", vote, again, now_ms()))
        return store.members(vote.key)


def _is_new_on_paper(view: VoteState, member: Member) -> bool:
    return member.slip != member.code and view.is_on_paper(member.code)


def with_paper_ballot(
    member: Member, ballots: Mapping[str, bytes | None]
) -> Mapping[str, bytes | None]:
    """Returns the ballots of a member, with what the cluster lacks after `ballot recover`."""
    if not member.slip or member.slip != member.code:
        return ballots
    return {key: ON_PAPER if ballot == b"" else ballot for key, ballot in ballots.items()}


class Click(msgspec.Struct, frozen=True):
    """An officer's request from the Members page.

    - id, seen: the id of the command, and what the page knew of the vote
    - marks: the chosen members, with the ballots that the page showed of each
    - returned: they have no ballot on paper any more
    - old_links: how many old links each of them had when the page was shown
    - shown: `Unconfirmed.shown` of what the officer has read. None: there is no page to ask on
    """

    id: str
    seen: str
    reason: str = ""
    marks: Mapping[int, str] = {}
    returned: bool = False
    old_links: Mapping[int, int] = {}
    shown: str | None = None

    def has_lost_link(self, member: Member) -> bool:
        """Returns whether a member's link was replaced or removed after the page was shown."""
        return len(member.old_codes) > self.old_links.get(member.number, len(member.old_codes))

    def check_shown(self, consequences: Sequence[str]) -> None:
        """Raises Unconfirmed unless the officer has read exactly these sentences."""
        question = Unconfirmed(consequences)
        if consequences and self.shown not in (None, question.shown):
            raise question


class Unconfirmed(Exception):
    """Nothing has changed, because the officer must first read these `consequences`."""

    def __init__(self, consequences: Sequence[str]) -> None:
        super().__init__()
        self.consequences = consequences
        self.shown = hashlib.sha256(msgspec.json.encode(consequences)).hexdigest()


SAME_OWNER: Final = NewOwner()


class MemberChanges:
    """Changes the members of one sealed vote."""

    def __init__(self, store: OfficeStore, actions: OfficerActions, vote: StoredVote) -> None:
        self._store, self._actions, self._vote = store, actions, vote

    async def read_state(self) -> tuple[VoteState, Sequence[Member]]:
        """Returns the vote's state, and the members as they are after all completed requests."""
        before = self._store.members(self._vote.key)
        view = await self._actions.read_state(before)
        members = settle(self._store, self._vote, view, before)
        lost = [
            member
            for member in members
            if member.slip and member.slip == member.code and False in view.on_paper(member.code)
            if not view.has_ballot(member.code)
        ]
        if lost:  # after `ballot recover`
            with suppress(OfficeError):  # such as no answer: the next look repeats it
                await self._give(new_id().hex(), view, lost)
            view = await self._actions.read_state(members)
        return view, members

    async def _chosen(self, click: Click) -> tuple[VoteState, list[Member]]:
        """Returns the vote's state, and the members whom an officer has selected on a page.

        If somebody has voted since the page was shown, nothing happens. Raises OfficeError.
        """
        view, members = await self.read_state()
        found = [member for member in members if member.number in click.marks]
        if not found:
            raise OfficeError(say("Select at least one member."))
        for member in found:
            name = member.name
            if click.has_lost_link(member):
                text = HAS_NEW_LINK if member.code else _why_no_link(view, member)
                raise OfficeError(say(text, name=name))
            if mark(view, member) != click.marks[member.number]:
                text = later("{name} has voted since you opened this page. Check it and try again.")
                raise OfficeError(say(text, name=name))
            if not member.code:
                raise OfficeError(say(_why_no_link(view, member), name=name))
            _check_no_request(view, member)
        return view, found

    async def _is_repeated(self, click: Click, is_done: Callable[[Member], bool]) -> bool:
        """Returns whether this change has been carried out since its page was shown."""
        _, members = await self.read_state()
        found = [member for member in members if member.number in click.marks]
        return bool(found) and all(click.has_lost_link(each) and is_done(each) for each in found)

    async def give_paper_ballots(self, click: Click) -> list[Member]:
        """Marks members as paper voters. Returns those who may now be given a paper ballot.

        Raises OfficeError, also if only some questions accept it: then nobody gets a ballot. Who
        tries again with the same click learns whether it was done.
        """
        view, members = await self.read_state()
        again = [one for one in members if one.number in click.marks and one.request == click.id]
        if again and all(view.is_on_paper(member.code) for member in again):
            return again
        if again:
            marks = {member.number: mark(view, member) for member in again}
            click = msgspec.structs.replace(click, marks=marks)

        view, found = await self._chosen(click)
        if not view.is_before_close:
            raise OfficeError(say("Voting has closed."))
        for member in found:
            if view.is_on_paper(member.code):
                raise OfficeError(say("{name} is already voting on paper.", name=member.name))
            if view.has_ballot(member.code) or None in view.ballots[member.code].values():
                text = later(
                    "{name} has already voted online. To vote on paper instead, this member first "
                    "needs a new link, which removes the online ballot from the ballot box."
                )
                raise OfficeError(say(text, name=member.name))

        found = [replace(member, request=click.id) for member in found]
        self._store.save_members(self._vote.key, found)
        await self._give(click.id, view, found)
        view, members = await self.read_state()
        marked = [member for member in members if member.number in click.marks]
        if not all(view.is_on_paper(member.code) for member in marked):
            raise OfficeError(say("Something has just changed. Check the page and try again."))
        return marked

    def end_proxy(self, number: int) -> Member:
        """Records that a member has taken the paper ballot in person. Returns that member."""
        with self._store.change():
            (member,) = (one for one in self._store.members(self._vote.key) if one.number == number)
            member = replace(member, proxy=None)
            self._store.save_members(self._vote.key, [member])
        return member

    async def _give(self, id: str, view: VoteState, members: Sequence[Member]) -> None:
        """Marks members as paper voters in each question that does not list them yet."""

        def missing(key: str) -> tuple[bytes, ...]:
            codes = [each.code for each in members if view.ballots[each.code].get(key) == b""]
            return self._vote.hashes(codes)

        keys = [key for key in view.questions if missing(key)]
        await self._actions.act(
            m.GiveSlips, id, view.seen, lambda key: {"credentials": missing(key)}, only=keys
        )

    async def new_links(
        self, click: Click, address: str = "", owner: NewOwner = SAME_OWNER
    ) -> None:
        """Gives members new codes; the old ones and their ballots do not count any more.

        An address changes only together with the code: else an officer could get a member's link.
        So do a name and a share, such as after a flat was sold: see `owner`. Who has read the mails
        of these members also had the links with which they vote for others, so these get new codes.

        Raises OfficeError, and Unconfirmed.
        """

        def is_done(member: Member) -> bool:
            wanted = address or member.email, owner.name or member.name, owner.share or member.share
            return bool(member.code) and wanted == (member.email, member.name, member.share)

        if problem := length_problem(owner.name):
            raise OfficeError(problem)
        if click.old_links and await self._is_repeated(click, is_done):
            return
        view, found = await self._chosen(click)
        if owner != SAME_OWNER and len(found) > 1:
            raise OfficeError(say("To change a name or share, select exactly one member."))
        if address and (len(found) > 1 or mail_address(address) is None):
            raise OfficeError(say("Select exactly one member and enter one email address."))

        # A code that some questions have already comes first: this completes the earlier change.
        own = {each.number: (address, _completed(view, each, owner)) for each in found}
        found += self._represented(view, found)
        for_others = "", NewOwner(keeps_proxy=not owner.name)
        codes = [next(filter(view.is_known, each.offers), random_code()) for each in found]
        changed, shares = list[Member](), list[int]()
        for each, code in zip(found, codes, strict=True):
            to, new_owner = own.get(each.number, for_others)
            offers = {**each.offers, code: to or each.offers.get(code, "")}
            changed.append(replace(each, offers=offers, owners={**each.owners, code: new_owner}))
            shares.append(new_owner.share or each.share)
        has_new_share = any(new_owner.share for _, new_owner in own.values())
        given = tuple(shares) if has_new_share else UNSET
        _check_returned(click, view, changed)
        losses = [
            _losses(view, each, code, each.number in own)
            for each, code in zip(changed, codes, strict=True)
        ]
        click.check_shown([text for text in losses if text])
        await self._remove(click, view, changed, self._vote.hashes(codes), given)

    def _represented(self, view: VoteState, chosen: Sequence[Member]) -> list[Member]:
        """Returns the members whose proxy is among the selected ones. Raises OfficeError."""
        found = represented_by(chosen, self._store.members(self._vote.key))
        found = [member for member in found if True not in view.on_paper(member.code)]
        for member in found:
            _check_no_request(view, member)
        return found

    async def remove(self, click: Click) -> None:
        """Removes members together with their ballots."""
        if click.old_links and await self._is_repeated(click, lambda member: not member.code):
            return
        view, found = await self._chosen(click)
        if others := self._represented(view, found):
            text = later(
                "One of the selected members is the proxy for {name}. End this arrangement first "
                "by issuing a new link to {name}."
            )
            raise OfficeError(say(text, name=others[0].name))
        members = self._store.members(self._vote.key)
        if leaves_too_few(self._vote, view, members, [each.code for each in found]):
            raise OfficeError(say(TOO_FEW_MEMBERS))
        _check_returned(click, view, found)
        await self._remove(click, view, found)

    async def _remove(
        self,
        click: Click,
        view: VoteState,
        found: Sequence[Member],
        new: tuple[bytes, ...] = (),
        shares: tuple[int, ...] | UnsetType = UNSET,
    ) -> None:
        # Before the command: else nobody would know the new codes.
        self._store.save_members(
            self._vote.key, [replace(each, request=click.id) for each in found]
        )
        await self._actions.act(
            m.RemoveVoters,
            click.id,
            click.seen,
            lambda key: {"ballots": tuple(view.ballots[one.code].get(key) or b"" for one in found)},
            credentials=self._vote.hashes([each.code for each in found]),
            replacements=new,
            shares=shares,
            reason=click.reason,
        )
        await self.read_state()

    async def add(self, click: Click, new: Sequence[Member]) -> set[int]:
        """Adds members who were not on the sealed list. Returns their places in the list.

        Raises OfficeError, and Unconfirmed if somebody may then be listed twice.
        """
        view, _ = await self.read_state()
        with self._store.change():
            added = self._additions(view, new)
            numbers, requests = {each.number for each in added}, view.request_ids
            others = [
                each
                for each in self._store.members(self._vote.key)
                if each.number not in numbers and (each.code or each.request in requests)
            ]
            click.check_shown(listed_twice([*others, *added], numbers))
            added = [replace(member, request=click.id) for member in added]
            self._store.save_members(self._vote.key, added)
        codes = self._vote.hashes([code for member in added for code in member.offers])
        shares = tuple(member.share for member in added for _ in member.offers)
        await self._actions.act(
            m.AddVoters,
            click.id,
            click.seen,
            credentials=codes,
            reason=click.reason,
            shares=shares if self._vote.paper.shares else UNSET,
        )
        await self.read_state()
        return numbers

    def _additions(self, view: VoteState, new: Sequence[Member]) -> list[Member]:
        members = self._store.members(self._vote.key)
        known = {_person(each): each for each in members if each.code or each.offers}
        gone = (each for each in members if each.old_codes and not each.code)
        unclear = {_person(each) for each in gone} if self._vote.guests else set()
        first = max((each.number for each in members), default=0) + 1
        added, numbers = list[Member](), dict[int, int]()
        # By their codes: a command that was refused has given `Member.request` another id, too.
        asked = (each.gist for each in view.requests)
        waiting = {code for r in asked if isinstance(r, m.AddVoters) for code in r.credentials}
        for number, member in enumerate(new, start=first):
            before = known.get(_person(member))
            if before is not None and before.code:
                raise OfficeError(say("{name} is already on the list.", name=member.name))
            if _person(member) in unclear:
                text = later(
                    "{name} has either been removed or has a link that is newer than your backup. "
                    "A second link would mean a second vote."
                )
                raise OfficeError(say(text, name=member.name))

            # Whoever was asked for before keeps the code: else there could be two valid ones.
            offers = before.offers if before else {random_code(): ""}
            is_asked = before and (
                not waiting.isdisjoint(self._vote.hashes(offers)) or any(map(view.is_known, offers))
            )
            if before and is_asked and before.share != member.share:
                text = later(
                    "An earlier request gives {name} a different share: {votes}. Enter the same "
                    "share, or decline that request first."
                )
                raise OfficeError(say(text, name=member.name, votes=in_words(before.share)))
            if before and is_asked and _link_goes_to(before) != _link_goes_to(member):
                text = later("Another change for {name} is still waiting for an officer.")
                raise OfficeError(say(text, name=member.name))
            numbers[member.number] = before.number if before else number
            added.append(replace(member, number=numbers[member.number], offers=offers))

        return [
            replace(member, proxy=replace(proxy, number=numbers.get(proxy.number, proxy.number)))
            if (proxy := member.proxy)
            else member
            for member in added
        ]

    def mark_addresses(self, click: Click, *, wrong: bool) -> None:
        """Stops or resumes the emails to the addresses of members. Raises OfficeError."""
        store, key = self._store, self._vote.key
        with store.change():
            found = [each for each in store.members(key) if each.number in click.marks]
            if not found:
                raise OfficeError(say("Select at least one member."))
            if any(map(click.has_lost_link, found)):  # a new link can come with another address
                raise OfficeError(say(LOOK_AGAIN))
            store.save_members(key, [replace(each, wrong=wrong) for each in found if each.email])
            store.save_members(key, refreshed(store.members(key)))

    async def judge(self, click: Click, kind: type[m.InvalidateBallot | m.ValidateBallot]) -> None:
        """Declares the ballots of one member valid or invalid, after the close."""
        view, found = await self._chosen(click)
        if len(found) > 1 or not view.has_voted(found[0].code):
            raise OfficeError(say("Select one member who has voted."))
        if not view.has_ballot(found[0].code):
            text = later(
                "{name} voted on paper, and there is no way to tell which paper ballot is whose."
            )
            raise OfficeError(say(text, name=found[0].name))
        (code,) = self._vote.hashes([found[0].code])
        await self._actions.act(
            kind, click.id, click.seen, credential=code.hex(), reason=click.reason
        )


def _check_returned(click: Click, view: VoteState, members: Sequence[Member]) -> None:
    """Raises OfficeError if one of these members still has a paper ballot."""
    for member in () if click.returned else members:
        if True in view.on_paper(member.code):
            text = later(
                "{name} is voting on paper. Take back the paper ballot first, then select the "
                "checkbox to confirm that you have it. A paper ballot cannot be removed once it is "
                "in the ballot box."
            )
            raise OfficeError(say(text, name=member.name))


def _losses(view: VoteState, member: Member, code: str, is_chosen: bool) -> str:
    """Says what a new `code` does besides replacing the link of a chosen member, or nothing."""
    owner, facts = member.owners[code], []
    proxy = visible(member.proxy.name) if member.proxy else ""
    if not is_chosen:
        facts.append(
            say("This member also gets a new link, because {name} has the old one.", name=proxy)
        )
    if view.has_ballot(member.code):
        facts.append(say("This member has already voted, and that ballot will not count."))
    if proxy and not owner.keeps_proxy:
        facts.append(say("{name} will no longer vote for this member.", name=proxy))
    if owner.name and member.has_link_address and not member.offers[code]:  # the seller's address
        facts.append(say("The link will be sent to {address}.", address=member.email))
    return " ".join([f"{visible(member.name or member.email)}.", *facts]) if facts else ""


def _why_no_link(view: VoteState, member: Member) -> str:
    """Returns why an entry without a code cannot be changed, with a placeholder for its name."""
    if member.request in view.request_ids and not member.old_codes:
        return later(
            "{name} has not been added yet. You can withdraw or decline the request on the vote's "
            "page."
        )
    if member.old_codes:
        return later("{name} has already been removed.")
    return later("{name} was not added.")


def _check_no_request(view: VoteState, member: Member) -> None:
    """Raises OfficeError if a change of a member waits for another officer."""
    if member.request in view.request_ids:
        text = later("Another change for {name} is still waiting for an officer.")
        raise OfficeError(say(text, name=member.name))


def _completed(view: VoteState, member: Member, owner: NewOwner) -> NewOwner:
    """Returns the new name and share of a member. If some questions have them, they stay.

    Raises OfficeError: else the questions could have different shares.
    """
    code = next(filter(view.is_known, member.offers), "")
    if code not in member.owners:
        return owner
    before = member.owners[code]
    if owner not in (SAME_OWNER, before):
        text = later(
            "An earlier change for {name} has only been applied to some of the questions. To "
            "complete it, leave the name and the share empty."
        )
        raise OfficeError(say(text, name=member.name))
    return before


def _link_goes_to(member: Member) -> tuple[str, str]:
    return member.proxy.name if member.proxy else "", member.link_email.lower()


def _person(member: Member) -> tuple[str, str]:
    return member.name.casefold(), member.email.lower()
