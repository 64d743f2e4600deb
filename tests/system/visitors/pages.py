"""Requests to sites, as a browser without scripts sends them. All tests use this one way."""

from __future__ import annotations

import html
import json
import re
import ssl
import traceback
from collections.abc import Mapping
from contextlib import closing
from http.client import HTTPConnection, HTTPSConnection
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import urlencode, urlsplit

import pytest

from otp.testing import eventually
from tests.system.elections.clusters import SECONDS_MAX

FORM = {"content-type": "application/x-www-form-urlencoded"}
WAITS = Path(__file__).with_name("waits.py")


class Answer(NamedTuple):
    """What a site has answered."""

    status: int
    headers: dict[str, str]
    body: bytes

    @property
    def page(self) -> str:
        return self.body.decode(errors="replace")  # a backup is no text

    @property
    def text(self) -> str:
        """What people read in the main part of the page."""
        page = self.page
        main = page[page.find("<main") : page.find("</main>")] or page
        return " ".join(html.unescape(re.sub(r"<[^>]*>", " ", main)).split())

    @property
    def json(self) -> Any:
        return json.loads(self.body)

    @property
    def cookie(self) -> str:
        return self.headers.get("set-cookie", "").partition(";")[0]

    @property
    def location(self) -> str:
        return self.headers.get("location", "")


def request(url: str, body: bytes | None = None, headers: Mapping[str, str] = {}) -> Answer:
    """Opens a page, or posts a body. Raises OSError and HTTPException."""
    _refuse_polling()
    parts = urlsplit(url)
    if parts.scheme == "https":
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        connection = HTTPSConnection(parts.netloc, timeout=SECONDS_MAX, context=context)
    else:
        connection = HTTPConnection(parts.netloc, timeout=SECONDS_MAX)
    with closing(connection):
        target = f"{parts.path}?{parts.query}".removesuffix("?")
        connection.request("GET" if body is None else "POST", target, body, dict(headers))
        answer = connection.getresponse()
        fields = {name.lower(): value for name, value in answer.getheaders()}
        return Answer(answer.status, fields, answer.read())


def ballot_page(site: str, key: str, form: Mapping[str, str] | None = None) -> Answer:
    """Opens the link of a vote at the address of a site, or sends a form of that page."""
    url = f"{site.rstrip('/')}/vote/{key}"
    return request(url) if form is None else request(url, urlencode(form).encode(), FORM)


def hidden(page: str) -> dict[str, str]:
    """Returns the hidden fields of a page."""
    found = re.findall(r'<input type="hidden" name="(.*?)" value="(.*?)">', page)
    return {html.unescape(name): html.unescape(value) for name, value in found}


def _refuse_polling() -> None:
    """Fails if a test asks for a page inside `eventually`, which would hide a stale page."""
    callers = [frame.f_code for frame, _ in traceback.walk_stack(None)]
    if eventually.__code__ in callers:
        waiter = callers[callers.index(eventually.__code__) + 1]
        if Path(waiter.co_filename) != WAITS:
            pytest.fail(
                "a page shows all that was confirmed before its request, so read it once. "
                f"To wait for work in the background, use a function of {WAITS.name}"
            )
