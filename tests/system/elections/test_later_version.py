"""Commands that meet a vote with a method, rule or value from a later version."""

from __future__ import annotations

import itertools
from pathlib import Path
from typing import Any

import msgspec
import pytest

from ballot.actors.counting import CountedLog
from ballot.actors.ledger import UnknownEvent
from ballot.client import Elections
from ballot.requests import Outcome
from otp.core import codec
from tests.system.elections.clusters import IN_MEMORY, AnyCluster, Done

pytestmark = IN_MEMORY
NUMBERS = itertools.count()
QUESTION = "title: Chair\nmethod: irv\ncandidates: {a: Ann, b: Bo}\n"


@pytest.fixture
def key(cluster: AnyCluster, tmp_path: Path) -> str:
    """The key of a closed election. All tests share the cluster."""
    key = f"lake/later-{next(NUMBERS)}"
    (tmp_path / "vote.yaml").write_text(f"key: {key}\n{QUESTION}")
    for words in (("create", str(tmp_path / "vote.yaml")), ("open", key), ("close", key)):
        assert cluster.ballot(*words).returncode == 0
    return key


def only_line(done: Done) -> str:
    assert (done.returncode, done.stdout) == (1, "")
    (line,) = done.stderr.splitlines()
    return line


@pytest.mark.parametrize("words", [("results",), ("cast", "--credential", "x", "a")])
@pytest.mark.parametrize(
    ("contest", "named"),
    [
        ({"method": "borda"}, "borda"),
        ({"rules": {"cap": 2}}, "cap"),
        ({"rules": {"tie": "oldest"}}, "oldest"),
    ],
)
def test_an_unknown_definition(
    cluster: AnyCluster,
    key: str,
    monkeypatch: pytest.MonkeyPatch,
    words: tuple[str, ...],
    contest: dict[str, Any],
    named: str,
) -> None:
    projection = Elections.projection

    async def later(*arguments: Any, **options: Any) -> Any:
        found: Any = await projection(*arguments, **options)
        found.value["contest"] |= contest
        return found

    monkeypatch.setattr(Elections, "projection", later)

    line = only_line(cluster.ballot(words[0], key, *words[1:]))

    assert line.startswith(f"ballot: {key} needs a later version of ballot")
    assert named in line


def test_an_unknown_result(cluster: AnyCluster, key: str, monkeypatch: pytest.MonkeyPatch) -> None:
    dump_reply = codec.dump_reply

    def later(request: Any, value: Any) -> tuple[int, bytes]:
        encoding, body = dump_reply(request, value)
        if isinstance(value, Outcome):
            fields = msgspec.msgpack.decode(body)
            fields["result"]["quorum_check"] = "waived"
            body = msgspec.msgpack.encode(fields)
        return encoding, body

    monkeypatch.setattr(codec, "dump_reply", later)

    line = only_line(cluster.ballot("results", key))

    assert "needs a later version of ballot" in line
    assert "waived" in line


def test_an_export_of_an_unknown_log(
    cluster: AnyCluster, key: str, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    def add(*_: object) -> None:
        raise UnknownEvent("an event that this version does not recognise")

    monkeypatch.setattr(CountedLog, "add", add)

    line = only_line(cluster.ballot("export", key, str(tmp_path / "export")))

    assert "this version does not recognise" in line
    assert not (tmp_path / "export").exists()
