"""What a running program may still import after its installation of otp has changed."""

import os
import shutil
import subprocess
import sys

import pytest

from tests.otp.programs import ROOT

PROGRAM = """
import os, pathlib, shutil, sys
import otp.core.errors
lazy from otp.values import tagged

def edit(*files):
    for file in files:
        with open(f"site/otp/{file}", "a") as stream:
            stream.write("added = 1\\n")

def reinstall():
    os.rename("site/otp", "site/old")
    shutil.copytree("site/old", "site/otp")

CHANGE
try:
    tagged.__name__
    otp.Supervisor
except ImportError as error:
    print(error)
else:
    print("imported")
"""
LATE = "values/tagged.py"


@pytest.fixture
def run(tmp_path):
    shutil.copytree(ROOT / "otp", tmp_path / "site/otp")

    def run(change, path="site"):
        return subprocess.run(
            [sys.executable, "-c", PROGRAM.replace("CHANGE", change)],
            cwd=tmp_path,
            env=os.environ | {"PYTHONPATH": str(tmp_path / path)},
            stdout=subprocess.PIPE,
            text=True,
            timeout=60,
            check=True,
        ).stdout.strip()

    return run


@pytest.mark.parametrize(
    "change",
    [
        f"edit('core/errors.py', '{LATE}')",
        "reinstall(); edit('__init__.py')",
        "shutil.rmtree('site')",
        "os.rename('site', 'moved')",
    ],
)
def test_a_changed_installation_is_refused(run, change):
    message = run(change)

    assert message.startswith("cannot import otp.values")
    assert message.endswith("have changed since it started; restart this program")


@pytest.mark.parametrize(
    "change",
    [
        "for file in pathlib.Path('site').rglob('*.py'): file.touch()",
        "reinstall()",
        f"edit('{LATE}')",
    ],
)
def test_an_import_that_mixes_nothing_works(run, change):
    assert run(change) == "imported"


def test_files_from_the_future_are_not_read_again(run, tmp_path):
    for file in (tmp_path / "site").rglob("*.py"):
        os.utime(file, (2**32, 2**32))
    finder = "next(one for one in sys.meta_path if hasattr(one, '_compared'))"
    later = f"{finder}._started_ns = __import__('time').time_ns(); {finder}._compared.clear()"

    assert run(f"{later}; tagged.__name__; print(len({finder}._compared))") == "0\nimported"


@pytest.mark.long
def test_a_zip_file_works_until_it_is_written_again(run, tmp_path):
    archive = shutil.make_archive(str(tmp_path / "packed"), "zip", tmp_path / "site")

    assert run("", archive) == "imported"
    assert "restart this program" in run("os.utime('packed.zip')", archive)
