"""Where the page of a demo's result is, and what happens when it cannot be written."""

from __future__ import annotations

import os
import sys
from pathlib import Path

import pytest

from ballot.demo.saved_page import PAGES_MAX, PageError, file_name, save_page
from ballot.report.html import environment
from ballot.report.result_page import ResultPage
from tests.ballot.report.results import runoff


@pytest.fixture
def page(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> ResultPage:
    pytest.importorskip("jinja2")
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    definition, result = runoff()
    return ResultPage(definition=definition, result=result, status="closed")


@pytest.mark.long
def test_the_last_page_of_each_election_stays_and_old_ones_are_deleted(page: ResultPage) -> None:
    first = save_page(page, "first")
    os.utime(first, (0, 0))
    for number in range(PAGES_MAX):
        last = save_page(page, f"election {number}")
    assert save_page(page, f"election {number}") == last
    assert "B has won the count" in last.read_text(encoding="utf-8")
    assert not first.exists()
    assert len(list(last.parent.iterdir())) == PAGES_MAX


def test_a_chosen_file_is_replaced_and_its_neighbours_stay(
    page: ResultPage, tmp_path: Path
) -> None:
    file = tmp_path / "my.html"
    file.write_text("old")
    assert save_page(page, "any", file) == file
    assert "<!doctype html>" in file.read_text(encoding="utf-8")
    assert list(tmp_path.iterdir()) == [file]


def test_a_full_disk_and_a_missing_folder_are_told(page: ResultPage, tmp_path: Path) -> None:
    with pytest.raises(PageError, match="/dev/full: No space left on device"):
        save_page(page, "any", Path("/dev/full"))
    with pytest.raises(PageError, match="No such file or directory"):
        save_page(page, "any", tmp_path / "missing" / "my.html")


def test_without_jinja2_the_error_says_what_to_install(
    page: ResultPage, monkeypatch: pytest.MonkeyPatch
) -> None:
    environment.cache_clear()
    monkeypatch.setitem(sys.modules, "jinja2", None)
    with pytest.raises(PageError, match="pip install jinja2"):
        save_page(page, "any")


@pytest.mark.parametrize(
    ("id", "name"), [("lake-fair", "lake-fair"), ("../a b", "a-b"), ("--", "election")]
)
def test_a_file_name_has_no_special_characters(id: str, name: str) -> None:
    assert file_name(id) == name
