"""A program of 0.7.0 and its workers load today's modules after an upgrade on disk.

Delete in 0.11.0.
"""

import json
import os
import shutil
import subprocess
import sys

import pytest

from tests.support.earlier import ROOT, code_of

RUN_SECONDS_MAX = 120

ACTOR = """
import os, otp

def descriptors():
    return set(os.listdir("/proc/self/fd"))

async def opened_by(handle):
    before = descriptors()
    await handle.echo(1)
    return len(descriptors() - before)

class Clerk(otp.Actor):
    def echo(self, value):
        return value

    async def use(self, handle):
        return await opened_by(handle)
"""
PROGRAM = """
import asyncio, json, os, otp
from clerk import Clerk, descriptors, opened_by

def attempt(action):
    try:
        return action()
    except Exception as error:
        return repr(error)

async def main(node):
    async with otp.AsyncClient(node.client.locate()) as client:
        blocking = node.ref(Clerk, "a", timeout=60)
        awaited = client.ref(Clerk, "a", timeout=60)
        os.rename(otp.__path__[0], "replaced")
        os.rename("upgrade", otp.__path__[0])

        returned = blocking.echo(blocking)
        before = descriptors()
        returned.echo(1)
        return {
            "opened by a thread": len(descriptors() - before),
            "opened by a loop": await opened_by(await awaited.echo(awaited)),
            "opened by an actor": await client.ref(Clerk, "b", timeout=60).use(awaited),
            "lambda": attempt(lambda: blocking.echo(lambda: 7)()),
            "aio": attempt(lambda: otp.aio.__name__),
        }

children = [otp.ChildSpec(id, Clerk) for id in "ab"]
with otp.start(otp.Supervisor("shop", children=children)) as node:
    print(json.dumps(asyncio.run(main(node))))
"""


@pytest.mark.long
def test_a_program_first_uses_handles_lambdas_and_aio_after_an_upgrade(tmp_path):
    installed = code_of("3b931fd4", tmp_path)
    (tmp_path / "clerk.py").write_text(ACTOR)
    shutil.copytree(ROOT / "otp", tmp_path / "upgrade")

    output = subprocess.check_output(
        [sys.executable, "-c", PROGRAM],
        cwd=tmp_path,
        env=os.environ | {"PYTHONPATH": str(installed)},
        timeout=RUN_SECONDS_MAX,
    )

    # On a second connection, the call of a received handle could overtake earlier casts.
    assert json.loads(output) == {
        "opened by a thread": 0,
        "opened by a loop": 0,
        "opened by an actor": 0,
        "lambda": 7,
        "aio": "otp.aio",
    }
