from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from typing import TYPE_CHECKING

import pytest

from otp import testing
from otp.zygote import isolation

if TYPE_CHECKING:
    from tests.system.elections.shared_cluster import SharedCluster


@pytest.fixture(scope="session")
def pidns() -> None:
    """Skips the tests that isolate processes where that is not permitted."""
    if why := isolation.problem():
        pytest.skip(why)


@pytest.fixture(scope="session")
def cluster(no_orphans: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[SharedCluster]:
    """The cluster of all modules with the mark `SHARED`."""
    from tests.system.elections.shared_cluster import SharedCluster

    with closing(SharedCluster(tmp_path_factory.mktemp("runs"))) as shared:
        yield shared


def pytest_configure(config: pytest.Config) -> None:
    """Installed, the plugin is there already; in a plain checkout it has no entry point."""
    if not config.pluginmanager.is_registered(testing):
        config.pluginmanager.register(testing, "otp")
