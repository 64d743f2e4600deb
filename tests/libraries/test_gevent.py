"""A program works the same after `gevent.monkey.patch_all()`."""

from __future__ import annotations

import json
import subprocess
import sys
import textwrap
from importlib.util import find_spec

import pytest

from tests.system.help import assert_gone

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
    def count(self, limit):
        yield from range(limit)
children = [otp.ChildSpec("notes", Notes), otp.task_supervisor("tasks")]
tree = otp.Supervisor("root", children)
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


def run_patched(folder, program, options=""):
    """Runs a program after gevent's patches. Returns the last line of its output."""
    (folder / "notes.py").write_text(ACTOR)
    patch = f"from gevent import monkey\nmonkey.patch_all({options})\nimport gevent, otp\n"
    command = [sys.executable, "-c", patch + textwrap.dedent(program)]
    return subprocess.check_output(command, cwd=folder, timeout=60, text=True).splitlines()[-1]


@pytest.mark.parametrize(
    "call",
    [
        "otp.Client('full').call('a', 1, timeout=0.1)",
        "asyncio.run(otp.AsyncClient('full').call('a', 1, timeout=0.1))",
    ],
    ids=["blocking", "asyncio"],
)
def test_a_call_times_out_if_the_mailroom_accepts_no_connection(tmp_path, call):
    program = f"""
        import asyncio, socket
        listener = socket.socket(socket.AF_UNIX)
        listener.bind("full")
        listener.listen(0)
        first = socket.socket(socket.AF_UNIX)
        first.connect("full")
        try:
            {call}
        except otp.OtpError as error:
            print(type(error).__name__)
    """
    assert run_patched(tmp_path, program) == "CallTimeout"


@pytest.mark.parametrize("options", ["", "thread=False", "thread=False, select=False"])
def test_calls_streams_tasks_and_reports(tmp_path, options):
    program = """
        import logging, os, queue
        from logging.handlers import QueueHandler
        from notes import Notes, tree
        records = queue.Queue()
        logging.getLogger("otp").addHandler(QueueHandler(records))
        with otp.start(tree, log="logging") as node:
            notes = node.ref(Notes, "notes", timeout=30, direct=True)
            notes.add("large", bytes(5_000_000))
            assert notes.read("large") == [bytes(5_000_000)]
            assert list(notes.count(3)) == [0, 1, 2]
            assert node.start_task(pow, 2, 3).result(30) == 8
            assert list(node.async_stream(abs, [-1, -2], timeout=30)) == [1, 2]
            with node.expect(otp.ChildStarted, "root/notes"):
                node.kill("notes")
            task = node.start_task(os.system, "sleep 60")
            os.kill(node.pid, 9)
            node.wait()
            errors = []
            for action in (lambda: task.result(30), lambda: node.expect(otp.ChildStarted)):
                try:
                    action()
                except otp.OtpError as error:  # for the first, the order of the exits decides which
                    errors.append(error)
            _, later = errors
            assert later.ended == "killed by signal 9"
        print(type(records.get_nowait().otp_report).__name__)
    """
    assert run_patched(tmp_path, program, options) == "ChildExited"


def test_no_real_thread_is_left_to_end_while_python_exits(tmp_path):
    """Such a thread can abort the program. Here it is slow to end, as on a busy machine."""
    program = """
        import os, threading, time
        from notes import tree
        from otp.client.tasks import CallThread
        CallThread.ended = lambda _: time.sleep(0.5)
        with otp.start(tree) as node:
            node.start_task(abs, -1).result(30)
            os.kill(node.pid, 9)
            node.wait()
        print(*(thread.name for thread in threading.enumerate()))
    """
    assert run_patched(tmp_path, program, "thread=False") == "MainThread"


def test_a_node_that_was_not_closed_prints_no_error_at_the_exit(tmp_path, capfd):
    program = """
        node = otp.start(otp.Supervisor("root"))
        print(node.pid)
    """
    assert_gone([int(run_patched(tmp_path, program, "thread=False"))])
    assert "Traceback" not in capfd.readouterr().err


def test_a_connection_follows_a_restart_of_the_node(tmp_path):
    program = """
        from notes import tree
        with otp.start(tree, run_dir="run"):
            node = otp.connect(run_dir="run")
            node.which_children()
            node.start_task(abs, -1).result(30)
        with otp.start(tree, run_dir="run"), node:
            print(len(node.which_children()), node.start_task(abs, -3).result(30))
    """
    assert run_patched(tmp_path, program) == "2 3"


def test_events_come_in_the_order_of_registration(tmp_path):
    """An executor relies on it, to read log records before the result that follows them."""
    program = """
        import os, select
        from otp.worker.patches import new_poll
        poll = new_poll()
        fds = [os.eventfd(1) for _ in range(20)]
        for fd in fds:
            poll.register(fd, select.POLLIN)
        print([fd for fd, _ in poll.poll()] == fds)
    """
    assert run_patched(tmp_path, program) == "True"


def test_background_threads_do_nothing_in_a_forked_child(tmp_path):
    """gevent's threads are greenlets, which a child inherits."""
    program = """
        import os
        from notes import tree
        with otp.start(tree, log="logging") as node:
            node.start_task(abs, -1).result(30)
            if os.fork() == 0:
                os.dup2(os.open("child.err", os.O_WRONLY | os.O_CREAT), 2)
                for _ in range(20):
                    os.eventfd(1)  # takes the number of a closed descriptor, and is readable
                result = node.start_task(abs, -2).result(30)
                os._exit(result)
            print(os.waitstatus_to_exitcode(os.wait()[1]))
    """
    assert run_patched(tmp_path, program) == "2"
    assert (tmp_path / "child.err").read_text() == ""
