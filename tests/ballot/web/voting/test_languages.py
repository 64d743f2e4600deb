"""Pages of members in a made-up language: it shows each text that nobody can translate."""

from __future__ import annotations

import asyncio
import re

import pytest

from ballot.election.counting.result import with_notes
from ballot.election.history import Change
from ballot.election.phrases import Phrase
from ballot.i18n.language import Language, languages, say, speaking
from ballot.office.draft.form import DraftForm, QuestionForm, definitions
from ballot.report.action_words import WORDS_OF_KIND
from ballot.report.history import SENTENCES, history_lines
from ballot.report.html import Site
from ballot.report.minutes import minutes, question
from ballot.report.names import with_usual_answers
from ballot.report.result_page import Link, ResultPage, SiteCount, render
from ballot.report.stages import STAGES
from ballot.web.audit.audited_log import with_log
from ballot.web.base import jobs
from ballot.web.base.api_types import CopyInfo, Count, ElectionDetails, ElectionInfo, Turnout
from ballot.web.base.responses import NOT_CONNECTED
from ballot.web.public.election_pages import Listed, copy_sentence, election_page, elections_page
from ballot.web.results import other_sites
from ballot.web.results.count_job import counted, translated_pages
from ballot.web.voting import TEMPLATES, voter_texts
from tests.ballot.messages import messages
from tests.ballot.report import results
from tests.ballot.web.sites import StillReader, get, known, running
from tests.ballot.web.voting.test_ballot_page import FORM, KEYS, Writers, vote
from tests.support.browser import DESKTOP, PHONE, check_page, chromium

pytest.importorskip("litestar")

OFFICERS = {"Two questions", *KEYS, "yes", "no", "abstain"}
"""What officers have written, and names."""
TITLES = {"Mayor of Alderbay", "Mayor of a Large Town", "Committee", "Site of the fair", "Boat"}
TITLES |= {"Shall we buy the boathouse?", "English"}
HISTORY = [
    Change(number=n, id="", at=0, kind=kind, by=("Ann", "Bo"), officers=("Ann",), **given)
    for n, (kind, given) in enumerate(
        [
            *((kind, {}) for kind in (*SENTENCES, "new_kind")),
            *(("action_requested", {"asks_for": kind}) for kind in WORDS_OF_KIND),
            ("action_requested", {"asks_for": "voters_removed", "new_codes": 1}),
            ("action_declined", {"asks_for": "mails_sent", "mail": "reminder", "own_text": True}),
            ("voters_removed", {"members": 3, "new_codes": 3}),
            ("slips_counted", {"slips": 3, "slips_given": 4}),
            ("opening_reported", {"community": "MI", "step": "outer", "refused": "few"}),
        ]
    )
]
OUTSIDE = """[...document.querySelectorAll("body *")].flatMap(each => [...each.childNodes])
  .filter(node => node.nodeType === 3 && !node.parentElement.closest("script, style, .languages"))
  .map(node => node.data.trim()).filter(text => text)"""


class MadeUp(Language):
    """Puts each message between brackets, and makes it 40% longer. Refuses unknown ones."""

    code, name, is_checked = "eo", "Esperanto", False

    def __init__(self):
        super().__init__("?lang=eo")
        self.known = {each for m in messages() for each in ([m] if isinstance(m, str) else m)}

    def text(self, text):
        assert text in self.known, text
        words = text.split(" ")
        return (
            f"⟦{text}{' ' + ' '.join(words[: -(-len(words) * 2 // 5)]) if text[0] != '{' else ''}⟧"
        )

    def form(self, n, one, many):
        return self.text(one if n == 1 else many)


def outside(text):
    """What stands outside all brackets. A text can contain others, or is cut in a diagram."""
    before = None
    while text != before:
        before, text = text, re.sub(r"⟦[^⟦⟧]*[⟧…]", "", text)
    return text


def pages():
    """Each step of the ballot page, as HTML."""
    for method in ("motion", "irv", "star", "approval", "stv-scottish-wigm"):
        yield asyncio.run(vote(Writers("open", "open"), {}, method).answer("")).content
    yield asyncio.run(vote(Writers("open", "open"), FORM).answer("check")).content
    yield asyncio.run(vote(Writers("open", "open"), FORM).answer("cast")).content
    yield asyncio.run(vote(Writers("open", "open"), {"code": ["x"]}).answer("status")).content
    closed = Writers("closed", "closed")
    yield asyncio.run(vote(closed, {}, status="closed").answer("")).content
    for alone in (False, True):
        warning = say(voter_texts.ONE_COMPUTER)
        yield TEMPLATES.fill("secrecy.html", site=Site("MI"), warning=warning, alone=alone)


@pytest.mark.parametrize(
    ("width", "checks_layout"),
    [
        (PHONE, False),
        pytest.param(PHONE, True, marks=pytest.mark.long),
        pytest.param(DESKTOP, True, marks=pytest.mark.long),
    ],
)
def test_members_read_one_language_and_officers_texts(width, checks_layout):
    known = {"English"}
    with speaking(MadeUp()):
        shown = [*pages()]
    with chromium() as browser:
        page = browser.new_page()
        page.set_viewport_size({"width": width, "height": 800})
        for content in shown:
            page.set_content(re.sub(r"<script.*?</script>", "", content, flags=re.DOTALL))
            if checks_layout:
                check_page(page)
            texts = map(outside, page.evaluate(OUTSIDE))
            left = {each.strip(" .:") for each in texts if re.search("[A-Za-z]{2}", each)}
            numbers = {*page.locator(".ballot-numbers code").all_text_contents()}
            assert left <= known | OFFICERS | numbers, left


