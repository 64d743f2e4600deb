"""Runs the quick tests of the last release on today's code. Arguments go to pytest.

The tests, docs and examples are those of the release. They get an environment of their own, since
in ours, the processes that they start would import today's `tests`.
"""

import json
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from tests.compat.releases import releases
from tests.previous import may_fail, moved
from tests.support.earlier import ROOT, has_commit

PACKAGES = ("otp", "ballot")
STAND_INS = (
    "tests/otp/updates/simulated_node.py",
    "tests/conformance/real.py",
    "tests/conformance/watched.py",
)
"""They build a node from its private parts, so today's versions are used. Otherwise each change of
those parts would excuse all tests that run on them."""
INSTALLER = ("Makefile", "pyproject.toml", "requirements.lock")


def prepare(commit: str, folder: Path) -> None:
    """Checks out the release, and installs the code of the working tree in place of its own."""
    subprocess.run(["git", "clone", "-q", "--shared", "--no-checkout", ROOT, folder], check=True)
    subprocess.run(["git", "checkout", "-q", "--detach", commit], cwd=folder, check=True)
    for name in ("tests", "docs", "benchmarks"):
        moved.rewrite_folder(folder / name, moved.entries())

    for name in PACKAGES:
        shutil.rmtree(folder / name)
        shutil.copytree(ROOT / name, folder / name, ignore=shutil.ignore_patterns("__pycache__"))
    for name in ("supervisors.yaml", *STAND_INS, *INSTALLER):
        shutil.copy(ROOT / name, folder / name)

    subprocess.run(["make", "-s", ".venv", f"PYTHON={sys.executable}"], cwd=folder, check=True)
    subprocess.run(["git", "checkout", "-q", "--", *INSTALLER], cwd=folder, check=True)


def failures(python: Path, folder: Path, arguments: list[str]) -> list[str]:
    """Runs pytest, and returns what has failed or could not be collected."""
    command = [python, "-m", "pytest", "-m", "not long", "--continue-on-collection-errors"]
    environ = os.environ | {"PATH": f"{python.parent}:{os.environ['PATH']}"}
    environ.pop("PYTHONPATH", None)
    # Stopping at a failure that is allowed would hide all later ones.
    command += [*arguments, "--maxfail=0"]
    code = subprocess.run(command, cwd=folder, env=environ, check=False).returncode
    if code == pytest.ExitCode.OK:
        return []
    record = folder / ".pytest_cache/v/cache/lastfailed"
    if code != pytest.ExitCode.TESTS_FAILED or not record.exists():
        raise SystemExit(f"pytest did not run to its end (exit code {code}); see its error above")
    return sorted(json.loads(record.read_text()))


def failures_apart(
    python: Path, folder: Path, arguments: list[str], allowed: list[str]
) -> list[str]:
    """Runs the tests that may fail last, since what they leave behind can fail any other."""
    tests = [entry for entry in allowed if "::" in entry]
    failed = failures(python, folder, [*arguments, *(f"--deselect={test}" for test in tests)])
    if tests:
        # Like `--deselect`, `-k` also matches the tests whose names only begin like these.
        names = " or ".join(test.rpartition("::")[2].partition("[")[0] for test in tests)
        files = sorted({test.partition("::")[0] for test in tests})
        failed += failures(python, folder, [*files, "-k", names])
    return sorted({*failed})


def judge(failed: list[str], allowed: list[str]) -> int:
    """Prints the verdict, and returns the exit code."""
    for entry in allowed:
        if not any(may_fail.covers(entry, test) for test in failed):
            print(f"listed, but did not fail: {entry}")
    broken = [test for test in failed if not any(may_fail.covers(one, test) for one in allowed)]
    for test in broken:
        print(f"BROKEN {test}")
    name = may_fail.LIST.relative_to(ROOT)
    print(f"{len(failed) - len(broken)} failures are allowed by {name}, and {len(broken)} are not.")
    if broken:
        print("Mend the code. List a test only if no working program could notice the change.")
    return 1 if broken else 0


def main() -> int:
    commit = releases()[-1]
    allowed = may_fail.entries()
    if not has_commit(commit):
        raise SystemExit(
            f"the last release, {commit}, is not in the git history of this folder: "
            "use a full clone, or run `git fetch --unshallow`"
        )
    print(f"The quick tests of {commit}, on today's code", flush=True)
    with tempfile.TemporaryDirectory(prefix="previous") as parent:
        os.chmod(parent, 0o755)  # some tests run workers as another user
        folder = Path(parent, "release")
        prepare(commit, folder)
        failed = failures_apart(folder / ".venv/bin/python", folder, sys.argv[1:], allowed)
        return judge(failed, allowed)


if __name__ == "__main__":
    sys.exit(main())
