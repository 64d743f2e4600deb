"""Runs elections, and collects what programs read: `--json`, exported files, the sites' API."""

import json
import os
from pathlib import Path
from typing import Any
from unittest import mock
from urllib.parse import urlsplit
from urllib.request import urlopen

from otp.testing import eventually
from tests.ballot.web.sites import get
from tests.compat.elections.cluster import Cluster, run, running
from tests.compat.sandbox import sandbox
from tests.compat.surface.files import Surface
from tests.compat.surface.schemas import schema_surface
from tests.compat.surface.shapes import json_lines, shape
from tests.otp.programs import run_python, write

SECONDS_MAX = 120

FOR_EVERYBODY = "{key: a/b, title: T, method: irv, candidates: {x: X, y: Y, z: Z}}"
WITH_VOTERS = "{key: a/v, title: T, method: motion, candidates: {'yes': Y, 'no': N}, voters: v.txt}"
WITH_MEMBERS = """\
key: a/p
title: T
people: m.csv
closes: 2099-01-31 18:00
questions:
  - {title: A, method: irv, candidates: {x: X, y: {name: Y, about: why}}}
  - {title: B, method: star, candidates: {x: X, y: Y}}
"""
MEMBERS = "name,email\nA,a@club.example\nB,b@club.example\n"
JSON_ROUTES = (
    "/api/community",
    "/api/elections",
    "/api/elections/a/b",
    "/api/elections/a/b/results",
    "/api/elections/a/p/history",
    "/api/elections/a/p-1/figures",
)


def ballot_outputs() -> Surface:
    with sandbox() as work, running(work / "cluster") as cluster:
        site = cluster.sites["CA"]
        outputs = _election(cluster, work) | _vote_of_members(cluster, work) | _follow(site, work)
        outputs |= {f"GET {path}": json.loads(_fetch(site, path)) for path in JSON_ROUTES}
        ballots, results = "/api/elections/a/p-1/ballots.csv", "/api/elections/a/b/results.csv"
        outputs[f"GET {ballots}"] = _columns(_fetch(site, ballots))
        found = schema_surface(("openapi",), json.loads(_fetch(site, "/api/openapi.json")))
        found[(f"GET {results}",)] = {"header": _fetch(site, results).partition("\r")[0]}
        outputs["verify"] = eventually(lambda: _verified(site, work), within=SECONDS_MAX)
        found |= _failures(cluster)
        found["follow --run: variables", "INHERITED"] = {"value": (work / "inherited").read_text()}
        outputs |= _operations(cluster, work)
    for name, value in outputs.items():
        found |= shape((name,), value)
    return found


def _election(cluster: Cluster, work: Path) -> dict[str, object]:
    write(work, b_yaml=FOR_EVERYBODY, v_yaml=WITH_VOTERS, v_txt="a\nb\n")
    outputs = {
        "create": cluster.json("create", work / "b.yaml"),
        "create with voters": cluster.json("create", work / "v.yaml"),
        "add-voters": cluster.json("add-voters", "a/v", work / "v.txt"),
        "open": cluster.json("open", "a/b"),
        "cast": cluster.json("cast", "a/b", "x", "y", "--credential", "1"),
        "cast 2": cluster.json("cast", "a/b", "y", "--credential", "2"),
        "cast 3": cluster.json("cast", "a/b", "z", "x", "--credential", "3"),
        "close": cluster.json("close", "a/b"),
        "results": cluster.json("results", "a/b"),
        "certify": cluster.json("certify", "a/b"),
        "status of one": cluster.json("status", "a/b"),
        "status": eventually(lambda: _status(cluster), within=SECONDS_MAX),
        "nodes list": list(cluster.json("nodes", "list").values()),
        "export": cluster.json("export", "a/b", work / "export"),
        "count": json.loads(run("count", work / "export", "--json")),
    }
    for path in (work / "export").iterdir():
        parse = json_lines if path.suffix == ".jsonl" else json.loads
        outputs[f"export/{path.name}"] = parse(path.read_text())
    return outputs


