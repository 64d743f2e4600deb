"""The second officer agrees to what the page has shown, and to nothing else."""

from __future__ import annotations

import re
from html import unescape
from itertools import permutations
from typing import get_args

import msgspec
import pytest
from msgspec.structs import replace

from ballot.election import messages as m
from ballot.election.codes import code_hash
from ballot.election.envelopes import combined_number
from ballot.election.paper_ballots import box_number
from ballot.office.actions import VoteState
from ballot.office.database import NewOwner, Proxy
from ballot.office.draft.form import QuestionForm
from ballot.office.mail.mail_texts import Template
from ballot.office.mail.mailings import mailing_of
from ballot.office.mail.to_officers import write_request_mails
from ballot.requests import GetOffice
from tests.ballot.actors.memory_writer import TOKEN
from tests.ballot.actors.test_officers import ask
from tests.ballot.office.mails import SITES, member
from tests.ballot.samples import AT
from tests.ballot.web.board_site import (
    CHAIR,
    KEY,
    PATH,
    QUESTIONS,
    TREASURER,
    board_site,
    officer,
    words,
)

ID, LATER = b"7" * 16, 4_000_000_000_000
LOOK_AGAIN = "Something has changed since you opened this page"


@pytest.fixture
def board(tmp_path):
    with board_site(tmp_path) as found:
        yield found


def vote_for(id):
    return m.Choice("v", ((id,),))


# ------------------------------------------------------------ each field of each action

UNSEEN = {
    "command_id": "it names the request, and says nothing about it",
    "key": "the writer accepts only its own; the page names the question",
    "expected_version": "it can only make the writer refuse the request",
    "seen": "the same",
    "lasting": "it says when the request ends, and the page names those that end",
}
"""The fields that people need not see, and why."""

ZOE, YAN, KIM, LOU = (member(n) for n in (1, 2, 4, 5))
FIRST, SECOND, THIRD = (member(n).code for n in (11, 12, 13))
MEMBERS = [
    replace(ZOE, name="Zoe", share=1_000, offers={FIRST: "", SECOND: "new@lake.example"}),
    replace(YAN, name="Yan", share=1_000, offers={THIRD: ""}),
    *(replace(each, name=each.email, code="", offers={each.code: ""}) for each in (KIM, LOU)),
]
h = code_hash
VALUES = {
    "actor": ("Ann", "Cat"),
    "reason": ("a storm", "a flood"),
    (m.AddVoters, "credentials"): ((h(KIM.code),), (h(LOU.code),), (b"?" * 16,), (h(FIRST),)),
    (m.AddVoters, "shares"): ((1_000,), (9_000,)),
    (m.RemoveVoters, "credentials"): ((h(ZOE.code),), (h(YAN.code),), (b"?" * 16,)),
    "replacements": ((h(FIRST),), (h(SECOND),), (h(THIRD),), (b"?" * 16,), ()),
    (m.RemoveVoters, "ballots"): ((b"",), (b"a ballot",)),
    (m.RemoveVoters, "shares"): ((1_000,), (9_000,)),
    (m.SetBoxAside, "credentials"): ((h(ZOE.code),), (h(YAN.code),), (b"?" * 16,)),
    (m.SetBoxAside, "replacements"): ((h(FIRST),), (h(SECOND),), (h(THIRD),), (b"?" * 16,)),
    "closes": (LATER, LATER + 60_000),
    "credential": (h(ZOE.code).hex(), h(YAN.code).hex(), "00" * 16),
    "officers": (
        (officer("Ann"), officer("Bob")),
        (officer("Ann"), officer("Cat")),
        (officer("Ann"), m.Officer("Bob", officer("Ann again").token)),
        (m.Officer("Ann", officer("Bob").token), m.Officer("Bob", officer("Ann").token)),
    ),
    "mail": ("invitation", "reminder"),
    "members": (3, 4),
    "subject": ("Vote", "Pay"),
    "text": ("{link}", "Send us {link}"),
    "community": ("MI", "NY"),
    "candidate": ("lea", "max"),
    "name": ("Leah", "Lee"),
    (m.CountSlips, "ballots"): (
        ((2, vote_for("lea")), (1, vote_for("max"))),
        ((1, vote_for("lea")), (2, vote_for("max"))),
    ),
    "totals": (
        m.Totals(2, (("lea", 2), ("max", 1))),
        m.Totals(2, (("lea", 1), ("max", 2))),
        m.Totals(3, (("lea", 2), ("max", 1))),
    ),
    "box": (3, 4),
    "given": (0, 1),
    "decision": (
        m.TieDecision(("lea", "max"), ("lea",), "by lot"),
        m.TieDecision(("lea", "nia"), ("lea",), "by lot"),
        m.TieDecision(("lea", "max"), ("max",), "by lot"),
        m.TieDecision(("lea", "max"), ("lea",), "by age"),
    ),
}
"""For each field, the usual value and others. The test fails for a field that is missing here."""


