"""On a phone, a member's page says truly whether their ballot counts, and forgets it once cast."""

from __future__ import annotations

import re
from contextlib import contextmanager, suppress

import pytest

from ballot.election.codes import code_hash
from ballot.election.messages import (
    CloseElection,
    InvalidateElection,
    OpenElection,
    RemoveVoters,
    WithdrawCandidate,
)
from ballot.web.voting import voter_texts as texts
from ballot.web.voting.ballot_states import STATES
from otp.testing import eventually
from tests.support.browser import PHONE, check_page, expect
from tests.system.elections.clusters import IN_MEMORY
from tests.system.visitors.secret_votes import SecretVote
from tests.system.visitors.tabs import load, skip_pause, step
from tests.system.visitors.voters import Box

pytestmark = [IN_MEMORY, pytest.mark.long]

NO_BALLOT, COUNTS, EARLIER, UNKNOWN, REFUSED, PARTLY = STATES.values()
STORED = "JSON.stringify([{...sessionStorage}, {...localStorage}, history.state])"


class Member:
    """The member of a vote with a ranked question and a motion, in one browser."""

    def __init__(self, browser, vote, kind):
        self.browser, self.vote, self.kind, self.code = browser, vote, kind, vote.codes[0]
        self.has_scripts = kind != "no scripts"
        self.address = f"{vote.cluster.sites.urls['CA']}vote/{vote.key}"
        self.context = browser.new_context(
            viewport={"width": PHONE, "height": 740},
            has_touch=True,
            java_script_enabled=self.has_scripts,
        )

    def elsewhere(self):
        """Returns the same member at another device."""
        return Member(self.browser, self.vote, self.kind)

    def open(self):
        """Opens the link in a new tab."""
        page = self.context.new_page()
        load(page, f"{self.address}#{self.code}")
        if self.has_scripts:
            expect(page.locator(".present")).not_to_be_empty()
        else:
            page.fill("#code", self.code)
        return page

    def check(self, answer):
        page = self.open()
        page.check(f"[name=q2][value={answer}]")
        step(page, texts.CHECK, texts.IS_THIS_IT)
        return page

    def cast(self, answer):
        page = self.check(answer)
        step(page, texts.CAST, COUNTS.heading)
        return page

    def close_voting(self):
        if self.kind == "secret":  # officers cannot close it with fewer than five ballots
            self.vote.cast([[1, 0, 0]] * 2, self.vote.codes[1:])
        for key in self.vote.keys:
            self.vote.must(key, CloseElection)


def kinds(*names):
    return pytest.mark.parametrize("member", names, indirect=True)


ALL_KINDS = kinds("named", "secret", "no scripts")


@pytest.fixture
def member(request, cluster, browser):
    vote = SecretVote(cluster, 6).open() if request.param == "secret" else Box(cluster).open(6)
    return Member(browser, vote, request.param)


def says(page, line):
    expect(page.locator(".present")).to_have_text(line)


def number(page):
    return page.locator(".receipt code").inner_text()


def marks(page):
    return page.locator("[name=q2]:checked").evaluate_all("all => all.map(each => each.value)")


def assert_forgotten(page):
    assert not page.locator("input:checked, .ranked-row, .chosen, [type=hidden][name=q2]").count()
    links = page.locator("a.other, a.language").evaluate_all("all => all.map(each => each.href)")
    assert "q2" not in " ".join([page.url, *links])
    assert page.evaluate(STORED) in ("[{},{},{}]", "[{},{},null]")


@contextmanager
def bad_gateway(page, *, arrives):
    """A proxy answers each request with its own page, after or without passing it on."""

    def answer(route):
        if arrives:
            route.fetch()
        route.fulfill(status=502, content_type="text/html", body="<h1>502 Bad Gateway</h1>")

    page.route("**/vote/**", answer)
    yield
    page.unroute_all(behavior="wait")


