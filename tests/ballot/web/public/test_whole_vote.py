"""A vote's key leads to all its results, and shows no more than the routes of each question."""

from __future__ import annotations

import asyncio
import math

import jsonschema
import pytest
from msgspec.structs import replace

pytest.importorskip("litestar")

from litestar.testing import TestClient

from ballot.election.messages import Paper
from ballot.election.projections import Figures
from ballot.installation import Installation
from ballot.office.draft.election_file import QUESTIONS_MAX
from ballot.report.rcvis import rcvis_json
from ballot.web.app import application
from ballot.web.audit.log_jobs import LogIsBroken
from ballot.web.base import jobs
from ballot.web.base.api_types import Broken, Count
from ballot.web.base.cluster_reader import KnownElection
from ballot.web.results import counts
from ballot.web.results.count_job import counted
from tests.ballot.election.counting.test_motion import TIED, tied
from tests.ballot.report.results import council, runoff
from tests.ballot.web.sites import RECORD, StillReader

API = "/api/elections"
RANKED, RESULT = runoff()
BROKEN = Broken("voters_removed", "nobody has agreed", "MI-A-1")
OLD_TIE = tied(is_old=True)
OLD_TIE.break_tie(TIED, ["yes"])
QUESTIONS = {
    "club/ranked": (RANKED, "closed", RESULT),
    "club/corrected": (OLD_TIE.sealed, "certified", OLD_TIE.result()),
    "club/shares": (replace(RANKED, roll="shares"), "closed", RESULT),
    "club/open": (RANKED, "open", RESULT),
    "club/opening": (RANKED, "opening", RESULT),
    "club/void": (RANKED, "voided", RESULT),
    "club/broken": (RANKED, "closed", BROKEN),
}
"""The definition, the status, and what a count would find."""


class Club(StillReader):
    """An unlisted site, to which tests add their votes."""

    def __init__(self):
        super().__init__([])
        self.installation = Installation(alone=True, lists_votes=False)
        self.outcomes = {}

    def add(self, vote, questions, *, lacking=()):
        paper = Paper(vote, (*questions, *lacking), 1, b"", "Meeting")
        for key, (definition, status, outcome) in questions.items():
            sealed = replace(definition, paper=paper)
            self._known[key] = KnownElection(key, RECORD, sealed, Figures(status), read_at=math.inf)
            self.outcomes[key] = outcome

    async def count(self, known, job):
        outcome = self.outcomes[known.key]
        if outcome is None:
            await asyncio.Event().wait()
        if outcome is BROKEN:
            raise LogIsBroken(BROKEN)
        count = Count("MI", "MI-A-1", 1, "", "", 0)
        return counted(known.key, known.stats.status, count, known.sealed, outcome)


@pytest.fixture(scope="module")
def club():
    club = Club()
    club.add("club/agm", QUESTIONS)
    return club


@pytest.fixture(scope="module")
def site(club):
    with TestClient(application(club), "http://127.0.0.1") as client:
        yield client


@pytest.fixture(autouse=True)
def jobs_in_this_process(monkeypatch):
    async def run_here(job, *arguments, kind=""):
        return job(*arguments)

    monkeypatch.setattr(counts, "run_nearest", Club.count)
    monkeypatch.setattr(jobs, "run", run_here)


@pytest.mark.parametrize("route", ["", "/results", "/results.csv", "/export.zip", "/figures"])
def test_the_key_of_a_vote_leads_to_its_questions(site, route):
    answer = site.get(f"{API}/club/agm{route}")
    assert (answer.status_code, answer.json()["questions"]) == (404, [*QUESTIONS])
    assert f"{API}/club/agm/questions" in answer.json()["error"]


def test_each_question_has_what_its_own_route_returns(site):
    vote = site.get(f"{API}/club/agm/questions").json()
    questions = {each.pop("election")["key"]: each for each in vote["questions"]}
    assert (vote["key"], vote["title"], [*questions]) == ("club/agm", "Meeting", [*QUESTIONS])

    for key, question in questions.items():
        own = site.get(f"{API}/{key}/results")
        if key in ("club/ranked", "club/corrected", "club/shares"):
            assert (own.status_code, question) == (200, {"results": own.json()})
        else:
            assert (own.status_code, question) == (409, {"results": None, **own.json()})

    names = {each.id: each.name for each in RANKED.contest.candidates}
    assert questions["club/ranked"]["results"]["names"] == names
    assert questions["club/corrected"]["results"]["corrected_result"]["winners"] == ["yes"]
    assert not questions["club/shares"]["results"]["result"].get("rounds")
    assert questions["club/broken"]["broken"]["rule"] == BROKEN.rule


@pytest.mark.parametrize("name", ["agm", "shares", "open", "opening", "void", "broken"])
def test_the_file_for_rcvis_is_refused_wherever_the_table_is(site, name):
    table = site.get(f"{API}/club/{name}/results.csv")
    file = site.get(f"{API}/club/{name}/rcvis.json")
    assert table.status_code in (403, 404, 409)
    assert (file.status_code, file.json()) == (table.status_code, table.json())


@pytest.mark.parametrize("name", ["shares", "open", "opening", "void", "broken"])
def test_the_download_of_a_vote_is_refused_with_any_of_its_exports(club, site, monkeypatch, name):
    async def export(reader, known, *arguments, kind):
        return known.key.encode()

    monkeypatch.setattr("ballot.web.results.exports.run_nearest", export)
    keys = [f"club/{name}-vote-{n}" for n in (1, 2)]
    kinds = QUESTIONS["club/ranked"], QUESTIONS[f"club/{name}"]
    club.add(f"club/{name}-vote", dict(zip(keys, kinds, strict=True)))
    assert site.get(f"{API}/{keys[0]}/export.zip").status_code == 200

    own = site.get(f"{API}/{keys[1]}/export.zip")
    assert own.status_code in (403, 409)
    for key in (f"club/{name}-vote", keys[0]):
        whole = site.get(f"{API}/{key}/vote.zip")
        assert (whole.status_code, whole.json()) == (own.status_code, own.json())


