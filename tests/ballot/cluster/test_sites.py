"""The start of the sites of an embedded cluster, with programs in their place."""

from __future__ import annotations

from contextlib import closing

import pytest
from msgspec.structs import replace

import otp
from ballot.cluster import sites
from ballot.cluster.node import tree_file
from otp.client.nodes import control_connection
from otp.testing import eventually


def tree_of(*children):
    """Returns the real supervisor of the sites, with other children and shorter pauses."""
    environ = {"BALLOT_RUN": "/nowhere", "BALLOT_SOCKETS": "/nowhere"}
    group = otp.load(tree_file(), tree="ballot", environ=environ).children[-1]
    backoff = otp.Backoff(initial=0.05, max=0.2)
    return otp.Supervisor("ballot", [replace(group, children=children, backoff=backoff)])


@pytest.mark.long
def test_a_site_that_misses_its_first_start_is_tried_again(otp_start, tmp_path, monkeypatch):
    def site(name, script):
        command = ["sh", "-c", f"{script} && echo up && exec sleep 600"]
        return otp.ChildSpec(name, command=command, cwd=str(tmp_path), ready={"log": "up"})

    monkeypatch.setattr(sites, "RETRY_SECONDS_AWAITED", 0)
    host = otp_start(otp.Supervisor("ballot"), logs=otp.LogOptions(output="none"))
    tree = tree_of(site("CA", "test -e mended"), site("MI", "(test -e tried || ! touch tried)"))
    with closing(sites.Sites({})) as started:
        started.start(otp.Node(host.run_dir), tree)
        started.join()
        eventually(lambda: [*started.problems] == ["CA"], within=60)
        (tmp_path / "mended").touch()
        eventually(lambda: not started.problems, within=60)
    assert {child.id for child in host.which_children(sites.GROUP)} == {"CA", "MI"}


@pytest.mark.long
def test_a_site_that_is_not_ready_in_time_is_tried_again(otp_start, tmp_path, monkeypatch):
    monkeypatch.setattr(control_connection, "CONTROL_SECONDS_MAX", 3)
    command = ["sh", "-c", "test -e tried && echo up; touch tried; exec sleep 600"]
    site = otp.ChildSpec(
        "CA", command=command, cwd=str(tmp_path), ready={"log": "up", "timeout": 4}
    )
    host = otp_start(otp.Supervisor("ballot"), logs=otp.LogOptions(output="none"))
    with (
        closing(sites.Sites({})) as started,
        host.expect(otp.ChildStarted, "ballot/sites/CA", timeout=30),
    ):
        started.start(otp.Node(host.run_dir), tree_of(site))


@pytest.mark.long
def test_the_host_stops_while_a_site_is_starting():
    site = otp.ChildSpec("CA", command=["sleep", "600"], ready={"log": "up", "timeout": 600})
    with (
        closing(sites.Sites({"CA": "127.0.0.1:1"})) as started,
        otp.start(otp.Supervisor("ballot"), logs=otp.LogOptions(output="none")) as host,
    ):
        started.start(otp.Node(host.run_dir), tree_of(site))
        eventually(
            lambda: any(row.path == "ballot/sites/CA" and row.pid for row in host.processes()),
            within=60,
        )
    assert host.wait() == 0
    assert [*started.problems] == ["CA"]
