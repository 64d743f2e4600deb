"""`ballot serve`: writes its folder, a backup, and a server that was restored from the backup."""

import json
import shutil
import zipfile
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import urlopen

from tests.compat.stores.nodes import (
    SECONDS_MAX,
    wait_for,
)
from tests.otp.programs import run_python
from tests.system.elections.clusters import ballot
from tests.system.server.servers import Server

PASSPHRASE = "this passphrase protects nothing\n"


class Club(Server):
    """A server that keeps its saved address and name."""

    def __init__(self, folder: Path, *options: str) -> None:
        super().__init__(folder, typed=PASSPHRASE)
        self._first = ("--port", str(self.port), *options)

    def __exit__(self, *error) -> None:
        super().__exit__(*error)
        # These name paths of this machine, so they must not get into an archive.
        self._output.unlink()
        shutil.rmtree(self.state_home, ignore_errors=True)

    def command(self, *words: str) -> str:
        done = self.ballot(*words)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def result(self, key: str) -> dict[str, object]:
        return json.loads(self.command("results", key, "--json"))

    def fetch(self, path: str) -> bytes:
        try:
            with urlopen(self.url + path, timeout=SECONDS_MAX) as response:
                return response.read()
        except HTTPError as error:
            error.close()
            raise

    def download(self, file: Path) -> None:
        """Saves the export of the restored vote, as soon as it is signed."""

        def count_restores() -> int:
            file.write_bytes(self.fetch("api/elections/club/open/export.zip"))
            return len(signed_restores(file))

        wait_for(count_restores, 1)


def back_up(server: Server, file: Path | str) -> None:
    words = ("-m", "ballot", "backup", str(file), "--run-dir", str(server.run_dir))
    # Without a terminal, the passphrase comes from the standard input.
    done = run_python(*words, input=PASSPHRASE, start_new_session=True, timeout=SECONDS_MAX)
    assert done.returncode == 0, done.stderr


def signed_restores(file: Path) -> list[object]:
    done = ballot("verify", str(file), "--fingerprints", str(file.with_name("server.txt")))
    assert done.returncode == 0, done.stdout + done.stderr
    with zipfile.ZipFile(file) as content:
        return json.loads(content.read("counts.json"))["restores"]["events"]


def make_servers(data: Path) -> dict[str, object]:
    """Returns the result of the final vote."""
    backup = str(data / "votes.backup")
    with Club(data / "server", "--url", "https://vote.club.example", "--name", "Club") as club:
        for key in ("club/final", "club/open"):
            (data / "vote.yaml").write_text(
                f"key: {key}\ntitle: Chair\nmethod: irv\ncandidates: {{a: A, b: B}}\n"
            )
            club.command("create", str(data / "vote.yaml"))
            club.command("open", key)
            for n, choice in enumerate("aaab"):
                club.command("cast", key, "--credential", f"voter-{n}", choice)
        club.command("close", "club/final")
        club.command("certify", "club/final")
        final = club.result("club/final")
        back_up(club, backup)
    with Club(data / "restored-earlier", "--restore", backup) as club:
        club.command("close", "club/open")
        club.command("certify", "club/open")
        community = json.loads(club.fetch("api/community"))
        (data / "server.txt").write_text(f"{community['name']} {community['fingerprint']}\n")
        club.download(data / "restored.zip")
    return final
