"""Requests that are lost while gunicorn is restarted, replaced by a broken version, or killed.

Four clients send one request after the other. supervisord and circus restart the same server, if
they are installed. A second part measures the restart of a crashed program while a sibling stops,
and a third one a rollback out of a crash loop.
"""

from __future__ import annotations

import contextlib
import shlex
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from importlib.util import find_spec
from pathlib import Path
from time import perf_counter, sleep
from typing import Final

import otp
from benchmarks.report import (
    Results,
    Row,
    at_most,
    at_most_times,
    medians_ms,
    not_installed,
    repeats,
    run,
    spreads_ms,
)
from benchmarks.restart import KILLS, KILLS_QUICK, Times, measure_in_turn, tree
from benchmarks.support.programs import PEERS, PYTHON, installed, tiny_programs
from benchmarks.support.web_clients import Requests, next_answer, under_load
from otp.testing import eventually
from tests.support.ports import ports_in_a_row

TARGET_SLOWEST_RATIO: Final = 0.5
TARGET_STOPPING_RATIO: Final = 2.0
TARGET_LOOP_RATIO: Final = 1.5
ROLLBACKS, ROLLBACKS_QUICK = 5, 1
RESTARTS, RESTARTS_QUICK = 10, 2
BROKEN, BROKEN_QUICK = 3, 2
CRASHES, CRASHES_QUICK = 5, 1
CALM_S: Final = 0.3  # before and after each change
COMMAND_S_MAX: Final = 60.0
ROOT: Final = Path(__file__).resolve().parent.parent

SUPERVISORD: Final = """
[supervisord]
nodaemon=true
logfile={folder}/supervisord.log
pidfile={folder}/supervisord.pid
childlogdir={folder}
[unix_http_server]
file={folder}/control
[rpcinterface:supervisor]
supervisor.rpcinterface_factory=supervisor.rpcinterface:make_main_rpcinterface
[supervisorctl]
serverurl=unix://{folder}/control
[program:web]
command={command} --bind 127.0.0.1:{port}
"""
CIRCUS: Final = """
[circus]
endpoint = ipc://{folder}/control
pubsub_endpoint = ipc://{folder}/pubsub
loglevel = ERROR
[socket:web]
host = 127.0.0.1
port = {port}
[watcher:web]
cmd = {command} --bind fd://$(circus.sockets.web)
use_sockets = True
copy_env = True
"""
WEB_PEERS: Final = {
    "supervisord": (SUPERVISORD, "supervisor.supervisorctl -c {file} restart web"),
    "circus": (CIRCUS, "circus.circusctl --endpoint ipc://{folder}/control reload web --waiting"),
}
"""The configuration of each supervisor, and its command that loses the fewest requests."""
WORKERS: Final = {
    "1": "exec sleep 1000000\n",
    "2": "while [ ! -e ../bug ]; do sleep 0.05; done; sleep 0.3; exit 1\n",
}
"""The worker of each release. Once the file `bug` exists, the second one keeps crashing."""


def gunicorn(*options: str) -> list[str]:
    """The command of the server, without its address."""
    common = ("--preload", "--workers", "2", "--no-control-socket", "--chdir", str(ROOT))
    return [*PYTHON, "gunicorn", *common, *options, "benchmarks.support.web_app"]


def otp_command(node: otp.Node, name: str, path: str) -> list[str]:
    """A command for a child of this node."""
    return [*PYTHON, "otp", name, "--run-dir", node.run_dir, path]


def run_command(command: list[str], exit_code: int = 0, *, cwd: Path | None = None) -> None:
    """Runs a command. Raises RuntimeError if it has another exit code."""
    done = subprocess.run(
        command, cwd=cwd, capture_output=True, text=True, timeout=COMMAND_S_MAX, check=False
    )
    if done.returncode != exit_code:
        problem = f"exit code {done.returncode} instead of {exit_code}"
        raise RuntimeError(f"{shlex.join(command)}: {problem}: {done.stdout}{done.stderr}")


def during(
    port: int,
    change: Callable[[], object],
    times: int,
    *,
    replaces: bool = True,
    keep_alive: bool = False,
) -> Requests:
    """Makes a change several times under load. If it `replaces` the server, waits for the next."""

    def changes() -> None:
        sleep(CALM_S)
        for _ in range(times):
            before = next_answer(port)
            change()
            if replaces:
                next_answer(port, other_than=before)
            sleep(CALM_S)

    next_answer(port)
    return under_load(port, changes, keep_alive=keep_alive)