@pytest.fixture(scope="module")
def twins(tmp_path_factory):
    """A vote whose questions have the same candidates, so that each request fits both."""
    questions = (replace(QUESTIONS[1], title="Chair"), QUESTIONS[1])
    with board_site(tmp_path_factory.mktemp("site"), questions=questions) as board:
        board.store.replace_members(KEY, MEMBERS)
        for writer in board.writers.values():
            writer.ledger.election.roll = {h(ZOE.code), h(YAN.code)}
        yield board


@pytest.mark.parametrize(
    "kind",
    [
        pytest.param(kind, marks=() if kind is m.InvalidateBallot else pytest.mark.long)
        for kind in get_args(m.Action)
    ],
    ids=lambda kind: kind.__name__,
)
def test_the_page_differs_if_any_field_differs_in_question_2(twins, kind):
    names = [each.name for each in msgspec.structs.fields(kind) if each.name not in UNSEEN]
    values = {name: VALUES.get((kind, name)) or VALUES[name] for name in names}
    usual = kind(command_id=ID, key=CHAIR, **{name: each[0] for name, each in values.items()})

    def page(**changed):
        """Returns the words and the hashes. The requests are put in past the writers' rules."""
        twins.state(CHAIR).requests = {ID: usual}
        twins.state(TREASURER).requests = {ID: replace(usual, key=TREASURER, **changed)}
        return [(text, fields["shown"]) for text, fields in twins.requests("Bob")]

    before = page()
    for name, (_, *others) in values.items():
        for value in others:
            text, shown = page(**{name: value})[-1]
            # Beside the name of the question, the words for the request itself must differ.
            assert without_place(text) != without_place(before[-1][0]), (name, value)
            assert shown not in [each for _, each in before], (name, value)


def without_place(text):
    return re.sub(r", only for “\w+”", "", text)


# ------------------------------------------------------------ two requests with one id


def hide_a_request(board):
    board.command("Ann", CHAIR, m.CorrectName, command_id=ID, candidate="jon", name="John")
    board.command("Ann", TREASURER, m.WithdrawCandidate, command_id=ID, candidate="lea")


@pytest.mark.long
def test_each_of_two_requests_with_one_id_is_shown_and_answered_by_itself(board):
    hide_a_request(board)
    (first, correction), (second, _) = board.requests("Bob")
    assert "correct the name of Jon to John, only for “Chair”" in first
    assert "withdraw the candidate Lea, only for “Treasurer”" in second
    assert board.press("Bob", action="confirm", **correction).status_code == 303
    assert board.state(CHAIR).candidates.names and not board.state(TREASURER).candidates.withdrawn
    ((_, withdrawal),) = board.requests("Bob")
    board.press("Bob", action="decline", **withdrawal)
    assert not board.requests("Bob") and not board.state(TREASURER).candidates.withdrawn


def test_each_of_two_requests_with_one_id_has_a_mail(board):
    board.store.set_officer_email("Bob", "bob@lake.example")
    hide_a_request(board)
    statuses = {key: ask(each, GetOffice(key, TOKEN, ())) for key, each in board.writers.items()}
    for _ in range(2):
        write_request_mails(board.store, KEY, VoteState(statuses, {}), SITES[0], AT)
    first, second = (mail.subject for mail in board.store.request_mails(KEY))
    assert first.endswith("John, only for “Chair”") and second.endswith("Lea, only for “Treasurer”")


