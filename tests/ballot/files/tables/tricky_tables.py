"""Random tables with a known result that are easy to misread, and exports of online forms.

Each kind first draws the ballots, and then writes them down as a person or a service would. So the
result never depends on a reader of tables.
"""

from __future__ import annotations

import csv
import io
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from random import Random

from tests.ballot.files.tables.random_tables import (
    ABOUT_VOTERS,
    NAMES,
    RANK_HEADINGS,
    RANKED,
    REMARKS,
    SHAPES,
    SURNAMES,
    VOTERS,
    RandomTable,
    long_rows,
    random_ballots,
    result_of,
    rows_of,
    turned_rows,
)

SHORT_NAMES = ["Ann", "Ben", "Cy", "Dee", "Fay", "Gil", "Hal"]
HEADING_NAMES = ["Ward", "Page", "Young", "Price", "Street", "Mark", "Day"]
"""People whose names could also head a column."""
LETTERS = ["N", "X", "Y", "I", "K", "A", "B"]
OPTIONS = [f"Option {letter}" for letter in "AMIBCN"]
THINGS = ["Pool", "New roof", "Bike shed", "Solar panels", "Playground", "Garden"]
NUMBERS = ["1", "2", "3", "4", "5"]
REOPEN = "Re-open nominations"

STV = "stv-scottish-wigm"
RANKING_METHODS = ("irv", "irv", "irv", "schulze", STV)
METHODS = (*RANKING_METHODS, "approval", "approval", "plurality", "plurality", "star")
TYPED_FORMS = {
    **dict.fromkeys(RANKED, ("ranks", "choices", "choices", "names", "list")),
    "approval": ("marks", "marks", "list"),
    "plurality": ("marks", "name", "name"),
    "star": ("scores",),
}

TITLES = [
    *("Spring vote", "Club election 2026", "Annual meeting", "Election of the chair", "Ballots"),
    *("Board election, 3 May 2026", "Riverside Club, annual meeting", "Vote 2026", "Wahl 2026"),
]
SUBTITLES = ["3 May 2026", "Held in the town hall", "Teller: J. Moss", "Second round, by paper"]
VOTER_HEADINGS = ["Name", "Voter", "Member", "Owner", "Delegate", "Full name", "Resident", "Who"]
SPOILT = ["Spoilt", "spoilt", "Spoiled", "SPOILT", "invalid", "Informal"]
FIRST_NAMES = ["Fred", "Greta", "Hans", "Iris", "Lou", "Kai", "Mia", "Noor", "Omar", "Pia"]
TOWNS = ["York", "Hull", "Leeds", "Bath", "Derby"]
CLUBS = ["United", "Rovers", "Athletic"]
ORDINALS = ["1st", "2nd", "3rd", "4th", "5th", "6th"]
RANK_LABELS = [
    [f"{rank} choice" for rank in ORDINALS],
    [f"{rank} Choice" for rank in ("First", "Second", "Third", "Fourth", "Fifth", "Sixth")],
    [f"Rank {rank}" for rank in range(1, 7)],
    [f"Preference {rank}" for rank in range(1, 7)],
    [f"Choice #{rank}" for rank in range(1, 7)],
]
QUESTIONS = {
    **dict.fromkeys(
        RANKED, ("Rank the candidates", "Chair", "Please rank the options (1 = best, 2 = next)")
    ),
    "approval": ("Which do you approve of?", "Tick all that you support", "Committee"),
    "plurality": ("Who should be chair?", "Your vote", "President", "Please choose one"),
    "star": ("Score each candidate from 0 to 5", "How do you rate these?"),
}
OPEN_QUESTIONS = ["Comments", "Any other comments?", "Is there anything you'd like to tell us?"]
ANSWERS = [*REMARKS, "No", "n/a", "Thanks for organising!\nSee you in May.", 'A "hard" choice']
CLOSED_QUESTIONS = {
    "Will you come to the dinner?": ["Yes", "No", "Maybe"],
    "Which branch are you in?": ["North", "South", "East"],
    "How easy was this form?": NUMBERS,
    "I confirm that I am a member": ["Yes"],
    "Who should be treasurer?": ["Uma Vane", "Tom Watt", "Zoe Yates"],
}


@dataclass
class Vote:
    """An election. Each ballot has the rank, mark or score of the candidates that it names."""

    method: str
    names: list[str]
    ballots: list[dict[str, int]]
    seats: int = 1
    vacant: str = ""

    def result(self, skipped: int = 0) -> tuple[tuple[str, ...], bool]:
        """Returns the winners without the first `skipped` ballots, and whether a lot was drawn."""
        return result_of(self.method, self.names, self.ballots[skipped:], self.seats, self.vacant)


