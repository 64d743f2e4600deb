"""The folder and the backup of `ballot serve` open with the votes that `server.py` has saved."""

import json

import pytest

from tests.compat.releases import archives
from tests.compat.stores.server import Club, signed_restores


@pytest.mark.parametrize("archive", archives("-stores", since="741cc1c4"))
def test_the_folder_opens(data):
    with Club(data / "server") as club:
        check_votes(club, data)


@pytest.mark.parametrize("archive", archives("-stores", since="741cc1c4"))
@pytest.mark.long
@pytest.mark.sampled(3)
def test_a_backup_is_restored(data):
    with Club(data / "restored", "--restore", str(data / "votes.backup")) as club:
        check_votes(club, data)


@pytest.mark.parametrize("archive", archives("-stores", since="6158690a"))
@pytest.mark.long
@pytest.mark.sampled(5)
def test_an_earlier_restore_stays_in_the_signed_export(data):
    with Club(data / "restored-earlier") as club:
        club.download(data / "now.zip")
    assert signed_restores(data / "now.zip") == signed_restores(data / "restored.zip")


def check_votes(club, data):
    saved = json.loads((data / "stores.json").read_text())["final"]
    final = club.result("club/final")
    assert {key: final.get(key) for key in saved} == saved
    club.command("cast", "club/open", "--credential", "voter-9", "b")
    club.command("close", "club/open")
    now = club.result("club/open")
    assert (now["winners"], now["ballots"]) == (["a"], 5)
