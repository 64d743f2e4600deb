"""The ballot page of a secret vote in a browser, without a cluster."""

from __future__ import annotations

import asyncio
import re
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace
from urllib.parse import parse_qs

import pytest
from msgspec.structs import replace

from ballot.client import CommandTimeout
from ballot.election.codes import code_hash, new_code, normal_code
from ballot.election.envelopes import combined_number, short_number, voter_hash, voter_key
from ballot.election.messages import Recorded
from ballot.election.paper_ballots import ON_PAPER
from ballot.requests import VoterStatus
from ballot.web.secret.key_file import has_all_keys, keys_file, load_key, new_key, public_part
from ballot.web.voting import voter_texts as texts
from tests.support.browser import check_page, expect
from tests.system.visitors.tabs import skip_pause

pytest.importorskip("litestar")

from litestar.exceptions import ServiceUnavailableException

from ballot.web.base.cluster_reader import ClusterReader
from ballot.web.results.counts import NoResult, closed
from ballot.web.voting.ballot_page import WriterClient
from ballot.web.voting.secret_page import SecretBallotPage
from tests.ballot.web.voting.test_ballot_page import KEYS, OTHER_CODE, PAPER, RECORD, known

CODE = new_code(bytes(10))
ADDRESS = f"http://127.0.0.1/vote/{PAPER.key}"
OTHER_SITE = f"http://127.0.0.2/vote/{PAPER.key}"
NO_BALLOT_YET = "You have no ballot in the box yet."


class Site:
    """Answers the browser in place of two sites, and keeps what it gets.

    `status` is that of the writer, and `known` that of the site. `present` has the ballots of CODE.
    """

    def __init__(self) -> None:
        self.status, self.sent, self.present = "open", list[str](), dict[str, bytes]()
        self.known, self.method, self.down = "open", "irv", ""
        self.keys = {step: public_part(load_key(new_key())) for step in ("outer", "inner")}
        self.of_others = dict[tuple[str, bytes], bytes]()

    async def voter(self, key, code, *, timeout):
        return VoterStatus(self.status, self.present.get(key, b""), 0)

    async def command(self, command, *, timeout):
        if (voter := voter_hash(command.voter)) == code_hash(CODE, "secret"):
            self.present[command.key] = command.command_id
        else:
            self.of_others[command.key, voter] = command.command_id
        return Recorded(1, 0, 1, command.command_id)

    async def in_copy(self, known, voter):
        if voter == code_hash(CODE, "secret"):
            return self.present.get(known.key, b"")
        return self.of_others.get((known.key, voter), b"")

    def vote(self, form):
        writer_client = SimpleNamespace(
            elections=lambda: self,
            community="CA",
            opener=None,
            pages=lambda key: {"MI": OTHER_SITE},
            present=self.in_copy,
        )
        questions = [known(key, self.method, self.known) for key in KEYS]
        for each in questions:
            each.definition = replace(each.sealed, secrecy="secret")
        return SecretBallotPage(
            PAPER.key, questions, writer_client, form, [self.keys] * 2, lambda known: True
        )

    def __call__(self, route):
        request = route.request
        self.sent.append(f"{request.url} {request.post_data}")
        if request.url == self.down and request.post_data:
            return route.abort()
        form = parse_qs(request.post_data or "")
        vote = self.vote(form)
        if request.url.endswith("/look"):
            page = vote.look()
        else:
            with ThreadPoolExecutor(1) as thread:  # Playwright has an event loop in this one
                page = thread.submit(asyncio.run, vote.answer(form.get("action", [""])[0])).result()
        return route.fulfill(body=page.content, content_type="text/html")


@pytest.fixture
def site(browser):
    """A page, and the site that answers it. Neither the code nor a choice may reach the site."""
    context, site = browser.new_context(), Site()
    context.route("**/*", site)
    yield context.new_page(), site
    context.close()
    everything = "\n".join(site.sent)
    assert CODE not in everything and normal_code(CODE) not in everything
    assert "q1" not in everything and "q2" not in everything