@dataclass
class Sheet:
    """A table that is being written.

    - head: the lines with headings, if any
    - read: the values of `--read`, except those for lines, columns and the separator
    - columns: the numbers of the columns with the ballots; by default, all that it starts with
    - below: the lines after the ballots
    - spoilt: the number of invalid papers, which are ballots but are not in `vote`
    """

    vote: Vote
    head: list[list[str]]
    rows: list[list[str]]
    read: list[str]
    columns: list[int] = field(default_factory=list)
    below: list[list[str]] = field(default_factory=list)
    spoilt: int = 0

    def __post_init__(self) -> None:
        self.columns = self.columns or [*range(1, self.width + 1)]

    @property
    def width(self) -> int:
        return max(map(len, [*self.head, *self.rows]))

    def add_column(self, heading: str, cells: Iterable[str], *, first: bool = False) -> None:
        """Adds a column that is no part of the ballots. Spare cells are dropped."""
        headings, width = [heading, ""][: len(self.head)], self.width
        for line, cell in zip([*self.head, *self.rows], [*headings, *cells], strict=False):
            line[:] = [cell, *line] if first else [*_padded(line, width), cell]
        if first:
            self.columns = [column + 1 for column in self.columns]

    def table(self, text: str, read: Sequence[str], *, is_plain: bool = False) -> RandomTable:
        """Returns this text with the true result. `read` says where the ballots are."""
        vote = self.vote
        winners, by_lot = vote.result()
        ballots, read = len(vote.ballots) + self.spoilt, (*self.read, *read)
        return RandomTable(
            text, vote.method, "", vote.names, winners, ballots, read, is_plain, by_lot, vote.seats
        )


def tricky_table(seed: int) -> RandomTable:
    """Returns the table with this seed. Its `form` is a key of `KINDS`.

    `is_plain` marks an ordinary export of a service, with a single election question.
    """
    rng = Random(f"tricky {seed}")
    form = rng.choice([*KINDS])
    return KINDS[form](rng)._replace(form=form)


# Elections


def _candidates(rng: Random, pool: Sequence[str] = (), least: int = 2) -> list[str]:
    pools = [NAMES, SHORT_NAMES, THINGS, SURNAMES, LETTERS, OPTIONS, SHORT_NAMES + HEADING_NAMES]
    pool = pool or rng.choices(pools, [5, 3, 2, 1, 1, 1, 2])[0]
    return rng.sample(pool, rng.randint(least, min(5, len(pool))))


def _vote(
    rng: Random, methods: Sequence[str] = METHODS, names: Sequence[str] = (), most: int = 30
) -> Vote:
    """Returns an election in which everybody is named, and which rarely needs a lot.

    In about half of them, the first ballot decides: without it, there is a tie or another winner.
    """
    method, names = rng.choice(methods), [*names] or _candidates(rng)
    has_seats = method == STV or (method == "approval" and rng.random() < 0.2)
    seats = rng.randint(min(2, len(names) - 1), len(names) - 1) if has_seats else 1
    is_close, tries = rng.random() < 0.5, 30
    while True:
        favour = {name: rng.random() * (0.2 if is_close else 0.8) for name in names}
        vote = Vote(method, names, random_ballots(rng, method, favour, rng.randint(5, most)), seats)
        if {name for ballot in vote.ballots for name in ballot} != {*names}:
            continue
        winners, by_lot = result = vote.result()
        tries -= 1
        if tries <= 0 or (winners and not by_lot and (not is_close or vote.result(1) != result)):
            return vote


def _people(rng: Random, number: int) -> list[str]:
    """Returns different voters, none of whom is a candidate."""
    if number <= len(FIRST_NAMES) and rng.random() < 0.6:
        return rng.sample(FIRST_NAMES, number)
    return rng.sample([f"{first} {last}" for first in FIRST_NAMES for last in VOTERS], number)


def _addresses(rng: Random, number: int) -> list[str]:
    return [_address(person) for person in _people(rng, number)]


def _address(person: str) -> str:
    return f"{person.lower().replace(' ', '.')}@example.org"


def _times(rng: Random, number: int) -> list[datetime]:
    time = datetime(2026, rng.randint(1, 12), rng.randint(1, 28), 9)
    return [time := time + timedelta(seconds=rng.randint(20, 9_000)) for _ in range(number)]


# Layouts


def _laid_out(rng: Random, vote: Vote, form: str = "") -> Sheet:
    """Returns a line for each ballot, in a form of `rows_of`, below one line of headings."""
    form = form or rng.choice(TYPED_FORMS[vote.method])
    head, rows = rows_of(rng, form, vote.names, vote.ballots)
    read = [f"shape={SHAPES[form]}"]
    if form in ("ranks", "marks", "scores"):
        read.append(form)
    elif form == "choices":
        head = rng.choice([*RANK_HEADINGS, *RANK_LABELS])[: len(head)]
    elif form == "name":
        read.append("split=no")
    elif form == "list":
        cells = "".join(cell for (cell,) in rows)
        has_commas = any("," in name for name in vote.names)
        read.append(f"split={';' if ';' in cells or has_commas else '>' if '>' in cells else ','}")
    return Sheet(vote, [[*head]], rows, read)


def _without_headings(vote: Vote) -> Sheet:
    """Returns the names on each ballot, side by side."""
    rows = [[*ballot] for ballot in vote.ballots]
    return Sheet(vote, [], rows, ["shape=cell" if vote.method == "plurality" else "shape=ranking"])


def _tally(rng: Random, names: list[str], headings: list[str]) -> Sheet:
    votes = rng.sample(range(1, rng.choice([10, 20, 70])), len(names))
    ballots = [{name: 1} for name, number in zip(names, votes, strict=True) for _ in range(number)]
    rows = [[name, str(number)] for name, number in zip(names, votes, strict=True)]
    vote = Vote("plurality", names, ballots, rng.choice([1, 1, 1, len(names) - 1]))
    return Sheet(vote, [headings] if headings else [], rows, ["shape=tally"])


