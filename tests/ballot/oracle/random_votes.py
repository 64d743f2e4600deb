"""Holds small random votes, and compares each result with `manual`.

    python -m tests.ballot.oracle.random_votes --seed 0 --votes 5000

A vote starts from the officers' form. It mixes secrecy, shares, proxies, quorums, majorities, "None
of these", "Re-open nominations", changed ballots, new links, paper, withdrawals, invalid ballots
and ties for officers.
"""

from __future__ import annotations

import argparse
import itertools
import re
import sys
from collections import Counter
from fractions import Fraction
from random import Random

from ballot.election import messages as m
from ballot.election.candidates import present
from ballot.report import minutes
from tests.ballot.oracle import manual
from tests.ballot.oracle.held_vote import HeldVote, link_holders
from tests.ballot.oracle.manual import NOBODY, RANKED, REOPEN

NAMES = ("ann", "ben", "cleo", "dev", "eva", "finn")
ORDINALS = ("1st", "2nd", "3rd", "4th", "5th", "6th", "7th")
SHARES = (1, 2, Fraction("2.5"), Fraction("33.333"))
SECRET_MIN = 5


def _checkbox(random, chance):
    return "1" if random.random() < chance else ""


def random_form(random):
    """Returns the fields that a browser sends for a vote with one question."""
    method = random.choice(["motion"] * 3 + [m for m in manual.METHODS if m != manual.MEEK])
    is_motion = method == "motion"
    names = () if is_motion else NAMES[: random.randint(3, 6)]
    seats = 1 if method in ("motion", "irv", "star") else random.randint(1, len(names) - 1)
    shares = "" if method == manual.STV else _checkbox(random, 0.3)
    can_leave_ties = not shares and method in ("motion", "plurality", "approval")
    has_limit = method not in ("motion", "star") and random.random() < 0.15
    form = {
        "title": "General meeting",
        "time_zone": "UTC",
        "shares": shares,
        "secret": "" if shares else _checkbox(random, 0.06),  # envelopes take ten times as long
        "proxies": random.choice(("", "1", "2")),
        "about1": "A long clause. " * 200 if seats == 2 or (is_motion and shares) else "",
        "method1": method,
        "seats1": str(seats),
        "choices1": str(random.randint(2, len(names))) if has_limit else "",
        "candidates1": "\n".join(names),
        "none1": _checkbox(random, 0.3) if seats == 1 and not is_motion else "",
        "tie1": _checkbox(random, 0.6) if can_leave_ties else "",
        "majority1_shown": "",
        "quorum1_shown": "",
    }
    return form | _motion_fields(random, shares) if is_motion else form


def _variant_fields(random, form):
    """Returns fields that give an election Meek's method, several STAR seats, or a quorum."""
    fields = {}
    if form["method1"] == manual.STV:
        fields["method1"] = manual.MEEK
    if form["method1"] == "star" and not form["none1"]:
        fields |= {"bloc1": "1", "seats1": random.choice("23")}
    if form["method1"] != "motion" and random.random() < 0.6:
        fields["turnout1"] = "1"
        fields["quorum1_part1"] = random.choice(("1/2", "75%", "8"))
        fields["quorum1_of1"] = random.choice(("votes", "members")) if form["shares"] else ""
    return fields


def _reopen_fields(random, form):
    """Returns fields that add "Re-open nominations" to an election for several seats."""
    if form["method1"] in ("motion", "irv") or form["none1"]:
        return {}
    fields = {"candidates1": f"{form['candidates1']}\nRON", "seats1": random.choice("234")}
    if form["method1"] == "star":
        fields["bloc1"] = "1"
    if random.random() < 0.1:
        fields["ordinary1:RON"] = "1"
    return fields


def _motion_fields(random, shares):
    form = random.choice(({}, {}, {"yes1": "For", "no1": "Against", "abstain1": "Neither"}))
    if not shares and random.random() < 0.1:  # formulas, as programs send them
        majority = random.choice(("1/2", "60%", "2/3"))
        return form | {"majority1": majority, "quorum1": random.choice(("4", "1/3", "50%"))}
    form["majority1_usual"] = random.choice((*manual.USUAL_MAJORITIES, "", "", "other", "other"))
    bases = ("votes", "all members", "members", "all votes")
    for row in manual.ROWS[: random.choice((1, 1, 2))]:
        form[f"majority1_more{row}"] = _checkbox(random, 0.5)
        form[f"majority1_part{row}"] = random.choice(("1/2", "50%", "2/3", "3/5", "1/3", "1/4"))
        form[f"majority1_of{row}"] = random.choice(bases if shares else bases[:2])
    for row in manual.ROWS[: random.choice((0, 1, 1, 1, 2))]:
        part = random.choice(("1/2", "25%", "2/3", "75%", str(random.randint(1, 12))))
        form[f"quorum1_more{row}"] = "" if part.isdecimal() else _checkbox(random, 0.5)
        form[f"quorum1_part{row}"] = part
        form[f"quorum1_of{row}"] = random.choice(("votes", "members")) if shares else ""
    return form