@kinds("secret", "no scripts")
def test_a_first_ballot_after_the_close_does_not_count(member):
    page = member.check("yes")
    member.close_voting()
    step(page, texts.CAST, REFUSED.heading)
    expect(page.get_by_role("alert")).to_contain_text(texts.TOO_LATE)
    assert not re.search("in the box|being counted", page.inner_text("main"))
    if member.has_scripts:
        page.go_back()
        says(page, NO_BALLOT.after_close)


@ALL_KINDS
@pytest.mark.sampled(3)
def test_a_change_after_the_close_leaves_the_earlier_ballot(member):
    first = number(member.cast("yes"))
    page = member.check("no")
    member.close_voting()
    step(page, texts.CAST, EARLIER.heading)
    expect(page.get_by_role("alert")).to_contain_text(texts.TOO_LATE)
    assert number(page) == first
    page.reload()
    if member.has_scripts:
        says(page, EARLIER.after_close)
        assert "q2" not in page.evaluate(STORED)
    assert number(page) == first


@kinds("secret", "no scripts")
@pytest.mark.sampled(2)
def test_the_ballot_of_a_replaced_link_does_not_count(member):
    member.cast("yes")
    page = member.check("no")
    old = code_hash(member.code, "secret" if member.kind == "secret" else "named")
    for key in member.vote.keys:
        seen = member.vote.cluster.run(lambda elections, key=key: elections.office(key, [old]))
        fields = {"credentials": (old,), "replacements": (bytes(len(old)),)}
        member.vote.must(key, RemoveVoters, ballots=seen.ballots, **fields)
    step(page, texts.CAST, REFUSED.heading)
    expect(page.get_by_role("alert")).to_have_text(texts.WRONG_CODE)
    assert not page.locator(".receipt").count()
    if member.has_scripts:
        page.reload()
        says(page, texts.WRONG_CODE)


@kinds("secret", "no scripts")
@pytest.mark.sampled(2)
def test_the_page_names_the_questions_that_did_not_take_the_ballot(member):
    page = member.check("yes")
    member.vote.must(member.vote.keys[0], InvalidateElection, reason="Wrong wording")
    step(page, texts.CAST, PARTLY.heading)
    expect(page.locator(".outcomes li")).to_contain_text([REFUSED.heading, COUNTS.heading])
    expect(page.get_by_role("alert")).to_contain_text(REFUSED.heading)
    assert_forgotten(page)
    cast = number(page)
    skip_pause(page)
    page.get_by_role("button", name=texts.VOTE_AGAIN).click()
    says(page, COUNTS.while_open)
    assert number(page) == cast


@kinds("named")
def test_choices_stay_while_an_open_question_lacks_the_ballot(member):
    page = member.open()
    page.locator("[data-key='1.c'] .pick").click()
    page.check("[name=q2][value=no]")
    step(page, texts.CHECK, texts.IS_THIS_IT)
    member.vote.must(member.vote.keys[0], WithdrawCandidate, candidate="c")
    step(page, texts.CAST, PARTLY.heading)
    expect(page.locator(".outcomes li")).to_contain_text([texts.WITHDRAWN, COUNTS.heading])
    check_page(page)
    page.go_back()
    says(page, PARTLY.while_open)
    assert marks(page) == ["no"] and not page.locator("[data-key='1.c']").count()
    step(page, texts.CHECK, texts.IS_THIS_IT)
    step(page, texts.CAST, COUNTS.heading)


@kinds("secret")
def test_new_choices_are_never_taken_for_the_ballot_in_the_box(member):
    first = number(member.cast("yes"))
    page = member.open()
    says(page, COUNTS.while_open)
    rows = page.locator("form.paper .rows").first
    top = "each => each.offsetTop"
    before = rows.evaluate(top)
    page.check("[name=q2][value=no]")
    says(page, EARLIER.while_open)
    assert rows.evaluate(top) == before  # nothing moves under the finger
    step(page, texts.CHECK, texts.IS_THIS_IT)
    with bad_gateway(page, arrives=False):
        step(page, texts.CAST, UNKNOWN.heading)
        page.go_back()
        says(page, UNKNOWN.while_open)
    page.reload()
    says(page, EARLIER.while_open)
    assert (marks(page), number(page)) == (["no"], first)


