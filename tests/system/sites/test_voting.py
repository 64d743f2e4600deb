"""Members vote on the pages of four sites while processes are killed. Each of them counts once."""

from __future__ import annotations

import os
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import TYPE_CHECKING, Any

import pytest

from ballot.election.codes import code_hash, new_code
from ballot.web.voting import voter_texts as texts
from ballot.web.voting.ballot_states import STATES
from tests.support.browser import PHONE, check_page, expect
from tests.system.elections.clusters import (
    IN_MEMORY,
    KILLS_SITES,
    AnyCluster,
)
from tests.system.elections.memory_cluster import MemoryCluster
from tests.system.visitors import waits
from tests.system.visitors.officers import Browser
from tests.system.visitors.pages import ballot_page, request
from tests.system.visitors.tabs import load, step
from tests.system.visitors.voters import ANSWERS, Box, Member

if TYPE_CHECKING:
    from playwright.sync_api import Browser, BrowserContext, Page

# ------------------------------------------------------------ by HTTP


@KILLS_SITES
@pytest.mark.long
def test_members_who_saw_their_ballot_in_the_box_are_counted_once(cluster: AnyCluster) -> None:
    made = Box(cluster).open(21)
    with ThreadPoolExecutor(8) as pool:
        members = [Member(made, code, seed) for seed, code in enumerate(made.codes[:20])]
        living = [pool.submit(member.live) for member in members]
        made.kill_all_kinds("MI")
        for life in living:
            life.result()
    made.close_by_schedule()
    assert len(made.confirmed) == 20
    made.check()
    late = {"code": made.codes[20], "action": "check"}
    Member(made, made.codes[20], 0).send(late, "Voting closed:")
    listed = request(f"{made.urls[0]}elections/{made.key}").page
    assert "Two questions" in listed and all(f"/elections/{key}" in listed for key in made.keys)
    members[0].send(members[0].sent[-1], texts.IN_THE_BOX)  # it was there before the close


@pytest.mark.long
@IN_MEMORY
def test_bad_requests_get_one_clear_answer_and_reveal_nothing(cluster: AnyCluster) -> None:
    made, other = Box(cluster).open(2), Box(cluster).open(1)
    member = Member(made, made.codes[0], 1)
    member.vote()

    def answer(**form: str) -> str:
        page = member.send({"action": "check", **form}, "<main")
        return page[page.index("<main") : page.index("</main>")]

    for wrong in (other.codes[0], "0000-0000-0000-0000", code_hash(made.codes[0]).hex()[:16]):
        assert texts.WRONG_CODE in answer(code=wrong)
        assert texts.WRONG_CODE in answer(code=wrong, action="status")
    for short in ("", "K7RD", "<script>alert(1)</script>"):
        page = answer(code=short)
        assert texts.NO_CODE in page and "<script>" not in page
    assert "the same number, 1, to b and c" in answer(
        code=made.codes[1], **{"q1.b": "1", "q1.c": "1"}
    )
    assert texts.NO_SUCH_VOTE in answer(code=made.codes[1], q2="perhaps")
    assert texts.IS_THIS_IT not in answer(code=made.codes[1], action="cast", id1="00", id2="zz")
    with ThreadPoolExecutor(8) as pool:  # somebody tries codes, and members still vote
        guesses = [pool.submit(answer, code=new_code(os.urandom(10))) for _ in range(200)]
        Member(made, made.codes[1], 2).vote()
        assert all(texts.WRONG_CODE in guess.result() for guess in guesses)
    assert STATES["counts"].while_open in answer(code=made.codes[1], action="status")
    assert texts.NO_SUCH_VOTE in ballot_page(made.urls[0], "no/where").page
    made.close_by_schedule()
    made.check()


# ------------------------------------------------------------ in a browser


def vote(page: Page, made: Box, site: str, code: str, first: str, answer: str) -> None:
    """Votes with the personal link, as most members do."""
    load(page, f"{made.cluster.sites.urls[site]}vote/{made.key}#{code}")
    page.locator("button.pick", has_text=first).click()
    page.get_by_text(answer.capitalize(), exact=True).or_(
        page.get_by_text(answer, exact=True)
    ).first.click()
    step(page, texts.CHECK, texts.IS_THIS_IT)
    step(page, texts.CAST, texts.IN_THE_BOX)
    made.confirmed[code] = first, answer