def _single_candidate(rng: Random, name: str) -> Sheet:
    """Returns one column of marks, with or without the voters."""
    marked = [True, *(rng.random() < 0.6 for _ in range(rng.randint(0, 8))), True]
    vote = Vote("approval", [name], [{name: 1} if mark else {} for mark in marked])
    yes, no = rng.choice([("x", ""), ("X", ""), ("✓", ""), ("Yes", "No"), ("1", "0")])
    rows = [[yes if mark else no] for mark in marked]
    return Sheet(vote, [[name]], rows, ["shape=grid", "marks"])


def _add_voters(rng: Random, sheet: Sheet) -> None:
    number = len(sheet.rows)
    heading, cells = rng.choice(
        [
            (rng.choice(VOTER_HEADINGS), _people(rng, number)),
            (rng.choice(VOTER_HEADINGS), _people(rng, number)),
            (rng.choice(["Email", "E-mail", "Contact"]), _addresses(rng, number)),
            (rng.choice(["Member no.", "Card", "ID"]), [f"m{i + 1}" for i in range(number)]),
            (rng.choice(["Ballot", "Paper", "No."]), [str(i + 1) for i in range(number)]),
        ]
    )
    sheet.add_column(heading, cells, first=True)


def _add_other_columns(rng: Random, sheet: Sheet) -> None:
    """Adds some of the columns that a secretary keeps beside the ballots."""
    if rng.random() < 0.15 and (heading := rng.choice([*ABOUT_VOTERS])) not in sheet.vote.names:
        sheet.add_column(heading, [ABOUT_VOTERS[heading](rng) for _ in sheet.rows], first=True)
    if rng.random() < 0.45:
        _add_voters(rng, sheet)
    if rng.random() < 0.15:
        sheet.add_column("Remarks", [rng.choice(REMARKS) for _ in sheet.rows])


def _add_spoilt(rng: Random, sheet: Sheet) -> None:
    word, width = rng.choice(SPOILT), sheet.width
    sheet.spoilt = rng.randint(1, 3)
    for _ in range(sheet.spoilt):
        sheet.rows.insert(rng.randint(0, len(sheet.rows)), _padded([word], width))


def _add_ending(rng: Random, sheet: Sheet) -> None:
    """Adds totals, the result or a signature."""
    vote, teller = sheet.vote, f"J. {rng.choice(VOTERS)}"
    number, winners = len(vote.ballots) + sheet.spoilt, " and ".join(vote.result()[0])
    endings = [
        [["Total", str(number)]],
        [[f"{number} ballots in all"]],
        [["Counted by", teller]],
        [[f"Signed: {teller}"]],
        [["Tellers", teller, "P. Stone"]],
        [[teller, "P. Stone"]],
        [["Winner", winners]],
        [["Total", str(number)], ["Checked by", teller, "3 May 2026"]],
    ]
    if "marks" in sheet.read or "scores" in sheet.read:
        sums = [str(sum(ballot.get(name, 0) for ballot in vote.ballots)) for name in vote.names]
        label = _padded(["Total"], sheet.columns[0] - 1) if sheet.columns[0] > 1 else []
        endings += [[[*label, *sums]]] * 6
    sheet.below = [*[[]] * (rng.random() < 0.4), *rng.choice(endings)]


# Text


def _padded(line: list[str], width: int) -> list[str]:
    return [*line, *[""] * (width - len(line))]


def _line(cells: list[str], separator: str, quoting: int = csv.QUOTE_MINIMAL) -> str:
    if cells == [""]:
        return ""  # `csv` would write two quotation marks
    text = io.StringIO()
    csv.writer(text, delimiter=separator, quoting=quoting).writerow(cells)
    return text.getvalue().removesuffix("\r\n")


def _columns(sheet: Sheet) -> str:
    return f"columns={','.join(map(str, sheet.columns))}"


def _typed(rng: Random, sheet: Sheet, *, title: float = 0.4, ending: float = 0.2) -> RandomTable:
    """Returns a sheet as a spreadsheet saves it, or as it is typed into an editor.

    `title` and `ending` are the chances of lines above and below it.
    """
    if not sheet.below and rng.random() < ending:
        _add_ending(rng, sheet)
    above: list[list[str]] = []
    if rng.random() < title:
        above.append([rng.choice(TITLES)])
        above += [[rng.choice(SUBTITLES)]] * (rng.random() < 0.2) + [[]] * (rng.random() < 0.3)
    lines = [*above, *sheet.head, *sheet.rows, *sheet.below]
    separator, width = rng.choice(",,,;\t"), max(map(len, lines))
    if rng.random() < 0.5:  # a spreadsheet fills up each line, and quotes a title with a comma
        texts = [_line(_padded(line, width), separator) for line in lines]
    else:
        texts = ["".join(line) for line in above]
        texts += [_line(line, separator).rstrip(separator) for line in lines[len(above) :]]
    read = [f"heading={len(above) + 1 if sheet.head else 0}"]
    if "shape=turned" not in sheet.read:
        read.append(_columns(sheet))
    if width > 1 or any("," in text for text in texts):
        read.append(f"separator={'tab' if separator == '\t' else separator}")
    others = [] if sheet.head else [*range(1, len(above) + 1)]
    others += range(len(lines) - len(sheet.below) + 1, len(lines) + 1)
    if others:
        read.append(f"no-ballots={','.join(map(str, others))}")
    end = rng.choice(["\n", "\n", "\r\n"])
    return sheet.table(end.join(texts) + end, read)