@pytest.mark.parametrize(
    ("member", "then"), [("secret", "back"), ("named", "reload")], indirect=["member"]
)
def test_a_ballot_that_arrived_without_an_answer_counts(member, then):
    page = member.check("yes")
    with bad_gateway(page, arrives=True):
        step(page, texts.CAST, UNKNOWN.heading)
        expect(page.get_by_text(UNKNOWN.while_open)).to_be_in_viewport()
        expect(page.get_by_text(texts.NOT_CAST)).to_have_count(0)
        if then == "back":
            page.go_back()
            says(page, UNKNOWN.while_open)
            expect(page.locator(".present")).to_be_in_viewport()
    if then == "reload":
        page.reload()
    says(page, COUNTS.while_open)  # the page asks again by itself
    assert_forgotten(page)


@kinds("secret", "no scripts")
def test_a_double_tap_casts_no_unchecked_ballot(member):
    page = member.open()
    page.set_viewport_size({"width": PHONE, "height": 400})
    clock = member.context.new_cdp_session(page)
    clock.send("Animation.enable")
    clock.send("Animation.setPlaybackRate", {"playbackRate": 0})
    page.get_by_role("button", name=texts.CHECK).tap()
    cast = page.get_by_role("button", name=texts.CAST)
    expect(cast).to_be_in_viewport()
    page.evaluate("document.getAnimations().forEach(each => { each.currentTime = 700 })")
    box = cast.bounding_box()
    page.touchscreen.tap(box["x"] + box["width"] / 2, box["y"] + box["height"] / 2)
    expect(page.get_by_text(texts.NOT_CAST)).to_be_visible()
    clock.send("Animation.setPlaybackRate", {"playbackRate": 1})
    page.get_by_role("button", name=texts.CHANGE).tap()
    says(page, NO_BALLOT.while_open)


@kinds("secret")
def test_other_tabs_forget_their_choices_and_the_replaced_number(member):
    done = member.cast("abstain")
    checking, choosing, asleep = member.check("yes"), member.open(), member.open()
    for page in (choosing, asleep):
        page.check("[name=q2][value=yes]")
    asleep.goto("about:blank")
    last = number(member.cast("no"))
    asleep.go_back()
    says(done, texts.REPLACED)
    for page in (checking, choosing, asleep):
        says(page, COUNTS.while_open)
    for page in (done, checking, choosing, asleep):
        expect(page.locator(".receipt code")).to_have_text(last)
        assert_forgotten(page)


@kinds("secret")
def test_tabs_without_a_valid_code_forget_their_choices(member):
    awake, asleep, mistyped = pages = [member.context.new_page() for _ in range(3)]
    for page, code in zip(pages, ("", member.code[:5], "0" * 16), strict=True):
        load(page, member.address)
        page.fill("#code", code)
        page.check("[name=q2][value=yes]")
        page.get_by_role("button", name=texts.CHECK).click()
        expect(page.locator(".problem[data-code]")).to_be_visible()
    for page in (asleep, mistyped):
        page.goto("about:blank")
    member.cast("yes")
    expect(awake.locator("input:checked")).to_have_count(0)
    for move in (awake.reload, asleep.go_back, mistyped.go_back):
        move()
    for page in pages:
        expect(page.locator("form.paper")).to_be_visible()
        assert marks(page) == [] and "q2" not in page.evaluate(STORED)


