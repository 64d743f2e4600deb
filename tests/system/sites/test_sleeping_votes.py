"""Nobody notices that a finished election sleeps, and lists wake none."""

from __future__ import annotations

import json
import os
import re
import zipfile
from pathlib import Path
from typing import Any

import pytest

from ballot.web.base.dormant_cache import dormant_cache_path
from tests.system.elections.clusters import IN_MEMORY, AnyCluster, ballot
from tests.system.elections.memory_cluster import MemoryCluster
from tests.system.elections.sleepy_cluster import SleepyCluster
from tests.system.visitors import waits
from tests.system.visitors.pages import request

ELECTION = """
key: {key}
title: Lake board
method: irv
candidates: {{ann: Ann, ben: Ben, cleo: Cleo}}
"""


def must(cluster: AnyCluster, *words: str) -> str:
    done = cluster.ballot(*words)
    assert done.returncode == 0, done.stderr
    return done.stdout


def closed(cluster: AnyCluster, folder: Path) -> str:
    """Returns the key of a new election that Ann has won."""
    key = f"asleep/{os.urandom(4).hex()}"
    (folder / "board.yaml").write_text(ELECTION.format(key=key))
    must(cluster, "create", str(folder / "board.yaml"))
    must(cluster, "open", key)
    for voter, choice in enumerate(("ann", "ben", "ann")):
        must(cluster, "cast", key, "--credential", f"v{voter}", choice)
    must(cluster, "close", key)
    return key


def finished(cluster: AnyCluster, folder: Path, end: str = "certify") -> str:
    must(cluster, end, key := closed(cluster, folder))
    return key


def listed(site: str, key: str) -> Any:
    """Returns what the list of the API says of an election."""
    found = request(f"{site}api/elections?after={key[:-1]}").json["elections"]
    return next(each for each in found if each["key"] == key)


def row(site: str, key: str, after: str = "") -> str:
    """Returns the line of an election in the list, which has the elections of other tests, too."""
    page = request(f"{site}?after={after}").page
    if (link := f'href="/elections/{key}"') in page:
        return page.partition(link)[2].partition("</li>")[0]
    return row(site, key, re.findall(r'<li><span><a href="/elections/(.*?)"', page)[-1])


def fall_asleep(cluster: MemoryCluster, key: str) -> None:
    """The sites have read the election to its end before, as they have after ten minutes."""
    for url in cluster.sites.urls.values():
        assert request(f"{url}api/elections/{key}/history").status == 200
    cluster.put_to_sleep(key)
    cluster.settle()


@IN_MEMORY
@pytest.mark.long
def test_a_site_shows_a_sleeper_without_waking_it_also_after_a_restart(
    cluster: MemoryCluster, tmp_path: Path
) -> None:
    key, site = finished(cluster, tmp_path), cluster.sites.urls["MI"]
    api = f"{site}api/elections/{key}"
    paths = (api, f"{api}/results", f"{api}/history", f"{site}elections/{key}/frame")
    before = [request(path).body for path in paths]
    fall_asleep(cluster, key)
    assert [request(path).body for path in paths] == before
    map = request(f"{api}/map").json
    assert (map["asleep"], map["pause"], map["ballots"]) == (True, None, 3)
    assert {node["state"] for node in map["nodes"]} == {"up"}
    assert request(f"{site}elections/{key}/map").text.count("3 ballots") >= 5

    with cluster.without_site("MI"):
        pass
    cluster.settle()
    assert listed(site, key)["turnout"]["ballots"] == 3
    assert "Ann" in row(site, key)
    assert cluster.woken(key) == set()

    assert request(f"{api}/results").json["result"] == json.loads(before[1])["result"]
    assert [node[:2] for node in cluster.woken(key)] == ["MI"]


