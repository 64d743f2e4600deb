"""Members with personal links, as an officer prepares their vote at the command line."""

from __future__ import annotations

import asyncio
import csv
import json
import os
import stat
import time
from pathlib import Path

import pytest

import otp
from ballot.cli.console import ConsoleSession
from ballot.cluster.versions import LEVEL, site_version
from ballot.election.messages import EVENT_KINDS
from ballot.requests import GetLog, GetNodeInfo
from tests.system.elections.clusters import (
    IN_MEMORY,
    SHARED,
    SHARED_NODES,
    AnyCluster,
    Done,
    RealCluster,
)
from tests.system.elections.clusters import ballot as run

PAPER = """
key: lake/{key}
title: General meeting
people: members.csv
closes: 2100-01-31 18:00
time_zone: Europe/Berlin
questions:
  - title: Who leads the club?
    method: irv
    candidates: {{ann: Ann Lee, bo: {{name: Bo Ruiz, about: Treasurer since 2021}}}}
  - title: A new boat?
    about: It costs 12,000.
    method: motion
    candidates: {{yes: "Yes", no: "No"}}
    rules: {{quorum: 25%}}
"""
MEMBERS = "Name,Email\nAnn,ann@x.org\n=cmd(),bob@x.org\nZoë,zoe@x.org\n"


def done(result: Done) -> str:
    assert (result.returncode, result.stderr) == (0, "")
    return result.stdout


def refused(result: Done, code: int = 1) -> str:
    assert (result.returncode, result.stdout) == (code, "")
    return result.stderr


def paper(folder: Path, key: str, people: str = MEMBERS) -> str:
    (folder / "members.csv").write_text(people)
    (folder / "meeting.yaml").write_text(PAPER.format(key=key))
    return str(folder / "meeting.yaml")


def links(folder: Path) -> dict[str, dict[str, str]]:
    with (folder / "members-links.csv").open(encoding="utf-8-sig") as file:
        return {row["Email"]: row for row in csv.DictReader(file)}


