"""Table layouts that cannot be inferred from the cells, so the user must name them."""

from __future__ import annotations

import re
from bisect import bisect_left
from collections import Counter
from collections.abc import Iterator
from itertools import product

from msgspec.structs import replace

from ballot.files.sheets.cells import key, kind_of, number, rank_in_header
from ballot.files.tables.headings import (
    NOBODY,
    may_be_name,
    meaning_of,
    numbered,
    questions_and_names,
)
from ballot.files.tables.invalid_ballots import has_only, invalid_labels
from ballot.files.tables.marked_columns import TURNED_ROWS_MAX, VOTES, chosen_question, numbers_mean
from ballot.files.tables.questions import Answer, Shape, UnreadableTable, answer
from ballot.files.tables.roles import (
    FEW,
    SCORES,
    Body,
    Reading,
    SourceTable,
    is_no_name,
    is_year,
    mostly,
    whole,
)

SHAPES: dict[Shape, str] = {
    "grid": "a column for each candidate",
    "ranking": "a column for each rank",
    "cell": "one cell for each ballot",
    "long": "a line for each rank, score or mark",
    "tally": "a line for each candidate, with votes",
    "turned": "a column for each ballot",
    "words": "a column for each candidate, with words",
    "places": "a line for each polling station",
}
"""How questions and the `Read` line describe each layout."""

DIFFERENT_WORDS_MAX = 20
"""A column with more different words than this is free text, not a rating scale."""

LONG_COLUMNS_MAX = 12
"""At most this many columns are tried as the voter, and as the choice, of a long table."""


def other_shapes(table: SourceTable, reading: Reading | None) -> Iterator[Answer]:
    """Yields the other shapes that fit the table. `reading` is None if no reading is clear."""
    body = table.body()
    if reading and reading.shape == "grid":
        body = Body(
            table, table.lines.index(reading.heading), bisect_left(table.lines, reading.start)
        )
    if not body.rows or (reading and reading.shape == "long"):
        return

    if not table.told.last and (not reading or len(reading.columns) <= 3):  # else lines are ballots
        yield from _as_long(body, reading)
    has_words, has_places = _can_have_words(body, reading), _can_have_places(body, reading)
    if has_places and table.method == "motion" and not table.told.words:
        yes, no, *_ = (body.headings[j] for j in _vote_columns(body))
        words = [] if kind_of(yes) == "no" or key(yes) == "yes" else [f"words={yes}>{no}"]
        yield answer(SHAPES["places"], "shape=places", *words)
    elif has_places:  # numbers of votes are no scores
        yield Answer(SHAPES["places"], ("shape=places",), "plurality" if table.kind == "s" else "")
    if has_words:
        yield answer(SHAPES["words"], "shape=words")
    if not reading:
        yield from _without_evidence(body, has_words=has_words)

    if table.sheet.is_turned:
        return
    if has_words and not reading and body.is_series(0):
        yield answer(SHAPES["turned"], "shape=turned")
    elif not reading or (reading.shape == "grid" and not reading.out):
        yield from _as_turned(body)

    has_only_votes = [j for j in _free(body) if "text" in body.kinds[j]] == [0]
    highest = max((n for j in _free(body) for n in body.numbers(j)), default=0)
    if (
        has_only_votes
        and not reading
        and 1 < len(_vote_columns(body)) < highest
        and table.kind != "s"
    ):
        yield answer("a column for each polling station", "shape=turned", "shape=places")


def _without_evidence(body: Body, *, has_words: bool) -> Iterator[Answer]:
    """Yields the shapes that are usually recognised unasked, for a table in which none was."""
    columns = [j for j in _free(body) if not meaning_of(body.headings[j])]
    if has_words:
        yield answer(SHAPES["ranking"], "shape=ranking")
    elif len(columns) == 1 and len({*body.columns[columns[0]]}) < len(body.rows):
        yield answer(SHAPES["cell"], "shape=cell", f"columns={columns[0] + 1}")
    elif body.table.kind == "v" and "count" in map(meaning_of, body.headings) and not body.counts:
        yield answer(SHAPES["tally"], "shape=tally")


def _free(body: Body) -> list[int]:
    """Returns the columns that can be part of the ballots."""
    told = body.ignored | body.counts
    return body.table.given or [j for j in body.table.all if j not in told and any(body.columns[j])]


def _as_turned(body: Body) -> Iterator[Answer]:
    """Yields the turned shape if the first column, after any line numbers, may list candidates."""
    first = int(body.is_series(0) and len(body.columns) > 1)
    columns = [j for j in _free(body) if j > first]
    columns = [j for j in columns if meaning_of(body.headings[j]) not in ("sum", "count")]
    others = [j for j in columns if first and ("text" in body.kinds[j] or _is_mean(body, j))]
    if _can_be_turned(body, first, [j for j in columns if j not in others]):
        out = [f"no-ballots={','.join(f'{j + 1}' for j in others)}"] if others else []
        yield answer(SHAPES["turned"], "shape=turned", *(["heading=2"] if first else []), *out)


