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
from ballot.election.edition import with_edition
from ballot.election.messages import Candidate, Choice, Contest, Definition, Rules
from ballot.election.scores import scores_to_choice
from ballot.files.formats.plain import plain_contest

NAMES = ["Ann Ames", "Ben Bird", "Carla Cole", "Dora Dahl", "Eve", "Finn O'Hara", "Gül Öz"]
SURNAMES = ["Ames, Ann", "Bird, Ben", "Cole, Carla", "Dahl, Dora", "O'Hara, Finn"]
YEARS = ["2021", "2022", "2023", "2024", "2025"]
VOTERS = ["Moss", "Reed", "Hill", "Lane", "Wood", "Lake", "Ford", "Dale", "Shaw", "West"]
REMARKS = ["", "", "", "good luck, all", "late", "thanks", "sorry, I was ill", "see you"]
RANKED = ("irv", "schulze", "stv-scottish-wigm")
FORMS = {
    "irv": ["ranks", "names", "choices", "numbers", "list", "long", "turned", "words"],
    "approval": ["marks", "marks", "list", "list", "long", "turned", "words"],
    "plurality": ["marks", "name", "name", "tally", "places"],
    "star": ["scores", "scores", "scores", "long", "turned"],
}
SHAPES = {
    **dict.fromkeys(["ranks", "names", "numbers", "marks", "scores"], "grid"),
    **{"choices": "ranking", "list": "cell", "name": "cell"},
    **{form: form for form in ("long", "tally", "turned", "words", "places")},
}
"""The value of `--read shape=` for each form."""

RANK_HEADINGS = [
    [f"Choice {rank}" for rank in range(1, 7)],
    [f"Chair [Rank {rank}]" for rank in range(1, 7)],
    [f"{rank} preference" for rank in ("1st", "2nd", "3rd", "4th", "5th", "6th")],
]
RANK_WORDS = [
    ["Gold", "Silver", "Bronze", "Iron", "Tin", "Clay"],
    ["Beste", "Sehr gut", "Gut", "Mittel", "Schwach", "Schlecht"],
]
MARK_WORDS = [("Support", "Oppose"), ("Dafür", "Dagegen"), ("Suits me", "Busy")]
PLACES = ["Harbour", "Mill", "School", "Town hall", "By post"]
VOTES_FOR_ONE = 7
"""A tally has so many votes for each random ballot, so that its numbers are larger than ranks."""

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
    """A table, who wins, and with how many ballots.

    - read: the values of `--read` that state its shape
    - is_plain: it has one heading line, ballots, and at most a column for time and voter
    - may_be_refused: an error is right too, as for lines such as `13: 5,4,1`
    """

    text: str
    method: str
    form: str
    names: list[str]
    winners: tuple[str, ...]
    ballots: int
    read: tuple[str, ...]
    is_plain: bool
    by_lot: bool
    seats: int = 1
    may_be_refused: bool = False


def random_table(seed: int) -> RandomTable:
    """Returns the table with this seed."""
    rng = random.Random(seed)
    method = rng.choice(["irv", "irv", "approval", "plurality", "star"])
    form = rng.choice(FORMS[method])
    pool = rng.choices([NAMES, SURNAMES, YEARS], [8, 1, 1])[0]
    names = rng.sample(pool, rng.randint(2, min(6, len(pool))))
    # Candidates are not equally popular, so that most elections have a clear winner.
    favour = {name: rng.random() for name in names}
    ballots = random_ballots(rng, method, favour, rng.randint(5, 40))
    if form == "numbers" and sum(_has_gap(names, ballot) for ballot in ballots) < 3:
        form = "names"  # such lists of candidate numbers look like ranks
    if form in ("tally", "places"):
        ballots *= VOTES_FOR_ONE
    winners, by_lot = result_of(method, names, ballots)
    read = [f"shape={SHAPES[form]}"]
    if form == "words":
        words, rows = _in_words(rng, method, names, ballots)
        head, read = names, [*read, f"words={'>'.join(words)}"]
    elif form == "long":
        head, rows = long_rows(rng, method, ballots)
    elif form == "turned":
        head, rows = turned_rows(rng, method, names, ballots)
    elif form == "places":
        head, rows = _by_place(rng, names, ballots)
    else:
        head, rows = rows_of(rng, form, names, ballots)
    text, is_plain = _written(rng, form, head, rows)
    # These shapes may get a question, however simple the table is.
    is_plain &= form not in ("turned", "words", "places") and (form != "long" or method == "irv")
    return RandomTable(text, method, form, names, winners, len(ballots), (*read,), is_plain, by_lot)


def random_ballots(
    rng: random.Random, method: str, favour: dict[str, float], number: int
) -> list[dict[str, int]]:
    """Returns the rank, mark or score of each candidate on each ballot.

    `favour` says how popular each candidate is, from 0 to 1.
    """
    names = [*favour]

    def liked(most: int) -> list[str]:
        order = sorted(names, key=lambda name: favour[name] + rng.random(), reverse=True)
        return order[:most]

    def ballot() -> dict[str, int]:
        if method in RANKED:
            chosen = liked(rng.choice([len(names), rng.randint(1, len(names))]))
            return {name: rank for rank, name in enumerate(chosen, start=1)}
        if method == "star":
            return {name: min(5, int(3 * favour[name] + 4 * rng.random())) for name in names}
        return dict.fromkeys(liked(1 if method == "plurality" else rng.randint(1, 3)), 1)

    return [ballot() for _ in range(number)]


def _has_gap(names: list[str], ballot: dict[str, int]) -> bool:
    numbers = sorted(names.index(name) + 1 for name in ballot)
    return numbers != list(range(1, len(numbers) + 1))


