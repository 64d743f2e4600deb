"""The files of docs/otp/databases.md run against SQLAlchemy and Django."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.otp.programs import ONLY_OUR_PLUGIN

pytestmark = pytest.mark.long
ROOT = Path(__file__).resolve().parents[3]
RUN_SECONDS_MAX = 120


@pytest.fixture
def python(tmp_path):
    page = (ROOT / "docs/otp/databases.md").read_text(encoding="utf-8")
    for name, code in re.findall(r"```\w+\n# (\S+)\n(.*?)```", page, re.DOTALL):
        (tmp_path / name).write_text(code)

    def run(*arguments):
        done = subprocess.run(
            [sys.executable, *arguments],
            cwd=tmp_path,
            env=os.environ | {"PYTHONPATH": str(ROOT)},
            capture_output=True,
            text=True,
            timeout=RUN_SECONDS_MAX,
            check=False,
        )
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    return run


def test_a_pool_uses_sqlalchemy(python):
    assert python("main.py") == "Ada\n"


def test_django_actors_write_to_the_test_database(python, tmp_path):
    python("-m", "pytest", *ONLY_OUR_PLUGIN, "-p", "pytest_django.plugin", "--ds", "settings")
    assert not (tmp_path / "shop.db").exists()


def test_django_starts_from_yaml_even_if_its_preload_connects(python, tmp_path):
    with (tmp_path / "boot.py").open("a") as file:
        file.write("from django.core.management import call_command\n")
        file.write("call_command('migrate', verbosity=0)\n")
    program = """
import otp
with otp.start(otp.load("shop.yaml")) as node:
    from teams import Teams
    teams = node.ref(Teams, "teams", timeout=30)
    teams.add("blue")
    print(*teams.names())
"""
    assert python("-c", program) == "blue\n"