def result_pages():
    """All kinds of results, their minutes, a list of elections, and one without a result."""
    sites = (SiteCount("MI", "21:14", "7f3a"), SiteCount("CA", missing=say(other_sites.NOT_YET)))
    history = tuple(history_lines(HISTORY, ""))
    for name, make in results.ELECTIONS.items():
        if name == "hostile":
            continue
        definition, result = make()
        yield render(
            ResultPage(
                definition=definition,
                result=result,
                status="closed",
                sites=sites,
                precincts={"Ward 1": {"a": 1}, "Ward 2": {"a": 3}} if name == "runoff" else {},
                downloads=(Link(say("All figures"), "x", say("JSON, for programs")),),
                history=history,
                source=copy_sentence("MI", CopyInfo("MI-A-1", True, 9, 0)),
                site=Site("MI", key="lake/boat"),
                closed=1_801_414_800_000,
            )
        )
        yield minutes(definition.title, [question(definition, result, "closed", 9_999)], history)
    info = ElectionInfo("lake/boat", "Boat", "open", Turnout(40, 0, False))
    listed = [Listed(info, stage, (), "") for stage in STAGES.values()]
    yield elections_page(Site("MI"), listed, next="a", problem=say(NOT_CONNECTED))
    details = ElectionDetails(info, results.runoff()[0], CopyInfo("CA-A-1", True))
    yield election_page(Site("MI", key="lake/boat"), details, STAGES["open"], history=history)


@pytest.mark.long
def test_results_are_in_the_language_of_the_reader():
    with speaking(MadeUp()):
        shown = [*result_pages()]
    names = r"Candidate Num(ber\d+|…)|Ward \d|\b[A-D]\b|[a-f0-9]{64}|\b(MI|UTC|Ann|Bo)\b"
    with chromium() as browser:
        page = browser.new_page(viewport={"width": PHONE, "height": 800})
        for content in shown:
            page.set_content(re.sub(r"<script.*?</script>", "", content, flags=re.DOTALL))
            check_page(page)
            texts = [re.sub(names, "", outside(each)) for each in page.evaluate(OUTSIDE)]
            left = {each for each in texts if re.search("[A-Za-z]{3}", each)}
            assert left <= TITLES, left


def answers(**own):
    """The answers to a motion as a member reads them."""
    form = DraftForm(title="Boat", questions=(QuestionForm(title="A boat?", **own),))
    (sealed,) = definitions(form, "lake/boat").values()
    return [each.name for each in with_usual_answers(sealed).contest.candidates]


def test_answers_that_officers_have_left_are_in_the_language_of_the_reader():
    with speaking(languages()["pl"]):
        assert answers() == ["Tak", "Nie", "Wstrzymuję się"]
        assert answers(yes="Oui", no="Non") == ["Oui", "Non", "Wstrzymuję się"]
    assert answers() == ["Yes", "No", "Abstain"]


def test_a_translated_page_says_so():
    with speaking(languages()["pl"]):
        page = asyncio.run(vote(Writers("open", "open"), FORM).answer("check")).content
    assert '<html lang="pl">' in page and "Tłumaczenie maszynowe." in page
    assert '<a class="language" href="?lang=de"' in page and 'href="?lang=pl"' not in page


def test_links_keep_the_language(monkeypatch):
    definition, result = results.runoff()
    result = with_notes(result, Phrase("{number} ballots were on paper.", number=2))
    tasks = []

    async def run(job, *arguments, kind=""):
        tasks.append(job)
        if job is translated_pages:
            return job(*arguments)
        how = Count("MI", "MI-A-1", 9, "", "", 0)
        return counted("lake/chair", "certified", how, definition, result)

    monkeypatch.setattr(jobs, "run", run)
    reader = StillReader([known("lake/chair", definition, "certified")])
    page = "/elections/lake/chair"
    with running(reader) as port:
        for path, language, won, link in (
            (page, "en", "B wins", 'href="/"'),
            (f"{page}?lang=pl", "pl", "Wygrywa B", 'href="/?lang=pl"'),
            (f"{page}?lang=../de", "en", "B wins", 'href="/elections/lake/chair/map"'),
            (f"{page}/frame?lang=pl", "pl", "Wygrywa B", f'href="{page}?lang=pl"'),
            ("/?lang=ar", "ar", "<strong>", f'href="{page}?lang=ar"'),
            ("/?lang=pl", "pl", "Wygrywa B", f'href="{page}?lang=pl"'),
        ):
            status, text = get(port, path)
            found = status, f'<html lang="{language}"' in text, won in text, link in text
            assert found == (200, True, True, True), path
        note = languages()["pl"].text("{number} ballots were on paper.").format(number=2)
        assert "on paper" not in note and note in get(port, f"{page}?lang=pl")[1]
        assert "Nie ma głosowania lake/no" in get(port, "/elections/lake/no?lang=pl")[1]
        assert "There is no election" in get(port, "/api/elections/lake/no?lang=pl")[1]
    assert tasks == [with_log, translated_pages]  # another language needs no count, and is kept
