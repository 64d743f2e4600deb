"""A vote whose members read several languages, with real sites and a browser."""

from __future__ import annotations

import csv
import io

import pytest

from ballot.i18n.language import languages
from otp.testing import eventually
from tests.ballot.messages import messages
from tests.browser import PHONE, check_page, chromium
from tests.system.elections.shared_cluster import SHARED, SharedCluster
from tests.system.sites.officers import SECONDS_MAX
from tests.system.sites.test_office_rights import Board
from tests.system.sites.voters import send

pytestmark = SHARED
LIST = """name;email;Sprache
Ann;ann@x.example;Polski
Ben;ben@x.example;de
Cy;cy@x.example;en
Dia;dia@x.example;العربية
Eva;eva@x.example;
"""
CODES = ("pl", "de", "en", "ar", "fr")
CLOSES = {
    "pl": "Koniec głosowania: czwartek, 1 stycznia 2099, 10:00",
    "de": "Die Abstimmung endet: Donnerstag, 1. Januar 2099, 10:00",
    "en": "Voting closes: Thursday, 1 January 2099, 10:00",
    "ar": "الخميس، 1 يناير 2099، 10:00",
    "fr": "Fin du vote : jeudi 1 janvier 2099, 10:00",
}
TEXTS = """[...document.querySelectorAll("body *")].flatMap(each => [...each.childNodes])
  .filter(node => node.nodeType === 3 && !node.parentElement.closest("script, style, .languages"))
  .map(node => node.data.trim())"""


def foreign(page, language):
    """The messages on a page that are not in its language."""
    others = {text for text in messages() if isinstance(text, str) and language.text(text) != text}
    return others & {*page.evaluate(TEXTS)}


@pytest.mark.long
def test_each_member_votes_in_one_language(cluster: SharedCluster) -> None:
    pytest.importorskip("litestar")
    cluster.wait_for_sites()
    board = Board(cluster)
    paper = {"method1": "motion", "closes": "2099-01-01T10:00", "language": "fr"}
    path = board.mia.new_vote("Nowa łódź?", **paper)
    key = path.removeprefix("/office/")
    listed = board.mia.send(f"{path}/members", {"revision": "1"}, file=LIST.encode())
    assert "Polski" in listed.text
    seal = {"action": "seal", "revision": board.max.revision(path)}
    assert board.max.send(path, seal).location == path

    letters = board.mia.send(f"{path}/links", {"who": "all", "form": "letters"}).text
    assert [code for code in CODES if CLOSES[code] not in letters] == []
    table = board.mia.send(f"{path}/links", {"who": "all", "form": "table"}).page
    links = [row["link"] for row in csv.DictReader(io.StringIO(table.lstrip("\ufeff")))]
    assert [link.partition("?lang=")[2].partition("#")[0] for link in links] == [*CODES]

    url, code = cluster.sites.urls["MI"], links[0].partition("#")[2]
    eventually(lambda: "Nowa" in send(url, key, {"code": code}), within=SECONDS_MAX)
    with chromium() as browser:
        page = browser.new_page(viewport={"width": PHONE, "height": 800})
        page.goto(links[0])  # before voting opens
        page.get_by_text("Polski").click()
        german = page.get_by_role("link", name="Deutsch").get_attribute("href") or ""
        assert german.endswith(f"?lang=de#{code}")
        board.both(path, action="open")
        eventually(lambda: "q1" in send(url, key, {"code": code}), within=SECONDS_MAX)
        page.reload()
        page.get_by_text("W urnie nie ma jeszcze Twojego głosu.").wait_for()
        page.get_by_text("Tak", exact=True).click()
        page.get_by_text("Polski").click()
        page.get_by_role("link", name="Deutsch").click()  # keeps the code and the choice
        page.get_by_text("Von Ihnen ist noch kein Stimmzettel in der Urne.").wait_for()
        assert page.get_by_label("Ja").is_checked()
        page.close()
        for code, link in zip(CODES, links, strict=True):
            page, language = (
                browser.new_page(viewport={"width": PHONE, "height": 800}),
                languages()[code],
            )
            page.goto(link)
            page.get_by_text(language.text("No ballot of yours is in the box yet.")).wait_for()
            for step in ("check", "cast", ""):
                assert foreign(page, language) == set(), (code, step)
                check_page(page)
                if step == "check":
                    page.locator("input[type=radio]").first.check()
                if step:
                    page.locator(f"button[value={step}]").click()
                    wanted = (
                        "Is this your ballot?" if step == "check" else "Your ballot is in the box"
                    )
                    page.get_by_role("heading", name=language.text(wanted)).wait_for()
            other = page.get_by_role("link", name="TX").get_attribute("href") or ""
            assert f"?lang={code}#" in other
            page.close()

    def receipts() -> list[str]:
        page = board.mia.send("/office/outbox").text  # without no-break spaces
        wanted = [languages()[code].text("{vote}: your ballot is in the box") for code in CODES]
        subjects = [" ".join(text.format(vote="Nowa łódź?").split()) for text in wanted]
        return [text for text in subjects if text not in page]

    eventually(lambda: not receipts(), within=SECONDS_MAX)
