"""Members who vote by HTTP. They send each request again until a site answers."""

from __future__ import annotations

import html
import random
import re
from collections.abc import Mapping, Sequence
from http.client import HTTPConnection, HTTPException
from typing import Protocol
from urllib.parse import urlencode, urlsplit

from ballot.web.voting import voter_texts as texts
from otp.testing import eventually

SECONDS_MAX = 60.0
CANDIDATES, ANSWERS = "abc", ("yes", "no", "abstain")


class Box(Protocol):
    """A paper with a ranked question and a motion, at some sites."""

    key: str
    urls: Sequence[str]
    confirmed: dict[str, tuple[str, str]]
    """By code: the first choice and the answer that the member saw in the box last."""


def send(
    url: str,
    key: str,
    form: Mapping[str, str] | None,
    path: str = "vote",
) -> str:
    """Sends a form, or opens the link without one. Raises OSError and HTTPException."""
    connection = HTTPConnection(urlsplit(url).netloc, timeout=SECONDS_MAX)
    try:
        method, body = ("GET", None) if form is None else ("POST", urlencode(form))
        headers = {"content-type": "application/x-www-form-urlencoded"} if body else {}
        connection.request(method, f"/{path}/{key}", body, headers)
        return connection.getresponse().read().decode()
    finally:
        connection.close()


def hidden(page: str) -> dict[str, str]:
    """Returns the hidden fields of a page."""
    found = re.findall(r'<input type="hidden" name="(.*?)" value="(.*?)">', page)
    return {html.unescape(name): html.unescape(value) for name, value in found}


class Member:
    """Votes by HTTP. Sends a request again, at any site, until it has an answer."""

    def __init__(self, box: Box, code: str, seed: int) -> None:
        self.box, self.code, self.rng = box, code, random.Random(seed)
        self.sent: list[dict[str, str]] = []

    def until(self, form: Mapping[str, str] | None, *wanted: str, path: str = "vote") -> str:
        def answered() -> str | None:
            url = self.rng.choice(self.box.urls)
            page = send(url, self.box.key, form, path)
            return page if any(text in page for text in wanted) else None

        errors = (OSError, HTTPException)
        return eventually(answered, within=SECONDS_MAX, ignoring=errors, what=f"a page {wanted}")

    def vote(self) -> None:
        first, answer = self.rng.choice(CANDIDATES), self.rng.choice(ANSWERS)
        form = {"code": self.code, f"q1.{first}": "1", "q2": answer, "action": "check"}
        ballot = {**hidden(self.until(form, texts.IS_THIS_IT)), "action": "cast"}
        self.sent.append(ballot)
        self.until(ballot, texts.IN_THE_BOX)
        self.box.confirmed[self.code] = first, answer

    def repeat_late(self) -> None:
        """A browser or a proxy sends an old request once more."""
        for ballot in self.sent[:-1]:
            self.until(ballot, texts.OTHER_COUNTS)

    def live(self) -> None:
        for _ in range(self.rng.choice((1, 2, 3))):
            self.vote()
            self.repeat_late()
