"""`otp certs`: patterns, and a missing package `cryptography`."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

from otp.cli.main import main
from otp.core.network.node_tls import checked_chain, read_tls_files


def test_missing_cryptography_package(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], tmp_path: Path
) -> None:
    monkeypatch.setitem(sys.modules, "otp.cli.certificates", None)
    assert main(["certs", str(tmp_path), "--node", "a"]) == 1
    assert "cannot import `cryptography`" in capsys.readouterr().err
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize("pattern", ["web-", "*-web", "web-**", "web 1*", ""])
def test_a_pattern_ends_with_its_only_star(pattern, capsys, tmp_path):
    assert main(["certs", str(tmp_path), "--node", "web", "--pattern", pattern]) == 2
    assert "such as 'web-*'" in capsys.readouterr().err
    assert not list(tmp_path.iterdir())


@pytest.mark.long
def test_a_renewal_keeps_the_pattern(tmp_path):
    assert main(["certs", str(tmp_path), "--node", "web", "--pattern", "web-*"]) == 0
    assert main(["certs", str(tmp_path), "--node", "web", "--renew"]) == 0
    pem = read_tls_files(*(str(tmp_path / name) for name in ("web.pem", "web.key", "ca.pem")))
    assert checked_chain(pem, "web.pem", "web-0", patterns=True)
