"""Fixtures of all tests of `ballot`."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from ballot.web.base.site_node import NODE


@pytest.fixture(scope="session", autouse=True)
def site_node(no_orphans: None) -> Iterator[None]:
    """All sites in this process share one node for their jobs. The first job starts it."""
    yield
    NODE.stop()
