from __future__ import annotations

from pathlib import Path

import pytest

from otp.releases import save
from tests.otp.releases.disk import Disk


@pytest.fixture
def disk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Disk:
    monkeypatch.setattr(save, "RESCAN_SECONDS", 0)
    return Disk(tmp_path)
