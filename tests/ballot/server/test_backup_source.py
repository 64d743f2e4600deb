"""A backup tells a copy that cannot be read now from a damaged one."""

from __future__ import annotations

from unittest.mock import DEFAULT, patch

import lmdb
import pytest

from ballot.cluster.node import ClusterError
from ballot.server import backup_source
from tests.ballot.server.saved_server import SavedServer


def test_an_unreadable_copy_is_tried_again_and_not_called_damaged(tmp_path, monkeypatch):
    monkeypatch.setattr(backup_source, "READ_PAUSE_SECONDS", 0)
    server = SavedServer.new(tmp_path / "server")
    server.create("CLUB/roof")

    def parts(failures):
        effects = [lmdb.MemoryError("Cannot allocate memory")] * failures + [DEFAULT] * 9
        with patch.object(lmdb, "open", wraps=lmdb.open, side_effect=effects):
            return [*backup_source.parts_of(server.config, server.node, 0)]

    assert parts(backup_source.READS_MAX - 1) == parts(0)
    with pytest.raises(ClusterError, match="Cannot allocate memory") as failed:
        parts(backup_source.READS_MAX)
    assert "ballot recover" not in str(failed.value)