# Tables that people type


def _club_table(rng: Random, vote: Vote | None = None, *, ending: float = 0.2) -> RandomTable:
    sheet = _laid_out(rng, vote or _vote(rng))
    if rng.random() < 0.1:
        _add_spoilt(rng, sheet)
    _add_other_columns(rng, sheet)
    return _typed(rng, sheet, ending=ending)


def _letters(rng: Random) -> RandomTable:
    """Returns options that look like yes, no or a cross. Often, one leads on most ballots."""
    names = [rng.choice("NNXY"), *rng.sample("IKABM", rng.randint(1, 3))]
    vote = _vote(rng, names=rng.choice([names, names, ["X", "Y", "Z"], ["N", "S", "E", "W"]]))
    if rng.random() < 0.5:
        favour = {name: 0.7 * (name == vote.names[0]) for name in vote.names}
        vote.ballots[3:] = random_ballots(rng, vote.method, favour, rng.randint(4, 20))
        vote.ballots += _vote(rng, [vote.method], vote.names, 5).ballots
    return _club_table(rng, vote)


def _lettered_options(rng: Random) -> RandomTable:
    noun = rng.choice(["Option", "Proposal", "Design", "Candidate"])
    names = _candidates(rng, [f"{noun} {letter}" for letter in "AMIBCN"], 3)
    if rng.random() < 0.5:
        return _typed(rng, _tally(rng, names, ["Candidate", "Votes"]))
    return _club_table(rng, _vote(rng, names=names))


def _named_like_headings(rng: Random) -> RandomTable:
    names = rng.sample(HEADING_NAMES[:4], rng.randint(1, 2))
    names += rng.sample([*SHORT_NAMES, *HEADING_NAMES[4:]], rng.randint(1, 3))
    return _club_table(rng, _vote(rng, names=rng.sample(names, len(names))))


def _voters_and_numbers(rng: Random) -> RandomTable:
    vote = _vote(rng, ["plurality"], NUMBERS[: rng.randint(2, 5)], 14)
    sheet = _laid_out(rng, vote, "name")
    sheet.head = [[rng.choice(["Vote", "Vote", "Choice", "Option", "Voted for"])]]
    sheet.add_column(rng.choice(VOTER_HEADINGS), _people(rng, len(sheet.rows)), first=True)
    return _typed(rng, sheet)


def _column_of_numbers(rng: Random) -> RandomTable:
    sheet = _laid_out(rng, _vote(rng, ["plurality"], NUMBERS[: rng.randint(2, 5)]), "name")
    sheet.head = [[rng.choice(["Vote", "Vote", "Choice", "Option"])]]
    return _typed(rng, sheet, title=0.85, ending=0.1)


def _no_headings(rng: Random) -> RandomTable:
    vote = _vote(rng, [method for method in METHODS if method != "star"], most=16)
    sheet = _without_headings(vote)
    if rng.random() < 0.2:
        sheet.add_column("", _people(rng, len(sheet.rows)), first=True)
    return _typed(rng, sheet, title=0.5, ending=0.1)


def _full_rankings(rng: Random) -> RandomTable:
    """Returns rankings below a line that is a ballot too, or that lists the candidates."""
    vote = _vote(rng, RANKING_METHODS, _candidates(rng, least=3), 12)
    for ballot in vote.ballots:
        _complete(rng, vote, ballot)
    sheet = _laid_out(rng, vote, "names") if rng.random() < 0.3 else _without_headings(vote)
    return _typed(rng, sheet, title=0.2, ending=0)


def _complete(rng: Random, vote: Vote, ballot: dict[str, int]) -> None:
    for name in rng.sample(vote.names, len(vote.names)):
        ballot.setdefault(name, len(ballot) + 1)


def _short_first_ballot(rng: Random) -> RandomTable:
    vote = _vote(rng, RANKING_METHODS, _candidates(rng, least=4), 12)
    vote.ballots.insert(0, dict(zip(rng.sample(vote.names, 2), (1, 2), strict=True)))
    return _typed(rng, _without_headings(vote), title=0.9, ending=0)


def _heading_word_in_first_ballot(rng: Random) -> RandomTable:
    """Returns a first ballot such as `Ward,Cy`, whose names need not appear again."""
    *names, spare = _candidates(rng, SHORT_NAMES, 3)
    vote = _vote(rng, ["irv", "irv", "approval", "plurality"], names, 10)
    first = [rng.choice(HEADING_NAMES), rng.choice([spare, *names])]
    first = first[:1] if vote.method == "plurality" else rng.sample(first, 2)
    vote.ballots.insert(0, {name: rank for rank, name in enumerate(first, start=1)})
    vote.names += [name for name in first if name not in names]
    return _typed(rng, _without_headings(vote), title=0.85, ending=0)


