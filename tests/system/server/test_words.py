"""Nothing that people read at `ballot serve` speaks of communities, nodes or copies.

The walk asks every route in each stage of a vote, so new routes are walked, too.
"""

from __future__ import annotations

import html
import re
from collections.abc import Iterator
from contextvars import copy_context
from operator import methodcaller
from pathlib import Path

import pytest

pytest.importorskip("litestar")

from ballot.client import new_id
from ballot.election.history import Change
from ballot.election.messages import ConfirmAction, ExtendElection, Recorded, SlipsCounted
from ballot.election.officers import CLUSTER
from ballot.installation import Installation, use_installation
from ballot.office.clock import now_ms
from ballot.office.database import MailKind
from ballot.office.mail.mail_texts import TEMPLATES
from ballot.report.box_numbers import combined_box_line, question_box_lines
from ballot.report.history import history_lines, sentence
from ballot.web import app
from ballot.web.office.mail_pages import KINDS
from tests.ballot.secret import secret_definition
from tests.system.server.servers import NAME, Server
from tests.system.visitors import waits
from tests.system.visitors.officers import Browser, ask_and_agree, officer
from tests.system.visitors.pages import Answer, ballot_page, hidden
from tests.system.visitors.secret_votes import SecretVote

FORBIDDEN = re.compile(
    r"(?i).{0,60}(communit|\bnodes?\b|\bclusters?\b|second link|independent|(an)?other sites?\b"
    r"|(?<!who )\bcopies\b|(?<!could keep )\b(a|no|one|own|the) copy\b|/map\b).{0,60}"
)
"""Somebody "who copies" a disk or a vote, or "could keep a copy" of a key, is another matter."""
SHOWN_VALUES = re.compile(r'\b(?:aria-label|content|data-[\w-]+|href|placeholder|title)="([^"]*)"')
"""Attributes that people read, that a script shows to them, or that they follow."""
PAGES = sorted(
    path
    for route in (*app.PUBLIC_ROUTES, *app.OFFICE_ROUTES)
    for path in route.paths
    if "GET" in route.http_methods and not path.startswith("/api/") and "/export/" not in path
)
MEMBERS = "name,email,proxy,share\nBo Ruiz,bo@x.example,Member 0,2\n" + "".join(
    f"Member {n},m{n}@x.example,,1\n" for n in range(4)
)


def read_by_people(page: str) -> str:
    page = re.sub(r"<(script|style)\b.*?</\1>", "", page, flags=re.DOTALL)
    text = " ".join([re.sub(r"<[^>]*>", " ", page), *SHOWN_VALUES.findall(page)])
    return " ".join(html.unescape(text).replace("/api/community", "").split())


class Club:
    """Two officers and five members, who look at all pages. `found` has what they must not read."""

    def __init__(self, server: Server) -> None:
        self.server, self.found = server, dict[str, str]()
        self.links = [officer(server, name, server.code) for name in ("Ann", "Bob")]
        self.ann, self.bob = (Browser(server, server.code, link) for link in self.links)
        self.path = self.key = ""

    def read(self, where: str, answer: Answer) -> Answer:
        assert answer.status != 500, where
        for each in FORBIDDEN.finditer(read_by_people(answer.page)):
            self.found.setdefault(each[0], where)
        return answer

    def walk(self, stage: str) -> None:
        """Reads all pages, with the text of each mail that officers can send, and the outbox."""
        paths = [each.replace("{facility:str}/{id:str}", self.key) for each in PAGES]
        paths += [f"{self.path}/mail?kind={kind}" for kind in KINDS]
        for path in (*paths, f"/office/outbox?key={self.key}", f"/elections/{self.key}-1"):
            self.read(f"{stage}: {path}", self.ann.send(path))

    def begin(self, title: str, **paper: str) -> list[str]:
        """Prepares and seals a vote. Returns the codes of its members."""
        self.path = path = self.ann.new_vote(title, contact="board@x.example", **paper)
        self.key = path.removeprefix("/office/")
        self.walk("without members")
        members = MEMBERS if "shares" in paper else re.sub(r"(?m),\w+$", "", MEMBERS)
        form = {"revision": self.ann.revision(f"{path}/members")}
        self.read("upload", self.ann.send(f"{path}/members", form, file=members.encode()))
        self.walk("draft")
        self.bob.seal(path)
        self.walk("sealed")
        self.read("letters", self.ann.send(f"{path}/links", {"who": "all", "form": "letters"}))
        table = self.read("links", self.ann.send(f"{path}/links", {"who": "all"})).page
        return re.findall(r"#([\w-]+)", table)

    def both(self, action: str, **form: str) -> None:
        ask_and_agree(self.ann, self.bob, self.path, {"action": action, **form})

    def close_by_the_clock(self) -> None:
        """Brings the closing time forward past the page, whose form takes only whole minutes."""
        closes, id = now_ms() + 5_000, new_id()
        steps = ((ExtendElection, {"closes": closes}), (ConfirmAction, {}))
        for link, (kind, fields) in zip(self.links, steps, strict=True):
            version = self.server.run(methodcaller("office", self.key)).changed
            command = kind(command_id=id, key=self.key, actor="officer", seen=version, **fields)
            answer = self.server.run(methodcaller("command", command), link.rpartition("#")[2])
            assert isinstance(answer, Recorded), answer
        waits.clock(closes)

    def mail(self, kind: MailKind) -> None:
        """Sends the usual text to the outbox, where the walk reads it."""
        page = self.ann.send(f"{self.path}/mail?kind={kind}").page
        text = html.unescape(re.findall(r"<textarea.*?>(.*?)</textarea>", page, re.DOTALL)[0])
        form = hidden(page) | {"action": "send", "subject": TEMPLATES[kind].subject, "text": text}
        self.read(kind, self.ann.send(f"{self.path}/mail", form))
        outbox = self.ann.send(f"/office/outbox?key={self.key}").text
        assert TEMPLATES[kind].subject.removeprefix("{vote}") in outbox and NAME in outbox

    def send_ballot_form(self, **form: str) -> Answer:
        return self.read(f"ballot {form}", ballot_page(self.server.url, self.key, form))


