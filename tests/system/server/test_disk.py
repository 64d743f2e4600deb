"""A single server confirms only what is on its disk, and never goes on with less."""

from __future__ import annotations

import faulthandler
import re
import resource
import shutil
import subprocess
import threading
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

import psutil
import pytest

from ballot.client import CommandTimeout, new_id
from ballot.election.messages import (
    Ballot,
    CastBallot,
    CloseElection,
    Command,
    CreateElection,
    OpenElection,
    Recorded,
)
from ballot.requests import slug
from ballot.web.voting.ballot_states import STATES
from otp.testing import eventually
from tests.ballot.samples import definition, ranked
from tests.system.elections.clusters import SECONDS_MAX, ballot
from tests.system.server.servers import NAME, Server
from tests.system.visitors.voters import Box, Member

pytest.importorskip("litestar")

KEY = "club/board"
CUTS, CLIENTS, MEMBERS = 20, 4, 2_000
CALLS = (
    "fsync,fdatasync,pwrite64,writev,sendto,sendmsg,mkdirat,?mkdir,?rename,renameat,?link,linkat"
)
STRACE = ("strace", "-f", "--seccomp-bpf", "-qq", "-y", "-s", "4096", "-e", f"trace={CALLS}")


def command(kind: Any, **fields: Any) -> Any:
    return kind(command_id=new_id(), key=KEY, actor="officer", **fields)


def cast(credential: str) -> CastBallot:
    return command(CastBallot, ballot=Ballot(credential, ranked("a")))


def must(server: Server, *commands: Command) -> None:
    for each in commands:
        answer = server.run(lambda elections, c=each: elections.command(c, timeout=SECONDS_MAX))
        assert isinstance(answer, Recorded), answer


def must_open(server: Server) -> None:
    must(server, command(CreateElection, definition=definition()), command(OpenElection))


def is_not_confirmed(server: Server, credential: str) -> bool:
    with pytest.raises(CommandTimeout):
        server.run(lambda elections: elections.command(cast(credential), timeout=1))
    return True


def counted(server: Server) -> int:
    must(server, command(CloseElection))
    return server.run(lambda e: e.outcome(KEY, count=True, timeout=SECONDS_MAX)).result.ballots


def copy_folder(server: Server) -> Path:
    return Path(server.file.memory_dir, server.nodes[0], slug(KEY))


def can_trace() -> bool:
    words = [*STRACE, "true"]
    return (
        bool(shutil.which("strace"))
        and not subprocess.run(words, capture_output=True, check=False).returncode
    )


@pytest.fixture(scope="module")
def traced(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Server, Path]]:
    """A server with one ballot, and the file with its system calls, if `strace` works here."""
    folder = tmp_path_factory.mktemp("traced").resolve()
    calls = folder / "calls"
    before = (*STRACE, "-o", str(calls)) if can_trace() else ()
    with Server(folder / "votes", before=before) as server:
        must_open(server)
        must(server, cast("the-traced-voter"))
        yield server, calls

        # A stop freezes processes and then kills them, which can make strace exit with an error.
        server.power_cut()


def after(lines: list[str], start: int, pattern: str) -> int:
    """Returns the number of the first line from `start` on that has this pattern."""
    found = [n for n, line in enumerate(lines) if n >= start and re.search(pattern, line)]
    assert found, f"no {pattern} after line {start + 1}"
    return found[0]


def calls_of(file: Path) -> list[str]:
    """Returns the system calls until the third answer: that to the ballot."""
    if not file.exists():
        pytest.skip("needs the program `strace`, and the permission to use it")

    def until_answer() -> list[str]:
        lines = file.read_text().splitlines()
        saved = after(lines, 0, r"(pwrite64|writev)\(\d+<\S*data\.mdb>.*the-traced-voter")
        return lines[: 1 + after(lines, saved, r"send(to|msg)\(.*recorded")]

    return eventually(until_answer, within=SECONDS_MAX, ignoring=(AssertionError,))


@pytest.mark.xdist_group("traced-server")
def test_fdatasync_comes_before_the_answer(traced) -> None:
    server, file = traced
    lines, data = calls_of(file), re.escape(f"<{copy_folder(server)}/data.mdb>")
    saved = after(lines, 0, rf"{data}.*the-traced-voter")
    assert after(lines, saved, rf"fdatasync\(\d+{data}") < len(lines) - 1


@pytest.mark.xdist_group("traced-server")
def test_new_folders_the_id_and_the_token_are_on_the_disk_before_the_first_answer(traced) -> None:
    server, file = traced
    lines, folder, copy = calls_of(file), server.run_dir, copy_folder(server)
    first_answer = after(lines, 0, r"send(to|msg)\(.*recorded")
    small = [folder / n for n in ("node.yaml", "officer.token", "authkey", f"{server.nodes[0]}.id")]
    for path in (folder, *small, folder / "records.sqlite", *copy.parents[:2], copy):
        made = after(lines, 0, rf'(mkdir|rename|link)\w*\(.*"{re.escape(str(path))}"')
        assert after(lines, made, rf"sync\(\d+<{re.escape(str(path.parent))}>") < first_answer
        if path in small:
            assert after(lines, 0, rf"fsync\(\d+<{re.escape(str(path))}\.new>") < made


