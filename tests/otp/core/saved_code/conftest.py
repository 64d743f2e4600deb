from __future__ import annotations

from pathlib import Path

import pytest

from otp.core.code import saving
from tests.otp.core.saved_code.disk import Disk


@pytest.fixture
def disk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Disk:
    monkeypatch.setattr(saving, "RESCAN_SECONDS", 0)
    return Disk(tmp_path)
