"""Elections with codes: a ballot from the page of a site, and the CPU time of codes.

The floor of a ballot by HTTP is the smallest page of the same site, and the same command from
`ballot.client`. The floor of the CPU time is an election with a list of credentials. All
measurements of a row alternate.
"""

from __future__ import annotations

import asyncio
import html
import itertools
import os
import re
import sys
from collections.abc import Iterator, Sequence
from http.client import HTTPConnection
from time import perf_counter
from typing import Final, Literal
from urllib.parse import urlencode, urlsplit

import msgspec

from ballot.client import Elections, new_id
from ballot.cluster.embedded import Cluster
from ballot.cluster.node import ClusterError
from ballot.election.codes import new_code, normal_code
from ballot.election.messages import (
    AddVoters,
    Ballot,
    CastBallot,
    Choice,
    Command,
    CreateElection,
    OpenElection,
    Recorded,
    credential_hash,
)
from ballot.files.export import folder
from benchmarks.report import Results, at_most_times, percentile, run
from benchmarks.support.clusters import INFLIGHT, cpu_seconds, new_cluster, processes

SITE: Final = "CA"
VOTES, VOTES_QUICK = 1_000, 100
PAIRS, PAIRS_QUICK = 60, 20
BALLOTS: Final = 1_000
"""Of one election, before it is the other one's turn."""
VOTERS_IN_COMMAND: Final = 20_000

Roll = Literal["listed", "codes"]
ROLLS: Final[tuple[Roll, ...]] = ("listed", "codes")

_keys = itertools.count(1)


def connect(cluster: Cluster) -> Elections:
    """Returns a client of all nodes, with the rights of an officer."""
    return Elections([cluster.socket_dir(node) for node in cluster.nodes], token=cluster.token)


async def open_election(elections: Elections, roll: Roll, count: int) -> tuple[str, list[str]]:
    """Opens an election for so many people. Returns its key and their credentials."""
    key = f"votes/{next(_keys)}"
    definition = folder.load(folder.SAMPLE).definition
    credentials = [str(normal_code(new_code(os.urandom(10)))) for _ in range(count)]
    hashes = tuple(map(credential_hash, credentials))
    commands: tuple[Command, ...] = (
        CreateElection(
            command_id=new_id(),
            key=key,
            actor="officer",
            definition=msgspec.structs.replace(definition, roll=roll),
        ),
        *(
            AddVoters(command_id=new_id(), key=key, actor="officer", credentials=some)
            for some in _parts(hashes, VOTERS_IN_COMMAND)
        ),
        OpenElection(command_id=new_id(), key=key, actor="officer"),
    )
    for command in commands:
        answer = await elections.command(command)
        if not isinstance(answer, Recorded):
            raise RuntimeError(f"votes: {key} was not opened: {answer.text}")
    return key, credentials


def _parts[T](items: Sequence[T], size: int) -> list[tuple[T, ...]]:
    return [tuple(items[start : start + size]) for start in range(0, len(items), size)]


def vote(key: str, credential: str, choice: Choice) -> CastBallot:
    """Returns the command for one ballot."""
    ballot = Ballot(credential, choice)
    return CastBallot(command_id=new_id(), key=key, actor="voter", ballot=ballot)


# ------------------------------------------------------------ by HTTP


class Browser:
    """One connection to a site."""

    def __init__(self, url: str, key: str) -> None:
        self._connection = HTTPConnection(urlsplit(url).netloc)
        self._path = f"/vote/{key}"

    def get(self, path: str) -> None:
        """Loads a page."""
        self._connection.request("GET", path)
        self._connection.getresponse().read()

    def send(self, form: dict[str, str]) -> str:
        """Sends a form, and returns the next page."""
        headers = {"content-type": "application/x-www-form-urlencoded"}
        self._connection.request("POST", self._path, urlencode(form), headers)
        return self._connection.getresponse().read().decode()