def _status(cluster: Cluster) -> dict[str, list[Any]] | None:
    """Returns None until all sites have started and answer."""
    # The names of nodes and elections are keys here, but no part of the surface.
    status = {key: list(named.values()) for key, named in cluster.json("status").items()}
    return status if all(site["version"] for site in status.get("sites", ())) else None


def _vote_of_members(cluster: Cluster, work: Path) -> dict[str, object]:
    write(work, p_yaml=WITH_MEMBERS, m_csv=MEMBERS)
    links = work / "m-links.csv"
    return {
        "create with links": cluster.json("create", work / "p.yaml"),
        "add-voters with links": cluster.json("add-voters", "a/p", work / "m.csv"),
        "remove-voters": cluster.json("remove-voters", "a/p", "b@club.example", "--links", links),
        "officer": cluster.json("officer", "Ann Lee"),
        "officer --remove": cluster.json("officer", "Ann Lee", "--remove"),
        "open questions": cluster.json("open", "a/p"),
        "extend": cluster.json("extend", "a/p", "2099-02-01 18:00"),
        "close questions": cluster.json("close", "a/p"),
        "results of questions": cluster.json("results", "a/p"),
        "certify questions": cluster.json("certify", "a/p"),
        "links file": _columns(links.read_text()),
    }


def _operations(cluster: Cluster, work: Path) -> dict[str, object]:
    """These come last, since they change the writers."""
    write(work, o_yaml=FOR_EVERYBODY.replace("a/b", "a/o"))
    cluster.run("create", work / "o.yaml")
    cluster.run("open", "a/o")
    cluster.run("close", "a/o")
    node = cluster.json("status", "a/o")[-1]["node"]
    return {
        "void": cluster.json("void", "a/o"),
        "move": cluster.json("move", "a/o", node),
        "nodes drain": cluster.json("nodes", "drain", node, "--timeout", SECONDS_MAX),
        "nodes drain --undo": cluster.json("nodes", "drain", node, "--undo"),
        "recover --all": cluster.json("recover", "--all"),
        "recover --records": _without_nodes(cluster.json("recover", "--records")["a/o"]),
    }


def _without_nodes(record: dict[str, Any]) -> dict[str, Any]:
    """The names of nodes are keys here, but no part of the surface."""
    return record | {"incarnations": list(record["incarnations"].values())}


def _failures(cluster: Cluster) -> Surface:
    """Returns exit codes. All other commands here must exit with 0."""
    lines = {
        "status: no such election": "status a/none",
        "cast: the election is closed": "cast a/b x --credential 4",
        "recover: nothing is lost": "recover a/b",
    }
    return {
        (name,): {"exit": cluster.ballot(*line.split(), "--json").returncode}
        for name, line in lines.items()
    }


def _follow(site: str, work: Path) -> dict[str, object]:
    follow = ("-m", "ballot", "follow", f"{site}/elections/a/p")
    command = 'cat >> changes; echo >> changes; printf %s "$INHERITED" > inherited'
    for options in (
        ("--run", command, "--state", "run.json"),
        ("--folder", "followed", "--state", "folder.json"),
    ):
        with mock.patch.dict(os.environ, INHERITED="from the caller"):
            done = run_python(*follow, *options, cwd=work, timeout=SECONDS_MAX)
        assert done.returncode == 0, done.stderr
    return {
        "follow --run": json_lines((work / "changes").read_text()),
        "follow --folder": {file.name: "" for file in work.glob("followed/[!.]*")},
    }


def _verified(site: str, work: Path) -> object:
    """Returns None while the export has too few signatures: other sites may still be counting."""
    file = work / "export.zip"
    with urlopen(f"{site}/api/elections/a/b/export.zip", timeout=SECONDS_MAX) as answer:
        file.write_bytes(answer.read())
    done = run_python("-m", "ballot", "verify", str(file), "--json", timeout=SECONDS_MAX)
    return json.loads(done.stdout) if done.returncode == 0 else None


def _fetch(site: str, path: str) -> str:
    status, text = get(urlsplit(site).port, path)
    assert status == 200, f"GET {path}: {status} {text}"
    return text.removeprefix("\N{BYTE ORDER MARK}")


def _columns(table: str) -> dict[str, str]:
    return dict.fromkeys(table.splitlines()[0].split(","), "")
