"""The officers' page of the ballot paper, and its preview."""

from __future__ import annotations

from functools import cache
from typing import Any
from zoneinfo import available_timezones

import msgspec
from litestar import Request, Response, get, route
from litestar.di import NamedDependency
from litestar.exceptions import ClientException, PermissionDeniedException

from ballot.election.edition import with_edition
from ballot.election.messages import UNCHANGED, Paper
from ballot.election.projections import Figures
from ballot.election.validation import ABOUT_CHARS_MAX, WORDING_CHARS_MAX
from ballot.election.vote import Vote
from ballot.i18n.language import language, languages, later, say, use
from ballot.i18n.local_time import ANYWHERE_ON_EARTH, zone_label
from ballot.i18n.machine_zone import machine_zone
from ballot.i18n.numbers import whole_number
from ballot.office.database import OfficeError, StoredVote
from ballot.office.draft.election_file import QUESTIONS_MAX
from ballot.office.draft.form import (
    METHODS,
    TOO_MANY_QUESTIONS,
    BadDraft,
    DraftForm,
    QuestionForm,
    check_size,
    definitions,
    draft_of,
    motion_buttons,
    parts_of,
    with_motions,
    with_ordinary,
    with_question_moved,
)
from ballot.office.draft.merge import Merged, fingerprint, merged
from ballot.office.draft.rule_menus import OTHER, SIMPLE, UNANIMOUS, USUAL, menus_of
from ballot.office.draft.seal_warnings import STRAY_STATEMENT
from ballot.report.conditions import majority_text
from ballot.report.names import ANSWERS, NOBODY
from ballot.requests import VoterStatus
from ballot.web.base.access import VOTE_PATH, CheckedOfficer
from ballot.web.base.cluster_reader import KnownElection
from ballot.web.base.forms import FIELDS_MAX, NO_NUMBER, Texts, as_struct, form_data, post_form
from ballot.web.base.guard import UPLOAD_BYTES_MAX
from ballot.web.base.responses import go
from ballot.web.office.context import Office, Visit
from ballot.web.office.home import NOT_FOR_GUESTS, new_key, steps
from ballot.web.office.unsaved import DELETED, NEW_VOTE_PATH, SEALED, gone_page
from ballot.web.voting import voter_texts as texts
from ballot.web.voting.ballot_page import BallotPage, WriterClient
from otp.replication.messages import Record

NOWHERE = Record(0, "", (), "pending", None, 0, "")
"""The record of a question that no node has yet."""
STATEMENT_FIELDS_MAX = 2_000
"""With more candidates in all questions, the form offers no empty fields for statements."""
OWNER_MENUS_MAX = 20
"""So many stray statements of a question have a menu at a time, since each lists the candidates."""
DRAFT_FIELDS_MAX = FIELDS_MAX + 2 * STATEMENT_FIELDS_MAX + QUESTIONS_MAX * OWNER_MENUS_MAX
"""If all names change, each candidate has an empty field and a stray statement."""
CHANGED_MEANWHILE = later(
    "Someone else has changed this ballot paper, so nothing was saved. The form now has their "
    "changes as well as yours. Check it and save it again."
)


class SentDraft(msgspec.Struct, frozen=True):
    """The submitted draft form, with the pressed button and the `texts`: see `draft_of`."""

    action: str = ""
    revision: int = NO_NUMBER
    shown: str = ""
    """The `fingerprint` of the paper that was saved when the page was made."""
    shown_titles: str = ""
    """The titles of its questions, separated by tabs."""
    texts: Texts = {}


@cache
def _zones() -> list[str]:
    """The time zones that this site knows, such as Europe/Berlin."""
    return sorted({*available_timezones(), ANYWHERE_ON_EARTH}, key=zone_label)


def _majorities() -> dict[str, str]:
    """Returns the entries of the menu for the majority, by their values."""
    words = {SIMPLE: say("more yes than no"), UNANIMOUS: say("unanimous: nobody votes no")}
    usual = {part: words.get(part) or majority_text(f"{part} of votes") for part in USUAL}
    return {**usual, OTHER: say("a different majority")}


def _moves(draft: DraftForm) -> dict[str, tuple[int, int]]:
    """Returns the old and the new position of a question, for each button that moves one."""
    moves = {}
    for number in range(1, len(draft.questions)):
        moves[f"down{number}"] = (number, number + 1)
        moves[f"up{number + 1}"] = (number + 1, number)
    return moves