def open_link(page):
    """Opens the link of CODE, and waits for the site's answer to the script's first question."""
    page.goto(f"{ADDRESS}#{CODE}")
    expect(page.get_by_text(NO_BALLOT_YET)).to_be_visible()


def press(page, button, text):
    skip_pause(page)
    page.get_by_role("button", name=button, exact=True).click()
    expect(page.get_by_text(text, exact=True).first).to_be_visible()


def ranked(page):
    return page.locator(".ranked-row").count()


def rank_two(page):
    for number in (2, 0):
        page.locator(".ranked .pick").nth(number).click()


FAILS = "() => { throw new Error('a test') }"


@pytest.mark.long
@pytest.mark.parametrize(
    ("script", "text"),
    [
        ("Object.defineProperty(crypto, 'subtle', {value: undefined})", texts.NEEDS),
        (f"Object.defineProperty(window, 'secretBallots', {{set: {FAILS}}})", texts.NEEDS),
        (f"Node.prototype.cloneNode = {FAILS}", texts.NEEDS),
        (f"crypto.getRandomValues = {FAILS}", texts.FAILED),
        (f"crypto.subtle.digest = {FAILS}", texts.FAILED),
        (f"XMLHttpRequest.prototype.send = {FAILS}", texts.FAILED),
        (f"history.pushState = {FAILS}", texts.FAILED),
    ],
)
def test_a_script_that_fails_sends_nothing_and_says_what_to_do(site, script, text):
    page, _ = site
    page.add_init_script(script)
    page.goto(f"{ADDRESS}#{CODE}")
    if text == texts.FAILED:
        rank_two(page)
        page.get_by_role("button", name=texts.CHECK).click()
    page.get_by_text(text).wait_for()
    page.evaluate("for (const form of document.forms) form.submit()")  # as a browser by itself


@pytest.mark.long
def test_choices_stay_until_they_are_cast(site):
    page, _ = site
    open_link(page)
    rank_two(page)
    press(page, texts.IS_IT_THERE, NO_BALLOT_YET)
    assert ranked(page) == 2
    press(page, texts.CHECK, texts.IS_THIS_IT)
    ballot = page.locator("main").inner_text()
    press(page, texts.CHANGE, texts.CHECK)
    assert ranked(page) == 2 and not page.locator("#code").is_visible()
    press(page, texts.CHECK, texts.IS_THIS_IT)
    assert page.locator("main").inner_text() == ballot
    press(page, texts.CAST, texts.IN_THE_BOX)
    check_page(page)
    press(page, texts.VOTE_AGAIN, texts.CHECK)
    assert ranked(page) == 0


@pytest.mark.long
def test_a_vote_that_closes_meanwhile_says_so(site):
    page, answers = site
    open_link(page)
    rank_two(page)
    answers.status = "opening"
    press(page, texts.CHECK, "You had no ballot in the box when voting closed.")
    assert not page.get_by_role("button").count()
    assert not page.get_by_text(texts.NEEDS).count()


def cast(page):
    """Casts the ballot on the page. Returns the link that looks into its envelopes."""
    press(page, texts.CHECK, texts.IS_THIS_IT)
    press(page, texts.CAST, texts.IN_THE_BOX)
    return page.locator("a.look").get_attribute("href")


def look(page, link, text, code=CODE):
    """Opens a link in a new tab, enters a code, and waits for a text. Returns the tab."""
    tab = page.context.new_page()
    tab.goto(link)
    assert "#" not in tab.url
    if code:
        tab.get_by_label(texts.CODE).fill(code)
        tab.get_by_role("button", name=texts.LOOK).click()
    tab.get_by_text(text).wait_for()
    return tab


def marks_on(tab):
    return tab.locator(".chosen li").count()


def numbers_on(page):
    page.get_by_text(texts.NUMBER, exact=True).wait_for()
    return page.locator(".ballot-numbers code:visible").all_inner_texts()


