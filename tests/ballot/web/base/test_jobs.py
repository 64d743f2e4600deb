"""Jobs in real processes: their limits, their failures, and the life of their node."""

from __future__ import annotations

import asyncio
import os
import resource
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

import psutil
import pytest

pytest.importorskip("litestar")

from ballot.i18n.language import current, language, speaking
from ballot.installation import Installation, use_installation
from ballot.report.html import Site
from ballot.web.base import jobs, site_node
from ballot.web.base.in_job import ANSWER_BYTES_MAX, JobEnded, JobError
from ballot.web.base.site_node import NODE
from otp.testing import eventually

SECONDS_MAX = 120


def run(job, *arguments, **options):
    return asyncio.run(jobs.run(job, *arguments, **options))


def has_ended(process):
    try:
        return process.status() == psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return True


@pytest.mark.long
@pytest.mark.parametrize(("kind", "nice"), [("results", 10), ("files", 15)])
def test_a_job_has_limits_and_the_language_of_its_request(kind, nice):
    def look():
        score = int(Path("/proc/self/oom_score_adj").read_text())
        return os.nice(0), score, resource.getrlimit(resource.RLIMIT_AS)[0], current().code

    with speaking(language("pl")):
        assert run(look, kind=kind) == (min(19, os.nice(0) + nice), 1000, 4 << 30, "pl")


@pytest.mark.long
def test_each_job_has_a_new_process_with_its_modules_and_no_web_framework():
    def look():
        return os.getpid(), {"ballot.web.results.count_job", "litestar"} & sys.modules.keys()

    (first, modules), (second, _) = run(look), run(look)
    assert first != second and modules == {"ballot.web.results.count_job"}
    eventually(lambda: not psutil.pid_exists(first), within=SECONDS_MAX)


@pytest.mark.long
def test_a_caller_learns_why_a_job_has_failed_but_not_the_text_of_a_crash():
    def refuse():
        raise JobError("not now")

    with pytest.raises(JobError, match=r"^not now$"):
        run(refuse)
    with pytest.raises(JobEnded, match=r"^the count failed with ValueError$"):
        run(int, "a secret")
    with pytest.raises(JobEnded, match="ended early"):
        run(signal.raise_signal, signal.SIGKILL)
    with pytest.raises(JobError, match="larger than"):
        run(bytes, ANSWER_BYTES_MAX)


@pytest.mark.long
def test_a_job_is_killed_after_its_time_and_when_nobody_waits_for_it(monkeypatch):
    def running():
        return NODE.running().count_children("files").active

    async def cancelled():
        waiting = asyncio.create_task(jobs.run(signal.pause, kind="files"))
        await asyncio.to_thread(eventually, running, within=SECONDS_MAX)
        waiting.cancel()

    eventually(lambda: not running(), within=SECONDS_MAX)
    asyncio.run(cancelled())
    eventually(lambda: not running(), within=SECONDS_MAX)
    monkeypatch.setattr(jobs, "SECONDS_MAX", 0)
    with pytest.raises(JobEnded, match="took more than 0 s"):
        run(signal.pause, kind="files")
    assert not running()


@pytest.mark.long
def test_a_dead_node_is_started_again_and_an_idle_one_stops(monkeypatch):
    dead = NODE.running()

    def kill_node(pid):
        os.kill(pid, signal.SIGKILL)
        signal.pause()

    with pytest.raises(JobEnded):
        run(kill_node, dead.pid)
    assert dead.wait() == -signal.SIGKILL
    monkeypatch.setattr(site_node, "IDLE_SECONDS_MAX", 0)
    with NODE.in_use():
        assert run(abs, -1) == 1
        node = NODE.running()
    eventually(lambda: not Path(node.run_dir).exists(), within=SECONDS_MAX)
    eventually(lambda: not psutil.pid_exists(node.pid), within=SECONDS_MAX)
    assert node is not dead and not Path(dead.run_dir).exists()


@pytest.mark.long
def test_a_new_node_deletes_the_folders_of_killed_sites_and_no_others():
    living = Path(NODE.running().run_dir)
    left = Path(tempfile.mkdtemp(dir=living.parent))
    (left / "office.sock").touch()  # the node of a killed site removes only its own files
    left = left.rename(left.with_name(site_node.FOLDER_PREFIX + left.name))
    with site_node._run_folder():
        eventually(lambda: not left.exists(), within=SECONDS_MAX)  # another site may be faster
    assert (living / "control.sock").exists()


SITE = """
import asyncio, signal
from ballot.web.base import jobs

def work(run_dir):
    print(run_dir, flush=True)
    signal.pause()

asyncio.run(jobs.run(work, jobs.NODE.running().run_dir))
"""


def test_a_job_and_its_node_end_with_their_site():
    with subprocess.Popen([sys.executable, "-c", SITE], stdout=subprocess.PIPE, text=True) as site:
        try:
            run_dir = Path(site.stdout.readline().strip())
            started = psutil.Process(site.pid).children(recursive=True)
        finally:
            site.kill()
    assert len(started) > 1 and run_dir.name.startswith("ballot-site-")
    eventually(lambda: all(map(has_ended, started)), within=SECONDS_MAX)
    assert not run_dir.exists()


@pytest.mark.long
def test_a_page_that_a_job_makes_has_the_installation_of_its_site():
    club = Installation(alone=True, name="Lindenhof owners")

    async def in_a_site():
        use_installation(club)
        return await jobs.run(Site, "CA")

    assert asyncio.run(in_a_site()).installation == club