def _page(
    visit: Visit,
    draft: DraftForm,
    problem: str = "",
    unfolded: str = "",
    others: Merged | None = None,
) -> Response[Any]:
    """Returns the form. `unfolded` is the number of a question whose statements are wanted."""
    office, is_full = visit.office, len(draft.questions) >= QUESTIONS_MAX
    return visit.page(
        "office_draft_form.html",
        title=draft.title or visit.vote.key,
        steps=steps(0),
        draft=draft,
        shown=" ".join(fingerprint(visit.vote.paper)),
        shown_titles="\t".join(" ".join(q.title.split()) for q in visit.vote.paper.questions),
        others=others,
        parts_of=parts_of,
        methods={value: say(text) for value, text in METHODS.items()},
        majorities=_majorities(),
        menus_of=menus_of,
        nobody=NOBODY,
        wording_max=WORDING_CHARS_MAX,
        statement_max=ABOUT_CHARS_MAX,
        offers_statements=sum(len(q.names) for q in draft.questions) <= STATEMENT_FIELDS_MAX,
        stray_statement=STRAY_STATEMENT,
        menus_max=OWNER_MENUS_MAX,
        unfolded=unfolded,
        answers=[(answer.lower(), say(answer)) for answer in ANSWERS],
        motions=motion_buttons(draft),
        no_more=say(TOO_MANY_QUESTIONS, n=QUESTIONS_MAX) if is_full else "",
        zones=_zones(),
        zone_label=zone_label,
        site_zone=zone_label(machine_zone()),
        site_language=office.language,
        one_computer=say(texts.ONE_COMPUTER) if office.has_all_keys else "",
        problem=problem,
    )


@get(f"{VOTE_PATH}/paper", include_in_schema=False)
async def draft_page(
    request: Request[Any, Any, Any], visit: NamedDependency[Visit]
) -> Response[Any]:
    """The form of the ballot paper."""
    if visit.vote.sealed:
        return visit.go()
    return _page(visit, visit.vote.paper, unfolded=request.query_params.get("statements", ""))


@post_form(f"{VOTE_PATH}/paper", SentDraft, UPLOAD_BYTES_MAX, fields_max=DRAFT_FIELDS_MAX)
async def draft_form(
    request: Request[Any, Any, Any],
    visit: NamedDependency[Visit],
    form: NamedDependency[SentDraft],
) -> Response[Any]:
    """Saves the ballot paper, also an incomplete one, and adds, moves or removes questions."""
    vote, action = visit.store.vote(visit.vote.key), form.action  # after the wait for the form
    if vote is None or vote.sealed:
        return await gone_page(request, say(SEALED if vote else DELETED)) or visit.go()

    visit.vote = vote
    sent, saved = draft_of(form.texts), fingerprint(vote.paper)
    if "title" not in form.texts and action.startswith(("motion", "ordinary")):
        # The page before the seal has these buttons, but no other field.
        if form.revision != vote.revision:
            return visit.go(f"?read={form.revision}")
        sent = vote.paper
    draft, path = _after_button(sent, action)

    is_changed = fingerprint(draft) != saved
    if is_changed and form.revision != vote.revision and form.shown.split() != saved:
        others = merged(form.shown.split(), draft, vote.paper, form.shown_titles.split("\t"))
        return _page(visit, others.draft, say(CHANGED_MEANWHILE), others=others)

    author = visit.officer.name
    # An officer who has only looked can still seal. The author of the list cannot anyway, and
    # takes over the paper by saving it, so that its first author can.
    takes_over = action == "save" and author in (vote.paper_by, vote.members_by)
    try:
        check_size(draft)
        if is_changed or takes_over:
            visit.vote = visit.store.edit(
                vote.key, vote.revision, paper=draft, contact=draft.contact, paper_by=author
            )
        if action == "add" and len(sent.questions) >= QUESTIONS_MAX:
            raise BadDraft(say(TOO_MANY_QUESTIONS, n=QUESTIONS_MAX))
        if action not in ("save", "preview"):  # so the back button finds the page, not the form
            return visit.go(path)
        definitions(draft, vote.key)
    except (BadDraft, OfficeError) as error:
        return _page(visit, draft, str(error))
    if action == "preview":
        return visit.go("/preview")
    return visit.go("" if visit.store.members(vote.key) else "/members")