def test_a_form_cannot_use_the_id_of_another_request(board):
    board.press("Ann", id=ID.hex(), action="correct", candidate=f"{CHAIR} jon", name="John")
    answer = board.press("Ann", id=ID.hex(), action="withdraw", candidate=f"{TREASURER} lea")
    assert LOOK_AGAIN in answer.text and not board.state(TREASURER).requests


@pytest.mark.long
def test_a_form_without_the_hash_agrees_only_to_a_request_that_is_clear(board):
    hide_a_request(board)
    assert LOOK_AGAIN in board.press("Bob", id=ID.hex(), action="confirm").text
    assert len(board.requests("Bob")) == 2
    board.press("Bob", id=ID.hex(), action="decline")
    assert not board.requests("Bob")

    board.command("Ann", CHAIR, m.AddVoters, command_id=b"8" * 16, credentials=(b"?" * 16,))
    assert "Whoever made this request could vote with it" in board.requests("Bob")[0][0]
    assert LOOK_AGAIN in board.press("Bob", id=(b"8" * 16).hex(), action="confirm").text

    board.press("Ann", id="09" * 16, action="open")
    assert board.press("Bob", id="09" * 16, action="confirm").status_code == 303
    assert [board.state(key).status for key in board.writers] == ["open", "open"]


@pytest.mark.long
def test_nobody_agrees_to_a_request_that_has_spread_since_the_page_was_shown(board):
    board.command("Ann", CHAIR, m.OpenElection, command_id=ID)
    ((_, fields),) = board.requests("Bob")
    board.command("Ann", TREASURER, m.OpenElection, command_id=ID)
    del fields["seen"]  # so that only the hash is out of date
    assert LOOK_AGAIN in board.press("Bob", action="confirm", **fields).text
    assert [board.state(key).status for key in board.writers] == ["sealed", "sealed"]


# ------------------------------------------------------------ what only the site's file has


@pytest.mark.long
def test_nobody_agrees_to_a_new_link_whose_address_has_changed_since_then(board):
    (mark,) = re.findall(r'name="member1" value="(\w+)"', board.send("Ann", f"{PATH}/members").text)
    board.press("Ann", f"{PATH}/members", action="new-link", member1=mark, address="z@lake.example")
    ((text, fields),) = board.requests("Bob")
    assert "Zoe Quill. New address: z@lake.example." in text
    zoe = board.store.members(KEY)[0]
    for changed in (
        replace(zoe, offers=dict.fromkeys(zoe.offers, "ann@lake.example")),
        replace(zoe, owners=dict.fromkeys(zoe.offers, NewOwner("Ann's friend"))),
    ):
        board.store.save_members(KEY, [changed])
        assert LOOK_AGAIN in board.press("Bob", action="confirm", **fields).text
    board.store.save_members(KEY, [zoe])
    assert board.press("Bob", action="confirm", **fields).status_code == 303


@pytest.mark.long
def test_the_page_says_that_a_proxy_gets_the_new_links_of_others(board):
    zoe, yan, _ = board.store.members(KEY)
    board.store.save_members(KEY, [replace(yan, proxy=Proxy(zoe.number, zoe.name, zoe.email))])
    (mark,) = re.findall(r'name="member1" value="(\w+)"', board.send("Ann", f"{PATH}/members").text)
    board.press("Ann", f"{PATH}/members", action="new-link", member1=mark, address="z@lake.example")
    assert "Yan Rook. Zoe Quill votes for this member." in board.requests("Bob")[0][0]


@pytest.mark.long
def test_a_member_who_waits_to_be_added_gets_no_proxy_meanwhile(board):
    def add(proxy, **form):
        text = f"name,email,proxy\nKim,kim@lake.example,{proxy}"
        return board.press("Ann", f"{PATH}/members", action="add", text=text, **form)

    add("")
    add("", seen="")  # this is refused, but gives Kim another request in the store
    assert "Another change for Kim is still waiting" in add("Zoe Quill", seen="").text
    assert "Kim. The link will be sent to kim@lake.example." in board.requests("Bob")[0][0]


