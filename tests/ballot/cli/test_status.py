"""Whose figures `ballot status` shows."""

from __future__ import annotations

import asyncio
from contextlib import redirect_stderr, redirect_stdout
from types import SimpleNamespace

import msgspec
import pytest
from rich.table import Table

from ballot.cli.command_line import ConsoleError
from ballot.cli.console import ConsoleSession
from ballot.cli.nodes import sleeping_copies
from ballot.cli.status import _dormant_election, _election, _stats
from ballot.client import CommandTimeout
from ballot.election.messages import Recorded
from ballot.election.projections import Figures
from ballot.requests import NodeLog, Outcome
from otp.replication.messages import START, EntryId, Record


@pytest.mark.parametrize(("has_writer", "ballots"), [(True, 3), (False, 2)])
def test_a_late_follower_is_asked_only_without_a_writer(has_writer, ballots):
    async def outcome(key, timeout):
        if not has_writer:
            raise CommandTimeout(key=key, seconds=timeout, last="no writer")
        return Outcome(Figures("open", casted_ballots=3))

    async def projection(key, timeout):
        return SimpleNamespace(value=msgspec.to_builtins(Figures("open", casted_ballots=2)))

    session = SimpleNamespace(elections=SimpleNamespace(outcome=outcome, projection=projection))
    found = asyncio.run(_stats(session, "lake/site", 1.0))
    assert found == msgspec.to_builtins(Figures("open", casted_ballots=ballots))


@pytest.mark.parametrize(
    ("copies", "problem"),
    [
        ("yyyyy", ""),
        ("yyyn-", ""),
        ("yy---", "a/b is asleep on fewer than three nodes; start C, D, E"),
        (
            "yynnn",
            "the copies of a/b are being refilled from the nodes' journals; check again shortly",
        ),
        (
            "yynn-",
            "the copies of a/b are being refilled from the nodes' journals; start E and check "
            "again",
        ),
    ],
)
def test_a_sleeper_is_healthy_while_three_files_have_its_log(copies, problem):
    """Each node has the whole log (y), lacks it (n), or does not answer."""
    end = EntryId(7, 1, b"a")
    record = Record(1, "A", (*"ABCDE",), "active", None, 1, "x", asleep=end, summary='{"round":2}')

    async def ask(to, request, timeout):
        node = to[-1]
        has = copies[record.members.index(node)]
        if has == "-":
            raise ConsoleError("no node answers")
        last = end if has == "y" else START
        return [NodeLog("a/b", node, "copy", last, 0, (), 0, 0, voter=has == "y")]

    found = asyncio.run(sleeping_copies(SimpleNamespace(ask=ask), {"a/b": record}, "ABCDE"))
    figures, text = _dormant_election("a/b", record, found["a/b"])
    assert (figures["round"], figures["copies"], text) == (2, copies.count("y"), problem)


@pytest.mark.parametrize(
    ("phase", "prev", "problem"),
    [
        ("serve", None, ""),
        ("joining", None, "a/b has lost its only copy; next: ballot recover a/b"),
        ("joining", (), "a/b is being recovered; check again shortly"),
        (None, None, "a/b cannot accept ballots until its copy on A responds"),
    ],
)
def test_a_single_copy_is_its_own_majority(phase, prev, problem):
    async def copy(key, node):
        return phase and SimpleNamespace(phase=phase, epoch=1)

    async def outcome(key, timeout):
        return Outcome(Figures("open"))

    session = SimpleNamespace(copy=copy, elections=SimpleNamespace(outcome=outcome))
    record = Record(1, "A", ("A",), "active" if prev is None else "pending", prev, 1, "x")
    assert asyncio.run(_election(session, "a/b", record, {"A"}))[1] == problem


def test_a_single_sleeper_is_healthy_with_its_one_file():
    record = Record(1, "A", ("A",), "active", None, 1, "x", asleep=EntryId(7, 1, b"a"))
    assert _dormant_election("a/b", record, {"A": True})[1] == ""
    assert "is being refilled from the journal" in _dormant_election("a/b", record, {"A": False})[1]


def test_a_narrow_terminal_cuts_no_key(monkeypatch, capsys):
    monkeypatch.setenv("COLUMNS", "30")
    key, table = "lindenho/meeting-2027-jmviayrhqdrx-1", Table("election", "status", box=None)
    table.add_row(key, "certified")
    ConsoleSession(None, None, json=False).show({}, table)
    assert capsys.readouterr().out.split() == ["election", "status", key, "certified"]


def test_notes_are_in_the_json_and_never_beside_it(tmp_path):
    session = ConsoleSession(None, None, json=True)

    with (tmp_path / "out").open("w") as out, redirect_stdout(out), redirect_stderr(out):
        session.warn(["a member is listed twice"])
        session.show(Recorded(position=7, leaf=0, version=3))

    answer = msgspec.json.decode((tmp_path / "out").read_text())
    assert answer["position"] == 7
    assert answer["notes"] == ["a member is listed twice"]
