"""Makes secret votes, votes by share, paper ballots and languages on the officers' pages.

The two officers are those of `make_votes.py`.
"""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import Any

from msgspec import UNSET
from msgspec.structs import replace

from ballot.office.database import OfficeStore
from tests.compat.elections import counting_rules
from tests.compat.elections.cluster import Cluster, run
from tests.compat.elections.envelopes import questions, vote_secretly, voter
from tests.compat.elections.make_votes import FAR, backup, choose, done, members, seal, sign_in
from tests.compat.elections.pages import Browser, code_of, status_page, vote
from tests.compat.elections.steps import (
    agree,
    ask,
    confirm,
    definition,
    history,
    make_export,
    result_of,
    table,
    voters,
)

ADDRESS = "ben@club.example"
CHAIR = {  # in the order in which they vote
    "Member 0": [{"ann": 1, "ben": 2}, {"yes": 1}],
    "Member 1": [{"ben": 1}, {"no": 1}],
    "Member 2": [{"ann": 1}, {"yes": 1}],
    "Member 3": [{"ann": 1, "cleo": 2}, {"abstain": 1}],
    "Member 4": [{"ben": 1, "ann": 2}, {"no": 1}],
    "Member 5": [{"ben": 1}, {"yes": 1}],
    "Member 7": [{"ben": 1, "cleo": 2}, {"no": 1}],
}
OWNERS = """\
name,email,share,proxy
Member 0,m0@club.example,85.25,
Member 1,m1@club.example,40.5,
Member 2,m2@club.example,10,Member 0
Member 3,m3@club.example,120,
Member 4,m4@club.example,60,
"""
SPEAKERS = """\
name,email,language
Member 0,m0@club.example,pl
Member 1,m1@club.example,ar
""" + members(2, 7).replace("\n", ",\n")
MAJORITY = "more than 2/3 of members; more than 1/2 of all votes"
WORDING = "\n\n".join(
    f"§ {n}. Stewards look after the boats, as https://club.example/rules says."
    for n in range(1, 41)
)
"""More than 2,000 characters."""


def give_slip(officer: Browser, key: str, address: str) -> None:
    """Marks a member who votes on paper."""
    page = officer.press(officer.open(f"/office/{key}/slips"), "find", find=address)
    (value,) = (value for form in page.forms for name, value in form.buttons if name == "member")
    done(officer.press(page, value), "Give a ballot to")