def _after_button(draft: DraftForm, action: str) -> tuple[DraftForm, str]:
    """Returns the paper after a button that edits it, and the page and place that show this."""
    if action == "add" and len(draft.questions) < QUESTIONS_MAX:
        draft = msgspec.structs.replace(draft, questions=(*draft.questions, QuestionForm()))
        return draft, f"/paper#question{len(draft.questions)}"
    if action.startswith("remove"):
        left = [q for n, q in enumerate(draft.questions, start=1) if action != f"remove{n}"]
        # Without a place, browsers keep the one of the page before.
        return msgspec.structs.replace(draft, questions=tuple(left)), "/paper#main"
    if move := _moves(draft).get(action):
        number, target = move
        return with_question_moved(draft, number, to=target), f"/paper#question{target}"
    button, _, name = action.partition(":")
    if wanted := whole_number(button.partition("ordinary")[2], 4):
        return with_ordinary(draft, wanted, name), ""
    if wanted := whole_number(action.partition("statements")[2], 4):
        return draft, f"/paper?statements={wanted}#statements{wanted}"
    for number in motion_buttons(draft):
        if action == f"motion{number}":
            return with_motions(draft, number), f"/paper#question{number}"
    return draft, "/paper"


@post_form(NEW_VOTE_PATH, SentDraft, UPLOAD_BYTES_MAX, fields_max=DRAFT_FIELDS_MAX)
async def new_vote_form(
    office: NamedDependency[Office], officer: CheckedOfficer, form: NamedDependency[SentDraft]
) -> Response[Any]:
    """Saves the form of a vote that was deleted or sealed in the meantime as a new vote."""
    draft = draft_of(form.texts)
    if not draft.questions:
        return go("/office")
    if officer.only is not None:
        raise PermissionDeniedException(say(NOT_FOR_GUESTS))

    key = new_key(office, draft.title)
    vote = StoredVote(key=key, paper=draft, contact=draft.contact, paper_by=officer.name)
    try:
        check_size(draft)
    except BadDraft as error:
        raise ClientException(str(error)) from None
    office.store.save(vote)
    return go(f"/office/{key}/paper")


class _Preview(BallotPage):
    """The ballot page without its last step, and without writers."""

    is_preview, has_all_keys = True, False

    async def _voters(self) -> list[VoterStatus]:
        return [VoterStatus("open", b"", 0) for _ in self.questions]

    def _secrecy(self, vote: Vote) -> str:
        found = super()._secrecy(vote)
        return texts.ONE_COMPUTER if found == texts.SECRET and self.has_all_keys else found


@route(
    f"{VOTE_PATH}/preview", http_method=["GET", "POST"], include_in_schema=False, status_code=200
)
async def preview_page(
    request: Request[Any, Any, Any],
    visit: NamedDependency[Visit],
    writer_client: NamedDependency[WriterClient],
) -> Response[Any]:
    """The ballot as members will see it, and its second step, "Is this your ballot?"."""
    vote = visit.vote
    form = await form_data(request) if request.method == "POST" else {}
    try:
        found = vote.sealed or {
            key: with_edition(each) for key, each in definitions(vote.paper, vote.key).items()
        }
    except BadDraft as error:
        return _page(visit, vote.paper, str(error))
    wanted = request.query_params.get("lang", "")
    use(languages().get(wanted) or language(vote.paper.language))
    paper = Paper(vote.key, tuple(found), 0, b"", vote.paper.title)
    questions = [
        KnownElection(
            key,
            NOWHERE,
            msgspec.structs.replace(definition, paper=paper, secrecy=vote.secrecy),
            Figures(
                "open",
                closes=definition.closes or 0,
                candidates=vote.candidates.get(key, UNCHANGED),
            ),
        )
        for key, definition in found.items()
    ]
    preview = _Preview(vote.key, questions, writer_client, form)
    preview.has_all_keys = visit.office.has_all_keys
    return await preview.answer("check" if as_struct(SentDraft, form).action == "check" else "")


ROUTES = (draft_page, draft_form, new_vote_form, preview_page)
