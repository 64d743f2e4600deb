from __future__ import annotations

import pytest

from tests.system.elections.clusters import AnyCluster
from tests.system.visitors.officers import Board


@pytest.fixture(autouse=True)
def _needs_web() -> None:
    pytest.importorskip("litestar")


@pytest.fixture
def board(cluster: AnyCluster) -> Board:
    return Board(cluster)