def _same_second_choice(rng: Random) -> RandomTable:
    """Returns `Ben,Ward` above ballots such as `Ann,Ben`."""
    common, *others = _candidates(rng, SHORT_NAMES, 3)
    pairs = [(common, rng.choice(HEADING_NAMES))]
    pairs += [(rng.choice(others), common) for _ in range(rng.randint(4, 10))]
    names = [*dict.fromkeys(name for pair in pairs for name in pair)]
    ballots = [{first: 1, second: 2} for first, second in pairs]
    vote = Vote(rng.choice(["approval", "approval", "irv"]), names, ballots)
    return _typed(rng, _without_headings(vote), title=0.9, ending=0)


def _answer_in_headings(rng: Random) -> RandomTable:
    """Returns headings such as `Member,Against` or `Email,Ben`, above answers or marks."""
    names = rng.choice([["For", "Against"], _candidates(rng, SHORT_NAMES)[:3]])
    if rng.random() < 0.3:
        sheet = _single_candidate(rng, names[-1])
    else:
        sheet = _laid_out(rng, _vote(rng, ["plurality"], names, 12), "name")
        sheet.head = [[rng.choice(names)]]
    _add_voters(rng, sheet)
    return _typed(rng, sheet, title=0.85, ending=0.1)


def _marks_with_remarks(rng: Random) -> RandomTable:
    name = rng.choice(SHORT_NAMES + NAMES)
    sheet = _single_candidate(rng, name)
    if rng.random() < 0.7:
        _add_voters(rng, sheet)
    remarks = [["Teller", "J. Moss"], ["Date", "3 May"], ["Place", "Town hall"], ["Quorum", "met"]]
    sheet.below = [[rng.choice(["Winner", "Elected"]), name], *remarks[: rng.randint(0, 4)]]
    rng.shuffle(sheet.below)
    return _typed(rng, sheet)


def _marks_below_against(rng: Random) -> RandomTable:
    """Returns marks below a word such as `Against`, which a mark or the result repeats."""
    word = rng.choice(["Against", "Against", "Oppose", "Abstain"])
    sheet = _single_candidate(rng, word)
    if rng.random() < 0.4:
        sheet.rows[-1] = [word]
    else:
        sheet.below = [
            rng.choice([["Result", word], [word, str(sum(map(len, sheet.vote.ballots)))]])
        ]
    if rng.random() < 0.5:
        _add_voters(rng, sheet)
    # A table whose only option is to abstain elects nobody, as an error may say.
    return _typed(rng, sheet, ending=0)._replace(may_be_refused=word == "Abstain")


def _names_like_marks(rng: Random) -> RandomTable:
    """Returns a column of names, of which one is also a mark."""
    names = [rng.choice(["Si", "Si", "Ja", "Approve", "X"]), *_candidates(rng, SHORT_NAMES, 1)[:2]]
    vote = _vote(rng, ["plurality"], names, 12)
    sheet = _laid_out(rng, vote, "name") if rng.random() < 0.3 else _without_headings(vote)
    if rng.random() < 0.3:
        sheet.add_column("Voter", _people(rng, len(sheet.rows)), first=True)
    return _typed(rng, sheet, title=0.7, ending=0)


def _names_as_marks(rng: Random) -> RandomTable:
    """Returns a column for each candidate, with crosses or that candidate's name."""
    vote = _vote(rng, ["approval", "plurality"], _candidates(rng, SHORT_NAMES), 14)
    rows = [
        [rng.choice(["x", "x", name]) if name in ballot else "" for name in vote.names]
        for ballot in vote.ballots
    ]
    sheet = Sheet(vote, [[*vote.names]], rows, ["shape=grid"])
    _add_other_columns(rng, sheet)
    return _typed(rng, sheet, title=0.7, ending=0)._replace(may_be_refused=True)


def _voter_called_name(rng: Random) -> RandomTable:
    sheet = _without_headings(_vote(rng, ["plurality", "plurality", "irv"], most=10))
    voters = [rng.choice(["Name", "Name", "Voter", "ID"]), *_people(rng, len(sheet.rows) - 1)]
    sheet.add_column("", voters, first=True)
    return _typed(rng, sheet, ending=0)


def _stray_cross(rng: Random) -> RandomTable:
    """Returns a short list of names with an X, which counts like a name that one voter wrote in."""
    vote = _vote(rng, ["plurality"], _candidates(rng, SHORT_NAMES)[:3], 7)
    vote.ballots.insert(rng.randint(0, len(vote.ballots)), {(cross := rng.choice("XXx")): 1})
    vote.names.append(cross)
    return _typed(rng, _without_headings(vote), title=0.3, ending=0)


def _totals_with_details(rng: Random) -> RandomTable:
    heading = rng.choice(["Name", "Name", "Candidate", "Nominee"])
    sheet = _tally(rng, _candidates(rng, least=3), [heading, "Votes"])
    details = {"Town": TOWNS, "Club": CLUBS, "Age": ["34", "41", "58", "67", "72"]}
    for detail in rng.choice([["Town", "Club"], ["Town", "Club"], ["Club"], ["Age", "Town"]]):
        cells = [rng.choice(details[detail]) for _ in sheet.rows]
        sheet.add_column(detail, cells, first=rng.random() < 0.15)
    return _typed(rng, sheet, title=0.3)


