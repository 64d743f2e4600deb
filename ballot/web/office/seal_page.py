"""The page on which officers review a draft and its warnings before sealing it."""

from __future__ import annotations

import asyncio
from typing import Any

from litestar import Response

from ballot.client import Elections
from ballot.cluster.versions import EDITION, PAPER_TOTALS, SMALL_BOX
from ballot.election.edition import with_edition
from ballot.election.messages import Definition, ElectionClosed, Holder
from ballot.election.validation import SECRET_BALLOTS_MIN
from ballot.election.vote import Vote
from ballot.i18n.language import say, say_count
from ballot.i18n.numbers import when
from ballot.office.clock import now_ms
from ballot.office.database import StoredVote
from ballot.office.draft.form import (
    BadDraft,
    definitions,
    introduction_of,
    is_link,
    motion_buttons,
    wording_of,
)
from ballot.office.draft.seal_warnings import (
    Namesake,
    about_texts,
    doubts,
    namesake_sentence,
    same_title,
)
from ballot.office.members.duplicates import listed_twice, without_emails
from ballot.office.members.owners import counted_twice
from ballot.office.members.proxies import by_proxy
from ballot.office.members.share_column import total
from ballot.office.sealing import can_read, can_use_totals, check_draft, create, freeze, may_seal
from ballot.report.conditions import conditions
from ballot.report.names import with_usual_answers
from ballot.report.sentences import method_sentences
from ballot.web.office.context import Office, Visit
from ballot.web.office.home import steps
from ballot.web.voting import voter_texts as texts


async def seal_page(visit: Visit, problem: str = "") -> Response[Any]:
    """Returns the page on which an officer checks a draft, and seals it."""
    office, vote = visit.office, visit.vote
    members, officers = office.store.members(vote.key), office.store.officers()
    plain = say_count(len(members), "{n} member", "{n} members")
    found, missing, warnings = list[Definition](), "", list[str]()
    try:
        found = [*map(with_edition, definitions(vote.paper, vote.key).values())]
    except BadDraft as error:
        missing = str(error)
    if found:
        warnings = doubts(found, len(members), now_ms(), sum(each.share for each in members))
        warnings += about_texts(vote.paper, found)
        warnings.append(counted_twice(found, members))
        warnings.append(namesake_sentence(await _namesakes(visit)))
    whole = Vote(found)
    return visit.page(
        "office_draft.html",
        steps=steps(0 if missing else 1 if not members else 2),
        introduction=introduction_of(found[0]) if found else "",
        questions=[
            (
                each.title,
                wording_of(each, is_first=each is found[0]),
                [c.name for c in with_usual_answers(each).contest.candidates],
                "\n".join(
                    f"{c.name}: {c.about}" for c in each.contest.candidates if is_link(c.about)
                ),
                [c for c in each.contest.candidates if c.about and not is_link(c.about)],
                conditions(each, len(members) or None),
                method_sentences(each),
            )
            for each in found
        ],
        warnings=[text for text in warnings if text],
        motions=motion_buttons(vote.paper),
        opens=when(whole.opens, whole.time_zone),
        closes=when(whole.closes, whole.time_zone),
        missing=missing,
        members="" if not members else total(members) if vote.paper.shares else plain,
        twice=listed_twice(members),
        no_emails=without_emails(members),
        proxies=by_proxy(members),
        officers=[each.name for each in officers],
        sealers=[each.name for each in officers if may_seal(vote, each.name, officers)],
        secret=vote.secrecy == "secret",
        is_too_small=vote.secrecy == "secret" and len(members) < SECRET_BALLOTS_MIN,
        one_computer=say(texts.ONE_COMPUTER) if office.has_all_keys else "",
        problem=problem,
    )


async def _namesakes(visit: Visit) -> list[Namesake]:
    """Returns the other votes of this community with the same title. Void ones are repeated."""
    office, vote = visit.office, visit.vote
    title, community = vote.paper.title, vote.key.partition("/")[0]
    found = [
        Namesake()
        for each in office.store.votes()
        if not each.sealed and each.key != vote.key and visit.officer.sees(each)
        if same_title(title, each.paper.title)
    ]
    for known in office.reader.elections():
        sealed, stats, paper = known.sealed, known.stats, known.sealed.paper
        is_first = not paper or paper.questions[0] == known.key
        is_here = known.key.partition("/")[0] == community and stats.status != "voided"
        if not (is_first and is_here and same_title(title, Vote([sealed]).title)):
            continue
        changes = await office.reader.history(known.key) if known.closed else []
        closed = [change.at for change in changes if change.kind == ElectionClosed.kind]
        at = closed[-1] if closed else stats.closes
        found.append(Namesake(True, known.closed, at, sealed.time_zone or ""))
    return found


async def seal(visit: Visit, revision: int) -> None:
    """Seals a vote, or continues after an interruption. Raises OfficeError."""
    office, officer, vote = visit.office, visit.officer, visit.vote
    async with office.elections(office.token) as cluster, office.elections(officer.token) as own:
        if not vote.sealed:
            opening, rules = await _ask_communities(office, cluster, vote)
            vote = freeze(office.store, vote.key, revision, officer.name, opening, **rules)

        round_trip = office.reader.round_trips.longest(office.reader.nodes)
        await create(office.store, vote, cluster, own, round_trip)


async def _ask_communities(
    office: Office, cluster: Elections, vote: StoredVote
) -> tuple[tuple[Holder, ...], dict[str, bool]]:
    """Returns the holders of a draft, and which of the optional rules of `freeze` it gets.

    Raises OfficeError.
    """
    is_secret = vote.secrecy == "secret"

    async def holders() -> tuple[Holder, ...]:
        return await office.holders() if is_secret else ()

    async def gets(rule: str, *, is_wanted: bool) -> bool:
        return is_wanted and await can_read(cluster, rule)

    checked = asyncio.create_task(check_draft(cluster, vote))
    opening = asyncio.create_task(holders())
    small_box = asyncio.create_task(gets(SMALL_BOX, is_wanted=is_secret))
    totals = asyncio.create_task(gets(PAPER_TOTALS, is_wanted=can_use_totals(vote)))
    edition = asyncio.create_task(can_read(cluster, EDITION))
    rules = {"small_box": small_box, "paper_totals": totals, "edition": edition}
    await asyncio.gather(checked, opening, *rules.values(), return_exceptions=True)

    checked.result()  # an old version explains more than a missing key
    return opening.result(), {name: task.result() for name, task in rules.items()}
