"""Members vote on the pages of four sites while processes are killed. Each of them counts once."""

from __future__ import annotations

import asyncio
import os
import time
from collections import Counter
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPException
from typing import TYPE_CHECKING, Any, TypeVar

import msgspec
import pytest

from ballot.client import Elections, new_id
from ballot.cluster.topology import MemberList, place
from ballot.election.codes import code_hash, new_code
from ballot.election.messages import (
    AddVoters,
    Command,
    CreateElection,
    ExtendElection,
    OpenElection,
    Paper,
    Recorded,
    Refused,
    roll_hash,
)
from ballot.report.stages import STAGES
from ballot.requests import GROUP, HOST, Outcome, slug
from ballot.web.voting import voter_texts as texts
from otp.testing import eventually
from tests.ballot.samples import definition
from tests.browser import PHONE, check_page, without_page_errors
from tests.system.elections.shared_cluster import SHARED, SharedCluster
from tests.system.sites.voters import ANSWERS, SECONDS_MAX, Member, send

if TYPE_CHECKING:
    from playwright.sync_api import Browser, BrowserContext, Page

pytestmark = SHARED


T = TypeVar("T")


def hash_of(code: str) -> bytes:
    """Returns what the log has of a code."""
    found = code_hash(code)
    assert found is not None
    return found


class Box:
    """A paper with a ranked question and a motion, and what its members were told."""

    def __init__(self, cluster: SharedCluster, key: str, members: int) -> None:
        self.cluster, self.key = cluster, key
        self.codes = [new_code(os.urandom(10)) for _ in range(members)]
        self.keys = (f"{key}-1", f"{key}-2")
        self.confirmed: dict[str, tuple[str, str]] = {}
        """By code: the first choice and the answer that the member saw in the box last."""

    def run(self, action: Callable[[Elections], Awaitable[T]]) -> T:
        """Runs commands of the officer, in a thread: Playwright has an event loop in this one."""

        async def connected() -> T:
            nodes = [self.cluster.socket_dir(node) for node in self.cluster.nodes]
            async with Elections(nodes, token=self.cluster.token) as elections:
                return await action(elections)

        with ThreadPoolExecutor(1) as thread:
            return thread.submit(asyncio.run, connected()).result()

    async def open(self, elections: Elections) -> None:
        hashes = tuple(map(hash_of, self.codes))
        paper = Paper(self.key, self.keys, len(hashes), roll_hash(hashes), "Two questions")
        for key, method in zip(self.keys, ("irv", "motion"), strict=True):
            what = msgspec.structs.replace(definition(method, roll="codes"), paper=paper)
            await self.must(elections, key, CreateElection, definition=what)
            await self.must(elections, key, AddVoters, credentials=hashes)
            await self.must(elections, key, OpenElection)

    async def must(self, elections: Elections, key: str, kind: Any, **fields: Any) -> None:
        command: Command = kind(command_id=new_id(), key=key, actor="officer", **fields)
        answer = await elections.command(command, timeout=SECONDS_MAX)
        assert isinstance(answer, Recorded), answer

    def close_by_schedule(self) -> None:
        """Chooses a closing time, and waits until the writers have closed both questions."""
        closes = int(time.time() * 1000) + 300

        async def extend(elections: Elections) -> None:
            for key in self.keys:
                await self.must(elections, key, ExtendElection, closes=closes)

        async def are_closed(elections: Elections) -> bool:
            outcomes = [await elections.outcome(key) for key in self.keys]
            return {o.status.status for o in outcomes if isinstance(o, Outcome)} == {"closed"}

        self.run(extend)
        eventually(lambda: self.run(are_closed), within=SECONDS_MAX)

    async def check(self, elections: Elections) -> None:
        """The results must equal a count by hand of what the members were told."""
        first, motion = [await elections.outcome(key, count=True) for key in self.keys]
        assert not isinstance(first, Refused) and first.result is not None
        assert not isinstance(motion, Refused) and motion.result is not None
        by_hand = [Counter(column) for column in zip(*self.confirmed.values(), strict=True)]
        assert first.result.ballots == motion.result.ballots == len(self.confirmed)
        assert Counter(first.result.rounds[0].tally) == by_hand[0]
        assert Counter(motion.result.tally or {}) == by_hand[1]

    def kill(self, node: str, path: str) -> None:
        with self.cluster.node(node) as handle:
            handle.kill(path)

    @property
    def urls(self) -> list[str]:
        return [*self.cluster.sites.urls.values()]

    def writer(self, key: str) -> str:
        return place(MemberList(tuple(self.cluster.nodes), 1), key)[0]

    def kill_all_kinds(self) -> None:
        """Kills a site, the writer of one question, and the node of the other one's writer."""
        self.kill(HOST, "sites/MI")
        self.kill(self.writer(self.keys[0]), f"{GROUP}/{slug(self.keys[0])}/copy")
        self.kill(HOST, f"nodes/{self.writer(self.keys[1])}")


