"""Officers read their pages in one language, apart from what people have written."""

from __future__ import annotations

import html
import re

import pytest

from ballot.i18n.language import languages
from ballot.web import app
from tests.ballot.web.odd_site import CLOSED, DRAFT, OPEN, SHOWN, odd_site
from tests.ballot.web.voting.test_languages import MadeUp, outside

WRITTEN = {"Paper", "Title", "About", "Zoe", "Ann", "Ben", "A", "B", "C", "Subject", "why"}
"""What officers have written, and names of people."""
DATA = re.compile(
    r"https?://\S+|\S+@\S+|/office#…|lake/\w+|\band\b|[A-Z_]{6,}|\b(UTC|xlsx|ods|csv|XLSX|English|MI|CA|TX|NY)\b"
    r"|\{[a-z ]+\}|\b(name|email|language|proxy|votes)\b"
)
"""Addresses, settings, placeholders and headings, which are the same in all languages."""
HIDDEN = re.compile(
    r"<(?:script|style|pre|textarea|code|datalist|option)\b.*?</(?:script|style|pre|textarea|code|"
    r"datalist|option)>|<details class=.languages.*?</details>",
    re.DOTALL,
)
"""What is no text, written by officers, or the name of a language."""
PAGES = [
    *("", "/outbox", "/count", f"/{DRAFT}", f"/{DRAFT}/paper", f"/{DRAFT}/members"),
    *(f"/{OPEN}", f"/{OPEN}/members", f"/{OPEN}/mail", f"/{OPEN}/backup", f"/{OPEN}/slips"),
    *(f"/{CLOSED}", f"/{CLOSED}/members", "/restore"),
]


@pytest.fixture(scope="module")
def client(tmp_path_factory):
    with odd_site(tmp_path_factory.mktemp("site")) as client:
        yield client


@pytest.mark.parametrize("path", PAGES)
def test_a_page_has_no_text_that_nobody_can_translate(client, monkeypatch, path):
    monkeypatch.setattr(app, "languages", lambda: {**languages(), "eo": MadeUp()})
    client.cookies.set(app.COOKIE, "eo")
    answer = client.get(f"/office{path}")
    client.cookies.delete(app.COOKIE)
    assert answer.status_code == 200 and '<html lang="eo"' in answer.text
    texts = {
        DATA.sub("", outside(" ".join(html.unescape(each).split())).replace(SHOWN, ""))
        for each in re.split("<[^>]*>", HIDDEN.sub("<>", answer.text))
    }
    left = {text for text in texts if {*re.findall(r"[^\W\d_]{2,}", text)} - WRITTEN}
    assert left == set()


def test_the_site_remembers_the_language_of_an_officer(client):
    answer = client.get("/office?lang=pl&key=x", follow_redirects=False)
    assert (answer.status_code, answer.headers["location"]) == (303, "/office?key=x")
    assert '<html lang="pl">' in client.get("/office").text
    client.get("/office?lang=Klingon")
    assert '<html lang="pl">' in client.get("/office").text
    client.get("/office?lang=en")
    assert '<html lang="en">' in client.get("/office").text