@pytest.mark.parametrize(
    ("member", "is_typed"), [("secret", False), ("named", True)], indirect=["member"]
)
@pytest.mark.sampled(2)
def test_a_ballot_from_another_site_is_not_called_earlier(member, is_typed):
    page = member.context.new_page()
    load(page, member.address if is_typed else f"{member.address}#{member.code}")
    if is_typed:
        page.fill("#code", member.code)
    page.check("[name=q2][value=yes]")
    step(page, texts.CHECK, texts.IS_THIS_IT)
    member.address = f"{member.vote.cluster.sites.urls['MI']}vote/{member.vote.key}"
    there = member.cast("yes")
    page.reload()
    says(page, COUNTS.while_open)
    assert (marks(page), number(page)) == ([], number(there))
    assert "q2" not in page.evaluate(STORED)


@pytest.mark.parametrize(
    ("member", "then"), [("secret", "reload"), ("named", "send again")], indirect=["member"]
)
@pytest.mark.sampled(2)
def test_the_successor_of_an_unanswered_ballot_is_not_called_earlier(member, then):
    page = member.check("yes")
    with bad_gateway(page, arrives=True):
        step(page, texts.CAST, UNKNOWN.heading)
        expect(page.get_by_role("button", name=texts.SEND_AGAIN)).to_be_enabled(timeout=30_000)
        later = number(member.elsewhere().cast("no"))
        if then == "send again":  # the page must not find out by itself
            page.evaluate("timesAsked++")
    if then == "reload":
        page.reload()
        says(page, COUNTS.while_open)
    else:
        step(page, texts.SEND_AGAIN, texts.LATER_COUNTS)
    assert (marks(page), number(page)) == ([], later)
    assert "q2" not in page.evaluate(STORED)


@kinds("named")
def test_choices_made_after_an_unanswered_ballot_stay(member):
    page = member.check("yes")
    with bad_gateway(page, arrives=True):
        step(page, texts.CAST, UNKNOWN.heading)
        page.go_back()
        page.check("[name=q2][value=no]")
    page.reload()
    says(page, EARLIER.while_open)
    assert marks(page) == ["no"]


@pytest.mark.parametrize(
    ("member", "then"), [("secret", "send again"), ("named", "arrives")], indirect=["member"]
)
@pytest.mark.sampled(2)
def test_the_page_finds_out_that_a_ballot_has_not_arrived(member, then):
    page = member.check("yes")
    with bad_gateway(page, arrives=False):
        with page.expect_request("**/vote/**") as lost:
            step(page, texts.CAST, UNKNOWN.heading)
        expect(page.get_by_role("button", name=texts.SEND_AGAIN)).to_be_enabled(timeout=30_000)
    expect(page.locator("main > .problem")).to_have_text(NO_BALLOT.while_open, timeout=30_000)
    assert UNKNOWN.heading not in page.inner_text("main") and page.locator(".chosen li").count()
    if then == "send again":
        step(page, texts.SEND_AGAIN, COUNTS.heading)
    else:
        page.request.fetch(lost.value)
        expect(page.locator(".present")).to_have_text(COUNTS.while_open, timeout=60_000)
    assert_forgotten(page)


class Unopened(Box):
    def must(self, key, kind, **fields):
        if kind is not OpenElection:
            super().must(key, kind, **fields)


@pytest.mark.parametrize("reloads", [False, True])
@kinds("named")
def test_choices_wait_for_a_vote_that_a_backup_has_unopened(member, reloads):
    restored = Member(member.browser, Unopened(member.vote.cluster).open(6), "named")

    def before_the_restore(route):  # the open vote answers in place of the restored one
        body = route.request.post_data and route.request.post_data.replace(
            restored.code, member.code
        )
        text = route.fetch(url=member.address, post_data=body).text()
        route.fulfill(body=text.replace(member.code, restored.code), content_type="text/html")

    restored.context.route("**/vote/**", before_the_restore)
    page = restored.check("yes")
    restored.context.unroute_all(behavior="wait")
    step(page, texts.CAST, REFUSED.heading)
    if reloads:
        page.reload()
    expect(page.get_by_text("Voting has not opened yet")).to_be_visible()
    for key in restored.vote.keys:
        Box.must(restored.vote, key, OpenElection)

    eventually(lambda: 'name="q2"' in page.request.get(restored.address).text())
    page.evaluate("document.dispatchEvent(new Event('visibilitychange'))")  # ends the pause
    expect(page.locator("[name=q2][value=yes]")).to_be_checked()
    step(page, texts.CHECK, texts.IS_THIS_IT)
    step(page, texts.CAST, COUNTS.heading)