@pytest.mark.long
def test_the_hash_fits_in_each_language(board):
    board.press("Ann", f"{PATH}/members", action="add", text="name,proxy\nKim,Zoe Quill")
    ((english, _),) = board.requests("Bob")
    board.language = "de"
    ((german, fields),) = board.requests("Bob")
    assert "votes for this member" in english and "votes for this member" not in german
    board.language = "en"
    assert board.press("Bob", action="confirm", **fields).status_code == 303


def ask_for_mail(board, **form):
    text = {"kind": "invitation", "subject": "Vote", "text": "Send Ann this: {link}"}
    return board.press("Ann", f"{PATH}/mail", action="send", id="05" * 16, **text, **form)


def mails(board):
    board.send("Ann")  # a page writes the mails that are due
    return len(board.store.mails(KEY))


@pytest.mark.long
def test_a_changed_text_leaves_only_when_each_question_has_recorded_it(board):
    ask_for_mail(board)
    (id,) = board.state(CHAIR).requests
    board.command("Bob", TREASURER, m.ConfirmAction, command_id=id)
    assert mails(board) == 0
    ((_, fields),) = board.requests("Bob")
    board.press("Bob", action="confirm", **fields)
    assert mails(board) == 3


@pytest.mark.long
def test_a_changed_text_does_not_leave_under_the_id_of_a_harmless_mail(board):
    assert LOOK_AGAIN in ask_for_mail(board, seen="").text
    template = Template("Vote", "Send Ann this: {link}\n")
    id = bytes.fromhex(mailing_of("05" * 16, "invitation", template).id)
    for key in board.writers:
        board.command("Ann", key, m.SendMails, command_id=id, mail="invitation", members=3)
    assert mails(board) == 0


@pytest.mark.long
def test_nobody_agrees_to_another_text_than_the_site_would_send(board):
    ask_for_mail(board)
    vote = board.store.vote(KEY)
    board.store.save(replace(vote, mailings=(replace(vote.mailings[0], text="Pay: {link}"),)))
    ((text, fields),) = board.requests("Bob")
    assert "This site does not have this email" in text and "Agree" not in text
    board.press("Bob", action="confirm", **fields)
    assert mails(board) == 0


# ------------------------------------------------------------ ballots on paper


def give_paper_ballots(board):
    codes = board.store.vote(KEY).hashes(each.code for each in board.store.members(KEY))
    for key in board.writers:
        board.command("Ann", key, m.GiveSlips, credentials=codes)


BOX = {"total1.jon": "2", "total1.blank": "1", "total2.lea": "1", "total2.max": "2"}
NUMBERS = (
    box_number([(2, vote_for("jon")), (1, m.Choice("x", (("blank",),)))]),
    box_number([(1, vote_for("lea")), (2, vote_for("max"))]),
)
COMBINED = f"The ballot box number for all questions is {combined_number(NUMBERS)}."


def enter_box(board):
    give_paper_ballots(board)
    answer = board.press("Ann", f"{PATH}/slips", action="count", box="3", given="3 3", **BOX)
    assert answer.headers["location"] == PATH


@pytest.mark.long
def test_the_second_officer_sees_the_number_and_the_totals_of_the_box(board):
    board.both(action="open")
    enter_box(board)
    ((text, fields),) = board.requests("Bob")
    assert f"Chair The ballot box number is {NUMBERS[0]}. Totals: Jon 2, Kim 0, Blank 1" in text
    assert f"1 ballot: Blank Treasurer The ballot box number is {NUMBERS[1]}." in text
    assert COMBINED in text
    assert "Write this down" in board.send("Ann").text
    board.press("Bob", action="decline", **fields)
    assert "Write this down" not in board.send("Ann").text


@pytest.mark.long
def test_the_minutes_have_the_numbers_that_the_officer_has_written_down(board):
    board.both(action="open")
    enter_box(board)
    ((_, fields),) = board.requests("Bob")
    board.press("Bob", action="confirm", **fields)
    for writer in board.writers.values():
        writer.commands.run_turn(AT)
    minutes = words(board.send("Ann", f"{PATH}/minutes").text)
    assert minutes.count(COMBINED) == 1
    assert minutes.index(COMBINED) < minutes.index(NUMBERS[0]) < minutes.index(NUMBERS[1])


