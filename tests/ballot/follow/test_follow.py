"""`ballot follow`: each change once, in order, whatever fails."""

from __future__ import annotations

import json
import os
import random
import re
import signal
import subprocess
import sys
import time
from contextlib import closing
from pathlib import Path

import msgspec
import psutil
import pytest
from msgspec.structs import replace

from ballot.cli.command_line import main
from ballot.election.messages import Paper
from ballot.follow import following
from ballot.follow.folder import write_folder
from ballot.follow.following import StateError, StateFile, follow, opened
from ballot.follow.shell_command import shell_command
from ballot.follow.site_client import BadAddress, SiteClient, Unavailable
from ballot.web.base.api_types import ElectionDetails, ElectionInfo
from otp.testing import eventually
from tests.ballot.follow.fake_site import KEY, FakeSite
from tests.ballot.samples import definition
from tests.support.errors import raises
from tests.support.silent_proxy import silent_proxy

CHANGES = 12


def processes():
    """The command lines of all processes."""
    found = psutil.process_iter(["cmdline"])
    return "\n".join(" ".join(each.info["cmdline"] or ()) for each in found)


def sites(*found, report=None):
    return SiteClient([site.url for site in found], report=report or (lambda text: None))


def test_each_change_comes_once_and_a_failure_delays_the_others(tmp_path):
    with FakeSite(4) as site:
        site.end()
        seen, pauses = [], []

        def act(change):
            seen.append(change.number)
            return "it failed" if seen.count(3) < 12 and change.number == 3 else ""

        file = StateFile(tmp_path / "state", KEY)
        follow(sites(site), file, act, sleep=pauses.append)
        assert seen == [1, 2, *[3] * 12, 4, 5]
        assert pauses == [1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 600]
        again = StateFile(tmp_path / "state", KEY)
        follow(sites(site), again, lambda change: pytest.fail("again"), sleep=pauses.append)


@pytest.mark.long
def test_a_site_that_shows_an_old_status_is_asked_again(tmp_path):
    """Also by a program that starts after the last change."""
    with FakeSite() as site:
        site.end()
        for _ in range(2):
            site.late, file = 3, StateFile(tmp_path / "s", KEY)
            follow(sites(site), file, lambda change: "")
            assert (len(file.done), site.late) == (2, 0)


@pytest.mark.long
def test_a_site_without_a_copy_that_answers_ends_nothing(tmp_path):
    with FakeSite(0) as site:
        assert not sites(site).is_over(("id1",))


@pytest.mark.long
def test_wrong_answers_lead_to_the_next_site(tmp_path):
    reports = []
    with FakeSite() as first, FakeSite() as second, FakeSite() as third:
        third.end()
        events = f"/api/elections/{KEY}/events"
        first.answers[events] = 302, {"location": "http://elsewhere.example/"}, b""
        second.answers[events] = 200, {}, b"event: change\nid: 1\ndata: <html>\n\n"
        found = sites(first, second, third, report=reports.append)
        seen = []
        follow(found, StateFile(tmp_path / "s", KEY), lambda c: seen.append(c.number) or "")
    assert seen == [1, 2]
    assert "it redirects to http://elsewhere.example/" in reports[0]
    assert "JSON is malformed" in reports[1]


@pytest.mark.long
def test_a_stream_that_has_gone_silent_is_resumed(monkeypatch):
    monkeypatch.setattr("ballot.follow.site_client.ANSWER_SECONDS_MAX", 0.5)
    reports = []
    with FakeSite(1) as site, silent_proxy(site.server.server_port) as proxy:
        client = SiteClient([f"http://{proxy.address}/elections/{KEY}"], report=reports.append)
        with closing(client.changes("")) as stream:
            numbers = (change.number for _, change in stream if change)
            assert next(numbers) == 1

            assert proxy.silence()
            site.end()
            assert next(numbers) == 2
    assert "no response" in reports[0]


