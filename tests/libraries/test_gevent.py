"""Under gevent, finished greenlets leave no connections behind, and messages keep their order."""

from __future__ import annotations

import json
import subprocess
import sys
from importlib.util import find_spec

import pytest

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(not find_spec("gevent"), reason="needs gevent: run `make test-libraries`"),
]

GREENLETS = 200
ACTOR = """
import otp
class Notes(otp.Actor):
    def __init__(self):
        self.notes = {}
    def add(self, topic, number):
        self.notes.setdefault(topic, []).append(number)
    def read(self, topic):
        return self.notes[topic]
"""
CALLER = f"""
from gevent import monkey
monkey.patch_all()
import gevent, json, os, otp
from notes import Notes
with otp.start(otp.Supervisor("root", [otp.ChildSpec("notes", Notes)])) as node:
    notes = node.ref(Notes, "notes", timeout=60)
    before = len(os.listdir("/proc/self/fd"))
    finished = []  # keeps them from being collected
    for number in range({GREENLETS}):
        finished.append(gevent.spawn(notes.add.cast, "in turn", number))
        finished[-1].get()
    in_turn = gevent.spawn(notes.read, "in turn").get()
    opened = len(os.listdir("/proc/self/fd")) - before
    def count(topic):
        for number in range(20):
            notes.add.cast(topic, number)
            gevent.sleep(0)
        return notes.read(topic)
    running = [gevent.spawn(count, topic) for topic in range(10)]
    at_once = [greenlet.get() for greenlet in running]
print(json.dumps([opened, in_turn, at_once]))
"""


def test_greenlets_leak_no_connections_and_keep_their_order(tmp_path):
    (tmp_path / "notes.py").write_text(ACTOR)
    output = subprocess.check_output([sys.executable, "-c", CALLER], cwd=tmp_path, timeout=120)
    opened, in_turn, at_once = json.loads(output.splitlines()[-1])
    assert opened < GREENLETS / 10
    assert in_turn == list(range(GREENLETS))
    assert at_once == [list(range(20))] * 10
