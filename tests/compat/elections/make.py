"""Fills a new folder with what today's version stores, and with what later ones must find in it.

    python -m tests.compat.elections.make FOLDER

If a release stores something new, add it here, with a check that fails if it is overlooked.
"""

from __future__ import annotations

import asyncio
import json
import os
import shutil
import sys
import tempfile
from pathlib import Path
from typing import Any

from ballot.client import Elections, new_id
from ballot.cluster.embedded import find_cluster
from ballot.election.messages import (
    Ballot,
    CastBallot,
    Choice,
    InvalidateBallot,
    Recorded,
    ValidateBallot,
)
from tests.compat.elections.cluster import run, running
from tests.compat.elections.make_files import make_otp, make_plugin, make_state
from tests.compat.elections.make_meetings import archive_first_vote, make_meetings
from tests.compat.elections.make_votes import make_votes

SITE = """\
key: fair/site
title: Where shall we hold the fair?
method: irv
candidates:
  {heron: Heron Island, ferry: "Ferry Meadow, Alderbay", mill: Old Sawmill, pier: Nordpier „Möwe“}
voters: voters.txt
"""
PROJECTS = """\
key: fair/projects
title: Which project comes first?
method: approval
candidates: {roof: A new roof, garden: Community garden, van: Electric van}
"""
STATUTES = """\
key: fair/statutes
title: Shall the cooperative buy the old mill?
method: motion
candidates: {"yes": "Yes", "no": "No", abstain: Abstain}
rules: {threshold: 2/3, quorum: 10}
"""
FAIR = [["heron", "mill"]] * 15 + [["ferry"]] * 6 + [["ferry", "heron"]] * 5
FAIR += [["mill", "ferry", "heron"]] * 8 + [["pier", "mill", "ferry"]] * 6
"""No ties: a lot would depend on the time of the last ballot, which the check casts."""


async def ballots(folder: Path) -> None:
    token = (folder / "officer.token").read_text().strip()
    async with Elections(find_cluster(folder).socket_dirs, token=token) as elections:

        async def cast(key: str, name: str, kind: str, marks: list[list[str]]) -> None:
            choice = Choice(kind, tuple(map(tuple, marks)))
            command = CastBallot(
                command_id=new_id(), key=key, actor=name, ballot=Ballot(name, choice)
            )
            assert isinstance(await elections.command(command), Recorded)

        for i, ranking in enumerate(FAIR):
            await cast("fair/site", f"code-{i}", "r", [[id] for id in ranking])
        for i in range(30):  # "roof" and "van" have equally many: the lot decides
            await cast("fair/projects", f"p{i}", "a", [["roof", "garden"] if i % 2 else ["van"]])
        for i in range(24):
            await cast("fair/statutes", f"s{i}", "v", [["yes" if i % 4 else "no"]])
        await cast("fair/statutes", "s-away", "v", [["abstain"]])

    run("close", "fair/projects", "--run-dir", str(folder))
    run("close", "fair/statutes", "--run-dir", str(folder))
    async with Elections(find_cluster(folder).socket_dirs, token=token) as elections:
        for kind, name in ((InvalidateBallot, "s0"), (ValidateBallot, "s1")):
            command = kind(
                command_id=new_id(), key="fair/statutes", actor="officer", credential=name
            )
            assert isinstance(await elections.command(command), Recorded)


def make_cluster(data: Path, work: Path) -> None:
    folder = work / "cluster"
    with running(folder) as cluster:
        (work / "voters.txt").write_text("".join(f"code-{i}\n" for i in range(50)))
        for name, text in (("site", SITE), ("projects", PROJECTS), ("statutes", STATUTES)):
            (work / f"{name}.yaml").write_text(text)
            cluster.run("create", str(work / f"{name}.yaml"))
            cluster.run("open", f"fair/{name}")
        asyncio.run(ballots(folder))
        cluster.run("certify", "fair/statutes")
        expected: dict[str, Any] = {"results": {}, "exports": {}}
        votes = make_votes(data, cluster)
        votes["meetings"] = make_meetings(data, cluster, votes)
        final = [each["key"] for each in votes["meetings"]["final"]]
        for key in ("fair/projects", "fair/statutes", *final):
            name = key.partition("/")[2]
            expected["results"][key] = cluster.json("results", key)
            cluster.run("export", key, str(data / "export" / name))
            expected["exports"][name] = json.loads(
                run("count", str(data / "export" / name), "--json")
            )
        expected["results"]["lake/council"] = cluster.json("results", "lake/council")
        status = cluster.json("status")["elections"]
    archive_first_vote(folder, votes["meetings"]["archived"]["key"])
    shutil.copytree(folder, data / "cluster")
    expected["votes"] = votes
    for file in (
        *data.glob("cluster/*.yaml"),
        *data.glob("logs/*.link"),
    ):  # no paths of this machine
        text = file.read_text().replace(str(data), "/srv/club").replace(str(work), "/srv/club")
        file.write_text(text)
    for name in ("site", "projects", "statutes"):
        shutil.copy(work / f"{name}.yaml", data / "files")
    shutil.copy(work / "voters.txt", data / "files")
    kept = {
        "status",
        "casted_ballots",
        "validated_ballots",
        "invalidated_ballots",
        "round",
        "version",
    }
    expected["status"] = {k: {f: v for f, v in e.items() if f in kept} for k, e in status.items()}
    (data / "expected.json").write_text(json.dumps(expected, indent=1, sort_keys=True))


def main(data: Path) -> None:
    if data.exists():
        raise SystemExit(f"{data} exists already; name a new folder")
    for name in ("files", "export"):
        (data / name).mkdir(parents=True)
    os.environ.setdefault("BALLOT_WRITER_SECONDS", "3")  # as in tests/conftest.py
    # /tmp may be in RAM, where the product refuses to store data.
    with tempfile.TemporaryDirectory(prefix="compat", dir="/var/tmp") as name:
        work = Path(name)
        os.environ["OTP_RUNS_DIR"] = str(work / "otp-logs")
        make_otp(data, work)
        os.environ["OTP_RUNS_DIR"] = str(work / "otp")
        make_state(data, work / "otp")
        make_plugin(data)
        make_cluster(data, work)


if __name__ == "__main__":
    if len(sys.argv) != 2:
        raise SystemExit("usage: python -m tests.compat.elections.make FOLDER")
    main(Path(sys.argv[1]).resolve())
