"""When an update may stop the copy on node a, and when that copy counts as back."""

import pytest

from otp.durable.cluster.health import CopyStats, shard_health
from otp.telemetry.durable_health import Health
from otp.updates import failover

COPIES = {
    "W": CopyStats(writes=True, has_log=True),
    "f": CopyStats(has_log=True),
    "2": CopyStats(has_log=True, version=2),
    "N": CopyStats(writes=True, has_log=True, version=2),
    "!": CopyStats(writes=True, has_log=True, problem="it runs no calls"),
    "e": CopyStats(),
    "-": "is not responding",
}


def survey(letters):
    """Each letter is a copy, from node a on. The front does not know of one with `?`."""
    members = {n: COPIES[one] for n, one in zip("abcde", letters, strict=False) if one != "?"}
    shard = shard_health(0, len(letters), "", members)
    return Health(len(letters), [shard], "", node="a"), shard


@pytest.mark.parametrize(
    ("copies", "with_store", "without_store"),
    [
        ("W", True, True),
        ("Wff", True, False),
        ("fWf", True, True),
        ("Wf-", False, False),
        ("Wfe", False, False),
        ("fW-", False, False),
        ("W??", False, False),
        ("Wfff-", True, False),
        ("Wff--", False, False),
        *((broken, True, True) for broken in ("eWf", "ff-", "W--", "!ff", "f!f", "eee", "N2-")),
    ],
)
def test_a_copy_stops_only_if_no_working_shard_needs_it(copies, with_store, without_store):
    problems = [failover.stop_problem(*survey(copies), store, rises=False) for store in ("", "x")]
    assert [not problem for problem in problems] == [with_store, without_store]


def test_the_last_copy_with_the_old_version_waits_for_a_missing_one():
    assert "old version" in failover.stop_problem(*survey("W222-"), "", rises=True)
    assert not failover.stop_problem(*survey("W222-"), "", rises=False)
    assert not failover.stop_problem(*survey("Wf22-"), "", rises=True)
    assert not failover.stop_problem(*survey("W2222"), "", rises=True)


def test_a_copy_is_back_when_it_is_complete_and_its_shard_serves():
    cases = ("W", "f", "!", "fWf", "fW-", "eWf", "-Wf", "fff")
    back = [one for one in cases if not failover.return_problem(*survey(one))]
    assert back == ["W", "fWf", "fW-"]