class Meetings:
    """Ann prepares and asks, Ben seals and agrees."""

    def __init__(self, data: Path, cluster: Cluster, officers: dict[str, str]) -> None:
        self.data, self.cluster, self.here = data, cluster, cluster.sites["CA"]
        self.ann, self.ben = (sign_in(self.here, link) for link in officers.values())

    def draft(self, title: str, people: str, **paper: str | list[str]) -> str:
        """Returns the key of a new draft, with a question for each `methodN` in `paper`."""
        page = self.ann.press(self.ann.open("/office"), title=title, copy="")
        for _ in range(sum(field.startswith("method") for field in paper) - 1):
            page = self.ann.press(page, "add")
        paper.setdefault("time_zone", "Europe/Berlin")
        page = self.ann.press(page, "save", closes=FAR, **paper)
        key = page.url.partition("/office/")[2].removesuffix("/members")
        done(self.ann.press(page, text=people), "Yes, continue")
        return key

    def sealed(self, title: str, people: str, **paper: str | list[str]) -> str:
        key = self.draft(title, people, **paper)
        seal(self.ben, key)
        return key

    def both(self, key: str, button: str, path: str = "", **given: str) -> None:
        agree(self.ann, self.ben, key, path, button, **given)

    def chair(self) -> dict[str, Any]:
        """An open secret vote with a replaced ballot and a replaced link. Ann asks to close it."""
        key = self.sealed(
            "New chair",
            f"name,email\n{members(0, 9)}",
            secret="1",
            title1="Who?",
            method1="irv",
            candidates1="Ann\nDora\nBen\nCleo",
            title2="A flag?",
            method2="motion",
        )
        self.both(key, "withdraw", candidate=f"{key}-1 dora")  # envelopes keep her place
        self.both(key, "open")
        first, asked = table(self.ann, key), questions(self.here, key)
        for name, marks in (
            ("Member 0", [{"cleo": 1}, {"no": 1}]),
            ("Member 6", [{"ann": 1}, {"no": 1}]),
            *CHAIR.items(),
        ):
            done(vote_secretly(self.here, first[name], asked, marks), "in the box")
        self.both(
            key,
            "new-link",
            "/members",
            **choose(self.ann.open(f"/office/{key}/members"), "Member 6"),
        )
        links = table(self.ann, key)
        ask(self.ann, self.ben, key, "", "close")
        return {
            "key": key,
            "links": links,
            "questions": asked,
            "marks": CHAIR,
            "codes": sorted({*map(voter, (*first.values(), *links.values()))}),
        }

    def treasurer(self) -> dict[str, Any]:
        """A secret vote that is final. Officers have decided a tie in its second question."""
        key = self.sealed(
            "Treasurer",
            f"name,email\n{members(0, 6)}",
            secret="1",
            title1="How good?",
            method1="star",
            candidates1="Ann\nBen\nCleo",
            title2="Who?",
            method2="plurality",
            candidates2="Dora\nEmil",
            tie2="1",
        )
        self.both(key, "open")
        links, asked = table(self.ann, key), questions(self.here, key)
        for number in (0, *range(6)):
            marks = [
                {"ann": number, "ben": 5 - number // 2, "cleo": 1},
                {"dora" if number % 2 else "emil": 1},
            ]
            done(vote_secretly(self.here, links[f"Member {number}"], asked, marks), "in the box")
        self.both(key, "close")
        self.both(key, "tie", winner="emil", how="Lot, drawn by Jo Park")
        self.both(key, "certify")
        assert [result_of(self.cluster, f"{key}-{n}")["winners"] for n in (1, 2)] == [
            ["ben"],
            ["emil"],
        ]
        return {
            "key": key,
            "questions": [f"{key}-1", f"{key}-2"],
            "code": code_of(links["Member 0"]),
        }

    def auditor(self) -> dict[str, Any]:
        """A secret vote that is final, with a withdrawn candidate and five ballots on paper."""
        key = self.sealed(
            "Auditor",
            f"name,email\n{members(0, 10)}",
            secret="1",
            method1="plurality",
            candidates1="Ann\nDora\nBen",
        )
        self.both(key, "withdraw", candidate=f"{key} dora")
        self.both(key, "open")
        links, asked = table(self.ann, key), questions(self.here, key)
        for number in range(5):
            marks = [{"ann" if number < 3 else "ben": 1}]
            done(vote_secretly(self.here, links[f"Member {number}"], asked, marks), "in the box")
            give_slip(self.ben, key, f"m{number + 5}@club.example")
        self.both(key, "count", "/slips", box="5", **{"total1.ann": "1", "total1.ben": "4"})
        self.both(key, "certify")
        assert result_of(self.cluster, key)["tally"] == {"ann": 4, "ben": 6}
        return {"key": key, "questions": [key], "code": code_of(links["Member 0"])}

    def dues(self) -> dict[str, Any]:
        """A tied motion with a quorum, carried by the casting vote. Its export has format 3."""
        key = self.sealed(
            "Higher dues",
            f"name,email\n{members(0, 5)}",
            secret=[],
            method1="motion",
            quorum1="more than 1/2 of all members",
            tie1="1",
        )
        self.both(key, "open")
        links = table(self.ann, key)
        for number in range(4):
            done(
                vote(self.here, links[f"Member {number}"], q1="yes" if number % 2 else "no"),
                "in the box",
            )
        self.both(key, "close")
        self.both(key, "tie", winner="yes", how="Casting vote of the chair")
        self.both(key, "certify")
        assert result_of(self.cluster, key)["winners"] == ["yes"]
        return {"key": key, "questions": [key]}

    def small_box(self, title: str) -> dict[str, Any]:
        """An open secret vote with five envelopes. A box with two paper ballots is set aside."""
        key = self.sealed(title, f"name,email\n{members(0, 10)}", secret="1", method1="motion")
        self.both(key, "open")
        first, asked = table(self.ann, key), questions(self.here, key)
        for number in range(5):
            marks = [{"yes" if number < 3 else "no": 1}]
            done(vote_secretly(self.here, first[f"Member {number}"], asked, marks), "in the box")
        for number in (5, 6):
            give_slip(self.ben, key, f"m{number}@club.example")
        self.both(key, "set-aside", "/slips", folded="2")
        links = table(self.ann, key)
        again = [link for name, link in links.items() if link != first[name]]
        assert len(again) == 2, again
        return {
            "key": key,
            "questions": asked,
            "again": again,
            "tally": {"yes": 3, "no": 2},
            "codes": sorted({*map(voter, (*first.values(), *again))}),
        }

    def jetty(self) -> dict[str, Any]:
        """A final vote with a box that was set aside. One of its members has voted again."""
        box = self.small_box("New jetty")
        key, link = box["key"], box["again"][0]
        done(vote_secretly(self.here, link, box["questions"], [{"yes": 1}]), "in the box")
        self.both(key, "close")
        self.both(key, "certify")
        assert result_of(self.cluster, key)["ballots"] == 6
        return {"key": key, "questions": [key], "code": code_of(link)}

    def totals(self, title: str) -> dict[str, Any]:
        """An open vote with two crosses and a long motion. Ann's totals wait for Ben."""
        key = self.sealed(
            title,
            f"name,email\n{members(0, 5)}",
            secret=[],
            title1="Who?",
            method1="approval",
            seats1="2",
            choices1="2",
            candidates1="Ann\nBen\nCleo",
            title2="New rules?",
            method2="motion",
            about2=WORDING,
        )
        self.both(key, "open")
        link = table(self.ann, key)["Member 0"]
        done(vote(self.here, link, q1=["ann", "ben"], q2="yes"), "in the box")
        numbers = re.findall(
            r"<code[^>]*>([^<]+)</code>", status_page(self.here, link).content.decode()
        )
        assert len(numbers) == 3, numbers  # one for the whole ballot, and one for each question
        for number in (1, 2, 3):
            give_slip(self.ben, key, f"m{number}@club.example")
        ask(
            self.ann,
            self.ben,
            key,
            "/slips",
            "count",
            box="3",
            preview=[],
            **{"total1.ben": "3", "total1.cleo": "2", "total2.yes": "2", "total2.no": "1"},
        )
        return {
            "key": key,
            "link": link,
            "numbers": numbers,
            "tallies": {
                f"{key}-1": {"ann": 1, "ben": 4, "cleo": 2},
                f"{key}-2": {"yes": 3, "no": 1},
            },
        }

    def stewards(self) -> dict[str, Any]:
        """A final vote with totals and a long motion."""
        made = self.totals("Stewards")
        confirm(self.ben, key := made["key"])
        self.both(key, "certify")
        assert result_of(self.cluster, f"{key}-1")["tally"] == made["tallies"][f"{key}-1"]
        return {"key": key, "questions": [*made["tallies"]]}

    def by_share(self, title: str) -> tuple[str, dict[str, str]]:
        """An open vote by share, with a proxy and a flat that was sold after its ballot."""
        key = self.sealed(
            title, OWNERS, secret=[], shares="1", proxies="3", method1="motion", majority1=MAJORITY
        )
        self.both(key, "open")
        first = table(self.ann, key)
        for name, answer in (("Member 0", "yes"), ("Member 1", "no"), ("Member 4", "no")):
            done(vote(self.here, first[name], q1=answer), "in the box")
        self.both(
            key,
            "new-link",
            "/members",
            name="New Owner",
            address="owner@club.example",
            share="62.75",
            **choose(self.ann.open(f"/office/{key}/members"), "Member 4"),
        )
        links = table(self.ann, key)
        done(vote(self.here, links["New Owner"], q1="yes"), "in the box")
        return key, {name.partition(" (")[0]: link for name, link in (first | links).items()}

    def roof(self) -> dict[str, Any]:
        key, links = self.by_share("New roof")
        return {
            "key": key,
            "links": links,
            "codes": sorted(map(code_of, links.values())),
            "proxy": {"for": "Member 2", "email": "m0@club.example"},
            "tally": {"yes": 148_000, "no": 40_500},
            "not_voted": {"Member 2": 10_000, "Member 3": 120_000},
        }

    def lift(self) -> dict[str, Any]:
        """A vote by share that is final."""
        key, _ = self.by_share("New lift")
        self.both(key, "close")
        self.both(key, "certify")
        return {"key": key, "questions": [key]}

    def meeting(self) -> dict[str, Any]:
        """An open vote with languages, members on paper, a withdrawal, and a name to correct."""
        key = self.sealed(
            "Winter meeting",
            SPEAKERS,
            secret=[],
            language="de",
            method1="plurality",
            candidates1="Ann\nBen\nCleo",
            none1="1",
            reminders="48, 4",
        )
        backup(self.ann, key)
        sent = self.ann.press(self.ann.open(f"/office/{key}/mail"), "send")
        assert re.search("been queued|on the way", sent.text), sent  # the latter up to 0.4.0
        self.both(key, "open")
        links = table(self.ann, key)
        for number, choice in ((2, "ann"), (3, "cleo"), (4, "ann")):
            vote(self.here, links[f"Member {number}"], q1=choice)
        for number in (5, 6):
            give_slip(self.ben, key, f"m{number}@club.example")
        self.both(key, "withdraw", candidate=f"{key} cleo")
        ask(self.ann, self.ben, key, "", "correct", candidate=f"{key} ben", name="Ben Öde")
        return {
            "key": key,
            "links": links,
            "codes": sorted(map(code_of, links.values())),
            "languages": {"Member 0": "pl", "Member 1": "ar", "Member 7": "de"},
            "on_paper": ["Member 5", "Member 6"],
            "withdrawn": "cleo",
            "corrected": "Ben Öde",
            "ballots": 3,
            "tally": {"ann": 2},
        }

    def draft_with_rules(self, title: str) -> str:
        """A draft of the vote in `counting_rules.py`. Its closing time is in AoE."""
        people = f"name,email\n{members(0, counting_rules.MEMBERS - 1)}"
        return self.draft(title, people, secret=[], time_zone="AoE", **counting_rules.FORM)

    def open_with_rules(self, title: str) -> dict[str, Any]:
        """An open vote from such a draft. `link` is for the last ballot, which is missing."""
        key = self.draft_with_rules(title)
        seal(self.ben, key)
        self.both(key, "open")
        links = table(self.ann, key)
        cast = counting_rules.BALLOTS[:-1]
        for number, choices in enumerate(cast):
            done(vote(self.here, links[f"Member {number}"], **choices), "in the box")
        return {"key": key, "link": links[f"Member {len(cast)}"]}

    def final_with_rules(self) -> dict[str, Any]:
        """A final vote from such a draft. Its exports have format 5."""
        made = self.open_with_rules("Past posts")
        key = made["key"]
        done(vote(self.here, made["link"], **counting_rules.BALLOTS[-1]), "in the box")
        self.both(key, "close")
        self.both(key, "certify")
        return {"key": key, "questions": counting_rules.question_keys(key)}

    def exports(self, final: dict[str, Any], *, public: bool = True) -> list[dict[str, str]]:
        """`export.zip` of each question. That of a vote by share is for officers only."""
        found = []
        for number, key in enumerate(final["questions"], start=1):
            name = f"{key.partition('/')[2]}.zip"
            path = (
                f"/api/elections/{key}/export.zip"
                if public
                else f"/office/{final['key']}/export/{number}"
            )
            make_export(self.data, self.ann, path, name)
            found.append({"key": key, "file": name, "code": final.get("code", "")})
        return found

    def whole_vote(self, final: dict[str, Any]) -> dict[str, Any]:
        """`vote.zip` of a secret vote, and what `ballot verify` tells one of its members."""
        make_export(self.data, self.ann, f"/api/elections/{final['key']}/vote.zip", "vote.zip")
        said = run("verify", str(self.data / "files/vote.zip"), "--code", final["code"], "--json")
        return {"code": final["code"], "verified": json.loads(said)}


def make_meetings(data: Path, cluster: Cluster, votes: dict[str, Any]) -> dict[str, Any]:
    """Returns what later versions must find. Adds codes and histories to `votes`."""
    make = Meetings(data, cluster, votes["office"]["officers"])
    make.ben.press(make.ben.open("/office").with_field("email"), email=ADDRESS)
    stewards = make.stewards()  # the first to end: see `archive_first_vote`
    final = [*make.exports(stewards), *make.exports(make.dues()), *make.exports(make.jetty())]
    treasurer = make.treasurer()
    posts = make.final_with_rules()
    final += [
        *make.exports(treasurer),
        *make.exports(posts),
        *make.exports(make.auditor()),
        *make.exports(make.lift(), public=False),
    ]
    chair, roof, meeting = make.chair(), make.roof(), make.meeting()
    box, totals = make.small_box("New shed"), make.totals("Wardens")
    rules = {
        "final": posts["key"],
        "open": make.open_with_rules("Present posts"),
        "draft": make.draft_with_rules("Future posts"),
    }
    asked = {each["key"]: chair["codes"] for each in chair["questions"]}
    asked |= {each["key"]: each["codes"] for each in (roof, meeting, box)}
    asked |= {key: [code_of(totals["link"])] for key in totals["tallies"]}
    for key in counting_rules.question_keys(rules["open"]["key"]):
        asked[key] = [code_of(rules["open"]["link"])]
    votes["voters"] |= voters(cluster, asked)
    votes["definitions"] |= {
        key: definition(make.here, key) for key in (*asked, *(each["key"] for each in final))
    }
    votes["histories"] |= {
        key: history(make.here, key) for key in (*asked, *(each["key"] for each in final))
    }
    return {
        "address": ADDRESS,
        "final": final,
        "whole": make.whole_vote(treasurer),
        "chair": chair,
        "roof": roof,
        "meeting": meeting,
        "box": box,
        "totals": totals,
        "rules": rules,
        "archived": {"key": stewards["key"], "wording": WORDING},
    }


def archive_first_vote(cluster: Path, key: str) -> None:
    """Does to a stopped site what it does itself 21 days after a vote.

    Before that, two members lose their link, so that the archive has numbers for the minutes.
    """
    store = OfficeStore(next(cluster.rglob("office-CA.sqlite")))
    waiting, wrong = (replace(one, printed=UNSET, voted_at=0) for one in store.members(key)[-2:])
    store.save_members(key, [waiting, replace(wrong, wrong=True)])
    invitation = store.mails("ca/spring-meeting")[0]
    store.add_mails([replace(invitation, key=key, member=waiting.number)])
    archived = store.forget(store.vote(key).names_expire_at)
    store.close()
    assert archived == [key], archived
