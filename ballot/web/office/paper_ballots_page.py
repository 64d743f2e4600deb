"""The officers' page for issuing paper ballots and entering the contents of the ballot box."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from typing import Any

import msgspec
from litestar import Request, Response, get
from litestar.datastructures import UploadFile
from litestar.di import NamedDependency

from ballot.client import new_id
from ballot.election.candidates import present, with_names
from ballot.election.messages import CountSlips, SetBoxAside, Totals
from ballot.election.paper_ballots import Kind, are_missing, needed
from ballot.election.paper_totals import allows_totals
from ballot.election.small_box import HANDED_OUT_MAX, leaves_time
from ballot.election.validation import SECRET_BALLOTS_MIN
from ballot.i18n.language import later, say, say_count
from ballot.i18n.local_time import zone_label
from ballot.i18n.numbers import listing, when, whole_number
from ballot.office.actions import LOOK_AGAIN, VoteState, mark
from ballot.office.clock import now_ms
from ballot.office.database import Member, OfficeError, StoredVote
from ballot.office.member_changes import Click, MemberChanges
from ballot.office.members.search import find_members
from ballot.office.paper_ballots import (
    OTHERS,
    Ballots,
    box_content,
    check_box,
    number_of,
    takes_totals,
    with_uploaded,
)
from ballot.office.paper_table import PaperTable, Upload
from ballot.office.small_box import (
    COUNT_FOLDED,
    PARTLY_MARKED,
    SET_ASIDE,
    set_box_aside,
    yet_to_vote_again,
)
from ballot.report.names import candidate_names, with_usual_answers
from ballot.report.opening_status import lost_key_notice
from ballot.web.base import jobs
from ballot.web.base.access import VOTE_PATH
from ballot.web.base.forms import ButtonForm, Files, Texts, post_form
from ballot.web.base.guard import UPLOAD_BYTES_MAX
from ballot.web.base.in_job import JobError
from ballot.web.office.box_words import BoxWords
from ballot.web.office.buttons import closing_time
from ballot.web.office.chosen_file import paper_table
from ballot.web.office.context import Visit
from ballot.web.office.unsaved import keeping_form
from ballot.web.office.vote_problems import is_key_lost

PATH = f"{VOTE_PATH}/slips"
ROWS_MAX = 30
"""Members on the page. More need a search."""
DIGITS_MAX = 9
"""Of the number of a member, and of how many vote on paper."""
NEEDS: dict[Kind, str] = {
    "slips": later(
        "This vote is secret, so it needs either at least 5 paper ballots or none at all."
    ),
    "envelopes": later(
        "This vote is secret, so it needs either at least 5 online ballots or none at all."
    ),
}


class BoxTooSmall(OfficeError):
    """Officers have tried to count a box that they can only set aside."""


class PaperBallotsForm(ButtonForm, frozen=True):
    """Marks a `member`, or enters the `box`: `texts` has its totals, and `files` its tables.

    `in_person` is sent in place of `member` if a member takes the ballot despite having a proxy.
    A table always leads to a `preview`. After it, `texts` also has each `Upload`.
    A box that is set aside has `folded` ballots, and can move the time at which voting `closes`.
    """

    find: str = ""
    member: str | None = None
    in_person: str | None = None
    box: str = ""
    given: str = ""
    folded: str = ""
    closes: str = ""
    preview: bool = False
    texts: Texts = msgspec.field(default_factory=dict)
    files: Files = msgspec.field(default_factory=dict)


class PaperVoterRow(msgspec.Struct, frozen=True):
    """A member on the page. `value` goes back to the site if this one votes on paper."""

    number: int
    name: str
    email: str
    proxy: str
    state: str
    value: str
    is_again: bool


class BoxQuestion(msgspec.Struct, frozen=True):
    """A question whose ballots are entered. `totals` are the fields for numbers of ballots.

    `needs_table`: they do not say what is on all ballots.
    `has_sums`: a ballot can be in the totals of several candidates.
    """

    number: int
    title: str
    totals: tuple[tuple[str, str], ...]
    needs_table: bool
    has_sums: bool
    has_withdrawals: bool


class BoxEntries:
    """An officer's typed numbers and uploads for the box. A refusal shows them all again.

    `fields` are those of the next form, and `uploads` the tables by the number of their question.
    """

    def __init__(self, texts: Texts) -> None:
        self.fields = {name: texts[name] for name in texts if name not in ("action", "preview")}
        self.uploads: dict[int, Upload] = {}

    def totals(self, question: BoxQuestion) -> dict[str, str]:
        """Returns the texts in the fields for the totals of a question."""
        return {
            id: self.fields.get(f"total{question.number}.{id}", "") for id, _ in question.totals
        }

    async def read(self, vote: StoredVote, view: VoteState, files: Files) -> None:
        """Reads all tables, new and earlier ones. Only then raises OfficeError for any problem."""
        problems = []
        for question in _questions(vote, view):
            try:
                await self._read(vote, view, question, files.get(f"table{question.number}"))
            except (JobError, OfficeError) as error:
                problems.append(str(error))
        if problems:
            raise OfficeError("\n".join(problems))

    async def _read(
        self, vote: StoredVote, view: VoteState, question: BoxQuestion, file: UploadFile | None
    ) -> None:
        number, key = question.number, [*vote.sealed][question.number - 1]
        sealed, changes = vote.sealed[key], view.questions[key].candidates
        earlier = self.fields.pop(f"read{number}", "")
        if upload := Upload.of_field(earlier, sealed, changes):
            self.uploads[number] = upload  # it stays if the new file cannot be read
        if file is not None:
            table = file.filename, await file.read(), sealed, changes, vote.paper.language
            upload = Upload(file.filename, await jobs.run(paper_table, *table), changes)
            self.uploads[number] = upload
        if upload is None:
            if earlier:
                text = later("Choose a spreadsheet with the ballots for “{title}”.")
                raise OfficeError(f"{say(LOOK_AGAIN)} {say(text, title=sealed.title)}")
            return

        prefilled = self.fields.get(f"prefilled{number}", "")
        typed, self.fields[f"prefilled{number}"] = with_uploaded(
            present(sealed, changes), self.totals(question), upload.table.totals, prefilled
        )
        self.fields |= {f"total{number}.{id}": text for id, text in typed.items()}
        if upload.table.totals:  # they are in the fields now, where officers can correct them
            del self.uploads[number]


def _state(view: VoteState, member: Member) -> str:
    on_paper = view.on_paper(member.code)
    if on_paper == {True}:
        return say("Has a paper ballot")
    if True in on_paper:
        return say("Not marked for all questions: mark this member again or issue a new link")
    if member.request in view.request_ids:
        return say("Waiting for an officer")
    return say("Has voted online") if view.has_ballot(member.code) else ""


def _rows(view: VoteState, members: Sequence[Member], find: str, again: str) -> list[PaperVoterRow]:
    """Returns the members that a search finds. `again` is the id of a click without an answer."""
    rows = []
    for member in find_members(find, members):
        if member.code:
            state = _state(view, member)
            is_again = bool(again) and member.request == again
            is_half = len(view.on_paper(member.code)) > 1
            is_free = not state or is_half or is_again
            id = again if is_again else new_id().hex()
            value = f"{member.number} {mark(view, member)} {id}" if is_free else ""
            proxy = member.proxy.name if member.proxy else ""
            rows.append(
                PaperVoterRow(
                    member.number, member.name, member.email, proxy, state, value, is_again
                )
            )
    return rows


def _questions(vote: StoredVote, view: VoteState) -> list[BoxQuestion]:
    """Returns the questions whose ballots on paper are missing."""
    found = []
    for number, (key, sealed) in enumerate(vote.sealed.items(), start=1):
        status = view.questions[key]
        if status.status != "open" or not are_missing(status.paper_ballots):
            continue
        contest = with_usual_answers(present(sealed, status.candidates)).contest
        has_sums = allows_totals(sealed)
        has_totals = takes_totals(sealed.contest) or has_sums
        names = [(id, name.full) for id, name in candidate_names(contest).items() if has_totals]
        others = [(id, say(text)) for id, text in OTHERS.items()]
        found.append(
            BoxQuestion(
                number,
                sealed.title,
                (*names, *others),
                needs_table=not has_totals,
                has_sums=has_sums,
                has_withdrawals=bool(status.candidates.withdrawn),
            )
        )
    return found


def advice(vote: StoredVote, view: VoteState, members: Sequence[Member]) -> str:
    """Says which kind of ballot a secret vote needs next, or nothing."""
    if vote.secrecy == "named":
        return ""
    codes = [member.code for member in members if member.code]
    on_paper = sum(map(view.is_on_paper, codes))
    others = sum(view.has_ballot(code) for code in codes)
    if (kind := needed(on_paper, others)) is None:
        return ""
    if kind == "slips":
        then = say_count(
            SECRET_BALLOTS_MIN - on_paper,
            "The next member should vote on paper.",
            "The next {n} members should vote on paper.",
        )
    else:
        then = say_count(
            SECRET_BALLOTS_MIN - others,
            "The next member should vote online.",
            "The next {n} members should vote online.",
        )
    return f"{say(NEEDS[kind])} {then}"


async def _page(
    visit: Visit,
    *,
    find: str = "",
    problem: str = "",
    handed: Member | None = None,
    again: str = "",
    typed: Mapping[str, str] | None = None,
    uploads: Mapping[int, Upload] | None = None,
) -> Response[Any]:
    vote = visit.vote
    view, members = await visit.read_state()
    rows = await asyncio.to_thread(_rows, view, members, find, again)
    out = view.members_on_paper
    return visit.page(
        "office_paper_ballots.html",
        view=view,
        find=find,
        rows=rows[:ROWS_MAX] if find or len(rows) <= ROWS_MAX else [],
        total=len(rows),
        is_over=view.awaits_paper_ballots(now_ms()),
        out=out,
        unsent=visit.unsent(view, members),
        few=0 < out < SECRET_BALLOTS_MIN and vote.secrecy == "named",
        is_first=not out and vote.secrecy != "named",
        minimum=say(NEEDS["slips"]),
        advice=advice(vote, view, members),
        questions=_questions(vote, view),
        is_asked=view.waits(CountSlips),
        is_aside_asked=view.waits(SetBoxAside),
        set_aside=say(SET_ASIDE) if vote.whole.can_set_box_aside else "",
        count_folded=say(COUNT_FOLDED),
        may_be_small=out <= HANDED_OUT_MAX,
        is_small=out < SECRET_BALLOTS_MIN,
        needs_time=not leaves_time(view.closes, now_ms()),
        closes=when(view.closes, vote.whole.time_zone),
        zone=zone_label(vote.whole.time_zone),
        voting_again=yet_to_vote_again(view, members),
        typed=typed or {},
        uploads=uploads or {},
        handed=handed,
        lost_key=lost_key_notice() if await is_key_lost(visit.office, vote) else "",
        problem=problem,
    )


@get(PATH, include_in_schema=False)
async def paper_ballots_page(visit: NamedDependency[Visit]) -> Response[Any]:
    """Shows who votes on paper, and the place to enter the box."""
    if not visit.vote.sealed:
        return visit.go()
    return await _page(visit)


@post_form(PATH, PaperBallotsForm, UPLOAD_BYTES_MAX)
async def paper_ballots_form(
    request: Request[Any, Any, Any],
    visit: NamedDependency[Visit],
    form: NamedDependency[PaperBallotsForm],
) -> Response[Any]:
    """Marks a member who votes on paper, or enters what was in the box."""
    if not visit.vote.sealed:
        return visit.go()
    return await keeping_form(request, visit, _press(visit, form))


async def _press(visit: Visit, form: PaperBallotsForm) -> Response[Any]:
    if await is_key_lost(visit.office, visit.vote):
        return await _page(visit)
    value = form.in_person or form.member
    problem = ""
    again = ""
    entries = BoxEntries(form.texts)
    try:
        if value is not None:
            member = await _mark(visit, value, form.seen, in_person=bool(form.in_person))
            return await _page(visit, handed=member)
        if form.action in ("count", "correct"):
            view, members = await visit.read_state()
            await entries.read(visit.vote, view, form.files)
            if form.action == "count":
                return await _count(visit, form, view, members, entries)
        if form.action == "set-aside":
            return await _set_aside(visit, form)
    except OfficeError as error:
        problem = str(error)
        again = (value or "").rpartition(" ")[2]
        if isinstance(error, BoxTooSmall):
            entries.fields["folded"] = form.box
    return await _page(
        visit,
        find=form.find,
        problem=problem,
        again=again,
        typed=entries.fields,
        uploads=entries.uploads,
    )


async def _mark(visit: Visit, value: str, seen: str, *, in_person: bool) -> Member:
    """Marks and returns the member with this `PaperVoterRow.value`. Raises OfficeError."""
    written, shown, id = (*value.split(), "", "", "")[:3]
    if (number := whole_number(written, DIGITS_MAX)) is None:
        raise OfficeError(say("Choose a member."))
    click = Click(id, seen, marks={number: shown})
    async with visit.actions() as actions:
        changes = MemberChanges(visit.store, actions, visit.vote)
        (member,) = await changes.give_paper_ballots(click)
    # Only now is it certain that the proxy has not voted online.
    return changes.end_proxy(number) if in_person else member


async def _set_aside(visit: Visit, form: PaperBallotsForm) -> Response[Any]:
    """Sets the box aside, and returns to the desk, which prints the links. Raises OfficeError."""
    box = number_of(form.folded, say("Ballots in the box"))
    closes = closing_time(form.closes, visit.vote) if form.closes else 0
    click = Click(form.id, form.seen, form.reason)
    async with visit.actions() as actions:
        await set_box_aside(
            visit.store, actions, visit.vote, click, box=box, given=form.given, closes=closes
        )
    return visit.go("/slips")


async def _count(
    visit: Visit,
    form: PaperBallotsForm,
    view: VoteState,
    members: Sequence[Member],
    entries: BoxEntries,
) -> Response[Any]:
    """Enters the ballots of all questions, or shows how uploads were read. Raises OfficeError."""
    office, officer, vote = visit.office, visit.officer, visit.vote
    if half := [m.name for m in members if m.code and len(view.on_paper(m.code)) > 1]:
        raise OfficeError(say(PARTLY_MARKED, names=listing(half[:5])))
    if not (questions := _questions(vote, view)):
        raise OfficeError(say("There are no paper ballots left to enter."))
    if not form.box:
        raise OfficeError(say("Enter the number of ballots that were in the box."))
    box, keys = number_of(form.box, say("Ballots in the box")), [*vote.sealed]
    if vote.whole.can_set_box_aside and 0 < box < SECRET_BALLOTS_MIN:
        raise BoxTooSmall(f"{say(NEEDS['slips'])} {say(SET_ASIDE)}")
    given = [whole_number(each, DIGITS_MAX) for each in form.given.split()]
    if len(given) != len(keys) or None in given:
        raise OfficeError(say(LOOK_AGAIN))
    ballots: dict[str, Ballots] = {}
    totals: dict[str, Totals] = {}
    tables: dict[str, PaperTable] = {}
    for question in questions:
        key = keys[question.number - 1]
        sealed, upload = vote.sealed[key], entries.uploads.get(question.number)
        tables[key] = upload.table if upload else PaperTable(())
        read, standing = tables[key].ballots, present(sealed, view.questions[key].candidates)
        ballots[key], sums = box_content(standing, box, entries.totals(question), read)
        if sums:
            totals[key] = sums
        if question.needs_table and not read and sum(number for number, _ in ballots[key]) < box:
            text = later("Choose a spreadsheet with the ballots for “{title}”.")
            raise OfficeError(say(text, title=sealed.title))
    check_box(vote.sealed, box, ballots, totals)
    if vote.secrecy == "secret":  # else some questions would close, and others not
        for key in ballots:
            others = view.from_browsers(key)
            if kind := needed(box, others):
                text = later(
                    "It has {n} so far. Change the closing time so that more members can vote, or "
                    "declare the vote void."
                )
                more = say(text, n=box if kind == "slips" else others)
                if kind == "slips":
                    way_out = later(
                        "If the paper ballots are not in the box yet, you can take them back and "
                        "issue new links to those members."
                    )
                    more = f"{more} {say(way_out)}"
                raise OfficeError(f"{say(NEEDS[kind])} {more}")
    if form.files or form.preview:
        previews = []
        for key, found in ballots.items():
            words = BoxWords(with_names(vote.sealed[key], view.questions[key].candidates))
            previews.append(words.preview(found, tables[key], totals.get(key)))
        fields = entries.fields | {f"read{n}": each.field for n, each in entries.uploads.items()}
        return visit.page("office_box_preview.html", view=view, previews=previews, fields=fields)
    if not view.waits(CountSlips):  # a writer can record the box, and never answer
        office.boxes.enter(vote.key, officer.name, ballots, totals)
    async with visit.actions() as actions:
        await actions.act(
            CountSlips,
            form.id,
            form.seen,
            lambda key: {
                "ballots": ballots[key],
                "given": given[keys.index(key)],
                "totals": totals.get(key, msgspec.UNSET),
            },
            only=ballots,
            box=box,
            reason=form.reason,
        )
    office.boxes.enter(vote.key, officer.name, ballots, totals)
    return visit.go()


ROUTES = (paper_ballots_page, paper_ballots_form)