def _is_mean(body: Body, j: int) -> bool:
    """Returns whether each cell of a column is the mean of the other numbers after the first."""
    lines = ([n for cell in row[1:] if (n := number(cell)) is not None] for row in body.rows)
    means = [sum(line) / len(line) for line in lines if line]
    return means == [*map(number, body.columns[j])]


def _can_be_turned(body: Body, first: int, columns: list[int]) -> bool:
    """Returns whether the column `first` can name candidates, and each of `columns` be a ballot."""
    names, kind = [*map(key, body.columns[first])], body.table.kind
    if len(columns) < 2 or not 1 < len({*names}) == len(names) <= TURNED_ROWS_MAX:
        return False
    if {*body.kinds[first]} != {"text"} or any("text" in body.kinds[j] for j in columns):
        return False
    ballots = [
        [1 if kind_of(c) == "mark" else number(c) or 0 for c in body.columns[j]] for j in columns
    ]

    def share(lines: list[list[int]]) -> float:
        """Returns the share of lines that can be ballots."""
        given = [sorted(filter(None, line)) for line in lines]
        most = {"r": len(lines[0]), "v": 1}.get(kind)
        valid = (most is None or line == [*range(1, most + 1)][: len(line)] for line in given)
        return sum(valid) / len(lines)

    down, across = share(ballots), share([[*line] for line in zip(*ballots, strict=True)])
    if down != across:
        return down > max(across, 0.5)

    numbers, words = zip(*(numbered(body.headings[j]) for j in columns), strict=True)
    if all(numbers) and (len({*words}) > 1 or is_no_name(body.headings[columns[0]])):
        return False  # dates, while voters are numbered as Judge 1, Judge 2
    if all(numbers) and meaning_of(words[0]):
        return True
    has_ids = mostly(
        is_no_name(name) or (numbered(name)[0] and not is_year(name)) for name in names
    ) and not all(numbers)
    # Juror A and Juror B name nobody, and few elections have more candidates than voters.
    is_series = len({re.sub(r" (\w|\d+)$", " #", body.headings[j]) for j in columns}) == 1
    has_voters = meaning_of(body.headings[first]) and not (is_series and len(names) <= len(columns))
    return down > 0.5 and not has_ids and not has_voters


# --- a grid with words ---------------------------------------------------------------------------


def _word_columns(body: Body) -> dict[int, list[str]]:
    """Returns the words of each column that repeats a few words, or shares them with others."""
    cells = {j: [key(c) for c in body.columns[j] if kind_of(c) != "blank"] for j in _free(body)}
    uses = Counter(word for words in cells.values() for word in {*words})
    found = {}
    for j, words in cells.items():
        is_shared = any(uses[word] > 1 for word in words)
        is_scale = len({*words}) <= DIFFERENT_WORDS_MAX and not mostly(map(is_no_name, words))
        is_repeated = len({*words}) < len(words) and not meaning_of(body.headings[j])
        if j in body.candidates or (body.headings[j] and is_scale and (is_shared or is_repeated)):
            found[j] = words
    return found


def _can_have_words(body: Body, reading: Reading | None) -> bool:
    """Returns whether words stand below candidates, such as Maybe between Yes and No."""
    if reading and reading.shape == "tally":  # another column repeats the supposed candidates
        listed = {*map(key, body.columns[reading.columns[0]])}
        return any(listed > {*words} for words in _word_columns(body).values() if len(words) > 1)
    if reading and (
        reading.shape not in ("grid", "cell") or not any("mark" in k for k in body.kinds)
    ):
        return False

    columns, beside = _word_columns(body), []
    if reading:  # further columns with the same marks belong to the ballots
        rows = [row for _, row in reading.rows()]
        if reading.shape == "grid":
            labels = invalid_labels(body.table.method, reading.names)
            rows = [row for row in rows if not has_only([row[j] for j in reading.columns], labels)]
        columns = {j: [key(row[j]) for row in rows] for j in columns}
        marks = {w for j in reading.columns for w in columns.get(j, ()) if kind_of(w) == "mark"}
        others = (
            j for j in columns if j not in reading.columns and not meaning_of(body.headings[j])
        )
        beside = [j for j in others if marks & {*columns[j]}]
        columns = {j: columns[j] for j in columns if j in (*reading.columns, *beside)}

    names = {*map(key, body.headings)}
    words = [j for j in columns for w in columns[j] if kind_of(w) == "text" and w not in names]
    # A single word among the ballots is a mistake in its line.
    has_words = len(words) > 1 or bool({*words} & {*beside})
    return has_words and sum(not rank_in_header(body.headings[j]) for j in columns) > 1