@pytest.mark.long
@SHARED_NODES
def test_a_vote_of_members_from_its_file_to_its_results(
    cluster: RealCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    ballot, key = cluster.ballot, "lake/board"
    file = paper(tmp_path, "board")
    text = done(ballot("create", file))
    assert "created lake/board: 2 questions, 3 members; next: ballot open lake/board" in text
    assert "the links only work on this computer" in text
    path = tmp_path / "members-links.csv"
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    first = links(tmp_path)
    assert list(first["ann@x.org"]) == ["Name", "Email", "code", "link", "second link"]
    assert first["bob@x.org"]["Name"] == "'=cmd()"
    ann = first["ann@x.org"]
    assert ann["link"].endswith(f"/vote/{key}#{ann['code']}")
    assert ann["second link"].endswith(f"/vote/{key}#{ann['code']}") != ann["link"]

    assert "2 questions, 3 members" in done(ballot("create", file))  # a repetition
    assert links(tmp_path) == first
    assert f"{key} is open; members vote with their links" in done(ballot("open", key))
    assert "is open, not sealed" in refused(ballot("open", key))
    for member, choice in (("ann", "yes"), ("bob", "no"), ("zoe", "no")):
        code = first[f"{member}@x.org"]["code"]
        done(ballot("cast", f"{key}-1", "--credential", code, "ann"))
        done(ballot("cast", f"{key}-2", "--credential", code, choice))

    (tmp_path / "late.csv").write_text("email,name\nANN@x.org,Ann L.\ndan@x.org,Dan\n")
    assert "1 new member from" in done(ballot("add-voters", key, str(tmp_path / "late.csv")))
    second = links(tmp_path)
    assert {name: second[name] for name in first} == first
    monkeypatch.chdir(tmp_path)
    assert "nobody has the code or 'Email' 'eve'" in refused(ballot("remove-voters", key, "eve"))
    done(ballot("remove-voters", key, "zoe@x.org"))
    done(ballot("remove-voters", key, first["bob@x.org"]["code"], "--new-code"))
    third = links(tmp_path)
    assert third["zoe@x.org"]["code"] == third["zoe@x.org"]["link"] == ""
    assert third["bob@x.org"]["old codes"] == first["bob@x.org"]["code"]
    assert "all removals" in done(ballot("remove-voters", key))
    again = done(ballot("add-voters", key, str(tmp_path / "members.csv")))
    assert "no new members" in again and "skipped 1 previously removed member" in again
    vote = ("cast", f"{key}-2", "--credential")
    for name in ("bob", "zoe"):
        assert "not entitle" in refused(ballot(*vote, first[f"{name}@x.org"]["code"], "no"))
    for choice in ("no", "yes"):  # the last one counts
        done(ballot(*vote, third["bob@x.org"]["code"], choice))
    assert f"cast a ballot for each: {key}-1, {key}-2" in refused(
        ballot("cast", key, "--credential", "x", "yes")
    )

    assert "closes at 2101-01-31 18:00 (Europe/Berlin)" in done(
        ballot("extend", key, "2101-01-31 18:00")
    )
    assert set(json.loads(done(ballot("status", key, "--json")))) == {f"{key}-1", f"{key}-2"}
    assert f"{key}-2: open, 2 ballots" in done(ballot("status", key))
    done(ballot("close", f"{key}-2"))  # as if `ballot close` had been interrupted
    done(ballot("close", key))
    assert "the election is closed; nothing was changed" in refused(ballot("remove-voters", key))
    results = json.loads(done(ballot("results", key, "--json")))
    assert [results[f"{key}-{n}"]["ballots"] for n in (1, 2)] == [1, 2]
    assert results[f"{key}-2"]["winners"] == ["yes"]
    assert "A new boat?" in done(ballot("results", key))
    folder = str(tmp_path / "ballots")
    done(ballot("export", f"{key}-2", folder))
    counted = json.loads(done(run("count", "--json", folder)))
    assert {**counted, "rounds": []} == results[f"{key}-2"]
    assert "removed the codes" in ballot("certify", key).stderr


@IN_MEMORY
def test_create_continues_after_an_interruption(
    cluster: AnyCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each command to the cluster is once the one that is not sent any more."""
    file, key = paper(tmp_path, "late"), "lake/late"
    command, left = ConsoleSession.command, 0

    class Killed(BaseException):
        pass

    async def some(self: ConsoleSession, *arguments: object, **fields: object) -> object:
        nonlocal left
        if not left:
            raise Killed
        left -= 1
        return await command(self, *arguments, **fields)  # type: ignore[arg-type]

    monkeypatch.setattr(ConsoleSession, "command", some)
    codes = []
    for number in range(4):
        left = min(number, 1)
        with pytest.raises(Killed):
            cluster.ballot("create", file)
        codes.append(links(tmp_path))
        left = 9
        if number == 1:
            assert "is missing; run `ballot create` again" in refused(
                cluster.ballot("open", key), 1
            )
        if number == 3:
            assert "is incomplete; run" in refused(cluster.ballot("open", key))
            (tmp_path / "members.csv").write_text(f"{MEMBERS}Dan,dan@x.org\n")
    left = 99
    assert "4 members" in done(cluster.ballot("create", file))
    after = links(tmp_path)
    assert all({name: after[name] for name in before} == before for before in codes)
    done(cluster.ballot("open", key))
    done(cluster.ballot("cast", f"{key}-2", "--credential", after["dan@x.org"]["code"], "no"))
    assert cluster.ballot("void", key).returncode == 0
    assert "voided, not sealed" in refused(cluster.ballot("open", key))


@pytest.mark.long
@IN_MEMORY
@pytest.mark.parametrize(
    ("people", "problem"),
    [
        (
            "name,email\nAnn,a@x.org\nBob,b@x.org\nAnna,A@x.org\n",
            ":4: has the same 'email' as line 2",
        ),
        ("name\nAnn\nBob\nAnn\n", ":4: has the same values as line 2"),
        ("Ann\nBob\n", ":1: expected a table whose first row names the columns"),
        ("name,code\nAnn,1\n", "the column 'code' would appear twice"),
        ("name,email\n", "has headings but does not list anyone"),
    ],
)
def test_a_wrong_list_is_one_clear_error(
    cluster: AnyCluster, tmp_path: Path, people: str, problem: str
) -> None:
    error = refused(cluster.ballot("create", paper(tmp_path, "wrong", people)), 2)
    assert problem in error and error.count("\n") == 1
    assert not (tmp_path / "members-links.csv").exists()


@pytest.mark.long
@IN_MEMORY
def test_what_create_and_add_voters_refuse(cluster: AnyCluster, tmp_path: Path) -> None:
    file = paper(tmp_path, "refused")
    text = Path(file).read_text()
    Path(file).write_text(text.replace("2100", "2020"))
    error = refused(cluster.ballot("create", file))
    assert "the closing time 2020-01-31 18:00 (Europe/Berlin) is in the past" in error
    assert not (tmp_path / "members-links.csv").exists()
    Path(file).write_text(text)
    done(cluster.ballot("create", file))
    Path(file).write_text(text.replace("boat", "ship"))
    assert "lake/refused-2 already exists with different settings" in refused(
        cluster.ballot("create", file)
    )
    Path(file).write_text(text.replace("lake/refused", "lake/other"))
    assert "contains the links for lake/refused, not for lake/other" in refused(
        cluster.ballot("create", file), 2
    )
    os.rename(tmp_path / "members-links.csv", tmp_path / "elsewhere.csv")
    error = refused(cluster.ballot("add-voters", "lake/refused", str(tmp_path / "members.csv")))
    assert (
        f"no file matching {tmp_path.resolve()}/*-links.csv contains the links for lake/refused"
        in error
    )


@pytest.mark.long
@SHARED
def test_nodes_and_sites_tell_what_they_can_do(cluster: RealCluster) -> None:
    """An older node does not know the question, as here another one."""
    with cluster.node(cluster.nodes[0]) as node:
        info = node.call("manager", GetNodeInfo())
        assert info.events == EVENT_KINDS
        assert "codes" in info.rolls and abs(info.now / 1000 - time.time()) < 5
        with pytest.raises(otp.Undecodable):
            node.call("manager", GetLog("lake/board", 0))
        assert (info.version, info.level) == (otp.__version__, LEVEL)
    if cluster.sites.urls:
        found = asyncio.run(site_version(cluster.sites.urls["MI"]))
        assert found == (otp.__version__, LEVEL)
    status = json.loads(done(cluster.ballot("status", "--json")))
    assert {node["version"] for node in status["nodes"].values()} == {otp.__version__}
    versions = {name: site["version"] for name, site in status["sites"].items()}
    assert versions == dict.fromkeys(cluster.sites.urls, otp.__version__)


@pytest.mark.long
@SHARED_NODES
def test_a_script_sees_the_accents_of_a_list_in_windows_1252(
    cluster: RealCluster, tmp_path: Path
) -> None:
    file = paper(tmp_path, "accents")
    (tmp_path / "members.csv").write_text(MEMBERS, encoding="cp1252")
    (tmp_path / "late.csv").write_text("Name,Email\nRené,rene@x.org\n", encoding="cp1252")

    created = cluster.ballot("create", file)
    added = cluster.ballot("add-voters", "lake/accents", str(tmp_path / "late.csv"))

    assert "check the accents in “Zoë”" in created.stderr
    assert "check the accents in “René”" in added.stderr
    assert links(tmp_path)["zoe@x.org"]["Name"] == "Zoë"
    assert links(tmp_path)["rene@x.org"]["Name"] == "René"