@pytest.mark.long
def test_an_election_that_does_not_exist_yet(tmp_path):
    reports = []
    with FakeSite() as site:
        missing = 404, {}, b'{"error": "There is no election lake/board."}'
        site.answers[f"/api/elections/{KEY}/events"] = missing

        def report(text):
            reports.append(text)
            site.answers.clear()
            site.end()

        follow(sites(site, report=report), StateFile(tmp_path / "s", KEY), lambda change: "")
    assert reports == [
        f"{site.url[: -len(KEY) - 11]}: There is no election {KEY}. (404); trying again"
    ]


@pytest.mark.parametrize(
    "pages",
    [
        ["ca.example.org/elections/lake/board"],
        ["https://ca.example.org/"],
        ["https://ca.example.org/elections/a/b", "https://mi.example.org/elections/a/c"],
    ],
)
def test_wrong_addresses(pages):
    with pytest.raises(BadAddress):
        SiteClient(pages, report=print)


def test_the_state_belongs_to_one_program_and_survives_a_full_disk(tmp_path, monkeypatch, capsys):
    path = tmp_path / "state"
    with opened(path, KEY) as file:
        with pytest.raises(StateError, match="another `ballot follow`"), opened(path, KEY):
            pass
        write, failures = following.replace_file, [OSError(28, "No space left on device")] * 2

        def full(*arguments):
            if failures:
                raise failures.pop()
            write(*arguments)

        monkeypatch.setattr(following, "replace_file", full)
        pauses = []
        file.add("id1")
        file.save("id1", pauses.append)
        assert len(pauses) == 2
    assert "No space left on device" in capsys.readouterr().err
    with pytest.raises(StateError, match="belongs to lake/board"), opened(path, "lake/other"):
        pass
    for damaged in ("{", '{"deep":' + "[" * 100_000):
        path.write_text(damaged)
        with raises(StateError, "delete it"), opened(path, KEY):
            pass


@pytest.mark.long
def test_a_command_that_hangs_is_killed_with_all_that_it_has_started(capsysbinary):
    sleep = f"sleep {987_000_000 + os.getpid()}"  # other runs have their own
    with shell_command(f"cat; {sleep} & {sleep}", seconds_max=0.5) as run:
        assert "longer than" in run(b"some text")
        assert b"some text" in capsysbinary.readouterr().out
        assert sleep not in processes()


def names(folder):
    return {path.name for path in folder.iterdir()}


def test_files_for_a_web_site(tmp_path):
    """Nobody finds the result of a vote that is void, or that is being repeated."""
    folder, always = tmp_path / "public", {"index.html", "history.json"}
    with FakeSite() as site:
        for status in ("open", "closed", "voided", "open", "closed", "certified"):
            site.go_on(status)
            write_folder(folder, sites(site))
            results = {"result.json", "result.csv"} if status in ("closed", "certified") else set()
            assert names(folder) == always | results
            text = (folder / "index.html").read_text()
            assert bool(re.search("a (wins|has won)", text)) == bool(results)
    assert "Change 7" in (folder / "index.html").read_text()
    result = json.loads((folder / "result.json").read_text())
    assert (result["status"], result["result"]["winners"]) == ("certified", ["a"])


@pytest.mark.long
def test_files_of_another_vote_in_the_same_folder_disappear(tmp_path):
    """It had three questions. Files of other people stay."""
    old = [f"result-{number}.{kind}" for number in (1, 2, 3) for kind in ("json", "csv")]
    for name in (*old, "result-2024.json", "results.json"):
        (tmp_path / name).write_text("{}")
    with FakeSite(status="closed") as site:
        write_folder(tmp_path, sites(site))
    kept = {"result-2024.json", "results.json", "result.json", "result.csv"}
    assert names(tmp_path) == {"index.html", "history.json", *kept}


@pytest.mark.long
def test_a_site_that_has_not_read_a_change_is_not_asked_about_it(tmp_path):
    """It would still name the winner of a vote that is void."""
    with FakeSite(2, "closed") as late, FakeSite(2, "closed") as site:
        site.go_on("voided", "election_invalidated")
        void = msgspec.structs.replace(site.changes[-1], at=int(time.time()))
        site.changes[-1] = void
        found = sites(late, site)
        with pytest.raises(Unavailable, match="not caught up"):
            found.about(void)
        assert json.loads(found.about(void))["result"] is None