@pytest.fixture
def server(tmp_path: Path) -> Iterator[Server]:
    with Server(tmp_path / "votes") as running:
        yield running


@pytest.mark.long
@pytest.mark.very_long
def test_no_page_speaks_of_communities_nodes_or_copies(server: Server) -> None:
    club, stranger = Club(server), Browser(server, server.code)
    club.read("sign in", stranger.send("/office"))
    club.read("wrong link", stranger.send("/office", {"token": "wrong"}))
    club.read("no such vote", club.ann.send(f"/office/{server.code.lower()}/nothing"))

    codes = club.begin("Roof", shares="1", title1="Tiles?", title2="Slate?", method2="motion")
    club.both("open")
    club.mail("invitation")
    club.mail("reminder")
    check = club.send_ballot_form(code=codes[0], q1="yes", action="check")
    assert "in the box" in club.send_ballot_form(**hidden(check.page), action="cast").text
    club.walk("open")
    club.both("close")
    for number in (1, 2):
        waits.counted(server, f"{club.key}-{number}")
    club.walk("closed")
    club.both("certify")
    club.mail("result")
    club.walk("final")
    assert "Counted on one computer" in stranger.send(f"/elections/{club.key}-1").text

    for title, voters in (("Secret", 5), ("Too few", 1)):
        codes = club.begin(title, secret="1")
        waits.keys_exchanged(server, [club.key])
        club.both("open")
        SecretVote.of_officers(server, club.key).cast([[1, 0, 0]], codes[:voters])
        club.walk("open, secret")
        if voters == len(codes):
            club.both("close")
            waits.closed(server, [club.key])
            waits.counted(server, club.key)
        else:
            club.close_by_the_clock()
        club.walk("closed, secret")
        club.both("certify" if voters == len(codes) else "void", reason="as agreed")
        club.walk("ended, secret")

    assert not club.found, "\n".join(f"{where}: {text}" for text, where in club.found.items())


def test_a_single_server_shows_no_ballot_box_number_but_keeps_it_in_the_api() -> None:
    change = Change(1, "a", 1_000, SlipsCounted.kind, by=("Ann",), box="62d4")
    sealed = dict.fromkeys("ab", secret_definition())
    numbers = dict.fromkeys(sealed, "62d4-e415-a8ec-9111")

    def have_number(alone: bool) -> list[bool]:
        use_installation(Installation(alone=alone))
        texts = (
            history_lines([change], "")[0].text,
            combined_box_line(numbers, sealed),
            " ".join(question_box_lines(numbers, sealed)),
            sentence(change, ""),
        )
        return ["box number" in text for text in texts]

    assert copy_context().run(have_number, False) == [True] * 4
    assert copy_context().run(have_number, True) == [False, False, False, True]


def test_a_history_does_not_call_the_server_a_cluster() -> None:
    def in_words() -> str:
        use_installation(Installation(alone=True))
        (line,) = history_lines([Change(1, "a", 1_000, "election_opened", by=(CLUSTER,))], "")
        return line.text

    assert copy_context().run(in_words).endswith(", using the server token.")
