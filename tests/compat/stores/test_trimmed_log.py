"""Version 0.7.0 continues a log that today's code has trimmed, also in the middle of a sweep."""

import os
import subprocess
import sys
from contextlib import closing

from otp.copies.store import Store
from otp.durable.folder import log_key
from otp.durable.state.table import EARLY_SWEEP_BYTES
from tests.compat.sandbox import sandbox
from tests.support.earlier import ROOT, code_of

VERSION_0_7_0 = "3b931fd4"
ENTRIES = 100
COUNTERS = f"""
import otp
from otp.durable.state import table

table.EARLY_ENTRIES_MIN = {ENTRIES}

class Counter(otp.Durable):
    count: int = 0
    note: str = ""

    def add(self) -> int:
        self.count += 1
        self.note = "x" * 1000
        return self.count
"""
PROGRAM = """
import os, sys
import otp
from counters import Counter

assert otp.__file__.startswith(os.environ["PYTHONPATH"])
child = otp.ChildSpec("counters", Counter, durable={"dir": "data", "shards": 1})
with otp.start(otp.Supervisor("app", children=[child])) as node:
    for n in range(*map(int, sys.argv[1:])):
        assert node.ref(Counter, "counters", key=f"k{n % 80}", timeout=60).add() == n // 80 + 1
"""


def test_0_7_0_continues_a_trimmed_log():
    with sandbox() as folder:
        earlier = code_of(VERSION_0_7_0, folder)
        (folder / "main.py").write_text(PROGRAM)
        (folder / "counters.py").write_text(COUNTERS)

        def count(code, start, stop):
            command = [sys.executable, "main.py", str(start), str(stop)]
            env = {**os.environ, "PYTHONPATH": str(code)}
            subprocess.run(command, cwd=folder, env=env, check=True, timeout=120)

        changes = 2 * ENTRIES + 12  # a sweep takes about 9
        count(ROOT, 0, changes)
        (file,) = folder.glob("data/*/data.mdb")
        with closing(Store(file.parent, key=log_key(0, 1))) as store:
            assert store.state().first.position == ENTRIES
            last = store.read(store.state().last.position)
            assert len(last.events) > EARLY_SWEEP_BYTES, "the second sweep is under way"
        count(earlier, changes, changes + 80)
        count(ROOT, changes + 80, changes + 160)