@contextlib.contextmanager
def served_by_otp(*options: str) -> Iterator[tuple[otp.Node, int, Path]]:
    """Runs gunicorn. Yields the node, the port, and the file that breaks the next version."""
    port = ports_in_a_row(1)
    with tempfile.TemporaryDirectory(prefix="bench") as folder:
        broken = Path(folder, "broken")
        web = otp.ChildSpec(
            "web",
            command=[*gunicorn(*options), "--bind", "fd://{socket}"],
            socket=f"127.0.0.1:{port}",
            ready="notify",
            env={"BROKEN": str(broken)},
        )
        logs = otp.LogOptions(dir=f"{folder}/logs", output="none")
        with otp.start(tree(web, []), logs=logs) as node:
            yield node, port, broken


def restarts_with(peer: str, times: int) -> Requests:
    """Restarts gunicorn with another supervisor."""
    (start, name, _), (config, control) = PEERS[peer], WEB_PEERS[peer]
    port = ports_in_a_row(1)
    with tempfile.TemporaryDirectory(prefix="bench") as folder:
        file = Path(folder, name)
        file.write_text(config.format(folder=folder, port=port, command=shlex.join(gunicorn())))
        restart = [*PYTHON, *(word.format(folder=folder, file=file) for word in control.split())]
        with subprocess.Popen(
            [*start, str(file)], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
        ) as process:
            try:
                return during(port, lambda: run_command(restart), times)
            finally:
                process.terminate()
                process.wait(COMMAND_S_MAX)


def web_server(quick: bool) -> Results:
    """Restarts, broken versions and crashes of gunicorn."""
    if find_spec("gunicorn") is None:
        not_installed("gunicorn")
        return {}, []
    restarts, broken, crashes = (
        (repeats(RESTARTS_QUICK), BROKEN_QUICK, CRASHES_QUICK)
        if quick
        else (RESTARTS, BROKEN, CRASHES)
    )
    found: dict[str, Requests] = {}
    with served_by_otp() as (node, port, file):
        restart = otp_command(node, "restart", "web")
        found["restarts"] = during(port, lambda: run_command(restart), restarts)
        found["crashes"] = during(port, lambda: node.kill("web"), crashes)
        file.touch()
        found["broken"] = during(port, lambda: run_command(restart, 1), broken, replaces=False)
    with served_by_otp("--threads", "4") as (node, port, _):
        restart = otp_command(node, "restart", "web")
        found["kept_alive"] = during(port, lambda: run_command(restart), restarts, keep_alive=True)
    for peer in WEB_PEERS:
        if installed(peer):
            found[peer] = restarts_with(peer, restarts)
        else:
            not_installed(peer)

    def lost(name: str, title: str) -> tuple[str, str, float]:
        return f"{title}: refused or failed, of {found[name].sent:,}", "requests", found[name].lost

    title, ms = f"{restarts} restarts", found["restarts"].slowest_ms
    slowest = Row(f"{title}: the slowest request", "ms", ms)
    if "circus" in found:
        question, floor = f"{slowest.question}; floor: circus", found["circus"].slowest_ms
        slowest = at_most_times(question, "ms", ms, floor, TARGET_SLOWEST_RATIO)
    kept, killed = f"{title}, kept connections", found["crashes"]
    return found, [
        at_most(*lost("restarts", title), 0),
        *(Row(*lost(peer, f"{title} with {peer}")) for peer in WEB_PEERS if peer in found),
        slowest,
        at_most(*lost("kept_alive", kept), 0),
        Row(f"{kept}: repeated on a new one", "requests", found["kept_alive"].repeated),
        at_most(*lost("broken", f"{broken} broken versions"), 0),
        at_most(f"{crashes} x kill -9: refused, of {killed.sent:,}", "requests", killed.refused, 0),
        Row(f"{crashes} x kill -9: failed", "requests", killed.failed),
    ]


