"""`otp stack`."""

from __future__ import annotations

import json
import os
import signal
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import psutil
import pytest

import otp
from otp.client.control import stack_reader
from otp.core.system import stacks
from otp.testing import eventually
from otp.zygote import isolation
from tests.otp.debugging import stuck_workers as w
from tests.otp.programs import is_one_line
from tests.support.forks import forks_with_threads

long = pytest.mark.long
PLAIN = otp.ChildSpec("w", w.Plain, shutdown="brutal_kill")


def tree(*children):
    return otp.Supervisor("root", children=children)


@pytest.fixture
def stack(otp_main):
    return lambda node, *words: otp_main("stack", "--run-dir", node.run_dir, *words)


def until(stack, node, text):
    return eventually(lambda: text in (out := stack(node, "w").stdout) and out, within=30)


def test_shows_the_threads_and_tasks_of_each_worker(stack, on_shared_node):
    program = otp.ChildSpec("program", command=["sleep", "300"])
    node = on_shared_node(tree(otp.Pool("pool", w.Busy, size=2), program))
    workers = {row.path: row.pid for row in node.processes() if "/pool/" in row.path}
    for member in range(2):
        node.ref(w.Busy, f"pool/{member}").enter_loop()
    done = stack(node, "p*", "--json")
    answers = [*map(json.loads, done.stdout.splitlines())]
    assert done.returncode == 0
    assert {one["path"]: one["pid"] for one in answers} == workers
    for one in answers:
        threads, _, tasks = one["stack"].partition("\nTask ")
        assert "Thread helper" in threads
        assert "and 2 more" in tasks
        assert tasks.index("in_generator") < tasks.index("in_task")
    is_one_line(stack(node, "program"), 1, "is a program")
    is_one_line(stack(node, "prog*"), 1, "no Python worker")
    assert all(map(psutil.pid_exists, workers.values()))


@long
@pytest.mark.parametrize("place", [w.in_python, w.in_regex, w.in_c, w.in_full_stderr])
def test_shows_a_stuck_worker(stack, on_shared_node, place):
    node = on_shared_node(tree(PLAIN))
    node.ref(w.Plain, "w").run(w.start_thread, w.in_python)
    node.ref(w.Plain, "w").run.cast(place)
    assert "in_python" in until(stack, node, place.__name__).partition("\nThread ")[2]


@long
def test_a_read_in_c_code_is_not_interrupted(stack, on_shared_node, tmp_path):
    node = on_shared_node(tree(PLAIN))
    os.mkfifo(pipe := tmp_path / "pipe")
    with ThreadPoolExecutor(1) as threads, pipe.open("r+b", buffering=0) as file:
        call = threads.submit(node.ref(w.Plain, "w", timeout=60).run, w.read_in_c, str(pipe))
        assert "read_in_c" in until(stack, node, "is in C code")
        file.write(b"x")
        assert call.result() == 1


@long
def test_busy_threads_survive_many_commands_at_once(on_shared_node):
    node = on_shared_node(tree(PLAIN))
    pid = node.ref(w.Plain, "w").run(os.getpid)
    node.ref(w.Plain, "w").run(w.start_thread, w.churn)
    with ThreadPoolExecutor(3) as threads:
        for [one] in threads.map(stack_reader.read_stacks, [node.control] * 21, [["w"]] * 21):
            assert (one.pid, one.stack.count("Main thread")) == (pid, 1)


@long
def test_a_stopped_worker_stays_stopped_and_hides_no_other(stack, on_shared_node):
    node = on_shared_node(tree(PLAIN, otp.ChildSpec("other", w.Plain)))
    worker = psutil.Process(node.kill("w", signal=signal.SIGSTOP))
    eventually(lambda: worker.status() == psutil.STATUS_STOPPED)
    done = stack(node, "w", "other")
    assert (done.returncode, worker.status()) == (1, psutil.STATUS_STOPPED)
    assert "is stopped" in done.stderr
    assert "root/other" in done.stdout


@long
@pytest.mark.parametrize(
    ("call", "text"),
    [
        ((w.count_signals, stacks.SHOW), "its own code uses"),
        ((w.count_signals, stacks.SHOW_IN_C), "its own code uses"),
        ((signal.pthread_sigmask, signal.SIG_BLOCK, [stacks.SHOW]), "blocks signal"),
    ],
)
def test_a_signal_that_the_worker_uses_is_not_sent(stack, on_shared_node, call, text):
    node = on_shared_node(tree(PLAIN))
    node.ref(w.Plain, "w").run(*call)
    is_one_line(stack(node, "w"), 1, text)


@long
def test_a_pause_is_not_ended(stack, on_shared_node):
    node = on_shared_node(tree(otp.ChildSpec("w", w.in_pause)))
    worker = psutil.Process(node.kill("w", signal=0))
    wchan = Path(f"/proc/{worker.pid}/wchan")
    if os.uname().machine != "x86_64" or not wchan.exists():
        pytest.skip("this kernel does not show that a process pauses")
    eventually(lambda: "pause" in wchan.read_text())
    is_one_line(stack(node, "w"), 1, "signal.pause()")


@long
def test_a_worker_without_the_file_gets_no_signal(stack, on_shared_node, monkeypatch):
    node = on_shared_node(tree(PLAIN))
    monkeypatch.setattr(stacks, "FILE", "unknown to this node")
    is_one_line(stack(node, "w"), 1, "has executed another program")


@long
@pytest.mark.skipif(os.getuid() != 0, reason="only root can change the user")
@forks_with_threads
def test_another_user_in_a_pid_namespace(stack, otp_start):
    if problem := isolation.problem():
        pytest.skip(problem)
    node = otp_start(tree(otp.ChildSpec("w", w.Busy, user="nobody")), isolation="pidns")
    node.ref(w.Busy, "w").enter_loop()
    done = stack(node, "w")
    if "CAP_SYS_PTRACE" in done.stderr:
        pytest.skip(done.stderr)
    assert "in_task" in done.stdout
    assert stack(node, "zygote", "otp/mailroom").stdout.count("Main thread") == 2


@long
def test_the_shards_of_a_durable_child(stack, otp_start, tmp_path):
    durable = {"dir": str(tmp_path / "data"), "shards": 1}
    node = otp_start(tree(otp.ChildSpec("w", w.Saved, durable=durable, shutdown=0.1)))
    with pytest.raises(otp.CallTimeout):
        node.ref(w.Saved, "w", key="k", timeout=2).hang()
    until(stack, node, "in hang")
