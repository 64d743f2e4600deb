"""A worker's own code may call `gevent.monkey.patch_all()`, as most gevent apps do on import."""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
import textwrap
from importlib.util import find_spec

import pytest

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(not find_spec("gevent"), reason="needs gevent: run `make test-libraries`"),
]

SECONDS_MAX = 90
HANG_SECONDS = 8
"""A worker's first call imports gevent, which takes seconds on a busy machine."""
PATCH = "from gevent import monkey\nmonkey.patch_all({})\n"
APP = """
import logging, os, ssl, time
import gevent, otp

def is_patched():
    return monkey.is_module_patched("socket")
def square(number):
    logging.getLogger("app").warning("square of %d", number)
    return gevent.spawn(pow, number, 2).get()
def count(limit):
    for number in range(limit):
        gevent.sleep(0)
        yield bytes(number * 500_000)
def hang():
    gevent.sleep(600)
def outcome(function, argument):
    try:
        return function(argument)
    except RuntimeError:
        return "refused"
def prepare():
    assert is_patched()

class Green(otp.Actor):
    def is_patched(self):
        return is_patched()
    def echo(self, value):
        return value
    def count(self, limit):
        yield from count(limit)
    def has_shared_library(self):
        import tls_library
        return tls_library.SSLContext is ssl.SSLContext

class Async(otp.Actor):
    async def is_patched(self):
        import asyncio
        await asyncio.sleep(0.001)
        return is_patched()

class Later(otp.GenServer):
    def handle_call(self, request: int, sender):
        green = self.ref(Green, "green")
        reply = [green.echo(request), gevent.spawn(outcome, green.echo, request).get()]
        if request == 0:
            return reply
        gevent.spawn_later(0.01, sender.reply, reply)  # runs while the server waits
        return otp.NoReply
"""
PLAIN = """
import select, otp, tls_library
class Plain(otp.Actor):
    def has_epoll(self):
        return hasattr(select, "epoll")
"""
TREE = """
id: root
node: {run_dir: run}
children:
  - {id: green, start: "app:Green"}
  - {id: async, start: "app:Async"}
  - {id: later, start: "app:Later"}
  - {id: plain, start: "plain:Plain"}
"""
CALLS = """
from app import Async, Green
from plain import Plain
for direct in (False, True):
    green = node.ref(Green, "green", timeout=20, direct=direct)
    assert green.is_patched()
    assert green.echo(bytes(5_000_000)) == bytes(5_000_000)
    assert list(map(len, green.count(3))) == [0, 500_000, 1_000_000]
assert node.call("later", 4) == [4, "refused" if app.monkey.is_module_patched("threading") else 4]
assert node.ref(Async, "async").is_patched()
assert green.has_shared_library()
assert node.ref(Plain, "plain").has_epoll()
with node.expect(otp.ChildStarted, "root/green"):
    node.kill("green")
assert node.ref(Green, "green").is_patched()
"""
WORK = """
assert executor.submit(is_patched).result()
assert list(executor.map(square, range(9), chunksize=4)) == [n * n for n in range(9)]
assert list(map(len, executor.generate(count, 3))) == [0, 500_000, 1_000_000]
assert type(executor.submit(hang).exception()).__name__ == "TaskFailed"
assert executor.submit(square, 9).result() == 81
"""


PROBE = """
import os, gevent, otp
from gevent import monkey
from echo import Echo
IMPORTED_BY = os.getpid()
{at_import}

class Probe(otp.GenServer):
    def __init__(self):
        {in_init}
        self.left_behind = gevent.spawn(int)
    def call_echo(self):
        try:
            return self.ref(Echo, "echo").is_patched()
        except RuntimeError:
            return "refused"
    def handle_call(self, request: str, sender):
        others = self.call_echo()
        has_run = self.left_behind.dead
        return dict(
            is_shared=IMPORTED_BY != os.getpid(),
            patches_others=others,
            runs_in_waits=has_run,
            greenlet_calls=gevent.spawn(self.call_echo).get() != "refused",
        )
"""
ECHO = """
import sys, otp
class Echo(otp.Actor):
    def is_patched(self):
        return bool(getattr(sys.modules.get("gevent.monkey"), "saved", ()))
"""
ASK_PROBE = """
import otp
children = [otp.ChildSpec("echo", "echo:Echo"), otp.ChildSpec("probe", "probe:Probe")]
with otp.start(otp.Supervisor("root", children)) as node:
    facts = node.call("probe", "")
    assert {{name for name in facts if facts[name]}} == set({expected!r}.split()), facts
    with node.expect(otp.ChildStarted, "root/probe"):
        node.kill("probe")
    assert node.call("probe", "") == facts
"""


def run(folder, program, options=""):
    """Runs a script beside the module `app`, which patches. Returns its stderr."""
    (folder / "app.py").write_text(PATCH.format(options) + APP)
    (folder / "plain.py").write_text(PLAIN)
    (folder / "tls_library.py").write_text("from ssl import SSLContext\n")
    (folder / "tree.yaml").write_text(TREE)
    (folder / "main.py").write_text(program)
    with tempfile.TemporaryDirectory() as runs:  # short enough for the path of a socket
        done = subprocess.run(
            [sys.executable, "main.py"],
            cwd=folder,
            env=os.environ | {"OTP_RUNS_DIR": runs},
            capture_output=True,
            text=True,
            timeout=SECONDS_MAX,
            check=False,
        )
    assert done.returncode == 0, done.stderr
    assert "Traceback" not in done.stderr
    return done.stderr