def test_members_see_the_numbers_of_their_ballot_and_whether_it_was_replaced(site):
    page, answers = site
    open_link(page)
    cast(page)
    numbers = numbers_on(page)
    parts = [short_number(answers.present[key]) for key in KEYS]
    assert numbers == [combined_number(parts)]
    page.reload()
    assert numbers_on(page) == numbers
    answers.present[KEYS[1]] = bytes(range(16))
    page.reload()
    assert numbers_on(page) != numbers
    page.get_by_text(texts.QUESTION_NUMBERS).click()  # the receipts of 0.3.0
    assert numbers_on(page)[1:] == [parts[0], "0001-0203-0405-0607"]


@pytest.mark.long
@pytest.mark.parametrize("earlier", [b"", bytes(range(16))], ids=["first", "again"])
def test_the_number_stays_the_same_if_only_some_questions_took_a_ballot(site, earlier):
    page, answers = site

    async def voter(key, code, *, timeout):
        return VoterStatus("voided" if key == KEYS[0] else "open", answers.present.get(key, b""), 0)

    open_link(page)
    answers.voter = voter
    answers.present[KEYS[0]] = earlier
    cast(page)
    (number,) = numbers_on(page)
    assert answers.present[KEYS[0]] == earlier
    page.reload()
    assert numbers_on(page) == [number]


@pytest.mark.long
def test_only_a_ballot_that_was_never_sent_is_called_not_cast(site):
    page, answers = site
    open_link(page)
    cast(page)
    page.go_back()
    expect(page.get_by_role("button", name=texts.CHECK)).to_be_visible()
    expect(page.get_by_text(texts.NOT_CAST)).to_be_hidden()
    page.reload()
    press(page, texts.CHECK, texts.NOT_CAST)
    answers.down = ADDRESS
    press(page, texts.CAST, texts.NO_ANSWER)
    expect(page.get_by_text(texts.NOT_CAST)).to_be_hidden()


def numbers_at(answers):
    """Returns the numbers that a site shows at the link of CODE, and its page."""
    voter = voter_key(normal_code(CODE)).public_key().public_bytes_raw().hex()
    page = asyncio.run(answers.vote({"voter": [voter]}).answer("status")).content
    return re.findall(r'<code dir="ltr" translate="no">(.*?)</code>', page), page


@pytest.mark.parametrize("status", ["open", "opening", "closed", "certified"])
@pytest.mark.parametrize("writer", ["has another", "denies the code", "says paper", "is silent"])
def test_the_number_is_that_of_the_own_copy_whatever_the_writer_says(status, writer):
    answers = Site()
    answers.known, answers.present = status, dict.fromkeys(KEYS, b"\xab" * 16)

    async def voter(key, code, *, timeout):
        if writer == "is silent":
            raise CommandTimeout(key=key, seconds=timeout, last="silent")
        if writer == "denies the code":
            return None
        return VoterStatus(status, ON_PAPER if writer == "says paper" else bytes(16), 0)

    answers.voter = voter
    parts = ["abab-abab-abab-abab"] * 2
    assert numbers_at(answers)[0] == [combined_number(parts), *parts]


def test_a_member_who_votes_on_paper_gets_no_number():
    answers = Site()
    answers.present = dict.fromkeys(KEYS, ON_PAPER)
    numbers, page = numbers_at(answers)
    assert not numbers and texts.ON_PAPER in page


def test_a_site_asks_no_copy_of_another_community_for_a_ballot(tmp_path):
    asked = []

    async def present(key, node, voter):
        asked.append(node)
        return None if node.startswith("MI") else bytes(16)

    writer_client, question = WriterClient(ClusterReader("MI", tmp_path), {}), known(KEYS[0])
    writer_client.elections = lambda: SimpleNamespace(present=present)
    question.record = replace(RECORD, members=("CA-A-1", "MI-A-1", "NY-A-1"))
    with pytest.raises(ServiceUnavailableException):
        asyncio.run(writer_client.present(question, b""))
    assert asked == ["MI-A-1"]


