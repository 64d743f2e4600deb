"""Each thing that an import can leave open is unsafe to share, meant to be shared, or neither."""

from __future__ import annotations

import json
import subprocess
import sys

import pytest

from tests.otp.programs import SECONDS_MAX

UNSAFE = [
    "x = open('text')",
    "x = open('text', 'a+')",
    "x = open('/dev/urandom', 'rb')",
    "x = socket.create_connection(server.getsockname())",
    "x = multiprocessing.connection.Client(server.getsockname())",
    "x = socket.socket()",
    "x = select.epoll()",
    "x = subprocess.Popen(['true'], stdout=subprocess.PIPE); x.wait()",
    "x = sqlite3.connect('db'); x.executescript('create table t(a)')",
    "x = sqlite3.connect('db'); x.executescript('pragma mmap_size=99999; select * from t')",
    "x = lmdb.open('store')",
]
HARMLESS = [
    "x = open('log', 'w')",
    "x = open('/dev/urandom', 'rb', buffering=0)",
    "x = [open('text')]; x.append(x); del x",
    "x = open('text'); y = mmap.mmap(x.fileno(), 0, prot=mmap.PROT_READ)",
    "x = socket.socket(type=socket.SOCK_DGRAM)",
    "x = os.pipe(), socket.socketpair(), os.dup(1), os.open('.', os.O_RDONLY)",
]
INTENDED = [
    "x = socket.create_server(('127.0.0.1', 0))",
    "x = socket.socket(type=socket.SOCK_DGRAM); x.bind(('127.0.0.1', 0))",
    "x = mmap.mmap(-1, 8)",
    "x = forks.Lock()",
    "x = forks.RawValue('i')",
    "x = forks.Pipe()",
    "x = forks.Queue()",
    "x = open('lock', 'w'); fcntl.flock(x, fcntl.LOCK_SH)",
]
PROGRAM = """
import fcntl, json, lmdb, mmap, multiprocessing.connection, os, select, socket, sqlite3
import subprocess, sys
from otp.zygote.descriptors import Baseline
os.chdir(sys.argv[1])
forks = multiprocessing.get_context("fork")
server = socket.create_server(("127.0.0.1", 0))
for code in sys.argv[2:]:
    if os.fork() == 0:
        baseline = Baseline()
        exec(code)
        print(json.dumps([code, *map(bool, baseline.left_open()[:2])]), flush=True)
        os._exit(0)
    os.wait()
"""


@pytest.mark.long
def test_each_kind_is_recognised(tmp_path):
    (tmp_path / "text").write_text("some words")
    expected = [[code, True, False] for code in UNSAFE]
    expected += [[code, False, False] for code in HARMLESS]
    expected += [[f"{code}; y = open('log', 'w')", False, True] for code in INTENDED]
    expected += [[f"{code}; y = open('text')", True, True] for code in INTENDED]
    command = [sys.executable, "-c", PROGRAM, str(tmp_path), *(row[0] for row in expected)]
    lines = subprocess.check_output(command, timeout=SECONDS_MAX).splitlines()
    assert [json.loads(line) for line in lines] == expected
