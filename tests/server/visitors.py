"""The people who use the server over HTTP: the shop's customers, and the club."""

from __future__ import annotations

import itertools
import re
import ssl
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from typing import Any

import httpx

from ballot.web.voting.voter_texts import IN_THE_BOX
from tests.server.guest import SECONDS_MAX, Guest
from tests.system.visitors import waits
from tests.system.visitors.pages import Answer, hidden

CLUB_HOST = "vote.club.example"
CADDY_ROOT = "/var/lib/caddy/.local/share/caddy/pki/authorities/local/root.crt"
DEPOSIT_PAUSE_SECONDS = 2
READ_PAUSE_SECONDS = 0.5


def visit(guest: Guest, service: str, method: str = "GET", path: str = "/") -> httpx.Response:
    """Sends one request, which must succeed."""
    url = f"http://{guest.address(service)}{path}"
    return httpx.request(method, url, timeout=SECONDS_MAX, trust_env=False).raise_for_status()


def deposit(guest: Guest) -> int:
    """Returns the balance that the shop has acknowledged."""
    return visit(guest, "shop", "POST").json()["balance"]


@contextmanager
def customers(guest: Guest) -> Iterator[None]:
    """Keeps depositing during the block. Each deposit must succeed, and count once."""
    balances = itertools.count(deposit(guest) + 1)

    def deposit_once() -> None:
        found, balance = deposit(guest), next(balances)
        assert found == balance, f"the balance is {found}, not {balance}"

    with _repeating(deposit_once, DEPOSIT_PAUSE_SECONDS):
        yield


@contextmanager
def readers(guest: Guest) -> Iterator[None]:
    """Keeps loading a page that needs no actor during the block. Each request must succeed."""
    with _repeating(lambda: visit(guest, "shop", path="/about"), READ_PAUSE_SECONDS):
        yield


@contextmanager
def _repeating(action: Callable[[], object], pause: float) -> Iterator[None]:
    done = threading.Event()

    def repeat() -> None:
        while not done.wait(pause):
            action()

    with ThreadPoolExecutor(1) as pool:
        repeats = pool.submit(repeat)
        try:
            yield
        finally:
            done.set()
        repeats.result()


class Vote:
    """A motion that an officer opens on the club's site, through Caddy.

    It is not secret, since a secret ballot needs a browser with scripts.
    """

    def __init__(self, guest: Guest, *, officer_link: str) -> None:
        self._guest = guest
        self._tls = ssl.create_default_context(cadata=guest.root.run(f"cat {CADDY_ROOT}"))
        self._cookie = ""
        self._cookie = self._send("/office", token=officer_link).cookie
        self._page = self._send("/office", title="Roof").location.removesuffix("/paper")
        self._key = self._page.removeprefix("/office/")
        paper = f"{self._page}/paper"
        self._send(paper, revision="0", title="Roof", method1="motion", action="save")
        self._send(f"{self._page}/members", revision="1", files={"list": b"name\nZoe\nYan\nAbe\n"})
        self._press("seal")
        self._codes = re.findall(r"#([\w-]+)", self._send(f"{self._page}/links", who="all").page)
        self._press("open")

    def cast(self, answer: str) -> None:
        """Votes as the next member, who must get a confirmation."""
        path = f"/vote/{self._key}"
        check = self._send(path, code=self._codes.pop(), q1=answer, action="check")
        receipt = self._send(path, **{**hidden(check.page), "action": "cast"})
        assert IN_THE_BOX in receipt.page, receipt.text

    def count(self) -> dict[str, int]:
        """Closes the vote, and returns its public result."""
        self._press("close")
        return self._send(f"/api/elections/{self._key}/results").json["result"]["tally"]

    def _press(self, action: str) -> None:
        page = self._send(self._page)
        forms = re.findall(r"<form.*?</form>", page.page, re.DOTALL)
        matching = [form for form in forms if f'value="{action}"' in form]
        assert matching, f"no button to {action}: {page.text}"
        answer = self._send(self._page, **{**hidden(matching[0]), "action": action})
        assert answer.location == self._page, answer.text

    def _send(self, path: str, *, files: Any = None, **form: str) -> Answer:
        headers = {"host": CLUB_HOST, "origin": f"https://{CLUB_HOST}", "cookie": self._cookie}

        def send() -> Answer:
            with httpx.Client(verify=self._tls, timeout=SECONDS_MAX, trust_env=False) as client:
                response = client.request(
                    "POST" if form else "GET",
                    f"https://{self._guest.address('club')}{path}",
                    data=form,
                    files=files,
                    headers=headers,
                    extensions={"sni_hostname": CLUB_HOST},
                )
            return Answer(response.status_code, dict(response.headers), response.content)

        answer = waits.answered(send, within=SECONDS_MAX)
        assert answer.status < 400, f"{path}: {answer.status} {answer.text}"
        return answer
