"""The page that counts a file, on the own computer and for officers."""

from __future__ import annotations

import html
import os
import re
import signal
import subprocess
import sys
from contextlib import contextmanager

import pytest

from tests.ballot.files.sheets.test_workbooks import write_xlsx
from tests.support.browser import DESKTOP, PHONE, check_page, chromium

pytest.importorskip("litestar")

from litestar.testing import TestClient

from ballot.cli.page import SCREENS
from ballot.election.counting.tally import METHODS
from ballot.web.office.count_page import PATH, WAYS, own_page

SHARES = "Owner,Blue,Green,Shares\nA,1,2,20\nB,2,1,3\nC,2,1,5\n"
SECONDS_MAX = 60
IN_TERMINAL = """
import fcntl, os, signal, sys, termios
signal.signal(signal.SIGHUP, signal.SIG_DFL)  # who runs the tests may ignore or block it
signal.pthread_sigmask(signal.SIG_SETMASK, [])
fcntl.ioctl(0, termios.TIOCSCTTY, 0)
os.execv(sys.executable, [sys.executable, "-m", "ballot", "count", "--page"])
"""


@pytest.fixture(scope="module")
def page():
    with TestClient(own_page(), base_url="http://127.0.0.1") as client:
        yield client


def answer_to(page, content, name="votes.csv", **fields):
    sent = page.post(PATH, data=fields, files={"file": (name, content)})
    assert sent.status_code == 200
    return " ".join(html.unescape(sent.text).split())


def menus(text):
    """Returns the menu of each column: its values, the present one first."""
    found = re.findall(r'<th scope="row"[^>]*><bdi>([^<]*)</bdi></th><td><select.*?</select>', text)
    parts = re.findall(r"<select id=\"column.*?</select>", text)
    return {
        name: re.findall(r'value="([^"]*)"', part) for name, part in zip(found, parts, strict=True)
    }


@pytest.mark.long
def test_a_question_has_a_button_for_each_answer_and_the_table_beside_it(page):
    text = answer_to(page, SHARES)
    assert "Does 'Shares' say how many ballots" in text
    assert "wins" not in text
    assert "Line 2: 1. Blue, 2. Green" in text
    (yes,) = re.findall(r'<button[^>]* name="read" value="([^"]*)">yes</button>', text)
    text = answer_to(page, SHARES, read=yes)
    assert "Blue wins" in text
    assert f"ballot count votes.csv --read {yes}" in text
    assert menus(text)["Shares"][0] == yes  # so the next request says it again


@pytest.mark.long
def test_words_in_a_column_of_votes_are_invalid_ballots_or_get_a_note(page):
    table = "Ann,Ben,Cy\n1,,\n" + "spoilt,,\n1,,\n,1,\n" * 2 + ",,1\n"
    assert "Ann wins" in answer_to(page, table, method="plurality")
    text = answer_to(page, table.replace("spoilt", "torn"), method="plurality")
    assert "Ben wins" in text and "'Ann' would win" in text


@pytest.mark.long
def test_shape_columns_and_words_can_be_told(page):
    table = "Name,Ann,Ben,Guest\nJo,Good,Bad,Good\nAl,Good,Good,Good\nMo,Bad,Bad,Good\n"
    assert '<option value="shape=words">' in answer_to(page, table, method="approval")
    text = answer_to(
        page, table, method="approval", read="shape=words", columns="2-3", words="Good"
    )
    assert "Ann wins" in text
    assert "--read shape=words --read columns=2-3 --read words=Good" in text


@pytest.mark.long
def test_one_button_can_say_several_things(page):
    table = "Judge,Cake,Score\nUma,Plum,5\nUma,Nut,2\nVic,Plum,4\nVic,Nut,3\n"
    sent = page.post(PATH, data={"method": "star"}, files={"file": ("votes.csv", table)})
    (long,) = re.findall(r'<button[^>]*value="(shape=long[^"]*)"', sent.text)
    text = answer_to(page, table, method="star", read=long.replace("\n", "\r\n"))  # as browsers do
    assert "Plum wins" in text and "--read shape=long --read columns=1,2,3" in text


@pytest.mark.long
def test_what_is_told_about_another_format_gets_a_warning(page):
    assert "--read last was ignored" in answer_to(page, "3:Ann>Ben\n", read="last")