def _totals(rng: Random) -> RandomTable:
    headings = rng.choice([["Candidate", "Votes"], ["Name", "Total"], ["Option", "Hands"], []])
    sheet = _tally(rng, _candidates(rng), [*headings])
    if rng.random() < 0.5:
        sheet.spoilt = rng.randint(1, 12)
        sheet.rows.append([rng.choice(SPOILT), str(sheet.spoilt)])
    return _typed(rng, sheet, ending=0.5)


def _equal_ballots_added_up(rng: Random) -> RandomTable:
    sheet = _laid_out(rng, _vote(rng, [*RANKING_METHODS, "approval"], most=60))
    numbers = Counter(map(tuple, sheet.rows))
    sheet.rows = [[*row] for row in numbers]
    heading = rng.choice(["Votes", "Ballots", "Count", "Papers", "Pile", "How many"])
    sheet.add_column(heading, map(str, numbers.values()), first=rng.random() < 0.6)
    sheet.read.append(f"count={heading}")
    return _typed(rng, sheet)


def _long_or_turned(rng: Random) -> RandomTable:
    vote = _vote(rng, ["irv", "approval", "star"], most=12)
    if rng.random() < 0.5:
        head, rows = turned_rows(rng, vote.method, vote.names, vote.ballots)
        return _typed(rng, Sheet(vote, [head], rows, ["shape=turned"]), ending=0)
    head, rows = long_rows(rng, vote.method, vote.ballots)
    columns = [1, 2, 3] if head[1] in ("choice", "candidate") else [1, 3, 2]
    return _typed(rng, Sheet(vote, [head], rows, ["shape=long"], columns))


def _numbers_before_a_colon(rng: Random) -> RandomTable:
    names = rng.choice([NUMBERS, NUMBERS[:4], _candidates(rng, SHORT_NAMES, 3)])
    vote = _vote(rng, ["irv"], names, 8)
    length = rng.choice([3, 3, len(names)])
    lines = [(rng.randint(1, 25), dict([*ballot.items()][:length])) for ballot in vote.ballots]
    vote.ballots = [ballot for number, ballot in lines for _ in range(number)]
    sign = rng.choice([",", ",", ", "])
    text = "".join(f"{number}: {sign.join(ballot)}\n" for number, ballot in lines)
    return Sheet(vote, [], [[]], []).table(text, [])._replace(may_be_refused=True)


def _spoilt_papers(rng: Random) -> RandomTable:
    sheet = _laid_out(rng, _vote(rng, most=14))
    _add_spoilt(rng, sheet)
    _add_other_columns(rng, sheet)
    return _typed(rng, sheet)


def _reopen_nominations(rng: Random) -> RandomTable:
    names = [*_candidates(rng, NAMES)[:4], REOPEN]
    vote = _vote(rng, ["irv", STV, STV, "approval", "plurality"], names)
    sheet = _laid_out(rng, vote)
    if vote.seats > 1:
        vote.vacant = rng.choice([REOPEN, ""])
        sheet.read.append(f"vacant={REOPEN}" if vote.vacant else "as-candidate")
    _add_other_columns(rng, sheet)
    return _typed(rng, sheet)


def _crosses_that_are_no_votes(rng: Random) -> RandomTable:
    """Returns `Parking,Ann,Ben` with crosses in all three: nothing says who is a candidate."""
    vote = _vote(rng, ["approval"], _candidates(rng, SHORT_NAMES))
    rows = [["x" if name in ballot else "" for name in vote.names] for ballot in vote.ballots]
    sheet = Sheet(vote, [[*vote.names]], rows, ["shape=grid", "marks"])
    crosses = [rng.choice(["x", "x", ""]) for _ in rows]
    sheet.add_column(rng.choice(["Parking", "Dinner", "Bus"]), crosses, first=rng.random() < 0.5)
    return _typed(rng, sheet, ending=0)


# Exports of services


def _form_question(rng: Random, vote: Vote, form: str) -> tuple[Sheet, str]:
    """Returns the answers to a question, and its text."""
    return _laid_out(rng, vote, form), rng.choice(QUESTIONS[vote.method])


def _in_one_cell(rng: Random, vote: Vote, sign: str, end: str = "") -> Sheet:
    """Returns rankings in their order, or ticked boxes in the order of the form."""
    is_ranked = vote.method in RANKED
    rows = [
        [sign.join(ballot if is_ranked else sorted(ballot, key=vote.names.index)) + end]
        for ballot in vote.ballots
    ]
    head = [[rng.choice(QUESTIONS[vote.method])]]
    return Sheet(vote, head, rows, ["shape=cell", f"split={sign.strip()}"])


def _one_choice(rng: Random) -> Sheet:
    sheet, question = _form_question(rng, _vote(rng, ["plurality"], most=60), "name")
    sheet.head = [[question]]
    return sheet


