"""Checks what `make_meetings.py` has stored: secret votes, shares, paper ballots and languages.

It brings each open vote to its result.
"""

from __future__ import annotations

import contextlib
import json
import zipfile
from collections import Counter
from datetime import datetime
from functools import partial
from pathlib import Path
from typing import Any

from tests.compat.elections import counting_rules
from tests.compat.elections.check_votes import Votes
from tests.compat.elections.checks import check, check_soon, differences, not_in, without_zeros
from tests.compat.elections.envelopes import vote_secretly, voter
from tests.compat.elections.pages import Browser, code_of, fetch, path_of, status_page, vote
from tests.compat.elections.steps import agree, confirm, lines_of_table, make_export, table, voters
from tests.system.visitors.waits import caught_up

CHAIR = {
    "Member 1": [{"cleo": 1, "ben": 2}, {"yes": 1}],
    "Member 8": [{"cleo": 1, "ben": 2}, {"yes": 1}],
}
"""Member 1 votes again. Then Ann and Ben have 3 first choices each, and second choices decide."""
CLOSES_MS = int(datetime.fromisoformat("2099-01-31 18:00-12:00").timestamp()) * 1000
"""The closing time of the draft whose time zone is AoE."""


class Meetings:
    """Continues after the checks of `votes`, with the same officers."""

    def __init__(self, votes: Votes) -> None:
        self.votes, self.data, self.cluster = votes, votes.data, votes.cluster
        self.sites, self.here = votes.sites, votes.here
        self.expected = votes.expected["meetings"]
        self.chair = self.expected["chair"]
        self.roof = self.expected["roof"]
        self.meeting = self.expected["meeting"]

    def check_all(self) -> None:
        check_soon("officers: the mail address of an officer is there", self.address)
        check(
            "secret: old links cast envelopes for the old keys, also instead of an old one",
            self.envelopes,
        )
        check(
            "secret: an old request closes the vote, and the sites open all envelopes", self.opening
        )
        check(
            "secret: all communities sign the result, and `ballot verify` accepts it", self.verify
        )
        check("secret: a final vote still has an export with all signatures", self.final)
        check_soon("shares: the link of a member still goes to the proxy", self.proxy)
        check(
            "shares: old links vote with their shares, and only officers see the sums", self.shares
        )
        check_soon(
            "languages: links, ballot pages and waiting mails have those of the members",
            self.languages,
        )
        check("paper: an old request corrects a name", self.correct)
        check(
            "paper: marked members cannot vote twice, and a withdrawn candidate gets nothing",
            self.paper,
        )
        if "box" not in self.expected:  # before 39bb7efe
            return
        check_soon("members: the ballot numbers are the same", self.numbers)
        check("paper: members of a box that was set aside vote again, and count", self.small_box)
        check("paper: an old request enters totals", self.totals)
        check("officers: an archived vote is listed, has minutes, and can be copied", self.archived)
        if "rules" not in self.expected:  # up to 3b931fd4
            return
        check("rules: an open vote is counted by its rules", self.open_with_rules)
        check("rules: a draft is sealed with its rules and closing time", self.draft_with_rules)

    def address(self) -> object:
        found = dict(self.votes.officer(1).open("/office").with_field("email").form().fields)[
            "email"
        ]
        return "" if found == self.expected["address"] else f"it is {found!r}"

    def result(self, key: str, site: str = "") -> dict[str, Any]:
        """Waits for the result that a site has counted."""
        url = f"{site or self.here}/api/elections/{key}/results"
        caught_up(lambda: "" if "result" in (found := fetch(url).json) else f"{key}: {found}")
        return fetch(url).json["result"]

    def ballot_of(self, key: str, code: str) -> str:
        return voters(self.cluster, {key: [code]})[key][code]

    # ------------------------------------------------------------ secret votes

    def envelopes(self) -> object:
        asked = self.chair["questions"]

        def cast(link: str, marks: list[dict[str, int]]) -> object:
            vote_secretly(self.sites["TX"], link, asked, marks)
            now = {each["key"]: self.ballot_of(each["key"], voter(link)) for each in asked}
            return [
                f"{key}: still {answer}"
                for key, answer in now.items()
                if answer == self.votes.expected["voters"][key][voter(link)] or "refused" in answer
            ]

        for name, marks in CHAIR.items():
            caught_up(partial(cast, self.chair["links"][name], marks))
        return ""

    def opening(self) -> object:
        confirm(self.votes.officer(1), self.chair["key"])
        ballots = [*(self.chair["marks"] | CHAIR).values()]
        first, second = (
            Counter(id for each in ballots for id, mark in each[n].items() if mark == 1)
            for n in (0, 1)
        )
        right = {
            "ballots": [len(ballots)] * 2,
            "winners": ["ben"],
            "tallies": [dict(first), dict(second)],
        }
        for site in self.sites.values():
            who, flag = (self.result(each["key"], site) for each in self.chair["questions"])
            found = {
                "ballots": [who["ballots"], flag["ballots"]],
                "winners": who["winners"],
                "tallies": [without_zeros(who["rounds"][0]["tally"]), without_zeros(flag["tally"])],
            }
            if found != right:
                return f"{site} has {found}, not {right}"
        return ""

    def verify(self) -> object:
        key = self.chair["questions"][0]["key"]
        self.result(key)
        agree(self.votes.officer(0), self.votes.officer(1), self.chair["key"], "", "certify")
        make_export(
            self.data, Browser(self.sites["NY"]), f"/api/elections/{key}/export.zip", "now.zip"
        )
        return ""

    def final(self) -> object:
        """Its keys are deleted, so the opened lists in the log must do."""
        last = [each for each in self.expected["final"] if each["code"]][-1]
        make_export(
            self.data, Browser(self.here), f"/api/elections/{last['key']}/export.zip", "now.zip"
        )
        old, new = (
            lines_in(self.data / "files" / name, "voters.jsonl")
            for name in (last["file"], "now.zip")
        )
        return [*differences(old, new, "voters.jsonl")][:3]

    # ------------------------------------------------------------ votes by share

    def proxy(self) -> object:
        proxy = self.roof["proxy"]
        code = code_of(self.roof["links"][proxy["for"]])
        found = [
            line["email"]
            for line in lines_of_table(self.votes.officer(), self.roof["key"])
            if line["code"] == code
        ]
        return "" if found == [proxy["email"]] else f"it goes to {found}"

    def shares(self) -> object:
        key, right = self.roof["key"], dict(self.roof["tally"])
        for name, share in self.roof["not_voted"].items():
            self.votes.cast(self.here, key, self.roof["links"][name], q1="yes")
            right["yes"] += share
        ann = self.votes.officer(0)
        agree(ann, self.votes.officer(1), key, "", "close")
        public = self.result(key)
        make_export(self.data, ann, f"/office/{key}/export/1", "now.zip")
        result = self.cluster.json("results", key)
        if without_zeros(result["tally"]) != right or public["winners"] != ["yes"]:
            return f"{public['winners']} with {result['tally']}, not yes with {right}"
        status = Browser(self.here).open(f"/api/elections/{key}/ballots.csv").status
        return (
            ""
            if status == 403 and str(right["yes"]) not in json.dumps(public)
            else "the sums are public"
        )

    # ------------------------------------------------------------ languages, and ballots on paper

    def languages(self) -> object:
        key, old = self.meeting["key"], self.meeting["links"]
        officer = self.votes.officer()
        new = table(officer, key)
        mails = officer.press(officer.open(f"/office/outbox?key={key}"))
        for name, language in self.meeting["languages"].items():
            if (path_of(new[name]), code_of(new[name])) != (path_of(old[name]), code_of(old[name])):
                return f"{old[name]} is now {new[name]}"
            if (found := Browser(self.here).open(path_of(old[name])).language) != language:
                return f"{old[name]} opens a page in {found!r}"
            if problem := not_in(mails.text, [f"{path_of(old[name])}#{code_of(old[name])}"]):
                return f"mails: {problem}"
        return ""

    def correct(self) -> object:
        confirm(self.votes.officer(1), self.meeting["key"])
        caught_up(
            lambda: not_in(
                Browser(self.here).open(f"/vote/{self.meeting['key']}").text,
                [self.meeting["corrected"]],
            )
        )
        return ""

    def paper(self) -> object:
        key, links, marked = (self.meeting[name] for name in ("key", "links", "on_paper"))
        for name, choice in ((marked[0], "ann"), ("Member 1", self.meeting["withdrawn"])):
            with contextlib.suppress(KeyError):  # a page without the next button
                vote(self.here, links[name], q1=choice)
        self.votes.cast(self.here, key, links["Member 0"], q1="ben")
        box = str(len(marked))
        agree(
            self.votes.officer(0),
            self.votes.officer(1),
            key,
            "/slips",
            "count",
            box=box,
            **{"total1.ben": box},
        )
        result = self.result(key)
        found = {
            "ballots": result["ballots"],
            "winners": result["winners"],
            "tally": without_zeros(result["tally"]),
        }
        right = {
            "ballots": self.meeting["ballots"] + 1 + len(marked),
            "winners": ["ben"],
            "tally": self.meeting["tally"] | {"ben": 1 + len(marked)},
        }
        return "" if found == right else f"{found}, not {right}"

    def numbers(self) -> object:
        made = self.expected["totals"]
        return not_in(status_page(self.here, made["link"]).text, made["numbers"])

    def small_box(self) -> object:
        box = self.expected["box"]
        key = box["key"]

        def cast(link: str) -> object:
            vote_secretly(self.here, link, box["questions"], [{"no": 1}])
            answer = self.ballot_of(key, voter(link))
            return answer if "none" in answer or "refused" in answer else ""

        for link in box["again"]:
            caught_up(partial(cast, link))
        agree(self.votes.officer(0), self.votes.officer(1), key, "", "close")
        right = box["tally"] | {"no": box["tally"]["no"] + len(box["again"])}
        return [*differences(right, self.result(key)["tally"])]

    def totals(self) -> object:
        made = self.expected["totals"]
        confirm(self.votes.officer(1), made["key"])
        return [
            *differences(
                made["tallies"], {key: self.result(key)["tally"] for key in made["tallies"]}
            )
        ]

    # ------------------------------------------------------------ a vote whose names are deleted

    def archived(self) -> object:
        made, officer = self.expected["archived"], self.votes.officer()
        path, clauses = f"/office/{made['key']}", made["wording"].split("\n\n")
        caught_up(lambda: not_in(officer.open("/office").content.decode(), [path]))
        caught_up(
            lambda: (
                (status := officer.open(f"{path}/minutes").status) != 200 and f"minutes: {status}"
            )
        )
        paper = officer.press(officer.open(path).with_field("copy"), title="Next year")
        return not_in(dict(paper.form("save").fields)["about2"], clauses)

    # ------------------------------------------------------------ Meek, Bloc STAR and min_turnout

    def open_with_rules(self) -> object:
        made = self.expected["rules"]["open"]
        last = counting_rules.question_keys(made["key"])[-1]
        self.votes.cast(self.here, last, made["link"], **counting_rules.BALLOTS[-1])
        return self.close_and_compare(made["key"])

    def draft_with_rules(self) -> object:
        key = self.expected["rules"]["draft"]
        ben = self.votes.officer(1)
        ben.press(ben.wait_for(f"/office/{key}", "seal"), "seal")
        agree(self.votes.officer(0), ben, key, "", "open")
        links = table(ben, key)
        last = counting_rules.question_keys(key)[-1]
        answer = self.ballot_of(last, code_of(links["Member 0"]))
        if not answer.endswith(f"closes {CLOSES_MS}"):
            return f"{answer}, not {CLOSES_MS}"
        for number, choices in enumerate(counting_rules.BALLOTS):
            self.votes.cast(self.here, last, links[f"Member {number}"], **choices)
        return self.close_and_compare(key)

    def close_and_compare(self, key: str) -> object:
        agree(self.votes.officer(0), self.votes.officer(1), key, "", "close")
        results = [*map(self.result, counting_rules.question_keys(key))]
        return [*differences(counting_rules.OUTCOMES, results, key)]


def lines_in(file: Path, name: str) -> list[object]:
    with zipfile.ZipFile(file) as content:
        return [json.loads(line) for line in content.read(name).splitlines()]
