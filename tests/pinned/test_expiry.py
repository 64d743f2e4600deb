"""Code for the late imports of an older process names the version that deletes it."""

import re

import otp
from tests.pinned.late_imports import RELEASES_SPARED
from tests.support.earlier import ROOT

DUE = re.compile(r"[Dd]elete in 0\.(\d+)\.0")
SHIM = re.compile(
    r"(?:process|program)(?: that)? (?:of|loaded) 0\.(\d+)\.0.*(?:late|on disk|lacks|former name)"
)
"""How a comment says that some code is for a process of that version."""
LINES_APART_MAX = 6


def sources():
    files = [
        *ROOT.glob("otp/**/*.py"),
        *ROOT.glob("ballot/**/*.py"),
        *ROOT.glob("tests/pinned/*.*"),
    ]
    return {
        str(file.relative_to(ROOT)): file.read_text(encoding="utf-8")
        for file in files
        if file.name != "test_expiry.py"
    }


def overdue(texts, version):
    minor = int(version.split(".")[1]) if version.startswith("0.") else float("inf")
    return sorted(
        name for name, text in texts.items() if any(int(due) <= minor for due in DUE.findall(text))
    )


def undated(texts):
    found = []
    for name, text in texts.items():
        lines = text.splitlines()
        for number, line in enumerate(lines):
            if shim := SHIM.search(line):
                nearby = "\n".join(lines[number : number + LINES_APART_MAX + 1])
                if str(int(shim[1]) + RELEASES_SPARED + 1) not in DUE.findall(nearby):
                    found.append(f"{name}:{number + 1}")
        if "sys.modules[__name__] =" in text and not DUE.search(text):
            found.append(name)
    return found


def test_nothing_is_overdue():
    assert overdue(sources(), otp.__version__) == [], "delete what these files say"


def test_each_shim_and_forwarding_file_names_its_end():
    assert undated(sources()) == [], "see 'Move or rename code' in docs/changing-code.md"


def test_a_shim_is_overdue_from_the_first_commit_of_its_version():
    texts = {"shim.py": "# Delete in 0.11.0."}

    assert overdue(texts, "0.10.0") == []
    assert overdue(texts, "0.11.0.dev0") == overdue(texts, "1.0.0") == ["shim.py"]


def test_a_missing_or_wrong_version_is_found():
    shim = "# A process that loaded 0.7.0 before an upgrade on disk lacks this."
    texts = {
        "right.py": f"{shim}\n# Delete in 0.11.0.",
        "wrong.py": f"{shim} Delete in 0.12.0.",
        "missing.py": shim,
        "forwards.py": "sys.modules[__name__] = new",
    }

    assert undated(texts) == ["wrong.py:1", "missing.py:1", "forwards.py"]
