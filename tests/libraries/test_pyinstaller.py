"""Executors and pools in a program that PyInstaller has frozen."""

import subprocess
from importlib.metadata import packages_distributions

import pytest

pytestmark = pytest.mark.long
pytest.importorskip("PyInstaller")

BUILD_SECONDS_MAX = 800
SECONDS_MAX = 120
NEEDED = {"otp", "cloudpickle", "cronsim", "msgspec", "psutil", "pyee", "typing_extensions", "yaml"}
PROGRAM = """
import signal, string, sys
import otp

def is_fork():
    return hasattr(string, "mark")

def call(pool, function, *arguments):
    if hasattr(pool, "apply"):
        return pool.apply(function, arguments)
    return pool.submit(function, *arguments).result()

if __name__ == "__main__":
    otp.freeze_support()
    string.mark = True
    with eval(sys.argv[1]) as pool:
        print(call(pool, is_fork))
        try:
            call(pool, signal.raise_signal, signal.SIGKILL)
        except otp.TaskFailed:
            print(call(pool, is_fork))
"""


@pytest.fixture(scope="module")
def program(installed, tmp_path_factory):
    folder = tmp_path_factory.mktemp("frozen")
    (folder / "job.py").write_text(PROGRAM)
    command = [installed.command("pyinstaller"), "--collect-submodules=otp", "job.py"]
    # Optional imports would add minutes to the build.
    command += [f"--exclude-module={name}" for name in packages_distributions().keys() - NEEDED]
    environ = installed.environ | {"PYINSTALLER_CONFIG_DIR": str(folder)}
    subprocess.run(command, cwd=folder, env=environ, timeout=BUILD_SECONDS_MAX, check=True)
    return folder / "dist/job/job"


@pytest.mark.parametrize(
    ("pool", "is_fork"),
    [
        ("otp.Executor(1)", False),
        ("otp.ProcessPoolExecutor(1)", False),
        ("otp.ProcessPoolExecutor(1, fork=True)", True),
        ("otp.ProcessPool(1, fork=True)", True),
    ],
)
def test_a_frozen_program_forks_only_on_request_and_survives_a_crash(program, pool, is_fork):
    output = subprocess.check_output([program, pool], text=True, timeout=SECONDS_MAX)
    assert output.split() == [str(is_fork)] * 2
