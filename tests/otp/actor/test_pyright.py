"""pyright finds the mistakes in `typed_handles.py`, and reports no other line."""

from __future__ import annotations

import json
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.otp.programs import ROOT

TYPED = Path(__file__).with_name("typed_handles.py")
PYRIGHT = shutil.which("pyright", path=ROOT / ".venv/node_modules/.bin")
"""`.ci/install` installs it there. One on the PATH may have another version, or download one."""

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(PYRIGHT is None, reason="pyright is missing: see .ci/install"),
]


@pytest.fixture
def both_paths():
    """No call is made here."""


def diagnostics(file, folder, exit_code):
    config = folder / "pyrightconfig.json"
    config.write_text(json.dumps({"enableTypeIgnoreComments": False, "extraPaths": [str(ROOT)]}))
    command = [PYRIGHT, "--outputjson", "--project", config, "--pythonpath", sys.executable, file]
    done = subprocess.run(command, capture_output=True, text=True, timeout=300, check=False)
    assert done.returncode == exit_code, done.stderr
    return json.loads(done.stdout)["generalDiagnostics"]


def test_pyright_knows_the_options_of_start(tmp_path):
    file = tmp_path / "main.py"
    file.write_text("import otp\nreveal_type(otp.start)\n")
    (revealed,) = diagnostics(file, tmp_path, exit_code=0)
    assert "heartbeat:" in revealed["message"]


def test_pyright_reports_exactly_the_marked_lines(tmp_path):
    problems = diagnostics(TYPED, tmp_path, exit_code=1)
    reported = {one["range"]["start"]["line"] + 1: one["message"] for one in problems}
    lines = enumerate(TYPED.read_text(encoding="utf-8").splitlines(), 1)
    marked = {number: line.strip() for number, line in lines if "# type: ignore[" in line}
    assert len(marked) >= 25
    assert {number: text for number, text in reported.items() if number not in marked} == {}
    assert {number: line for number, line in marked.items() if number not in reported} == {}