async def by_http(cluster: Cluster, count: int) -> list[tuple[float, float, float]]:
    """Returns (ballot from the page, smallest page, same command) in seconds, of each voter."""
    times = []
    async with connect(cluster) as elections:
        key, credentials = await open_election(elections, "codes", 2 * count)
        candidate = folder.load(folder.SAMPLE).definition.contest.candidates[0].id
        browser = Browser(cluster.sites.urls[SITE], key)
        while 'name="code"' not in browser.send({}):
            await asyncio.sleep(0.1)  # the site has not read the new election yet
        for one, other in _parts(credentials, 2):
            page = browser.send({"code": one, f"q1.{candidate}": "1", "action": "check"})
            fields = re.findall(r'<input type="hidden" name="(.*?)" value="(.*?)">', page)
            form = {html.unescape(name): html.unescape(value) for name, value in fields}
            began = perf_counter()
            page = browser.send({**form, "action": "cast"})
            cast = perf_counter()
            if "in the box" not in page:
                raise RuntimeError("votes: a ballot is not in the box")
            browser.get("/health")
            smallest = perf_counter()
            await elections.command(vote(key, other, Choice("r", ((candidate,),))))
            times.append((cast - began, smallest - cast, perf_counter() - smallest))
    return times


# ------------------------------------------------------------ CPU time


async def cpu_of_ballots(cluster: Cluster, pairs: int) -> dict[Roll, list[float]]:
    """Returns the CPU time for one ballot in each round, in microseconds.

    The two elections take turns in short rounds, since the speed of a machine drifts. The first
    pair does not count: new processes copy pages of their zygote.
    """
    used: dict[Roll, list[float]] = {roll: [] for roll in ROLLS}
    async with connect(cluster) as elections:

        async def client(key: str, credentials: Iterator[str]) -> None:
            for credential in credentials:
                answer = await elections.command(vote(key, credential, Choice("r", ())))
                if not isinstance(answer, Recorded):
                    raise RuntimeError(f"votes: a ballot was refused: {answer.text}")

        count = (1 + pairs) * BALLOTS
        opened = {roll: await open_election(elections, roll, count) for roll in ROLLS}
        for pair in range(1 + pairs):
            for roll in ROLLS if pair % 2 else reversed(ROLLS):
                key, credentials = opened[roll]
                left = iter(credentials[pair * BALLOTS : (pair + 1) * BALLOTS])
                measured = processes(cluster)
                before = cpu_seconds(measured)
                await asyncio.gather(*(client(key, left) for _ in range(INFLIGHT)))
                if pair:
                    used[roll].append((cpu_seconds(measured) - before) / BALLOTS * 1e6)
    return used


def measure_codes(quick: bool) -> Results:
    """Ballots with codes and with listed credentials, on a cluster without sites."""
    with new_cluster() as cluster:
        cpu = asyncio.run(cpu_of_ballots(cluster, PAIRS_QUICK if quick else PAIRS))
    codes, listed = (percentile(cpu[roll], 0.5) for roll in ("codes", "listed"))
    title = "votes: CPU time of a ballot with a code"
    return {"cpu_us": cpu}, [at_most_times(title, "µs", codes, listed, 1.05)]


def measure_page(quick: bool) -> Results:
    """Ballots from the page of a site, and their floors."""
    with new_cluster(web=True) as cluster:
        cluster.sites.join()
        times = asyncio.run(by_http(cluster, VOTES_QUICK if quick else VOTES))
    page, smallest, command = (_median_ms(column) for column in zip(*times, strict=True))
    return {"vote_ms": page, "smallest_ms": smallest, "command_ms": command}, [
        at_most_times("votes: a ballot from the page", "ms", page, smallest + command, 1.5)
    ]


def _median_ms(seconds: Sequence[float]) -> float:
    return percentile(seconds, 0.5) * 1000


def main() -> None:
    """Measure and print."""
    try:
        run("votes", __doc__, {"page": measure_page, "codes": measure_codes})
    except ClusterError as error:
        sys.exit(f"votes: {error}")


if __name__ == "__main__":
    main()
