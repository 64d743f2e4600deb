"""Runs the programs in `examples/` and kills some of their processes."""

from __future__ import annotations

import importlib.util
import json
import lzma
import os
import random
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path

import psutil
import pytest

from otp.testing import eventually
from tests.support.ports import ports_in_a_row

ROOT = Path(__file__).resolve().parents[2]
STORE = "redis-server" if shutil.which("redis-server") else "the substitute"
SECONDS_MAX = 60
Run = Callable[..., "subprocess.Popen[str]"]


@pytest.fixture
def run(monkeypatch: pytest.MonkeyPatch) -> Iterator[Run]:
    """Runs programs from the root of the repository, apart from other nodes. Terminates them."""
    running: list[subprocess.Popen[str]] = []
    with tempfile.TemporaryDirectory(prefix="otp") as base:

        def start(*words: str, **environ: str) -> subprocess.Popen[str]:
            process = subprocess.Popen(
                [sys.executable, *words],
                cwd=ROOT,
                env=os.environ | {"PYTHONPATH": str(ROOT), "OTP_RUNS_DIR": base} | environ,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                text=True,
            )
            running.append(process)
            return process

        yield start
        for process in running:
            with process:
                process.terminate()


def output(process: subprocess.Popen[str]) -> str:
    """Returns the output of a process when it has exited."""
    return process.communicate(timeout=SECONDS_MAX)[0]


def fetch(url: str, data: str | None = None) -> str:
    """Returns the body. Raises OSError, for an error of the server with its status and body."""
    body = None if data is None else data.encode()
    try:
        with urllib.request.urlopen(url, body, timeout=SECONDS_MAX) as answer:
            return str(answer.read().decode().strip())
    except urllib.error.HTTPError as error:
        with error:
            raise OSError(error.code, error.read().decode()) from None


@pytest.mark.long
def test_the_job_queue_retries_jobs_of_crashed_workers(run: Run) -> None:
    log = output(run("-W", "error", "examples/job_queue.py", "-v"))
    assert "203 of 205 jobs done, ash -> ASH" in log, log
    # A busy node can learn of an exit before the monitor that was set just before: then "noproc".
    for job, reason in (
        ("error", "ValueError: cannot do this job"),
        ("segfault", "killed by SIGABRT"),
    ):
        assert re.search(rf"failed after 3 attempts: {job} \((crash: {reason}|noproc)", log), log
        assert log.count(f"(crash: {reason}") >= 3, log
    assert "workers: 4" in log
    assert len(re.findall("exited, pid .*, restarting", log)) == 7


@pytest.mark.long
@pytest.mark.parametrize("store", [STORE])
def test_the_stack_restarts_only_the_killed_process(store: str, run: Run) -> None:
    first = ports_in_a_row(2)
    web, port = str(first), str(first + 1)
    url = f"http://127.0.0.1:{web}"
    words = ("-m", "otp", "run", "examples/stack/supervisors.yaml")
    stack = run(*words, WEB_PORT=web, STORE_PORT=port)
    eventually(lambda: fetch(f"{url}/ready"), ignoring=(OSError,), within=SECONDS_MAX)

    assert fetch(url, "hello") == "1"
    assert result(url, 1) == "olleh"
    assert output(run("-m", "otp", "kill", "worker")).strip().isdigit()
    assert eventually(lambda: fetch(url, "again"), ignoring=(OSError,)) == "2"
    assert (result(url, 1), result(url, 2)) == ("olleh", "niaga")  # the store kept running
    assert output(run("-m", "otp", "kill", "store")).strip().isdigit()
    assert eventually(lambda: accepted(url), ignoring=(OSError,)) == "1"  # a new, empty store
    assert result(url, 1) == "anew"[::-1]
    eventually(lambda: output(run("-m", "otp", "status")) == "all is well\n")  # it serves earlier

    stack.terminate()
    log = output(stack)
    assert ("using a substitute" in log) == (store == "the substitute")
    lives = re.findall(r"stack/(\w+): (started|exited)", log)
    assert [" ".join(life) for life in lives][:10] == [
        "store started", "worker started", "web started",
        "worker exited", "worker started",
        "store exited", "store started",
        "web exited", "worker exited", "store exited",  # shutdown, in reverse order
    ]  # fmt: skip


def result(url: str, number: int) -> str:
    return eventually(lambda: fetch(f"{url}/{number}"), ignoring=(OSError,))


def accepted(url: str) -> str:
    """Returns the number of a new job if the new store has accepted it, or ""."""
    number = fetch(url, "anew")
    return number if number == "1" else ""


FASTAPI = all(map(importlib.util.find_spec, ("fastapi", "uvicorn")))


@pytest.fixture
def web_app(run: Run) -> tuple[subprocess.Popen[str], str]:
    if not FASTAPI:
        pytest.skip("needs fastapi and uvicorn: pip install '.[examples]'")
    port = str(ports_in_a_row(1))
    server = run("-m", "uvicorn", "--app-dir", "examples", "--port", port, "web_app:app")
    url = f"http://127.0.0.1:{port}"
    eventually(lambda: fetch(f"{url}/pool"), ignoring=(OSError,), within=SECONDS_MAX)
    return server, url


def workers(url: str) -> dict[str, int]:
    found: dict[str, int] = json.loads(fetch(f"{url}/pool"))
    return found


