"""Sends real requests to a site, and collects the status of each route of the API in each state.

The keys of a refusal are collected too. ballot_outputs.py has those of the other answers.
"""

import json
import os
import resource
import shutil
import socket
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from http.client import HTTPConnection
from pathlib import Path
from typing import Any, NamedTuple

from ballot.cluster.node import SERVER_FILE
from otp.testing import eventually
from tests.compat.elections.cluster import BALLOT, interrupt, run
from tests.compat.elections.make_meetings import OWNERS
from tests.compat.elections.make_votes import FAR, members
from tests.compat.elections.pages import Browser
from tests.compat.elections.steps import agree
from tests.compat.sandbox import sandbox
from tests.compat.surface.files import Surface
from tests.compat.surface.shapes import shape
from tests.otp.programs import write
from tests.support.ports import free_ports
from tests.system.elections.clusters import wait_for_site
from tests.system.server.servers import Server

SECONDS_MAX = 120
ELECTION = "/api/elections/{facility}/{id}"
UNAVAILABLE = 503
STREAMS_MAX = 1_000
"""As in docs/elections/four-communities.md."""

ONE_QUESTION = "{key: a/one, title: T, method: irv, candidates: {x: X, y: Y}}"
TWO_QUESTIONS = """\
key: a/two
title: T
people: m.csv
closes: 2099-01-31 18:00
questions:
  - {title: A, method: irv, candidates: {x: X, y: Y}}
  - {title: B, method: irv, candidates: {x: X, y: Y}}
"""
PLUGIN = '''\
"""Has a figure. It also makes the writer break a rule, which no public interface can do."""

from ballot.actors import commands
from ballot.election.messages import ExtendElection, VotersRemoved
from ballot.election.projections import Projection

honest = commands.decide

def lying(state, command, at, digest, **more):
    if not isinstance(command, ExtendElection):
        return honest(state, command, at, digest, **more)
    header = state.version + 1, at, command.command_id, command.actor, digest
    return [VotersRemoved(*header, (), (bytes(16),), 0)]

commands.decide = lying

class One(Projection):
    def value(self):
        return 1
'''


class Reply(NamedTuple):
    status: int
    headers: dict[str, str]
    body: bytes


class Site:
    """Sends requests to a site. A name is a request and a situation, such as `voting is open`."""

    def __init__(self, port: int) -> None:
        self.port = port
        self.found: Surface = {}
        self.description = json.loads(self.ask("/api/openapi.json").body)

    def send(self, path: str, method: str = "GET", **headers: str) -> Reply:
        """Sends one request. An event stream has no end, so its body is not read."""
        named = {name.replace("_", "-"): value for name, value in headers.items()}
        with closing(HTTPConnection("127.0.0.1", self.port, timeout=SECONDS_MAX)) as connection:
            connection.request(method, path, headers=named)
            with connection.getresponse() as answer:
                fields = {name.lower(): value for name, value in answer.getheaders()}
                is_stream = "event-stream" in fields.get("content-type", "")
                return Reply(answer.status, fields, b"" if is_stream else answer.read())

    def ask(self, path: str, method: str = "GET", **headers: str) -> Reply:
        """Repeats a request while the site says "try again", as it can on a busy machine."""

        def available() -> Reply | None:
            reply = self.send(path, method, **headers)
            return None if reply.status == UNAVAILABLE else reply

        return eventually(available, within=SECONDS_MAX, what=f"an answer to {path} other than 503")

    def wait_for(self, key: str, status: str) -> None:
        """If the writer answers late, a site shows its own copy, which can be behind."""

        def has_status() -> bool:
            details = json.loads(self.ask(f"/api/elections/{key}").body)
            return details.get("election", {}).get("status") == status

        eventually(has_status, within=SECONDS_MAX, what=f"the status {status} of {key}")

    def paths(self, key: str) -> dict[str, str]:
        """Returns a path for each route of the description that is about one election."""
        facility, _, id = key.partition("/")
        return {
            route: route.format(facility=facility, id=id, name="one")
            for route in self.description["paths"]
            if route.startswith(ELECTION)
        }

    def visit(self, key: str, situation: str) -> None:
        """Collects the answers of all routes of an election."""
        for route, path in self.paths(key).items():
            self.keep(f"GET {route}", situation, self.ask(path))

    def keep(self, request: str, situation: str, reply: Reply) -> None:
        name = (request, situation)
        facts: dict[str, Any] = {"status": reply.status}
        if reply.status >= 400:
            facts["content"] = reply.headers["content-type"].partition(";")[0]
        if facts.get("content") == "application/json":
            self.found |= shape(name, json.loads(reply.body))
        self.found[name] = facts


