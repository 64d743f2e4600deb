"""A step that a kill interrupts between two questions is finished without anybody's visit."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from operator import methodcaller

import psutil
import pytest

from ballot.client import new_id
from otp.testing import eventually
from tests.system.elections.clusters import IN_MEMORY, SECONDS_MAX
from tests.system.server.servers import Server
from tests.system.visitors.officers import MEMBERS, Browser, officer, seen

pytest.importorskip("litestar")
pytestmark = pytest.mark.long

STOP_BETWEEN_QUESTIONS = '''
"""Freezes the officers' process once, just before the second question gets its command."""
import os, pathlib, signal, sys
from importlib.machinery import PathFinder

HERE = pathlib.Path(__file__).parent

class Finder:
    def find_spec(self, name, path, target=None):
        if name != "ballot.office.steps":
            return None
        spec = PathFinder.find_spec(name, path)
        load = spec.loader.exec_module

        def exec_module(module):
            load(module)
            send = module.send_all

            async def send_all(elections, commands):
                is_second = commands and commands[0].key.endswith("-2")
                if is_second and (HERE / "armed").exists():
                    (HERE / "armed").write_text(str(os.getpid()))
                    (HERE / "armed").rename(HERE / "frozen")
                    os.kill(os.getpid(), signal.SIGSTOP)
                return await send(elections, commands)

            module.send_all = send_all

        spec.loader.exec_module = exec_module
        return spec

sys.meta_path.insert(0, Finder())
'''


@pytest.fixture
def trap(tmp_path, monkeypatch):
    """The folder with the code that freezes each site that starts from now on."""
    folder = tmp_path / "trap"
    folder.mkdir()
    (folder / "sitecustomize.py").write_text(STOP_BETWEEN_QUESTIONS)
    monkeypatch.setenv("PYTHONPATH", str(folder), prepend=":")
    return folder


class Vote:
    """A sealed vote with two questions and two officers."""

    def __init__(self, cluster, trap, community, url=""):
        self.cluster, self.trap = cluster, trap
        links = [officer(cluster, name, community) for name in ("Mia", "Max")]
        self.tokens = [link.rpartition("#")[2] for link in links]
        self.mia, self.max = (Browser(cluster, community, link, proxy=url) for link in links)
        self.path = self.mia.new_vote("Meeting", title1="Dues", method2="motion", title2="Roof")
        self.mia.send(f"{self.path}/members", {"revision": "1"}, file=MEMBERS)
        self.max.seal(self.path)
        self.keys = [f"{self.path.removeprefix('/office/')}-{number}" for number in (1, 2)]

    def states(self):
        """Returns each question's status and who has asked for something, past the site."""
        found = (self.cluster.run(methodcaller("office", key)) for key in self.keys)
        return [(each.status, *(request.actor for request in each.requests)) for each in found]

    def interrupt(self, who, kill, before, after, **form):
        """Sends a form, and calls `kill` with the officers' process between the questions."""
        form["seen"] = seen(who, self.path)
        (self.trap / "armed").touch()
        with ThreadPoolExecutor(1) as pool:
            pool.submit(who.send, self.path, form)
            eventually((self.trap / "frozen").exists, within=SECONDS_MAX)
            process = psutil.Process(int((self.trap / "frozen").read_text()))
            (self.trap / "frozen").unlink()
            assert self.states() == [after, before]
            kill(process)
        eventually(lambda: self.states() == [after, after], within=SECONDS_MAX)

    def ask_and_agree(self, action, kill, before, after):
        id, asked = new_id().hex(), (before, "Mia")
        self.interrupt(self.mia, kill, (before,), asked, action=action, id=id)
        self.interrupt(self.max, kill, asked, (after,), action="confirm", id=id)


@pytest.mark.very_long
def test_on_one_server(tmp_path, trap):
    with Server(tmp_path / "votes") as server:
        vote = Vote(server, trap, server.code)

        def kill_server(_):
            server.power_cut()
            files = [each for each in server.run_dir.rglob("*") if each.is_file()]
            content = b"".join(each.read_bytes() for each in files)
            assert not any(token.encode() in content for token in vote.tokens)
            server.start()

        vote.ask_and_agree("void", kill_server, "sealed", "voided")
        assert "declared void, by Mia and Max" in vote.mia.send(vote.path).text


@IN_MEMORY
def test_when_the_officers_process_of_a_cluster_is_killed(cluster, trap):
    with cluster.without_site("NY"), cluster.site_process("NY") as (_, url):
        vote = Vote(cluster, trap, "NY", url)
        vote.ask_and_agree("open", psutil.Process.kill, "sealed", "open")
