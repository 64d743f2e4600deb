from __future__ import annotations

import warnings
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from otp import testing
from otp.zygote import isolation

if TYPE_CHECKING:
    from tests.system.elections.clusters import AnyCluster, RealCluster
    from tests.system.elections.memory_cluster import MemoryCluster

RUNNING = pytest.StashKey["RealCluster | MemoryCluster"]()
NEXT_GROUP = pytest.StashKey[str | None]()
STAGES = ("shared", "shared nodes", "kills nodes")
"""The kinds that use one cluster, in the order in which their tests run."""


@pytest.fixture(scope="session")
def pidns() -> None:
    """Skips the tests that isolate processes where that is not permitted."""
    # Only its child makes a namespace, and that needs no lock of pytest's threads.
    with warnings.catch_warnings(action="ignore", category=DeprecationWarning):
        why = isolation.problem()
    if why:
        pytest.skip(why)


def _kind(item: pytest.Item | None) -> str | None:
    """Returns the cluster that the marks of a test choose: see `elections/clusters.py`."""
    mark = item and item.get_closest_marker("cluster")
    return mark.args[0] if mark else None


def _group(item: pytest.Item | None) -> str | None:
    """Returns the same name for all tests that use one cluster."""
    kind = _kind(item)
    return STAGES[0] if kind in STAGES else kind


def _start(kind: str, folder: Path) -> RealCluster | MemoryCluster:
    from tests.system.elections.clusters import RealCluster

    match kind:
        case "shared":
            return RealCluster(folder)
        case "shared nodes" | "kills nodes":
            return RealCluster(folder, web=False)
        case "kills sites":  # officers need not wait a day for a community that is lost
            return RealCluster(folder, kills=True, BALLOT_ABSENT_SECONDS="1")
    pytest.importorskip("litestar")
    from tests.system.elections.memory_cluster import MemoryCluster

    return MemoryCluster(folder)


@pytest.fixture(autouse=True)
def _stop_cluster(request: pytest.FixtureRequest) -> Iterator[None]:
    """Stops a cluster after its last test: an idle one would slow down all later tests."""
    yield
    stash = request.config.stash
    if RUNNING in stash and stash[NEXT_GROUP] != _group(request.node):
        running = stash[RUNNING]
        del stash[RUNNING]
        running.close()


@pytest.fixture
def cluster(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> AnyCluster:
    """The cluster of all tests with the same mark, such as `IN_MEMORY` or `SHARED`."""
    kind, stash = _kind(request.node), request.config.stash
    assert kind, "choose a cluster with a mark of tests/system/elections/clusters.py"
    if RUNNING not in stash:
        stash[RUNNING] = _start(kind, tmp_path_factory.mktemp("cluster"))
    running = stash[RUNNING]
    if kind in STAGES[1:]:
        running.stop_sites()
        running.kills = kind == "kills nodes"
    running.prepare()
    return running


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Puts the tests of each cluster into one worker, and next to each other.

    Those of sites come first, since sites keep reading each election that a test leaves behind.
    """

    def place(item: pytest.Item) -> tuple[str, int, bool]:
        kind, group = _kind(item), _group(item)
        stage = STAGES.index(kind) if kind in STAGES else 0
        return (group, stage, item.path.parent.name != "sites") if group else ("", 0, False)

    items.sort(key=place)
    for item in items:
        if group := _group(item):
            item.add_marker(pytest.mark.xdist_group(group.replace(" ", "-")))


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_teardown(item: pytest.Item, nextitem: pytest.Item | None) -> None:
    item.config.stash[NEXT_GROUP] = _group(nextitem)


def pytest_configure(config: pytest.Config) -> None:
    """Installed, the plugin is there already; in a plain checkout it has no entry point."""
    if not config.pluginmanager.is_registered(testing):
        config.pluginmanager.register(testing, "otp")
