"""The event streams are as `openapi.json` and the guide say, and the guide's examples work."""

from __future__ import annotations

import csv
import json
import os
import subprocess
import sys
import time
from contextlib import ExitStack
from http.client import IncompleteRead
from unittest.mock import Mock
from urllib.request import urlopen

import jsonschema
import pytest

pytest.importorskip("litestar")

from tests.support.browser import check_page, expect
from tests.system.elections.clusters import IN_MEMORY, SECONDS_MAX
from tests.system.server.servers import Server
from tests.system.sites.test_readers import must
from tests.system.sites.test_use_results import EXAMPLE, GUIDE, example
from tests.system.visitors.pages import request

VOTE = """
title: Meeting
people: members.csv
questions:
  - {title: Chair, method: irv, candidates: {ann: Ann Lee, ben: Ben Ruiz}}
  - {title: Treasurer, method: plurality, candidates: {cleo: Cleo Park, dan: Dan Wu}}
  - {title: Secretary, method: plurality, candidates: {eve: Eve Ott, flo: Flo Amin}}
"""


def open_vote(cluster, folder, key):
    """Opens a vote with three questions, in which one member votes for Ann, Dan and Eve."""
    (folder / "members.csv").write_text("name,email\nIda,ida@example.org\n")
    (folder / "vote.yaml").write_text(f"key: {key}{VOTE}")
    must(cluster, "create", str(folder / "vote.yaml"))
    must(cluster, "open", key)

    (member,) = csv.DictReader((folder / "members-links.csv").read_text("utf-8-sig").splitlines())
    for number, choice in enumerate(("ann", "dan", "eve"), start=1):
        must(cluster, "cast", f"{key}-{number}", "--credential", member["code"], choice)


def events_of(stream):
    """Yields the name and the data of each event."""
    fields = {}
    deadline = time.monotonic() + SECONDS_MAX
    for line in stream:
        assert time.monotonic() < deadline, "only heartbeats have arrived"
        name, _, value = line.decode().strip().partition(": ")
        fields[name] = value
        if name == "data":
            yield fields["event"], json.loads(value)


@IN_MEMORY
@pytest.mark.long
@pytest.mark.parametrize("path", ["/api/events", "/api/elections/{facility}/{id}/events"])
def test_a_stream_sends_the_events_of_its_description(cluster, tmp_path, monkeypatch, path):
    monkeypatch.setattr("ballot.web.public.histories.LATE_SECONDS", 0.5)
    site = cluster.sites.urls["TX"].rstrip("/")
    document = request(f"{site}/api/openapi.json").json
    content = document["paths"][path]["get"]["responses"]["200"]["content"]
    described = content["text/event-stream"]["x-events"]
    id = os.urandom(4).hex()
    open_vote(cluster, tmp_path, f"lake/{id}")

    unseen = {*described}
    url = f"{site}{path.format(facility='lake', id=id)}?after=unknown"
    with urlopen(url, timeout=SECONDS_MAX) as stream:
        assert request(f"{site}/api/elections/lake/{id}-1/map").json["status"] == "open"
        must(cluster, "close", f"lake/{id}")
        assert request(f"{site}/api/elections/lake/{id}-1/map").status == 200
        for name, data in events_of(stream):
            schema = {**described[name]["schema"], "components": document["components"]}
            schema["unevaluatedProperties"] = False
            jsonschema.Draft202012Validator(schema).validate(data)
            assert f"| `{name}` |" in GUIDE.read_text("utf-8").partition("### Event streams")[2]
            unseen.discard(name)
            if not unseen:
                break
    assert not unseen


def test_the_program_of_the_guide_waits_after_each_error():
    outside = Mock()
    outside.request.urlopen.side_effect = [
        ConnectionRefusedError(),
        IncompleteRead(b""),
        SystemExit,
    ]
    program = example("events.py").replace("import time\nimport urllib.request\n", "")
    assert "import urllib" not in program

    with pytest.raises(SystemExit):
        exec(program, {"time": outside, "urllib": outside})
    calls = [name.removeprefix("request.") for name, _, _ in outside.mock_calls]
    assert calls == ["urlopen", "sleep", "urlopen", "sleep", "urlopen"]
    outside.sleep.assert_called_with(2)


@pytest.mark.long
def test_the_page_of_the_guide_replaces_a_silent_stream(browser, tmp_path):
    file = tmp_path / "live.html"
    file.write_text(EXAMPLE.sub("http://127.0.0.1", example("live.html")), "utf-8")
    page = browser.new_page()
    page.route("**/api/**", lambda route: None)  # never answers
    page.add_init_script(
        "window.streams = [];"
        "EventSource = class extends EventSource { constructor(url) { streams.push(super(url)) } }"
    )
    page.clock.install()
    page.goto(file.as_uri())
    page.wait_for_function("streams.length == 2")

    page.clock.fast_forward(60_000)
    closed = page.evaluate("streams.map(each => each.readyState == EventSource.CLOSED)")
    assert closed == [True, True, False, False]
    page.close()


@pytest.mark.long
def test_the_examples_follow_a_whole_vote_through_a_restart(browser, tmp_path):
    with Server(tmp_path / "votes") as server, ExitStack() as stack:
        open_vote(server, tmp_path, "lake/board")
        site = server.url.rstrip("/")
        command = [sys.executable, "-c", EXAMPLE.sub(site, example("events.py"))]
        program = stack.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE, text=True))
        stack.callback(program.kill)
        first_line = program.stdout.readline()

        file = tmp_path / "live.html"
        file.write_text(EXAMPLE.sub(site, example("live.html")), "utf-8")
        page = browser.new_page()
        page.goto(file.as_uri())
        items = page.get_by_role("listitem")
        expect(items).to_contain_text(["Chair", "Treasurer", "Secretary"])
        expect(page.get_by_role("heading")).to_have_text("Meeting")

        # The page misses the close, because its proxy answers 502 until after that.
        page.route("**/api/**", lambda route: route.fulfill(status=502))
        with page.expect_response(lambda each: each.status == 502, timeout=1_000 * SECONDS_MAX):
            server.stop()
        server.start()
        must(server, "close", "lake/board")
        page.unroute_all(behavior="wait")
        expect(items).to_contain_text(["Ann Lee (provisional)", "Dan Wu", "Eve Ott"])

        must(server, "certify", "lake/board-1")
        must(server, "void", "lake/board-2")
        must(server, "certify", "lake/board-3")
        expect(items).to_contain_text(["Ann Lee (final)", "void", "Eve Ott (final)"])
        check_page(page)

        assert program.wait(SECONDS_MAX) == 0
        lines = [first_line, *program.stdout]
        changes = request(f"{site}/api/elections/lake/board/history").json["changes"]
    expected = [f"{each['number']} {each['election']} {each['text']}\n" for each in changes]
    assert sorted(line for line in lines if line[0].isdigit()) == sorted(expected)
