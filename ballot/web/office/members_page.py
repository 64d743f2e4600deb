"""The officers' page of the members: the list, who has voted, their links, and changes."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Container
from contextlib import suppress
from typing import Any
from urllib.parse import urlencode

import msgspec
from litestar import Request, Response, get
from litestar.di import NamedDependency
from litestar.exceptions import ClientException
from litestar.params import FromQuery

from ballot.election.messages import InvalidateBallot, ValidateBallot
from ballot.files.sheets.decimals import AmbiguousNumber
from ballot.i18n.language import languages, later, say
from ballot.i18n.numbers import exact, whole_number
from ballot.office.actions import LOOK_AGAIN, VoteState, mark
from ballot.office.database import (
    Member,
    NewOwner,
    OfficeError,
    OfficeStore,
    StoredVote,
    without_address,
)
from ballot.office.draft.form import limit_of
from ballot.office.mail.unsent import notice_of, out_of_reach, overdue_invitations
from ballot.office.member_changes import HAS_NEW_LINK, Click, MemberChanges, Unconfirmed, turn_of
from ballot.office.members.duplicates import added_twice
from ballot.office.members.search import find_members
from ballot.office.members.share_column import one_share
from ballot.report.action_words import REVEALS_BALLOT
from ballot.report.shares import votes
from ballot.web.base.access import VOTE_PATH
from ballot.web.base.forms import ButtonForm, Texts, post_form, read_form
from ballot.web.base.guard import UPLOAD_BYTES_MAX
from ballot.web.office.context import Visit
from ballot.web.office.letters import letters, table
from ballot.web.office.list_page import ROWS_MAX, Pagination, list_page, new_list
from ballot.web.office.new_list import ListForm, ShareColumn, read_list
from ballot.web.office.unsaved import keeping_form, sealed_meanwhile

ASKING = {"new-link": later("Issue a new link"), "add": later("Add members")}
"""The buttons that can lead to a page with their consequences."""
_NUMBER = re.compile(r"member(\d{1,9})")
_MARK = re.compile(r"(.*?)(?:_(\d{1,9}))?", re.DOTALL)
"""The value of a member's checkbox: the mark of the ballots, and the number of old links."""


class MembersForm(ButtonForm, frozen=True):
    """A change of the list after sealing. `texts` has the mark of each chosen member."""

    find: str = ""
    text: str = ""
    name: str = ""
    address: str = ""
    share: str = ""
    language: str = ""
    returned: bool = False
    shown: str | None = None
    texts: Texts = msgspec.field(default_factory=dict)

    def click(self) -> Click:
        """Returns the request with the selected members."""
        marks, old_links = {}, {}
        for name, value in self.texts.items():
            if (number := _NUMBER.fullmatch(name)) and (parts := _MARK.fullmatch(value)):
                marks[int(number[1])] = parts[1]
                if parts[2]:
                    old_links[int(number[1])] = int(parts[2])
        return Click(self.id, self.seen, self.reason, marks, self.returned, old_links, self.shown)


class LinksForm(msgspec.Struct, frozen=True):
    """Says `who` needs a link, and in which `form`. `only` has members' numbers, with spaces."""

    who: str = ""
    form: str = ""
    only: str = ""


class MemberRow(msgspec.Struct, frozen=True):
    """A member on the page. `mark` says which ballots the page shows."""

    member: Member
    state: str
    mark: str
    votes: str
    problem: str
    is_selected: bool


