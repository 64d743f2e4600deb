"""A new vote: its key, and what it keeps of an earlier one."""

from __future__ import annotations

import re

import pytest
from msgspec.structs import replace

from ballot.election.messages import VOTE
from ballot.installation import Installation
from ballot.office.database import Member, Proxy
from ballot.office.draft.election_file import QUESTIONS_MAX
from ballot.office.sealing import random_code
from ballot.requests import key_problem, question_key
from tests.ballot.web.board_site import KEY, PATH, TREASURER, board_site, words

ALONE = Installation(alone=True, one_computer=True, name="Lindenhof", lists_votes=False)


@pytest.fixture
def board(tmp_path):
    with board_site(tmp_path) as found:
        yield found


def new_vote(board, title="Again", **form):
    answer = board.send("Ann", "/office", "POST", data={"title": title, **form})
    return answer.headers["location"].removeprefix("/office/").removesuffix("/paper")


def test_a_copy_keeps_proxies_and_says_which_have_ended(board):
    zoe, yan, xia = board.store.members(KEY)
    board.store.save_members(
        KEY,
        [
            replace(zoe, proxy=Proxy(4, "Old Owner")),
            replace(yan, number=5, name="Wim"),
            replace(xia, proxy=Proxy(5, "Wim")),
            Member(number=4, name="Old Owner", old_codes=(random_code(),)),
            Member(number=6, name="Not Added", offers={random_code(): ""}, share=VOTE),
        ],
    )
    key = new_vote(board, copy=KEY, members="1")
    assert [(each.name, each.proxy) for each in board.store.members(key)] == [
        (zoe.name, None),
        (yan.name, None),
        (xia.name, Proxy(4, "Wim", yan.email)),
        ("Wim", None),
    ]
    page = words(board.send("Bob", f"/office/{key}").text)
    assert "Wim is the proxy for 1 member: Xia Stone" in page
    assert "their proxy is no longer a member: Zoe Quill" in page


@pytest.mark.long
def test_a_copy_has_the_candidates_as_they_are_now_and_is_not_secret_by_itself(board):
    board.both(action="withdraw", candidate=f"{TREASURER} lea")
    paper = board.store.vote(new_vote(board, copy=KEY)).paper
    assert [each.candidates for each in paper.questions] == ["Jon\nKim", "Max\nNia"]
    assert not paper.secret
    assert board.store.vote(new_vote(board, copy=new_vote(board))).paper.secret


@pytest.mark.parametrize("title", ["Roof 2", "Собрание", "long words " * 18])
def test_nobody_can_guess_a_key_on_a_site_that_lists_no_votes(board, monkeypatch, title):
    assert new_vote(board, "Roof") == "ca/roof"
    monkeypatch.setattr(board.office.reader, "installation", ALONE)
    first, second = new_vote(board, title), new_vote(board, title)
    assert re.fullmatch("ca/.+-[a-z]{12}", first) and first[-12:] != second[-12:]
    assert key_problem(question_key(first, QUESTIONS_MAX)) is None


@pytest.mark.long
def test_the_pages_of_one_server_name_no_community_node_or_second_link(board, monkeypatch):
    monkeypatch.setattr(board.office.reader, "installation", ALONE)
    draft = f"/office/{new_vote(board, copy=KEY, members='1')}"
    pages = [board.send("Ann", path).text for path in ("/office", draft, f"{PATH}/members")]
    shown = [words(page.partition("<main")[2].partition("</main>")[0]) for page in pages]
    shown.append(board.press("Ann", f"{PATH}/links", who="all", form="table").text)
    assert "anyone with the link" in shown[1] and "name,email,code,link" in shown[-1]
    assert not re.search("communit|nodes|second link", " ".join(shown))


@pytest.mark.long
def test_the_page_proposes_to_copy_members_without_their_proxies(board):
    zoe, yan, _ = board.store.members(KEY)
    board.store.save_members(KEY, [replace(zoe, proxy=Proxy(yan.number, yan.name, yan.email))])
    page = board.send("Ann", "/office").text
    receivers = {}
    for value, checked in re.findall(r'name="proxies" value="([^"]+)"( checked)?', page):
        key = new_vote(board, copy=KEY, members="1", proxies=value)
        receivers[bool(checked)] = board.store.members(key)[0].link_email
    assert receivers == {True: zoe.email, False: yan.email}
