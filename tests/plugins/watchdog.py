"""Implements `faulthandler_timeout` with one timer for all tests that start within a second.

pytest starts and joins a thread for each test. On busy cores, that takes longer than most tests do.
"""

from __future__ import annotations

import faulthandler
import time

import pytest
from _pytest import faulthandler as builtin

SHARED_S = 1.0


class Watchdog:
    def __init__(self, timeout: float) -> None:
        self._timeout = timeout
        self._shared_until = 0.0

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_setup(self, item: pytest.Item) -> None:
        if (now := time.monotonic()) >= self._shared_until:
            self._shared_until = now + SHARED_S
            stderr = item.config.stash[builtin.fault_handler_stderr_fd_key]
            faulthandler.dump_traceback_later(self._timeout + SHARED_S, file=stderr)

    def pytest_exception_interact(self) -> None:
        self._shared_until = 0.0  # pytest cancels the timer after a failure

    def pytest_sessionfinish(self) -> None:
        faulthandler.cancel_dump_traceback_later()


def pytest_configure(config: pytest.Config) -> None:
    if timeout := builtin.get_timeout_config_value(config):
        builtin.get_timeout_config_value = lambda config: 0.0
        config.pluginmanager.register(Watchdog(timeout))
