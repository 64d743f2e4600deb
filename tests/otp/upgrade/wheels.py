"""Two wheels of otp whose private modules and messages differ, and a second Python for them."""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.otp.programs import ROOT
from tests.support.earlier import git
from tests.support.versions import LATER_PATCH

DOWNLOAD_SECONDS_MAX = 420
LATER_VERSION = LATER_PATCH  # so that the previous release may talk to it too
OLDER_PYTHON = "3.14"
OLDER_RELEASE = "b02f575b"
"""0.9.0, the last release for that Python."""
RENAMED = (
    "otp.core.protocol.frames",
    "otp.node.node",
    "otp.node.resume",
    "otp.node.wiring",
    "otp.supervisor.spawner",
    "otp.supervisor.supervisor",
    "otp.upgrade.handover",
    "otp.upgrade.upgrader",
    "otp.zygote.child",
    "otp.zygote.zygote",
)
"""In the later wheel, these modules end in `_later`."""
EDITS = (
    ("__init__.py", r'__version__ = ".*"', f'__version__ = "{LATER_VERSION}"'),
    # The tag and the fields of each message between the node and its zygote, workers and logger.
    ("core/protocol/frames.py", r"(class Control\(.*)tag=True", r'\1tag=str.upper, rename="upper"'),
    ("core/protocol/frames.py", r"(class NodeConfig\(.*)\):", r'\1, rename="upper"):'),
)


def pip(*arguments: str | Path, python: str | Path = sys.executable) -> None:
    command = [python, "-m", "pip", "--quiet", "--disable-pip-version-check", *arguments]
    subprocess.run(command, check=True, timeout=DOWNLOAD_SECONDS_MAX)


def install(wheel: Path, prefix: Path, python: str = sys.executable, sources: Path = ROOT) -> Path:
    """Installs into the environment `prefix`, which `python` creates if needed. Returns its bin."""
    if not prefix.exists():
        # It needs a pip of its own: ours may be too old to run on a later Python.
        create = [python, "-m", "venv", prefix]
        subprocess.run(create, check=True, timeout=DOWNLOAD_SECONDS_MAX)
    lock = sources / "requirements.lock"
    pip("install", "--no-compile", "-c", lock, wheel, python=prefix / "bin/python")
    return prefix / "bin"


def build_both(folder: Path) -> tuple[Path, Path]:
    """Returns a wheel of the working tree, and one of an imagined later version."""
    for name in ("otp", "deploy/otp-only"):
        shutil.copytree(ROOT / name, folder / name, ignore=shutil.ignore_patterns("__pycache__"))
    first = _build(folder, folder / "first")

    for file, pattern, replacement in EDITS:
        path = folder / "otp" / file
        text, count = re.subn(f"(?m)^{pattern}", replacement, path.read_text("utf-8"))
        assert count == 1, f"{file} has changed, so adapt {pattern!r}"
        path.write_text(text, "utf-8")
    _rename_modules(folder)
    return first, _build(folder, folder / "later")


def install_older(prefix: Path, folder: Path) -> None:
    """Installs a real release on an older Python. `folder` gets its sources."""
    parts = ("otp", "deploy/otp-only", "requirements.lock")
    archive = git(OLDER_RELEASE, "archive", OLDER_RELEASE, *parts)
    folder.mkdir()
    subprocess.run(["tar", "-xC", folder], input=archive, check=True)
    install(_build(folder, folder / "wheel"), prefix, _older_python(folder / "conda"), folder)


def _build(sources: Path, target: Path) -> Path:
    pip("wheel", "--no-deps", "--wheel-dir", target, sources / "deploy/otp-only")
    (wheel,) = target.glob("*.whl")
    return wheel


def _rename_modules(sources: Path) -> None:
    for module in RENAMED:
        path = sources / f"{module.replace('.', '/')}.py"
        path.rename(path.with_stem(f"{path.stem}_later"))

    for path in sources.glob("otp/**/*.py"):
        text = path.read_text("utf-8")
        for module in RENAMED:
            package, _, name = module.rpartition(".")
            text = re.sub(rf"{re.escape(module)}\b", f"{module}_later", text)
            from_package = rf"(from {re.escape(package)} import (?:[\w ]+, )*){name}\b"
            text = re.sub(from_package, rf"\1{name}_later as {name}", text)
        path.write_text(text, "utf-8")


def _older_python(folder: Path) -> str:
    """Returns a Python of an earlier minor version than ours, or skips the test.

    If the machine has none, micromamba puts one into `folder`. So CI never skips.
    """
    candidates = [
        *ROOT.glob(".venv/pythons/*/conda/bin/python"),
        *(shutil.which(f"python3.{minor}") for minor in range(11, 15)),
        *sorted(Path.home().glob(".pyenv/versions/3.*/bin/python")),
    ]
    ours = sys.version_info.minor
    check = f"import ensurepip, sys; sys.exit(not 11 <= sys.version_info.minor < {ours})"
    for python in filter(None, candidates):
        # The shims of pyenv are in PATH even for versions that they refuse to run.
        if subprocess.run([python, "-c", check], capture_output=True, check=False).returncode == 0:
            return str(python)

    if not shutil.which("micromamba"):
        pytest.skip(f"needs micromamba, or Python {OLDER_PYTHON} on PATH")
    create = ["micromamba", "create", "--quiet", "--yes", "--no-pyc", "--prefix", str(folder)]
    create += ["--override-channels", "--channel", "conda-forge", f"python={OLDER_PYTHON}"]
    subprocess.run(create, check=True, timeout=DOWNLOAD_SECONDS_MAX)
    return str(folder / "bin/python")
