"""The CPU time of the officers' page of a vote with 3,000 members, which counts unsent invitations.

The floor is version 0.4.0, which does not count them. Two servers take turns, and each figure is
the median CPU time of a page, in all processes of its server. The vote has a single motion: more
questions would add to the rest of the page, but not to the count.
"""

from __future__ import annotations

import os
import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from typing import Final
from urllib.request import urlopen

import psutil
from msgspec.structs import replace

from ballot.cluster.embedded import default_run_dir
from ballot.office.database import OfficeStore
from ballot.office.mail.mail_texts import new_mails
from benchmarks.cost.table import RELEASED_COMMIT
from benchmarks.office import WAIT_SECONDS_MAX, Desk
from benchmarks.report import Results, at_most_times, note, repeats, run
from benchmarks.support.clusters import BASE_PORT
from benchmarks.support.cpu import seconds_with_children
from benchmarks.support.versions import packages
from otp.testing import eventually

MEMBERS: Final = 3_000
TURNS, TURNS_QUICK = 100, 15
SENT: Final = {"all waiting": 0, "half sent": MEMBERS // 2, "all sent": MEMBERS}


class Vote:
    """An open vote on one server, with an invitation for each member in the queue."""

    def __init__(self, pid: int, desk: Desk, store: OfficeStore) -> None:
        self._desk, self._store, self._key = desk, store, desk.open_vote(MEMBERS)
        vote = store.vote(self._key)
        assert vote is not None
        store.add_mails(new_mails("invitation", vote, store.members(self._key), 0))
        main = psutil.Process(pid)
        self._processes = [main, *main.children(recursive=True)]

    def mark_sent(self, count: int) -> None:
        """Saves the first invitations as sent: the server has no mail server."""
        with self._store.change():
            for mail in self._store.mails(self._key)[:count]:
                self._store.update_mail(replace(mail, state="sent"))

    def page(self) -> str:
        """Opens the page of the vote."""
        return self._desk.send(f"/office/{self._key}")[2]

    def page_ms(self) -> float:
        """Returns the CPU time of one page."""
        before = sum(map(seconds_with_children, self._processes))
        self.page()
        return 1000 * (sum(map(seconds_with_children, self._processes)) - before)


@contextmanager
def serving(package: Path, port: int) -> Iterator[Vote]:
    """Runs `ballot serve` from a folder with the packages."""
    (on_disk := default_run_dir("benchmarks")).mkdir(parents=True, exist_ok=True)
    with TemporaryDirectory(dir=on_disk) as folder:
        url, where = f"http://127.0.0.1:{port}", ["--dir", f"{folder}/votes"]
        env = {**os.environ, "XDG_STATE_HOME": folder, "PYTHONPATH": str(package)}
        ballot = [sys.executable, "-P", "-m", "ballot"]
        words = [*ballot, "serve", *where, "--url", url, "--name", "Club"]
        with subprocess.Popen(words, env=env, stdout=sys.stderr) as process:
            try:
                eventually(
                    lambda: _answers(url), within=WAIT_SECONDS_MAX, ignoring=(OSError,), what=url
                )
                said = subprocess.check_output([*ballot, "officer", "Ann", *where], env=env)
                (token,) = re.findall(r"/office#(\S+)", said.decode())
                (file,) = Path(folder).rglob("office-*.sqlite")
                with closing(OfficeStore(file)) as store:
                    yield Vote(process.pid, Desk(url, token), store)
            finally:
                process.terminate()


def _answers(url: str) -> bool:
    with urlopen(f"{url}/office", timeout=WAIT_SECONDS_MAX) as answer:
        return bool(answer.status == 200)


def measure(quick: bool) -> Results:
    """Asks both servers in turn, while more and more invitations have left."""
    figures, rows = {}, []
    with packages(RELEASED_COMMIT, "ballot", "supervisors.yaml") as found, ExitStack() as stack:
        if "earlier" not in found:
            note(f"vote_page: git does not have the commit {RELEASED_COMMIT} to compare with.")
            return {}, []
        votes = {
            name: stack.enter_context(serving(package, BASE_PORT + 92 + 2 * place))
            for place, (name, package) in enumerate(found.items())
        }
        for state, sent in SENT.items():
            times: dict[str, list[float]] = {name: [] for name in votes}
            for name, vote in votes.items():
                vote.mark_sent(sent)
                page = vote.page()
                if name == "today" and sent < MEMBERS and f": {MEMBERS - sent:,}." not in page:
                    raise RuntimeError(f"vote_page: the page has a wrong count with {state}")
            for _ in range(repeats(TURNS_QUICK) if quick else TURNS):
                for name, vote in votes.items():
                    times[name].append(vote.page_ms())
            figures[state] = ms = {name: median(each) for name, each in times.items()}
            question = f"vote_page: {MEMBERS:,} invitations, {state}; floor: 0.4.0"
            rows.append(at_most_times(question, "ms", ms["today"], ms["earlier"], 1.2))
    return {"page_ms": figures}, rows


if __name__ == "__main__":
    run("vote_page", __doc__, measure)
