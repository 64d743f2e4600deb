"""A secret vote that is open on a single server of 0.9.0 finishes after the upgrade."""

import csv
import os
import re
import shutil
import subprocess
import sys
from contextlib import closing

import pytest

pytest.importorskip("litestar")

from ballot.web.secret.key_file import KeyFile, keys_file
from tests.support.earlier import code_of
from tests.system.server.servers import CODE, Server
from tests.system.server.test_backup_journey import MEMBERS, act, secret
from tests.system.visitors import waits
from tests.system.visitors.officers import PHRASE, Browser
from tests.system.visitors.secret_votes import SecretVote

VERSION_0_9_0 = "b02f575b"


def test_it_keeps_its_key_in_the_folder_and_later_backups_rescue_it(tmp_path):
    def ballot(*words, **environ):
        command = [sys.executable, "-P", "-m", "ballot", *words, "--dir", server.run_dir]
        options = {"input": PHRASE, "text": True, "env": os.environ | environ}
        return subprocess.check_output(command, stderr=subprocess.STDOUT, **options)

    def finish(server, officer):
        act(officer, path, "close")
        (result,) = SecretVote.of_officers(server, key).results()
        assert result.tally["yes"] == 5

    code = code_of(VERSION_0_9_0, tmp_path)
    earlier = {"PYTHONPATH": str(code), "PYTHONSAFEPATH": "1"}
    with Server(tmp_path / "votes", **earlier) as server:
        link = re.findall(r"http\S+", ballot("officer", "Ann", **earlier))[-1]
        ann = Browser(server, CODE, link)
        path = ann.new_vote("Roof", contact="board@x.example", secret="1")
        ann.send(f"{path}/members", {"revision": "1"}, file=MEMBERS)
        ann.seal(path)
        key = path.removeprefix("/office/")
        waits.keys_exchanged(server, [key])
        act(ann, path, "open")
        links = ann.send(f"{path}/links", {"who": "all", "form": "table"}).page
        codes = [row[2] for row in csv.reader(links.splitlines()[1:])]
        SecretVote.of_officers(server, key, codes=codes[:3]).cast([[1, 0, 0]])
        server.stop()
        assert server.file.key_dir is None

        shutil.rmtree(code)  # the upgrade: Python now finds this version
        server.start()
        warning = f"cannot rescue the secret vote {key}"
        assert warning in ballot("backup", tmp_path / "votes.backup")
        waits.answered(lambda: ann.send(path))  # her browser is still signed in
        SecretVote.of_officers(server, key, codes=codes[3:]).cast([[1, 0, 0]])
        assert warning not in ballot("backup", tmp_path / "votes.backup")
        _, new = secret(server, ann, "Garden")
        with closing(KeyFile(keys_file(server.run_dir, CODE))) as old_file:
            assert (old_file.has_key(key), old_file.has_key(new)) == (True, False)
        assert (server.working_key(key), bool(server.working_key(new))) == (None, True)
        finish(server, ann)

    restore = ("--restore", str(tmp_path / "votes.backup"))
    with Server(tmp_path / "restored", *restore, typed=PHRASE) as restored:
        restored.run(lambda elections: elections.outcome(key))  # waits for the writer
        finish(restored, Browser(restored, CODE, link))
