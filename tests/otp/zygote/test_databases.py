"""The files of docs/otp/libraries.md run against SQLAlchemy and Django."""

from __future__ import annotations

import pytest

from tests.otp.programs import ONLY_OUR_PLUGIN, page_runner

pytestmark = pytest.mark.long


@pytest.fixture
def python(tmp_path):
    return page_runner("docs/otp/libraries.md", tmp_path)


def test_a_pool_uses_sqlalchemy(python):
    assert python("main.py") == "Ada\n"


@pytest.mark.parametrize("fields", ["", ", fork: false"])
def test_django_actors_write_to_the_test_database(python, tmp_path, fields):
    tree = tmp_path / "shop.yaml"
    tree.write_text(tree.read_text().replace('Teams"}', f'Teams"{fields}}}'))

    python("-m", "pytest", *ONLY_OUR_PLUGIN, "-p", "pytest_django.plugin", "--ds", "settings")
    assert not (tmp_path / "shop.db").exists()


def test_django_starts_from_yaml_even_if_its_preload_connects(python, tmp_path):
    with (tmp_path / "boot.py").open("a") as file:
        file.write("from django.core.management import call_command\n")
        file.write("call_command('migrate', verbosity=0)\n")
    program = """
import otp
with otp.start(otp.load("shop.yaml")) as node:
    import boot
    from teams import Teams
    teams = node.ref(Teams, "teams", timeout=30)
    teams.add("blue")
    print(*teams.names())
"""
    assert python("-c", program) == "blue\n"