@pytest.mark.xdist_group("traced-server")
def test_a_command_that_fails_names_a_full_disk(traced, monkeypatch) -> None:
    server, _ = traced
    full = f"the disk that holds {server.run_dir} is full"
    assert full not in server.ballot("open", "club/none").stderr
    usage = shutil.disk_usage(server.run_dir)._replace(free=0)
    monkeypatch.setattr(shutil, "disk_usage", lambda _: usage)
    assert full in server.ballot("open", "club/none").stderr


@pytest.mark.xdist_group("traced-server")
def test_commands_find_the_server_without_options(traced, monkeypatch) -> None:
    server, _ = traced
    monkeypatch.setenv("XDG_STATE_HOME", str(server.state_home))
    about, link = ballot("officer", "Ann Lee").stdout.splitlines()
    assert about == f"personal link for Ann Lee, an officer of {NAME}:"
    assert link.startswith(f"{server.url}office#")


@pytest.mark.long
@pytest.mark.xdist_group("traced-server")
def test_a_confirmation_names_the_disk_and_no_nodes(traced) -> None:
    server, _ = traced
    done = server.ballot("cast", KEY, "--credential", "from-the-terminal", "a")
    assert done.stdout.endswith("of the log; it is saved on disk\n"), done


class PatientMember(Member):
    """Also sends a ballot again when the site does not know whether it has arrived."""

    def send(self, form: Mapping[str, str] | None, wanted: str) -> str:
        for _ in range(CUTS):
            if STATES["unknown"].heading not in (page := super().send(form, "")):
                break
        assert wanted in page, page
        return page


@pytest.mark.long
@pytest.mark.very_long
def test_twenty_power_cuts_lose_no_confirmed_ballot_and_need_no_command(tmp_path: Path) -> None:
    # Twenty starts may take minutes, and a dump of running threads can crash the interpreter.
    faulthandler.cancel_dump_traceback_later()
    with Server(tmp_path / "votes") as server, ThreadPoolExecutor(CLIENTS) as threads:
        box, stop = Box(server).open(MEMBERS), threading.Event()

        done = [0] * CLIENTS

        def client(number: int) -> None:
            for seed, code in enumerate(box.codes[number::CLIENTS]):
                if not stop.is_set():
                    PatientMember(box, code, seed).vote()
                    done[number] += 1

        def all_have_more(before: list[int]) -> bool:
            return all(done[n] > before[n] or clients[n].done() for n in range(CLIENTS))

        clients = [threads.submit(client, number) for number in range(CLIENTS)]
        try:
            for _ in range(CUTS):
                eventually(partial(all_have_more, [*done]), within=SECONDS_MAX)
                server.power_cut()
                server.start()
        finally:
            stop.set()
        for each in clients:
            each.result()
        box.close_by_schedule()
        box.check()


@pytest.mark.long
def test_a_damaged_copy_takes_no_ballots_until_a_person_continues_it(tmp_path: Path) -> None:
    with Server(tmp_path / "votes") as server:
        must_open(server)
        must(server, cast("first-voter"), cast("second-voter"))
        server.stop()  # the journal has both now
        data = copy_folder(server) / "data.mdb"
        data.write_bytes(data.read_bytes().replace(b"first-voter", b"First-voter"))
        server.start()
        waits = f"the election cannot continue until you run `ballot recover {KEY}`"
        eventually(lambda: waits in server.output(), within=SECONDS_MAX)
        assert is_not_confirmed(server, "too-early")
        assert data.parent.with_name(f"{data.parent.name}~damaged").is_dir()


@pytest.mark.long
def test_a_disk_that_takes_nothing_confirms_nothing_and_loses_nothing(tmp_path: Path) -> None:
    def limit_files(size: int) -> None:
        for _ in range(2):  # the second time for those that were forked meanwhile
            for process in server.processes():
                with suppress(psutil.NoSuchProcess):
                    process.rlimit(resource.RLIMIT_FSIZE, (size, hard))

    soft, hard = resource.getrlimit(resource.RLIMIT_FSIZE)
    with Server(tmp_path / "votes") as server:
        must_open(server)
        must(server, cast("before"))
        limit_files(8_192)  # the ballots of a copy come after two pages
        eventually(
            lambda: (
                is_not_confirmed(server, "meanwhile")
                and "free some space on the disk" in server.output()
            ),
            within=SECONDS_MAX,
        )
        limit_files(soft)
        must(server, cast("afterwards"))
        assert counted(server) in (2, 3)  # the one without an answer may have waited