def test_the_folder_is_right_after_a_new_start(tmp_path):
    """Also if an earlier version has left the result of a void vote there."""
    folder, state = tmp_path / "public", tmp_path / "state"
    with FakeSite(status="closed") as site:
        site.go_on("voided", "election_invalidated")  # with codes: nobody can repeat it
        start = ["follow", site.url, "--folder", str(folder), "--state", str(state)]
        assert main(start) == 0
        (folder / "result.json").write_text("{}")
        assert main(start) == 0
    assert names(folder) == {"index.html", "history.json"}


@pytest.mark.long
@pytest.mark.very_long
def test_no_change_is_missing_while_everything_is_killed(tmp_path: Path) -> None:
    """The command fails, or is killed; `ballot follow` itself is killed ten times."""
    rng, out = random.Random(7), tmp_path / "out"
    script = tmp_path / "act.py"
    script.write_text(
        "import json, os, sys\n"
        "id = json.load(sys.stdin)['change']['id']\n"
        f"with open({str(tmp_path / 'attempts')!r}, 'ab') as attempts:\n"
        "    attempt = attempts.tell() % 10\n"
        "    attempts.write(b'.')\n"
        "if attempt in (2, 6): sys.exit(1)\n"
        "if attempt == 7: os.kill(os.getpid(), 9)\n"
        f"open({str(out)!r}, 'a').write(id + '\\n')\n"
    )
    with FakeSite(CHANGES) as site:
        start = [sys.executable, "-m", "ballot", "follow", site.url, "--state", str(tmp_path / "s")]
        start += ["--run", f"{sys.executable} {script}"]
        site.end()
        for _ in range(10):
            with subprocess.Popen(start, stderr=subprocess.PIPE, text=True) as running:
                for _ in range(rng.randrange(1, 4)):
                    running.stderr.readline()
                running.send_signal(signal.SIGKILL)
        assert subprocess.run(start, timeout=120, check=False).returncode == 0
    done = out.read_text().split()
    expected = [f"id{number}" for number in range(1, CHANGES + 2)]
    assert list(dict.fromkeys(done)) == expected
    assert len(done) <= len(expected) + 10
    eventually(lambda: str(script) not in processes())


@pytest.mark.long
def test_blank_lines_hide_no_clause_of_a_later_question(tmp_path):
    texts = {KEY: "Welcome\n\n\nClause A", f"{KEY}-2": "Clause B\n\n\nClause C"}
    paper = Paper(KEY, tuple(texts), 5, bytes(32), "Meeting")
    with FakeSite(2, "closed") as site:
        site.changes[1] = replace(site.changes[1], election=f"{KEY}-2")
        for key, text in texts.items():
            sealed = replace(definition("irv", "a b", roll="codes"), about=text, paper=paper)
            details = ElectionDetails(ElectionInfo(key, "Board", "closed", None), sealed, None)
            site.answers[f"/api/elections/{key}"] = 200, {}, msgspec.json.encode(details)
        write_folder(tmp_path, sites(site))
    shown = re.findall("Welcome|Clause .", (tmp_path / "index.html").read_text())
    assert shown == ["Welcome", "Clause A", "Clause B", "Clause C"]


@pytest.mark.long
def test_a_line_separator_of_unicode_does_not_end_an_event():
    with FakeSite(1) as site:
        client = sites(site)
        change = replace(client.history().changes[0], text="one\u2028two\x85three")
        event = b"event: change\r\nid: 1\r\ndata: %b\r\n\r\n" % msgspec.json.encode(change)
        site.answers[f"/api/elections/{KEY}/events"] = 200, {}, event

        with closing(client.changes("")) as stream:
            assert next(stream) == ("1", change)


@pytest.mark.long
def test_an_endless_line_leads_to_the_next_site(monkeypatch):
    monkeypatch.setattr("ballot.follow.site_client.LINE_BYTES_MAX", 5_000)
    reports = []
    with FakeSite() as first, FakeSite(1) as second:
        first.answers[f"/api/elections/{KEY}/events"] = 200, {}, b"a" * 6_000
        with closing(sites(first, second, report=reports.append).changes("")) as stream:
            assert next(change.number for _, change in stream if change) == 1
    assert "a line of more than 5,000 bytes" in reports[0]
