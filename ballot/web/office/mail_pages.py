"""The officers' pages for writing emails to members and tracking their delivery."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Sequence
from typing import Any

import msgspec
from litestar import Request, Response, get
from litestar.di import NamedDependency
from litestar.exceptions import NotFoundException
from litestar.params import FromQuery

from ballot.election.messages import MailsSent, SendMails
from ballot.i18n.language import language, languages, later, say, say_count
from ballot.office.actions import VoteState
from ballot.office.backup import server_backup_at
from ballot.office.clock import now_ms
from ballot.office.database import Member, OfficeError, StoredVote
from ballot.office.mail import mailings
from ballot.office.mail.mail_texts import (
    Template,
    can_get,
    filled,
    has_links,
    is_usual,
    language_for,
    new_mails,
    placeholders,
    sample_mail,
    template_problem,
    usual_text,
)
from ballot.office.mail.mailings import Kind
from ballot.office.mail.rate_limit import seconds_for
from ballot.office.mail.smtp import members_of
from ballot.office.mail.unsent import STATES, out_of_reach, would_be_late
from ballot.office.members.member_list import mail_address
from ballot.office.sealing import check_versions
from ballot.report.stages import stage_of
from ballot.web.base.access import VOTE_PATH, CheckedOfficer, SignedInOfficer
from ballot.web.base.forms import ButtonForm, post_form
from ballot.web.base.guard import UPLOAD_BYTES_MAX
from ballot.web.base.restores import last_restore, restore_notice
from ballot.web.office.context import Office, Visit
from ballot.web.office.unsaved import keeping_form

PATH = f"{VOTE_PATH}/mail"
SHOWN_MAX = 300
"""Mails on the page of the outbox: so many refused ones, and so many others."""

KINDS: dict[Kind, str] = {
    "invitation": later("Invitation"),
    "reminder": later("Reminder for those who have not voted"),
    "result": later("Result"),
}


class MailForm(ButtonForm, frozen=True):
    """A mail for the members who read the language `to`, or a sample for `address`."""

    kind: str = ""
    to: str = ""
    subject: str = ""
    text: str = ""
    address: str = ""


def _kinds(view: VoteState) -> dict[Kind, str]:
    """Returns what officers can send in this stage of the vote."""
    return {kind: say(text) for kind, text in KINDS.items() if kind in stage_of(view.status).mails}


def _kind(visit: Visit, view: VoteState, wanted: str) -> Kind:
    """Returns what an officer wants to send, or else probably wants to send now."""
    for kind in KINDS:
        if wanted == kind:
            return kind
    kinds = [*_kinds(view)] or ["result"]
    return kinds[-1] if visit.store.has_mail(visit.vote.key, "invitation") else kinds[0]


def _needs_backup(visit: Visit) -> bool:
    """Returns whether mails wait for the backup of the vote. A single server has its own."""
    return not (visit.vote.backup_at or visit.office.reader.installation.alone)


async def _page(
    visit: Visit,
    view: VoteState,
    kind: Kind,
    template: Template,
    to: str = "",
    problem: str = "",
    done: str = "",
    address: str | None = None,
) -> Response[Any]:
    office, store, vote = visit.office, visit.store, visit.vote
    members, mails = store.members(vote.key), store.mails(vote.key)
    readers = mailings.readers(kind, vote, members, to)
    chosen = mailings.receivers(kind, readers, mails, now_ms())
    number = len(new_mails(kind, vote, chosen, 0))
    tried = [mail for mail in mails if mail.state == "waiting" and mail.answer]
    now, unsent = now_ms(), visit.unsent(view, members)
    is_late = would_be_late(store, office.mail, kind, number, view.ms_left(now), now)
    return visit.page(
        "office_mail.html",
        view=view,
        kind=kind,
        kinds=_kinds(view),
        stage=stage_of(view.status),
        mail=template,
        is_own=not is_usual(kind, template),
        address=(mail_address(vote.contact) or "") if address is None else address,
        to=to,
        spoken=_spoken(vote, members),
        placeholders=placeholders(),
        receivers=number,
        without=sum(bool(m.code) and not can_get(kind, m) for m in members)
        if kind == "result"
        else len(out_of_reach(store, vote.key, members)),
        counts=Counter(mail.state for mail in mails),
        has_server=office.mail is not None,
        per_hour=office.mail.per_hour if office.mail else 0,
        needed=_needed(office, number),
        unsent=unsent,
        is_late=is_late and kind in _kinds(view),
        mail_problem=max(tried, key=lambda mail: mail.at).answer if tried else "",
        needs_backup=_needs_backup(visit),
        never_saved=office.reader.installation.alone and not server_backup_at(store.file.parent),
        restored=await restore_notice(office.reader, visit.vote.sealed)
        if view.is_before_close
        else "",
        problem=problem,
        done=done,
    )


def _known(code: str) -> str:
    """Returns the code of a language from a page, or nothing, which means all members."""
    return code if code in languages() else ""


def _spoken(vote: StoredVote, members: Sequence[Member]) -> dict[str, str]:
    """Returns the languages of the members by their code, if there are several."""
    found = {each.code: each.name for each in (language_for(m, vote) for m in members)}
    return dict(sorted(found.items())) if len(found) > 1 else {}


def _needed(office: Office, more: int = 0) -> str:
    """Returns how long all mails that wait need, with `more`: such as "6 hours", or nothing."""
    mails = office.store.waiting() + more
    if office.mail is None or not mails or office.store.is_sending_failing(now_ms()):
        return ""
    seconds = seconds_for(mails, office.mail.per_hour, office.store.tries(), now_ms())
    minutes = max(-(-seconds // 60), 1)
    if minutes < 120:
        return say_count(minutes, "{n} minute", "{n} minutes")
    return say_count(-(-minutes // 60), "{n} hour", "{n} hours")


@get(PATH, include_in_schema=False)
async def mail_page(
    visit: NamedDependency[Visit], kind: FromQuery[str] = "", to: FromQuery[str] = ""
) -> Response[Any]:
    """The text of a mail, and who gets it: all members, or those who read one language."""
    if not visit.vote.sealed:
        return visit.go()
    view = await visit.office.ask(visit.officer, visit.vote)
    chosen = _kind(visit, view, kind)
    to = _known(to)
    text = usual_text(chosen, language(to or visit.vote.paper.language))
    return await _page(visit, view, chosen, text, to)


@post_form(PATH, MailForm, UPLOAD_BYTES_MAX)
async def mail_form(
    request: Request[Any, Any, Any], visit: NamedDependency[Visit], form: NamedDependency[MailForm]
) -> Response[Any]:
    """Sends a sample to the officer, or the mail to everybody who should get it."""
    if not visit.vote.sealed:
        return visit.go()
    return await keeping_form(request, visit, _press(visit, form))


async def _press(visit: Visit, form: MailForm) -> Response[Any]:
    view = await visit.office.ask(visit.officer, visit.vote)
    kind = _kind(visit, view, form.kind)
    if form.action == "restored":
        usual = usual_text(kind, language(visit.vote.paper.language))
        return await _page(visit, view, kind, usual, done=await _ask_to_vote_again(visit, view))
    template = Template(form.subject, form.text.replace("\r\n", "\n") + "\n")
    to = _known(form.to)
    problem = done = ""
    try:
        done = await _send(visit, view, kind, template, to, form)
    except OfficeError as error:
        problem = str(error)
    return await _page(visit, view, kind, template, to, problem, done, form.address)


async def _ask_to_vote_again(visit: Visit, view: VoteState) -> str:
    """Tells all members about the last restore, once. Returns a sentence on what was done.

    The site does not do so by itself, since a restore may only be a test.
    """
    store, vote = visit.store, visit.vote
    found = await last_restore(visit.office.reader, vote.sealed)
    if found is None or not view.is_before_close:
        return say("Nobody needs this email at the moment.")
    restore, _ = found
    with store.change():  # so two officers do not send the same mails
        mails = store.mails(vote.key)
        told = {mail.member for mail in mails if mail.kind == "restored" and mail.at >= restore.at}
        others = (member for member in store.members(vote.key) if member.number not in told)
        new = new_mails("restored", vote, others, max(now_ms(), restore.at))
        store.add_mails(new)
    if not new:
        return say("There is nobody left to send this email to at the moment.")
    return say_count(len(new), "{n} email has been queued.", "{n} emails have been queued.")


async def _send(
    visit: Visit, view: VoteState, kind: Kind, template: Template, to: str, form: MailForm
) -> str:
    """Adds the mails to the queue, or asks for them. Says so. Raises OfficeError."""
    office, store, vote = visit.office, visit.store, visit.vote
    if problem := template_problem(kind, template):
        raise OfficeError(problem)
    is_own = not is_usual(kind, template)
    if form.action == "sample":
        address = mail_address(form.address)
        if address is None:
            raise OfficeError(say("Enter your email address to receive the sample."))
        store.add_mails([sample_mail(kind, vote, address, now_ms(), template, to)])
        return say("A sample is on its way to {address}.", address=address)
    if kind not in _kinds(view):
        stage = say(stage_of(view.status).status)
        raise OfficeError(f"{stage}. {say('Nobody needs this email at the moment.')}")
    if _needs_backup(visit):
        text = later(
            "Download the backup first, because only this site knows which link belongs to whom."
        )
        raise OfficeError(say(text))
    members = store.members(vote.key)
    if is_own and not to and _spoken(vote, members):
        text = later(
            "Your members use different languages. Choose a language to change the text for it."
        )
        raise OfficeError(say(text))
    mailing = mailings.mailing_of(form.id, kind, template, to)
    if mailing.id in view.mailings:  # the browser has sent the page again
        raise OfficeError(say("This email is already being sent. Check the outbox."))
    readers = mailings.readers(kind, vote, members, to)
    chosen = mailings.receivers(kind, readers, store.mails(vote.key), now_ms())
    number = len(new_mails(kind, vote, chosen, 0, template))
    if not number:
        raise OfficeError(say("There is nobody left to send this email to at the moment."))
    is_risky = is_own and has_links(template)
    if await _can_record(office, view, needed=is_risky):
        is_request = is_risky and view.needs_two
        if not is_request:
            mailings.begin(store, vote.key, mailing)
        async with visit.actions() as actions:
            await actions.act(
                SendMails,
                mailing.id,
                form.seen,
                mail=kind,
                members=number,
                subject=template.subject if is_own else "",
                text=template.text if is_own else "",
            )
            if is_request:
                mailings.begin(store, vote.key, mailing)
            view = await actions.read_state()
        if mailing.id in view.request_ids:
            must = say("Another officer must agree, because you have changed the text.")
            then = say_count(
                number,
                "After that, {n} email will be sent.",
                "After that, {n} emails will be sent.",
            )
            return f"{must} {then}"
        mailings.write_recorded(store, vote.key, view, now_ms())
    else:
        mailings.write(store, vote.key, mailing, now_ms())
    done = say_count(number, "{n} email has been queued.", "{n} emails have been queued.")
    if needed := _needed(office):
        return done + " " + say("Time needed to send them all: {time}.", time=needed)
    return done


async def _can_record(office: Office, view: VoteState, *, needed: bool) -> bool:
    """Returns whether all nodes and sites can read who has sent what. Raises OfficeError if needed.

    Until all communities have this version, the usual texts leave without a word in the history.
    """
    if view.mailings:
        return True
    if not needed:
        return await office.can_read(MailsSent.kind)
    async with office.elections(office.token) as cluster:
        await check_versions(cluster, MailsSent.kind)
    return True


# ------------------------------------------------------------ the outbox


class OutboxForm(msgspec.Struct, frozen=True):
    """Asks for the mails of one vote with their links."""

    key: str = ""


async def _outbox(
    office: Office, officer: SignedInOfficer, key: str, *, shows_codes: bool = False
) -> Response[Any]:
    store = office.store
    votes = {v.key: v for v in store.votes() if officer.sees(v) and key in ("", v.key)}
    problems = await asyncio.gather(*(_problem(office, officer, vote) for vote in votes.values()))
    missing = dict(zip(votes, problems, strict=True))
    keys = [each for each in votes if not missing[each]]
    mails = [
        (m, filled(m, votes[m.key], members_of(store, m), office.urls, shows_codes=shows_codes))
        for m in store.latest_mails(keys, SHOWN_MAX)
    ]
    counts = store.mail_counts(keys)
    return office.page(
        "office_outbox.html",
        officer=officer.name,
        title=say("Emails"),
        vote=votes.get(key),
        mails=mails,
        states=STATES,
        total=sum(counts.values()),
        counts=counts,
        has_server=office.mail is not None,
        key=key if keys and not shows_codes else "",
        missing={votes[each].paper.title or each: text for each, text in missing.items() if text},
    )


async def _problem(office: Office, officer: SignedInOfficer, vote: StoredVote) -> str:
    """Says why an officer cannot see the mails of a vote now."""
    try:
        await office.admitted(officer, vote.key)
    except NotFoundException as error:  # somebody has just deleted it
        return error.detail
    except OfficeError as error:
        return str(error)
    return ""


@get("/office/outbox", include_in_schema=False)
async def outbox(
    office: NamedDependency[Office], officer: CheckedOfficer, key: FromQuery[str] = ""
) -> Response[Any]:
    """All mails of this site, the refused first. Codes are hidden: who has one can vote with it."""
    return await _outbox(office, officer, key)


@post_form("/office/outbox", OutboxForm)
async def outbox_with_links(
    office: NamedDependency[Office], officer: CheckedOfficer, form: NamedDependency[OutboxForm]
) -> Response[Any]:
    """The mails of one vote with their links. Its history says who has got them."""
    vote, _ = await office.admitted(officer, form.key)
    members = {n for mail in office.store.mails(vote.key) for n in (mail.member, *mail.also) if n}
    await Visit(office, officer, vote).report_download(len(members))
    return await _outbox(office, officer, vote.key, shows_codes=True)


ROUTES = (mail_page, mail_form, outbox, outbox_with_links)
