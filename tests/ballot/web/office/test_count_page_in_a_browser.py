"""The count page in Chromium: no answer is lost, and all of it fits on a phone."""

from __future__ import annotations

import socket
import threading
import zipfile

import pytest

from tests.support.browser import DESKTOP, PHONE, check_page, expect

pytest.importorskip("litestar")

import uvicorn

from ballot.files.tables.questions import Answer
from ballot.web.office.count_page import PATH, own_page
from tests.ballot.web.office.test_count_page import (
    FORM,
    QUESTION,
    RANKS,
    ask_first,
    count_in_this_process,
)

pytestmark = pytest.mark.long

FOUR = "Ann,Ben,Carla,Dan\n1,2,3,4\n1,2,3,4\n2,1,3,4\n"
LONG_ANSWER = (
    "'Number_of_shares_held_on_the_day_of_the_meeting' says how many ballots each line stands "
    "for, and line 2 is a title: Bartholomew Featherstonehaugh wins"
)
HOLD_REQUESTS = """{
  const real = fetch;
  const released = Promise.withResolvers();
  window.fetch = (...request) => released.promise.then(() => real(...request));
  window.release = released.resolve;
}; 0"""
"""After this script, requests wait for `release()`, as if the count were slow."""
DROP = """([name, text]) => {
  const dataTransfer = new DataTransfer();
  dataTransfer.items.add(new File([text], name));
  dispatchEvent(new DragEvent("drop", {dataTransfer}));
}"""
COVERED_HEADINGS = """[...document.querySelectorAll(".columns tr")].filter(row => {
  const text = row.querySelector("th bdi").getBoundingClientRect();
  const menu = row.querySelector("select").getBoundingClientRect();
  return text.right > menu.left && text.bottom > menu.top;
}).length"""


@pytest.fixture(scope="module")
def address():
    server = uvicorn.Server(uvicorn.Config(own_page(), log_config=None, ws="none"))
    with socket.create_server(("127.0.0.1", 0)) as listener:
        thread = threading.Thread(target=server.run, args=[[listener]])
        thread.start()
        yield f"http://127.0.0.1:{listener.getsockname()[1]}{PATH}"
        server.should_exit = True
        thread.join()


@pytest.fixture
def tab(address, browser, monkeypatch):
    count_in_this_process(monkeypatch)
    tab = browser.new_context(viewport={"width": PHONE, "height": 700}).new_page()
    errors = []
    tab.on("pageerror", lambda error: errors.append(error.message))
    tab.goto(address)
    yield tab
    assert not errors


def upload(tab, text, name="votes.csv"):
    tab.set_input_files("#file", {"name": name, "mimeType": "text/csv", "buffer": text.encode()})


def click(tab, name):
    tab.get_by_role("button", name=name).click()


def choose(tab, column, role):
    tab.get_by_label(column, exact=True).select_option(label=role)


def expect_options(tab, options="", name="votes.csv"):
    expect(tab.locator(".command")).to_have_text(f"ballot count {name} {options}")


def test_undo_removes_the_latest_answer_whichever_control_gave_it(tab):
    upload(tab, FOUR)
    choose(tab, "Dan", "withdrawn")
    expect_options(tab, "--read withdrawn=Dan")
    tab.get_by_text("Use a different table layout").click()
    tab.get_by_label("The table has").select_option("grid")
    tab.get_by_label("Columns that contain").fill("1-4")
    tab.keyboard.press("Enter")
    both = "--read withdrawn=Dan --read shape=grid --read columns=1-4"
    expect_options(tab, both)
    choose(tab, "Ann", "withdrawn")
    expect_options(tab, f"{both} --read withdrawn=Ann")

    for options in (both, "--read withdrawn=Dan", ""):
        click(tab, "Undo the last answer")
        expect_options(tab, options)


def test_answers_and_unsent_text_outlast_a_wrong_number_of_seats(tab):
    upload(tab, FORM)
    choose(tab, "Vote [Ben Bird]", "withdrawn")
    expect(tab.get_by_role("heading", name="Ann Ames wins")).to_be_visible()
    tab.get_by_text("Use a different table layout").click()
    tab.get_by_label("Words to count").fill("Good")

    tab.get_by_label("Seats").fill("0")
    tab.keyboard.press("Enter")
    expect(tab.get_by_text("is not a valid number of seats")).to_be_visible()
    tab.get_by_label("Seats").fill("")
    tab.keyboard.press("Enter")

    expect_options(tab, "--read 'withdrawn=Ben Bird'")
    expect(tab.get_by_label("Words to count")).to_have_value("Good")


def test_choices_during_a_slow_count_keep_their_order(tab):
    upload(tab, FOUR)
    expect_options(tab)
    tab.evaluate(HOLD_REQUESTS)
    choose(tab, "Dan", "left out")
    choose(tab, "Dan", "withdrawn")
    choose(tab, "Ann", "withdrawn")
    tab.evaluate("release()")

    expect_options(tab, "--read withdrawn=Dan --read withdrawn=Ann")
    click(tab, "Undo the last answer")
    expect_options(tab, "--read withdrawn=Dan")


def test_another_file_keeps_the_chosen_method_but_no_answer(tab, monkeypatch):
    tab.get_by_label("How people voted").select_option("irv")
    with monkeypatch.context() as patch:
        ask_first(patch, Answer("by pairs", ("ranks", "shape=grid"), "schulze"))
        upload(tab, RANKS)
        click(tab, "by pairs")
        expect_options(tab, "--method schulze --read ranks --read shape=grid")
    expect(tab.get_by_label("How people voted")).to_have_value("schulze")

    tab.evaluate(DROP, ["other.csv", FOUR])

    expect_options(tab, "--method irv", "other.csv")
    expect(tab.get_by_label("How people voted")).to_have_value("irv")
    assert tab.locator("#file").input_value().endswith("other.csv")


def test_the_file_field_takes_a_zip(tab, tmp_path):
    with zipfile.ZipFile(tmp_path / "votes.zip", "w") as archive:
        archive.writestr("votes.csv", RANKS)
    assert tab.locator("#file").get_attribute("accept") is None
    tab.set_input_files("#file", tmp_path / "votes.zip")
    expect(tab.locator("#answer")).to_contain_text("votes.zip")


@pytest.mark.parametrize("width", [PHONE, DESKTOP])
def test_long_answers_and_headings_fit(tab, monkeypatch, width):
    answers = [Answer(f"{n}: {LONG_ANSWER}", ("ranks",)) for n in range(9)]
    ask_first(monkeypatch, *answers)
    tab.set_viewport_size({"width": width, "height": 700})
    question = "Whom do you want as the chair of the Kleingartenvereinsvorstandswahlausschuss?"
    upload(tab, FORM.replace("Vote", question))

    expect(tab.get_by_role("heading", name=QUESTION)).to_be_visible()
    assert tab.evaluate(COVERED_HEADINGS) == 0
    check_page(tab)

    click(tab, "8: ")
    expect(tab.get_by_role("heading", name="Ben Bird wins")).to_be_in_viewport()
    check_page(tab)
