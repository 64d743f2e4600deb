"""Makes votes of members with personal links, and what officers and readers keep of them."""

from __future__ import annotations

import html
import json
import re
import subprocess
from collections import Counter
from pathlib import Path
from typing import Any

from otp.testing import eventually
from tests.compat.elections.checks import not_in
from tests.compat.elections.cluster import BALLOT, SECONDS_MAX, Cluster, interrupt, run
from tests.compat.elections.pages import Browser, Page, fetch, vote
from tests.compat.elections.steps import (
    agree,
    ask,
    definition,
    history,
    links,
    make_export,
    table,
    voters,
)
from tests.system.visitors.waits import caught_up

FAR = "2099-01-31 18:00"
"""No later version is tested after this time."""
PASSPHRASE = "a horse in the lake"
STATEMENT = "I will mend the jetty. • No fees ⛵"

BOARD = f"""\
key: lake/board
title: General meeting 2027
about: Please vote on both questions.
people: members.csv
closes: {FAR}
time_zone: Europe/Berlin
questions:
  - title: Who leads the club?
    method: irv
    candidates:
      {{ann: Ann Lee, bo: {{name: Bo Ruiz, about: Treasurer since 2021}}, cleo: Cleo Park}}
  - title: Shall we buy a new boat?
    about: It costs 12,000.
    method: motion
    candidates: {{"yes": "Yes", "no": "No", abstain: Abstain}}
    rules: {{quorum: 25%}}
"""
LATER = f"""\
key: lake/later
title: Shall we buy a second boat?
people: members.csv
opens: 2098-01-01 09:00
closes: {FAR}
method: motion
candidates: {{"yes": "Yes", "no": "No"}}
"""
COUNCIL = """\
key: lake/council
title: The new council
people: members.csv
questions:
  - {title: Two seats, method: stv-scottish-wigm, seats: 2,
     candidates: {a: Ann, b: Ben, c: Cleo, d: Dora}}
  - {title: Its name, method: schulze, candidates: {a: Lake, b: Shore, c: Pier}}
  - {title: Its room, method: star, candidates: {a: Attic, b: Hall, c: Cellar}}
  - {title: Its days, method: approval, choices: 2, candidates: {a: Monday, b: Friday, c: Sunday}}
  - {title: Its colour, method: plurality, candidates: {a: Red, b: Blue}}
"""
COUNCIL_BALLOTS = [
    {
        "q1.a": "1",
        "q1.b": "2",
        "q2.a": "1",
        "q2.b": "2",
        "q3.a": "5",
        "q3.b": "1",
        "q4": ["a", "b"],
        "q5": "a",
    },
    {
        "q1.a": "1",
        "q1.c": "2",
        "q2.b": "1",
        "q2.c": "2",
        "q3.b": "4",
        "q3.c": "4",
        "q4": "b",
        "q5": "b",
    },
    {
        "q1.c": "1",
        "q1.d": "2",
        "q2.a": "1",
        "q2.c": "2",
        "q3.a": "3",
        "q3.c": "5",
        "q4": ["b", "c"],
        "q5": "a",
    },
]


def members(first: int, last: int) -> str:
    return "".join(f"Member {n},m{n}@club.example\n" for n in range(first, last + 1))


def done(page: Page, *texts: str) -> Page:
    """Stops if a page does not say what it should."""
    missing = not_in(page.text, texts)
    assert not missing, f"{missing} on {page}"
    return page


# ------------------------------------------------------------ members with links


def make_board(folder: Path, site: str, cluster: Cluster) -> dict[str, Any]:
    """An open vote with a replaced ballot, a removed member, new codes, and unused links."""
    folder.mkdir(parents=True)
    (folder / "board.yaml").write_text(BOARD)
    (folder / "members.csv").write_text(f"name,email\n{members(0, 12)}")
    file = folder / "members-links.csv"
    cluster.run("create", str(folder / "board.yaml"))
    cluster.run("open", "lake/board")
    marks = {}

    def cast(number: int, first: str, answer: str) -> None:
        link = links(file)[f"m{number}@club.example"]["link"]
        done(vote(site, link, **{f"q1.{first}": "1", "q2": answer}), "in the box")
        marks[number] = first, answer

    for number in range(8):
        cast(number, "bo" if number % 4 == 3 else "ann", "no" if number % 3 == 2 else "yes")
    cast(0, "cleo", "abstain")  # replaces the first ballot
    known = ("--links", str(file), *cluster.where)
    run("remove-voters", "lake/board", "m1@club.example", *known)
    run("remove-voters", "lake/board", "m2@club.example", "m3@club.example", "--new-code", *known)
    del marks[1], marks[2]
    cast(3, "ann", "no")  # with the new link
    (folder / "members.csv").write_text(f"name,email\n{members(0, 14)}")
    cluster.run("add-voters", "lake/board", str(folder / "members.csv"))
    cast(13, "bo", "yes")
    first, answers = (dict(Counter(column)) for column in zip(*marks.values(), strict=True))
    return {
        "key": "lake/board",
        "links": "files/board/members-links.csv",
        "ballots": len(marks),
        "tallies": [first, answers],
        "not_voted": ["m10@club.example", "m14@club.example"],
    }


