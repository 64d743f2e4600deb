"""The page that counts a file, on the own computer and for officers."""

from __future__ import annotations

import html
import os
import re
import shlex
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
from ballot.files.load import load_election
from ballot.files.reading import FileError
from ballot.files.tables.questions import AmbiguousTable, Answer, Doubt, ReadOptions
from ballot.web.base import jobs
from ballot.web.base.in_job import JobError
from ballot.web.office import chosen_file
from ballot.web.office.count_answers import PageAnswer
from ballot.web.office.count_page import PATH, WAYS, own_page

SHARES = "Owner,Blue,Green,Shares\nA,1,2,20\nB,2,1,3\nC,2,1,5\n"
RANKS = "Ann,Ben,Carla\n1,2,3\n1,2,3\n2,1,3\n"
FORM = """Timestamp,Vote [Ann Ames],Vote [Ben Bird],Vote [Carla Cole]
11/1/2026 9:57,1,2,3
11/1/2026 9:58,3,1,2
11/1/2026 9:58,2,1,
"""
SURVEY = """Respondent ID,Collector ID,Please rank the candidates,,
,,Ann Ames,Ben Bird,Carla Cole
118274001,4410021,1,2,3
118274002,4410021,3,1,2
118274003,4410021,2,1,3
"""
RECORD = """CvrNumber,TabulatorNum,Ann Ames(1),Ben Bird(1),Cy(1),Ann Ames(2),Ben Bird(2),Cy(2)
1,7,1,0,0,0,1,0
2,7,0,1,0,0,0,1
3,7,0,1,0,1,0,0
"""
QUESTION = "The last column can be a candidate or a number of ballots, and that changes who wins."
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


def answer_to(page, content, name="votes.csv", read="", **fields):
    if read:
        fields["earlier"] = PageAnswer((read,)).as_field()
    sent = page.post(PATH, data=fields, files={"file": (name, content)})
    assert sent.status_code == 200
    return " ".join(html.unescape(sent.text).split())


class Visitor:
    """Uses the page as a browser without scripts does. `text` is what the page says."""

    def __init__(self, page, content, name="votes.csv", **fields):
        self._page = page
        self._file = (name, content)
        self._source = ""
        self.method = ""
        self.send(**fields)

    def send(self, **fields):
        earlier = re.findall(r'name="earlier" value="([^"]*)"', self._source)
        data = {"earlier": [*map(html.unescape, earlier)], "method": self.method, **fields}
        sent = self._page.post(PATH, data=data, files={"file": self._file})
        assert sent.status_code == 200
        self._source = " ".join(sent.text.split())
        self.text = html.unescape(self._source)
        self.method = re.search(r'<option value="([^"]*)" selected', self._source)[1]

    def click(self, text):
        buttons = re.findall(r'<button[^>]* value="([^"]*)">([^<]*)</button>', self._source)
        (value,) = (value for value, label in buttons if text in html.unescape(label))
        self.send(answer=html.unescape(value))

    def menu(self, number):
        """Returns the value of each text in the menu of a column, the present one first."""
        menu = re.search(rf'<select id="column{number}".*?</select>', self._source)[0]
        options = re.findall(r'<option value="([^"]*)">([^<]*)', menu)
        return {text: html.unescape(value) for value, text in options}

    def role(self, number):
        return next(iter(self.menu(number)))

    def choose(self, number, text):
        self.send(answer=self.menu(number)[text])

    @property
    def options(self):
        """The options of the command that repeats the count."""
        return shlex.split(re.search(r'<code class="command"[^>]*>([^<]*)', self.text)[1])[3:]


@pytest.fixture
def quick(page, monkeypatch):
    """The page, which counts in this process."""
    count_in_this_process(monkeypatch)
    return page


def count_in_this_process(monkeypatch):
    async def run(job, *arguments):
        return job(*arguments)

    monkeypatch.setattr(jobs, "run", run)


