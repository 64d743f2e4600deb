"""An executor keeps up with the reports of its node."""

from unittest import mock

from otp.core.reports import ChildStarted
from otp.tasks.pool import OwnPoolThread


class Reports(list):
    readable = property(len)
    report = list.pop


def test_a_backlog_of_starts_costs_one_round_of_connections():
    thread = mock.Mock(OwnPoolThread)
    OwnPoolThread._read_reports(thread, Reports([mock.Mock(ChildStarted)] * 50))
    assert thread._open_missing.call_count == 1