def slow_stop(quick: bool) -> Results:
    """The restart of a crashed program while its sibling stops, and while it does not."""
    idle = ["sleep", "1000000"]
    plain = otp.ChildSpec("sibling", command=idle)
    slow = otp.ChildSpec("sibling", command=idle, stop_signal="SIGWINCH", shutdown="1m")
    times: Times = {}
    with tiny_programs() as make, contextlib.ExitStack() as stack:
        calm, busy = make("calm"), make("busy")
        stack.enter_context(otp.start(tree(otp.ChildSpec("tiny", command=calm.command), [plain])))
        node = otp.start(tree(otp.ChildSpec("tiny", command=busy.command), [slow]))
        stack.enter_context(node)
        calm.wait()
        busy.wait()

        def is_stopping() -> bool:
            return any(row.status == "stopping" for row in node.processes())

        with subprocess.Popen(otp_command(node, "stop", "sibling"), stdout=subprocess.DEVNULL):
            try:
                eventually(is_stopping, within=COMMAND_S_MAX)
                measurements = {"program": calm.restart_s, "program_beside_stop": busy.restart_s}
                measure_in_turn(times, measurements, KILLS_QUICK if quick else KILLS)
            finally:
                node.kill("sibling")  # raises NoProcess if its stop has ended too early
    ms, question = medians_ms(times), "restart a program while a sibling stops; floor: none does"
    most = TARGET_STOPPING_RATIO
    return spreads_ms(times), [
        at_most_times(question, "ms", ms["program_beside_stop"], ms["program"], most)
    ]


@contextlib.contextmanager
def shop_with_releases() -> Iterator[tuple[otp.Node, int, Path]]:
    """Runs gunicorn and a worker from release 1. Yields the node, the port and the project."""
    port = ports_in_a_row(1)
    with tempfile.TemporaryDirectory(prefix="bench") as name:
        folder = Path(name).resolve()
        for release, script in WORKERS.items():
            (folder / release).mkdir()
            (folder / release / "worker.sh").write_text(script)
        link = folder / "current"
        link.symlink_to("1")

        web = otp.ChildSpec(
            "web",
            command=[*gunicorn(), "--bind", "fd://{socket}"],
            socket=f"127.0.0.1:{port}",
            ready="notify",
            cwd=str(link),
        )
        worker = otp.ChildSpec("worker", command=["sh", "worker.sh"], cwd=str(link))
        app = otp.Supervisor("app", [web, worker], max_restarts=3)
        shop = otp.Supervisor("shop", [app], max_restarts=10, give_up="wait 1m")
        logs = otp.LogOptions(dir=f"{folder}/logs", output="none")
        with otp.start(shop, logs=logs, release=str(link)) as node:
            yield node, port, folder


def one_rollback(*, crashes: bool) -> tuple[float, Requests]:
    """Deploys release 2, and goes back under load. Returns the seconds, and the requests."""
    seconds: list[float] = []
    with shop_with_releases() as (node, port, folder):
        node.deploy(folder / "2")

        def roll_back() -> None:
            if crashes:  # two more crashes would make the supervisor give up
                (folder / "bug").touch()
                eventually(lambda: any(row.restarts > 1 for row in node.processes()), within=30)
            begun = perf_counter()
            node.rollback()
            seconds.append(perf_counter() - begun)

        requests = during(port, roll_back, times=1)
    return seconds[0], requests


def crash_loop(quick: bool) -> Results:
    """Rollbacks from a healthy release, and from one whose worker keeps crashing, in turn."""
    if find_spec("gunicorn") is None:
        not_installed("gunicorn")
        return {}, []
    times: Times = {"rollback": [], "rollback_from_loop": []}
    sent = 0
    lost = 0
    for _ in range(ROLLBACKS_QUICK if quick else ROLLBACKS):
        seconds, _ = one_rollback(crashes=False)
        times["rollback"].append(seconds)
        seconds, requests = one_rollback(crashes=True)
        times["rollback_from_loop"].append(seconds)
        sent += requests.sent
        lost += requests.lost

    ms = medians_ms(times)
    title = "rollback out of a crash loop"
    question = f"{title}; floor: from a healthy release"
    return spreads_ms(times), [
        at_most_times(question, "ms", ms["rollback_from_loop"], ms["rollback"], TARGET_LOOP_RATIO),
        at_most(f"{title}: refused or failed, of {sent:,}", "requests", lost, 0),
    ]


PARTS: Final = {"web": web_server, "slow_stop": slow_stop, "crash_loop": crash_loop}


def main() -> None:
    """Measure and print."""
    run("deploys", __doc__, PARTS)


if __name__ == "__main__":
    main()
