"""A running program of the last release goes on when today's code is installed over it.

It then imports new files, which meet the old versions of the modules that it has loaded.
A first pool that forks, and `status`, need a restart: see the upgrade steps.
"""

import os
import shutil
import subprocess
import sys

import pytest

from tests.compat.releases import releases
from tests.compat.sandbox import sandbox
from tests.support.earlier import ROOT, code_of

PROGRAM = """\
import os, otp

class Clerk(otp.Actor):
    def run(self, function):
        return function()

def square(n):
    return n * n

if __name__ == "__main__":
    {before}
    os.rename("site/otp", "replaced")
    os.rename("today", "site/otp")
    print({after})
"""
NODE = "node = otp.start(otp.Supervisor('shop', [otp.ChildSpec('clerk', Clerk)]))"
EXECUTOR = "otp.ProcessPoolExecutor"
CASES = {
    "executor after a bare import": ("pass", f"{EXECUTOR}(1).submit(square, 2).result()"),
    "node after a bare import": (
        "pass",
        f"(node := {NODE[7:]}).ref(Clerk, 'clerk').run(lambda: 4)",
    ),
    "executor": (EXECUTOR, f"sum({EXECUTOR}(1).map(square, [0, 2], chunksize=2))"),
    "pool beside a node": (NODE, "otp.ProcessPool(1, fork=False).apply(square, [2])"),
    "call": (NODE, "node.ref(Clerk, 'clerk').run(lambda: 4)"),
}


@pytest.mark.parametrize("case", CASES)
def test_a_first_use_after_the_installation(case):
    before, after = CASES[case]
    with sandbox() as folder:
        shutil.copytree(code_of(releases()[-1], folder) / "otp", folder / "site/otp")
        shutil.copytree(ROOT / "otp", folder / "today")
        (folder / "app").mkdir()
        (folder / "app/program.py").write_text(PROGRAM.format(before=before, after=after))

        done = subprocess.run(
            [sys.executable, "app/program.py"],
            cwd=folder,
            env=os.environ | {"PYTHONPATH": str(folder / "site")},
            capture_output=True,
            text=True,
            timeout=120,
            check=False,
        )

    assert (done.returncode, done.stdout) == (0, "4\n"), done.stderr
