"""deploy/otp-only agrees with the root package. `make test-otp-only` installs and runs it."""

from __future__ import annotations

import re
import shlex
import sys
import tomllib
from pathlib import Path
from types import SimpleNamespace

import pytest
from packaging.requirements import Requirement

import otp
from otp.cli.main import main
from otp.copies.coordination import open_records
from otp.copies.records import CoordinationError
from otp.core.system import extras
from otp.spec import node_checks
from otp.spec.etcd import EtcdOptions

ROOT = Path(__file__).resolve().parents[2]
FULL = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))
ALONE = tomllib.loads((ROOT / "deploy/otp-only/pyproject.toml").read_text("utf-8"))
EXTRAS = ALONE["project"]["optional-dependencies"]


def test_version_bounds_and_entry_points_equal_those_of_the_root_package():
    alone = ALONE["project"]
    full = FULL["project"]
    assert set(alone["dependencies"]) <= set(full["dependencies"])
    for extra, requirements in EXTRAS.items():
        assert set(requirements) <= set(full["optional-dependencies"][extra])
    for key in ("requires-python", "license", "entry-points"):
        assert alone[key] == full[key]
    assert alone["scripts"] == {"otp": full["scripts"]["otp"]}
    assert ALONE["build-system"] == FULL["build-system"]


def test_otp_imports_no_dependency_that_is_left_out():
    def modules(*lists):
        return {Requirement(text).name.replace("-", "_") for texts in lists for text in texts}

    full = FULL["project"]
    left_out = modules(full["dependencies"], *map(full["optional-dependencies"].get, EXTRAS))
    left_out -= modules(ALONE["project"]["dependencies"], *EXTRAS.values())
    source = "\n".join(file.read_text("utf-8") for file in (ROOT / "otp").rglob("*.py"))
    imported = set(re.findall(r"\n *(?:from|import) (\w+)", source))
    assert "msgspec" in imported
    assert imported & left_out == set()


def for_all_systems(requirements):
    return shlex.join(text for text in requirements if ";" not in text)


@pytest.fixture(params=["full", "alone", "pipx", "uv"])
def advice(request, tmp_path, monkeypatch):
    """Makes one of the distributions look installed. Returns the right command for each extra."""
    if request.param == "full":
        packages = FULL["project"]["optional-dependencies"]
        return {extra: f"pip install {for_all_systems(packages[extra])}" for extra in EXTRAS}
    name = ALONE["project"]["name"]
    lines = [f"Name: {name}", "Version: 1", "Requires-Dist: msgspec"]
    for extra, requirements in EXTRAS.items():
        for text in requirements:
            lines.append(
                f"Requires-Dist: {text}{' and' if ';' in text else ';'} extra == '{extra}'"
            )
    folder = tmp_path / f"{name.replace('-', '_')}-1.dist-info"
    folder.mkdir()
    (folder / "METADATA").write_text("\n".join(lines))
    monkeypatch.syspath_prepend(tmp_path)
    marker, installer = {
        "alone": ("pyvenv.cfg", f"{shlex.quote(sys.executable)} -m pip install"),
        "pipx": ("pipx_metadata.json", f"pipx inject {tmp_path.name}"),
        "uv": ("uv-receipt.toml", f"uv pip install --python {shlex.quote(sys.executable)}"),
    }[request.param]
    (tmp_path / marker).touch()
    python = SimpleNamespace(prefix=tmp_path, executable=sys.executable, platform=sys.platform)
    monkeypatch.setattr(extras, "sys", python)
    return {extra: f"{installer} {for_all_systems(texts)}" for extra, texts in EXTRAS.items()}


def test_the_advice_without_cryptography(advice, monkeypatch, capsys, tmp_path):
    monkeypatch.delitem(sys.modules, "otp.cli.certificates", raising=False)
    monkeypatch.setitem(sys.modules, "cryptography", None)
    assert main(["certs", str(tmp_path / "certs"), "--node", "a"]) == 1
    assert advice["certs"] in capsys.readouterr().err


def test_the_advice_without_the_etcd_client(advice, monkeypatch):
    monkeypatch.setitem(sys.modules, "otp.copies.etcd", None)
    with pytest.raises(CoordinationError, match=re.escape(advice["etcd"])):
        open_records(EtcdOptions(endpoints=()))


def test_the_advice_without_the_packages_of_the_dashboard(advice, monkeypatch):
    monkeypatch.setattr(node_checks, "DASHBOARD_PACKAGES", ("no_such_package",))
    with pytest.raises(otp.SpecError, match=re.escape(advice["web"])):
        otp.loads("{id: root, node: {web: '127.0.0.1:9000'}, children: []}")
