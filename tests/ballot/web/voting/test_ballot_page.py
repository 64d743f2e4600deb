"""What the ballot page answers, without a cluster. `tests/system/sites/test_voting.py` has one."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import SimpleNamespace
from typing import TYPE_CHECKING, get_args
from urllib.parse import parse_qs, urlencode

import msgspec
import pytest

from ballot.client import CommandTimeout
from ballot.election.codes import new_code
from ballot.election.messages import (
    Candidate,
    CandidateChanges,
    CastBallot,
    Choice,
    NewName,
    Paper,
    Recorded,
    RefusalReason,
    Refused,
)
from ballot.election.projections import Figures
from ballot.election.state import Status
from ballot.office.draft.election_file import QUESTIONS_MAX
from ballot.report.stages import STAGES
from ballot.requests import VoterStatus
from ballot.web.base.cluster_reader import ClusterReader, KnownElection
from ballot.web.base.forms import Form
from ballot.web.base.guard import BODY_BYTES_MAX
from ballot.web.voting import voter_texts as texts
from ballot.web.voting.ballot_form import fields
from ballot.web.voting.ballot_states import STATES
from otp.replication.messages import Record
from tests.ballot.samples import definition
from tests.support.browser import DESKTOP, PHONE, check_page, expect
from tests.system.visitors.tabs import skip_pause

if TYPE_CHECKING:
    from playwright.sync_api import Browser, Page, Route

pytest.importorskip("litestar")

from litestar.exceptions import ServiceUnavailableException

from ballot.web.base.forms import FIELDS_MAX
from ballot.web.voting.ballot_page import BallotPage
from ballot.web.voting.vote_routes import find_vote

KEYS = ("lake/board-1", "lake/board-2")
CODE, OTHER_CODE = new_code(bytes(10)), new_code(bytes([255] * 10))
RECORD = Record(1, "CA-A-1", ("CA-A-1",), "active", None, 1, "x")
PAPER = Paper("lake/board", KEYS, 1, b"", "Two questions")


class Writers:
    """Answers as the writers of two questions, each of which has its own status."""

    def __init__(self, *statuses: Status, silent: bool = False) -> None:
        self.statuses, self.silent = dict(zip(KEYS, statuses, strict=True)), silent
        self.cast: list[str] = []
        self.refusal: Refused | None = None

    async def voter(self, key: str, code: str, *, timeout: float) -> VoterStatus:
        if self.silent:
            raise CommandTimeout(key=key, seconds=timeout, last="silent")
        return VoterStatus(self.statuses[key], bytes(16) if key in self.cast else b"", 0)

    async def command(self, command: CastBallot, *, timeout: float) -> Recorded | Refused:
        if self.silent and self.statuses[command.key] == "open":
            raise CommandTimeout(key=command.key, seconds=timeout, last="silent")
        if self.refusal is not None:
            return self.refusal
        if self.statuses[command.key] != "open":
            return Refused("not_open", f"{command.key}: the election has closed")
        self.cast.append(command.key)
        return Recorded(1, 0, 1, command.command_id)


def known(key: str, method: str = "motion", status: Status = "open") -> KnownElection:
    what = msgspec.structs.replace(definition(method, roll="codes"), title=key, paper=PAPER)
    return KnownElection(key, RECORD, what, Figures(status), read_at=time.monotonic() + 1e6)


def vote(
    writers: Writers, form: Form, method: str = "motion", status: Status = "open"
) -> BallotPage:
    """Returns the vote of a site that knows this status."""
    writer_client = SimpleNamespace(elections=lambda: writers, community="MI", pages=lambda key: {})
    return BallotPage(PAPER.key, [known(key, method, status) for key in KEYS], writer_client, form)  # type: ignore[arg-type]


IDS = {
    f"{name}{n}": [value] for n in (1, 2) for name, value in (("id", "ab" * 16), ("replaces", ""))
}
FORM = {"code": [CODE], "q1": ["yes"], "q2": ["no"], **IDS}


@pytest.mark.long
@pytest.mark.parametrize("status", ["sealed", "closed", "voided"])
def test_members_vote_on_the_questions_that_are_open(status: Status) -> None:
    """One question may close before another, or be void."""
    writers = Writers("open", status)
    assert texts.IS_THIS_IT in asyncio.run(vote(writers, FORM).answer("check")).content
    assert (
        STATES["no ballot"].while_open in asyncio.run(vote(writers, FORM).answer("status")).content
    )
    page = asyncio.run(vote(writers, FORM).answer("cast")).content
    assert writers.cast == [KEYS[0]]
    assert f">{KEYS[0]}</strong> {texts.IN_THE_BOX}" in page
    assert f'<h1 tabindex="-1">{texts.IN_THE_BOX}' not in page
    assert (
        texts.IS_THIS_IT
        not in asyncio.run(vote(Writers(status, status), FORM).answer("check")).content
    )


def test_a_void_first_question_does_not_hide_the_ballot_of_the_second() -> None:
    writers = Writers("voided", "closed")
    writers.cast.append(KEYS[1])
    page = asyncio.run(vote(writers, {"code": [CODE]}).answer("status")).content
    assert STATES["counts"].after_close in page


def test_the_page_names_the_least_secret_of_its_questions() -> None:
    site = vote(Writers("open", "open"), {})
    first, second = (each.known for each in site.questions)
    first.definition = msgspec.structs.replace(first.sealed, secrecy="secret")
    assert texts.NOT_SECRET in site.choose().content
    second.definition = msgspec.structs.replace(second.sealed, roll="shares")
    page = site.choose().content
    assert texts.BY_SHARE in page and texts.NOT_SECRET in page
    assert texts.IS_IT_SECRET not in page  # that page describes envelopes


def test_a_question_without_a_choice_leaves_the_others_as_they_are() -> None:
    form = {name: value for name, value in FORM.items() if name != "q2"}
    page = asyncio.run(vote(Writers("open", "open"), form).answer("check")).content
    assert page.count(texts.BLANK_HERE) == 1 and texts.BLANK not in page


@pytest.mark.parametrize(
    ("method", "marks"), [("plurality", {"q1": ["c"]}), ("irv", {"q1.c": ["2"]})]
)
def test_who_has_chosen_a_candidate_that_withdraws_looks_again(
    method: str, marks: dict[str, list[str]]
) -> None:
    """The page is from before that."""
    writers = Writers("open", "open")
    site = vote(writers, {**FORM, "q1": [], "q2": [], **marks}, method)
    stats = Figures("open", candidates=CandidateChanges(("c",), (NewName("a", "Ada"),)))
    site.questions[0].known.stats = stats
    page = asyncio.run(site.answer("check")).content
    assert texts.WITHDRAWN in page and "c has withdrawn, and gets no votes." in page
    assert 'data-key="1.c"' not in page and "Ada" in page
    writers.silent = True  # then the page asks once more, with the same ballot
    again = asyncio.run(site.answer("cast")).content
    assert (
        STATES["unknown"].heading in again
        and '<span lang="" dir="auto" translate="no">c</span>' in again
    )
    writers.silent = False  # a ballot from before that is in the box, and a new one is refused
    assert f">{texts.IN_THE_BOX}</h1>" in asyncio.run(site.answer("cast")).content
    writers.refusal = Refused("unknown_candidate", "a candidate has withdrawn")
    assert texts.WITHDRAWN in asyncio.run(site.answer("cast")).content


def test_a_refusal_is_shown_if_the_writer_is_lost_right_after_it() -> None:
    writers = Writers("closed", "closed", silent=True)
    page = asyncio.run(vote(writers, FORM).answer("cast")).content
    assert texts.REFUSED["not_open"] in page


@pytest.mark.parametrize("reason", get_args(RefusalReason))
def test_a_refusal_is_in_the_words_of_a_voter(reason: RefusalReason) -> None:
    """The text of the rules is for programs, and names keys."""
    writers = Writers("open", "open")
    writers.refusal = Refused(reason, "lake/board-1: text of the rules")
    page = asyncio.run(vote(writers, FORM).answer("cast")).content
    assert "text of the rules" not in page
    assert texts.REFUSED.get(reason, texts.NOT_TAKEN) in page


@pytest.mark.parametrize("read", [(), (0,), (1,)])
def test_a_site_that_has_just_started_does_not_deny_a_vote(read: tuple[int, ...]) -> None:
    """Browsers send a ballot again after a 503, but not after "There is no such vote"."""
    reader = ClusterReader("MI", Path("nowhere"))
    reader.connected = True
    for number, key in enumerate(KEYS):
        reader._known[key] = known(key)
        if number not in read:
            reader._known[key].definition = None
    with pytest.raises(ServiceUnavailableException):
        asyncio.run(find_vote(reader, None, PAPER.key, {}))  # type: ignore[arg-type]


ADDRESS = f"http://127.0.0.1/vote/{PAPER.key}"
IN_BOX, IS_THIS_IT = f"h1:text-is('{texts.IN_THE_BOX}')", f"h1:text-is('{texts.IS_THIS_IT}')"


LONG_NAMES = "Vorname-Nachname Müller-Lüdenscheidt;Bo Ruiz;Maximilian Hohenzollern-Sigmaringen"


def give_long_words(known: KnownElection) -> None:
    """Changes an election to what Germans write. Each candidate has a link."""
    people = tuple(
        Candidate(id, name, about="https://example.org/")
        for id, name in zip("abc", LONG_NAMES.split(";"), strict=True)
    )
    sealed = known.sealed
    contest = msgspec.structs.replace(sealed.contest, candidates=people)
    title = "Jahreshauptversammlung: Wahl der Rechnungsprüferinnen"
    known.definition = msgspec.structs.replace(sealed, title=title, contest=contest)


class Answers:
    """Answers the browser in place of a site. `codes` are those of the forms."""

    def __init__(self) -> None:
        self.writers, self.codes = Writers("open", "open"), list[str]()
        self.broken: tuple[int, str] | None = None
        self.method: str = "motion"
        self.status: Status = "open"

    def __call__(self, route: Route) -> None:
        form = parse_qs(route.request.post_data or "")
        step = form.get("action", [""])[0]
        if step:
            self.codes.append(form["code"][0])
        if step == "cast" and self.broken is not None:
            status, body = self.broken
            route.fulfill(status=status, body=body, content_type="text/html")
            return
        asked = vote(self.writers, form, self.method, self.status)
        with ThreadPoolExecutor(1) as thread:  # Playwright has an event loop in this one
            page = thread.submit(asyncio.run, asked.answer(step)).result()
        route.fulfill(body=page.content, content_type="text/html")


def cast(page: Page) -> None:
    button = page.get_by_text(texts.CAST)
    expect(button).to_be_visible()
    skip_pause(page)
    button.click()


@pytest.fixture
def site(browser: Browser) -> Iterator[tuple[Page, Answers]]:
    page, answers = browser.new_page(), Answers()
    page.route("**/*", answers)
    yield page, answers
    page.close()


@pytest.mark.long
@pytest.mark.parametrize(
    "script", ["", pytest.param("delete window.XMLHttpRequest", marks=pytest.mark.long)]
)
@pytest.mark.sampled(2)
def test_the_next_link_in_the_same_tab_votes_with_its_own_code(
    site: tuple[Page, Answers], script: str
) -> None:
    """Browsers do not load a page again if only the part after "#" is another one."""
    page, answers = site
    page.add_init_script(script)
    page.goto(f"{ADDRESS}#{CODE}")
    page.click(f"text={texts.CHECK}")
    cast(page)
    page.wait_for_selector(IN_BOX)
    answers.codes.clear()
    page.goto(f"{ADDRESS}#{OTHER_CODE}")
    page.click(f"text={texts.CHECK}")
    cast(page)
    page.wait_for_selector(IN_BOX)
    assert set(answers.codes) == {OTHER_CODE}


@pytest.mark.long
def test_the_link_to_the_content_keeps_the_step(site: tuple[Page, Answers]) -> None:
    page, answers = site
    page.goto(f"{ADDRESS}#{CODE}")
    page.click(f"text={texts.CHECK}")
    page.wait_for_selector(IS_THIS_IT)
    page.focus(".skip")
    page.keyboard.press("Enter")
    expect(page.locator("main")).to_be_focused()
    cast(page)
    page.wait_for_selector(IN_BOX)
    assert set(answers.codes) == {CODE}
    page.go_back()
    page.wait_for_selector(f"text={STATES['counts'].while_open}")


@pytest.mark.long
def test_an_answer_that_is_no_page_of_the_site_keeps_the_ballot(site: tuple[Page, Answers]) -> None:
    """Such as those of a proxy, and of the guard."""
    page, answers = site
    page.goto(f"{ADDRESS}#{CODE}")
    page.click(f"text={texts.CHECK}")
    page.wait_for_selector(IS_THIS_IT)
    answers.broken = 429, "Too many requests"
    with page.expect_response(ADDRESS):
        cast(page)
    answers.broken = None
    page.wait_for_selector(IN_BOX)
    assert answers.writers.cast == [*KEYS]


@pytest.mark.long
def test_the_first_failure_is_explained_while_the_page_keeps_trying(
    site: tuple[Page, Answers],
) -> None:
    page, answers = site
    page.goto(f"{ADDRESS}#{CODE}")
    page.click(f"text={texts.CHECK}")
    page.wait_for_selector(IS_THIS_IT)
    page.evaluate("() => { window.setTimeout = action => { window.retry = action } }")
    answers.broken = 503, "No node"
    cast(page)
    page.wait_for_function("'retry' in window")
    expect(page.get_by_role("alert")).to_have_text(STATES["unknown"].while_open)
    answers.broken = None
    page.evaluate("retry()")
    page.wait_for_selector(IN_BOX)
    page.go_back()
    expect(page.get_by_text(texts.CHECK)).to_be_visible()
    assert not page.locator(".away").is_visible()


def test_a_ballot_without_confirmation_offers_the_other_sites() -> None:
    writers = Writers("open", "open", silent=True)
    others = {"NY": "https://ny.example/vote"}
    client = SimpleNamespace(elections=lambda: writers, community="MI", pages=lambda key: others)
    form = {"code": [CODE], "asked": ["1", "2"], **IDS}
    asked = BallotPage(PAPER.key, [*map(known, KEYS)], client, form)  # type: ignore[arg-type]
    assert '<section class="away" hidden' in asked.choose().content
    page = asyncio.run(asked.answer("cast")).content
    assert STATES["unknown"].heading in page and '<section class="away" tabindex' in page


@pytest.mark.long
@pytest.mark.parametrize("width", [PHONE, DESKTOP])
def test_a_tap_anywhere_ranks_a_row_and_moves_none(browser: Browser, width: int) -> None:
    page = browser.new_page(viewport={"width": width, "height": 2000})
    asked = vote(Writers("open", "open"), {}, "irv")
    give_long_words(asked.questions[1].known)
    page.set_content(asked.choose().content)
    rows = page.locator(".rows li").all()
    before = [row.bounding_box() for row in rows]
    for row, box in zip(rows, before, strict=True):
        row.click(position={"x": box["width"] - 25, "y": 25})
    assert page.locator(".ranked-row").count() == len(rows)
    assert [row.bounding_box() for row in rows] == before


OLD_BROWSER = """
delete AbortSignal.timeout;
delete URLSearchParams.prototype.size;
delete SubmitEvent.prototype.submitter;
const {FormData} = window;
window.FormData = function (form) { return new FormData(form); };
"""
MISSING = (
    *("fetch", "AbortController", "URLSearchParams", "FormData", "DOMParser", "XMLHttpRequest"),
    *("Promise", "RegExp", "console", "scrollTo", "decodeURIComponent", "setTimeout"),
    *("History.prototype.replaceState", "History.prototype.pushState", "Array.prototype.includes"),
    "sessionStorage",
    *("Element.prototype.closest", "Element.prototype.replaceWith", "Element.prototype.append"),
    *("Node.prototype.replaceChild", "NodeList.prototype[Symbol.iterator]"),
    "EventTarget.prototype.addEventListener",
)


@pytest.mark.parametrize(
    "script",
    [
        pytest.param(OLD_BROWSER, id="browser of 2021"),
        pytest.param("delete window.XMLHttpRequest", id="no script can send"),
        *(pytest.param(f"delete {name}", id=name, marks=pytest.mark.long) for name in MISSING),
    ],
)
@pytest.mark.sampled(4)
def test_members_vote_whatever_their_browser_lacks(site: tuple[Page, Answers], script: str) -> None:
    page, answers = site
    page.add_init_script(script)
    page.goto(f"{ADDRESS}#{CODE}")
    if not page.input_value("#code"):  # the script has stopped at its first lines
        page.fill("#code", CODE)
    page.check("input[name=q1][value=yes]")
    page.click(f"text={texts.CHECK}")
    cast(page)
    page.wait_for_selector(IN_BOX)
    assert set(answers.writers.cast) == {*KEYS}  # a repetition has the same ids
    assert set(answers.codes) == {CODE}


def test_a_page_that_a_phone_loads_again_keeps_ranks_and_order(site: tuple[Page, Answers]) -> None:
    page, answers = site
    answers.method = "irv"
    page.goto(f"{ADDRESS}#{CODE}")
    for number in (2, 0):
        page.locator(".ranked .pick").nth(number).click()
    ballot = page.locator(".ranked .rows").all_inner_texts()
    page.reload()
    assert page.locator(".ranked .rows").all_inner_texts() == ballot
    page.click(f"text={texts.CHECK}")
    page.wait_for_selector(IS_THIS_IT)
    assert page.locator(".chosen").first.locator("li").count() == 2
    page.click(f"text={texts.CHANGE}")
    page.wait_for_selector(f"text={texts.CHECK}")
    assert page.locator(".ranked .rows").all_inner_texts() == ballot
    page.goto(f"{ADDRESS}?#{OTHER_CODE}")  # the next member in the same tab
    page.wait_for_selector(f"text={STATES['no ballot'].while_open}")
    assert not page.locator(".ranked-row").count()


@pytest.mark.parametrize(
    "method",
    ["irv", *(pytest.param(each, marks=pytest.mark.long) for each in ("star", "approval"))],
)
def test_phones_show_whole_words(browser: Browser, method: str) -> None:
    page = browser.new_page(viewport={"width": PHONE, "height": 740})
    asked = vote(Writers("open", "open"), {}, method)
    for each in asked.questions:
        give_long_words(each.known)
    page.set_content(asked.choose().content)
    for pick in page.locator(".pick").all():
        pick.click()
    check_page(page)
    page.close()


@pytest.mark.long
def test_the_ballot_comes_when_voting_opens(site: tuple[Page, Answers]) -> None:
    page, answers = site
    answers.status = "sealed"
    page.clock.install()
    page.goto(f"{ADDRESS}#{CODE}")
    page.wait_for_selector(f"text={STAGES['sealed'].untimed}")
    for status in ("sealed", "open"):
        page.wait_for_function("nextLook")  # the page has read the last answer, and set its timer
        answers.status = status
        with page.expect_response(ADDRESS):
            page.clock.fast_forward(61_000)
    page.click(f"text={texts.CHECK}")
    page.wait_for_selector(IS_THIS_IT)


@pytest.mark.long
def test_who_comes_back_to_the_page_does_not_wait_for_the_ballot(
    site: tuple[Page, Answers],
) -> None:
    page, answers = site
    answers.status = "sealed"
    page.goto(f"{ADDRESS}#{CODE}")
    page.wait_for_selector(f"text={STAGES['sealed'].untimed}")
    page.wait_for_function("nextLook")
    answers.status = "open"
    page.evaluate("document.dispatchEvent(new Event('visibilitychange'))")
    page.click(f"text={texts.CHECK}")
    page.wait_for_selector(IS_THIS_IT)


@pytest.mark.long
def test_the_back_button_does_not_offer_a_ballot_that_was_cast(site: tuple[Page, Answers]) -> None:
    page, _ = site
    page.goto(f"{ADDRESS}#{CODE}")
    page.check("input[name=q1][value=yes]")
    page.click(f"text={texts.CHECK}")
    cast(page)
    page.wait_for_selector(f"text={texts.IN_THE_BOX_MORE}")
    page.go_back()
    page.wait_for_selector(f"text={STATES['counts'].while_open}")
    assert not page.get_by_text(texts.CAST).count()
    assert not page.locator("input:checked").count()


@pytest.mark.long
def test_the_writer_knows_first_that_voting_has_closed(site: tuple[Page, Answers]) -> None:
    page, answers = site
    answers.writers.statuses = dict.fromkeys(KEYS, "closed")
    page.goto(f"{ADDRESS}#{CODE}")
    page.wait_for_selector(f"text={STATES['no ballot'].after_close}")
    assert not page.locator(".question").count()


@pytest.mark.long
@pytest.mark.parametrize("name", ["Element.prototype.replaceWith", "DOMTokenList.prototype.toggle"])
def test_people_type_the_ranks_if_their_browser_cannot_rank_by_touch(
    site: tuple[Page, Answers], name: str
) -> None:
    page, answers = site
    answers.method = "irv"
    page.add_init_script(f"delete {name}")
    page.goto(f"{ADDRESS}#{CODE}")
    page.locator("input[name^='q1.']").nth(1).fill("1")
    page.click(f"text={texts.CHECK}")
    page.wait_for_selector(IS_THIS_IT)
    assert page.locator(".chosen").first.locator("li").count() == 1


@pytest.mark.long
@pytest.mark.parametrize(
    "end",
    [
        f"{CODE.lower()}%3E.%",
        *(
            pytest.param(end, marks=pytest.mark.long)
            for end in (
                *(f"{CODE}.", f"{CODE})&gt;", f"{CODE}%20", f"{CODE}?utm_source=mail"),
                *(f"{CODE}&amp;utm_source=mail", f"35;{CODE}", CODE.replace("-", "%252D")),
            )
        ),
    ],
)
def test_signs_around_the_code_of_a_link_do_no_harm(site: tuple[Page, Answers], end: str) -> None:
    page, answers = site
    with page.expect_response(lambda answer: answer.request.method == "POST"):
        page.goto(f"{ADDRESS}#{end}")
    page.wait_for_selector(f"text={STATES['no ballot'].while_open}")
    assert not page.is_visible("#code")
    assert {code.upper() for code in answers.codes} == {CODE}


@pytest.mark.parametrize(
    "end", [f"#{CODE[:12]}%2", *(pytest.param(end, marks=pytest.mark.long) for end in ("", "#0"))]
)
def test_a_link_without_its_whole_code_shows_the_field(
    site: tuple[Page, Answers], end: str
) -> None:
    page, answers = site
    page.goto(f"{ADDRESS}{end}")
    assert page.is_visible("#code")
    page.wait_for_selector(f"text={texts.NO_CODE if end else texts.CODE_HINT}")
    page.fill("#code", CODE)
    page.click(f"text={texts.CHECK}")
    page.wait_for_selector(IS_THIS_IT)
    assert answers.codes[-1] == CODE


def test_a_ballot_for_many_questions_is_not_too_large() -> None:
    people = " ".join(f"candidate-{number}" for number in range(12))
    contest = definition(candidates=people).contest
    ranks = Choice("r", tuple((each.id,) for each in contest.candidates))
    form = [("code", CODE), ("seed", "0" * 8), ("action", "cast")]
    for number in range(1, QUESTIONS_MAX + 1):
        form += [(f"id{number}", "0" * 32), (f"replaces{number}", "0" * 32)]
        form += fields(number, contest, ranks)
    assert len(form) <= FIELDS_MAX
    assert len(urlencode(form)) <= BODY_BYTES_MAX


@pytest.mark.long
def test_a_long_motion_can_be_folded_on_a_phone(
    site: tuple[Page, Answers], monkeypatch: pytest.MonkeyPatch
) -> None:
    questions = {key: known(key) for key in KEYS}
    for key, about in zip(KEYS, ("A clause. " * 1_000, "A short text."), strict=True):
        sealed = msgspec.structs.replace(questions[key].sealed, about=about)
        questions[key] = KnownElection(key, RECORD, sealed, Figures("open"), read_at=float("inf"))
    monkeypatch.setitem(globals(), "known", lambda key, *_: questions[key])
    page, _ = site
    page.set_viewport_size({"width": PHONE, "height": 800})
    page.goto(f"{ADDRESS}#{CODE}")
    answer = page.locator("[name=q1]").first
    expect(page.get_by_text("A clause.")).to_be_visible()
    expect(answer).not_to_be_in_viewport()
    page.get_by_text(texts.FOLD_TEXT).click()
    expect(answer).to_be_in_viewport()
    expect(page.get_by_text("A short text.")).to_be_visible()
    assert page.url == f"{ADDRESS}#{CODE}"