def vote_by_keyboard(page: Page, made: Box, site: str, code: str) -> None:
    load(page, f"{made.cluster.sites.urls[site]}vote/{made.key}#{code}")
    page.locator("button.pick", has_text="b").focus()
    page.keyboard.press("Enter")
    page.get_by_role("radio", name="no", exact=True).focus()
    page.keyboard.press("Space")
    page.get_by_role("button", name=texts.CHECK).focus()
    page.keyboard.press("Enter")
    expect(page.get_by_role("heading", name=texts.IS_THIS_IT)).to_be_visible()
    page.get_by_role("button", name=texts.CAST).focus()
    page.keyboard.press("Enter")
    expect(page.get_by_role("heading", name=texts.IN_THE_BOX)).to_be_visible()
    made.confirmed[code] = "b", "no"


def vote_without_script(page: Page, made: Box, site: str, code: str) -> None:
    load(page, f"{made.cluster.sites.urls[site]}vote/{made.key}#{code}")
    page.get_by_label(texts.CODE).fill(code.lower())
    page.get_by_label("c", exact=True).fill("1")
    page.get_by_label("yes", exact=True).check()
    step(page, texts.CHECK, texts.IS_THIS_IT)
    step(page, texts.CAST, texts.IN_THE_BOX)
    made.confirmed[code] = "c", "yes"


@KILLS_SITES
@pytest.mark.long
@pytest.mark.very_long
def test_a_whole_election_in_browsers(cluster: AnyCluster, browser: Browser) -> None:
    made = Box(cluster).open(32)
    codes = iter(made.codes)
    problems: list[str] = []

    def open_page(**options: Any) -> tuple[BrowserContext, Page]:
        context = browser.new_context(**options)
        page = context.new_page()
        page.on("pageerror", lambda error: problems.append(str(error)))
        return context, page

    phone: Any = {"viewport": {"width": PHONE, "height": 740}, "has_touch": True}
    with ThreadPoolExecutor(4) as pool:
        members = [Member(made, next(codes), seed) for seed in range(20)]
        living = [pool.submit(member.live) for member in members]
        for number, site in enumerate(("CA", "MI", "NY", "TX")):
            context, page = open_page(**phone)
            if number == 1:
                made.kill_all_kinds(site)
                waits.answered(partial(ballot_page, cluster.sites.urls[site], made.key))
            vote(page, made, site, next(codes), "abc"[number % 3], ANSWERS[number % 3])
            check_page(page)
            context.close()
        for site in ("CA", "NY"):
            context, page = open_page()
            vote_by_keyboard(page, made, site, next(codes))
            context.close()
            context, page = open_page(java_script_enabled=False)
            vote_without_script(page, made, site, next(codes))
            context.close()
        for first, second in (("CA", "TX"), ("NY", "MI")):
            code = next(codes)
            context, page = open_page()
            vote(page, made, first, code, "a", "yes")
            vote(page, made, second, code, "b", "no")
            context.close()
        for life in living:
            life.result()
    for code in codes:  # two more on large screens
        context, page = open_page()
        vote(page, made, "CA", code, "c", "abstain")
        context.close()
    assert problems == []
    assert len(made.confirmed) == 32
    made.close_by_schedule()
    made.check()


@IN_MEMORY
@pytest.mark.long
def test_choices_go_along_to_another_community(cluster: MemoryCluster, browser: Browser) -> None:
    made = Box(cluster).open(1)
    (code,) = made.codes
    page = browser.new_page()
    load(page, f"{cluster.sites.urls['MI']}vote/{made.key}#{code}")
    for name in "ca":
        page.locator("button.pick", has_text=name).click()
    page.get_by_role("button", name=f"a: {texts.UP}").click()
    page.get_by_role("radio", name="yes", exact=True).check()
    step(page, texts.CHECK, texts.IS_THIS_IT)
    page.go_back()
    expect(page.locator(".ranked-row")).to_have_count(2)  # the step before, with its marks
    with cluster.without_site("MI"):
        page.get_by_role("button", name=texts.CHECK).click()
        expect(page.get_by_text(texts.NO_ANSWER)).to_be_visible()
        page.locator(".away").get_by_role("link", name="NY").click()
        expect(page.get_by_text(STATES["no ballot"].while_open)).to_be_visible()
        assert page.url.startswith(cluster.sites.urls["NY"])
        step(page, texts.CHECK, texts.IS_THIS_IT)
        assert page.locator(".chosen").first.inner_text().split() == ["1", "a", "2", "c"]
        step(page, texts.CAST, texts.IN_THE_BOX)
    made.confirmed[code] = "a", "yes"
    load(page, f"{cluster.sites.urls['TX']}vote/{made.key}#{code}")
    expect(page.get_by_text(STATES["counts"].while_open)).to_be_visible()
    page.close()
    made.close_by_schedule()
    made.check()