def has_choice(page):
    """Returns whether a page has a mark, in what it shows, in a field, or in an address."""
    fields = page.locator("input[name^=q]").evaluate_all("all => all.map(field => field.value)")
    links = page.locator("a").evaluate_all("all => all.map(link => link.href)")
    said = page.locator(".said").all_text_contents()
    addresses = [each for each in (page.url, *links) if re.search(r"q\d\.", each)]
    return any((ranked(page), marks_on(page), *fields, *said, *addresses))


def test_after_casting_neither_the_back_button_nor_the_address_shows_the_choice(site):
    page, _ = site
    page.goto(f"{ADDRESS}#{CODE}&q1.b=1")  # as from a site that has stopped answering
    page.reload()
    assert ranked(page) == 1 and has_choice(page)
    press(page, texts.CHECK, texts.IS_THIS_IT)
    press(page, texts.CHANGE, texts.CHECK)
    cast(page)
    numbers = numbers_on(page)
    for _ in range(3):
        assert not has_choice(page)
        page.go_back()
        page.get_by_role("button", name=texts.CHECK).wait_for()
        assert numbers_on(page) == numbers
    assert not has_choice(page)
    page.reload()
    assert not has_choice(page)


@pytest.mark.long
def test_the_back_button_shows_no_number_of_a_replaced_ballot(site):
    page, _ = site
    open_link(page)
    cast(page)
    first = numbers_on(page)
    press(page, texts.VOTE_AGAIN, texts.CHECK)
    cast(page)
    last = numbers_on(page)
    assert last != first
    for _ in range(3):
        page.go_back()
        page.get_by_role("button", name=texts.CHECK).wait_for()
        assert numbers_on(page) == last
    assert "&" not in page.locator("a.other").first.get_attribute("href")


@pytest.mark.long
def test_a_site_that_a_member_has_left_for_another_keeps_no_choice(site):
    page, answers = site
    page.add_init_script("const later = setTimeout; setTimeout = action => later(action, 0)")
    open_link(page)
    rank_two(page)
    answers.down = ADDRESS
    press(page, texts.CHECK, texts.NO_ANSWER)
    page.locator(".away a").click()
    expect(page).to_have_url(f"{OTHER_SITE}#{CODE}")
    expect(page.locator(".ranked-row")).to_have_count(2)
    page.goto(f"{ADDRESS}#{CODE}")
    assert not has_choice(page)


@pytest.mark.long
def test_a_page_that_the_browser_has_kept_drops_a_choice_that_was_cast_on_another(site):
    """Such as the page in another language. Playwright turns this cache of the browser off."""
    page, _ = site
    comes_back = "dispatchEvent(new PageTransitionEvent('pageshow', {persisted: true}))"
    open_link(page)
    rank_two(page)
    page.evaluate(comes_back)
    assert ranked(page) == 2
    page.evaluate(f"sessionStorage.clear(); {comes_back}")
    assert not has_choice(page)


@pytest.mark.long
def test_only_the_envelope_in_the_box_shows_its_ballot(site):
    page, _ = site
    open_link(page)
    rank_two(page)
    link = cast(page)
    tab = look(page, link, texts.LOOK_MEANS)
    assert marks_on(tab) == 2
    check_page(tab)
    assert marks_on(look(page, link, texts.INSIDE, f"{ADDRESS}#{CODE.lower()}")) == 2
    assert marks_on(look(page, link, texts.NO_CODE, CODE[:-1])) == 0
    tab.goto(page.locator("a.other").first.get_attribute("href"))
    tab.get_by_text(texts.SAME_THERE).wait_for()
    tab.reload()
    tab.get_by_text("You have a ballot in the box.").wait_for()  # perhaps a later one
    for damaged in (link.partition("#")[0], link[:-7]):
        assert marks_on(look(page, damaged, texts.NO_ENVELOPE, code="")) == 0
    press(page, texts.VOTE_AGAIN, texts.CHECK)
    later = cast(page)
    tab = look(page, link, texts.OTHER_INSIDE)
    assert marks_on(tab) == 0
    with tab.expect_event("load"):
        tab.evaluate("link => { location = link }", later)  # in the same tab
    tab.get_by_label(texts.CODE).fill(CODE)
    press(tab, texts.LOOK, texts.INSIDE)


