"""`make mutants` on a tiny project. The long tests need mutmut, which that target installs."""

from __future__ import annotations

import sysconfig
from pathlib import Path

import pytest

from tests.mutants.__main__ import BUILD, find_modules, find_tests, main
from tests.mutants.decorators import expose_properties, left_out

MUTMUT = Path(__file__).resolve().parents[2] / ".venv/mutmut"
SOURCE = """
from functools import cache

class Person:
    age = 30

    @property
    def is_adult(self):
        return self.age >= 18

@cache
def cached():
    return 1
"""
TEST = """
import pytest
from otp.people.person import Person

@pytest.mark.parametrize("id_with_a_backslash", [bytes(1)], ids=str)
def test_adult(id_with_a_backslash):
    person = Person()
    person.age = 18
    assert person.is_adult
"""
MODULE = "otp/people/person.py"
TEST_FILE = "tests/otp/people/test_person.py"


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    files = {
        MODULE: SOURCE,
        TEST_FILE: TEST,
        "otp/__init__.py": "",
        "ballot/broken.py": "def",
        "pyproject.toml": "[tool.pytest.ini_options]\naddopts = '--disable-plugin-autoload'",
    }
    monkeypatch.chdir(tmp_path)
    for name, text in files.items():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text(text, "utf-8")


@pytest.fixture
def mutmut(monkeypatch: pytest.MonkeyPatch) -> None:
    if not any(MUTMUT.glob(f"libcst/*{sysconfig.get_config_var('EXT_SUFFIX')}")):
        pytest.skip("`make mutants` has not installed mutmut for this Python")
    monkeypatch.setenv("PYTHONPATH", str(MUTMUT))


def test_a_property_works_without_its_decorator() -> None:
    source = expose_properties(SOURCE)
    names: dict = {}
    exec(source, names)

    assert names["Person"]().is_adult is True
    assert left_out(source) == ["cached"]


def test_a_folder_gets_the_tests_that_mirror_it() -> None:
    assert find_modules(["otp/people/", str(Path(MODULE).resolve())]) == [MODULE]
    assert find_tests(None, [MODULE]) == [TEST_FILE]


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        ("otp/missing.py", "MODULE: otp/missing.py is not"),
        ("pyproject.toml", "MODULE: pyproject.toml is not"),
        ("otp/../tests", "MODULE: otp/../tests is not"),
        ("otp/people --tests tests/missing", "--tests: tests/missing is not"),
        ("ballot/broken.py", "no folder of tests mirrors ballot/broken.py"),
        ("ballot/broken.py --tests tests", "ballot/broken.py, line 1"),
    ],
)
def test_bad_input_gets_one_error(arguments: str, error: str) -> None:
    with pytest.raises(SystemExit, match=error):
        main(arguments.split())


@pytest.mark.long
@pytest.mark.usefixtures("mutmut")
@pytest.mark.parametrize(("age", "summary"), [("18", "killed: 2"), ("19", "survived: 2")])
def test_only_survivors_are_shown(capfd: pytest.CaptureFixture, age: str, summary: str) -> None:
    Path(TEST_FILE).write_text(TEST.replace("18", age), "utf-8")

    assert main([MODULE]) == 0

    lines = capfd.readouterr().out.splitlines()
    assert lines[-1] == summary
    assert ("+    return self.age > 18" in lines) == (age == "19")
    assert Path(MODULE).read_text("utf-8") == SOURCE
    assert list(BUILD.iterdir()) == []


@pytest.mark.long
@pytest.mark.usefixtures("mutmut")
def test_a_test_that_fails_without_a_mutant_is_an_error(capfd: pytest.CaptureFixture) -> None:
    Path(TEST_FILE).write_text(TEST.replace("18", "17"), "utf-8")

    assert main([MODULE, "--sample", "1"]) == 1

    output = capfd.readouterr().out
    assert "trying 1 of 2 mutants" in output
    assert "test_adult" in output