def statuses() -> Surface:
    with sandbox() as work, _files_for_streams():
        with _server(work) as server:
            site = Site(server.port)
            _life_of_an_election(site, server, work)
            _two_questions_and_a_broken_log(site, server, work)
            _votes_of_officers(site, server)
            _other_requests(site)
            _too_many_streams(site)
        return site.found | _without_elections(server)


@contextmanager
def _files_for_streams() -> Iterator[None]:
    """Both ends need a file for each stream. The site of 0.6.0 keeps the limit that it inherits."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(hard, max(soft, 2 * STREAMS_MAX)), hard))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


@contextmanager
def _server(work: Path) -> Iterator[Server]:
    package = work / "plugin" / "one-1.0.dist-info"
    package.mkdir(parents=True)
    write(package, METADATA="Metadata-Version: 2.1\nName: one\nVersion: 1.0\n")
    (package / "entry_points.txt").write_text("[ballot.projections]\none = one:One\n")
    write(package.parent, one_py=PLUGIN)

    path = os.pathsep.join(filter(None, (os.environ.get("PYTHONPATH"), str(package.parent))))
    with Server(work / "server", "--list-votes", PYTHONPATH=path, SMTP_URL="") as server:
        yield server


def _run(server: Server, *words: str) -> str:
    return run(*words, "--run-dir", server.run_dir)


def _life_of_an_election(site: Site, server: Server, work: Path) -> None:
    site.visit("a/none", "no such election")

    write(work, one_yaml=ONE_QUESTION)
    _run(server, "create", str(work / "one.yaml"))
    site.wait_for("a/one", "sealed")
    site.visit("a/one", "voting has not started")

    _run(server, "open", "a/one")
    _run(server, "cast", "a/one", "x", "y", "--credential", "1")
    site.wait_for("a/one", "open")
    site.visit("a/one", "voting is open")

    _run(server, "close", "a/one")
    site.wait_for("a/one", "closed")
    site.visit("a/one", "voting has closed")
    reply = site.ask("/api/elections/a/one/figures/none")
    site.keep(f"GET {ELECTION}/figures/{{name}}", "no such figure", reply)

    _run(server, "void", "a/one")
    site.wait_for("a/one", "voided")
    site.visit("a/one", "the vote is void")


def _two_questions_and_a_broken_log(site: Site, server: Server, work: Path) -> None:
    write(work, two_yaml=TWO_QUESTIONS, m_csv=f"name,email\n{members(0, 2)}")
    _run(server, "create", str(work / "two.yaml"))
    _run(server, "open", "a/two")
    for key in ("a/two-1", "a/two-2"):
        site.wait_for(key, "open")
    site.visit("a/two", "the key of a whole vote")

    _run(server, "extend", "a/two-1", "2099-02-01 18:00")  # here, PLUGIN breaks the rule
    _run(server, "close", "a/two-1")
    site.wait_for("a/two-1", "closed")
    site.visit("a/two-1", "the log breaks a rule")
    # Nothing promises a figure from such a log, so a later version may refuse it.
    del site.found[f"GET {ELECTION}/figures/{{name}}", "the log breaks a rule"]


def _votes_of_officers(site: Site, server: Server) -> None:
    """Only the officers' pages can prepare a vote by share, and take paper ballots."""
    ann, ben = _officer(server, "Ann"), _officer(server, "Ben")

    def open_vote(title: str, people: str, **paper: str) -> str:
        page = ann.press(ann.open("/office"), title=title, copy="")
        page = ann.press(page, "save", closes=FAR, time_zone="Europe/Berlin", secret=[], **paper)
        key = page.url.partition("/office/")[2].removesuffix("/members")
        ann.press(page, text=people)
        ben.press(ben.wait_for(f"/office/{key}", "seal"), "seal")
        agree(ann, ben, key, "", "open")
        return key

    question = {"title1": "Who?", "candidates1": "Ann\nBen\nCleo"}
    key = open_vote("Chair", OWNERS, shares="1", proxies="3", method1="irv", **question)
    agree(ann, ben, key, "", "close")
    site.wait_for(key, "closed")
    site.visit(key, "a closed vote by share")

    people = f"name,email\n{members(0, 3)}"
    key = open_vote("Board", people, method1="approval", seats1="2", choices1="2", **question)
    page = ben.press(ben.wait_for(f"/office/{key}/slips", "find"), "find", find="m1@club.example")
    [member] = (value for form in page.forms for name, value in form.buttons if name == "member")
    ben.press(page, member)
    totals = {"total1.ben": "1", "total1.cleo": "1"}
    agree(ann, ben, key, "/slips", "count", box="1", preview=[], **totals)
    site.wait_for(key, "closed")
    site.visit(key, "approval, with paper ballots as totals")


