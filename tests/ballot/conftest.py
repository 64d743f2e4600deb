"""Fixtures of all tests of `ballot`."""

from __future__ import annotations

import sys

import pytest


@pytest.fixture(autouse=True)
def lazy_routes(monkeypatch: pytest.MonkeyPatch) -> None:
    """A site that is built for one test prepares only the routes that this test uses.

    The sites of wider fixtures, and those in `tests/system`, prepare all routes when they start.
    """
    if app := sys.modules.get("ballot.web.app"):
        from tests.ballot.web.lazy_routes import LazyRoutes

        monkeypatch.setattr(app, "Litestar", LazyRoutes)
