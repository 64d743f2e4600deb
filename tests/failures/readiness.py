"""`python -m tests.failures.readiness`: children exit around the moment at which they get ready.

The cores are overloaded meanwhile, so that the logger, the zygote and the probes report late.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import otp
from otp.testing import eventually
from tests.support.mistakes import MistakesFile
from tests.support.orphans import mark_session
from tests.support.ports import free_ports
from tests.system.help import leaves_nothing, open_files

HEAL_SECONDS = 120.0
PROGRAM = """
import os, random, socket, sys, threading, time
how, port, seed = sys.argv[1:]
with open(how, "a") as starts:
    starts.write(".")
    luck = random.Random(f"{seed} {how} {starts.tell()}")
fate = 9999 if os.path.exists("calm") else luck.choice([0, 0, 0.001, 0.01, 0.05])
if fate < 1 and luck.random() < 0.2:
    os._exit(1)
if how == "log":
    print("up", flush=True)
elif how == "notify":
    address = os.environ["NOTIFY_SOCKET"].replace("@", "\\0")
    socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM).sendto(b"READY=1", address)
elif how == "tcp":
    server = socket.create_server(("127.0.0.1", int(port)), backlog=4096)
time.sleep(fate)
os._exit(1)
"""


def _tree(folder, seed):
    (port,) = free_ports(1)
    probes = {
        "log": otp.Ready(log="up"),
        "notify": otp.Ready(notify=True),
        "tcp": otp.Ready(tcp=f"127.0.0.1:{port}"),
        "exec": otp.Ready(exec=["true"]),
        "after": otp.Ready(after=0.03),
    }
    children = [otp.ChildSpec("bystander", command=["sleep", "infinity"])] + [
        otp.ChildSpec(
            how,
            command=[sys.executable, "-S", "-c", PROGRAM, how, str(port), str(seed)],
            cwd=folder,
            ready=ready,
            liveness=otp.Liveness(exec=["true"], interval=0.02, timeout=HEAL_SECONDS),
        )
        for how, ready in probes.items()
    ]
    return otp.Supervisor("root", children, max_restarts=1000, max_seconds=0.1, give_up="wait 1s")


@contextlib.contextmanager
def _overloaded(seconds):
    spin = f"import time\nend = time.monotonic() + {seconds}\nwhile time.monotonic() < end: pass"
    count = 2 * len(os.sched_getaffinity(0))
    with contextlib.ExitStack() as stack:
        for _ in range(count):
            stack.callback(stack.enter_context(subprocess.Popen([sys.executable, "-c", spin])).kill)
        yield


def _wait_until_all_run(node):
    eventually(lambda: all(row.state == "running" for row in node.processes()), within=HEAL_SECONDS)


def _identities(node):
    """The OS pid alone is not enough: ten minutes of this test can use up all 32,768 of them."""
    return {row.path: (row.pid, row.process) for row in node.processes()}


def _only_these_are_new(node, before, paths):
    after = _identities(node)
    assert [path for path in before if before[path] != after[path]] == paths, (before, after)
    return True


def run(seed, seconds):
    """Returns how many processes have started."""
    with tempfile.TemporaryDirectory() as folder, MistakesFile(), leaves_nothing():
        calm = Path(folder, "calm")
        calm.touch()
        with otp.start(_tree(folder, seed), logs=otp.LogOptions(output="none"), log="none") as node:
            _wait_until_all_run(node)
            before = _identities(node)
            descriptors = max(open_files(node.pid) for _ in range(100))
            programs = [path for path in before if path.startswith("root/")][1:]

            calm.unlink()
            with _overloaded(seconds):
                for path in programs:
                    with contextlib.suppress(otp.NoProcess):  # it was slow, and has missed the calm
                        node.kill(path.removeprefix("root/"))
                time.sleep(seconds)  # noqa: TID251 - the length of the fault
            calm.touch()

            _wait_until_all_run(node)
            eventually(
                lambda: _only_these_are_new(node, before, programs),
                within=HEAL_SECONDS,
                ignoring=(AssertionError,),
            )
            eventually(lambda: open_files(node.pid) <= descriptors, within=HEAL_SECONDS)
        return sum(file.stat().st_size for file in Path(folder).iterdir())


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tests.failures.readiness", description=__doc__)
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--minutes", type=float, default=10)
    options = parser.parse_args()
    mark_session()
    print(f"the node has survived {run(options.seed, 60 * options.minutes)} starts")


if __name__ == "__main__":
    main()
