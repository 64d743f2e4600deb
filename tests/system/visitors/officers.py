"""Officers who send forms to sites, as a browser without scripts does."""

from __future__ import annotations

import html
import re
import secrets
from collections.abc import Mapping
from contextlib import closing
from pathlib import Path
from urllib.parse import urlencode, urlsplit

from ballot.office.database import OfficeStore, office_file
from ballot.office.mail.mail_texts import TEMPLATES
from tests.system.elections.clusters import AnyCluster, ballot
from tests.system.visitors.pages import FORM, Answer, hidden, request

PHRASE = "four odd little words"
MEMBERS = b"name,email\nZoe,zoe@x.example\nYan,yan@x.example\n"
BOUNDARY = "x" * 30


class Browser:
    """Sends forms with the cookie of one officer."""

    def __init__(self, cluster: AnyCluster, site: str, link: str = "", *, proxy: str = "") -> None:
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
        body = None
        if file is not None:
            fields = [f'name="{each}"\r\n\r\n{value}' for each, value in (form or {}).items()]
            fields.append(f'name="{name}"; filename="{name}"\r\n\r\n{file.decode("latin-1")}')
            parts = [
                f"--{BOUNDARY}\r\nContent-Disposition: form-data; {each}\r\n" for each in fields
            ]
            body = f"{''.join(parts)}--{BOUNDARY}--\r\n".encode("latin-1")
            headers["content-type"] = f"multipart/form-data; boundary={BOUNDARY}"
        elif form is not None:
            headers |= FORM
            body = (text or urlencode(form)).encode()
        if body is not None:
            headers["origin"] = self.origin
        return request(f"{self.origin}{path}", body, headers)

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

    def replace_list(self, path: str, content: bytes) -> Answer:
        """Uploads a draft's members, and confirms them if asked. Returns the page with the list."""
        read = self.send(
            f"{path}/members", {"revision": self.revision(f"{path}/members")}, file=content
        )
        if found := re.search(r'id="new-list">(.*?)</form>', read.page, re.DOTALL):
            fields = re.findall(r'type="hidden" name="(\w+)" value="([^"]*)"', found[1])
            form = {name: html.unescape(value) for name, value in fields}
            assert self.send(f"{path}/members", {**form, "answer": "save"}).location
        return read

    def seal(self, path: str) -> None:
        done = self.send(path, {"action": "seal", "revision": self.revision(path)})
        assert done.location == path, done.text

    def invite(self, path: str) -> Answer:
        """Makes the backup, and sends the usual invitation."""
        assert self.send(f"{path}/backup", {"passphrase": PHRASE}).status == 200
        usual, form = (
            TEMPLATES["invitation"],
            hidden(self.send(f"{path}/mail?kind=invitation").page),
        )
        form |= {"kind": "invitation", "subject": usual.subject, "text": usual.text}
        return self.send(f"{path}/mail", {**form, "action": "send"})


def officer(cluster: AnyCluster, name: str, community: str = "TX") -> str:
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


def verify(export: Answer, folder: Path, *options: str) -> str:
    """Returns what `ballot verify` says of a download, which it must accept."""
    assert export.status == 200, export.page
    (folder / "export.zip").write_bytes(export.body)
    done = ballot("verify", str(folder / "export.zip"), *options)
    assert (done.returncode, done.stderr) == (0, ""), done
    return done.stdout


class Board:
    """Two officers of MI, and their sealed votes."""

    def __init__(self, cluster: AnyCluster) -> None:
        self.cluster = cluster
        self.links = {name: officer(cluster, name, "MI") for name in ("Mia", "Max")}
        self.mia, self.max = (Browser(cluster, "MI", link) for link in self.links.values())

    def vote(self, title: str, members: bytes = MEMBERS, **paper: str) -> str:
        """Seals a vote. Returns the path of its page."""
        path = self.mia.new_vote(title, contact="board@x.example", **paper)
        self.mia.send(f"{path}/members", {"revision": "1"}, file=members)
        self.max.seal(path)
        return path

    def both(self, path: str, **form: str) -> None:
        """Mia asks for something, and Max agrees."""
        ask_and_agree(self.mia, self.max, path, form)

    def store(self) -> closing[OfficeStore]:
        return closing(OfficeStore(office_file(self.cluster.run_dir, "MI")))

    def codes(self, path: str) -> list[str]:
        """The codes of the members, which only their mails show."""
        with self.store() as store:
            return [member.code for member in store.members(path.removeprefix("/office/"))]
