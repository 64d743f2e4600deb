"""A new list of members loses nothing without a word: no column, no proxy, no owner."""

from __future__ import annotations

import base64
import html
import re

import msgspec
import pytest
from msgspec.structs import replace

from ballot.office.database import StoredVote
from ballot.office.draft.form import DraftForm, QuestionForm
from ballot.web.office import new_list
from tests.ballot.web.board_site import board_site, words

KEY = "ca/roof"
PATH = f"/office/{KEY}"
HEADS = QuestionForm(majority="more than 2/3 of members")
FLATS = """name,email,share,proxy
Hans Ltd,hans@x.example,10,
Ann,ann@x.example,20,Hans Ltd
hans ltd,Hans@x.example,30.5,
Jo Lee,jo@x.example,1,
Jo Lee,jo@x.example,2,
"""


class ListPage:
    """The page of a vote by share that is not sealed, in the browser of an officer."""

    def __init__(self, board):
        self.board, self.html = board, ""
        self.paper(shares="1")

    def paper(self, question=HEADS, **fields):
        draft = DraftForm(title="Roof", questions=(question,), **fields)
        self.board.store.save(StoredVote(key=KEY, paper=draft))

    def send(self, **form):
        form = {"revision": self.board.store.vote(KEY).revision, **form}
        answer = self.board.send("Ann", f"{PATH}/members", "POST", data=form)
        self.html, self.status = answer.text, answer.status_code
        return words(self.html)

    def answer(self, **form):
        """Sends the hidden fields of the page, too."""
        fields = re.findall(r'type="hidden" name="(\w+)" value="([^"]*)"', self.html)
        return self.send(**{name: html.unescape(value) for name, value in fields} | form)

    def uses(self):
        return re.findall(r'<option value="(\d+:\w*)" selected', self.html)

    def members(self):
        found = self.board.store.members(KEY)
        return [(each.name, each.share, each.proxy and each.proxy.number) for each in found]

    def before_sealing(self):
        return words(self.board.send("Ann", PATH).text)


@pytest.fixture
def page(tmp_path):
    with board_site(tmp_path, created=False) as board:
        yield ListPage(board)


def test_the_page_asks_which_equal_lines_are_one_owner_and_adds_their_shares(page):
    asked = page.send(text=FLATS)
    assert "the same owner?" in asked and "Votes: 10 + 30.5." in asked
    assert page.members() == []
    assert re.findall(r'name="owner" value="(\d+)"', page.html) == ["1", "4"]
    saved = page.answer(answer="add", owner=["1"])
    assert "They appear on 5 lines" in saved and "4 members, 63.5 votes." in saved
    assert page.members() == [
        ("Hans Ltd", 40_500, None),
        ("Ann", 20_000, 1),
        ("Jo Lee", 1_000, None),
        ("Jo Lee", 2_000, None),
    ]
    assert page.uses() == ["0:name", "1:email", "2:share", "3:proxy"]


@pytest.mark.long
def test_lines_that_stay_apart_are_named_before_sealing_if_a_rule_counts_members(page):
    page.send(text=FLATS)
    page.answer(answer="keep", owner=["1", "4"])
    assert "same name and address: Hans Ltd (2) and Jo Lee (2)." in page.before_sealing()
    page.paper(QuestionForm(quorum="3 members"), shares="1")
    assert "Jo Lee (2)" in page.before_sealing()
    page.paper(QuestionForm(majority="2/3 of votes"), shares="1")
    assert "Jo Lee" not in page.before_sealing()


@pytest.mark.long
def test_a_list_with_member_numbers_is_saved_also_if_a_program_does_not_answer(page):
    text = "member number,name,share\n1,Hans,10\n2,Hans,20\n"
    assert "the same owner?" in page.send(text=text)
    assert len(page.members()) == 2
    page.answer(answer="add", owner=["1"])
    assert page.members() == [("Hans", 30_000, None)]


@pytest.mark.long
def test_an_owner_with_several_lines_is_one_for_the_limit_of_a_proxy(page):
    page.paper(shares="1", proxies="1")
    page.send(text="name;share;proxy\nHans;1,5;Ann\nHans;2;Ann\nAnn;4;\nTotal;7,5;\n", decimal=",")
    assert "the same owner?" in page.answer(answer="leave-out")
    page.answer(answer="add", owner=["1"])
    assert page.members() == [("Hans", 3_500, 2), ("Ann", 4_000, None)]