def _may_end_with_totals(table):
    """Whether each number in the last line is at least as high as all above it."""
    rows = [line.split(",") for line in table.splitlines()[1:]]
    numbers = ([int(cell) if cell.isdecimal() else 0 for cell in row] for row in rows)
    columns = [column for column in zip(*numbers, strict=True) if column[-1]]
    return bool(columns) and all(column[-1] == max(column) for column in columns)


class Meeting:
    """Does random things in a vote, and keeps its own record of them for `manual`."""

    def __init__(self, seed, *, allows_doubts=False):
        self.allows_doubts = allows_doubts
        self.random = Random(seed)
        self.tellers = Random(f"tellers {seed}")
        self.form = random_form(self.random)
        if seed % 6 == 5:  # none of the seeds that tests name for their rare ballots
            self.form |= _variant_fields(self.random, self.form)
        if seed % 12 in (8, 11):
            self.form |= _reopen_fields(self.random, self.form)
        self.method = self.form["method1"]
        self.is_old = self.random.random() < 0.25
        self.names = manual.candidates(self.form)
        self.standing = [*self.names]
        self.serial = itertools.count()
        self.roll = {}
        self.proxies = {}
        self.links = {}
        self.online = {}
        self.paper = {}
        self.table = ""
        self.set_aside = 0

    def hold(self):
        """Runs the vote until its result can be counted."""
        random = self.random
        manual.check_fields(self.form)
        for _ in range(random.randint(5, 20)):
            self._new_member()
        if random.random() < 0.1:
            self._appoint_proxies()
        self.vote = HeldVote(self.form, self.roll, is_old=self.is_old)
        if random.random() < 0.1:
            self._withdraw()
        self.vote.officer(m.OpenElection)
        paper_rate = 0 if self.form["shares"] else random.choice((0, 0.4))
        for _ in range(random.randint(3, 2 * len(self.roll))):
            self._step(paper_rate)
        self._set_boxes_aside()
        while self.form["secret"] and len(self.online) < SECRET_MIN:
            self._vote_online(self._join())
        while self.form["secret"] and 0 < len(self.paper) < SECRET_MIN:
            self._vote_on_paper(self._join())
        if self.paper:
            self._enter_box()
        self.vote.close()
        if self.form["secret"]:
            self.vote.open_envelopes()
        elif self.online and random.random() < 0.2:
            member = random.choice([*self.online])
            del self.online[member]
            self.vote.invalidate(member)

    def _new_member(self):
        weight = self.random.choice(SHARES) if self.form["shares"] else 1
        new = {f"member{next(self.serial)}": weight}
        self.roll |= new
        return new

    def _join(self):
        new = self._new_member()
        self.vote.add(new)
        return next(iter(new))

    def _appoint_proxies(self):
        first, second, *absent = self.random.sample([*self.roll], self.random.randint(3, 5))
        proxies = {member: self.random.choice((first, second)) for member in absent}
        links = link_holders(self.form, self.roll, proxies)
        assert bool(links) == manual.allows_proxies(self.form, proxies), "the limit of proxies"
        if links:
            self.proxies = proxies
            self.links = links

    def _step(self, paper_rate):
        random = self.random
        member = random.choice([*self.roll])
        dice = random.random()
        if dice < 0.03:
            self._join()
        elif dice < 0.09 and len(self.roll) > (SECRET_MIN if self.form["secret"] else 2):
            self.vote.remove(member, self._new_member() if dice < 0.07 else {})
            for record in (self.roll, self.online, self.paper):
                record.pop(member, None)
        elif dice < 0.12 and not self.form["secret"]:  # these allow it only before they open
            self._withdraw()
        elif member not in self.paper | self.online and random.random() < paper_rate:
            self._vote_on_paper(member)
        else:
            self._vote_online(member)

    def _withdraw(self):
        if len(self.standing) > 2:
            gone = self.random.choice([n for n in self.standing if n not in (NOBODY, REOPEN)])
            self.standing.remove(gone)
            self.vote.officer(m.WithdrawCandidate, candidate=gone)

    def _vote_online(self, person):
        """A person uses each link that they were sent: none if they have a proxy."""
        marks = self._marks(self.standing)
        for member in (each for each in self.roll if each not in self.paper):
            if self.proxies.get(member, member) == person:
                self.online[member] = marks
            if self.links.get(member, member) == person:
                self.vote.vote(member, self._numbers(marks))

    def _vote_on_paper(self, member):
        self.vote.give_paper(member)
        self.paper[member] = self._marks(self.names, has_mistake=self.random.random() < 0.1)

    def _marks(self, names, *, has_mistake=False):
        """Returns scores by name, a list of names for each rank, or the chosen names."""
        random = self.random
        if random.random() < 0.08:
            return {} if self.method == "star" else []
        if self.method == "motion":
            return [random.choice(("yes", "yes", "yes", "no", "no", "abstain"))]
        limit = manual.marks_limit(self.form)
        most = limit + 1 if has_mistake and self.method not in RANKED else limit
        chosen = random.sample(names, random.randint(1, min(len(names), most)))
        if REOPEN in names and REOPEN not in chosen and random.random() < 0.4:
            chosen[0] = REOPEN
        if self.method == "star":
            return {name: random.randint(1, 5) for name in chosen}
        if self.method not in RANKED:
            return chosen
        ranks = [[name] for name in chosen]
        if has_mistake and len(ranks) > 1:
            at = random.randrange(1, len(ranks))
            if len(ranks) < limit and random.random() < 0.5:
                ranks.insert(at, [])
            else:
                ranks[at - 1] += ranks.pop(at)
        return ranks

    def _numbers(self, marks):
        if self.method in RANKED:
            return {name: rank for rank, names in enumerate(marks, start=1) for name in names}
        return marks if self.method == "star" else dict.fromkeys(marks, 1)

    def _set_boxes_aside(self):
        """Officers try it with any box. Its members then vote online, on paper, or not at all."""
        while self.paper and self.tellers.random() < 0.7:
            size = self.tellers.randint(0, min(SECRET_MIN, len(self.paper) + 1))
            successors = [f"{member}-again" for member in self.paper]
            is_allowed = manual.allows_setting_aside(self.form, size, len(self.paper))
            is_done = self.vote.set_aside(size, self.paper, successors)
            assert is_done == (is_allowed and not self.is_old), f"setting {size} ballots aside"
            if not is_done:
                continue
            self.set_aside += size
            for member, successor in zip(self.paper, successors, strict=True):
                self.roll[successor] = self.roll.pop(member)
            self.paper = {}
            for member in successors[self.tellers.randint(0, 1) :]:
                self.tellers.choice((self._vote_online, self._vote_on_paper))(member)

    def _enter_totals(self):
        totals = manual.tellers_totals(self.form, self.paper.values(), self.standing)
        if self.random.random() < 0.5:
            self.table = "Candidate,Votes\n" + "".join(f"{id},{n}\n" for id, n in totals.items())
            totals = dict.fromkeys(totals, "")
        self.vote.enter_box(len(self.paper), totals, self.table)

    def _enter_box(self):
        has_crosses = self.method in ("plurality", "approval") and not self.is_old
        if has_crosses and manual.marks_limit(self.form) > 1 and self.random.random() < 0.6:
            self._enter_totals()
            return
        filled = [marks for marks in self.paper.values() if marks]
        totals = Counter(blank=len(self.paper) - len(filled))
        if self.method == "motion":
            totals.update(answer for (answer,) in filled)
        elif filled:
            lines = (",".join(map(str, row)) + "\n" for row in self._rows(filled))
            self.table = "".join(lines).replace(NOBODY, "None of these")
        try:
            self.vote.enter_box(len(self.paper), +totals, self.table)
        except ValueError:
            if not (self.allows_doubts and _may_end_with_totals(self.table)):
                raise
            headings, *lines = self.table.splitlines(keepends=True)
            self.table = "".join([headings, lines.pop(), *lines])
            self.vote.enter_box(len(self.paper), +totals, self.table)

    def _rows(self, papers):
        """Yields a spreadsheet with a column for each choice, or for each candidate."""
        # If most ballots repeat a number, the site rightly asks for a clearer spreadsheet.
        ranked = papers if self.method in RANKED else []
        overvotes = sum(max(map(len, marks)) > 1 for marks in ranked)
        is_unclear = len(papers) > 3 and 2 * overvotes > len(papers)
        if self.method != "star" and (self.random.random() < 0.5 or is_unclear):
            width = max(2, *map(len, papers))
            yield [f"{ordinal} choice" for ordinal in ORDINALS[:width]]
            for marks in papers:
                cells = map("|".join, marks) if self.method in RANKED else marks
                yield [*cells, *[""] * (width - len(marks))]
            return
        yield self.names
        has_crosses = self.method in ("plurality", "approval") and self.random.random() < 0.5
        for marks in papers:
            cells = dict.fromkeys(marks, "x") if has_crosses else self._numbers(marks)
            yield [cells.get(name, 0 if self.method == "star" else "") for name in self.names]

    # --- the comparison ------------------------------------------------------------------------

    def compare(self):
        """Raises AssertionError if the result or its minutes differ from the manual."""
        ballots = [(self.roll[each], marks) for each, marks in (self.online | self.paper).items()]
        result = self.vote.result()
        turnout = sum(weight for weight, _ in ballots) * (1000 if self.form["shares"] else 1)
        assert result.ballots == turnout, f"{result.ballots} ballots instead of {turnout}"
        noted = re.findall(r"set aside\D*(\d+)", " ".join(result.notes))
        assert sum(map(int, noted)) == self.set_aside, f"{noted} instead of {self.set_aside} aside"
        if self.method in ("plurality", "approval") and not self.form["shares"]:
            right = manual.tellers_totals(self.form, (marks for _, marks in ballots), self.standing)
            others = {"blank": result.blank, "informal": result.informal + result.overvoted}
            assert result.tally | others == right, f"{result.tally | others} instead of {right}"
        if manual.misses_turnout(self.form, ballots, [*self.roll.values()]):
            assert not (result.winners or result.undecided), "should have missed the quorum"
            return
        if self.method != "motion":
            possible = manual.winners(self.form, ballots, self.standing, is_old=self.is_old)
            self._compare_election(result, possible)
            return
        right = manual.motion(self.form, ballots, [*self.roll.values()])
        self._compare_motion(result, right)
        if result.undecided:
            for answer, outcome in (("yes", "carried"), ("no", "rejected")):
                self.vote.break_tie(result.undecided.candidates, [answer])
                self._compare_motion(self.vote.result(), outcome if right == "tie" else right)

    def _minutes(self, result):
        shown = present(self.vote.sealed, self.vote.state.candidates)
        return minutes.question(shown, result, "certified", len(self.roll))

    def _compare_motion(self, result, right):
        winners = {"carried": {"yes"}, "rejected": {"no"}}.get(right, set())
        is_right = {*result.winners} == winners and bool(result.undecided) == (right == "tie")
        assert is_right or self.is_old, f"should be {right}: {result.winners}, {result.undecided}"
        shown = self._minutes(result)
        assert bool(shown.correction) != is_right, f"the correction is {shown.correction!r}"
        text = " ".join((shown.headline, *shown.ties))
        said = {*re.findall("carried|rejected|(?<=^A )tie", text)} or {"no decision"}
        assert said == {right}, f"should be {right}: {text}"

    def _compare_election(self, result, possible):
        is_tied = bool(self.form["tie1"]) and len(possible) > 1
        assert bool(result.undecided) == is_tied, f"{result.undecided}, but {possible} can win"
        if tie := result.undecided:
            chosen = self.random.sample(tie.candidates, tie.seats)
            self.vote.break_tie(tie.candidates, chosen)
            result = self.vote.result()
            possible = {each for each in possible if each >= {*chosen}}
        assert frozenset(result.winners) in possible, f"{result.winners} instead of {possible}"
        headline = self._minutes(result).headline
        people = {*result.winners} - {NOBODY, *(() if "ordinary1:RON" in self.form else (REOPEN,))}
        is_nobody = bool(result.winners) and not people
        assert headline.startswith("Nobody is elected") == is_nobody, headline
        vacant = int(self.form["seats1"]) - len(people)
        assert ("vacant" in headline) == bool(people and vacant), headline
        assert result.vacant == vacant or not result.rules.vacant_seats, f"{result.vacant} vacant"


