"""Officers who send forms to real sites, as a browser without scripts does."""

from __future__ import annotations

import html
import re
import secrets
import ssl
from collections.abc import Mapping
from http.client import HTTPConnection, HTTPSConnection
from typing import NamedTuple
from urllib.parse import urlencode, urlsplit
from urllib.request import Request, urlopen

from tests.system.elections.shared_cluster import SharedCluster

SECONDS_MAX = 60.0
BOUNDARY = "x" * 30


class Answer(NamedTuple):
    """The text of a page without its tags, and where it leads."""

    status: int
    text: str
    page: str
    cookie: str
    location: str


class Browser:
    """Sends forms with the cookie of one officer."""

    def __init__(
        self, cluster: SharedCluster, site: str, link: str = "", *, proxy: str = ""
    ) -> None:
        """`proxy` is the address of a proxy of this site."""
        self.origin = (proxy or cluster.sites.urls[site]).rstrip("/")
        self.host = urlsplit(self.origin).netloc
        self.cookie = ""
        if link:
            answer = self.send("/office", {"token": link})
            assert answer.location == "/office", answer.text
            self.cookie = answer.cookie

    def send(
        self,
        path: str,
        form: Mapping[str, str] | None = None,
        *,
        file: bytes | None = None,
        name: str = "list",
        text: str = "",
    ) -> Answer:
        """Opens a page, or sends a form, or its `text`. `name` is the field with the file."""
        headers = {"cookie": self.cookie}
        method, body = "GET", b""
        if file is not None:
            fields = [f'name="{each}"\r\n\r\n{value}' for each, value in (form or {}).items()]
            fields.append(f'name="{name}"; filename="{name}"\r\n\r\n{file.decode("latin-1")}')
            parts = [
                f"--{BOUNDARY}\r\nContent-Disposition: form-data; {each}\r\n" for each in fields
            ]
            body = f"{''.join(parts)}--{BOUNDARY}--\r\n".encode("latin-1")
            headers["content-type"] = f"multipart/form-data; boundary={BOUNDARY}"
            method = "POST"
        elif form is not None:
            headers["content-type"] = "application/x-www-form-urlencoded"
            method, body = "POST", (text or urlencode(form)).encode()
        if method == "POST":
            headers["origin"] = self.origin
        if self.origin.startswith("https:"):
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
            connection: HTTPConnection = HTTPSConnection(
                self.host, timeout=SECONDS_MAX, context=context
            )
        else:
            connection = HTTPConnection(self.host, timeout=SECONDS_MAX)
        try:
            connection.request(method, path, body, headers)
            answer = connection.getresponse()
            page = answer.read().decode(errors="replace")  # a backup is no text
        finally:
            connection.close()
        main = page[page.find("<main") : page.find("</main>")] or page
        text = " ".join(html.unescape(re.sub(r"<[^>]*>", " ", main)).split())
        cookie = (answer.getheader("set-cookie") or "").partition(";")[0]
        return Answer(answer.status, text, page, cookie, answer.getheader("location") or "")

    def read(self, path: str) -> bytes:
        """Downloads a file."""
        request = Request(f"{self.origin}{path}", headers={"cookie": self.cookie})
        with urlopen(request, timeout=SECONDS_MAX) as answer:
            return bytes(answer.read())

    def send_text(self, path: str, body: str, **form: str) -> Answer:
        """Sends a form in which a field can stand several times."""
        return self.send(path, dict[str, str](), text=f"{body}&{urlencode(form)}")

    def new_vote(self, title: str, **paper: str) -> str:
        """Writes a vote with one motion. Returns the path of its page."""
        path = self.send("/office", {"title": title}).location.removesuffix("/paper")
        form = {"revision": "0", "title": title, "method1": "motion", "action": "save", **paper}
        self.send(f"{path}/paper", form)
        return path

    def revision(self, path: str) -> str:
        found = re.search(r'name="revision" value="(\d+)"', self.send(path).page)
        assert found
        return found[1]


def officer(cluster: SharedCluster, name: str, community: str = "TX") -> str:
    done = cluster.ballot("officer", name, "--community", community)
    assert done.returncode == 0, done.stderr
    return done.stdout.split()[-1]


def seen(officer: Browser, path: str) -> str:
    found = re.search(r'name="seen" value="([^"]+)"', officer.send(path).page)
    assert found
    return found[1]


def ask_and_agree(
    first: Browser, second: Browser, path: str, form: Mapping[str, str], page: str = ""
) -> None:
    """The first officer sends the form of a page of a vote, and the second one agrees."""
    id = secrets.token_hex(16)
    asked = first.send(f"{path}{page}", {**form, "id": id, "seen": seen(first, path)})
    assert asked.location == f"{path}{page}", asked.text
    done = second.send(path, {"action": "confirm", "id": id, "seen": seen(second, path)})
    assert done.location == path, done.text