@pytest.fixture(scope="module", autouse=True)
def sites(cluster: SharedCluster) -> None:
    pytest.importorskip("litestar")
    cluster.wait_for_sites()


def box(cluster: SharedCluster, members: int) -> Box:
    """Opens a new paper, and waits until all sites know both questions."""
    made = Box(cluster, f"vote/{os.urandom(4).hex()}", members)
    made.run(made.open)
    for url in made.urls:
        eventually(
            lambda url=url: texts.CHECK in send(url, made.key, None),
            within=SECONDS_MAX,
            ignoring=(OSError, HTTPException),
        )
    return made


# ------------------------------------------------------------ by HTTP


@pytest.mark.long
def test_members_who_saw_their_ballot_in_the_box_are_counted_once(cluster: SharedCluster) -> None:
    made = box(cluster, 21)
    with ThreadPoolExecutor(8) as pool:
        members = [Member(made, code, seed) for seed, code in enumerate(made.codes[:20])]
        living = [pool.submit(member.live) for member in members]
        made.kill_all_kinds()
        for life in living:
            life.result()
    made.close_by_schedule()
    assert len(made.confirmed) == 20
    made.run(made.check)
    late = {"code": made.codes[20], "action": "check"}
    Member(made, made.codes[20], 0).until(late, "Voting closed:")
    listed = Member(made, made.codes[0], 0).until(None, "Two questions", path="elections")
    assert all(f"/elections/{key}" in listed for key in made.keys)
    members[0].until(members[0].sent[-1], texts.IN_THE_BOX)  # it was there before the close


def test_bad_requests_get_one_clear_answer_and_reveal_nothing(cluster: SharedCluster) -> None:
    made, other = box(cluster, 2), box(cluster, 1)
    member = Member(made, made.codes[0], 1)
    member.vote()

    def answer(**form: str) -> str:
        page = member.until({"action": "check", **form}, "<main")
        return page[page.index("<main") : page.index("</main>")]

    for wrong in (other.codes[0], "0000-0000-0000-0000", hash_of(made.codes[0]).hex()[:16]):
        assert texts.WRONG_CODE in answer(code=wrong)
        assert texts.WRONG_CODE in answer(code=wrong, action="status")
    for short in ("", "K7RD", "<script>alert(1)</script>"):
        page = answer(code=short)
        assert texts.NO_CODE in page and "<script>" not in page
    assert "these have the same number, 1: b and c" in answer(
        code=made.codes[1], **{"q1.b": "1", "q1.c": "1"}
    )
    assert texts.NO_SUCH_VOTE in answer(code=made.codes[1], q2="perhaps")
    assert texts.IS_THIS_IT not in answer(code=made.codes[1], action="cast", id1="00", id2="zz")
    with ThreadPoolExecutor(8) as pool:  # somebody tries codes, and members still vote
        guesses = [pool.submit(answer, code=new_code(os.urandom(10))) for _ in range(200)]
        Member(made, made.codes[1], 2).vote()
        assert all(texts.WRONG_CODE in guess.result() for guess in guesses)
    assert STAGES["open"].present in answer(code=made.codes[1], action="status")
    assert texts.NO_SUCH_VOTE in send(made.urls[0], "no/where", None)
    made.close_by_schedule()
    made.run(made.check)


# ------------------------------------------------------------ in a browser


