"""The previous release refuses the votes that it would count differently, wherever it meets one."""

import asyncio
import re
from pathlib import Path

import pytest

from ballot.client import Elections
from ballot.cluster.versions import upgrade_first
from ballot.election import messages as m
from ballot.files.export.folder import load
from tests.compat.stores.nodes import wait_for
from tests.compat.stores.server import PASSPHRASE, Club, back_up
from tests.otp.programs import run_python
from tests.support.earlier import PREVIOUS_RELEASE, ROOT, code_of, git
from tests.system.elections.clusters import SECONDS_MAX, ballot
from tests.system.elections.mixed_cluster import NODES, TOKEN, mixed
from tests.system.elections.polls import Poll

__all__ = ["mixed"]  # a fixture

pytestmark = [pytest.mark.long, pytest.mark.xdist_group("newer-rules")]

VOTES = {
    "meek": ("method: stv-meek\nseats: 2", "a b"),
    "bloc": ("method: star\nseats: 2", "a=5 b=3"),
    "turnout": ("method: irv\nrules: {min_turnout: 20 members}", "a"),
    "vacant": ("method: approval\nseats: 2", "a c"),
    "plain": ("method: star", "a=5 b=3"),
}
"""The rules and the only ballot of each vote."""
NEWER = ("meek", "bloc", "turnout", "vacant")
TOO_NEW = "newer version|'key_dir' is not a key"
WINNERS = [("a", "b"), ("a", "b"), (), ("a", "c")]


@pytest.fixture(scope="module")
def earlier(tmp_path_factory):
    folder = code_of(PREVIOUS_RELEASE, tmp_path_factory.mktemp("code"))
    (folder / "verify.py").write_bytes(
        git(PREVIOUS_RELEASE, "show", f"{PREVIOUS_RELEASE}:examples/verify.py")
    )
    return folder


@pytest.fixture(scope="module")
def saved(tmp_path_factory):
    """A folder with today's server, its backup, and all exports of each vote."""
    folder = tmp_path_factory.mktemp("new")
    with Club(folder / "server", "--url", "https://vote.club.example", "--name", "Club") as club:
        for name, (rules, choice) in VOTES.items():
            key, file = f"club/{name}", folder / "vote.yaml"
            last = "{name: C, none_of_the_above: true}" if name == "vacant" else "C"
            candidates = f"candidates: {{a: A, b: B, c: {last}}}"
            file.write_text(f"key: {key}\ntitle: T\n{candidates}\n{rules}\n")
            club.command("create", str(file))
            club.command("open", key)
            club.command("cast", key, "--credential", "ann", *choice.split())
            club.command("close", key)
            club.command("export", key, str(folder / name))
            for kind in ("export.zip", "vote.zip"):
                download(club, f"api/elections/{key}/{kind}", folder / f"{name}-{kind}")

        back_up(club, folder / "backup")
    return folder


def download(club: Club, path: str, file: Path) -> None:
    """Saves an export as soon as it is signed."""

    def verify() -> int:
        file.write_bytes(club.fetch(path))
        return ballot("verify", str(file)).returncode

    wait_for(verify, 0)


@pytest.mark.parametrize("name", VOTES)
def test_all_new_exports_are_refused(earlier, saved, name):
    for program, file, refusal in (
        ("-m ballot count", name, 2),
        ("-m ballot verify", f"{name}-export.zip", 2),
        ("-m ballot verify", f"{name}-vote.zip", 2),
        ("verify.py", f"{name}-export.zip", 3),
        ("verify.py", f"{name}-vote.zip", 3),
    ):
        done = run_python(*program.split(), str(saved / file), cwd=earlier)
        said = done.stdout + done.stderr
        assert done.returncode == refusal, said
        assert re.search(r"ballot-election/6|result\.rules", said), said


def test_a_backup_is_refused(earlier, saved, tmp_path):
    words = ("serve", "--dir", str(tmp_path / "server"), "--restore", str(saved / "backup"))
    done = run_python("-m", "ballot", *words, cwd=earlier, input=PASSPHRASE, start_new_session=True)
    assert done.returncode != 0
    assert re.search(TOO_NEW, done.stderr)


def test_a_downgraded_server_refuses_to_start_and_loses_nothing(earlier, saved):
    words = ("serve", "--dir", str(saved / "server"))
    done = run_python("-m", "ballot", *words, cwd=earlier, timeout=SECONDS_MAX)
    assert done.returncode != 0
    assert re.search(TOO_NEW, done.stderr)

    with Club(saved / "server") as club:
        winners = [tuple(club.result(f"club/{name}")["winners"]) for name in NEWER]
    assert winners == WINNERS


def test_an_older_node_holds_such_votes_back_and_never_writes_one(earlier, saved, mixed):
    mixed.start(ROOT, *NODES)
    sockets = [*map(mixed.socket_dir, NODES)]
    exports = [load(saved / name) for name in NEWER]

    async def vote() -> None:
        async with Elections(sockets, token=TOKEN) as elections:
            polls = [Poll(mixed, elections) for _ in exports]
            for poll, data in zip(polls, exports, strict=True):
                await poll.must(m.CreateElection(**poll.head(), definition=data.definition))
                await poll.must(m.OpenElection(**poll.head()))
                await poll.five()
            older = await polls[NEWER.index("bloc")].writer()

        await asyncio.to_thread(mixed.replace, older, earlier)
        async with Elections(sockets, token=TOKEN) as elections:
            winners = []
            for before, data in zip(polls, exports, strict=True):
                new = Poll(mixed, elections)
                refused = await new.ask(m.CreateElection(**new.head(), definition=data.definition))
                assert refused == m.Refused("older_version", upgrade_first([older]))

                poll = Poll(mixed, elections, before.key)
                cast = m.Ballot("ann", data.groups[0].choice)
                await poll.must(m.CastBallot(**poll.head("ann"), ballot=cast))
                await poll.must(m.CloseElection(**poll.head()))
                await poll.five()
                assert await poll.writer() != older
                winners.append((await elections.outcome(poll.key, count=True)).result.winners)
            assert winners == WINNERS

    asyncio.run(vote())