def read_words(table: SourceTable) -> Reading | None:
    """Returns the reading with a word for each candidate, or None. Raises UnreadableTable."""
    body = table.body()
    columns, pairs = [*_word_columns(body)], questions_and_names(body.headings)
    questions = [one for one in dict.fromkeys(pairs[j][0] for j in columns) if one]
    question = chosen_question(table, questions) if questions and not table.given else ""
    columns = [j for j in _free(body) if pairs[j][0] == question] if question else columns
    for j in columns:
        if meaning_of(body.headings[j]) and not question:
            body.ask_candidate(j)
    words, count = _scale(body, columns), body.number_of_ballots(columns)
    names = tuple(pairs[j][1] for j in columns)
    more = {"names": names, "words": words, "count": count, "question": question}
    numbers = "marks" if table.kind in "av" else "ranks"
    if not columns:
        return None
    out = body.end(columns, count, lambda cell: cell in words or not re.fullmatch(r"[\d:/]+", cell))
    return body.reading("words", columns, numbers=numbers, out=out, **more)


def _scale(body: Body, columns: list[int]) -> tuple[str, ...]:
    """Returns the words from `words=`, the best first. Asks for the next if they end with ">"."""
    *words, last = (word.strip() for word in body.table.told.words.split(">"))
    cells = (" ".join(row[j].split()) for row in body.rows for j in columns)
    found = {key(cell): cell for cell in cells if kind_of(cell) != "blank"}
    if last and found.keys().isdisjoint(map(key, (*words, last))):
        raise UnreadableTable(
            f"no cell contains any of these words; the cells contain {[*found.values()][:9]}"
        )

    if not last:
        left = [found[word] for word in found if word not in map(key, words) and ">" not in word]
        end = ">" if len(left) > 1 + (body.table.kind in "av") else ""
        answers = [answer(word, f"words={'>'.join((*words, word))}{end}") for word in left]
        enough = (
            [answer("none of the other words counts as a choice", f"words={'>'.join(words)}")]
            if words
            else []
        )
        question = (
            f"Which word is the next best after {words[-1]!r}?"
            if words
            else "Which word marks the best choice?"
        )
        if enough or answers:
            body.ask(question, *enough, *answers[:DIFFERENT_WORDS_MAX], is_sure=True)
    return (*words, last)


# --- a line for each polling station -------------------------------------------------------------


def _vote_columns(body: Body) -> list[int]:
    """Returns the columns that can have numbers of votes for one candidate."""
    columns = [j for j in _free(body) if mostly(whole(c) is not None for c in body.columns[j] if c)]
    columns = [j for j in columns if body.headings[j] and (j or not body.is_series(j))]
    columns = [j for j in columns if j or not any(map(is_year, body.columns[j]))]
    return body.table.given or [j for j in columns if not body.is_total(j, columns)]


def _can_have_places(body: Body, reading: Reading | None) -> bool:
    """Returns whether the lines may be polling stations: several columns have high numbers, and no
    others have marks."""
    columns = [j for j in _vote_columns(body) if may_be_name(body.headings[j])]
    highest = max((whole(cell) or 0 for j in columns for cell in body.columns[j]), default=0)
    if body.table.kind == "s":  # somebody usually gives the best score
        return len(columns) > 1 and SCORES[1] < highest != SCORES[-1] and "text" in body.kinds[0]
    if reading and reading.shape != "tally":
        has_marks = (number(c) != 0 for j in reading.columns for c in body.columns[j] if c)
        if reading.shape != "grid" or (len(reading.columns) > 1 and any(has_marks)):
            return False
    return 1 < len(columns) < highest


def read_places(table: SourceTable) -> Reading | None:
    """Returns the reading with the votes of each candidate in each line, or None."""
    body = table.body()
    is_motion = table.method == "motion"
    columns = [j for j in _vote_columns(body) if is_motion or key(body.headings[j]) not in NOBODY]
    if not columns:
        return None

    for j in columns:  # the number of voters is at least that of all votes
        lines = (
            (whole(row[j]) or 0, sum(whole(row[i]) or 0 for i in columns)) for row in body.rows
        )
        is_largest = (
            not is_motion and len(columns) > 2 and all(2 * n >= total for n, total in lines)
        )
        if is_largest or not may_be_name(body.headings[j]):
            body.ask_candidate(j)

    out = body.end(columns, None, lambda cell: whole(cell) is not None)
    words = map(key, table.told.words.split(">")) if is_motion else ()
    means = dict(zip(words, ("Yes", "No", "Abstain"), strict=False))
    names = tuple(means.get(key(body.headings[j]), body.headings[j]) for j in columns)
    return body.reading("places", columns, names=names, out=out)