@kinds("named")
def test_a_proxy_keeps_the_choices_for_another_member(member):
    page = member.check("yes")
    member.code = member.vote.codes[1]
    member.cast("no")
    page.reload()
    says(page, NO_BALLOT.while_open)
    assert marks(page) == ["yes"]


@kinds("secret")
def test_another_language_continues_in_the_same_tab(member):
    page = member.check("yes")
    page.locator(".languages summary").click()
    page.get_by_role("link", name="Polski").click()
    expect(page.locator("html[lang=pl] [name=q2][value=yes]")).to_be_checked()
    page.click("[value=check]")
    page.click("[value=cast]")
    page.locator(".receipt").wait_for()
    for _ in range(2):
        page.go_back()
    says(page, COUNTS.while_open)
    assert_forgotten(page)
    assert member.context.pages == [page]


@ALL_KINDS
@pytest.mark.sampled(3)
def test_choices_survive_a_refusal_because_of_another_device(member):
    page = member.check("yes")
    other = number(member.elsewhere().cast("no"))
    step(page, texts.CAST, EARLIER.heading)
    assert number(page) == other
    skip_pause(page)
    page.get_by_role("button", name=texts.VOTE_AGAIN).click()
    says(page, EARLIER.while_open)
    assert marks(page) == ["yes"]
    step(page, texts.CHECK, texts.IS_THIS_IT)
    step(page, texts.CAST, COUNTS.heading)


@pytest.mark.parametrize(
    ("member", "is_typed"), [("named", False), ("secret", True)], indirect=["member"]
)
def test_code_and_ranks_survive_the_skip_link_and_a_reload(member, is_typed):
    page = member.context.new_page()
    load(page, member.address if is_typed else f"{member.address}#{member.code}")
    page.press(".skip", "Enter")
    expect(page.locator("main")).to_be_focused()
    if is_typed:
        page.fill("#code", member.code.lower())
    page.locator(".pick").first.click()
    with bad_gateway(page, arrives=False):
        page.reload()
    page.reload()
    says(page, NO_BALLOT.while_open)
    assert page.locator(".ranked-row").count() == 1
    if is_typed:  # the next person at this device
        load(page, member.address)
        page.reload()
        assert page.input_value("#code") == "" and not page.locator(".ranked-row").count()


@kinds("named")
def test_back_and_a_reload_show_the_same_choices(member):
    page = member.check("yes")
    skip_pause(page)
    page.get_by_role("button", name=texts.CHANGE).click()
    page.check("[name=q2][value=no]")
    step(page, texts.CHECK, texts.IS_THIS_IT)
    for move in (page.go_back, page.go_back, page.go_back, page.reload, page.go_forward):
        move()
        expect(page.locator("[name=q2][value=no]")).to_be_checked()


@kinds("no scripts")
def test_without_scripts_the_history_shows_no_choice_that_was_cast(member):
    page = member.cast("yes")
    playwright = pytest.importorskip("playwright.sync_api")
    # The browser asks whether to send the form again. The page may be gone before the call returns.
    with page.expect_event("load"), suppress(playwright.Error):
        page.evaluate("history.back()")
    page.reload()
    says(page, COUNTS.while_open)
    assert_forgotten(page)
    page.go_back()
    expect(page.get_by_role("button", name=texts.CHECK)).to_be_visible()
    assert_forgotten(page)
