"""The advice of `bad_disk` leads to the cause."""

import errno
from contextlib import suppress

import pytest

import otp
from otp.core.system import folder_writes
from otp.node import node as module
from tests.otp.programs import environ, run_otp


@pytest.mark.parametrize(
    ("folder", "number", "advice"),
    [
        ("/state", errno.EACCES, "OTP_RUNS_DIR"),
        ("/state", errno.EROFS, "OTP_RUNS_DIR"),
        ("/state", errno.EIO, "disk"),
        ("/run", errno.EACCES, "writable"),
        ("/run", errno.ENOSPC, "disk"),
    ],
)
def test_the_advice_depends_on_folder_and_error(monkeypatch, folder, number, advice):
    monkeypatch.setenv("OTP_RUNS_DIR", "/state/")
    monkeypatch.setattr(folder_writes, "_failed", {})
    with suppress(OSError), folder_writes.watched(folder):
        raise OSError(number, "refused")
    assert module._write_advice(folder).endswith(advice)


@pytest.mark.long
def test_the_status_names_the_variable_of_an_unusable_state_folder(otp_start, tmp_path):
    (tmp_path / "file").touch()  # unlike a mode, this also stops root
    tree = otp.Supervisor("shop", [otp.ChildSpec("web", command=["sleep", "1000"])])
    node = otp_start(tree, environ=environ(OTP_RUNS_DIR=f"{tmp_path}/file/state"))
    assert run_otp("stop", "--keep", "web", "--run-dir", node.run_dir).returncode == 1
    (warning,) = node.status().warnings
    assert warning.text.endswith("OTP_RUNS_DIR")
