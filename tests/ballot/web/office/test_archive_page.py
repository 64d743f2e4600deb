"""After its members are deleted, a vote keeps its result, its minutes and its questions."""

from __future__ import annotations

import sqlite3
from contextlib import closing

import pytest

from ballot.i18n.numbers import when
from ballot.office.clock import DAY_MS
from ballot.office.database import Mailing, OfficeStore
from ballot.office.mail.mail_texts import new_mails
from ballot.web.base.access import NAMES_DELETED
from ballot.web.base.cluster_reader import ClusterReader
from tests.ballot.web.board_site import KEY, NAMES, PATH, QUESTIONS, board_site, officer, words
from tests.ballot.web.test_office_access import OF_VOTE, VOTE, answers, everything


@pytest.fixture
def board(tmp_path):
    """A final vote of Ann. Eve was appointed later."""
    with board_site(tmp_path, ("Ann",)) as board:
        for action in ("open", "close", "certify"):
            assert board.press("Ann", action=action).status_code == 303
        board.send("Ann")
        board.store.set_officer(officer("Eve"))
        yield board


def archive(board):
    assert board.store.forget(board.store.vote(KEY).names_expire_at) == [KEY]


def copy(board, name, **fields):
    return board.send(name, "/office", "POST", data={"title": "Board", "copy": KEY, **fields})


def found_in(folder, texts):
    content = b"".join(path.read_bytes() for path in folder.rglob("*"))
    return [text for text in texts if text.encode() in content]


def test_the_vote_stays_and_its_members_are_in_no_file(board, tmp_path):
    store = board.store
    members = store.members(KEY)
    store.add_mails(new_mails("result", store.vote(KEY), members, 1))
    store.update(KEY, ended_proxies=NAMES, mailings=(Mailing("1", "result", "", NAMES[0]),))
    private = [text for each in members for text in (each.name, each.email, each.code)]
    assert found_in(tmp_path, private) == private
    archive(board)
    assert found_in(tmp_path, private) == []
    assert f'href="{PATH}"' in board.send("Ann", "/office").text
    minutes = words(board.send("Ann", f"{PATH}/minutes?names=1").text)
    assert f"3 members could vote. {NAMES_DELETED}" in minutes


@pytest.mark.long
def test_free_pages_are_cleared_even_after_a_kill(board, tmp_path, monkeypatch):
    with closing(sqlite3.connect(board.store.file)) as db:
        db.executescript("""pragma secure_delete = off;
            create table stale as select zeroblob(99999), content from members; drop table stale""")
    with monkeypatch.context() as killed:
        killed.setattr(OfficeStore, "_vacuum", lambda store: None)
        archive(board)
    assert found_in(tmp_path, NAMES)
    with closing(OfficeStore(board.store.file)) as restarted:
        assert restarted.forget(0) == []
        assert found_in(tmp_path, NAMES) == []


@pytest.mark.long
def test_the_names_stay_until_the_time_on_the_page(board):
    vote = board.store.vote(KEY)
    at = vote.ended_at + 21 * DAY_MS
    assert f"deleted on {when(at, vote.whole.time_zone)}" in words(board.send("Ann").text)
    assert board.store.forget(at - 1) == []
    assert board.store.forget(at) == [KEY]


@pytest.mark.parametrize("is_archived", [False, True])
def test_a_later_officer_gets_only_the_result_and_the_questions(board, is_archived):
    if is_archived:
        archive(board)
    page = board.send("Eve").text
    assert f"/elections/{KEY}" in page
    assert f"{PATH}/minutes" not in page
    assert f"{PATH}/minutes" in board.send("Ann").text
    for download in ("minutes", "export/1"):
        assert board.send("Eve", f"{PATH}/{download}").status_code == 403
    assert 'role="alert"' in copy(board, "Eve", members="1").text
    assert copy(board, "Eve").headers["location"] == f"{PATH}-v2/paper"
    assert board.store.vote(f"{KEY}-v2").paper.questions == QUESTIONS
    assert board.store.members(f"{KEY}-v2") == []


@pytest.mark.long
def test_all_other_routes_say_that_the_names_are_deleted(board):
    archive(board)
    before = everything(board)
    paths = "", "/minutes", "/export/{number:int}", "/recount/{number:int}"
    kept = {("GET", VOTE + path) for path in paths}
    others = {route: forms for route, forms in OF_VOTE.items() if route not in kept}
    for route, answer in answers(board, "Ann", others):
        assert answer.status_code == 404, route
        assert NAMES_DELETED in words(answer.text), route
    assert everything(board) == before


@pytest.mark.long
def test_only_the_minutes_need_the_elections(board, monkeypatch):
    archive(board)
    listed = words(board.send("Ann", "/office").text)
    for writer in board.writers.values():
        writer.silent = True
    with monkeypatch.context() as patch:
        for name in ("known", "election"):
            patch.setattr(ClusterReader, name, lambda reader, key: None)
        assert words(board.send("Ann", "/office").text) == listed
        assert "Chair Treasurer" in words(board.send("Ann").text)
        assert board.send("Ann", f"{PATH}/minutes").status_code == 503
        assert copy(board, "Ann").status_code == 303


def test_a_vote_of_guests_stays_theirs(board):
    board.store.update(KEY, guests=(officer("Ann"),))
    archive(board)
    board.store.remove_officer("Ann")
    board._cookies.pop("Ann")
    assert board.send("Ann", f"{PATH}/minutes").status_code == 200
    assert board.send("Eve").status_code == 404
    assert KEY not in board.send("Eve", "/office").text


def test_a_restored_vote_of_this_community_is_shown_to_later_officers_once_archived(board):
    board.store.update(KEY, guests=(officer("Ann"),), is_home=True)
    assert board.send("Eve").status_code == 404
    archive(board)
    assert board.send("Eve").status_code == 200


@pytest.mark.long
def test_a_restored_vote_replaces_its_entry_until_it_expires_again(board):
    vote = board.store.vote(KEY)
    for _ in range(2):
        board.store.save(vote)
        assert board.store.archived_votes() == []
        assert board.store.archived_vote(KEY) is None
        archive(board)
        assert [each.key for each in board.store.archived_votes()] == [KEY]