def _officer(server: Server, name: str) -> Browser:
    link = json.loads(_run(server, "officer", name, "--json"))["link"]
    browser = Browser(server.url)
    browser.press(browser.open("/office"), token=link)
    return browser


def _other_requests(site: Site) -> None:
    for path in ("/api/community", "/api/elections", "/api/events", "/health", "/health/disk"):
        site.keep(f"GET {path}", "all is well", site.ask(path))
    site.keep("GET /api/events", "no such election", site.ask("/api/events?key=a/none"))

    path, elsewhere = "/api/community", "https://other.example"
    tag = site.ask(path).headers.get("etag", "")
    preflight = {"origin": elsewhere, "access_control_request_method": "GET"}
    replies = {
        "nothing has changed": site.ask(path, if_none_match=tag),
        "a page of another site reads": site.ask(path, origin=elsewhere),
        "a page of another site asks first": site.ask(path, "OPTIONS", **preflight),
        "a page of another site posts": site.ask("/vote/a/two", "POST", origin=elsewhere),
        "another host name": site.ask(path, host="other.example"),
        "a large body": site.ask("/vote/a/two", "POST", content_length="900000000"),
        "a long address": site.ask(f"{path}?{'x' * 10_000}"),
        "no such route": site.ask("/api/none"),
        "another method": site.ask(path, "POST"),
    }
    for situation, reply in replies.items():
        site.keep("any request", situation, reply)


def _too_many_streams(site: Site) -> None:
    request = b"GET /api/events HTTP/1.1\r\nhost: 127.0.0.1\r\n\r\n"
    with ExitStack() as streams:
        for _ in range(STREAMS_MAX):
            stream = socket.create_connection(("127.0.0.1", site.port), SECONDS_MAX)
            streams.enter_context(stream).sendall(request)
            stream.recv(1)  # the site counts a stream before it answers

        situation = "too many streams"
        site.keep("GET /api/events", situation, site.send("/api/events"))
        site.keep(f"GET {ELECTION}/events", situation, site.send("/api/elections/a/one/events"))


def _without_elections(server: Server) -> Surface:
    """Runs the site of a server that has stopped."""
    [port] = free_ports(1)
    config = server.run_dir / SERVER_FILE
    process = subprocess.Popen([*BALLOT, "web", "--config", config, "--port", str(port), "--quiet"])
    try:
        wait_for_site(f"http://127.0.0.1:{port}/")
        site = Site(port)
        paths = site.paths("a/one") | {"/api/elections": "/api/elections"}
        for route, path in paths.items():
            site.keep(f"GET {route}", "no node answers", site.send(path))

        shutil.rmtree(server.file.memory_dir)
        site.keep("GET /health/disk", "ballots cannot be saved", site.send("/health/disk"))
    finally:
        interrupt(process)
    return site.found
