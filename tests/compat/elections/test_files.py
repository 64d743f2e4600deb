"""The files of each release that need no cluster: exports, trees, certificates, logs, state."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
from collections.abc import Iterator
from typing import Any

import pytest

from tests.compat.elections import counting_rules
from tests.compat.elections.checks import differences, without_texts
from tests.compat.elections.cluster import BALLOT, SECONDS_MAX, run
from tests.compat.elections.nodes import node, otp
from tests.compat.releases import archives


def since(release):
    return pytest.mark.parametrize("archive", archives("", since=release))


@since("9350c9e")
def test_exports_have_the_same_results(data, expected):
    for name, result in expected["exports"].items():
        found = json.loads(run("count", data / "export" / name, "--json"))
        assert [*differences(without_texts(result), found, name)] == []


@pytest.mark.parametrize("archive", archives("", after="3b931fd4"))
def test_exports_of_format_5_are_counted_by_their_rules(data, expected):
    keys = counting_rules.question_keys(expected["votes"]["meetings"]["rules"]["final"])
    for key, outcome in zip(keys, counting_rules.OUTCOMES, strict=True):
        folder = data / "export" / key.partition("/")[2]
        assert json.loads((folder / "election.json").read_text())["format"] == "ballot-election/5"
        assert [*differences(outcome, json.loads(run("count", folder, "--json")), key)] == []


@since("104c51b")
def test_signed_exports_are_verified(data, expected, monkeypatch):
    monkeypatch.chdir(data / "files")
    run("verify", "export.zip", "--fingerprints", "communities.txt")
    for each in expected["votes"].get("meetings", {}).get("final", ()):
        code = ["--code", each["code"]] if each["code"] else []
        run("verify", each["file"], "--all", "--fingerprints", "communities.txt", *code)


@pytest.mark.parametrize("archive", archives("", after="abe4c80f"))
def test_the_download_of_a_whole_vote_proves_the_same(data, expected, monkeypatch):
    monkeypatch.chdir(data / "files")
    whole = expected["votes"]["meetings"]["whole"]

    found = json.loads(run("verify", "vote.zip", "--code", whole["code"], "--json"))

    assert [*differences(whole["verified"], found)] == []


@since("9350c9e")
def test_the_tree_and_the_procfile_are_accepted(data):
    otp(data, "check", "tree.yaml")
    otp(data, "import", "Procfile")


@since("104c51b")
def test_the_file_of_a_ballot_node_is_accepted(data):
    words = [*BALLOT, "node", "--check", "--config", "node.yaml"]
    subprocess.run(words, cwd=data / "files", timeout=SECONDS_MAX, check=True)


@since("9350c9e")
def test_a_node_starts_with_the_certificates_and_shows_the_earlier_logs(data):
    certs, logs, tree = data / "certs", data / "logs", data.parent / "tree.yaml"
    own = {file.stem.removeprefix("own-"): file for file in sorted(logs.glob("own-*.log"))}
    lines = [
        "id: root",
        "node:",
        "  name: a",
        f"  tls: {{cert: {certs}/a.pem, key: {certs}/a.key, ca: {certs}/ca.pem}}",
        f"  logs: {{dir: {logs}}}",
        "children:",
        "  - {id: a, command: [sleep, '1000']}",
    ]
    lines += [
        f"  - {{id: {format}, command: [sleep, '1000'], logs: {{file: {file}, format: {format}}}}}"
        for format, file in own.items()
    ]
    tree.write_text("\n".join(lines))
    with node(data, tree):
        assert "text" in otp(data, "logs", "a")
        for format in own:
            assert f"{format} line" in otp(data, "logs", format)


@since("dcb899b7")
def test_children_of_stop_keep_stay_stopped_until_they_are_started(data):
    for file in (data / "state").iterdir():
        shutil.copy(file, os.environ["OTP_RUNS_DIR"])
    for wanted in (["w1", "web"], ["importer", "w1", "web"]):
        with node(data, "kept.yaml"):
            assert sorted(running(json.loads(otp(data, "tree", "--json")))) == wanted
            if "importer" not in wanted:
                otp(data, "start", "importer")


def running(tree: dict[str, Any]) -> Iterator[str]:
    """The ids of the programs that run, in the answer of `otp tree --json`."""
    if tree.get("type") == "program" and tree["state"] == "running":
        yield tree["path"].rpartition("/")[2]
    for child in tree.get("children", ()):
        yield from running(child)
