"""The health names a copy that cannot save, although its process restarts and looks well."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from otp.copies.store import StoreError
from otp.core.errors import Stop
from otp.durable.cluster import health_poller
from otp.durable.cluster.health import CopyStats, GetStats
from otp.durable.cluster.health_poller import PROBLEM_SECONDS, HealthPoller
from otp.durable.rows import KnownRecords
from otp.durable.shard import Shard

FULL = StoreError("folder", "its disk is full", "free some space")


class Front:
    """The front on node c. The writer is on a, and does not report any follower as stalled."""

    node, path = "c", "bank/front"

    def __init__(self):
        self.now = 0.0
        self.committed = self.saved = 3
        self.send_after = self.set_metrics = Mock()
        self.cancel_timer = Mock(return_value=None)
        self.poller = HealthPoller(self, SimpleNamespace(shards=1, copies=3, protect=False))
        self.poller.known = KnownRecords(("a", "b", "c"), [("a", "b", "c")], "")

    def send_request(self, address, request, then, timeout):
        node = address.partition("@")[2]
        if isinstance(request, GetStats):
            then(CopyStats(has_log=True, position=self.saved), None)
        elif node == self.node:
            self.poller.ask_node(lambda stats: then(stats, None))
        else:
            then([CopyStats(writes=node == "a", has_log=True, position=self.committed)], None)

    def fail_a_save(self):
        """Lets the shard exit as it does on a full disk. Its next process replies as usual."""
        shard = Mock(_number=0, cast=lambda to, report: self.poller.note_problem(report))
        shard._report = lambda *args: Shard._report(shard, *args)
        shard.store.state().last.position = self.saved
        with pytest.raises(Stop):
            Shard._guard(shard, Mock(side_effect=FULL))

    def missing(self):
        found = []
        self.poller.ask_group(found.append)
        return found[0].shards[0].missing


@pytest.fixture
def front(monkeypatch):
    front = Front()
    clock = SimpleNamespace(monotonic=lambda: front.now, time=lambda: front.now)
    monkeypatch.setattr(health_poller, "time", clock)
    return front


@pytest.mark.parametrize("seconds", [0.0, 100 * PROBLEM_SECONDS])
def test_a_failed_save_is_reported_however_late_the_writer_repeats_the_entry(front, seconds):
    front.committed += 1
    front.fail_a_save()

    front.now += seconds

    assert front.missing() == {"c": f"reports: {FULL}"}


def test_the_report_ends_with_the_next_saved_entry(front):
    front.committed += 2
    front.fail_a_save()

    front.saved += 1

    assert front.missing() == {}  # the other entry may be on a slow link


def test_a_copy_that_lacks_nothing_is_complete_after_a_failed_save(front):
    front.fail_a_save()

    assert front.missing() == {}  # nothing could end the warning of an idle shard