@pytest.mark.long
@IN_MEMORY
def test_a_void_election_is_shown_at_once_when_it_wakes_and_opens_again(
    cluster: MemoryCluster, tmp_path: Path
) -> None:
    key, site = finished(cluster, tmp_path, "void"), cluster.sites.urls["CA"]
    fall_asleep(cluster, key)
    assert listed(site, key)["status"] == "voided"
    assert cluster.woken(key) == set()
    must(cluster, "open", key)
    assert request(f"{site}api/elections/{key}").json["election"]["status"] == "open"


@pytest.mark.long
@IN_MEMORY
def test_a_site_without_its_file_has_the_page_of_a_sleeper(
    cluster: MemoryCluster, tmp_path: Path
) -> None:
    key, site = finished(cluster, tmp_path, "void"), cluster.sites.urls["TX"]
    fall_asleep(cluster, key)
    with cluster.without_site("TX"):
        dormant_cache_path(cluster.run_dir, "TX").unlink()
    assert request(f"{site}api/elections/{key}").json["election"]["status"] == "voided"
    assert [node[:2] for node in cluster.woken(key)] == ["TX"]


@IN_MEMORY
def test_status_and_the_list_of_nodes_wake_no_sleeper(
    cluster: MemoryCluster, tmp_path: Path
) -> None:
    key = finished(cluster, tmp_path)
    awake = json.loads(cluster.ballot("status", key, "--json").stdout)
    listed = json.loads(cluster.ballot("status", "--json").stdout)["elections"][key]
    fall_asleep(cluster, key)
    nodes = json.loads(must(cluster, "nodes", "list", "--json"))
    assert all(nodes[copy["node"]]["asleep"] for copy in awake)
    shown = json.loads(cluster.ballot("status", "--json").stdout)["elections"][key]
    assert shown == {**listed, "asleep": True}
    assert cluster.woken(key) == set()

    assert "wrote 3 ballots" in must(cluster, "export", key, str(tmp_path / "ballots"))
    assert "nothing to move" in must(cluster, "move", key, awake[1]["node"])
    copies = json.loads(must(cluster, "status", key, "--json"))
    assert copies == [{**copy, "asleep": True} for copy in awake]


@pytest.mark.long
def test_a_certified_vote_sleeps_and_gives_the_same_answers(tmp_path: Path) -> None:
    def published(name: str) -> tuple[Any, ...]:
        """A take-over on a busy machine adds an entry to the log, so positions may differ."""
        counts = [each.json for each in waits.counted(cluster, key).values()]
        api, file = f"{site}api/elections/{key}", tmp_path / f"{name}.zip"
        file.write_bytes(waits.answered(lambda: request(f"{api}/export.zip")).body)
        with zipfile.ZipFile(file) as export:
            files = [export.read(name) for name in export.namelist() if "ballots" in name]
        assert (verified := ballot("verify", str(file))).returncode == 0, verified.stderr
        page = waits.answered(lambda: request(f"{site}elections/{key}"))
        assert "Ann" in page.text and "No copy" not in page.text
        history = waits.answered(lambda: request(f"{api}/history")).json
        assert files
        return [(c["result"], c["count"]["hash"]) for c in counts], files, history["changes"][:3]

    with SleepyCluster(tmp_path, web=True) as cluster:
        key, site = closed(cluster, tmp_path), cluster.sites.urls["MI"]
        before = published("before")
        must(cluster, "certify", key)
        cluster.put_to_sleep(key)
        assert published("after") == before
        for url in cluster.sites.urls.values():
            details = request(f"{url}api/elections/{key}").json
            assert (details["election"]["status"], details["copy"]["behind"]) == ("certified", 0)
        cluster.put_to_sleep(key)

        for url in cluster.sites.urls.values():
            assert listed(url, key)["status"] == "certified"
            assert "Ann" in row(url, key)
        assert "asleep" in must(cluster, "status")
        assert "may be switched off" in must(cluster, "nodes", "drain", cluster.nodes[0])
        assert cluster.woken(key) == set()
        assert "Ann" in must(cluster, "results", key)