# --- a line for each rank, score or mark ---------------------------------------------------------


def _as_long(body: Body, reading: Reading | None) -> Iterator[Answer]:
    """Yields an answer for each way in which several lines could form one ballot."""
    for columns in _long_columns(body, reading.count if reading else None):
        has_votes = any(kind in VOTES for j in columns[2:] for kind in body.kinds[j])
        is_sorted = body.table.kind != "v" and body.has_runs(columns[0])
        if (has_votes or is_sorted) and (not reading or {*columns} >= {*reading.columns}):
            text = f"{SHAPES['long']} of each {body.label(columns[0])!r}"
            yield answer(text, "shape=long", f"columns={','.join(f'{j + 1}' for j in columns)}")


def _long_columns(body: Body, count: int | None = None) -> Iterator[tuple[int, ...]]:
    """Yields the possible columns of voter, choice and number. No voter repeats a choice."""
    is_told, lines = body.table.told.shape == "long", len(body.rows)
    most = lines if body.table.given else lines - 1 if is_told else lines * (1 - 2 * FEW)
    free = [j for j in _free(body) if j != count]
    repeated = [j for j in free if len({*body.columns[j]}) <= most]
    full = [j for j in repeated if all(body.columns[j]) and not rank_in_header(body.headings[j])]
    names = [j for j in full if "text" in body.kinds[j] and not is_no_name(body.columns[j][0])]
    values = [j for j in free if meaning_of(body.headings[j]) != "voter"]
    values = [j for j in values if j in repeated or (j and "text" not in body.kinds[j])]
    voters = sorted(full[:LONG_COLUMNS_MAX], key=lambda j: not body.has_runs(j)) if names else []
    for voter, name in product(voters, names[:LONG_COLUMNS_MAX]):
        if voter == name or (voter > name and not meaning_of(body.headings[voter])):
            continue
        different = len({*zip(body.columns[voter], body.columns[name], strict=True)})
        others = [j for j in values if j not in (voter, name)]
        numbers = [j for j in others if not {*body.kinds[j]}.isdisjoint(VOTES)]
        if len(numbers) < 2 and different >= lines * (1 - FEW * is_told):
            yield voter, name, *(numbers or others)[:1]


def with_contest(table: SourceTable, reading: Reading) -> Reading:
    """Limits a long table to the chosen contest, or asks whether a column names contests."""
    body, voter = table.body(), reading.columns[0]
    for j in sorted({*table.all} - {*reading.columns} - body.ignored):
        contests, label = [*dict.fromkeys(filter(None, body.columns[j]))], body.label(j)
        if table.told.question and any(key(table.told.question) in key(one) for one in contests):
            return replace(reading, contest=j, question=chosen_question(table, contests))

        pairs = {*zip(body.columns[voter], body.columns[j], strict=True)}
        is_constant = len(pairs) == len({*body.columns[voter]})
        is_text = mostly(kind == "text" for kind in body.kinds[j]) and not is_no_name(contests[0])
        if (
            is_text
            and not is_constant
            and len(contests) <= len({*body.columns[reading.columns[1]]})
        ):
            answers = (
                answer(f"the name of the contest; count {one!r}", f"question={one}")
                for one in contests
            )
            no = answer("nothing that affects the count", f"ignore={label}")
            body.ask(f"What does the column {label!r} contain?", no, *answers)
    return replace(reading, doubts=(*body.doubts, *reading.doubts))


def read_any_long(table: SourceTable) -> Reading | None:
    """Returns the reading with a line for each choice of a voter, whatever the headings say."""
    body = table.body()
    columns = next(_long_columns(body), (*table.given,))
    if len(table.given) == 3 and "number" not in body.kinds[table.given[1]]:
        columns = (*table.given,)
    if len(columns) not in (2, 3):
        return None

    voter, _, *value = columns
    has_words = table.told.words or any("text" in body.kinds[j] for j in value)
    words = _scale(body, value) if has_words else ()

    ballots: dict[str, list[str]] = {}
    for row in body.rows:
        ballots.setdefault(row[voter], []).extend(row[j] for j in value if not words)
    width = len({*body.columns[columns[1]]})
    lines = [[*cells, *[""] * (width - len(cells))] for cells in ballots.values()]
    numbers, _ = numbers_mean(body, lines)
    numbers = "ranks" if numbers == "candidate-numbers" else numbers

    count = body.number_of_ballots(columns)
    return body.reading("long", columns, numbers=numbers, words=words, count=count)