def block(head, body):
    return head + "\n" + textwrap.indent(body, "    ")


@pytest.mark.parametrize("options", ["", "thread=False"])
@pytest.mark.sampled(2)
def test_servers_under_otp_start(tmp_path, options):
    head = "import app, otp\nwith otp.start(otp.load('tree.yaml')) as node:"
    assert "MonkeyPatchWarning" not in run(tmp_path, block(head, CALLS), options)


def test_a_server_that_is_added_later_patches_in_a_fork(tmp_path):
    head = "import otp\nwith otp.start(otp.Supervisor('root', [])) as node:"
    body = """
node.start_child("/", otp.ChildSpec("green", "app:Green"))
node.start_child("/", otp.ChildSpec("later", "app:Later"))
assert node.call("later", 0) == [0, "refused"]
"""
    run(tmp_path, block(head, body))


def test_servers_under_otp_run(tmp_path):
    head = """
import app, otp, subprocess, sys
from otp.testing import eventually
command = subprocess.Popen([sys.executable, "-m", "otp", "run", "tree.yaml"])
try:
    node = eventually(lambda: otp.connect(run_dir="run"), ignoring=otp.OtpError, within=30)
    eventually(lambda: node.call("later", 1), ignoring=otp.OtpError)"""
    end = "finally:\n    command.terminate()\nassert command.wait() == 0\n"
    run(tmp_path, block(head, CALLS) + end)


@pytest.mark.parametrize("option", ["", "initializer=prepare", "preload=['app']"])
@pytest.mark.sampled(3)
def test_an_executor_with_functions_of_a_patching_module(tmp_path, option):
    executor = f"otp.Executor(1, call_timeout={HANG_SECONDS}, {option})"
    head = f"from app import *\nwith {executor} as executor:"
    assert run(tmp_path, block(head, WORK)).count("square of") == 10


def test_a_preload_patches_only_the_workers(tmp_path):
    head = "import otp, select\nwith otp.Executor(1, preload=['app']) as executor:"
    body = """
question = "hasattr(__import__('select'), 'epoll')"
assert not executor.submit(eval, question).result()
assert eval(question)
"""
    run(tmp_path, block(head, body))


def test_an_executor_runs_a_script_that_patches(tmp_path):
    head = f"with otp.Executor(1, call_timeout={HANG_SECONDS}, run_script=True) as executor:"
    main = block("if __name__ == '__main__':", block(head, WORK))
    assert run(tmp_path, PATCH.format("") + APP + main).count("square of") == 10


def check_probe(folder, expected, at_import="", in_init=""):
    """Checks which facts are true of a server, before and after a restart."""
    (folder / "probe.py").write_text(PROBE.format(at_import=at_import, in_init=in_init))
    (folder / "echo.py").write_text(ECHO)
    run(folder, ASK_PROBE.format(expected=expected))


@pytest.mark.parametrize(
    ("patch", "expected"),
    [
        ("patch_socket()", "greenlet_calls"),
        ("patch_time()", "greenlet_calls"),
        ("patch_all(select=False)", ""),
        ("patch_all(thread=False, select=False)", "greenlet_calls"),
        ("patch_all(aggressive=False)", "runs_in_waits"),
    ],
)
@pytest.mark.sampled(2)
def test_a_patch_that_keeps_epoll_is_shared(tmp_path, patch, expected):
    check_probe(tmp_path, f"is_shared patches_others {expected}", at_import=f"monkey.{patch}")


@pytest.mark.parametrize(
    ("patch", "expected"),
    [
        ("patch_socket()", "greenlet_calls"),
        ("patch_all(thread=False)", "greenlet_calls"),
        ("patch_all()", ""),
    ],
)
def test_greenlets_pause_in_the_waits_of_a_worker_that_patches_late(tmp_path, patch, expected):
    check_probe(tmp_path, f"is_shared {expected}", in_init=f"monkey.{patch}")


def test_a_module_that_is_unshared_for_another_reason_patches_late(tmp_path):
    at_import = "monkey.patch_all(thread=False)\nimport socket\nPAIR = socket.socketpair()"
    check_probe(tmp_path, "greenlet_calls", at_import=at_import)


def test_a_deploy_of_a_module_that_patches(tmp_path):
    for release in ("1", "2"):
        (tmp_path / release).mkdir()
        method = f"    def release(self):\n        return {release}, is_patched()\n"
        source = PATCH.format("") + APP + "class Released(otp.Actor):\n" + method
        (tmp_path / release / "released.py").write_text(source)
    (tmp_path / "current").symlink_to("1")
    program = """
import os, sys, otp
sys.path.insert(0, os.path.abspath("current"))
tree = otp.Supervisor("root", [otp.ChildSpec("a", "released:Released")])
class Released(otp.Actor):
    def release(self): ...
with otp.start(tree, release="current") as node:
    assert list(node.ref(Released, "a").release()) == [1, True]
    node.deploy("2")
    assert list(node.ref(Released, "a").release()) == [2, True]
"""
    run(tmp_path, program)
