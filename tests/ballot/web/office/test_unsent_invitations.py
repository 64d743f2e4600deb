"""Officers learn who has no link while they can still help, and before they decide anything."""

from __future__ import annotations

import re
from datetime import UTC, datetime, timedelta

import pytest
from msgspec.structs import replace

from ballot.election.counting.tally import CountInputs, count
from ballot.office.clock import now_ms
from ballot.office.mail.mail_texts import TEMPLATES
from tests.ballot.office.mails import server_at
from tests.ballot.web.board_site import KEY, PATH, board_site, words

pytest.importorskip("litestar")

from ballot.web.office.context import Visit
from ballot.web.office.exact_results import ExactResults

COUNT = "Members without a link because their invitation has not been sent: {}."
OTHERS = "have no link because their email address is missing or marked as wrong: {}."
LATE = "some emails will not be sent before voting closes"


@pytest.fixture
def board(tmp_path):
    with board_site(tmp_path) as board:
        board.both(action="open")
        yield board


def read(board, page=""):
    return words(board.send("Ann", PATH + page).text)


def invite(board):
    usual = TEMPLATES["invitation"]
    form = {"kind": "invitation", "subject": usual.subject, "text": usual.text, "action": "send"}
    return words(board.press("Ann", f"{PATH}/mail", **form).text)


async def exact_result(exact, known):
    return count(known.present, {}, CountInputs(lot="seed")), 3, None


def settle(board, number, state):
    board.store.update_mail(replace(board.store.mails(KEY)[number - 1], state=state))


@pytest.mark.long
def test_members_who_were_never_invited_count_once_voting_opens(tmp_path):
    with board_site(tmp_path) as board:
        board.store.save_members(KEY, [replace(board.store.members(KEY)[0], email="")])
        assert "without a link" not in read(board) + read(board, "/members")

        board.both(action="open")
        for page in ("", "/members", "/mail"):
            assert COUNT.format(2) in read(board, page) and OTHERS.format(1) in read(board, page)
        assert f" after that. {COUNT.format(2)}" in board.send("Ann").text
        assert "()" not in read(board)
        assert read(board, "/members").count("Invitation not sent") == 2

        table = board.press("Ann", f"{PATH}/links", who="unsent", form="table").text
        assert "Zoe" not in table and "Yan" in table and "Xia" in table
        assert "without a link" not in read(board) and "printed or downloaded: 2." in read(board)


@pytest.mark.long
def test_one_count_follows_the_vote_into_the_minutes(board, monkeypatch):
    assert COUNT.format(3) in invite(board)
    assert "Ann began sending the invitation" in read(board)
    for button, number, state in (("close", 1, "sent"), ("certify", 2, "outdated")):
        left = 3 if button == "close" else 2
        assert f' after that. {COUNT.format(left)}"' in board.send("Ann").text
        board.press("Ann", action=button)
        ((text, fields),) = board.requests("Bob")
        assert COUNT.format(left) in text
        settle(board, number, state)  # that does not keep Bob from agreeing
        assert board.press("Bob", action="confirm", **fields).status_code == 303
        assert COUNT.format(2) in read(board)
    assert "1 sent, 1 waiting, 0 refused, 1 outdated" in read(board, "/mail")
    monkeypatch.setattr(ExactResults, "result", exact_result)
    assert COUNT.format(2) in read(board, "/minutes")


@pytest.mark.long
def test_officers_find_these_members_and_print_their_letters(board):
    invite(board)
    settle(board, 1, "sent")
    settle(board, 2, "refused")
    assert "(waiting: 1, refused: 1)" in read(board)
    assert read(board, "/members").count("Invitation not sent") == 2
    for _ in range(2):
        table = board.press("Ann", f"{PATH}/links", who="unsent", form="table").text
        assert "Zoe" not in table and "Yan" in table and "Xia" in table
    assert "without a link" not in read(board) and "printed or downloaded: 2." in read(board)


@pytest.mark.long
def test_the_page_warns_if_sending_would_end_after_the_close(board, monkeypatch):
    def close_in(minutes):
        # A vote without a zone of its own takes that of the machine.
        time = (datetime.now(UTC) + timedelta(minutes=minutes)).astimezone()
        board.both(action="extend", closes=f"{time:%Y-%m-%dT%H:%M}")

    monkeypatch.setattr(board.office, "mail", server_at(25, per_hour=10))
    close_in(30)
    assert LATE not in read(board, "/mail")
    monkeypatch.setattr(board.store, "tries", lambda: [(now_ms(), False)] * 10)
    assert LATE in read(board, "/mail") and "Set a later closing time" in read(board, "/mail")
    assert LATE in invite(board) and LATE in read(board)
    close_in(180)
    assert LATE not in read(board) and COUNT.format(3) in read(board)


@pytest.mark.long
def test_members_without_an_address_are_named_beside_the_count(board):
    invite(board)
    for number, state in enumerate(("sent", "refused", "sent"), start=1):
        settle(board, number, state)
    outbox = board.send("Ann", f"/office/outbox?key={KEY}").text
    assert re.findall(r"<bdi>(\d)@", outbox) == ["2", "3", "1"]
    board.store.save_members(KEY, [replace(m, wrong=True) for m in board.store.members(KEY)[:2]])
    for page in ("", "/members", "/mail"):
        assert COUNT.format(1) in read(board, page) and OTHERS.format(1) in read(board, page)
    assert f'{OTHERS.format(1)}"' in board.send("Ann").text  # in the confirmation of the close
    board.press("Ann", f"{PATH}/links", who="all", form="table")
    assert "have no link" not in read(board)


@pytest.mark.long
def test_a_failing_mail_server_is_shown_instead_of_an_estimate(board, monkeypatch):
    monkeypatch.setattr(board.office, "mail", server_at(25))
    invite(board)
    first = replace(board.store.mails(KEY)[0], answer="no connection")
    one_mailbox_is_full = replace(first, tries=1, due=now_ms() + 10**9)
    for mail, is_failing in ((first, True), (one_mailbox_is_full, False)):
        board.store.update_mail(mail)
        assert ("cannot send emails at the moment" in read(board)) == is_failing
        assert ("Time needed" in read(board, "/mail")) != is_failing


@pytest.mark.long
def test_the_advice_against_a_withdrawal_comes_before_the_form(board, monkeypatch):
    invite(board)
    page = Visit.page

    def as_if_secret(visit, name, **given):
        return page(visit, name, **{**given, "can_withdraw": False})

    monkeypatch.setattr(Visit, "page", as_if_secret)
    assert re.search(r"</legend>\s*<p>A candidate cannot withdraw", board.send("Ann").text)