def ask_first(monkeypatch, *answers, is_endless=False):
    """Lets the reader ask about each file, until it has one of these answers."""
    load = chosen_file.load_election

    def load_or_ask(path, *, told, **options):
        if is_endless or told == ReadOptions():
            raise AmbiguousTable(path, Doubt(QUESTION, answers))
        return load(path, told=told, **options)

    monkeypatch.setattr(chosen_file, "load_election", load_or_ask)


@pytest.mark.long
def test_a_question_has_a_button_for_each_answer_and_the_table_beside_it(page):
    text = answer_to(page, SHARES)
    assert '{"read":["count=Shares"' in text
    assert "Line 2: 1. Blue, 2. Green" in text
    assert not re.search(r" wins</h\d>| won |To repeat", text)

    text = answer_to(page, SHARES, read="count=Shares")
    assert "Blue wins" in text
    assert "ballot count votes.csv --read count=Shares" in text


def test_one_click_gives_a_method_and_several_values_and_undo_takes_back_all(quick, monkeypatch):
    ask_first(monkeypatch, Answer("as crosses", ("shape=grid", "columns=1,2"), "approval"))
    visitor = Visitor(quick, "Ann,Ben\n1,\n1,1\n", method="plurality")

    visitor.click("as crosses")
    assert " ".join(visitor.options) == "--method approval --read shape=grid --read columns=1,2"
    assert visitor.method == "approval"

    visitor.click("Undo the last answer")
    assert QUESTION in visitor.text
    assert visitor.method == "plurality"
    assert "Undo the last answer" not in visitor.text


def test_the_menu_of_methods_overrides_an_answer_and_can_be_undone(quick, monkeypatch):
    ask_first(monkeypatch, Answer("as ranks", ("ranks",), "schulze"))
    visitor = Visitor(quick, RANKS)
    visitor.click("as ranks")

    visitor.send(method="")
    assert visitor.options == ["--read", "ranks"]
    visitor.click("Undo the last answer")
    assert visitor.options == ["--method", "schulze", "--read", "ranks"]


@pytest.mark.parametrize("is_endless", [False, True])
def test_a_question_is_shown_although_its_first_answer_leads_nowhere(
    quick, monkeypatch, is_endless
):
    answers = Answer("one", ("heading=99",)), Answer("two", ("ranks",))
    ask_first(monkeypatch, *answers, is_endless=is_endless)
    text = Visitor(quick, RANKS).text
    assert QUESTION in text
    assert ">two</button>" in text
    assert "was not counted" not in text


@pytest.mark.parametrize(
    ("table", "column"),
    [
        (FORM, 3),
        (SURVEY, 4),
        (RECORD, 4),
        (RECORD, 7),
        ("Ann Ames,Ben Bird,Cy\n1,2,3\n3,1,2\n2,1,\n", 2),
    ],
)
def test_a_candidate_withdraws_by_name_and_returns(quick, table, column):
    visitor = Visitor(quick, table)
    assert "Ben Bird wins" in visitor.text

    visitor.choose(column, "withdrawn")
    assert "Ann Ames wins" in visitor.text
    assert visitor.options == ["--read", "withdrawn=Ben Bird"]
    assert visitor.role(column) == "withdrawn"
    assert "had no effect" not in visitor.text

    visitor.choose(column, "contains votes")
    assert "Ben Bird wins" in visitor.text
    assert "had no effect" not in visitor.text


def test_a_choice_replaces_what_was_said_about_its_column(quick):
    visitor = Visitor(quick, SHARES, answer=PageAnswer(("count=4",)).as_field())
    visitor.choose(4, "left out")
    assert visitor.options == ["--read", "ignore=Shares"]
    visitor.choose(4, "number of ballots")
    assert visitor.options == ["--read", "count=Shares"]
    visitor.click("Undo the last answer")
    assert visitor.options == ["--read", "ignore=Shares"]


