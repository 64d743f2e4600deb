"""Only those get a vote at the officers' pages whom its elections know as their officers now."""

from __future__ import annotations

import re

import pytest

from ballot.election.messages import ChangeOfficers, ConfirmAction, Refused
from ballot.office.database import OfficeError
from ballot.office.mail.mail_texts import new_mails
from tests.ballot.actors.memory_writer import events
from tests.ballot.web.board_site import (
    CHAIR,
    KEY,
    NAMES,
    PATH,
    TREASURER,
    board_site,
    officer,
    words,
)

pytest.importorskip("litestar")

from litestar import post
from litestar.testing import TestClient

from ballot.web import app as site
from ballot.web.base import access
from ballot.web.base.lookup import SCHEMA

VOTE = "/office/{facility:str}/{id:str}"
ANY = ({},)
PHRASE = "four odd little words"
OF_VOTE = {
    ("GET", VOTE): ANY,
    ("POST", VOTE): ({"action": "seal"}, {"action": "delete"}, {"action": "void"}),
    ("GET", f"{VOTE}/backup"): ANY,
    ("POST", f"{VOTE}/backup"): ({"passphrase": PHRASE},),
    ("GET", f"{VOTE}/export/{{number:int}}"): ANY,
    ("POST", f"{VOTE}/links"): ({"who": "all"},),
    ("GET", f"{VOTE}/mail"): ANY,
    ("POST", f"{VOTE}/mail"): ({"action": "sample", "address": "cat@lake.example"},),
    ("GET", f"{VOTE}/members"): ANY,
    ("POST", f"{VOTE}/members"): ({"action": "find"}, {"action": "wrong", "member1": ""}),
    ("GET", f"{VOTE}/minutes"): ANY,
    ("GET", f"{VOTE}/paper"): ANY,
    ("POST", f"{VOTE}/paper"): ({"action": "save"},),
    ("GET", f"{VOTE}/preview"): ANY,
    ("POST", f"{VOTE}/preview"): ANY,
    ("GET", f"{VOTE}/recount/{{number:int}}"): ({}, {"without": "1"}),
    ("GET", f"{VOTE}/slips"): ANY,
    ("POST", f"{VOTE}/slips"): ({"action": "find"},),
    ("POST", "/office/outbox"): ({"key": KEY},),
}
"""The routes that are about one vote, with forms for them. They refuse everybody else."""
OF_SITE = {
    ("GET", "/office"): ANY,
    ("POST", "/office"): ({"title": "Again", "copy": KEY, "members": "1"},),
    ("POST", "/office/paper"): ANY,
    ("GET", "/office/outbox"): ({}, {"key": KEY}),
    ("GET", "/office/count"): ANY,
    ("POST", "/office/count"): ANY,
    ("GET", "/office/restore"): ANY,
    ("POST", "/office/restore"): ANY,
}
"""The routes that others can use, too. They must leave the vote out."""
ONE = "{facility:str}/{id:str}"
PUBLIC = {
    *("/", "/health", "/secrecy", "/api", "/api/community", "/api/elections", "/api/events"),
    "/link",
    *(f"/vote/{ONE}{more}" for more in ("", "/look")),
    *(f"/elections/{ONE}{more}" for more in ("", "/frame", "/map")),
    *(f"/api/elections/{ONE}{more}" for more in ("", "/events", "/history", "/map", "/results")),
    *(f"/api/elections/{ONE}/{name}" for name in ("ballots.blt", "ballots.csv", "results.csv")),
    *(f"/api/elections/{ONE}/{name}" for name in ("export.zip", "figures", "figures/{name:str}")),
    *(f"/api/elections/{ONE}/{name}" for name in ("questions", "rcvis.json", "vote.zip")),
}
"""The routes that answer everybody alike. They get neither the officers' file nor a session."""
SECRETS = re.compile("|".join([*NAMES, r"\d@lake\.example", "could vote", r"\d+ of \d+"]))


def routes(board):
    """Returns what each route of the application gets, by its method and path."""
    handlers = (*site.PUBLIC_ROUTES, *site.OFFICE_ROUTES)
    app = site.pages(board.office.reader, handlers, sites={}, office=board.office)
    return {
        (method, route.path): {*handler.parsed_fn_signature.parameters}
        for route in app.routes
        for handler in route.route_handlers
        for method in handler.http_methods - {"OPTIONS"}
        if not route.path.startswith(SCHEMA)
    }


def answers(board, name, table):
    """Yields the route and the answer for each form of a table."""
    for (method, route), forms in table.items():
        path = route.replace(VOTE, PATH).replace("{number:int}", "1")
        for form in forms:
            where = "params" if method == "GET" else "data"
            yield (method, route), board.send(name, path, method, **{where: form})


def everything(board):
    """Returns all that requests could change."""
    votes = [(v, board.store.members(v.key), board.store.mails(v.key)) for v in board.store.votes()]
    return votes, [events(writer) for writer in board.writers.values()]


@pytest.fixture
def board(tmp_path):
    with board_site(tmp_path) as found:
        yield found


@pytest.fixture(scope="module")
def closed(tmp_path_factory):
    """A closed vote. Cat was taken out of it, and Dan out of its second question.

    Eve became an officer after the sealing, and Gus is a guest for another vote.
    """
    with board_site(tmp_path_factory.mktemp("site"), ("Ann", "Bob", "Cat", "Dan")) as board:
        board.both(action="officers", officer=["Ann", "Bob", "Dan"])
        id, left = b"1" * 16, (officer("Ann"), officer("Bob"))
        board.command("Ann", TREASURER, ChangeOfficers, command_id=id, officers=left)
        board.command("Bob", TREASURER, ConfirmAction, command_id=id)
        board.both(action="open")
        board.both(action="close")
        board.store.set_officer(officer("Eve"))
        vote = board.store.vote(KEY)
        board.store.add_mails(new_mails("invitation", vote, board.store.members(KEY), 1))
        yield board