def _add_questions(rng: Random, sheet: Sheet) -> bool:
    """Adds other questions. Returns whether the election is still the only one with options."""
    is_monkey = len(sheet.head) == 2

    def add(question: str, answers: list[str], kind: str, *, first: bool = False) -> None:
        sheet.add_column(question, answers, first=first)
        if is_monkey:
            sheet.head[1][0 if first else -1] = kind

    if has_options := rng.random() < 0.2:
        question, options = rng.choice([*CLOSED_QUESTIONS.items()])
        answers = [rng.choice(options) for _ in sheet.rows]
        add(question, answers, "Response", first=rng.random() < 0.5)
    if rng.random() < 0.25:
        question = rng.choice(["Your name", "What is your name?", "Full name"])
        add(question, _people(rng, len(sheet.rows)), "Open-Ended Response", first=True)
    if rng.random() < 0.35:
        answers = [rng.choice(ANSWERS) for _ in sheet.rows]
        add(rng.choice(OPEN_QUESTIONS), answers, "Open-Ended Response")
    return not has_options


def _exported(sheet: Sheet, is_plain: bool, quoting: int = csv.QUOTE_MINIMAL) -> RandomTable:
    text = "".join(f"{_line(line, ',', quoting)}\r\n" for line in [*sheet.head, *sheet.rows])
    return sheet.table(text, [_columns(sheet)], is_plain=is_plain)


def _american(time: datetime) -> str:
    return f"{time.month}/{time.day}/{time.year} {time.hour}:{time:%M:%S}"


def _google(rng: Random, sheet: Sheet, *, is_download: bool | None = None) -> RandomTable:
    """Returns the form's own download, which quotes each cell, or that of its spreadsheet."""
    is_download = rng.random() < 0.4 if is_download is None else is_download
    is_plain, number = _add_questions(rng, sheet), len(sheet.rows)
    if rng.random() < 0.5:
        heading = "Username" if is_download else rng.choice(["Email Address", "Email address"])
        sheet.add_column(heading, _addresses(rng, number), first=True)
    times = _times(rng, number)
    if is_download:
        stamps = [f"{t:%Y/%m/%d} {t.hour % 12 or 12}:{t:%M:%S %p} GMT+1" for t in times]
    else:
        stamps = rng.choice([map(_american, times), [f"{t:%d/%m/%Y %H:%M:%S}" for t in times]])
    sheet.add_column("Timestamp", stamps, first=True)
    return _exported(sheet, is_plain, csv.QUOTE_ALL if is_download else csv.QUOTE_MINIMAL)


def _google_grid(rng: Random) -> RandomTable:
    """Returns a grid whose rows are the candidates, or the ranks."""
    vote = _vote(rng, [*RANKING_METHODS, "star", "approval"], most=60)
    forms = {"star": ["scores"], "approval": ["marks"]}.get(vote.method, ["ranks", "choices"])
    form = rng.choice(forms)
    sheet, question = _form_question(rng, vote, form)
    labels = vote.names
    if form == "choices":
        labels = rng.choice(RANK_LABELS)[: len(labels)]
    elif form == "marks":
        sheet.rows = [["Yes" if name in each else "No" for name in labels] for each in vote.ballots]
    elif form == "ranks" and rng.random() < 0.6:
        words = rng.choice([ORDINALS, *RANK_LABELS])
        sheet.rows = [[cell and words[int(cell) - 1] for cell in row] for row in sheet.rows]
    question = "" if rng.random() < 0.1 else question
    sheet.head = [[f"{question} [{label}]" for label in labels]]
    return _google(rng, sheet)


def _google_dropdowns(rng: Random) -> RandomTable:
    sheet = _laid_out(rng, _vote(rng, RANKING_METHODS, most=60), "choices")
    style = rng.choice(["{}", "{}", "Chair: {}", "Who is your {}?", "Select your {}"])
    labels = rng.choice(RANK_LABELS if style == "{}" else RANK_LABELS[:2])
    sheet.head = [[style.format(label) for label in labels[: sheet.width]]]
    return _google(rng, sheet)


def _google_checkboxes(rng: Random) -> RandomTable:
    vote = _vote(rng, ["approval"], most=60)
    is_download = rng.random() < 0.4 or any("," in name for name in vote.names)
    sheet = _in_one_cell(rng, vote, ";" if is_download else ", ")
    return _google(rng, sheet, is_download=is_download)


def _repeated_responses(rng: Random) -> RandomTable:
    """Returns a form in which voters changed their minds, or couples share an address."""
    vote = _vote(rng, ["plurality", "plurality", "irv"], most=12)
    addresses = _addresses(rng, len(vote.ballots))
    if is_changed := rng.random() < 0.7:
        repeated = rng.sample(addresses, rng.randint(1, 2))
        earlier = [rng.choice(vote.ballots) for _ in repeated]
    else:
        repeated, earlier, addresses[-1] = [], [], rng.choice(addresses[:-1])
    responses = Vote(vote.method, vote.names, [*earlier, *vote.ballots])
    sheet = _laid_out(rng, responses, "name" if vote.method == "plurality" else "choices")
    sheet.vote = vote
    sheet.read.append("last" if is_changed else "all-responses")
    sheet.add_column(rng.choice(["Email", "Email Address"]), [*repeated, *addresses], first=True)
    sheet.add_column("Timestamp", map(_american, _times(rng, len(sheet.rows))), first=True)
    return _exported(sheet, is_plain=False)