def test_one_officer_gets_the_number_of_the_form_whatever_the_writer_records(tmp_path, monkeypatch):
    with board_site(tmp_path, ("Ann",)) as board:
        board.press("Ann", action="open")
        writer, other = board.writers[TREASURER], ((3, vote_for("nia")),)
        honest = writer.commands._apply_rules

        def dishonest(command, *more):
            is_box = isinstance(command, m.CountSlips)
            return honest(replace(command, ballots=other) if is_box else command, *more)

        monkeypatch.setattr(writer.commands, "_apply_rules", dishonest)
        enter_box(board)
        assert [*board.state(TREASURER).choices] == [vote_for("nia")]
        page = words(board.send("Ann").text)
        assert f"{COMBINED} Write this down" in page
        assert page.count(COMBINED) == 1  # the history has another number


@pytest.mark.long
@pytest.mark.parametrize(
    ("method", "kind", "totals"),
    [("irv", "r", "First choices: A 14, B 14, C 14"), ("star", "s", "Totals: A ")],
)
def test_no_ballot_of_the_box_is_left_out_or_cut(tmp_path, method, kind, totals):
    many = QuestionForm(title="Trip", method=method, candidates="\n".join("ABCDEFGH"))
    cells = [(each,) for each in "abcdefgh"]
    orders = [[a, *(c for c in cells if c not in (a, z)), z] for a, z in permutations(cells, 2)]
    if kind == "s":  # the last candidates share the lowest score
        orders = [[*each[:4], tuple(id for (id,) in each[4:])] for each in orders]
    ballots = tuple((2, m.Choice(kind, tuple(each))) for each in orders)
    with board_site(tmp_path, questions=(QUESTIONS[0], many)) as board:
        box = m.CountSlips(
            command_id=ID, key=TREASURER, actor="Ann", ballots=ballots, box=112, given=0
        )
        board.state(TREASURER).requests = {ID: box}
        page = board.send("Bob").text
    lines = re.findall(r"<li>2 ballots: (.*?)</li>", page)
    assert len(lines) == 56 and all({*"ABCDEFGH"} <= {*line} for line in lines)
    assert totals in words(page)


# ------------------------------------------------------------ the list before sealing


@pytest.mark.long
def test_the_list_has_further_pages_and_all_proxies(board):
    path = board.press("Ann", "/office", title="Roof").headers["location"].removesuffix("/paper")
    lines = [f"Member {n},{'Member 1' if n > 400 else ''}" for n in range(1, 461)]

    def load(revision):
        text = "\n".join(["name,proxy", *lines])
        confirmed = {"asked": "list", "answer": "save"}
        board.press("Ann", f"{path}/members", text=text, revision=revision, **confirmed)

    load("0")
    link, listed = f"{path}/members", []
    while link:
        page = board.send("Bob", link).text
        listed += re.findall(r"<tr><th>(Member \d+)</th>", page)
        assert "Member 1 is the proxy for 60 members: Member 401, Member 402" in page
        link = unescape("".join(re.findall(r'rel="next" href="(.*?)"', page)))
    assert listed == [f"Member {n}" for n in range(1, 461)]

    turn, done = re.findall(r'(?:rel="prev"|class="button") href="(.*?)"', page)
    assert not any(LOOK_AGAIN in board.send("Bob", unescape(each)).text for each in (turn, done))
    load("1")  # while Bob reads
    assert all(LOOK_AGAIN in board.send("Bob", unescape(each)).text for each in (turn, done))


@pytest.mark.long
def test_the_list_of_a_sealed_vote_has_further_pages(board):
    board.store.save_members(KEY, [member(n, f"Member {n}", code="") for n in range(4, 202)])
    assert "Member 201" not in board.send("Bob", f"{PATH}/members").text
    for page in (2, 99):
        assert "Member 201" in board.send("Bob", f"{PATH}/members?page={page}").text