def test_a_choice_changes_an_earlier_list_of_columns(quick):
    table = "Ann,Ben,Cy\nx,,x\nx,,x\n,x,x\n"
    visitor = Visitor(quick, table, method="approval", answer="layout", columns="1-2")
    assert "Ann wins" in visitor.text

    visitor.choose(3, "contains votes")
    assert "Cy wins" in visitor.text
    assert "columns=1,2,3" in visitor.options
    visitor.choose(1, "left out")
    assert "columns=2,3" in visitor.options


def test_a_choice_that_the_reader_passes_over_is_named(quick, monkeypatch):
    load = chosen_file.load_election
    monkeypatch.setattr(chosen_file, "load_election", lambda path, **_: load(path))
    visitor = Visitor(quick, RANKS)
    visitor.choose(1, "left out")
    assert "--read ignore=Ann had no effect" in visitor.text
    assert visitor.role(1) == "contains votes"


def test_an_empty_field_of_the_layout_takes_its_value_back(quick):
    visitor = Visitor(quick, RANKS, answer="layout", shape="grid", columns="1-3")
    assert 'name="columns" value="1-3"' in visitor.text
    visitor.send(answer="layout", shape="", columns="1-3")
    assert visitor.options == ["--read", "columns=1-3"]


def test_the_answers_outlast_a_count_that_fails(quick, monkeypatch):
    async def fail(*_):
        raise JobError("out of memory")

    visitor = Visitor(quick, RANKS)
    with monkeypatch.context() as patch:
        patch.setattr(jobs, "run", fail)
        visitor.choose(1, "withdrawn")
    assert "could not be counted here" in visitor.text
    visitor.send()
    assert visitor.options == ["--read", "withdrawn=Ann"]


def test_an_ending_names_the_format_of_a_damaged_file_as_it_does_for_the_command(quick, tmp_path):
    file = tmp_path / "votes.blt"
    file.write_text(RANKS)
    with pytest.raises(FileError) as refusal:
        load_election(file)
    expected = str(refusal.value).replace(f"{file}", file.name)
    assert expected.splitlines()[0] in answer_to(quick, RANKS, file.name)


def test_a_note_about_the_encoding_names_the_uploaded_file(quick):
    content = "Choice\nZoë Müller\nZoë Müller\nRené Lefèvre\n".encode("cp1252")
    assert "votes.csv is not in UTF-8" in answer_to(quick, content)


@pytest.mark.long
def test_words_in_a_column_of_votes_are_invalid_ballots(page):
    table = "Ann,Ben,Cy\n1,,\n" + "spoilt,,\n1,,\n,1,\n" * 2 + ",,1\n"
    assert "Ann wins" in answer_to(page, table, method="plurality")


@pytest.mark.long
def test_shape_columns_and_words_can_be_told(page):
    table = "Name,Ann,Ben,Guest\nJo,Good,Bad,Good\nAl,Good,Good,Good\nMo,Bad,Bad,Good\n"
    layout = {"shape": "words", "columns": "2-3", "words": "Good"}
    text = answer_to(page, table, method="approval", answer="layout", **layout)
    assert "Ann wins" in text
    assert "--read shape=words --read columns=2-3 --read words=Good" in text


@pytest.mark.long
def test_what_is_told_about_another_format_gets_a_warning(page):
    assert "--read last was ignored" in answer_to(page, "3:Ann>Ben\n", read="last")


@pytest.mark.parametrize("out", ["withdrawn", "left out"])
def test_a_menu_changes_what_a_column_is(quick, out):
    visitor = Visitor(quick, RANKS)
    assert [*visitor.menu(1)] == ["contains votes", "number of ballots", "left out", "withdrawn"]

    visitor.choose(1, out)
    assert "Line 2: 1. Ben, 2. Carla" in visitor.text
    assert "Ben wins" in visitor.text
    assert visitor.role(1) == out

    visitor.click("Undo all answers")
    assert "Ann wins" in visitor.text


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
        page.locator("button[value*='count=Shares']").click()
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
