"""Nodes say 30 days before that their certificate, or the authority, expires."""

from __future__ import annotations

import time
from pathlib import Path

import pytest

import otp
from ballot.cli.command_line import main
from ballot.cli.nodes import NodeAnswer
from ballot.cli.status import certificate_warnings
from ballot.cluster.node import expiry_warning
from otp.cli import certificates

DAY = 86_400


def files(folder: Path, days: int, authority_days: int = 3650) -> otp.TlsFiles:
    """The certificate of MI-A-1, which is valid for so many days."""
    certificates.make(folder, ["other"], days=1, hosts=[])
    certificates.renew(folder, {"ca": authority_days})
    certificates.make(folder, ["MI-A-1"], days=days, hosts=[])
    cert, key, ca = (str(folder / name) for name in ("MI-A-1.pem", "MI-A-1.key", "ca.pem"))
    return otp.TlsFiles(cert=cert, key=key, ca=ca)


@pytest.mark.long
@pytest.mark.parametrize(("days", "authority_days"), [(40, 3650), (825, 40)])
def test_the_earlier_end_counts(tmp_path: Path, days: int, authority_days: int) -> None:
    at = otp.certificate_expires_at(files(tmp_path, days, authority_days))
    assert at == pytest.approx(time.time() + 40 * DAY, abs=60)


@pytest.mark.long
@pytest.mark.parametrize(("other", "days"), [("a", 825), ("b", 10)])
def test_a_second_authority_counts_if_it_has_the_key(tmp_path: Path, other: str, days: int) -> None:
    tls = files(tmp_path / "a", 825, 10)
    files(tmp_path / "b", 1)  # an authority with the same name
    both = tmp_path / "both.pem"
    old = Path(tls.ca).read_bytes()
    (new,) = certificates.renew(tmp_path / other, {"ca": 3650})
    both.write_bytes(old + new.read_bytes())
    renewed = otp.TlsFiles(cert=tls.cert, key=tls.key, ca=str(both))
    assert otp.certificate_expires_at(renewed) == pytest.approx(time.time() + days * DAY, abs=60)


def test_files_with_which_no_node_starts_have_no_end(tmp_path: Path) -> None:
    tls = files(tmp_path, 1)
    wrong = otp.TlsFiles(cert=tls.cert, key=str(tmp_path / "other.key"), ca=tls.ca)
    with pytest.raises(otp.StartError, match="do not match"):
        otp.certificate_expires_at(wrong)


def test_the_warning_comes_30_days_before() -> None:
    now = 1_800_000_000.0
    assert expiry_warning("MI-A-1", 0, now) == expiry_warning("MI-A-1", now + 31 * DAY, now) == ""
    assert expiry_warning("MI-A-1", now + 29 * DAY, now) == (
        "the certificate of MI-A-1 or its authority expires on 2027-02-13 08:00 UTC: "
        "renew it before then"
    )
    assert "expired on 2027-01-15 08:00 UTC: renew it now" in expiry_warning("a", now, now)


@pytest.mark.parametrize(("days", "warns"), [(29, True), (31, False)])
def test_a_check_warns_and_still_succeeds(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], days: int, warns: bool
) -> None:
    tls = files(tmp_path, days)
    (tmp_path / "token").write_text("secret")
    config = tmp_path / "node.yaml"
    config.write_text(
        "name: MI-A-1\nlisten: 127.0.0.1:7400\ntoken_file: token\nrecords_file: records\n"
        f"tls: {{ca: {tls.ca}, cert: {tls.cert}, key: {tls.key}}}\n"
    )
    assert main(["node", "--check", "--config", str(config)]) == 0
    out, error = capsys.readouterr()
    assert out == f"{config}: ok\n"
    assert error.startswith("ballot: the certificate of MI-A-1 or its authority expires") == warns


def test_status_warns_of_the_nodes_that_say_so() -> None:
    soon, later = time.time() + 10 * DAY, time.time() + 100 * DAY
    nodes = {
        "MI-A-1": NodeAnswer("0.2.0", 0.0, soon),
        "NY-A-1": NodeAnswer("0.2.0", 0.0, later),
        "TX-A-1": NodeAnswer("0.1.0"),
        "TX-B-1": None,
    }
    (line,) = certificate_warnings(nodes)
    assert line.startswith("the certificate of MI-A-1 or its authority expires on ")