@pytest.mark.long
@pytest.mark.parametrize(
    ("lines", "problem"),
    [
        ("Hans,1,Ann\nHans,2,\nAnn,3,\n", "The lines for Hans do not all have the same proxy."),
        ("Hans,6000,\nHans,6000,\n", "it can be at most 10,000"),
    ],
)
def test_lines_that_cannot_be_one_owner_are_refused(page, lines, problem):
    page.send(text=f"name,share,proxy\n{lines}")
    assert problem in page.answer(answer="add", owner=["1"])
    assert page.members() == []


@pytest.mark.long
def test_without_shares_equal_lines_are_refused(page):
    page.paper()
    assert "This is the same member as on line 2." in page.send(text="name\nHans\nHans\n")


def test_a_filled_column_that_is_not_used_is_named_and_can_be_chosen(page):
    text = "Who,email,share,Stand-in,Empty\nAnn,a@x.example,1,,\nBo,b@x.example,2,Ann,\n"
    assert "Unused columns: “Who” and “Stand-in”." in page.send(text=text)
    assert page.uses() == ["0:", "1:email", "2:share", "3:"]
    chosen = ["0:name", "1:email", "2:share", "3:proxy"]
    assert "Unused columns" not in page.answer(use=chosen)
    assert (page.members(), page.uses()) == ([("Ann", 1_000, None), ("Bo", 2_000, 1)], chosen)
    problem = page.answer(use=["0:email", "1:email", "2:share"])
    assert "Choose only one column for “Email address”." in problem


@pytest.mark.long
def test_a_proxy_who_is_no_member_is_refused_until_the_column_is_left_out(page):
    refused = page.send(text="Name;Anteil;Vollmacht\nAnn;5;Verwaltung Meier\nBo;5;\n")
    assert (
        "Line 2: “Verwaltung Meier” is named as the proxy for Ann, but is not on this list."
        in refused
    )
    assert "Unused columns: “Vollmacht”" in page.answer(use=["0:name", "1:share", "2:"])
    assert page.members() == [("Ann", 5_000, None), ("Bo", 5_000, None)]


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "proxy"),
    [
        ("Owner", "Proxy holder"),
        ("Owner", "Name of proxy"),
        ("Eigentümer", "Vollmacht"),
        ("Imię i nazwisko", "Pełnomocnik"),
    ],
)
def test_owners_and_proxies_are_found_by_their_headings(page, name, proxy):
    page.send(text=f"Unit,{name},Share,{proxy}\n1,Ann Lee,5,\n2,Bo,5,Ann Lee\n")
    assert page.members() == [("Ann Lee", 5_000, None), ("Bo", 5_000, 1)]
    assert "Ann Lee is the proxy for 1 member: Bo" in page.before_sealing()


def test_a_list_that_is_too_large_for_the_page_has_its_columns_without_menus(page, monkeypatch):
    monkeypatch.setattr(new_list, "TABLE_BYTES_MAX", 10)
    shown = page.send(text="name,share,Unit\nAnn,5,7a\n")
    assert "name Name Ann share Votes 5 Unit not used 7a" in shown and page.uses() == []


@pytest.mark.long
@pytest.mark.parametrize("table", [b"", b"\xc1", (["name"], [], None), (["name"], [[2, []]], None)])
def test_a_damaged_table_changes_nothing(page, table):
    content = table if isinstance(table, bytes) else msgspec.msgpack.encode(table)
    page.send(table=base64.urlsafe_b64encode(content).decode() or "ü")
    assert (page.status, page.members()) == (400, [])


def test_a_new_list_has_no_proxies_that_have_ended(page):
    store = page.board.store
    store.save(replace(store.vote(KEY), ended_proxies=("Bo",)))
    assert "no longer a member" not in page.send(text="name,share\nAnn,5\n")


TWICE = "member no,name,email\n88,Eva Roth,eva@home.example\n088,E. Roth,roth@work.example\n"


def test_a_repeated_number_is_pointed_out_until_sealing_and_in_a_copy(page):
    warning = "88 is on the list more than once: Eva Roth (eva@home.example) and E. Roth (roth@"
    page.paper()
    assert warning in page.send(text=TWICE)
    assert warning in page.before_sealing()
    page.board.press("Ann", "/office", title="Next", copy=KEY, members="1")
    assert warning in words(page.board.send("Bob", "/office/ca/next").text)


@pytest.mark.long
def test_a_question_about_the_list_keeps_its_member_numbers(page):
    page.paper()
    page.send(text=f"{TWICE},Total: 2,\n")
    assert "88 is on the list more than once" in page.answer(answer="leave-out")