def result_of(
    method: str, names: list[str], ballots: list[dict[str, int]], seats: int = 1, vacant: str = ""
) -> tuple[tuple[str, ...], bool]:
    """Returns the winners, and whether a lot was drawn. `vacant` can leave seats vacant."""
    candidates = [Candidate(name, name, none_of_the_above=name == vacant) for name in names]
    definition = Definition("x", plain_contest(Path("x"), method, candidates, seats))
    choices = Choices((_choice(method, ballot), 1) for ballot in ballots)
    result = count(with_edition(definition) if vacant else definition, choices)
    return result.winners, any(tie.by == "lot" for tie in result.ties)


def _choice(method: str, ballot: dict[str, int]) -> Choice:
    if method in RANKED:
        return Choice("r", tuple((name,) for name in ballot))
    if method == "star":
        return scores_to_choice(ballot, Contest("x", method, (), Rules(max_score=5)))
    return Choice("a" if method == "approval" else "v", (tuple(ballot),))


def rows_of(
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
        rows = [[name, str(votes[name])] for name in names]
        if rng.random() < 0.4:
            rows.insert(rng.choice([0, width, width]), ["Total", str(len(ballots))])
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
    if form == "numbers":
        lines = [[str(names.index(name) + 1) for name in ballot] for ballot in ballots]
    else:
        lines = [[*ballot] for ballot in ballots]
    rows = [[*line, *[""] * (width - len(line))] for line in lines]
    return (names if form != "choices" else rng.choice(RANK_HEADINGS)[:width]), rows


def _in_words(
    rng: random.Random, method: str, names: list[str], ballots: list[dict[str, int]]
) -> tuple[list[str], list[list[str]]]:
    """Returns the words that are a choice, the best first, and the rows."""
    if method == "irv":
        words, other = rng.choice(RANK_WORDS)[: max(map(len, ballots))], ""
    else:
        *words, other = rng.choice(MARK_WORDS)
    rows = [
        [words[each[name] - 1] if name in each else other for name in names] for each in ballots
    ]
    return words, rows


def long_rows(
    rng: random.Random, method: str, ballots: list[dict[str, int]]
) -> tuple[list[str], list[list[str]]]:
    """Returns headings, and a row for each rank, score or mark."""
    value = {"irv": "rank", "star": "score", "approval": "vote"}[method]
    lines = [[rng.choice(["ballot_id", "voter"]), value, rng.choice(["choice", "candidate"])]]
    lines += [
        [f"b{i}", "x" if method == "approval" else str(number), name]
        for i, ballot in enumerate(ballots)
        for name, number in ballot.items()
    ]
    if rng.random() < 0.5:
        lines = [[voter, name, number] for voter, number, name in lines]
    return lines[0], lines[1:]


def turned_rows(
    rng: random.Random, method: str, names: list[str], ballots: list[dict[str, int]]
) -> tuple[list[str], list[list[str]]]:
    """Returns a heading for each ballot, and a row for each candidate."""
    style = rng.choice(["Ballot {number}", "Judge {number}", "{letter}. {name}"])
    head = [
        style.format(number=i + 1, letter="ABCD"[i // len(VOTERS)], name=VOTERS[i % len(VOTERS)])
        for i in range(len(ballots))
    ]
    rows = [[name, *(str(ballot.get(name, "")) for ballot in ballots)] for name in names]
    if method == "approval":
        rows = [[name, *(cell and "x" for cell in cells)] for name, *cells in rows]
    return [rng.choice(["Candidate", "Option"]), *head], rows


def _by_place(
    rng: random.Random, names: list[str], ballots: list[dict[str, int]]
) -> tuple[list[str], list[list[str]]]:
    """Returns headings, and a row with the votes of each polling station."""
    places = PLACES[: rng.randint(2, len(PLACES))]
    votes = Counter((rng.choice(places), name) for ballot in ballots for name in ballot)
    rows = [[place, *(str(votes[place, name]) for name in names)] for place in places]
    if rng.random() < 0.4:
        rows.append(["Total", *(str(sum(name in each for each in ballots)) for name in names)])
    return [rng.choice(["Polling station", "Precinct", "Wahllokal"]), *names], rows


def _written(
    rng: random.Random, form: str, head: list[str], rows: list[list[str]]
) -> tuple[str, bool]:
    """Adds other columns and lines, and returns the text. Also returns whether it is plain."""
    is_plain, width = all(row[0] != "Total" for row in rows), len(head)
    has_voters = form not in ("tally", "long", "turned", "places")
    has_ids = has_voters or form == "long"
    if has_voters and rng.random() < 0.2:
        equal = Counter(map(tuple, rows))
        lines_of = equal.most_common() if rng.random() < 0.5 else equal.items()
        rows = [[str(n), *row] for row, n in lines_of]
        heading = rng.choice(["Votes", "Count", "Number of ballots"])
        if form == "scores" and heading == "Count":
            heading = "Votes"  # small numbers below "Count" can be the scores of a candidate
        head, is_plain = [heading, *head], False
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
        head, is_plain = [*head, rng.choice(["Comments", "Remarks", "Anything else?"])], False
    if has_ids and rng.random() < 0.3:
        rows = [[str(i), *row] for i, row in enumerate(rows, start=1)]
        is_plain &= has_voters and "Name" not in head  # the only column for the voter
        head = [rng.choice(IDS), *head]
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
        lines, is_plain = [["Board 2026", *[""] * (len(head) - 1)], *lines], False
    text = io.StringIO()
    csv.writer(text, delimiter=rng.choice(",,;\t"), lineterminator="\n").writerows(lines)
    return text.getvalue(), is_plain
