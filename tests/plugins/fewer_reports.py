"""A worker of xdist sends one report for a test that passes, instead of five messages.

Sending and receiving those messages takes more CPU time than most tests do. All of them are sent
with an option that shows them, such as `-v` or `--durations`.
"""

from __future__ import annotations

import pytest
from _pytest.runner import runtestprotocol


class FewerReports:
    """Leaves out the start and end of a test, and its setup and teardown if all has passed."""

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_protocol(self, item: pytest.Item, nextitem: pytest.Item | None) -> bool:
        reports = runtestprotocol(item, log=False, nextitem=nextitem)
        has_passed = all(report.passed for report in reports)
        for report in reports:
            if report.when == "call" or report.user_properties or not has_passed:
                item.ihook.pytest_runtest_logreport(report=report)
        return True


def pytest_configure(config: pytest.Config) -> None:
    option = config.option
    shows_all = (
        option.verbose > 0
        or option.durations is not None
        or option.xmlpath
        or option.hypothesis_show_statistics
    )
    if hasattr(config, "workerinput") and not shows_all:
        config.pluginmanager.register(FewerReports())
