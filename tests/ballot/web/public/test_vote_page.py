"""The page of a whole vote has the bars of its questions' pages, and nothing that they withhold."""

import random
import re
from collections import Counter

import pytest
from msgspec.structs import replace

pytest.importorskip("litestar")

from litestar.testing import TestClient

from ballot.election.counting.tally import CountInputs, count
from ballot.election.messages import Candidate
from ballot.election.validation import KIND_OF_METHOD, numbers_to_choice
from ballot.web.app import application
from ballot.web.base import jobs
from ballot.web.results import counts
from tests.ballot.samples import definition
from tests.ballot.web.board_site import words
from tests.ballot.web.public.test_whole_vote import QUESTIONS, Club
from tests.support.browser import DESKTOP, PHONE, check_page

pytestmark = pytest.mark.long

NAMES = [
    f"{first} {last}"
    for first in ("Amara", "Benedikt", "Catherine", "Dmitri", "Elif")
    for last in ("Okonkwo", "Lindqvist")
]
VOTERS, MEMBERS = 61, 122
STV = "stv-scottish-wigm"


def question(method, seats=1, **rules):
    """Returns a final result with ten candidates."""
    sample, rng = definition(method), random.Random(seats)
    people = tuple(Candidate(f"c{n}", name) for n, name in enumerate(NAMES))
    rules = replace(sample.contest.rules, **rules)
    contest = replace(sample.contest, candidates=people, seats=seats, rules=rules)
    marks = range(1, 6) if KIND_OF_METHOD[method] in "rs" else [1]
    ballots = Counter(
        numbers_to_choice(contest, {rng.choice(people).id: mark for mark in marks})
        for _ in range(VOTERS)
    )
    sealed = replace(sample, title="Board", contest=contest)
    return sealed, "certified", count(sealed, ballots, CountInputs(lot="seed", eligible=MEMBERS))


@pytest.fixture(scope="module")
def site():
    club = Club()
    with TestClient(application(club), "http://127.0.0.1") as client:
        yield club, client


@pytest.fixture
def work(monkeypatch):
    """The counts and other jobs so far. They run in this process."""
    done = []

    async def count_here(club, known, job):
        done.append(job)
        return replace(await club.count(known, job), eligible=MEMBERS)

    async def run_here(job, *arguments, kind=""):
        done.append(job)
        return job(*arguments)

    monkeypatch.setattr(counts, "run_nearest", count_here)
    monkeypatch.setattr(jobs, "run", run_here)
    return done


@pytest.fixture
def hold(site, work):
    """Returns the page of a new vote and those of its questions, which are counted first."""
    club, client = site

    def hold(*questions, language="en"):
        key = f"club/vote{len(club.outcomes)}"
        keyed = {f"{key}-{n}": each for n, each in enumerate(questions)}
        club.add(key, keyed)
        own = [client.get(f"/elections/{each}?lang={language}").text for each in keyed]
        work.clear()
        page = client.get(f"/elections/{key}?lang={language}")
        assert page.status_code == 200
        return page.text, own

    return hold


def charts(page):
    return re.findall(r'(?s)<ul class="bars">.*?</p>', page)


@pytest.mark.parametrize("language", ["en", "ar"])
@pytest.mark.parametrize("small_bytes", [0, 10**6])
def test_each_method_has_its_own_bars_without_another_count(
    hold, work, monkeypatch, small_bytes, language
):
    monkeypatch.setattr(counts, "SMALL_BYTES_MAX", small_bytes)
    questions = [question(method) for method in KIND_OF_METHOD if method != "motion"]
    questions += [question("star", 3), question(STV, 3, min_turnout="60% of all members")]
    page, own = hold(*questions, QUESTIONS["club/corrected"], language=language)
    assert charts(page) == [charts(each)[0] for each in own]
    assert not work


@pytest.mark.parametrize("name", ["shares", "open", "opening", "void", "broken"])
def test_withheld_numbers_stay_withheld(hold, name):
    page, own = hold(question("irv"), QUESTIONS[f"club/{name}"])
    assert charts(page) == charts(own[0])


def test_the_turnout_stands_once_unless_it_differs(hold):
    board, turnout = question("irv"), "Turnout: 61 of 122"
    assert hold(board, board)[0].count(turnout) == 1
    assert hold(board, board, QUESTIONS["club/corrected"])[0].count(turnout) == 2


@pytest.mark.parametrize("language", ["en", "ar"])
def test_many_winners_are_a_list(hold, language):
    board = question(STV, 5)
    page, _ = hold(board, question(STV, 3), language=language)
    (listed,) = re.findall(r'(?s)<ul class="winners".*?</ul>', page)
    winners = [NAMES[int(id[1:])] for id in board[2].winners]
    assert words(listed) == " ".join(winners)
    assert winners[0] not in re.search('class="outcome">[^;/]*', page)[0]


@pytest.mark.parametrize("method", [STV, "stv-meek", "star"])
def test_ten_questions_of_ten_candidates_fit_into_100_kib(hold, method):
    page, _ = hold(*[question(method, 9)] * 10, language="uk")  # two bytes for each letter
    assert len(charts(page)) == 10
    assert len(page.encode()) <= 100 * 1024


def test_an_outcome_does_not_wait_for_its_bars(hold, monkeypatch):
    async def busy(self, known):
        raise jobs.CountError("busy")

    monkeypatch.setattr(counts.Counts, "overview", busy)
    page, _ = hold(question("irv"), question("irv"))
    assert page.count('class="card missing"') == page.count('class="outcome"') == 2


def test_the_warning_of_a_single_server_has_a_link(hold):
    page, own = hold(question("irv"), question("irv"))
    for each in (page, *own):
        assert len(re.findall(r'trusting its administrator[^<]*<a href="/secrecy', each)) == 1


@pytest.mark.parametrize(("language", "width"), [("en", DESKTOP), ("ar", PHONE)])
def test_the_page_is_accessible(hold, browser, language, width):
    page, _ = hold(question(STV, 5), QUESTIONS["club/open"], language=language)
    with browser.new_page(viewport={"width": width, "height": 800}) as tab:
        tab.set_content(re.sub(r"(?s)<script.*?</script>", "", page))
        check_page(tab)