async def _members_page(
    visit: Visit,
    problem: str = "",
    form: MembersForm | None = None,
    *,
    page: int = 1,
    added: int = 0,
    action: str = "",
    changed: Container[int] = (),
) -> Response[Any]:
    """The list after sealing. A `form` that has changed nothing is there again, as it was sent.

    From the place `added` on, the page warns about members who may be listed twice. It reports
    what the button `action` has done to the `changed` members.
    """
    vote, form = visit.vote, form or MembersForm()
    view, members = await visit.read_state()
    click = form.click()
    # To select a member again who has just got a new link would invite the click that replaces it.
    selected = {m.number for m in members if m.number in click.marks and not click.has_lost_link(m)}
    matches = await asyncio.to_thread(find_members, form.find, members)
    answers = {(m.member, m.address): m.answer for m in visit.store.refused_mails(vote.key)}
    wrong = say("Marked as wrong")
    found = [
        (member, wrong if member.wrong else answers.get((member.number, member.email)))
        for member in (
            *(m for m in members if m.number in selected),
            *(m for m in matches if m.number not in selected),
        )
    ]
    unsent = overdue_invitations(
        visit.store, vote.key, view.without_ballot(members), has_opened=view.has_opened
    )
    without_link = unsent.without_link
    if not form.find:  # those with a problem come first, then those who may only have to wait
        found.sort(
            key=lambda each: (
                each[0].number not in selected,
                not each[1],
                each[0].number not in without_link,
            )
        )
    requests = view.request_ids
    new = {m.number for m in members if 0 < added <= m.number and (m.code or m.request in requests)}
    pages = Pagination.of(len(found), page)
    rows = [
        MemberRow(
            member,
            _state(member, view),
            f"{mark(view, member)}_{len(member.old_codes)}",
            exact(votes(member.share)) if member.share else "",
            problem or (say("Invitation not sent") if member.number in without_link else ""),
            member.number in selected,
        )
        for member, problem in found[pages.rows]
    ]
    is_invited = bool(action) and visit.store.has_mail(vote.key, "invitation")
    done = {m.number: _done(action, m, is_invited) for m in members if m.number in changed}
    with_new_link = [number for number in done if done[number] and action in ASKING]
    own = {each.id for each in view.requests if each.gist.actor == visit.officer.name}
    return visit.page(
        "office_members.html",
        view=view,
        rows=rows,
        total=len(found),
        pages=pages,
        unsent=notice_of(unsent, view.without_ballot(without_address(members))),
        proxies=any(member.proxy for member in members),
        has_wrong=any(member.wrong for member in members),
        open=view.status in ("sealed", "open"),
        can_judge=view.status == "closed" and vote.secrecy == "named",
        reveals=say(REVEALS_BALLOT),
        twice=added_twice(members, new) if new else [],
        done=[text for text in done.values() if text],
        to_print=" ".join(map(str, with_new_link)),
        is_asked=any(member.request in own for member in members),
        problem=problem,
        typed=form,
    )


def _done(action: str, member: Member, is_invited: bool) -> str:
    """Says what a button has done to a member, or nothing if the member does not show that."""
    name = member.name or member.email
    match action:
        case "new-link" if member.code and member.old_codes:
            text = say(HAS_NEW_LINK, name=name)
        case "add" if member.code:
            text = say("{name} has been added.", name=name)
        case "remove" if member.old_codes and not member.code:
            return say("{name} has been removed.", name=name)
        case "wrong" if member.wrong:
            return say("No more links will be sent to {address}.", address=member.email)
        case "right" if member.email and not member.wrong:
            return say("Links can be sent to {address} again.", address=member.email)
        case _:
            return ""
    if not member.has_link_address:
        return f"{text} {say('There is no email address to send the link to.')}"
    sent = say("The link will be sent to {address}.", address=member.link_email)
    return f"{text} {sent}" if is_invited else text


def _state(member: Member, view: VoteState) -> str:
    if member.request in view.request_ids:
        return say("Waiting for an officer")
    if not member.code:
        return say(later("Removed") if member.old_codes else later("Not added"))
    if True in view.on_paper(member.code):
        return say("Has a paper ballot")
    if view.is_declared_invalid(member.code):
        return say("Ballot declared invalid")
    if view.has_voted(member.code):
        return say("Has voted")
    return say("{name} votes for this member", name=member.proxy.name) if member.proxy else ""


@get(f"{VOTE_PATH}/members", include_in_schema=False)
async def members_page(
    visit: NamedDependency[Visit],
    page: FromQuery[int] = 1,
    read: FromQuery[str] = "",
    added: FromQuery[int] = 0,
    done: FromQuery[str] = "",
    to: FromQuery[str] = "",
) -> Response[Any]:
    """The list of members, or the place to add it. `read` is the revision of the page before."""
    if visit.vote.sealed:
        changed = {number for each in to.split("-") if (number := whole_number(each))}
        return await _members_page(visit, page=page, added=added, action=done, changed=changed)
    if read and whole_number(read) != visit.vote.revision:
        return list_page(visit, say(LOOK_AGAIN))
    return list_page(visit, page=page)


@post_form(f"{VOTE_PATH}/members", None, UPLOAD_BYTES_MAX)
async def members_form(
    request: Request[Any, Any, Any], visit: NamedDependency[Visit]
) -> Response[Any]:
    """Takes a new list before sealing; after it, changes single members."""
    if visit.vote.sealed:
        if (page := await sealed_meanwhile(request)) is not None:
            return page
        form = await read_form(request, MembersForm)
        return await keeping_form(request, visit, _press(visit, form))
    return await new_list(visit, await read_form(request, ListForm))


