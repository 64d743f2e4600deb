"""Fixtures of all tests of `ballot`."""

from __future__ import annotations

import sys
from collections.abc import Iterator

import pytest


@pytest.fixture(autouse=True)
def lazy_routes() -> Iterator[None]:
    """A site that is built for one test prepares only the routes that this test uses.

    The sites of wider fixtures, and those in `tests/system`, prepare all routes when they start.
    With `monkeypatch`, the patches of a test would outlive its fixtures, and bring theirs back.
    """
    with pytest.MonkeyPatch.context() as patch:
        if app := sys.modules.get("ballot.web.app"):
            from tests.ballot.web.lazy_routes import LazyRoutes

            patch.setattr(app, "Litestar", LazyRoutes)
        yield
