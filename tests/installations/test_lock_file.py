"""requirements.lock: the versions that `make` installs, renewed by `make upgrade`."""

from __future__ import annotations

import tomllib
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

ROOT = Path(__file__).resolve().parents[2]
LOCKED = [
    Requirement(line.partition("#")[0])
    for line in (ROOT / "requirements.lock").read_text(encoding="utf-8").splitlines()
    if line.partition("#")[0].strip()
]


def required() -> list[Requirement]:
    """All that pyproject.toml names, extras included."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]
    lists = [project["dependencies"], *project["optional-dependencies"].values()]
    return [Requirement(text) for requirements in lists for text in requirements]


def is_for_intel_macs(requirement: Requirement) -> bool:
    mac = {"sys_platform": "darwin", "platform_machine": "x86_64"}
    return requirement.marker is None or requirement.marker.evaluate(mac)


@pytest.mark.parametrize("requirement", required(), ids=str)
def test_each_required_package_is_locked_at_a_version_that_is_allowed(
    requirement: Requirement,
) -> None:
    name = canonicalize_name(requirement.name)
    pins = [pin for pin in LOCKED if canonicalize_name(pin.name) == name]
    assert pins, f"{name} is not in requirements.lock: run make upgrade"
    for pin in pins:
        if requirement.marker is None or is_for_intel_macs(pin) == is_for_intel_macs(requirement):
            assert requirement.specifier.contains(str(pin.specifier).removeprefix("==")), pin


def test_intel_macs_get_the_last_cryptography_with_wheels_for_them() -> None:
    needed = [each for each in required() if each.name == "cryptography"]
    versions = ["48.0.1", "49.0.0", "51.0.1"]
    for requirement in filter(is_for_intel_macs, needed):
        versions = [*requirement.specifier.filter(versions)]
    assert versions == ["48.0.1"]


def test_the_lock_file_pins_versions_and_names_no_registry() -> None:
    assert all(str(pin.specifier).startswith("==") and pin.url is None for pin in LOCKED)
    assert "://" not in (ROOT / "requirements.lock").read_text(encoding="utf-8")