async def _press(visit: Visit, form: MembersForm) -> Response[Any]:
    """Answers a button after sealing: with a refusal, a question, or a report."""
    if form.action in ("find", "back"):  # names do not belong into an address
        return await _members_page(visit, form=form)
    key = visit.vote.key
    try:
        async with turn_of(key), visit.actions() as actions:
            changes = MemberChanges(visit.store, actions, visit.vote)
            before = {member.number: member.code for member in visit.store.members(key)}
            added = await _change(visit.store, changes, visit.vote, form)
    except OfficeError as error:
        return await _members_page(visit, str(error), form)
    except Unconfirmed as question:
        view, _ = await visit.read_state()
        fields = {name: text for name, text in form.texts.items() if name != "action"}
        return visit.page(
            "office_member_change.html",
            action=form.action,
            button=say(ASKING[form.action]),
            consequences=question.consequences,
            needs_two=view.needs_two,
            fields=fields | {"shown": question.shown},
        )

    members, click = visit.store.members(key), form.click()
    if form.action in ("wrong", "right"):
        changed = [*click.marks]
    else:  # nobody, while the request waits for another officer
        changed = [
            each.number
            for each in members
            if each.code != before.get(each.number, "") or click.has_lost_link(each)
        ]
    query = {"done": form.action, "to": "-".join(map(str, changed[:ROWS_MAX]))} if changed else {}
    if added and added_twice(members, added):
        query["added"] = f"{min(added)}"
    return visit.go(f"/members?{urlencode(query)}" if query else "/members")


async def _change(
    store: OfficeStore, changes: MemberChanges, vote: StoredVote, form: MembersForm
) -> set[int]:
    """Carries out a button. Returns the places of new members. Raises OfficeError, Unconfirmed."""
    click = form.click()
    match form.action:
        case "new-link":
            if form.language and form.language not in languages():
                raise ClientException(say("This page has no such option."))
            share = one_share(form.share) if form.share else 0
            owner = NewOwner(form.name, share, language=form.language)
            await changes.new_links(click, form.address, owner)
        case "remove":
            await changes.remove(click)
        case "add":
            notes = list[str]()
            try:
                new = read_list(
                    form.text.encode(),
                    "list.csv",
                    notes,
                    limit_of(vote.paper.proxies),
                    ShareColumn() if vote.paper.shares else None,
                    store.members(vote.key),
                )
            except AmbiguousNumber as error:
                text = later("This list cannot be read. {reason}")
                raise OfficeError(say(text, reason=error)) from None
            if doubt := new.doubt(""):
                notes.append(doubt.question)
            if notes:
                text = later("{problem} Correct the list and add the members again.")
                raise OfficeError(say(text, problem=notes[0]))
            return await changes.add(click, new.members)
        case "invalid":
            await changes.judge(click, InvalidateBallot)
        case "valid":
            await changes.judge(click, ValidateBallot)
        case "wrong" | "right":
            if form.address or form.name or form.share:
                text = later(
                    "To save the new details, select “Issue a new link”. Otherwise, clear them "
                    "first."
                )
                raise OfficeError(say(text))
            changes.mark_addresses(click, wrong=form.action == "wrong")
        case _:
            raise ClientException(say("This page has no such button."))
    return set()


# ------------------------------------------------------------ links on paper


@post_form(f"{VOTE_PATH}/links", LinksForm)
async def links(visit: NamedDependency[Visit], form: NamedDependency[LinksForm]) -> Response[Any]:
    """The links as a table or as letters. The history says who has got them."""
    office, vote = visit.office, visit.vote
    only = {*form.only.split()}
    members = [
        m for m in _who(visit.store, vote.key, form.who) if not only or f"{m.number}" in only
    ]
    try:
        if not vote.sealed:
            return list_page(visit, say("The links are created when the vote is sealed."))
        if form.only and not members:
            raise OfficeError(say("Choose a member."))
        if not members and form.who == "unsent":
            raise OfficeError(say(LOOK_AGAIN))
        if not members:
            raise OfficeError(
                say("Every member has an email address. Choose “all members” instead.")
            )
        await visit.report_download(len(members))
    except OfficeError as error:
        return await _members_page(visit, problem=str(error))
    with suppress(OfficeError):  # a full disk must not keep members from their links
        visit.store.note_printed(vote.key, members)
    if form.form == "letters":
        return await asyncio.to_thread(letters, office, vote, members)
    return await asyncio.to_thread(
        table, office, vote, members, as_workbook=form.form == "workbook"
    )


def _who(store: OfficeStore, key: str, who: str) -> list[Member]:
    """Returns the members whose links an officer asks for."""
    members = [member for member in store.members(key) if member.code]
    if who == "unsent":  # also those that were printed before: the printer may have jammed
        unsent = store.unsent_invitations(key, members)
        numbers = unsent.without_link | unsent.printed
        return [member for member in members if member.number in numbers]
    return members if who == "all" else out_of_reach(store, key, members)


ROUTES = (members_page, members_form, links)