def test_the_web_app_streams_and_outlives_its_clients_and_workers(
    web_app: tuple[subprocess.Popen[str], str],
) -> None:
    server, url = web_app
    before = workers(url)
    assert len(before) == 3
    for _ in range(len(before) + 1):  # the last one needs the worker of a closed stream
        with urllib.request.urlopen(f"{url}/primes/from/90", timeout=SECONDS_MAX) as lines:
            assert [int(lines.readline()) for _ in range(3)] == [97, 101, 103]
    assert workers(url) == before
    for pid in before.values():
        os.kill(pid, signal.SIGKILL)
        assert json.loads(fetch(f"{url}/primes/100")) == {"below": 100, "primes": 25}
    eventually(
        lambda: len(after := workers(url)) == 3 and not {*after.values()} & {*before.values()}
    )
    with pytest.raises(OSError) as refused:
        fetch(f"{url}/primes/-1")
    assert refused.value.args == (400, '{"detail":"there are no primes below -1"}')
    pids = below(server)
    server.terminate()
    log = output(server)
    assert "Application shutdown complete" in log
    eventually(lambda: not any(map(alive, pids)))


@pytest.mark.long
def test_a_killed_web_server_leaves_no_orphans(
    web_app: tuple[subprocess.Popen[str], str],
) -> None:
    server, _ = web_app
    pids = below(server)
    assert len(pids) >= 6
    server.kill()
    eventually(lambda: not any(map(alive, pids)))


@pytest.mark.long
@pytest.mark.skipif(not FASTAPI, reason="needs fastapi and uvicorn: pip install '.[examples]'")
def test_background_jobs_survive_kills_and_can_fail_or_be_cancelled(
    run: Run, tmp_path: Path
) -> None:
    port = str(ports_in_a_row(1))
    url = f"http://127.0.0.1:{port}"

    def serve() -> subprocess.Popen[str]:
        words = ("-m", "uvicorn", "--app-dir", "examples", "--port", port, "background_jobs:app")
        server = run(*words, "--no-access-log", JOBS_DIR=str(tmp_path))
        eventually(lambda: fetch(url), ignoring=(OSError,), within=SECONDS_MAX)
        return server

    def upload(content: bytes) -> tuple[str, Path]:
        """Returns the job's page and its folder."""
        with urllib.request.urlopen(f"{url}/jobs", content, timeout=SECONDS_MAX) as page:
            return page.url, tmp_path / "files" / page.url.rpartition("/")[2]

    def wait_for(job: str, text: str) -> None:
        eventually(lambda: re.search(f"<p>{text}", fetch(job)), within=SECONDS_MAX)

    def kill_worker(folder: Path) -> None:
        (part,) = eventually(lambda: list(folder.glob("*.part")), within=SECONDS_MAX)
        part.unlink()
        os.kill(int(part.stem), signal.SIGKILL)

    server = serve()
    slow = random.Random(0).randbytes(2**20 * 10)

    with socket.create_connection(("127.0.0.1", int(port))) as broken:
        broken.sendall(b"POST /jobs HTTP/1.1\r\nHost: x\r\nContent-Length: 100\r\n\r\nhalf")
        eventually(lambda: any(tmp_path.glob("files/*")), within=SECONDS_MAX)
    eventually(lambda: not any(tmp_path.glob("files/*")), within=SECONDS_MAX)

    job, folder = upload(slow)
    wait_for(job, r"running \d+%")
    fetch(f"{job}/cancel", "")
    wait_for(job, "cancelled")
    (part,) = folder.glob("*.part")
    worker = psutil.Process(int(part.stem))
    eventually(lambda: str(part) not in (file.path for file in worker.open_files()))
    assert not (folder / "result.xz").exists()

    job, folder = upload(slow)
    for _ in range(3):
        kill_worker(folder)
    wait_for(job, "failed ServerDown")
    with pytest.raises(OSError, match="no result: the job is failed"):
        fetch(f"{job}/result")

    content = slow[: 2**20 * 3]
    job, folder = upload(content)
    kill_worker(folder)
    pids = below(server)
    server.kill()
    eventually(lambda: not any(map(alive, pids)), within=SECONDS_MAX)
    serve()
    wait_for(job, "done")
    with urllib.request.urlopen(f"{job}/result", timeout=SECONDS_MAX) as download:
        assert lzma.decompress(download.read()) == content


def below(process: subprocess.Popen[str]) -> list[int]:
    return [child.pid for child in psutil.Process(process.pid).children(recursive=True)]


def alive(pid: int) -> bool:
    try:
        return psutil.Process(pid).status() != psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return False


def test_the_container_runs_the_stack() -> None:
    text = (ROOT / "examples" / "Dockerfile").read_text(encoding="utf-8")
    ((otp_, run_, file),) = [json.loads(line[4:]) for line in text.splitlines() if "CMD [" in line]
    assert (otp_, run_) == ("otp", "run")
    assert (ROOT / file).is_file()
    assert f"COPY {Path(file).parent} {Path(file).parent}\n" in text


def test_each_example_shows_its_command_and_the_docs_name_it() -> None:
    start = (ROOT / "docs" / "otp" / "getting-started.md").read_text(encoding="utf-8")
    for file in ("web_app.py", "background_jobs.py", "job_queue.py", "stack/supervisors.yaml"):
        text = (ROOT / "examples" / file).read_text(encoding="utf-8")
        assert f"examples/{file}" in text or "--app-dir examples" in text
        assert f"`examples/{file}`" in start
