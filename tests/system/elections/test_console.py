"""The commands for a running cluster, as people type them."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from tests.system.elections.clusters import (
    IN_MEMORY,
    KILLS_NODES,
    SHARED_NODES,
    AnyCluster,
    Done,
    RealCluster,
)
from tests.system.elections.clusters import ballot as run

ELECTION = """
key: lake/site
title: Choose a site
method: irv
candidates: {heron: Heron Island, ferry: Ferry Meadow, mill: Old Sawmill}
voters: voters.txt
"""

MOTION = "motion\nrules: {quorum: 25%}\ncandidates: {yes: Yes, no: No}\n"

Ballot = Callable[..., Done]


@pytest.fixture
def ballot(cluster: AnyCluster) -> Ballot:
    """Runs one command of `ballot` for the cluster."""
    return cluster.ballot


def done(result: Done) -> str:
    assert (result.returncode, result.stderr) == (0, "")
    return result.stdout


def refused(result: Done, code: int = 1) -> str:
    assert (result.returncode, result.stdout) == (code, "")
    assert result.stderr.startswith("ballot: ") and result.stderr.count("\n") == 1
    return result.stderr


def test_without_a_cluster_a_command_says_how_to_start_one(tmp_path: Path) -> None:
    error = refused(run("status", "--run-dir", str(tmp_path)))
    assert "no cluster is running; start one with `ballot cluster`" in error


@pytest.mark.long
@SHARED_NODES
def test_the_next_command_finds_its_cluster(
    cluster: RealCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """This one has its own `--run-dir`; one beside another cluster prints the same."""
    choice, command = cluster.next_command.split("; ")
    assert command.startswith("ballot create FILE")
    name, file = choice.removeprefix("export ").split("=")
    monkeypatch.setenv(name, file)
    assert cluster.nodes[0] in run("status").stdout


@SHARED_NODES
def test_an_election_from_its_creation_to_its_result(ballot: Ballot, tmp_path: Path) -> None:
    file = str(tmp_path / "election.yaml")
    Path(file).write_text(ELECTION)
    (tmp_path / "voters.txt").write_text("\ufeffann\r\nbob\n\n# others\ncleo\nbob\n")
    assert "3 voters; next: ballot open lake/site" in done(ballot("create", file))
    assert "it already exists" in refused(ballot("create", file))
    vote = ("cast", "lake/site", "--credential")
    assert "is not open yet and accepts no votes" in refused(ballot(*vote, "ann", "heron"))
    assert "next: ballot cast lake/site --credential CODE heron" in done(
        ballot("open", "lake/site")
    )
    assert "recorded in entry" in done(ballot(*vote, "ann", "heron", "mill"))
    assert "lake/site: credential 'ann' has already voted" in refused(ballot(*vote, "ann", "mill"))
    assert "listed twice" in refused(ballot(*vote, "bob", "mill", "mill"))
    assert "--credential is empty" in refused(ballot(*vote, " ", "mill"))
    assert "not on the roll" in refused(ballot(*vote, "zed", "mill"))
    assert "unknown candidate 'x'; valid ids are heron, ferry, mill" in refused(
        ballot(*vote, "bob", "x")
    )
    (tmp_path / "late.txt").write_text("dora\n")
    assert "1 voter from" in done(ballot("add-voters", "lake/site", str(tmp_path / "late.txt")))
    done(ballot(*vote, "dora", "heron"))
    assert "counted after it has closed" in refused(ballot("results", "lake/site"))
    done(ballot("close", "lake/site"))
    table = done(ballot("results", "lake/site"))
    assert table.startswith("Heron Island won with 2 of 2 votes (100%)")
    result: dict[str, Any] = json.loads(done(ballot("results", "--json", "lake/site")))
    assert (result["winners"], result["ballots"]) == (["heron"], 2)
    found = json.loads(done(ballot("status", "--json")))
    assert found["elections"]["lake/site"]["status"] == "closed"
    assert found["elections"]["lake/site"]["copies"] == 5
    assert [node["state"] for node in found["nodes"].values()] == ["up"] * 8
    copies = json.loads(done(ballot("status", "--json", "lake/site")))
    assert [copy["role"] for copy in copies] == ["writer", *["follower"] * 4]
    to = copies[1]["node"]
    assert f"{to} is now the writer of lake/site" in done(ballot("move", "lake/site", to))
    folder = str(tmp_path / "ballots")
    assert f"next: ballot count {folder}" in done(ballot("export", "lake/site", folder))
    assert "already exists" in refused(ballot("export", "lake/site", folder))
    counted = json.loads(done(run("count", "--json", folder)))
    assert counted["names"]["heron"] == "Heron Island"
    assert counted == result
    done(ballot("certify", "lake/site"))
    assert "certified, not closed" in refused(ballot("void", "lake/site"))
    assert json.loads(done(ballot("results", "--json", "lake/site"))) == result


@KILLS_NODES
@pytest.mark.long
def test_a_node_is_drained_before_it_is_switched_off(ballot: Ballot, tmp_path: Path) -> None:
    file = tmp_path / "fair.yaml"
    file.write_text(ELECTION.replace("lake/site", "lake/fair").replace("voters: voters.txt", ""))
    done(ballot("create", str(file)))
    writer = json.loads(done(ballot("status", "--json", "lake/fair")))[0]["node"]
    nodes = ("nodes", "list")
    assert json.loads(done(ballot(*nodes, "--json")))[writer]["state"] == "up"
    assert f"{writer} may be switched off" in done(ballot("nodes", "drain", writer))
    after = json.loads(done(ballot(*nodes, "--json")))[writer]
    assert (after["state"], after["writes"]) == ("drained", 0)
    assert f"{writer} is running" in refused(ballot("nodes", "remove", writer))
    assert "can be a writer again" in done(ballot("nodes", "drain", writer, "--undo"))
    assert " up " in done(ballot(*nodes))


@IN_MEMORY
@pytest.mark.parametrize(
    ("change", "problem"),
    [
        (("irv", "dice"), "method 'dice' is not supported"),
        (("lake/site", "lake"), "key 'lake': expected FACILITY/ID"),
        (("title", "titel"), "contains unknown field `titel`"),
        (("voters.txt", "nobody.txt"), "nobody.txt: cannot be read: No such file"),
        (
            ("voters.txt", "empty.txt"),
            "empty.txt: no voters found; expected one credential per line",
        ),
        (("candidates", "- candidates"), "election file:5: "),
        (("Choose a site", "Choose: a site"), "election file:3: mapping values are not allowed"),
        (("ferry:", "heron:"), "election file:5: 'heron' appears twice"),
        (("{heron: Heron Island, ferry: Ferry Meadow, mill: Old Sawmill}", "[a, b]"), "shows an"),
        ((ELECTION[ELECTION.index("irv") :], MOTION), "the quorum 25% needs a list of voters"),
    ],
)
def test_a_wrong_file_is_one_clear_error(
    ballot: Ballot, tmp_path: Path, change: tuple[str, str], problem: str
) -> None:
    (tmp_path / "election.yaml").write_text(ELECTION.replace(*change))
    (tmp_path / "voters.txt").write_text("ann")
    (tmp_path / "empty.txt").write_text("# nobody yet")
    error = refused(ballot("create", str(tmp_path / "election.yaml")), 2)
    assert problem in error.replace(f"{tmp_path}/election.yaml", "election file")


@pytest.mark.long
@SHARED_NODES
def test_unknown_elections_and_nodes_are_named(ballot: Ballot) -> None:
    assert "there is no election 'x/y'" in refused(ballot("status", "x/y"))
    assert "there is no election 'x/y'; create it first" in refused(ballot("open", "x/y"))
    assert "there is no election 'x/y'" in refused(ballot("move", "x/y", "MI-A-1"))
