"""The officers' page of one vote: where it stands, what comes next, and what waits for somebody."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence
from contextlib import suppress
from typing import Any

import msgspec
from litestar import Request, Response, get, post
from litestar.di import NamedDependency
from litestar.enums import MediaType
from litestar.exceptions import (
    HTTPException,
    NotFoundException,
    ServiceUnavailableException,
)
from litestar.params import FromPath, FromQuery
from msgspec import UnsetType

from ballot.client import Elections, new_id
from ballot.cluster.topology import parse_node
from ballot.election.candidates import present, with_names
from ballot.election.messages import (
    ChangeOfficers,
    CloseElection,
    Command,
    CorrectName,
    CountSlips,
    DecideTie,
    Definition,
    ElectionClosed,
    ExtendElection,
    InvalidateElection,
    Officer,
    OpenElection,
    SkipCommunity,
    TieDecision,
    ValidateElection,
    WithdrawCandidate,
)
from ballot.election.quorum import quorum_number
from ballot.i18n.language import current, say, say_count
from ballot.i18n.local_time import BadTime, time_ms
from ballot.i18n.machine_zone import machine_zone
from ballot.i18n.numbers import listing
from ballot.office.actions import (
    LOOK_AGAIN,
    NOT_CLOSED,
    Missing,
    NoOfficer,
    OfficerActions,
    VoteState,
)
from ballot.office.clock import now_ms
from ballot.office.communities import holders
from ballot.office.database import Member, OfficeError, StoredVote
from ballot.office.draft.form import BadDraft, definitions, motion_buttons
from ballot.office.draft.seal_warnings import Namesake, doubts, namesake_sentence, same_title
from ballot.office.mail.to_officers import told
from ballot.office.members.proxies import sentences
from ballot.office.members.share_column import total
from ballot.office.sealing import check_paper, create, freeze, may_seal
from ballot.report.conditions import conditions
from ballot.report.minutes import MinutesQuestion, minutes, question
from ballot.report.names import candidate_names, question_titles, visible, with_usual_answers
from ballot.report.notes import reason_text
from ballot.report.sentences import answer, method_sentences, result_status
from ballot.report.shares import members_sentence
from ballot.report.stages import AFTER_CLOSE
from ballot.web.base.cluster_reader import KnownElection
from ballot.web.base.forms import Form, field, form_data
from ballot.web.base.jobs import CountError
from ballot.web.base.responses import NO_CACHE, NOT_CONNECTED, download, go
from ballot.web.office.context import Office, SignedInOfficer, revision_of
from ballot.web.office.home import steps
from ballot.web.office.vote_trouble import broken_rules, changed_key, envelope_news
from ballot.web.office.waiting_requests import Waiting, as_shown, box_line, waiting_requests
from ballot.web.public.election_pages import NO_HISTORY
from ballot.web.public.histories import vote_history
from ballot.web.results.counts import Counts, result_of
from ballot.web.results.exports import Exports, signed_counts
from ballot.web.results.other_sites import OtherSites
from ballot.web.voting import voter_texts as texts

PATH = "/office/{facility:str}/{id:str}"
STEP_OF = {
    "absent": 2,
    "sealed": 3,
    "open": 3,
    "opening": 4,
    "closed": 4,
    "certified": 6,
    "voided": 6,
}
MORE = (("skip", SkipCommunity), ("count_slips", CountSlips))
"""Requests of other buttons that the page shows as asked for."""
COMMANDS: dict[str, type[Command]] = {
    "open": OpenElection,
    "close": CloseElection,
    "certify": ValidateElection,
    "void": InvalidateElection,
}


# ------------------------------------------------------------ before sealing


async def _draft(
    office: Office, officer: SignedInOfficer, vote: StoredVote, problem: str = ""
) -> Response[Any]:
    members, officers = office.store.members(vote.key), office.store.officers()
    plain = say_count(len(members), "{n} member", "{n} members")
    found, missing, warnings = list[Definition](), "", list[str]()
    try:
        found = [*definitions(vote.paper, vote.key).values()]
    except BadDraft as error:
        missing = str(error)
    if found:
        warnings = doubts(found, len(members), int(time.time() * 1000))
        warnings.append(namesake_sentence(await _namesakes(office, officer, vote)))
    return office.vote_page(
        "office_draft.html",
        officer,
        vote,
        steps=steps(0 if missing else 1 if not members else 2),
        questions=[
            (
                each.title,
                [c.name for c in with_usual_answers(each).contest.candidates],
                conditions(each, len(members) or None),
                method_sentences(each),
            )
            for each in found
        ],
        warnings=[text for text in warnings if text],
        motions=motion_buttons(vote.paper),
        opens=_when(found[0].opens, found[0].time_zone or "") if found else "",
        closes=_when(found[0].closes, found[0].time_zone or "") if found else "",
        missing=missing,
        members="" if not members else total(members) if vote.paper.shares else plain,
        officers=[each.name for each in officers],
        sealers=[each.name for each in officers if may_seal(vote, each.name, officers)],
        secret=vote.secrecy == "secret",
        one_computer=say(texts.ONE_COMPUTER) if office.has_all_keys else "",
        problem=problem,
    )


async def _namesakes(office: Office, officer: SignedInOfficer, vote: StoredVote) -> list[Namesake]:
    """Returns the other votes of this community with the same title. Void ones are repeated."""
    title, community = vote.paper.title, vote.key.partition("/")[0]
    found = [
        Namesake()
        for each in office.store.votes()
        if not each.sealed and each.key != vote.key and officer.sees(each)
        if same_title(title, each.paper.title)
    ]
    for known in office.reader.elections():
        sealed, figures, paper = known.sealed, known.figures, known.sealed.paper
        is_first = not paper or paper.questions[0] == known.key
        is_here = known.key.partition("/")[0] == community and figures.status != "voided"
        name = paper.title if paper and paper.title else sealed.title
        if not (is_first and is_here and same_title(title, name)):
            continue
        changes = await office.reader.history(known.key) if known.closed else []
        closed = [change.at for change in changes if change.kind == ElectionClosed.kind]
        at = closed[-1] if closed else figures.closes
        found.append(Namesake(True, known.closed, at, sealed.time_zone or ""))
    return found


async def _seal(office: Office, officer: SignedInOfficer, vote: StoredVote, revision: int) -> None:
    """Seals a vote, or continues after an interruption. Raises OfficeError."""
    async with office.elections(office.token) as cluster, office.elections(officer.token) as own:
        if not vote.sealed:
            await check_paper(cluster, vote)
            opening = await holders(office.sites) if vote.secrecy == "secret" else ()
            vote = freeze(office.store, vote.key, revision, officer.name, opening)
        await create(office.store, vote, cluster, own)


# ------------------------------------------------------------ after sealing


async def _sealed(
    office: Office, counts: Counts, officer: SignedInOfficer, vote: StoredVote, problem: str = ""
) -> Response[Any]:
    async with office.elections(officer.token) as elections:
        view, members = await office.changes(elections, vote).look()
    valid = [member for member in members if member.code]
    voted = sum(view.has_voted(member.code) for member in valid)
    first = next(iter(vote.sealed.values()))
    zone = first.time_zone or ""
    officers = {each.name for each in view.any_officers}
    waiting = _waiting(office, officer, vote, view, members)
    history, broken, key_problem = await asyncio.gather(
        vote_history(office.reader, vote.sealed),
        broken_rules(office, counts, vote),
        changed_key(office, vote, view),
    )
    return office.vote_page(
        "office_vote.html",
        officer,
        vote,
        state=view.status if view.complete else "incomplete",
        steps=steps(STEP_OF[view.status] if view.complete else 2),
        seen=view.seen,
        new_id=lambda: new_id().hex(),
        valid=len(valid),
        turnout=members_sentence(voted, len(valid)),
        are_missing=voted < len(valid),
        quorums=_quorums(vote, len(valid), voted),
        closes=_when(view.closes, zone),
        opens=_when(first.opens, zone) if view.status == "sealed" else "",
        zone=zone,
        waiting=waiting,
        asked=[action for action, kind in (*COMMANDS.items(), *MORE) if view.waits(kind)],
        told=_told(office, vote, view, officer) if any(each.own for each in waiting) else "",
        two=view.needs_two,
        officers=officers,
        of_some=sorted(officers - {*view.officers}),
        all_officers=sorted({*officers, *(o.name for o in office.store.officers())}),
        away=await _away(office, vote),
        history=history,
        no_history=say(NO_HISTORY) if history is None else "",
        box=_entered_box(office, officer, vote, view),
        invited=office.store.has_mail(vote.key, "invitation"),
        candidates=_candidates(vote, view),
        has_slips=any(question.slips.out for question in view.questions.values()),
        is_over=view.counts_slips(now_ms()),
        ties=await _ties(office, counts, vote, view),
        can_withdraw=vote.secrecy == "named" or view.status == "sealed",
        envelopes=await envelope_news(office, view) if vote.secrecy == "secret" else None,
        broken=broken,
        changed_key=key_problem,
        problem=problem,
    )


def _waiting(
    office: Office,
    officer: SignedInOfficer,
    vote: StoredVote,
    view: VoteState,
    members: Sequence[Member],
) -> list[Waiting]:
    """Returns the requests as the page shows them. `_answer` compares forms with the same."""
    named = {k: with_names(each, view.questions[k].candidates) for k, each in vote.sealed.items()}
    return waiting_requests(
        view,
        members,
        officer,
        next(iter(vote.sealed.values())).time_zone or "",
        now_ms(),
        vote.hashes,
        named,
        officers=office.store.officers(),
        mailings=vote.mailings,
    )


def _entered_box(
    office: Office, officer: SignedInOfficer, vote: StoredVote, view: VoteState
) -> list[str]:
    """Returns the numbers of the box that this officer has entered, unless it was declined."""
    waits = any(
        isinstance(each.gist, CountSlips) and each.gist.actor == officer.name
        for each in view.requests
    )
    if not waits and not any(each.slips.counted_at for each in view.questions.values()):
        return []
    numbers = office.boxes.numbers(vote.key, officer.name)
    return [box_line(key, number, vote.sealed) for key, number in numbers.items()]


def _when(at: int | UnsetType, zone: str) -> str:
    """Returns a time in ms since 1970 in words, or nothing if there is none."""
    return current().when(at, zone) if at else ""


def _told(office: Office, vote: StoredVote, view: VoteState, officer: SignedInOfficer) -> str:
    """Says which other officers learn of a request, and whom this one must tell."""
    found, said = told(office.store, vote, view, officer.name), []
    if office.mail is None and (others := sorted(found.by_mail + found.not_yet)):
        names = listing(map(visible, others))
        return say("This site sends no mails. Tell {names} that you have asked.", names=names)
    if found.by_mail:
        text = say_count(
            len(found.by_mail),
            "{names} gets a mail about it.",
            "{names} get a mail about it.",
            names=listing(map(visible, found.by_mail)),
        )
        said.append(text)
    if found.not_yet:
        text = say_count(
            len(found.not_yet),
            "Tell {names}: this site knows no mail address of this officer.",
            "Tell {names}: this site knows no mail address of these officers.",
            names=listing(map(visible, found.not_yet)),
        )
        said.append(text)
    return " ".join(said)


class OpenTie(msgspec.Struct, frozen=True):
    """A tie that officers decide. `candidates` are ids with names, of whom so many `seats` win.

    `title` is that of the question, or nothing if it is that of the vote. `winners` have won by an
    earlier decision, and `how` says why.
    """

    key: str
    title: str
    candidates: tuple[tuple[str, str], ...]
    seats: int
    winners: tuple[str, ...] = ()
    how: str = ""


async def _ties(office: Office, counts: Counts, vote: StoredVote, view: VoteState) -> list[OpenTie]:
    """Returns the ties about which officers can decide, also anew, until the result is final."""
    found = []
    for key, sealed in vote.sealed.items():
        if sealed.contest.rules.tie != "officers" or view.questions[key].status != "closed":
            continue
        known = await office.reader.election(key)
        if known is None or not known.has_result:
            continue
        title = "" if sealed.title == vote.paper.title else sealed.title
        with suppress(CountError):  # the page of the result says why there is none
            result = (await counts.result(known)).result
            names = candidate_names(known.present.contest)
            decided = [tie for tie in result.ties if tie.by == "officers"]
            if undecided := result.undecided:
                rows = tuple((id, names[id].full) for id in undecided.candidates)
                found.append(OpenTie(key, title, rows, undecided.seats))
            for tie in decided:
                rows, seats = tuple((id, names[id].full) for id in tie.candidates), len(tie.chosen)
                found.append(OpenTie(key, title, rows, seats, tie.chosen, how=tie.how or ""))
    return found


def _candidates(vote: StoredVote, view: VoteState) -> list[tuple[str, list[tuple[str, str]]]]:
    """Returns the title of each question, with a value for forms and the name of each candidate."""
    found = []
    for key, sealed in vote.sealed.items():
        if sealed.contest.method != "motion" and view.questions[key].status in NOT_CLOSED:
            contest = present(sealed, view.questions[key].candidates).contest
            names = candidate_names(contest)
            rows = [(f"{key} {each.id}", names[each.id].full) for each in contest.candidates]
            found.append((sealed.title, rows))
    return found


def _quorums(vote: StoredVote, eligible: int, voted: int) -> list[str]:
    """Returns how many ballots each question with a quorum needs, and whether they are there."""
    found = []
    for definition in vote.sealed.values():
        if rule := definition.contest.rules.quorum:
            needed = quorum_number(rule, eligible) or 0
            text = say_count(
                needed, "The rules ask for {n} ballot.", "The rules ask for {n} ballots."
            )
            if voted >= needed:
                text = f"{text} {say('This is reached.')}"
            found.append(answer(definition.title, text))
    return found


async def _away(office: Office, vote: StoredVote) -> list[str]:
    """Returns the communities whose copies of some question do not answer."""

    async def of_question(known: KnownElection) -> set[str]:
        nodes = known.record.members
        copies = await asyncio.gather(*(office.reader.copy(known.key, node) for node in nodes))
        here = {parse_node(n).data_centre for n, copy in zip(nodes, copies, strict=True) if copy}
        return {parse_node(node).data_centre for node in nodes} - here

    questions = filter(None, map(office.reader.known, vote.sealed))
    return sorted(set[str]().union(*await asyncio.gather(*map(of_question, questions))))


# ------------------------------------------------------------ the page


async def _show(
    office: Office, counts: Counts, officer: SignedInOfficer, vote: StoredVote, problem: str = ""
) -> Response[Any]:
    """Returns the page of a vote, with a problem if there is one."""
    if not vote.sealed:
        return await _draft(office, officer, vote, problem)
    try:
        return await _sealed(office, counts, officer, vote, problem)
    except OfficeError as error:
        has_ballots = any(member.voted_at for member in office.store.members(vote.key))
        return office.vote_page(
            "office_message.html",
            officer,
            vote,
            status=503,
            text=str(error),
            problem=problem,
            is_out=isinstance(error, NoOfficer),
            is_missing=isinstance(error, Missing) and not has_ballots,  # else they are lost
        )


@get(PATH, include_in_schema=False)
async def vote_page(
    office: NamedDependency[Office],
    counts: NamedDependency[Counts],
    officer: NamedDependency[SignedInOfficer],
    vote: NamedDependency[StoredVote],
    read: FromQuery[str] = "",
) -> Response[Any]:
    """The state of the vote, and the next step. `read`: the revision of the list just checked."""
    if read and (vote.sealed or revision_of(read) == vote.revision):
        return go(f"/office/{vote.key}")
    return await _show(office, counts, officer, vote, say(LOOK_AGAIN) if read else "")


@post(PATH, include_in_schema=False, status_code=200)
async def vote_form(
    request: Request[Any, Any, Any],
    office: NamedDependency[Office],
    counts: NamedDependency[Counts],
    officer: NamedDependency[SignedInOfficer],
    vote: NamedDependency[StoredVote],
) -> Response[Any]:
    """Carries out what a button says."""
    form = await form_data(request)
    vote, action = office.vote(vote.key), field(form, "action")  # as it is after the wait
    try:
        if action == "seal":
            await _seal(office, officer, vote, revision_of(field(form, "revision")))
        elif action == "delete" and not vote.sealed:
            office.store.delete(vote.key)
            return go("/office")
        elif action in ("confirm", "decline") and vote.sealed:
            async with office.elections(officer.token) as elections:
                await _answer(office, officer, elections, vote, form)
        else:
            async with office.elections(officer.token) as elections:
                actions = OfficerActions(elections, vote, office.can_read)
                await _act(actions, vote, action, form, office.store.officers())
    except OfficeError as error:
        return await _show(office, counts, officer, office.vote(vote.key), str(error))
    return go(f"/office/{vote.key}")


async def _answer(
    office: Office, officer: SignedInOfficer, elections: Elections, vote: StoredVote, form: Form
) -> None:
    """Agrees to what the page has shown of a request, or declines it. Raises OfficeError."""
    view, members = await office.changes(elections, vote).look()
    waiting = _waiting(office, officer, office.vote(vote.key), view, members)
    agrees = field(form, "action") == "confirm"
    found = as_shown(waiting, field(form, "id"), field(form, "shown"), agrees=agrees)
    if not found:
        raise OfficeError(say(LOOK_AGAIN))
    actions, seen = OfficerActions(elections, vote), field(form, "seen")
    if not agrees:
        await actions.decline([each.request for each in found], seen)
    elif found[0].problem:
        raise OfficeError(found[0].problem)
    else:
        await actions.confirm(found[0].request, seen)


async def _act(
    actions: OfficerActions, vote: StoredVote, action: str, form: Form, known: Sequence[Officer]
) -> None:
    """Sends the command of a button. `known` are all officers of the site. Raises OfficeError."""
    id, seen = field(form, "id"), field(form, "seen")
    if not vote.sealed:
        raise OfficeError(say("This vote is not sealed yet."))
    if action == "extend":
        zone = next(iter(vote.sealed.values())).time_zone or machine_zone()
        try:
            closes = time_ms(field(form, "closes"), zone, only_once=True)
        except BadTime as error:
            raise OfficeError(
                say("This time is not possible: {reason}.", reason=reason_text(error))
            ) from None
        if closes <= time.time() * 1000:
            raise OfficeError(say("This closing time is in the past."))
        await actions.act(ExtendElection, id, seen, closes=closes, reason=field(form, "reason"))
    elif action == "officers":
        present = (await actions.look()).any_officers
        # Who has got a new link is newer here. But guests are not known here, only their namesakes.
        newest = (*known, *present) if vote.guests else (*present, *known)
        by_name = {each.name: each for each in newest}
        chosen = sorted({*form.get("officer", ())} & {*by_name})
        officers = tuple(by_name[name] for name in chosen)
        await actions.act(ChangeOfficers, id, seen, officers=officers, reason=field(form, "reason"))
    elif community := field(form, "skip"):
        await actions.act(
            SkipCommunity, id, seen, community=community, reason=field(form, "reason")
        )
    elif action in ("withdraw", "correct"):
        await _change_candidate(actions, action, form)
    elif action == "tie":
        key, tied = field(form, "question"), tuple(form.get("tied", ()))
        decision = TieDecision(tied, tuple(form.get("winner", ())), field(form, "how"))
        await actions.act(
            DecideTie, id, seen, only=(key,), decision=decision, reason=field(form, "reason")
        )
    elif action in COMMANDS:
        view = await actions.look()
        if id not in view.request_ids and view.waits(COMMANDS[action]):
            raise OfficeError(say("An officer has asked for this already."))
        await actions.act(COMMANDS[action], id, seen, reason=field(form, "reason"))
    else:
        raise HTTPException(say("This is no button of this page."), status_code=400)


async def _change_candidate(actions: OfficerActions, action: str, form: Form) -> None:
    """Takes out a candidate, or corrects a name. Raises OfficeError."""
    key, _, candidate = field(form, "candidate").partition(" ")
    name = " ".join(field(form, "name").split())
    if not candidate:
        raise OfficeError(say("Choose a candidate."))
    if (action == "correct") != bool(name):
        text = "Write the correct name." if action == "correct" else "Take out the new name first."
        raise OfficeError(say(text))
    more: dict[str, Any] = {"name": name} if action == "correct" else {}
    await actions.act(
        CorrectName if action == "correct" else WithdrawCandidate,
        field(form, "id"),
        field(form, "seen"),
        only=(key,),
        candidate=candidate,
        reason=field(form, "reason"),
        **more,
    )


# ------------------------------------------------------------ the minutes


@get(f"{PATH}/minutes", include_in_schema=False)
async def minutes_file(
    office: NamedDependency[Office],
    counts: NamedDependency[Counts],
    vote: NamedDependency[StoredVote],
) -> Response[Any]:
    """Returns the result, rules and history of all questions as one HTML file."""
    answers = await asyncio.gather(*(_question(office, counts, key) for key in vote.sealed))
    if not answers:
        raise ServiceUnavailableException(AFTER_CLOSE)
    if (history := await vote_history(office.reader, vote.sealed)) is None:
        raise ServiceUnavailableException(NO_HISTORY)
    found = [each for each, _ in answers]
    voters = [say_count(n, "{n} member could vote.", "{n} members could vote.") for _, n in answers]
    eligible = voters[0]
    if len({*voters}) > 1:
        pairs = zip(question_titles(vote.sealed).values(), voters, strict=True)
        eligible = " ".join(answer(title, text) for title, text in pairs)
    proxies = sentences(office.store.members(vote.key))
    text = minutes(vote.paper.title, found, history, eligible=eligible, proxies=proxies)
    return download(text, f"{vote.key}.html", MediaType.HTML, NO_CACHE)


@get(f"{PATH}/export/{{number:int}}", include_in_schema=False)
async def export_file(
    office: NamedDependency[Office],
    counts: NamedDependency[Counts],
    exports: NamedDependency[Exports],
    vote: NamedDependency[StoredVote],
    number: FromPath[int],
) -> Response[Any]:
    """Returns a question for `ballot verify`, also of a vote by share, where others get none."""
    key = next(iter([*vote.sealed][number - 1 : number]), "") if number > 0 else ""
    if (known := await office.reader.election(key) if key else None) is None:
        raise NotFoundException(say("This vote has no such question."))
    result = await result_of(counts, known)
    # This process can have no key, so it asks the own site, too.
    everybody = OtherSites("", office.sites)
    signed = signed_counts(key, result, await everybody.ask(key, again=True))
    content = await exports.file(known, result, "export.zip", signed)
    return download(content, f"{key}.zip", "application/zip", NO_CACHE)


async def _question(office: Office, counts: Counts, key: str) -> tuple[MinutesQuestion, int]:
    """Returns the result of a question, and how many members could vote."""
    known = await office.reader.election(key)
    if known is None or not known.closed or known.figures.status == "voided":
        raise ServiceUnavailableException(NOT_CONNECTED if known is None else AFTER_CLOSE)
    counted = await result_of(counts, known)
    eligible = counted.eligible
    found = question(known.present, counted.result, result_status(known.figures.status), eligible)
    return found, eligible or 0


ROUTES = (vote_page, vote_form, minutes_file, export_file)