def differences(seeds, *, allows_doubts=False):
    """Yields a description of each vote that fails, or that differs from the manual.

    With `allows_doubts`, the site may refuse a last line that looks like totals. It then moves up.
    """
    for seed in seeds:
        meeting = Meeting(seed, allows_doubts=allows_doubts)
        try:
            meeting.hold()
            meeting.compare()
        except Exception as error:
            yield (
                f"seed {seed}: {error!r}\n{meeting.form}\n{len(meeting.roll)} members, candidates "
                f"{meeting.standing}\nonline {meeting.online}\n{meeting.table or meeting.paper}"
            )


def main():
    """Prints the differences, and returns the exit code."""
    parser = argparse.ArgumentParser(description="Compares random votes with the manual's rules.")
    parser.add_argument("--seed", type=int, default=0, help="the seed of the first vote")
    parser.add_argument("--votes", type=int, default=5000, help="how many votes to hold")
    given = parser.parse_args()
    wrong = 0
    for text in differences(range(given.seed, given.seed + given.votes), allows_doubts=True):
        wrong += 1
        print(text, flush=True)
    print(f"{wrong:,} of {given.votes:,} votes from seed {given.seed} differ from the manual")
    return 1 if wrong else 0


if __name__ == "__main__":
    sys.exit(main())
