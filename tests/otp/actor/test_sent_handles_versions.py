"""Handles travel between today's version and 0.7.0, the first that could send them."""

import os
import shutil
import subprocess
import sys
import tempfile

import pytest

from otp.client.run_dir import RUNS_DIR
from tests.support.earlier import ROOT, code_of

FIRST_WITH_HANDLES = "3b931fd4"
RUN_SECONDS_MAX = 120

ACTOR = """
import otp

class Clerk(otp.Actor):
    def version(self):
        return otp.__version__

    def use(self, handle):
        return handle.version(), self.otp.ref(Clerk, "other", timeout=60)

    async def use_awaited(self, handle):
        return await handle.version(), self.otp.aio_ref(Clerk, "other", timeout=60)
"""
TREE = """
id: shop
node: {name: shop}
children:
  - {id: clerk, start: "clerk:Clerk"}
  - {id: other, start: "clerk:Clerk"}
"""
PROGRAM = """
import asyncio, os, otp
from clerk import Clerk

async def main(node):
    async with otp.AsyncClient(node.client.locate()) as client:
        clerk, other = (node.ref(Clerk, to, timeout=60) for to in ("clerk", "other"))
        if os.path.exists("upgrade"):
            os.rename(otp.__path__[0], "replaced")
            os.rename("upgrade", otp.__path__[0])
        version, returned = clerk.use(other)
        print(version, returned.version())

        clerk, other = (client.ref(Clerk, to, timeout=60) for to in ("clerk", "other"))
        version, returned = await clerk.use_awaited(other)
        print(version, await returned.version())

print(otp.__version__)
with otp.connect("shop") as node:
    asyncio.run(main(node))
"""


@pytest.fixture(scope="module")
def call_path():
    """A handle is no scalar, so it never takes the short path."""
    return "short"


@pytest.mark.long
@pytest.mark.parametrize("old", ["node", "program", "both, upgraded on disk"])
def test_handles_are_arguments_and_results_between_versions(old, tmp_path):
    earlier = code_of(FIRST_WITH_HANDLES, tmp_path)
    of_node = ROOT if old == "program" else earlier
    of_program = ROOT if old == "node" else earlier
    project = tmp_path / "shop"
    project.mkdir()
    (project / "clerk.py").write_text(ACTOR)
    (project / "tree.yaml").write_text(TREE)

    def python(code, *words):
        environ = os.environ | {"PYTHONPATH": str(code), RUNS_DIR: runs}
        return subprocess.check_output(
            [sys.executable, *words], cwd=project, env=environ, text=True, timeout=RUN_SECONDS_MAX
        )

    with tempfile.TemporaryDirectory() as runs:  # `tmp_path` is too long for a socket
        python(of_node, "-m", "otp", "run", "-d", "tree.yaml")
        try:
            if of_node == of_program:
                shutil.copytree(ROOT / "otp", project / "upgrade")
            own, *answers = python(of_program, "-c", PROGRAM).split()
        finally:
            python(ROOT, "-m", "otp", "stop")

    assert (own == "0.7.0") == (of_program == earlier)
    assert [version == "0.7.0" for version in answers] == [of_node == earlier] * 4
