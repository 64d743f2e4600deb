"""Checks what `make_votes.py` has stored: members with personal links, officers and readers."""

from __future__ import annotations

import json
import shutil
import subprocess
from collections.abc import Mapping
from itertools import chain
from pathlib import Path
from typing import Any

from tests.ballot.office.mails import Inbox
from tests.compat.elections.checks import check, check_soon, differences, not_in, without_zeros
from tests.compat.elections.cluster import BALLOT, SECONDS_MAX, Cluster
from tests.compat.elections.pages import Browser, code_of, fetch, vote
from tests.compat.elections.steps import achieve, confirm, definition, history, links, table, voters
from tests.system.visitors.waits import caught_up


class Votes:
    """`expected` is what the earlier version has said of them."""

    def __init__(
        self, data: Path, expected: dict[str, Any], cluster: Cluster, inbox: Inbox
    ) -> None:
        self.data, self.expected, self.cluster, self.inbox = data, expected, cluster, inbox
        self.sites, self.office = cluster.sites, expected["office"]
        self.here = self.sites[self.office["community"]]

    def check_all(self) -> None:
        check_soon("sites: definitions and histories are the same", self.public)
        check_soon("members: ballots, old links and removed members are as they were", self.codes)
        check("members: an old link votes", self.old_link)
        check("members: `ballot create` gives the old codes new addresses", self.new_addresses)
        check(
            "readers: `ballot follow` continues, and the result has the right ballots", self.follow
        )
        check_soon("sites: each community has its old key", self.keys)
        check_soon("officers: the old links sign in", self.sign_in)
        check_soon("officers: the draft, with its members", self.draft)
        check_soon("officers: sealed votes have their members and links", self.members)
        check_soon("officers: the mails are there, with their links", self.mails)
        check("officers: an old request can be agreed to, and opens the vote", self.agree)
        check("officers: members of their votes can vote with old links", self.office_links)
        check("officers: the backup loads at another site", self.restore)
        check_soon("officers: the mails that have waited leave", self.sent)

    def public(self) -> object:
        old = {name: self.expected[name] for name in ("definitions", "histories")}
        new = {
            "definitions": {key: definition(self.here, key) for key in old["definitions"]},
            "histories": {key: history(self.here, key) for key in old["histories"]},
        }
        return [*differences(old, new)][:3]

    # ------------------------------------------------------------ members

    def codes(self) -> object:
        return differing_codes(self.cluster, self.expected["voters"])

    def has_voted(self, key: str, link: str) -> object:
        """Says what is wrong, if there is no ballot for this link."""
        (answer,) = voters(self.cluster, {key: [code_of(link)]})[key].values()
        return (
            ""
            if answer.startswith("open, ballot ") and "none" not in answer
            else f"{key}, {link}: {answer}"
        )

    def cast(self, site: str, key: str, link: str, **choices: str) -> None:
        """Votes until the question `key` has a ballot for this link. Only the last one counts."""

        def look() -> object:
            vote(site, link, **choices)
            return self.has_voted(key, link)

        caught_up(look)

    def old_link(self) -> object:
        board = self.expected["board"]
        link = links(self.data / board["links"])[board["not_voted"][0]]["link"]
        self.cast(self.here, f"{board['key']}-1", link, **{"q1.ann": "1", "q2": "yes"})
        return self.has_voted(f"{board['key']}-2", link)

    def new_addresses(self) -> object:
        board = self.expected["board"]
        file = self.data / board["links"]
        before = links(file)
        caught_up(lambda: self.cluster.run("create", str(file.with_name("board.yaml"))) and "")
        after = links(file)
        if changed := [name for name in before if before[name]["code"] != after[name]["code"]]:
            return f"other codes for {changed}"
        link = after[board["not_voted"][1]]["link"]
        site = link.partition("/vote/")[0]
        if site not in self.sites.values():
            return f"{site} is no site"
        self.cast(site, f"{board['key']}-1", link, **{"q1.ann": "1", "q2": "yes"})
        return self.has_voted(f"{board['key']}-2", link)

    # ------------------------------------------------------------ readers

    def follow(self) -> object:
        """Closes the vote while two programs follow it, each with the old state."""
        board, folder = self.expected["board"], self.data / "follow"
        old = json.loads((folder / "board.follow.json").read_text())["done"]
        shutil.copy(folder / "board.follow.json", folder / "other.follow.json")
        page, changes = f"{self.here}/elections/{board['key']}", folder / "changes"
        with (folder / "errors").open("w") as errors:
            started = [
                subprocess.Popen([*BALLOT, "follow", page, *words], stderr=errors, cwd=folder)
                for words in (
                    ("--folder", "public", "--state", "board.follow.json"),
                    ("--run", "cat >> changes; echo >> changes", "--state", "other.follow.json"),
                )
            ]
        try:
            for command, status in (("close", "closed"), ("certify", "certified")):
                wanted = {f"{board['key']}-{number}": {"status": status} for number in (1, 2)}
                achieve(self.cluster, wanted, command, board["key"])
            codes = [each.wait(SECONDS_MAX) for each in started]
        finally:
            for each in started:
                each.kill()
                each.wait()
        if any(codes):
            return f"exit codes {codes}: {(folder / 'errors').read_text()[:500]}"
        seen = [json.loads(line)["change"] for line in changes.read_text().splitlines() if line]
        if [each["id"] for each in seen if each["id"] in old]:
            return f"{len(seen)} changes, and some of them again"
        # `ballot create` above can repeat all removals.
        kinds = sorted(each["kind"] for each in seen if each["kind"] != "voters_removed")
        if kinds != ["election_closed"] * 2 + ["election_validated"] * 2:
            return f"other changes: {kinds}"
        results = [
            json.loads((folder / "public" / f"result-{n}.json").read_text())["result"]
            for n in (1, 2)
        ]
        found = [results[0]["rounds"][0]["tally"], results[1]["tally"]]
        first, second = (dict(each) for each in board["tallies"])
        first["ann"] += 2  # the two members of these checks
        second["yes"] += 2
        wrong = [
            f"{new}, not {old}"
            for old, new in zip((first, second), found, strict=True)
            if without_zeros(new) != old
        ]
        return wrong or (
            ""
            if results[0]["ballots"] == board["ballots"] + 2
            else f"{results[0]['ballots']} ballots"
        )

    def keys(self) -> object:
        known = self.expected["communities"]
        new = {name: fetch(f"{self.sites[name]}/api/community").json for name in known}
        return [name for name in known if new[name]["public_key"] != known[name]["public_key"]]

    # ------------------------------------------------------------ officers

    def officer(self, number: int = 0, site: str = "") -> Browser:
        browser = Browser(site or self.here)
        browser.press(browser.open("/office"), token=[*self.office["officers"].values()][number])
        return browser

    def sign_in(self) -> object:
        keys = [self.office[name] for name in ("draft", "sealed", "open")]
        for number in range(len(self.office["officers"])):
            home = self.officer(number).open("/office").content.decode()
            if missing := [key for key in keys if f"/office/{key}" not in home]:
                return f"officer {number} does not see {missing}"
        return ""

    def draft(self) -> object:
        officer, key = self.officer(), self.office["draft"]
        fields = officer.open(f"/office/{key}/paper").form("save").fields
        if missing := [pair for pair in self.office["paper"] if tuple(pair) not in fields]:
            return f"the paper has lost {missing}"
        return not_in(
            officer.open(f"/office/{key}/members").text, chain(*self.office["members"][key])
        )

    def members(self) -> object:
        for key, old in self.office["links"].items():
            page = self.officer().open(f"/office/{key}/members")
            if problem := not_in(page.text, chain(*self.office["members"][key])):
                return f"{key}: {problem}"
            if (new := codes_by_name(table(self.officer(), key))) != codes_by_name(old):
                return f"{key}: other links: {new}"
        return ""

    def mails(self) -> object:
        for key, mails in self.office["mails"].items():
            page = self.officer().open(f"/office/outbox?key={key}")
            if problem := not_in(
                page.text, [text for address, subject, _ in mails for text in (address, subject)]
            ):
                return f"{key}: {problem}"
        key = self.office["sealed"]
        officer = self.officer()
        shown = officer.press(officer.open(f"/office/outbox?key={key}"))
        return not_in(shown.text, codes_by_name(self.office["links"][key]).values())

    def agree(self) -> object:
        key = self.office["sealed"]
        confirm(self.officer(1), key)
        link = self.office["links"][key]["Member 3"]
        self.cast(self.here, f"{key}-1", link, **{"q1.ben": "1", "q2": "no"})
        return ""

    def office_links(self) -> object:
        key = self.office["open"]
        link = self.office["links"][key]["Member 7"]
        self.cast(self.sites["NY"], f"{key}-2", link, **{"q1.ben": "1", "q2": "no"})
        return ""

    def restore(self) -> object:
        browser, key = Browser(self.sites["MI"]), self.office["open"]
        token = next(iter(self.office["officers"].values()))
        file = (self.data / self.office["backup"]).read_bytes()
        page = browser.press(
            browser.open("/office/restore"),
            files={"file": file},
            passphrase=self.office["passphrase"],
            token=token,
        )
        if not page.url.endswith(f"/office/{key}"):
            return str(page)
        new = codes_by_name(table(browser, key))
        return "" if new == codes_by_name(self.office["links"][key]) else f"other links: {new}"

    def sent(self) -> object:
        """The first ones, since at most one leaves each second."""
        key = self.office["sealed"]
        codes = codes_by_name(self.office["links"][key])
        addresses = {address: name for name, address in self.office["members"][key]}
        got = [
            mail
            for mail in [*self.inbox.mails]
            if codes.get(addresses.get(mail["to"], ""), "no code") in mail.get_content()
        ]
        return (
            "" if len(got) > 2 else f"{len(got)} of {len(self.inbox.mails)} mails have an old link"
        )


def differing_codes(cluster: Cluster, old: Mapping[str, Mapping[str, str]]) -> list[str]:
    """Compares what the writers know of each code."""
    new = voters(cluster, old)
    return [
        f"{key}, {code}: {answer} is now {new[key][code]}"
        for key, codes in old.items()
        for code, answer in codes.items()
        if new[key][code] != answer
    ]


def codes_by_name(found: Mapping[str, str]) -> dict[str, str]:
    return {name: code_of(link) for name, link in found.items()}