@pytest.mark.long
def test_each_route_passes_the_check_and_only_signing_in_needs_no_officer(closed):
    app = site.pages(closed.office.reader, site.OFFICE_ROUTES, sites={}, office=closed.office)
    handlers = [(route.path, each) for route in app.routes for each in route.route_handlers]
    assert {each.resolve_before_request() for _, each in handlers} == {app.before_request}
    for_all = {path for path, each in handlers if "needs_officer" in each.opt}
    assert for_all == {"/office", "/office/restore"}


@pytest.mark.long
def test_a_new_route_cannot_forget_the_check(closed, monkeypatch):
    @post(["/office/new", f"{VOTE}/new"], status_code=200)
    async def careless() -> str:
        return "a secret"

    app = site.pages(closed.office.reader, [careless], sites={}, office=closed.office)
    monkeypatch.setattr(closed, "client", TestClient(app))
    for path, statuses in (("/office/new", [303, 200, 200]), (f"{PATH}/new", [303, 403, 200])):
        found = [closed.send(name, path, "POST").status_code for name in ("", "Cat", "Ann")]
        assert found == statuses


@pytest.mark.long
def test_each_route_is_known(closed):
    found = routes(closed)
    public = {(method, path) for method, path in found if path in PUBLIC}
    assert found.keys() - public == {*OF_VOTE, *OF_SITE}, "add it to OF_VOTE, OF_SITE or PUBLIC"
    for route in public:
        assert not found[route] & {"office", "officer", "vote"}, route


@pytest.mark.parametrize(
    ("name", "status"),
    [
        ("Cat", 403),
        pytest.param("Dan", 403, marks=pytest.mark.long),
        pytest.param("Eve", 403, marks=pytest.mark.long),
        ("Gus", 404),
        ("", 303),
    ],
)
def test_no_route_gives_a_vote_to_who_is_not_its_officer(closed, monkeypatch, capsys, name, status):
    async def guest(office, token):
        return access.SignedInOfficer("Gus", token, only=("mi/other",))

    if name == "Gus":
        monkeypatch.setattr(access, "officer_of", guest)
    before = everything(closed)
    for route, answer in answers(closed, name, OF_VOTE):
        is_kept = not name and "You are signed out" in answer.text
        assert answer.status_code == (403 if is_kept else status), route
        assert not SECRETS.search(words(answer.text)), route
    for route, answer in answers(closed, name, OF_SITE):
        assert answer.status_code in (200, 303) or (not name and answer.status_code == 403), route
        assert not SECRETS.search(words(answer.text)), route
    assert everything(closed) == before
    assert capsys.readouterr().err == ""


@pytest.mark.parametrize("path", [PATH, f"{PATH}/members", f"{PATH}/minutes", "/office/outbox"])
def test_an_officer_gets_what_the_others_do_not(closed, path):
    assert SECRETS.search(words(closed.send("Ann", path).text))


@pytest.mark.long
def test_nobody_gets_a_vote_while_one_of_its_questions_does_not_answer(closed, monkeypatch):
    monkeypatch.setattr(closed.writers[TREASURER], "silent", True)
    for route, answer in answers(closed, "Ann", OF_VOTE):
        assert answer.status_code == 503 and "try again" in answer.text.lower(), route
    before = everything(closed)
    for route, answer in answers(closed, "Ann", OF_SITE):
        assert not SECRETS.search(words(answer.text)), route
    assert everything(closed) == before


@pytest.mark.long
def test_the_form_of_the_officers_names_who_is_one_for_only_some_questions(board):
    id, left = b"1" * 16, (officer("Ann"), officer("Bob"))
    board.command("Ann", CHAIR, ChangeOfficers, command_id=id, officers=left)
    board.command("Bob", CHAIR, ConfirmAction, command_id=id)
    assert "Ann Bob Cat (not for all questions)" in words(board.send("Ann").text)


def test_sealing_continues_after_a_crash_between_two_questions(tmp_path, monkeypatch):
    with board_site(tmp_path, created=False) as board:
        board.store.set_officer(officer("Eve"))
        assert "Continue</button>" in board.send("Cat").text
        assert board.send("Eve").status_code == 403  # the sealed questions do not name her

        with monkeypatch.context() as crash:
            crash.setattr(board.writers[TREASURER], "done", lambda *_: Refused("failed", "a crash"))
            board.press("Ann", action="seal")
        assert [board.state(key).status for key in board.writers] == ["sealed", "absent"]
        assert "Continue</button>" in board.send("Cat").text

        id, left = b"1" * 16, (officer("Ann"), officer("Bob"))
        board.command("Ann", CHAIR, ChangeOfficers, command_id=id, officers=left)
        board.command("Bob", CHAIR, ConfirmAction, command_id=id)
        assert board.send("Cat").status_code == 403  # the question that exists has its say

        assert board.press("Bob", action="seal").status_code == 303
        assert "3 members can vote" in board.send("Bob").text


def test_an_error_with_a_clear_text_has_one_line_in_the_log(closed, monkeypatch, capsys):
    def full():
        raise OfficeError("The disk is full.")

    monkeypatch.setattr(closed.store, "votes", full)
    assert closed.send("Ann", "/office").status_code == 503
    assert capsys.readouterr().err == "office: The disk is full.\n"
