"""What other programs do with an election, as the guide shows it: each change arrives, in order."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any, ClassVar

import pytest

import otp
from ballot.actors import plugins
from otp.testing import eventually
from tests.support.ports import ports_in_a_row
from tests.system.elections.clusters import (
    IN_MEMORY,
    IN_MEMORY_AND_SHARED,
    SECONDS_MAX,
    AnyCluster,
)
from tests.system.elections.memory_cluster import MemoryCluster
from tests.system.elections.plug_ins import LEADER
from tests.system.visitors import waits
from tests.system.visitors.pages import request

GUIDE = Path(__file__).parents[3] / "docs" / "elections" / "http-api.md"
PROGRAMS = Path(__file__).parents[3] / "examples" / "results"
EXAMPLE = re.compile(r"https://(ca|mi)\.example\.org")
ELECTION = """
key: lake/{key}
title: Lake board
method: irv
candidates: {{ann: Ann, ben: Ben, cleo: Cleo}}
"""
KINDS = ["election_created", "election_opened", "election_closed", "election_validated"]


def example(name: str) -> str:
    """Returns the text of a program in `examples/results/`."""
    return (PROGRAMS / name).read_text(encoding="utf-8")


class Election:
    """An election that programs follow from the beginning."""

    def __init__(self, cluster: AnyCluster, folder: Path) -> None:
        self.cluster, self.folder = cluster, folder
        self.id = os.urandom(4).hex()
        self.key = f"lake/{self.id}"
        self.urls = {name.lower(): url.rstrip("/") for name, url in cluster.sites.urls.items()}
        (folder / "board.yaml").write_text(ELECTION.format(key=self.id))
        self.programs: list[subprocess.Popen[str]] = []

    def here(self, text: str) -> str:
        """The text of the guide with the addresses of this cluster."""
        text = EXAMPLE.sub(lambda found: self.urls[found[1]], text)
        return text.replace("lake/board", self.key)

    def must(self, *words: str) -> None:
        done = self.cluster.ballot(*words)
        assert done.returncode == 0, done.stderr

    def hold(self, site: subprocess.Popen[bytes]) -> None:
        """From its creation to the final result. The `first_site` is killed meanwhile."""
        self.must("create", str(self.folder / "board.yaml"))
        self.must("open", self.key)
        for voter, choice in enumerate(("ann", "ben", "ann")):
            self.must("cast", self.key, "--credential", f"v{voter}", choice)
        site.kill()
        self.must("close", self.key)
        self.must("certify", self.key)

    def follow(self, *more: str, **environ: str) -> subprocess.Popen[str]:
        pages = [f"{self.urls[name]}/elections/{self.key}" for name in ("ca", "mi")]
        program = subprocess.Popen(
            [sys.executable, "-m", "ballot", "follow", *pages, *more],
            cwd=self.folder,
            env={**os.environ, **environ},
            stderr=subprocess.PIPE,
            text=True,
        )
        self.programs.append(program)
        return program


def ended(program: subprocess.Popen[str]) -> str:
    """What it has told people. It does not outlive the test."""
    end = threading.Timer(SECONDS_MAX, program.kill)
    end.start()
    _, errors = program.communicate()
    end.cancel()
    assert program.returncode == 0, errors
    return errors


@pytest.fixture
def election(cluster: AnyCluster, tmp_path: Path) -> Iterator[Election]:
    election = Election(cluster, tmp_path)
    yield election
    for program in election.programs:
        if program.poll() is None:  # the test has failed
            program.kill()
            program.communicate()


@pytest.fixture
def first_site(cluster: MemoryCluster, election: Election) -> Iterator[subprocess.Popen[bytes]]:
    """The site at which programs begin to follow, as a process of this test."""
    with cluster.site_process("CA") as (site, url):
        election.urls["ca"] = url.rstrip("/")
        yield site


@pytest.mark.long
@IN_MEMORY
def test_a_short_program_follows_an_election_and_goes_on_at_another_site(
    election: Election, first_site: subprocess.Popen[bytes]
) -> None:
    script = election.here(example("events.py"))
    assert len(script.splitlines()) <= 45
    (election.folder / "follow.py").write_text(script)
    start = [sys.executable, str(election.folder / "follow.py")]
    with subprocess.Popen(start, stdout=subprocess.PIPE, text=True) as program:
        election.hold(first_site)
        output, _ = program.communicate(timeout=SECONDS_MAX)
    numbers = [line.split()[0] for line in output.splitlines() if line[0].isdigit()]
    assert numbers == ["1", "2", "3", "4"]


class Watched:
    """All that says who has won: files, a program, a plug-in, and the page for other web sites."""

    def __init__(self, election: Election) -> None:
        self.election, self.url = election, election.urls["mi"]
        self.public, self.seen = election.folder / "public", election.folder / "seen"
        election.follow("--folder", "public", "--state", "1")
        election.follow("--run", "cat >> seen; echo >> seen", "--state", "2")

    def read(self, path: str) -> str:
        return request(f"{self.url}{path}").page

    def file(self, name: str) -> str:
        """A file for a web site, or nothing if it is not there."""
        try:
            return (self.public / name).read_text()
        except FileNotFoundError:
            return ""

    def told(self) -> list[Any]:
        """What the program has got, with each change."""
        lines = self.seen.read_text().split("\n") if self.seen.exists() else [""]
        return [json.loads(line) for line in lines[:-1]]  # the last one may be half written

    def followers(self) -> dict[str, str]:
        """Whom the programs that follow the election name as the winner now, or nobody."""
        return {
            "result.json": _winner(json.loads(self.file("result.json") or "null")),
            "index.html": _named(self.file("index.html")),
            "program": _winner((self.told() or [{"result": None}])[-1]["result"]),
        }

    def site(self) -> dict[str, str]:
        """The same for the site."""
        key = self.election.key
        return {
            "plug-in": json.loads(self.read(f"/api/elections/{key}/figures/leader")).get(
                "value", ""
            ),
            "frame": _named(self.read(f"/elections/{key}/frame")),
            "page": _named(self.read(f"/elections/{key}")),
            "API": _winner(json.loads(self.read(f"/api/elections/{key}/results"))),
        }


def _winner(result: Any) -> str:
    return str(result["result"]["winners"][0]) if result and "result" in result else ""


def _named(page: str) -> str:
    found = re.search(r"(Ann|Ben|Cleo) (?:wins|has won)", page)
    return found[1].lower() if found else ""


@pytest.fixture
def leader_plug_in(monkeypatch: pytest.MonkeyPatch) -> None:
    """Gives the nodes in memory the plug-in that real ones find at their start."""
    module: dict[str, Any] = {}
    exec(LEADER, module)
    monkeypatch.setitem(plugins.installed(), "leader", module["Leader"])


@IN_MEMORY_AND_SHARED
@pytest.mark.usefixtures("leader_plug_in")
def test_nobody_names_the_winner_of_a_void_vote(election: Election) -> None:
    """Neither while it is void, nor during the repeat, nor after it."""
    election.must("create", str(election.folder / "board.yaml"))
    watched = Watched(election)

    def vote(*choices: str) -> None:
        election.must("open", election.key)
        for voter, choice in enumerate(choices):
            election.must("cast", election.key, "--credential", f"v{voter}", choice)
        election.must("close", election.key)

    def all_name(winner: str, *, never: str = "") -> None:
        if winner:
            waits.counted(election.cluster, election.key)
        assert {*(found := watched.site()).values()} == {winner}, found

        def same() -> bool:
            found = watched.followers()
            assert not never or never not in found.values(), found
            return {*found.values()} == {winner}

        eventually(same, within=SECONDS_MAX)

    vote("ann", "ann", "ann", "ben")
    all_name("ann")
    election.must("void", election.key)
    all_name("")
    assert not watched.file("result.csv")
    vote("ben")
    all_name("ben", never="ann")
    election.must("certify", election.key)
    all_name("ben", never="ann")
    for program in election.programs:
        ended(program)
    told = watched.told()
    void = [each["change"]["kind"] for each in told].index("election_invalidated")
    assert "ann" not in [_winner(each["result"]) for each in told[void:]]


class Chat(BaseHTTPRequestHandler):
    """Gets posts, and fails at the first one."""

    posts: ClassVar[list[str]] = []
    failed = False

    def do_POST(self) -> None:
        text = json.loads(self.rfile.read(int(self.headers["content-length"])))["text"]
        status, Chat.failed = (200 if Chat.failed else 500), True
        if status == 200:
            Chat.posts.append(text)
        self.send_response(status)
        self.end_headers()

    def log_message(self, format: str, *arguments: object) -> None:
        pass


@IN_MEMORY
@pytest.mark.long
def test_the_recipes_of_the_guide(election: Election, first_site: subprocess.Popen[bytes]) -> None:
    folder = election.folder
    for name in ("chat.sh", "commit.sh"):
        (folder / name).write_text(example(name))
        assert len(example(name).splitlines()) <= 10
    git = {
        f"GIT_{who}_{what}": "x@y.z"
        for who in ("AUTHOR", "COMMITTER")
        for what in ("NAME", "EMAIL")
    }
    subprocess.run(["git", "init", "--quiet"], cwd=folder, check=True)
    with HTTPServer(("127.0.0.1", 0), Chat) as chat:
        threading.Thread(target=chat.serve_forever, daemon=True).start()
        url = f"http://127.0.0.1:{chat.server_port}/hook"
        programs = [
            election.follow("--run", "sh chat.sh", "--state", "1", CHAT_URL=url),
            election.follow("--run", "sh commit.sh", "--state", "2", **git),
            election.follow("--folder", "public", "--state", "3"),
        ]
        election.hold(first_site)
        for program in programs:
            ended(program)
        chat.shutdown()
    assert len(Chat.posts) == 4 and "final" in Chat.posts[-1]
    title = json.loads((folder / "board.json").read_text())["election"]["definition"]["title"]
    assert all(post.startswith(f"{title}: ") for post in Chat.posts)
    log = subprocess.run(
        ["git", "log", "--oneline"], cwd=folder, capture_output=True, text=True, check=True
    )
    assert len(log.stdout.splitlines()) == 4
    assert json.loads((folder / "board.json").read_text())["result"]["result"]["winners"] == ["ann"]
    assert json.loads((folder / "public" / "result.json").read_text())["status"] == "certified"


@pytest.fixture
def database(tmp_path: Path, otp_start) -> Iterator[dict[str, str]]:
    """A PostgreSQL server, as a child of `otp`, in a folder of its own."""
    if shutil.which("initdb") is None or os.getuid() != 0:
        pytest.skip("needs PostgreSQL, and root to start it as another user")
    port, data = ports_in_a_row(1), Path("/tmp") / f"ballot-test-{os.getpid()}"
    as_user = ["setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups"]
    subprocess.run(
        [*as_user, "initdb", "--auth=trust", "-D", str(data)], check=True, capture_output=True
    )
    command = ["postgres", "-D", str(data), "-p", str(port), "-k", str(data), "-h", "127.0.0.1"]
    ready = otp.Ready(tcp=f"127.0.0.1:{port}")
    server = otp.ChildSpec("postgres", command=command, user="postgres", ready=ready)
    node = otp_start(otp.Supervisor("data", [server], max_restarts=100))
    where = {"PGHOST": "127.0.0.1", "PGPORT": str(port), "PGUSER": "postgres"}
    yield {**where, "PGDATABASE": "postgres", "node": node}
    node.close()
    shutil.rmtree(data)


@IN_MEMORY
@pytest.mark.long
def test_a_table_has_one_row_for_each_change(election: Election, database) -> None:
    node = database.pop("node")

    def kill() -> None:  # also if it is still starting after the last time
        eventually(lambda: node.which_children()[0].pid, within=SECONDS_MAX)
        with node.expect(otp.ChildExited, "data/postgres", timeout=SECONDS_MAX):
            node.kill("postgres")

    (election.folder / "fill.sql").write_text(example("fill.sql"))
    program = election.follow(
        "--run", "psql --quiet --set ON_ERROR_STOP=1 --file fill.sql", **database
    )
    election.must("create", str(election.folder / "board.yaml"))
    kill()
    election.must("open", election.key)
    kill()
    election.must("close", election.key)
    election.must("certify", election.key)
    ended(program)
    wanted = f"election = '{election.key}' and (number < 3 or result is not null)"
    select = f"select count(distinct number) from changes where {wanted}"
    query = ["psql", "--tuples-only", "--no-align", "--command", select]

    def rows() -> bool:
        done = subprocess.run(
            query, env={**os.environ, **database}, capture_output=True, text=True, check=False
        )
        return done.stdout.strip() == "4"

    eventually(rows, within=SECONDS_MAX)