def make_council(folder: Path, site: str, cluster: Cluster) -> None:
    """A final vote with all kinds of ballots."""
    folder.mkdir(parents=True)
    (folder / "council.yaml").write_text(COUNCIL)
    (folder / "members.csv").write_text(f"name,email\n{members(0, 7)}")
    cluster.run("create", str(folder / "council.yaml"))
    cluster.run("open", "lake/council")
    for number, line in enumerate(links(folder / "members-links.csv").values()):
        if number < 7:
            done(
                vote(site, line["link"], **COUNCIL_BALLOTS[(number + number // 5) % 3]),
                "in the box",
            )
    cluster.run("close", "lake/council")
    cluster.run("certify", "lake/council")


def make_later(folder: Path, cluster: Cluster) -> None:
    """A vote that opens by itself, after all later versions were tested."""
    folder.mkdir(parents=True)
    (folder / "later.yaml").write_text(LATER)
    (folder / "members.csv").write_text(f"name,email\n{members(0, 3)}")
    cluster.run("create", str(folder / "later.yaml"))


# ------------------------------------------------------------ officers


def sign_in(site: str, link: str) -> Browser:
    browser = Browser(site)
    done(browser.press(browser.open("/office"), token=link), "Votes of this community")
    return browser


def prepare(officer: Browser, title: str, people: str, opens: str = "") -> str:
    """Drafts a vote that is not secret, with two questions and its members. Returns its key."""
    home = officer.open("/office")
    paper = officer.press(home, title=title, copy="")
    paper = officer.press(
        paper,
        "add",
        contact="office@club.example",
        about="Ask us anything.",
        opens=opens,
        closes=FAR,
        time_zone="Europe/Berlin",
        title1="Who?",
        method1="irv",
        candidates1="Ann https://a.example\nBen\nCleo Öz",
    )
    page = officer.press(
        paper,
        "save",
        title2="A boat?",
        method2="motion",
        majority2="2/3",
        quorum2="25%",
        secret=[],
        **{"statement1:Cleo Öz": STATEMENT},
    )
    key = page.url.partition("/office/")[2].removesuffix("/members")
    done(officer.press(page, text=f"name,email\n{people}"), "Yes, continue")
    return key


def seal(officer: Browser, key: str) -> None:
    done(officer.press(officer.open(f"/office/{key}"), "seal"), "members can vote")


def backup(officer: Browser, key: str) -> bytes:
    file = officer.press(
        officer.open(f"/office/{key}/backup"), passphrase=PASSPHRASE, again=PASSPHRASE
    )
    assert file.content.startswith(b"ballot backup"), file.text
    return file.content


def choose(page: Page, name: str) -> dict[str, str]:
    """The field that chooses a member on the officers' page."""
    found = re.search(
        rf'name="(member\d+)" value="([^"]*)"\s+aria-label="{re.escape(name)}"',
        page.content.decode(),
    )
    assert found, f"{name} is not on {page.url}"
    return {found[1]: html.unescape(found[2])}


def make_office(data: Path, site: str, cluster: Cluster) -> dict[str, Any]:
    """Two officers of a community, with a draft, a sealed vote and an open one."""
    names = ("Ann Lee", "Ben Öde")
    officers = {name: cluster.json("officer", name, "--community", "CA")["link"] for name in names}
    ann, ben = (sign_in(site, link) for link in officers.values())
    draft = prepare(ann, "Summer party", members(0, 4), "2098-01-01 09:00")
    sealed, running = (
        prepare(ann, title, members(0, 9)) for title in ("Autumn outing", "Spring meeting")
    )
    for key in (sealed, running):
        seal(ben, key)
        backup(ann, key)
        agree(ann, ben, key, "/mail", "send", subject="Vote now, {name}")
        caught_up(
            lambda key=key: not_in(
                ann.open(f"/office/outbox?key={key}").text, ["Vote now, Member 9"]
            )
        )
    ask(ann, ben, sealed, "", "open", reason="All are there")  # Ben has not agreed yet
    agree(ann, ben, running, "", "open")
    first = table(ann, running)
    for name, link in [*first.items()][:5]:
        done(
            vote(site, link, **{"q1.ben" if name == "Member 1" else "q1.ann": "1", "q2": "yes"}),
            "in the box",
        )
    page = f"/office/{running}/members"
    agree(ann, ben, running, "/members", "remove", **choose(ann.open(page), "Member 1"))
    agree(
        ann,
        ben,
        running,
        "/members",
        "new-link",
        address="new2@club.example",
        **choose(ann.open(page), "Member 2"),
    )
    (data / "files" / "spring.ballot-backup").write_bytes(backup(ben, running))
    last = table(ann, running)
    people = [line.split(",") for line in members(0, 9).splitlines()]
    now = [
        [name, "new2@club.example" if name == "Member 2" else address] for name, address in people
    ]
    invitations = [[address, f"Vote now, {name}", "waiting"] for name, address in people]
    return {
        "community": "CA",
        "officers": officers,
        "draft": draft,
        "sealed": sealed,
        "open": running,
        "passphrase": PASSPHRASE,
        "backup": "files/spring.ballot-backup",
        "paper": ann.open(f"/office/{draft}/paper").form("save").fields,
        "members": {draft: people[:5], sealed: people, running: now},
        "mails": {sealed: invitations, running: invitations},
        "links": {sealed: table(ann, sealed), running: last},
        "codes": sorted({link.partition("#")[2] for link in (*first.values(), *last.values())}),
    }


# ------------------------------------------------------------ readers


def make_fingerprints(data: Path, sites: dict[str, str]) -> None:
    known = {name: fetch(f"{url}/api/community").json for name, url in sites.items()}
    lines = "".join(f"{name} {each['fingerprint']}\n" for name, each in known.items())
    (data / "files" / "communities.txt").write_text(lines)


def make_follow(folder: Path, site: str, key: str) -> None:
    """The state file and the folder of `ballot follow` for an election that is not over."""
    folder.mkdir()
    changes = len(history(site, key))
    state = folder / "board.follow.json"
    words = (
        "follow",
        f"{site}/elections/{key}",
        "--folder",
        str(folder / "public"),
        "--state",
        str(state),
    )
    process = subprocess.Popen([*BALLOT, *words], stderr=subprocess.DEVNULL)

    def has_written_its_state() -> bool:
        assert process.poll() is None, "`ballot follow` has exited"
        return state.exists() and len(json.loads(state.read_text())["done"]) >= changes

    try:
        eventually(has_written_its_state, within=SECONDS_MAX)
    finally:
        interrupt(process)


def make_votes(data: Path, cluster: Cluster) -> dict[str, Any]:
    """Everything of members, officers and readers. Returns what later versions must find."""
    sites = cluster.sites
    here = sites["CA"]
    expected: dict[str, Any] = {"board": make_board(data / "files" / "board", here, cluster)}
    make_council(data / "files" / "council", sites["MI"], cluster)
    make_later(data / "files" / "later", cluster)
    expected["office"] = make_office(data, here, cluster)
    make_follow(data / "follow", here, "lake/board")
    make_fingerprints(data, sites)
    make_export(
        data, Browser(sites["MI"]), "/api/elections/lake/council-1/export.zip", "export.zip"
    )
    codes = [
        code
        for line in links(data / "files/board/members-links.csv").values()
        for code in (*line["old codes"].split(), line["code"])
        if code
    ]
    office = expected["office"]
    asked = {"lake/board-1": codes, "lake/board-2": codes, f"{office['open']}-1": office["codes"]}
    expected["voters"] = voters(cluster, asked)
    expected["definitions"] = {
        key: definition(here, key)
        for key in (
            "fair/site",
            "lake/board-1",
            "lake/board-2",
            "lake/council-1",
            "lake/later",
            "ca/spring-meeting-1",
        )
    }
    expected["histories"] = {
        key: history(here, key) for key in ("lake/board", "ca/spring-meeting", "fair/statutes")
    }
    expected["communities"] = {
        name: fetch(f"{url}/api/community").json for name, url in sites.items()
    }
    return expected
