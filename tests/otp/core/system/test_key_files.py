"""Who may read a key, and keys as Kubernetes mounts them from a Secret."""

import os

import pytest

import otp
from otp.cli import certificates
from otp.client.start import read_authkey
from otp.core.network.node_tls import read_tls_files
from otp.core.system import key_files
from otp.core.system.key_files import exposure, read_key_file
from otp.mailroom.renewal import RenewingTls


@pytest.fixture(autouse=True)
def as_root(monkeypatch):
    monkeypatch.setattr(key_files, "_ROOT", os.geteuid())


def test_only_root_may_share_a_key_and_only_for_reading_by_a_group():
    def accepted(owner):
        return {mode & 0o077 for mode in range(0o1000) if not exposure(owner, mode)}

    assert accepted(os.geteuid()) == {0, 0o040}
    assert accepted(os.geteuid() + 1) == {0}
    assert "can change it" in exposure(os.geteuid(), 0o660)


def test_a_secret_with_the_default_mode_is_refused_with_the_remedy(tmp_path):
    key = tmp_path / "key"
    key.write_text("secret\n")
    options = otp.NodeOptions(authkey_file=str(key))
    key.chmod(0o644)
    with pytest.raises(otp.StartError, match=r"^cannot use .*key: other users .*defaultMode: 0440"):
        read_authkey(options)
    key.chmod(0o440)
    assert read_authkey(options) == b"secret"


def test_an_unreadable_secret_names_the_user_and_the_remedy(monkeypatch):
    def refuse(*_):
        raise PermissionError(13, "Permission denied")

    monkeypatch.setattr(key_files, "open", refuse, raising=False)
    with pytest.raises(otp.StartError, match=rf"denied; let user {os.geteuid()} read .*fsGroup"):
        read_key_file("tls.key", secret=True)


def test_a_secret_is_read_and_renewed_with_a_new_key(tmp_path):
    def publish(version):
        """The kubelet writes a new folder, swaps one link, and deletes the old folder."""
        certificates.make(tmp_path / version, ["a"], days=1, hosts=[])
        (tmp_path / version / "a.key").chmod(0o440)
        (tmp_path / "..data_tmp").symlink_to(version)
        (tmp_path / "..data_tmp").rename(tmp_path / "..data")
        return (tmp_path / version / "a.key").read_bytes()

    names = ("a.pem", "a.key", "ca.pem")
    first = publish("..1")
    for name in names:
        (tmp_path / name).symlink_to(f"..data/{name}")
    reports = []
    tls = RenewingTls(read_tls_files(*(str(tmp_path / n) for n in names)), "a", reports.append)
    second = publish("..2")
    for name in names:
        (tmp_path / "..1" / name).unlink()
    tls.refresh()
    assert first != second and [report.pem.key for report in reports] == [first, second]
    assert not (reports[-1].certificates.problem or reports[-1].certificates.missing)
