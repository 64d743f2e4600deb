import pytest

from tests.otp.alerts.monitor import Monitor


@pytest.fixture
def monitor(monkeypatch):
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    with Monitor() as running:
        yield running