@pytest.mark.long
@pytest.mark.parametrize("name", ["ranked", "shares", "open", "void"])
def test_the_page_of_a_vote_offers_its_download_only_if_there_is_one(club, site, name):
    kinds = QUESTIONS["club/ranked"], QUESTIONS[f"club/{name}"]
    key = f"club/{name}-page"
    club.add(key, {f"{key}-{n}": kind for n, kind in enumerate(kinds)})
    page = site.get(f"/elections/{key}")
    assert page.status_code == 200
    assert (f'href="{API}/{key}/vote.zip"' in page.text) == (name == "ranked")


@pytest.mark.long
@pytest.mark.parametrize("name", ["ranked", "open"])
def test_the_results_of_a_single_server_warn_of_its_administrator(club, site, name):
    key = f"club/{name}-warning"
    club.add(key, {f"{key}-{n}": QUESTIONS[f"club/{name}"] for n in (1, 2)})
    page = site.get(f"/elections/{key}").text
    assert ("trusting its administrator" in page) == (name == "ranked")


@pytest.mark.long
def test_only_a_count_with_public_rounds_offers_the_file_for_rcvis(club, site):
    definition, result = council()
    club.add("club/stv", {"club/stv": (definition, "closed", result)})
    assert site.get(f"{API}/club/stv/rcvis.json").text == rcvis_json(definition, result)

    for name, status in {"stv": 200, "ranked": 200, "shares": 403, "corrected": 404}.items():
        url = f"{API}/club/{name}/rcvis.json"
        assert site.get(url).status_code == status
        assert (url in site.get(f"/elections/club/{name}").text) == (status == 200)


def test_the_key_of_a_question_gives_only_that_question(site):
    vote = site.get(f"{API}/club/open/questions").json()
    assert vote["title"] == RANKED.title
    assert [each["election"]["key"] for each in vote["questions"]] == ["club/open"]


@pytest.mark.long
def test_a_part_of_an_unlisted_key_leads_nowhere(club, site):
    club.add("club/roof-xyz", {f"club/roof-xyz-{n}": QUESTIONS["club/open"] for n in (1, 2)})
    for route in ("", "/questions"):
        answer = site.get(f"{API}/club/roof{route}")
        assert answer.status_code == 404 and "xyz" not in answer.text


@pytest.mark.long
def test_a_contested_key_leads_to_neither_vote(club, site):
    for name in ("ours", "theirs"):
        club.add("club/both", {f"club/{name}-{n}": QUESTIONS["club/open"] for n in (1, 2)})
    answer = site.get(f"{API}/club/both")
    assert (answer.status_code, [*answer.json()]) == (404, ["error"])
    assert site.get(f"{API}/club/both/questions").status_code == 503


@pytest.mark.long
def test_the_longest_vote_needs_one_request(club, site, monkeypatch):
    monkeypatch.setattr("ballot.web.public.whole_vote.ANSWER_SECONDS_MAX", None)
    keys = [f"club/long-{n}" for n in range(1, QUESTIONS_MAX + 1)]
    club.add("club/long", dict.fromkeys(keys, QUESTIONS["club/ranked"]))
    questions = site.get(f"{API}/club/long/questions").json()["questions"]
    assert [each["results"]["key"] for each in questions] == keys


@pytest.mark.long
def test_an_incomplete_vote_is_unavailable(club, site, monkeypatch):
    club.add("club/new", {"club/new-1": QUESTIONS["club/open"]}, lacking=["club/new-2"])
    assert site.get(f"{API}/club/new/questions").status_code == 503

    monkeypatch.setattr("ballot.web.public.whole_vote.ANSWER_SECONDS_MAX", 0)
    club.add("club/slow", {"club/slow": (RANKED, "closed", None)})
    assert site.get(f"{API}/club/slow/questions").status_code == 503


@pytest.mark.long
def test_the_etag_changes_with_the_status_and_with_the_result(club, site):
    club.add("club/tag", {"club/tag": QUESTIONS["club/open"]})
    url = f"{API}/club/tag/questions"
    other = replace(RESULT, winners=())
    for status, decisions, result in (
        ("closed", 0, RESULT),
        ("closed", 1, other),
        ("voided", 1, other),
    ):
        cached = {"if-none-match": site.get(url).headers["etag"]}
        assert site.get(url, headers=cached).status_code == 304
        club.known("club/tag").stats = Figures(status, tie_decisions=decisions)
        club.outcomes["club/tag"] = result
        assert site.get(url, headers=cached).status_code == 200


@pytest.mark.long
@pytest.mark.parametrize("route", ["questions", "results", "rcvis.json"])
def test_results_and_refusals_fit_their_description(site, route):
    described = site.get("/api/openapi.json").json()
    responses = described["paths"][f"{API}/{{facility}}/{{id}}/{route}"]["get"]["responses"]
    for key in ("club/agm", *QUESTIONS):
        answer = site.get(f"{API}/{key}/{route}")
        content = responses[str(answer.status_code)]["content"]["application/json"]
        schema = {**content["schema"], "components": described["components"]}
        jsonschema.Draft202012Validator(schema).validate(answer.json())
