"""The advice for a state file that cannot be written."""

import errno

import pytest

from otp.supervisor.state_file import remedy_for


@pytest.mark.parametrize(
    ("number", "variables", "advice"),
    [
        (errno.ENOSPC, ["OTP_RUNS_DIR"], "free some space"),
        (errno.EROFS, [], "XDG_STATE_HOME"),
        (errno.EROFS, ["STATE_DIRECTORY"], "STATE_DIRECTORY"),
        (errno.EROFS, ["STATE_DIRECTORY", "OTP_RUNS_DIR"], "OTP_RUNS_DIR"),
    ],
)
def test_the_advice_fits_the_error_and_the_variable_in_use(monkeypatch, number, variables, advice):
    for name in ("OTP_RUNS_DIR", "STATE_DIRECTORY"):
        monkeypatch.setenv(name, "/somewhere" if name in variables else "")
    assert advice in remedy_for(OSError(number, "failed"))