def _microsoft(rng: Random) -> RandomTable:
    """Returns a ranking, ticked boxes or one choice from Microsoft Forms, saved as CSV."""
    vote = _vote(rng, [*RANKING_METHODS, "approval", "approval"], most=60)
    if vote.method in RANKED:  # the form has no way to leave an option out
        for ballot in vote.ballots:
            _complete(rng, vote, ballot)
    sheet = _one_choice(rng) if rng.random() < 0.25 else _in_one_cell(rng, vote, ";", ";")
    is_plain, number = _add_questions(rng, sheet), len(sheet.rows)
    people, starts, is_anonymous = _people(rng, number), _times(rng, number), rng.random() < 0.5
    first_id = rng.choice([1, 1, 4])  # the owner has deleted some trials
    ends = [start + timedelta(seconds=rng.randint(9, 400)) for start in starts]
    columns = {
        rng.choice(["ID", "Id"]): map(str, range(first_id, first_id + number)),
        "Start time": map(_american, starts),
        "Completion time": map(_american, ends),
        "Email": ["anonymous"] * number if is_anonymous else map(_address, people),
        "Name": [""] * number if is_anonymous else people,
    }
    if rng.random() < 0.3:
        columns["Last modified time"] = [""] * number
    for heading, cells in reversed(columns.items()):
        sheet.add_column(heading, cells, first=True)
    return _exported(sheet, is_plain)


def _survey_monkey(rng: Random) -> RandomTable:
    """Returns the questions in one line, their options in the next, and the newest answer first."""
    vote = _vote(rng, most=60)
    form = {"plurality": "name", "approval": "marks", "star": "scores"}.get(vote.method, "ranks")
    sheet, question = _form_question(rng, vote, form)
    options = ["Response"] if form == "name" else [*vote.names]
    sheet.head = [_padded([question], len(options)), options]
    if form == "marks":  # a ticked box repeats its option
        sheet.rows = [[name if name in each else "" for name in options] for each in vote.ballots]
        sheet.read = ["shape=grid"]
    is_plain, number = _add_questions(rng, sheet), len(sheet.rows)
    starts, empty = _times(rng, number)[::-1], [""] * number
    ends = [start + timedelta(seconds=rng.randint(9, 400)) for start in starts]
    ids = sorted(rng.sample(range(118_274_000_000, 118_275_000_000), number), reverse=True)
    columns = {
        "Respondent ID": map(str, ids),
        "Collector ID": [str(rng.randrange(10**8, 10**9))] * number,
        "Start Date": [f"{time:%m/%d/%Y %I:%M:%S %p}" for time in starts],
        "End Date": [f"{time:%m/%d/%Y %I:%M:%S %p}" for time in ends],
        "IP Address": rng.choice([empty, [f"192.0.2.{rng.randint(1, 254)}" for _ in empty]]),
        "Email Address": rng.choice([empty, empty, _addresses(rng, number)]),
        **dict.fromkeys(["First Name", "Last Name", "Custom Data 1"], empty),
    }
    for heading, cells in reversed(columns.items()):
        sheet.add_column(heading, cells, first=True)
    return _exported(sheet, is_plain)


def _opavote(rng: Random) -> RandomTable:
    """Returns OpaVote's download, which is a BLT file whatever it is called."""
    vote = _vote(rng, RANKING_METHODS, most=60)
    lines = [f"{len(vote.names)} {vote.seats}"]
    for ballot in vote.ballots:
        lines.append(" ".join(["1", *(str(vote.names.index(name) + 1) for name in ballot), "0"]))
    lines += ["0", *(f'"{name}"' for name in [*vote.names, rng.choice(TITLES)])]
    return Sheet(vote, [], [[]], []).table("\n".join(lines) + "\n", [], is_plain=True)


KINDS: dict[str, Callable[[Random], RandomTable]] = {
    "club table": _club_table,
    "totals or signature below": lambda rng: _club_table(rng, ending=1),
    "letters as options": _letters,
    "lettered options": _lettered_options,
    "candidates named like headings": _named_like_headings,
    "voters and numbers": _voters_and_numbers,
    "column of numbers": _column_of_numbers,
    "no headings": _no_headings,
    "full rankings": _full_rankings,
    "short first ballot": _short_first_ballot,
    "heading word in first ballot": _heading_word_in_first_ballot,
    "same second choice": _same_second_choice,
    "answer in headings": _answer_in_headings,
    "marks with remarks": _marks_with_remarks,
    "marks below against": _marks_below_against,
    "names like marks": _names_like_marks,
    "names as marks": _names_as_marks,
    "voter called name": _voter_called_name,
    "stray cross": _stray_cross,
    "totals": _totals,
    "totals with details": _totals_with_details,
    "equal ballots added up": _equal_ballots_added_up,
    "long or turned": _long_or_turned,
    "numbers before a colon": _numbers_before_a_colon,
    "spoilt papers": _spoilt_papers,
    "re-open nominations": _reopen_nominations,
    "repeated responses": _repeated_responses,
    "unknowable crosses": _crosses_that_are_no_votes,
    "google grid": _google_grid,
    "google dropdowns": _google_dropdowns,
    "google checkboxes": _google_checkboxes,
    "google one choice": lambda rng: _google(rng, _one_choice(rng)),
    "microsoft forms": _microsoft,
    "surveymonkey": _survey_monkey,
    "opavote": _opavote,
}