def step(page: Page, button: str, text: str) -> None:
    """Uses a button until a text is there. Without a script, people load the page again."""
    with without_page_errors():
        page.get_by_role("button", name=button).click(timeout=10_000)
    deadline = time.monotonic() + SECONDS_MAX
    while time.monotonic() < deadline:
        with without_page_errors():
            page.get_by_role("heading", name=text).first.wait_for(timeout=3_000)
            return
        with without_page_errors():
            if page.url.startswith("chrome-error") or not page.locator("main").count():
                page.reload()
    raise AssertionError(page.content()[-3000:])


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


SETTLE_MS = 300


def load(page: Page, url: str) -> None:
    """Opens a page as soon as its site answers."""
    eventually(lambda: _opened(page, url), within=SECONDS_MAX)


def _opened(page: Page, url: str) -> bool:
    with without_page_errors():
        if page.url.startswith("http"):  # a link with another code alone would load nothing
            page.goto("about:blank")
        return bool(page.goto(url)) and page.locator("form.ballot").count() == 1
    page.wait_for_timeout(SETTLE_MS)  # the page of an error would interrupt the next attempt
    return False


def vote_by_keyboard(page: Page, made: Box, site: str, code: str) -> None:
    load(page, f"{made.cluster.sites.urls[site]}vote/{made.key}#{code}")
    page.locator("button.pick", has_text="b").focus()
    page.keyboard.press("Enter")
    page.get_by_role("radio", name="no", exact=True).focus()
    page.keyboard.press("Space")
    page.get_by_role("button", name=texts.CHECK).focus()
    page.keyboard.press("Enter")
    page.get_by_role("heading", name=texts.IS_THIS_IT).wait_for()
    page.get_by_role("button", name=texts.CAST).focus()
    page.keyboard.press("Enter")
    page.get_by_role("heading", name=texts.IN_THE_BOX).wait_for()
    made.confirmed[code] = "b", "no"


def vote_without_script(page: Page, made: Box, site: str, code: str) -> None:
    load(page, f"{made.cluster.sites.urls[site]}vote/{made.key}#{code}")
    page.get_by_label(texts.CODE).fill(code.lower())
    page.get_by_label("c", exact=True).fill("1")
    page.get_by_label("yes", exact=True).check()
    step(page, texts.CHECK, texts.IS_THIS_IT)
    step(page, texts.CAST, texts.IN_THE_BOX)
    made.confirmed[code] = "c", "yes"


@pytest.mark.long
def test_a_whole_election_in_browsers(cluster: SharedCluster, browser: Browser) -> None:
    made = box(cluster, 32)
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
                made.kill_all_kinds()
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
    made.run(made.check)


@pytest.mark.long
def test_choices_go_along_to_another_community(cluster: SharedCluster, browser: Browser) -> None:
    made = box(cluster, 1)
    (code,) = made.codes
    page = browser.new_page()
    load(page, f"{cluster.sites.urls['MI']}vote/{made.key}#{code}")
    for name in "ca":
        page.locator("button.pick", has_text=name).click()
    page.get_by_role("button", name=f"a: {texts.UP}").click()
    page.get_by_role("radio", name="yes", exact=True).check()
    step(page, texts.CHECK, texts.IS_THIS_IT)
    page.go_back()
    assert page.locator(".ranked-row").count() == 2  # the step before, with its marks
    with cluster.node(HOST) as host:
        host.terminate_child("sites", "MI")
        try:
            page.get_by_role("button", name=texts.CHECK).click()
            page.get_by_text(texts.NO_ANSWER).wait_for()
            page.locator(".away").get_by_role("link", name="NY").click()
            page.get_by_text(STAGES["open"].missing).wait_for()
            assert page.url.startswith(cluster.sites.urls["NY"])
            step(page, texts.CHECK, texts.IS_THIS_IT)
            assert page.locator(".chosen").first.inner_text().split() == ["1", "a", "2", "c"]
            step(page, texts.CAST, texts.IN_THE_BOX)
        finally:
            host.restart_child("sites", "MI")
    made.confirmed[code] = "a", "yes"
    load(page, f"{cluster.sites.urls['TX']}vote/{made.key}#{code}")
    page.get_by_text(STAGES["open"].present).wait_for()
    page.close()
    made.close_by_schedule()
    made.run(made.check)
