"""Random tables of ballots with a known result, in the forms that people and programs save."""

from __future__ import annotations

import csv
import io
import random
from collections import Counter
from pathlib import Path
from typing import NamedTuple

from ballot.election.counting.choices import Choices
from ballot.election.counting.tally import count
from ballot.election.messages import Candidate, Choice, Contest, Definition, Rules
from ballot.election.scores import scores_to_choice
from ballot.files.formats.plain import plain_contest

NAMES = ["Ann Ames", "Ben Bird", "Carla Cole", "Dora Dahl", "Eve", "Finn O'Hara", "Gül Öz"]
SURNAMES = ["Ames, Ann", "Bird, Ben", "Cole, Carla", "Dahl, Dora", "O'Hara, Finn"]
YEARS = ["2021", "2022", "2023", "2024", "2025"]
VOTERS = ["Moss", "Reed", "Hill", "Lane", "Wood", "Lake", "Ford", "Dale", "Shaw", "West"]
REMARKS = ["", "", "", "good luck, all", "late", "thanks", "sorry, I was ill", "see you"]
FORMS = {
    "irv": ["ranks", "names", "choices", "numbers", "list", "long"],
    "approval": ["marks", "list"],
    "plurality": ["marks", "name", "tally"],
    "star": ["scores"],
}
MARKS = [("x", ""), ("1", ""), ("1", "0"), ("Yes", "No"), ("TRUE", "FALSE"), ("✓", "")]
IDS = ["ID", "No.", "#", "Response ID", ""]
ABOUT_VOTERS = {
    "Age": lambda rng: str(rng.randint(18, 90)),
    "Ward": lambda rng: str(rng.randint(1, 6)),
    "House number": lambda rng: str(rng.randint(1, 60)),
    "Team": lambda rng: str(rng.randint(1, 4)),
    "Paid": lambda rng: rng.choice(["yes", "yes", "no"]),
    "Are you a member?": lambda rng: rng.choice(["Yes", "Yes", "No"]),
}


class RandomTable(NamedTuple):
    """A table, and who wins. `is_plain`: it has only candidates, texts and times."""

    text: str
    method: str
    form: str
    names: list[str]
    winners: tuple[str, ...]
    is_plain: bool
    by_lot: bool


def random_table(seed: int) -> RandomTable:
    """Returns the table with this seed."""
    rng = random.Random(seed)
    method = rng.choice(["irv", "irv", "approval", "plurality", "star"])
    form = rng.choice(FORMS[method])
    pool = rng.choices([NAMES, SURNAMES, YEARS], [8, 1, 1])[0]
    names = rng.sample(pool, rng.randint(2, min(6, len(pool))))
    # Candidates are not equally popular, so that most elections have a clear winner.
    favour = {name: rng.random() for name in names}

    def liked(most: int) -> list[str]:
        order = sorted(names, key=lambda name: favour[name] + rng.random(), reverse=True)
        return order[:most]

    ballots: list[dict[str, int]] = []
    """The rank, mark or score of each candidate."""
    for _ in range(rng.randint(5, 40)):
        if method == "irv":
            chosen = liked(rng.choice([len(names), rng.randint(1, len(names))]))
            ballots.append({name: rank for rank, name in enumerate(chosen, start=1)})
        elif method == "star":
            ballots.append(
                {name: min(5, int(3 * favour[name] + 4 * rng.random())) for name in names}
            )
        else:
            ballots.append(
                dict.fromkeys(liked(1 if method == "plurality" else rng.randint(1, 3)), 1)
            )
    if form == "numbers" and sum(_has_gap(names, ballot) for ballot in ballots) < 3:
        form = "names"  # such lists of candidate numbers look like ranks
    winners, by_lot = _result(method, names, ballots)
    head, rows = _rows(rng, form, names, ballots)
    text, is_plain = _written(rng, form, head, rows)
    return RandomTable(text, method, form, names, winners, is_plain, by_lot)


def _has_gap(names: list[str], ballot: dict[str, int]) -> bool:
    numbers = sorted(names.index(name) + 1 for name in ballot)
    return numbers != list(range(1, len(numbers) + 1))


def _result(
    method: str, names: list[str], ballots: list[dict[str, int]]
) -> tuple[tuple[str, ...], bool]:
    contest = plain_contest(Path("x"), method, [Candidate(name, name) for name in names], 1)
    choices = Choices((_choice(method, ballot), 1) for ballot in ballots)
    result = count(Definition("x", contest), choices)
    return result.winners, any(tie.by == "lot" for tie in result.ties)


