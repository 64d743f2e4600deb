"""The notes about machines that are set up differently: clocks, time zones and `listen`."""

import pytest

from otp.cluster.time_zones import zone_notes
from otp.core.status.clocks import clock_notes
from otp.core.tree import WireChild, WireSupervisor
from otp.core.views.cluster import ClusterView, NodeReport
from otp.node.connected_nodes import loopback_notes
from otp.spec.schedule import utc_offsets
from otp.telemetry.cluster_health import own_conditions

UTC = (0, 0)
LONDON = (0, 60)
TOKYO = (540, 540)
INDIA = (330, 330)
MINUTE = 29_000_000  # in 2025


def view_of(**members):
    return ClusterView("a", 10, members=members, has_lease=True, age=1)


def test_each_clock_that_differs_is_named_with_its_direction():
    behind, ahead = clock_notes({"b": -600.2, "c": 4.9, "d": 0.0, "e": 6.0})

    assert "node b is about 600 s behind" in behind.text
    assert "node e is about 6 s ahead" in ahead.text


@pytest.mark.parametrize(
    ("minute", "notes"),
    [(MINUTE + 2, 1), (MINUTE + 1, 0), (MINUTE - 60, 0), (0, 0)],
    ids=["ahead", "a minute has just begun", "an old report", "an older version"],
)
def test_a_member_without_listen_is_compared_by_its_report(minute, notes):
    view = view_of(a=NodeReport(), b=NodeReport(minute=minute))

    assert [note.kind for note in own_conditions(view, 60 * MINUTE + 59.9)] == ["clock"] * notes


def paths_with_zone_note(child, theirs):
    view = view_of(a=NodeReport(utc_offsets=UTC), b=NodeReport(utc_offsets=theirs))
    return [note.path for note in zone_notes(WireSupervisor("root", (child,)), view)]


@pytest.mark.parametrize(
    ("schedule", "theirs", "matters"),
    [
        ("30 2 * * *", TOKYO, True),
        ("30 2 * * *", LONDON, True),
        ("30 2 * * *", UTC, False),
        ("30 2 * * *", (), False),  # an older version, or a node without such a job
        ("*/5 * * * *", INDIA, False),
        ("@hourly", TOKYO, False),
        ("@hourly", INDIA, True),
        ("0 */3 * * *", TOKYO, False),
        ("0 */2 * * *", TOKYO, True),
        ("* * * * 1-5", LONDON, True),
        ("@monthly", TOKYO, True),
    ],
)
def test_a_time_zone_matters_if_it_shifts_the_runs(schedule, theirs, matters):
    job = WireChild("job", schedule=schedule, singleton=True)

    assert paths_with_zone_note(job, theirs) == (["root/job"] if matters else [])


def test_only_a_singleton_job_without_a_timezone_needs_the_same_zone():
    job = WireChild("job", schedule="@daily")
    fixed = WireChild("job", schedule="@daily", timezone="UTC", singleton=True)
    team = WireSupervisor("team", (job,), singleton=True)

    assert paths_with_zone_note(job, TOKYO) == []
    assert paths_with_zone_note(fixed, TOKYO) == []
    assert paths_with_zone_note(team, TOKYO) == ["root/team/job"]


@pytest.mark.parametrize(
    ("zone", "offsets"),
    [("GMT0BST,M3.5.0/1,M10.5.0", LONDON), ("NST3:30", (-210, -210)), ("no such zone", ())],
)
def test_the_offsets_are_those_of_the_zone_that_schedules_use(monkeypatch, zone, offsets):
    monkeypatch.setenv("TZ", zone)

    assert utc_offsets.__wrapped__(MINUTE) == offsets


@pytest.mark.parametrize(
    ("listen", "bound_to", "peer", "notes"),
    [
        ("c.example.org:7000", "127.0.1.1", "a.example.org:7000", 1),
        ("[::1]:7000", "::1", "[2001:db8::1]:7000", 1),
        ("c.example.org:7000", "192.0.2.3", "a.example.org:7000", 0),
        ("0.0.0.0:7000", "0.0.0.0", "a.example.org:7000", 0),
        ("c.example.org:7000", "127.0.1.1", "c.example.org:7001", 0),  # both on one machine
        ("127.0.0.1:7000", "127.0.0.1", "localhost:7001", 0),
        ("127.0.0.1:7000", "127.0.0.1", "", 0),  # a peer that was removed
        ("", "", "a.example.org:7000", 0),
    ],
)
def test_a_listen_on_loopback_is_noted_only_with_a_distant_peer(listen, bound_to, peer, notes):
    found = [*loopback_notes(listen, bound_to, {"a": peer})]

    assert len(found) == notes
    assert all(bound_to in note.text for note in found)
