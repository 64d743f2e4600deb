"""The advice in the table of "Coming from multiprocessing". `test_docs.py` runs its queue."""

import pytest

from tests.docs.pages import TEXTS, run

pytestmark = pytest.mark.long

IMPORTS = """
import os, signal, threading, otp
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from otp.testing import eventually
"""


def quoted(code):
    assert f"`{code}`" in TEXTS["docs/otp/other-tools.md"]
    return code


def printed(script, folder):
    return run(["-c", IMPORTS + script], folder).split()


def test_a_function_runs_once_as_a_task_or_a_transient_child(tmp_path):
    child = quoted('ChildSpec("f", f, restart="transient")')
    script = f"""
def f():
    os.write(1, b"ran ")

with otp.start(otp.Supervisor("root", [otp.{child}, otp.task_supervisor("tasks")])) as node:
    eventually(lambda: node.which_children()[0].pid is None)
    {quoted("node.start_task(f)")}.result()
"""
    assert printed(script, tmp_path) == ["ran", "ran"]


def test_the_workers_of_a_pool_may_retire_often(tmp_path):
    script = f"""
with otp.ProcessPool(1, fork=True, {quoted("maxtasksperchild")}=1) as pool:
    print(len(set(pool.{quoted("starmap")}(os.getpid, [()] * 30, 1))))
    print(*pool.{quoted("imap_unordered")}(abs, [-1]))
"""
    assert printed(script, tmp_path) == ["30", "1"]


def test_a_handler_of_sigterm_lets_a_job_finish(tmp_path):
    script = f"""
def consume():
    stop = threading.Event()
    {quoted("signal.signal(signal.SIGTERM, lambda *_: stop.set())")}
    Path("began").touch()
    while not stop.is_set():
        os.sched_yield()
    print("finished")

with otp.start(otp.Supervisor("root", [otp.ChildSpec("consumer", consume, shutdown=30)])):
    eventually(Path("began").exists)
"""
    assert printed(script, tmp_path) == ["finished"]


def test_a_thread_pool_overlaps_calls_to_actors(tmp_path):
    script = f"""
class Counter(otp.Actor):
    def add(self, n):
        Path(f"{{os.getpid()}}.began").touch()
        eventually(lambda: len([*Path().glob("*.began")]) == 2)
        return n

tree = otp.Supervisor("root", [otp.ChildSpec(name, Counter) for name in "ab"])
with otp.start(tree) as node, ThreadPoolExecutor(2) as threads:
    actors = [node.ref(Counter, name, timeout=60) for name in "ab"]
    for future in {quoted("[threads.submit(a.add, 1) for a in actors]")}:
        print(future.result())
"""
    assert printed(script, tmp_path) == ["1", "1"]
