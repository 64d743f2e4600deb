"""Tables with a word for each candidate, such as Support. Only the user knows their order."""

from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import combinations, permutations

from msgspec.structs import replace

from ballot.files.sheets.cells import key, kind_of, rank_in_header
from ballot.files.tables.headings import NOBODY, asks_for_vote
from ballot.files.tables.kinds import kind, mostly
from ballot.files.tables.layouts.columns import Columns
from ballot.files.tables.questions import Numbers, UnreadableTable
from ballot.files.tables.readings import WORDS, Decision, Level, Option, quoted

DIFFERENT_MAX = 20
"""With more different words than this, the cells have names or free text, and no scale."""

ORDERED_MAX = 3
"""Each order of so many words is offered. Of more, the user picks one after the other."""

_IF_NEED_BE = "(ok)"
"""Date polls write it beside "OK"."""


def word_grids(table: Columns) -> Iterator[Option]:
    """Yields the readings with a column of words for each candidate. Raises UnreadableTable."""
    is_told = bool(table.told.words) or table.told.shape == "words"
    pool = [j for j in table.free if table.headings[j] and table.kinds[j] != "data"]
    uses = Counter(word for j in pool for word in table.names[j])
    asked = [j for j in pool if asks_for_vote(table.headings[j]) or "?" in table.headings[j]]
    named = [j for j in pool if is_told or j not in asked]
    named = [j for j in named if table.kinds[j] != "number" and _has_few_words(table, j, uses)]
    untitled = table.free if table.given else sorted({*named, *table.sure})

    for title, group in (table.groups(pool) or {"": untitled}).items():
        cells = Counter(" ".join(cell.split()) for j in group for cell in table.cells[j])
        words = [*{key(cell): cell for cell, _ in cells.most_common()}.values()]
        texts = [j for j in group if table.kinds[j] == "text"]
        has_ranks = any(rank_in_header(table.pairs[j][1]) for j in texts)
        has_ranks = has_ranks and not any(table.headings[j].isdecimal() for j in group)
        is_scale = is_told or (group[1:] and not has_ranks and _is_scale(table, group, words))
        if not (words and is_scale):
            continue

        level = Level.PROVEN if title or _repeat_in_lines(table, group) else Level.POSSIBLE
        for counted in table.with_counts(table.grid("words", group, level, title)):
            yield from with_words(table, counted, words)


def _has_few_words(table: Columns, j: int, uses: Counter[str]) -> bool:
    """Returns whether a column shares its words with others, or has the same one throughout."""
    if table.meanings[j]:
        return table.kinds[j] == "text" and mostly(uses[key(cell)] > 1 for cell in table.cells[j])
    is_constant = len(table.names[j]) <= min(2, max(1, len(table.cells[j]) - 1))
    return (is_constant and table.kinds[j] == "text") or any(
        uses[word] > 1 for word in table.names[j]
    )


def _is_scale(table: Columns, columns: Sequence[int], words: Sequence[str]) -> bool:
    """Returns whether the cells have a few words, which are neither mistakes nor the headings."""
    names = {key(table.pairs[j][1]) for j in columns}
    texts = {key(word) for word in words if kind(word) == "text" or key(word) == _IF_NEED_BE}
    if len(words) > DIFFERENT_MAX or not texts or mostly(text in names for text in texts):
        return False
    if "number" in map(kind, words) and any(table.kinds[j] == "number" for j in columns):
        return False
    if any(kind_of(word) == "mark" for word in words) and not table.pairs[columns[0]][0]:
        # Among marks, a word that only one candidate has is a mistake.
        is_shared = sum(not texts.isdisjoint(table.names[j]) for j in columns) > 1
        return is_shared or texts <= {_IF_NEED_BE, "maybe", *NOBODY}
    return sum(key(cell) in texts for j in columns for cell in table.cells[j]) > 1


def _repeat_in_lines(table: Columns, columns: Sequence[int]) -> bool:
    """Returns whether lines have marks, or most repeat a word, as no list of choices does."""
    lines = ([key(row[j]) for j in columns if kind(row[j]) != "empty"] for row in table.rows)
    has_marks = any(table.kinds[j] == "mark" for j in columns)
    return has_marks or (len(columns) > 2 and mostly(len({*line}) < len(line) for line in lines))


def with_words(table: Columns, option: Option, words: Sequence[str]) -> Iterator[Option]:
    """Yields the option with each order of the words. Raises UnreadableTable.

    If the user's `words=` ends with ">", it says only the first of them.
    """
    numbers: Numbers = "ranks" if table.kind == "r" else "scores" if table.kind == "s" else "marks"
    option = replace(option, reading=replace(option.reading, numbers=numbers))
    *first, last = (word.strip() for word in table.told.words.lstrip("> ").split(">"))
    if last:
        if {*map(key, words)}.isdisjoint(map(key, (*first, last))):
            problem = f"no cell contains any of these words; the cells contain {words[:9]}"
            raise UnreadableTable(problem)
        yield replace(option, reading=replace(option.reading, words=(*first, last)))
        return

    left = [word for word in words if key(word) not in map(key, first) and ">" not in word]
    if not (first or left):
        return
    marks = [word for word in left if kind_of(word) == "mark"]
    if table.kind in "av" and marks:
        maybe = [word for word in left if kind(word) == "text" or key(word) == _IF_NEED_BE]
        maybe = [word for word in maybe if key(word) not in NOBODY]
        for more in ([], *([word] for word in maybe), *([maybe] if maybe[1:] else [])):
            yield _with_order(table, option, [*first, *marks, *more])
        return

    option = replace(option, needs_consent=True)
    if len(left) > ORDERED_MAX:
        for word in left:
            others = [other for other in left if other != word]
            text = f"{quoted(word)} is the {'next ' if first else ''}best"
            decision = Decision(WORDS, text, (f"words={'>'.join([*first, word])}>",))
            yield option.changed(decision, words=(*first, word, *others))
    elif table.kind in "av":
        sizes = range(1, max(2, len(left)))
        orders = (chosen for size in sizes for chosen in combinations(left, size))
        yield from (_with_order(table, option, [*first, *order]) for order in orders)
    else:
        yield from (_with_order(table, option, [*first, *order]) for order in permutations(left))
    if first and left:
        yield _with_order(table, option, first)


def _with_order(table: Columns, option: Option, words: Sequence[str]) -> Option:
    if table.kind in "av":
        text = f"{' or '.join(map(quoted, words))} is a vote"
    else:
        text = f"from best to worst, {', '.join(map(quoted, words))}"
    return option.changed(Decision(WORDS, text, (f"words={'>'.join(words)}",)), words=(*words,))