@pytest.mark.long
@pytest.mark.parametrize("out", ["withdrawn=Ann", "ignore=Ann"])
def test_a_menu_changes_what_a_column_is(page, out):
    table = "Ann,Ben,Carla\n1,2,3\n1,2,3\n2,1,3\n"
    before = menus(answer_to(page, table))
    assert before["Ann"] == ["", "count=Ann", "ignore=Ann", "withdrawn=Ann"]
    text = answer_to(page, table, read=[out, "", ""])
    assert "Line 2: 1. Ben, 2. Carla" in text
    assert "Ben wins" in text
    assert menus(text)["Ann"][:2] == [out, "candidate=Ann"]
    assert "Ann wins" in answer_to(page, table, read=[out], anew="1")


@pytest.mark.long
@pytest.mark.parametrize(
    ("content", "fields", "expected"),
    [
        ("Name\n", {}, "votes.csv: no ballots found"),
        ("Ann,Ben\n1,2\n", {"seats": "none"}, "“none” is not a valid number of seats"),
        ("Ann,Ben\n1,2\n", {"read": "heading=9"}, "Undo the last answer"),
        ("Ann,Ben\n1,2\n", {"read": "nonsense"}, "'nonsense' is not one of"),
        ("", {}, "votes.csv"),
    ],
)
def test_bad_input_has_an_error_on_the_page(page, content, fields, expected):
    text = answer_to(page, content, **fields)
    assert expected in text
    assert "/proc/" not in text
    assert "wins" not in text


@pytest.mark.long
def test_a_file_that_is_no_table_has_its_own_title_and_seats(page):
    blt = '3 2\n4 1 2 0\n3 2 3 0\n2 3 1 0\n0\n"Ann"\n"Ben"\n"Carla"\n"Board <2027>"\n'
    text = answer_to(page, blt, "board.blt")
    assert "Board <2027>" in text
    assert "Ann and Ben win" in text


@pytest.mark.long
def test_a_ballot_with_too_many_marks_stands_there_in_words(page):
    text = answer_to(page, "Name,1st choice,2nd choice\nA,Ann,overvote\nB,Ann,Ben\nC,Ben,Ann\n")
    assert "Line 2: 1. Ann, 2. too many marks" in text


@pytest.mark.long
def test_a_workbook_and_names_that_are_alike(page, tmp_path):
    rows = ["Ann,Ben", "1,2", "1,2", "2,1"]
    write_xlsx(tmp_path / "votes.xlsx", Ballots=[row.split(",") for row in rows])
    assert "Ann wins" in answer_to(page, (tmp_path / "votes.xlsx").read_bytes(), "votes.xlsx")
    names = "Choice\n" + 7 * "Ann Ames\n" + 6 * "Ben Bird\n" + 2 * "Ben Brid\n"
    assert ">These are different names<" in answer_to(page, names)
    assert "Ann Ames wins" in answer_to(page, names, read="as-written")


def test_the_menu_has_each_method():
    assert {*WAYS} == {"", *METHODS}


def test_pages_of_other_sites_get_nothing(page):
    refused = page.post(PATH, files={"file": ("a.csv", SHARES)}, headers={"origin": "http://a.b"})
    assert refused.status_code == 403
    assert page.get(PATH, headers={"host": "a.b"}).status_code == 421


@contextmanager
def started():
    """Runs the command in a terminal of its own. Yields its address. It must end with it."""
    terminal, child = os.openpty()
    environment = {name: text for name, text in os.environ.items() if name not in SCREENS}
    with subprocess.Popen(
        [sys.executable, "-c", IN_TERMINAL],
        stdin=child,
        stdout=child,
        stderr=child,
        env=environment,
        start_new_session=True,
    ) as process:
        os.close(child)
        try:
            yield os.read(terminal, 1000).decode().split()[0]
            os.close(terminal)
            assert process.wait(SECONDS_MAX) == -signal.SIGHUP
        finally:
            process.kill()


@pytest.mark.long
@pytest.mark.parametrize("width", [PHONE, pytest.param(DESKTOP, marks=pytest.mark.long)])
def test_a_person_chooses_a_file_and_answers_with_a_click(tmp_path, width):
    file = tmp_path / "votes.csv"
    file.write_text(SHARES)
    with started() as address, chromium() as browser:
        page = browser.new_context(viewport={"width": width, "height": 900}).new_page()
        page.goto(address)
        page.set_input_files("#file", file)
        page.get_by_role("button", name="yes").click()
        page.get_by_role("heading", name="Blue wins").wait_for()
        check_page(page)
        page.get_by_label("Shares").select_option("left out")
        page.get_by_role("heading", name="Green wins").wait_for()
        file.write_text(SHARES.replace("Blue", "Red"))
        with page.expect_file_chooser() as opened:
            page.locator("#file").click()
        opened.value.set_files(file)  # the corrected file needs no new answers
        page.get_by_text("Line 2: 1. Red, 2. Green").wait_for()
        page.get_by_role("heading", name="Green wins").wait_for()