def _choice(method: str, ballot: dict[str, int]) -> Choice:
    if method == "irv":
        return Choice("r", tuple((name,) for name in ballot))
    if method == "star":
        return scores_to_choice(ballot, Contest("x", method, (), Rules(max_score=5)))
    return Choice("a" if method == "approval" else "v", (tuple(ballot),))


def _rows(
    rng: random.Random, form: str, names: list[str], ballots: list[dict[str, int]]
) -> tuple[list[str], list[list[str]]]:
    """Returns headings and rows, without other columns."""
    width = len(names)
    if form in ("ranks", "scores"):
        return names, [[str(ballot.get(name, "")) for name in names] for ballot in ballots]
    if form == "marks":
        yes, no = rng.choice(MARKS)
        return names, [[yes if name in ballot else no for name in names] for ballot in ballots]
    if form == "tally":
        votes = Counter(name for ballot in ballots for name in ballot)
        rows = [[name, str(votes[name] * 7)] for name in names]
        if rng.random() < 0.4:
            rows.append(["Total", str(sum(votes.values()) * 7)])
        return ["Candidate", rng.choice(["Votes", "Hands", "Number of votes"])], rows
    if form == "name":
        return [rng.choice(["Who should be chair?", "Vote", "Choice"])], [[*b] for b in ballots]
    if form == "list":
        sign = rng.choice([";", ", ", " > "])
        sign = ";" if any("," in name for name in names) else sign
        end = ";" if sign == ";" and rng.random() < 0.5 else ""
        return [rng.choice(["Your vote", "Whom do you like?"])], [
            [sign.join(ballot) + end] for ballot in ballots
        ]
    if form == "long":
        return ["ballot_id", "rank", "choice"], [
            [f"b{i}", str(rank), name]
            for i, ballot in enumerate(ballots)
            for name, rank in ballot.items()
        ]
    if form == "numbers":
        lines = [[str(names.index(name) + 1) for name in ballot] for ballot in ballots]
    else:
        lines = [[*ballot] for ballot in ballots]
    rows = [[*line, *[""] * (width - len(line))] for line in lines]
    return (names if form != "choices" else [f"Choice {i + 1}" for i in range(width)]), rows


def _written(
    rng: random.Random, form: str, head: list[str], rows: list[list[str]]
) -> tuple[str, bool]:
    """Adds other columns and lines, and returns the text. Also returns whether it is plain."""
    is_plain, width = True, len(head)
    has_voters = form not in ("tally", "long")
    if has_voters and rng.random() < 0.2:
        rows = [[str(n), *row] for row, n in Counter(map(tuple, rows)).items()]
        head, is_plain = [rng.choice(["Votes", "Count", "Number of ballots"]), *head], False
        has_voters = False
    if has_voters and rng.random() < 0.2:
        heading = rng.choice([*ABOUT_VOTERS])
        rows = [[ABOUT_VOTERS[heading](rng), *row] for row in rows]
        head, is_plain = [heading, *head], False
    if has_voters and rng.random() < 0.3:
        rows = [[f"{rng.choice('ABC')}. {rng.choice(VOTERS)}", *row] for row in rows]
        head = ["Name", *head]
    if has_voters and rng.random() < 0.3:
        rows = [[*row, rng.choice(REMARKS)] for row in rows]
        head = [*head, rng.choice(["Comments", "Remarks", "Anything else?"])]
    if form != "tally" and rng.random() < 0.3:
        rows = [[str(i), *row] for i, row in enumerate(rows, start=1)]
        head, is_plain = [rng.choice(IDS), *head], False
    if has_voters and rng.random() < 0.4:
        rows = [[f"{1 + i // 20}/2/2026 9:{10 + i % 50}", *row] for i, row in enumerate(rows)]
        head = ["Timestamp", *head]
    if form == "marks" and rng.random() < 0.2 and head[-width:] == head:
        sums = [sum(row[j] not in ("", "0", "No", "FALSE") for row in rows) for j in range(width)]
        rows, is_plain = [*rows, [*map(str, sums)]], False
    elif form in ("ranks", "scores", "choices") and len(head) > 2 and rng.random() < 0.1:
        signed = ["Checked by", rng.choice(VOTERS), "on 3 May"]
        rows, is_plain = [*rows, [*signed, *[""] * (len(head) - 3)]], False
    lines = [head, *rows]
    if len(head) > 1 and rng.random() < 0.2:
        lines = [["Board 2026", *[""] * (len(head) - 1)], *lines]
    text = io.StringIO()
    csv.writer(text, delimiter=rng.choice(",,;\t"), lineterminator="\n").writerows(lines)
    return text.getvalue(), is_plain
