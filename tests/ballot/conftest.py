"""Fixtures of all tests of `ballot`."""

from __future__ import annotations

import sys
from collections.abc import Iterator

import pytest

from ballot.web.base.site_node import NODE


@pytest.fixture(scope="session", autouse=True)
def site_node(no_orphans: None) -> Iterator[None]:
    """All sites in this process share one node for their jobs. The first job starts it."""
    yield
    NODE.stop()


@pytest.fixture(autouse=True)
def lazy_routes(monkeypatch: pytest.MonkeyPatch) -> None:
    """A site that is built for one test prepares only the routes that this test uses.

    The sites of wider fixtures, and those in `tests/system`, prepare all routes when they start.
    """
    if app := sys.modules.get("ballot.web.app"):
        from tests.ballot.web.lazy_routes import LazyRoutes

        monkeypatch.setattr(app, "Litestar", LazyRoutes)
