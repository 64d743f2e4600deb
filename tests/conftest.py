"""Fixtures and settings of all tests.

`make test` runs what is not marked as `long`, with 20 examples for each property.
`make test-long` runs the rest, and all properties again with 200 examples.
"""

from __future__ import annotations

import contextlib
import os
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING

import psutil
import pytest

from otp.client.nodes.run_dir import RUNS_DIR
from otp.core.protocol import short_path
from otp.core.system.disks import is_on_disk
from otp.spec.tree import NodeOptions
from tests.support.background import restore_ignored_signals
from tests.support.browser import SHARED_CHROMIUM, chromium
from tests.support.gate import Gate
from tests.support.mistakes import MistakesFile
from tests.support.orphans import (
    describe,
    is_helper_of_python,
    mark_session,
    stop_site_node,
    survivors,
)
from tests.support.shared_node import Grow, SharedNode

if TYPE_CHECKING:
    from playwright.sync_api import Browser

    from tests.support.kubernetes_server import ApiServer, Pod

# On a busy machine, a writer that works can need longer than a site waits for it.
os.environ.setdefault("BALLOT_WRITER_SECONDS", "3")

# It has a target of its own, `make test-compat`. Pytest collects it only if it is named.
collect_ignore = ["compat"]


def pytest_configure() -> None:
    restore_ignored_signals()


@pytest.hookimpl(tryfirst=True)  # before xdist gives each worker its folder
def pytest_sessionstart(session: pytest.Session) -> None:
    """Puts `tmp_path` on a disk if /tmp is in RAM, where the product refuses to store data."""
    if is_on_disk(os.environ.get("PYTEST_DEBUG_TEMPROOT") or tempfile.gettempdir()):
        return
    # The variable must not stay: tests that run pytest as a user would must not get this help.
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PYTEST_DEBUG_TEMPROOT", "/var/tmp")
        session.config._tmp_path_factory.getbasetemp()


def _is_quick_browser_test(item: pytest.Item) -> bool:
    code = getattr(item.function, "__code__", None)
    has_browser = "browser" in item.fixturenames or (code and "chromium" in code.co_names)
    return bool(has_browser) and item.get_closest_marker("long") is None


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Keeps the tests of a file together, so that no two workers start its cluster.

    Files that share a cluster name the same group: `pytestmark = pytest.mark.xdist_group("...")`.
    A quick run starts only one Chromium: in the worker with the in-memory cluster, which needs it.
    """
    browser_files = set()
    if config.option.markexpr == "not long":
        browser_files = {item.path for item in items if _is_quick_browser_test(item)}
    for item in items:
        if item.get_closest_marker("xdist_group") is None:
            group = "in-memory" if item.path in browser_files else item.path.name
            item.add_marker(pytest.mark.xdist_group(group))


@pytest.fixture
def tmp_path(tmp_path: Path) -> Path:
    """pytest's folder, without the link `NAMEcurrent` that pytest puts beside it.

    In search of a release link, `otp` follows all links above a project: a thousand, late in a run.
    """
    name = tmp_path.name.rstrip("0123456789")
    tmp_path.with_name(f"{name}current").unlink(missing_ok=True)
    return tmp_path


@pytest.fixture(scope="session", autouse=True)
def no_orphans() -> Iterator[None]:
    """Fails the session when a process that it started is left running at its end, and kills it."""
    mark = mark_session()
    yield
    SHARED_CHROMIUM.close()
    stop_site_node()
    left = [process for process in survivors(mark) if not is_helper_of_python(process)]
    report = [describe(process) for process in left]
    for process in left:
        with contextlib.suppress(psutil.NoSuchProcess):
            process.kill()
    if report:
        pytest.fail("processes left running:\n" + "\n".join(report), pytrace=False)


@pytest.fixture(scope="session", autouse=True)
def mistakes() -> Iterator[MistakesFile]:
    """Where all nodes of this process note the exceptions that they have contained."""
    with MistakesFile() as file:
        yield file


@pytest.fixture(autouse=True)
def no_mistakes(mistakes: MistakesFile) -> Iterator[None]:
    """Fails a test during which a node has survived a bug. One that plants it calls `take`."""
    yield
    mistakes.check()


@pytest.fixture(scope="session")
def shared_node(no_orphans: None) -> Iterator[SharedNode]:
    """The node of `on_shared_node`. It is stopped before `no_orphans` looks for orphans."""
    with contextlib.closing(SharedNode()) as shared:
        yield shared


@pytest.fixture
def on_shared_node(shared_node: SharedNode, monkeypatch: pytest.MonkeyPatch) -> Iterator[Grow]:
    """Starts a tree like `otp_start`, but on the node that all tests of this process share.

    The `otp` command finds this node, too. The children are removed after the test.
    """
    monkeypatch.setenv(RUNS_DIR, shared_node.runs)
    monkeypatch.setenv("OTP_NODE", NodeOptions().name)  # it was started in another test's folder
    yield shared_node.grow
    shared_node.clear()


@pytest.fixture(scope="module", params=["short", pytest.param("long", marks=pytest.mark.long)])
def call_path(request: pytest.FixtureRequest) -> Iterator[str]:
    """Runs a test with the short path of calls and without it, so that they cannot drift apart.

    It sets the path for this process and for new nodes, so a fixture with a node must request it.
    """
    is_on = request.param == "short"
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(short_path, "IS_ON", is_on)
        patch.setenv(short_path.LONG_PATH_VARIABLE, "" if is_on else "1")
        yield request.param


@pytest.fixture(scope="session")
def api_server(no_orphans: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ApiServer]:
    """A Kubernetes API server, for tests with `kubernetes_server.MARKS`."""
    from tests.support import kubernetes_server  # few runs need its imports

    with kubernetes_server.api_server(tmp_path_factory.mktemp("kubernetes")) as server:
        yield server


@pytest.fixture
def pod(
    api_server: ApiServer, tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> Pod:
    """Makes this process, and all that it starts, act as a pod in a new namespace."""
    from tests.support.kubernetes_server import Pod

    pod = Pod(api_server, tmp_path_factory.mktemp("account"))
    for name, value in pod.environ.items():
        monkeypatch.setenv(name, value)
    return pod


@pytest.fixture
def gate() -> Iterator[Gate]:
    """Where workers report to the test and wait for it. After the test, they all go on."""
    with tempfile.TemporaryDirectory(prefix="gate", ignore_cleanup_errors=True) as folder:
        yield Gate(folder)


@pytest.fixture
def browser() -> Iterator[Browser]:
    """The Chromium that all tests of this process share. Its contexts are closed after the test."""
    with chromium() as borrowed:
        yield borrowed
