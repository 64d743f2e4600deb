from collections.abc import Iterator
from pathlib import Path

import pytest

from otp.client.nodes.run_dir import running
from tests.otp.upgrade.shops import Shop


@pytest.fixture
def shop(home: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Shop]:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.delenv("PYTHONPATH", raising=False)
    shop = Shop(tmp_path)
    yield shop
    (shop.folder / "hold").unlink(missing_ok=True)
    for node in running():
        shop.otp("stop", "--run-dir", node.run_dir)
    for file in home.glob("*.json"):
        file.unlink()