@pytest.mark.long
def test_the_link_of_another_member_proves_nothing(site):
    page, _ = site
    links = []
    for code in (OTHER_CODE, CODE):
        tab = page.context.new_page()
        tab.goto(f"{ADDRESS}#{code}&q1.a=1")
        links.append(cast(tab))
    assert marks_on(look(page, links[0], texts.OTHER_INSIDE)) == 0
    assert marks_on(look(page, links[1], texts.LOOK_MEANS)) == 1


@pytest.mark.long
def test_a_link_that_leaves_out_a_question_says_so(site):
    page, _ = site
    page.goto(f"{ADDRESS}#{CODE}")
    tab = look(page, cast(page).partition("&q2=")[0], texts.NOT_IN_LINK)
    assert not tab.get_by_text(texts.LOOK_MEANS).is_visible()


@pytest.mark.long
def test_marks_that_would_not_count_are_not_shown_as_a_choice(site):
    page, answers = site
    answers.method = "motion"
    page.goto(f"{ADDRESS}#{CODE}")
    # The page on which the member votes puts 2, 0, 0 into the first envelope.
    page.evaluate("""() => document.forms[0].insertAdjacentHTML(
        "beforeend", '<input type="hidden" name="q1.yes" value="2">')""")
    link = cast(page)
    assert "q1=020000." in link
    tab = look(page, link, texts.NOT_VALID_INSIDE)
    assert marks_on(tab) == 0 and not tab.get_by_text(texts.LOOK_MEANS).is_visible()


@pytest.mark.long
def test_nobody_can_look_into_an_envelope_after_the_close(site):
    page, answers = site
    open_link(page)
    rank_two(page)
    link = cast(page)
    answers.status = "opening"  # the site has not heard of it when it sends the page
    assert marks_on(look(page, link, texts.LOOK_ENDED)) == 0
    answers.known = "opening"
    assert not look(page, link, texts.LOOK_ENDED, code="").locator("form").count()


@pytest.mark.long
def test_who_looks_into_an_envelope_does_not_wait_for_ever(site):
    page, _ = site
    open_link(page)
    link = cast(page)
    tab = page.context.new_page()
    tab.add_init_script(
        "window.limit = new AbortController();"
        "AbortSignal.timeout = ms => Object.assign(limit, {ms}).signal"
    )
    tab.goto(link)
    tab.route("**/*", lambda route: None)  # the site never answers
    tab.get_by_label(texts.CODE).fill(CODE)
    with tab.expect_request(lambda request: request.method == "POST"):
        tab.get_by_role("button", name=texts.LOOK, exact=True).click()

    assert tab.evaluate("limit.abort(), limit.ms") == 20_000
    expect(tab.get_by_role("status")).to_have_text(texts.LOOK_NO_ANSWER)
    expect(tab.get_by_role("button", name=texts.LOOK, exact=True)).to_be_enabled()


@pytest.mark.long
def test_pages_say_first_what_members_need_first(site):
    page, _ = site
    page.goto(f"{ADDRESS}#{CODE}")
    first = page.locator("main").inner_text()
    assert first.index(texts.SECRET) < first.index(texts.CHECK)
    cast(page)
    last = page.locator("main").inner_text()
    order = (texts.NUMBER, texts.COMMUNITIES, "Community MI", texts.LOOK, texts.IN_THE_BOX_MORE)
    assert sorted(order, key=last.index) == [*order]
    assert page.locator("[dir=auto]").all_text_contents() == [*KEYS]


def test_programs_learn_that_the_envelopes_are_being_opened():
    opening = known(KEYS[0], status="opening")
    with pytest.raises(NoResult, match="open the envelopes"):
        closed(opening)


def test_keys_of_several_communities_in_one_folder_are_noticed(tmp_path):
    found = []
    for name in ("CA", "MI"):
        keys_file(tmp_path, name).touch()
        found.append(has_all_keys(tmp_path))
    assert found == [False, True]
