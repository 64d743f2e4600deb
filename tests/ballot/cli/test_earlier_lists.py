"""Lists, links files and tables that 0.3.0 accepted keep their meaning."""

import asyncio
from argparse import Namespace
from unittest.mock import AsyncMock, Mock

import pytest
from msgspec.structs import replace

from ballot.cli import members
from ballot.cli.command_line import ConsoleError
from ballot.election.messages import Paper
from ballot.files.lists.links import Links, links_text, with_members
from ballot.files.lists.people import read_people
from ballot.office.members.columns import column_questions
from ballot.office.members.name_columns import name_columns
from ballot.office.sealing import random_code
from ballot.office.tally_sheet import read_totals
from tests.ballot.samples import definition

KEY = "lake/board"
SITES = ["https://vote.example.org"]
ROWS = "Ann,ann@home.org,a@x.org\nBen,,b@x.org\n"


@pytest.fixture
def run(tmp_path, monkeypatch):
    """Runs a command on links that were made by the fuller column. Returns who has a code."""
    monkeypatch.setattr(members, "node_file", Mock())
    monkeypatch.setattr(members, "site_addresses", lambda node: SITES)
    monkeypatch.setattr(members, "_check_not_closed", AsyncMock())
    monkeypatch.setattr(members, "_send_codes", AsyncMock())
    sealed = replace(definition("irv", "a b"), paper=Paper(KEY, (KEY,), 2, bytes(32)))
    session = Mock(questions=AsyncMock(return_value={KEY: sealed}))

    def run(command, fuller, rows=ROWS, by="", **more):
        file = tmp_path / "members.csv"
        path = tmp_path / "links.csv"
        file.write_text(f"Name,Email,{fuller}\n{ROWS}")
        links = with_members(Links(()), read_people(file), fuller, random_code)
        path.write_text(links_text(links, KEY, SITES))
        file.write_text(f"Name,Email,{fuller}\n{rows}")
        usual = dict.fromkeys(("config", "run_dir", "new_code"))
        arguments = Namespace(key=KEY, file=file, links=path, by=by, json=False, **usual, **more)
        asyncio.run(command(session, arguments))
        return [cells["Name"] for _, cells in read_people(path).people if cells["code"]]

    return run


@pytest.mark.parametrize("fuller", ["Work email", "Parent email"])
def test_a_changed_address_gives_nobody_a_second_code(run, fuller):
    rows = ROWS.replace("home", "new")
    with pytest.raises(ConsoleError, match="second code; use --by"):
        run(members._add_voters, fuller, rows)
    assert run(members._add_voters, fuller, rows, by=fuller) == ["Ann", "Ben"]


def test_a_sibling_is_a_new_member(run):
    rows = "Cy,cy@home.org,a@x.org\n"
    assert run(members._add_voters, "Parent email", rows) == ["Ann", "Ben", "Cy"]


def test_members_are_removed_by_either_of_their_own_addresses(run):
    assert run(members._remove_voters, "Work email", members=["b@x.org"]) == ["Ann"]
    assert run(members._remove_voters, "Work email", members=["ann@home.org"]) == ["Ben"]
    with pytest.raises(ConsoleError, match="nobody was removed"):
        run(members._remove_voters, "Parent email", members=["b@x.org"])


@pytest.mark.parametrize(
    ("text", "names"),
    [
        ("VorName,NachName,Email\nAnn,Lee,a@x.org", ["VorName", "NachName"]),
        ("Member,Player name,Email\n17,Ann Lee,a@x.org", ["Player name"]),
        ("Name,E-Mail,E-Mail privat\nAnn Lee,ja,a@x.org", ["Name"]),
    ],
)
def test_a_column_that_cannot_fit_raises_no_question(tmp_path, text, names):
    (tmp_path / "list.csv").write_text(text)
    people = read_people(tmp_path / "list.csv")
    assert not column_questions(people)
    assert (name_columns(people), people.email_column) == (names, people.headings[-1])


@pytest.mark.parametrize("heading", ["Number", "Votes", "Count", "Total", ""])
def test_serial_numbers_of_ballots_are_not_totals(heading):
    rows = [["Choice", heading], ["a", "1"], ["b", "2"], ["c", "3"]]
    sheet = read_totals(rows, {name: name for name in "abc"})
    totals = None if sheet is None else sheet.totals
    assert totals == (None if heading == "Number" else {"a": 1, "b": 2, "c": 3})
