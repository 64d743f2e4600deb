"""A system call or a file of /proc is missing: the node does without, or names it in one line."""

import errno
import os
import platform
import subprocess
import sys

import pytest

import otp
from otp.core.system import linux

SECONDS_MAX = 60
MACHINES = ("x86_64", "aarch64")
NUMBERS = {
    "pidfd_open": (434, 434),
    "memfd_create": (319, 279),
    "epoll_create1": (291, 20),
    "prctl": (157, 167),
    "timer_create": (222, 107),
    "timer_settime": (223, 110),
    "eventfd2": (290, 19),
}
"""The number of each system call on each of MACHINES."""

REFUSE = """
import ctypes, os, sys

class Step(ctypes.Structure):
    _fields_ = [("code", ctypes.c_uint16), ("yes", ctypes.c_uint8), ("no", ctypes.c_uint8),
                ("value", ctypes.c_uint32)]

class Filter(ctypes.Structure):
    _fields_ = [("length", ctypes.c_uint16), ("steps", ctypes.POINTER(Step))]

LOAD_NUMBER, SKIP_IF_EQUAL, RETURN = 0x20, 0x15, 0x06
ALLOW, FAIL = 0x7FFF_0000, 0x0005_0000
NO_NEW_PRIVILEGES, SET_SECCOMP, WITH_FILTER = 38, 22, 2
steps = (Step * 4)(
    Step(LOAD_NUMBER),
    Step(SKIP_IF_EQUAL, yes=1, value=int(sys.argv[1])),
    Step(RETURN, value=ALLOW),
    Step(RETURN, value=FAIL | int(sys.argv[2])),
)
prctl = ctypes.CDLL(None).prctl
prctl(NO_NEW_PRIVILEGES, 1, 0, 0, 0)
if prctl(SET_SECCOMP, WITH_FILTER, ctypes.byref(Filter(len(steps), steps)), 0, 0):
    sys.exit("no seccomp")
os.execv(sys.executable, [sys.executable, *sys.argv[3:]])
"""
HIDE = """
import sys

def hide(event, arguments):
    path = str(arguments[0]) if event == "open" else ""
    if path.startswith("/proc/") and path.endswith({names!r}):
        raise FileNotFoundError(2, "No such file or directory", path)

sys.addaudithook(hide)
"""
TREE = """
id: root
node: {name: sandbox, run_dir: run}
children: [{id: job, command: [touch, done], essential: true, restart: never, oom_score: 500}]
"""
RUN = ("-m", "otp", "run", "tree.yaml")


@pytest.fixture
def folder(tmp_path_factory):
    """Its path is short enough for sockets."""
    folder = tmp_path_factory.mktemp("s")
    (folder / "tree.yaml").write_text(TREE)
    return folder


def python(folder, *words):
    return subprocess.run(
        [sys.executable, *words],
        cwd=folder,
        env={**os.environ, "PYTHONPATH": str(folder)},
        capture_output=True,
        text=True,
        timeout=SECONDS_MAX,
        check=False,
    )


def without(call, folder, *words, error=errno.ENOSYS):
    if platform.machine() not in MACHINES:
        pytest.skip("the numbers of this machine's system calls are unknown")
    number = NUMBERS[call][MACHINES.index(platform.machine())]
    done = python(folder, "-c", REFUSE, str(number), str(error), *words)
    if done.stderr == "no seccomp\n":
        pytest.skip("needs seccomp")
    return done


@pytest.mark.parametrize(
    ("call", "error"),
    [
        ("pidfd_open", errno.ENOSYS),
        pytest.param("pidfd_open", errno.EPERM, marks=pytest.mark.long),
        pytest.param("memfd_create", errno.ENOSYS, marks=pytest.mark.long),
        pytest.param("epoll_create1", errno.EPERM, marks=pytest.mark.long),
        pytest.param("prctl", errno.EINVAL, marks=pytest.mark.long),
    ],
)
def test_a_node_names_the_call_that_it_needs(folder, call, error):
    done = without(call, folder, *RUN, error=error)
    (line,) = done.stderr.splitlines()
    assert done.returncode == 1
    assert call in line
    assert f"Linux {linux.KERNEL_MIN}" in line
    assert not (folder / "run").exists()


FEATURES = {
    "eventfd2": "with otp.Executor(1) as pool: pool.submit(abs, 1).result()",
    "timer_create": """
class Slow(otp.Actor):
    call_timeout = 9
    def work(self) -> None: ...
with otp.start(otp.Supervisor("root", [otp.ChildSpec("slow", Slow)])) as node:
    node.ref(Slow, "slow").work()
""",
}


@pytest.mark.long
@pytest.mark.parametrize("call", FEATURES)
def test_only_the_feature_that_needs_a_call_fails(folder, call):
    assert without(call, folder, *RUN).returncode == 0
    done = without(call, folder, "-c", f"import otp\n{FEATURES[call]}")
    assert f"{call} is not available" in done.stderr.splitlines()[-1], done.stderr


@pytest.mark.long
def test_a_node_runs_without_the_optional_files_of_proc(folder):
    names = ("oom_score_adj", "boot_id", "cmdline", "children", "smaps_rollup", "limits", "mounts")
    (folder / "sitecustomize.py").write_text(HIDE.format(names=names))
    done = python(folder, *RUN)
    assert (done.returncode, "Traceback" in done.stderr) == (0, False), done.stderr
    assert (folder / "done").exists()


@pytest.mark.long
def test_only_the_node_needs_epoll(monkeypatch):
    monkeypatch.delattr("select.epoll")  # as gevent does
    with otp.start(otp.Supervisor("root")) as node, otp.connect(run_dir=node.run_dir) as other:
        assert other.which_children() == []


def test_a_node_says_that_it_needs_proc(monkeypatch):
    exists = os.path.exists
    monkeypatch.setattr(os.path, "exists", lambda p: exists(p) and not str(p).startswith("/proc"))
    with pytest.raises(otp.StartError, match="mount /proc"), otp.start(otp.Supervisor("root")):
        pass


SUBREAPER = """
import ctypes
from otp.core.system import linux, requirements

GET_CHILD_SUBREAPER = 37
for _ in range(2):
    requirements.check_can_start()
    value = ctypes.c_int()
    linux.libc.prctl(GET_CHILD_SUBREAPER, ctypes.byref(value), 0, 0, 0)
    print(value.value)
    linux.become_subreaper()
"""


@pytest.mark.long
def test_the_check_does_not_change_whether_a_program_adopts_orphans(folder):
    assert python(folder, "-c", SUBREAPER).stdout.split() == ["0", "1"]
