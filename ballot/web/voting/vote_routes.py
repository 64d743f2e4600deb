"""The routes of the ballot page, and the pages that members need beside it."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from litestar import Request, Response, get, route
from litestar.di import NamedDependency
from litestar.exceptions import NotFoundException, ServiceUnavailableException
from litestar.params import FromPath, FromQuery

from ballot.election.codes import normal_code
from ballot.election.messages import Step
from ballot.election.opening import STEPS
from ballot.i18n.language import Spoken, later, say
from ballot.installation import current_installation
from ballot.office.communities import CANNOT_CHECK
from ballot.office.mail.link_again import ANY_VOTE, LinkRequests
from ballot.report.html import Site
from ballot.report.opening_status import lost_key_notice, missing_key_notice
from ballot.report.stages import STAGES
from ballot.web.base.cluster_reader import ClusterReader, Contested, KnownElection
from ballot.web.base.forms import Form, form_data
from ballot.web.base.fresh import fresh_read, may_lack_votes
from ballot.web.base.responses import NO_CACHE, NOT_CONNECTED, html, message_page
from ballot.web.base.restores import restore_notice
from ballot.web.results.counts import Counts
from ballot.web.secret.key_file import KeyFileError
from ballot.web.secret.opener import is_one_computer
from ballot.web.voting import TEMPLATES
from ballot.web.voting import voter_texts as texts
from ballot.web.voting.ballot_form import first
from ballot.web.voting.ballot_page import BallotPage, VoterAnswer, WriterClient, ask_voter
from ballot.web.voting.ballot_states import STATES
from ballot.web.voting.cast_cookie import COOKIE
from ballot.web.voting.secret_page import SecretBallotPage, voter_key


async def find_vote(
    reader: ClusterReader,
    writer_client: WriterClient,
    key: str,
    form: Form,
    is_counted: Callable[[KnownElection], bool] = lambda known: True,
) -> BallotPage | str:
    """Returns the questions of a paper, or why nobody can vote on them now."""
    paper = reader.paper(key)
    keys = paper.questions if paper is not None else (key,)
    found = [*filter(None, map(reader.election, keys))]
    unread = len(found) < len(keys) and any(map(reader.unread, keys))
    is_unsure = len(found) < len(keys) and may_lack_votes()
    if unread or is_unsure or reader.may_be_contested(key) or not (found or reader.connected):
        raise ServiceUnavailableException(NOT_CONNECTED)  # browsers send the ballot again
    if not found:
        raise NotFoundException(say(texts.NO_SUCH_VOTE))
    if any(not known.sealed.has_codes for known in found):
        return say(texts.NO_PAGE)
    if len(found) < len(keys):
        return say(STAGES["absent"].untimed)
    if any(known.sealed.secrecy == "secret" for known in found):
        page = await _secret_vote(key, found, writer_client, form, is_counted)
    else:
        page = BallotPage(key, found, writer_client, form, is_counted)
    if isinstance(page, BallotPage) and first(form, "action") != "cast":  # ballots do not wait
        asked = [each.known.key for each in page.questions if each.stage.is_open]
        page.restored = await restore_notice(reader, asked)
    return page


async def _secret_vote(
    key: str,
    questions: list[KnownElection],
    writer_client: WriterClient,
    form: Form,
    is_counted: Callable[[KnownElection], bool],
) -> BallotPage | str:
    """Returns a vote with the keys of its envelopes, or why this site takes no ballots."""
    found = await asyncio.gather(*(_keys(writer_client, known) for known in questions))
    if problem := next((each for each in found if isinstance(each, str)), ""):
        return problem
    keys = [each for each in found if not isinstance(each, str)]
    return SecretBallotPage(key, questions, writer_client, form, keys, is_counted)


async def _keys(writer_client: WriterClient, known: KnownElection) -> dict[Step, bytes] | str:
    """Returns the keys for which a browser may seal a ballot, or why there are none."""
    if known.stats.status in ("open", "opening") and _has_lost_key(writer_client, known):
        return lost_key_notice()
    if known.stats.status not in ("sealed", "open"):
        return dict.fromkeys(STEPS, b"")  # the page only shows the number of a ballot
    asked = known.sealed
    keys, missing = await writer_client.envelope_keys(known)
    if known.sealed is not asked:  # the own copy has just answered for the first time
        raise ServiceUnavailableException(NOT_CONNECTED)
    installation = current_installation()
    if missing and known.broken is None:
        if installation.alone:
            return missing_key_notice(missing)
        text = later("Voting has not opened yet. We are waiting for the key from community {name}.")
        return say(text, name=missing)
    if keys and _has_lost_key(writer_client, known):
        return lost_key_notice()
    problem = _refusal(writer_client, known)
    if not (problem or keys):
        unsigned = later("The communities have not signed the keys for this vote.")
        problem = say(CANNOT_CHECK if installation.alone else unsigned)
    return f"{problem} {say(texts.NO_BALLOTS_HERE)}" if problem else keys


def _has_lost_key(writer_client: WriterClient, known: KnownElection) -> bool:
    return writer_client.opener is not None and writer_client.opener.has_lost_key(known)


def _refusal(writer_client: WriterClient, known: KnownElection) -> str:
    """Returns why this site cannot vouch for the keys of a question, or nothing."""
    if writer_client.opener is not None:
        with suppress(KeyFileError):  # the log of the site says why
            return writer_client.opener.refusal(known)
    return say(CANNOT_CHECK)


@route(
    "/vote/{facility:str}/{id:str}",
    http_method=["GET", "POST"],
    include_in_schema=False,
    status_code=200,
    calls_fresh_read=True,
)
async def ballot_page(
    request: Request[Any, Any, Any],
    reader: NamedDependency[ClusterReader],
    writer_client: NamedDependency[WriterClient],
    links: NamedDependency[LinkRequests],
    counts: NamedDependency[Counts],
    facility: FromPath[str],
    id: FromPath[str],
) -> Response[str]:
    """The empty ballot, the same for everybody who opens a link; after a button, the next step."""
    form = await form_data(request, "ballot") if request.method == "POST" else {}
    key, action = f"{facility}/{id}", "".join(form.get("action", ()))
    try:
        answers = await _read_for(action, reader, writer_client, key, form)
        vote = await find_vote(reader, writer_client, key, form, counts.is_counted)
        if isinstance(vote, str):
            return _message(reader, vote)
        vote.can_send_link = links.are_possible(vote.key)
        vote.answers, vote.cookie = answers, request.cookies.get(COOKIE, "")
        if action == "link":
            return _send_link(reader, links, vote.key if vote.can_get_link else None, form)
        return await vote.answer(action)
    except ServiceUnavailableException as error:
        if action != "cast":
            raise
        # An earlier attempt can have reached the writers.
        text = f"{say(error.detail)} {say(STATES['unknown'].while_open)}"
        page = message_page(Site(reader.community), say(STATES["unknown"].heading), text)
        return html(page, error.status_code, NO_CACHE)


@route("/link", http_method=["GET", "POST"], include_in_schema=False, status_code=200)
async def lost_link_page(
    request: Request[Any, Any, Any],
    reader: NamedDependency[ClusterReader],
    links: NamedDependency[LinkRequests],
) -> Response[str]:
    """ "I have lost my link", for members who come from the front page. It names no vote."""
    if request.method == "POST":
        return _send_link(reader, links, ANY_VOTE, await form_data(request))
    site, can_send = Site(reader.community), links.are_possible(ANY_VOTE)
    return html(TEMPLATES.fill("lost_link.html", site=site, t=Spoken(texts), can_send=can_send))


def _send_link(
    reader: ClusterReader, links: LinkRequests, key: str | None, form: Form
) -> Response[str]:
    """Takes a request for the link to a vote. `key` is None if no link is of use any more."""
    if key is None or not links.are_possible(key):
        text = say(texts.CANNOT_SEND)
    else:
        links.add(key, first(form, "email"))
        asked = texts.ANY_LINK_ASKED if key == ANY_VOTE else texts.LINK_ASKED
        text = f"{say(asked)} {say(texts.NOTHING_ARRIVES)}"
    return html(message_page(Site(reader.community), say(texts.NO_LINK), text), headers=NO_CACHE)


async def _read_for(
    action: str, reader: ClusterReader, writer_client: WriterClient, key: str, form: Form
) -> dict[tuple[str, str], VoterAnswer]:
    """Does the fresh read that a button needs. Returns the answers that it has asked for meanwhile.

    A ballot for an open vote needs none, since the writer refuses it if the vote has closed. If the
    own copy shows another status, the vote may just have opened.
    """
    questions = _open_questions(reader, key) if action in ("cast", "check", "status") else []
    if questions and action == "cast":
        return {}

    code = None
    if questions:
        is_secret = any(known.sealed.secrecy == "secret" for known in questions)
        code = voter_key(form) if is_secret else normal_code(first(form, "code"))
    if code is None:
        await fresh_read()
        return {}

    asked = [(known.key, code) for known in questions]
    queries = asyncio.gather(*(ask_voter(writer_client, *each) for each in asked))
    answers, _ = await asyncio.gather(queries, fresh_read())
    return dict(zip(asked, answers, strict=True))


def _open_questions(reader: ClusterReader, key: str) -> list[KnownElection]:
    """Returns the questions of a vote if the own copy shows all of them as open, or else none.

    Their writers get the voter's code, so an election that merely claims the key is not among them.
    """
    try:
        paper = reader.paper(key)
    except Contested:
        return []

    keys = paper.questions if paper is not None else (key,)
    found = [*filter(None, map(reader.election, keys))]
    if len(found) < len(keys) or reader.may_be_contested(key):
        return []
    if all(known.sealed.has_codes and known.stats.status == "open" for known in found):
        return found
    return []


@get("/vote/{facility:str}/{id:str}/look", include_in_schema=False)
async def look_page(
    reader: NamedDependency[ClusterReader],
    writer_client: NamedDependency[WriterClient],
    facility: FromPath[str],
    id: FromPath[str],
) -> Response[str]:
    """Shows members what is in their envelope. The browser seals the ballot again to find out.

    At the site that has shown the ballot, this proves nothing. So a single server has no such page.
    """
    if reader.installation.alone:
        raise NotFoundException
    vote = await find_vote(reader, writer_client, f"{facility}/{id}", {})
    if isinstance(vote, SecretBallotPage) and vote.has_one_holder:
        raise NotFoundException
    if isinstance(vote, SecretBallotPage):
        return vote.look()
    return _message(reader, vote if isinstance(vote, str) else say(texts.NO_ENVELOPE))


@get("/secrecy", include_in_schema=False)
async def secrecy_page(
    writer_client: NamedDependency[WriterClient], alone: FromQuery[str] = ""
) -> Response[str]:
    """Says how ballots stay secret: what is prevented, what is only noticed, and by whom.

    `alone`: for a vote that this site has sealed as a single server, which may have grown since.
    """
    site = Site(writer_client.community)
    warning = say(texts.ONE_COMPUTER) if is_one_computer(writer_client.opener) else ""
    is_alone = bool(alone) or site.installation.alone
    return html(TEMPLATES.fill("secrecy.html", site=site, warning=warning, alone=is_alone))


ROUTES = (ballot_page, lost_link_page, look_page, secrecy_page)


def _message(reader: ClusterReader, text: str) -> Response[str]:
    return html(message_page(Site(reader.community), say("Vote"), text))
