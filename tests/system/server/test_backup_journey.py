"""A real server is backed up while voting is open, lost, and restored."""

from __future__ import annotations

import os
import subprocess
import sys
from contextlib import closing

import msgspec
import pytest

from ballot.cluster.records import open_election_records
from ballot.office.database import OfficeStore, office_file
from ballot.report.opening_status import KEY_IS_LOCKED
from ballot.server.backup_file import read_lock, read_parts
from ballot.server.folder import open_folder
from ballot.server.options import ServerOptions
from otp.replication.messages import Record
from otp.testing import eventually
from tests.system.elections.clusters import SECONDS_MAX
from tests.system.server.servers import CODE, NAME, Server
from tests.system.visitors import waits
from tests.system.visitors.officers import PHRASE, Browser, seen
from tests.system.visitors.pages import ballot_page, request
from tests.system.visitors.secret_votes import SecretVote
from tests.system.visitors.voters import cast

pytest.importorskip("litestar")

MEMBERS = b"name\nZoe\nYan\nAbe\nBo\nCy\n"


def act(ann: Browser, path: str, action: str) -> None:
    form = {"action": action, "id": action.encode().hex().ljust(32, "0"), "reason": "Why not"}
    done = ann.send(path, {**form, "seen": seen(ann, path)})
    assert done.location == path, done.text


def sealed(server: Server, ann: Browser, title: str, **paper: str) -> tuple[str, str, list[str]]:
    """Returns the path of a new vote, its key, and the codes of its members."""
    path = ann.new_vote(title, contact="board@x.example", **paper)
    ann.send(f"{path}/members", {"revision": "1"}, file=MEMBERS)
    ann.seal(path)
    store, key = OfficeStore(office_file(server.run_dir, CODE)), path.removeprefix("/office/")
    codes = [member.code for member in store.members(key)]
    store.close()
    return path, key, codes


def secret(server: Server, ann: Browser, title: str) -> tuple[str, str]:
    """Returns the path and the key of a secret vote in which all members have voted."""
    path, key, codes = sealed(server, ann, title, secret="1")
    waits.keys_exchanged(server, [key])
    act(ann, path, "open")
    SecretVote.of_officers(server, key, codes=codes).cast([[1, 0, 0]])
    return path, key


def record(server: Server, key: str) -> Record:
    with closing(open_election_records(server.file.records_file)) as records:
        return records.read(key)


def kinds(server: Server, key: str) -> list[str]:
    server.run(lambda elections: elections.outcome(key))  # waits for its first writer
    answer = waits.answered(lambda: request(f"{server.url}api/elections/{key}/history"))
    return [change["kind"] for change in answer.json["changes"]]


@pytest.mark.long
@pytest.mark.very_long
def test_a_restored_server_has_its_results_and_its_fingerprint_and_says_what_is_missing(tmp_path):
    file = tmp_path / "votes.backup"
    _, lock = open_folder(tmp_path / "old", ServerOptions(url="http://127.0.0.1:1", name=NAME))
    os.close(lock)
    with (tmp_path / "old" / "node.yaml").open("a") as config:
        config.write("sleep_idle: 0.2\n")
    with Server(tmp_path / "old") as old:
        assert "there is no backup yet" in old.output()
        link = old.ballot("officer", "Ann").stdout.split()[-1]
        ann = Browser(old, CODE, link)
        final_path, final, codes = sealed(old, ann, "Roof")
        act(ann, final_path, "open")
        cast(old.url, final, codes[0], {"q1": "yes"})
        act(ann, final_path, "close")
        (result,) = waits.counted(old, final).values()
        act(ann, final_path, "certify")
        path, key, (early, late, *_) = sealed(old, ann, "Garden")
        act(ann, path, "open")
        cast(old.url, key, early, {"q1": "yes"})
        (gym_path, gym), (opened_path, opened) = (secret(old, ann, t) for t in ("Gym", "Pool"))
        act(ann, opened_path, "close")
        waits.closed(old, [opened])
        private = old.working_key(gym)
        asleep = eventually(lambda: record(old, final).asleep, within=SECONDS_MAX)
        fingerprint = request(f"{old.url}api/community").json["fingerprint"]
        command = [sys.executable, "-m", "ballot", "backup", file, "--dir", old.run_dir]
        subprocess.run(command, input=PHRASE, text=True, check=True)
        cast(old.url, key, late, {"q1": "no"})
        old.power_cut()

    with file.open("rb") as source:
        content = msgspec.msgpack.encode([*read_parts(source, read_lock(source), PHRASE)])
    assert private
    assert private not in content

    with Server(tmp_path / "new", "--restore", str(file), typed=PHRASE) as new:
        assert request(f"{new.url}api/community").json["fingerprint"] == fingerprint
        (again,) = waits.counted(new, final).values()
        assert again.json["result"] == result.json["result"]
        assert kinds(new, final)[-1] == "election_validated"
        assert record(new, final).asleep == asleep
        assert kinds(new, key)[-2:] == ["election_opened", "restored"]
        assert "an officer must open their link" in " ".join(new.output().split())
        assert "void" not in new.output()
        waits.in_background(lambda: request(f"{new.url}elections/{gym}"), KEY_IS_LOCKED)
        ann = Browser(new, CODE, link)
        assert "must vote again" in ann.send(f"{path}/mail").text
        assert "If you voted after that time" in ballot_page(new.url, key).text
        cast(new.url, key, late, {"q1": "abstain"})
        act(ann, path, "close")
        (counted,) = waits.counted(new, key).values()
        assert counted.json["result"]["tally"] == {"yes": 1, "no": 0, "abstain": 1}
        assert kinds(new, key)[-2:] == ["restored", "election_closed"]

        assert "restored" in kinds(new, gym)
        act(ann, gym_path, "close")
        waits.closed(new, [gym])
        (counted,) = waits.counted(new, gym).values()
        assert counted.json["result"]["tally"]["yes"] == 5
        eventually(lambda: new.working_key(gym) is None, within=SECONDS_MAX)
        assert old.working_key(gym) == private  # a test restore leaves the real server alone
        assert "restored" in kinds(new, opened)
        (counted,) = waits.counted(new, opened).values()
        assert counted.json["result"]["tally"]["yes"] == 5
        act(ann, opened_path, "certify")
