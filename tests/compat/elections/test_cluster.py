"""Today's version continues the elections in the folder of each release's `ballot cluster`."""

from __future__ import annotations

import os
import shutil

import pytest
from aiosmtpd.controller import Controller

from tests.ballot.office.mails import Inbox
from tests.compat.elections.check_meetings import Meetings
from tests.compat.elections.check_votes import Votes, differing_codes
from tests.compat.elections.checks import check, check_soon, differences, without_texts
from tests.compat.elections.cluster import SECONDS_MAX, running
from tests.compat.elections.pages import fetch
from tests.compat.elections.steps import achieve, result_of
from tests.compat.releases import archives
from tests.support.ports import free_ports

pytestmark = pytest.mark.parametrize("archive", archives("", since="9350c9e"))


@pytest.fixture(autouse=True)
def installed_plugin(data, monkeypatch):
    if (data / "plugin").exists():
        monkeypatch.setenv("PYTHONPATH", str(data / "plugin"), prepend=os.pathsep)


@pytest.fixture
def mail_server():
    server = Controller(
        Inbox(), hostname="127.0.0.1", port=free_ports(1)[0], ready_timeout=SECONDS_MAX
    )
    server.start()
    yield server
    server.stop()


def test_elections_continue_from_the_saved_copies(data, expected, mail_server):
    old = expected.get("votes", {})  # 9350c9e had no members with links
    options = () if old else ("--no-web",)
    mail = f"smtp://127.0.0.1:{mail_server.port}"
    with running(data / "cluster", *options, SMTP_URL=mail) as cluster:
        check_unchanged(cluster, expected)
        finish_open_election(cluster)
        finished = ["fair/site"]
        if old:
            votes = Votes(data, old, cluster, mail_server.handler)
            votes.check_all()
            finished += ["lake/board"]
        if "meetings" in old:
            Meetings(votes).check_all()
            finished += [old["meetings"][name]["key"] for name in ("chair", "roof", "meeting")]
        if (data / "plugin").exists():
            check_soon("a user's projection is found by its entry point", other_figures, cluster)
        results = {key: result_of(cluster, key) for key in finished}
    with running(data / "cluster", "--no-web") as cluster:
        for key, result in results.items():
            check(f"result of {key} after another start", other_result, cluster, key, result)


@pytest.mark.long
@pytest.mark.sampled(5)
def test_elections_are_recovered_from_the_journals(data, expected):
    """Only journals and the record store are left, as after a power failure with copies in RAM."""
    shutil.rmtree(data / "cluster" / "copies")
    with running(data / "cluster", "--no-web") as cluster:
        check_soon("recover all elections", failed_recovery, cluster)
        check_unchanged(cluster, expected)
        if "votes" in expected:
            check_soon("ballots of members", differing_codes, cluster, expected["votes"]["voters"])


def failed_recovery(cluster):
    done = cluster.ballot("recover", "--all", "--yes")
    if done.returncode == 0:
        done = cluster.ballot("status")
    return done.returncode and done


def check_unchanged(cluster, expected):
    check_soon(
        "status of all elections",
        lambda: [*differences(expected["status"], cluster.json("status")["elections"])][:3],
    )
    for key, result in expected["results"].items():
        check(f"result of {key}", other_result, cluster, key, without_texts(result))


def finish_open_election(cluster):
    key = "fair/site"
    cast = ("cast", key, "heron", "mill", "--credential")
    one_more, closed = {key: {"casted_ballots": 41}}, {key: {"status": "closed"}}
    check("the open election takes another ballot", achieve, cluster, one_more, *cast, "code-45")
    assert cluster.ballot(*cast, "code-1").returncode == 1, "a used credential must be refused"
    assert cluster.ballot(*cast, "nobody").returncode == 1, "an unknown credential must be refused"
    check("the token of the officers works", achieve, cluster, closed, "close", key)
    result = {"ballots": 41, "winners": ["heron"], "ties": []}
    check("old and new ballots are counted", other_result, cluster, key, result)


def other_result(cluster, key, old):
    return [*differences(old, result_of(cluster, key))][:3]


def other_figures(cluster):
    answer = fetch(f"{cluster.sites['CA']}/api/elections/fair/projects/figures/precincts")
    return "" if '{"unknown":30}' in answer.page.replace(" ", "") else answer
