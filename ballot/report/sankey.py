"""Draws how ballots moved from round to round: a Sankey diagram as SVG text.

Each round is a column, each candidate a bar in it, and each transfer a band between two columns.
Two simplifications keep it readable, and neither changes a number:

- candidates with few votes share one bar ("8 others"), but never a winner or the best loser;
- rounds in which only such candidates were out are left out, and `Diagram.left_out` names them.

The height of a bar is in proportion to its votes. Each bar has room for a line of text beside it,
so that labels never overlap.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from decimal import Decimal
from html import escape
from itertools import pairwise

import msgspec

from ballot.election.counting.result import Result, Round, Votes
from ballot.election.short_names import Name
from ballot.i18n.language import say, say_count
from ballot.i18n.numbers import number
from ballot.i18n.rounding import in_tenths
from ballot.report.names import fit, text_width
from ballot.report.rounds import round_name, seats_won, standing

NAMED_MAX = 8
"""Further losers share the bar of the others."""

COLOURS = 8
"""style.css has the classes `c0` to `c7`."""

GREY = "co"

COLUMNS_MAX = 10
"""With more columns, labels between them have no room. Only many seats need more."""

SMALL = 50
"""A candidate that never had one vote in this many is small."""

OTHERS, EXHAUSTED = "\0others", "\0exhausted"
"""The groups that are no candidate. A candidate can have the id "others"."""

BARS_HEIGHT = 330
GAP = 7
TOP = 34
BAR_WIDTH = 12
LABEL_GAP = 6


class Layout(msgspec.Struct, frozen=True):
    """Sizes in pixels.

    `labels` is the most room for names on each side. `char` and `digit` are the widths of a
    character in names and in bold figures, for the widest of the usual fonts. `stacked` puts the
    votes below the name. With many columns, the drawing becomes wider than `width`.
    """

    id: str
    width: int
    labels: int
    char: float
    digit: float
    line: int
    stacked: bool


WIDE = Layout("wide", width=960, labels=250, char=7.7, digit=9.0, line=17, stacked=False)
NARROW = Layout("narrow", width=320, labels=104, char=7.1, digit=8.3, line=30, stacked=True)


def colours(result: Result) -> dict[str, str]:
    """Returns the CSS class with the colour of each candidate, the same in the whole page.

    With several winners, a colour means a seat: colours repeat if necessary, and losers are grey.
    Otherwise the best candidates have a colour each.
    """
    order, winners = standing(result), seats_won(result)
    coloured = winners if len(winners) > 1 else order[:COLOURS]
    return dict.fromkeys(order, GREY) | {id: f"c{i % COLOURS}" for i, id in enumerate(coloured)}


class Diagram(msgspec.Struct, frozen=True):
    """The content of the diagram, without coordinates.

    `groups` are the ids of candidates by the bar that they share, the winners first. `columns` are
    indices of `Result.rounds`. `bars` has the votes of each group for each column, and `flows` the
    votes that move between each two columns.
    """

    groups: dict[str, tuple[str, ...]]
    columns: tuple[int, ...]
    bars: tuple[dict[str, Votes], ...]
    flows: tuple[dict[tuple[str, str], Votes], ...]
    left_out: tuple[int, ...]


# --- what to draw ------------------------------------------------------------------------------


def diagram(result: Result) -> Diagram:
    """Chooses the candidates and the rounds that are worth a bar and a column."""
    order = standing(result)
    peak: dict[str, Votes] = dict.fromkeys(order, 0)
    for round_ in result.rounds:
        for id, votes in round_.tally.items():
            peak[id] = max(peak[id], votes)
    large = [id for id in order if peak[id] * SMALL >= result.votes]
    least = len(seats_won(result)) + 1  # with the best loser
    named = max(least, min(len(large), NAMED_MAX))
    if len(order) - named == 1:
        named = len(order)
    while True:
        groups: dict[str, tuple[str, ...]] = {id: (id,) for id in order[:named]}
        groups |= {OTHERS: tuple(order[named:])} if order[named:] else {}
        columns = _columns(result.rounds, groups)
        if len(columns) <= COLUMNS_MAX or named <= least:
            break
        named -= 1
    member = {id: group for group, ids in groups.items() for id in ids}
    shown = {result.rounds[i].round for i in columns}
    return Diagram(
        groups=groups,
        columns=columns,
        bars=tuple(_bars(result.rounds[i], groups, seats_won(result)) for i in columns),
        flows=tuple(_flows(result.rounds[a:b], member) for a, b in pairwise(columns)),
        left_out=tuple(r.round for r in result.rounds if r.round not in shown),
    )


def _columns(rounds: Sequence[Round], groups: Mapping[str, Sequence[str]]) -> tuple[int, ...]:
    """Returns the first and last round, and those around each transfer of a named candidate."""
    small = set(groups.get(OTHERS, ()))
    columns = {0, len(rounds) - 1}
    for i, round_ in enumerate(rounds):
        if any(t.source not in small for t in round_.transfers):
            columns |= {i, i + 1}
    return tuple(sorted(columns))


def _bars(
    round_: Round, groups: Mapping[str, Sequence[str]], winners: Sequence[str]
) -> dict[str, Votes]:
    bars = {group: sum(round_.tally.get(id, 0) for id in ids) for group, ids in groups.items()}
    bars[EXHAUSTED] = round_.exhausted
    # Some candidates are listed even without votes: the first column has all the names, and STV
    # can give a seat to the last candidates left.
    listed = round_.tally if round_.round == 1 else winners
    return {group: votes for group, votes in bars.items() if votes or group in listed}


def _flows(rounds: Sequence[Round], member: Mapping[str, str]) -> dict[tuple[str, str], Votes]:
    """Adds up the transfers between two columns, without those within a group.

    The sum is exact: either it is one round, or all sources are in the same group.
    """
    flows: dict[tuple[str, str], Votes] = defaultdict(int)
    for round_ in rounds:
        for t in round_.transfers:
            source, target = member[t.source], EXHAUSTED if t.target is None else member[t.target]
            if source != target and t.votes:
                flows[source, target] += t.votes
    return flows


# --- drawing -----------------------------------------------------------------------------------


def sankey(result: Result, names: Mapping[str, Name], layout: Layout = WIDE) -> str:
    """Returns the diagram as an SVG element. Its colours are in style.css."""
    return _Drawing(diagram(result), result, names, layout).svg()


class _Drawing:
    """Coordinates for a diagram. `tops` has the top of each bar, for each column."""

    def __init__(
        self, shown: Diagram, result: Result, names: Mapping[str, Name], layout: Layout
    ) -> None:
        self.shown, self.result, self.names, self.layout = shown, result, names, layout
        self.groups = [*shown.groups, EXHAUSTED]
        self.classes = {**colours(result), OTHERS: GREY, EXHAUSTED: "cx"}
        self.scale = BARS_HEIGHT / float(max(sum(bars.values()) for bars in shown.bars) or 1)
        self.tops = [self._tops(bars) for bars in shown.bars]
        self.height = max(
            top[group] + self._slot(bars[group])
            for top, bars in zip(self.tops, shown.bars, strict=True)
            for group in bars
        )
        last = len(shown.bars) - 1
        self.left, self.right = self._room(0), self._room(last)
        between = layout.width - self.left - self.right - BAR_WIDTH
        digits = max(len(_figure(n)) for bars in shown.bars for n in bars.values())
        least = BAR_WIDTH + LABEL_GAP + digits * layout.char
        self.pitch = max(least, between / max(1, last))
        self.width = self.left + last * self.pitch + BAR_WIDTH + self.right

    def svg(self) -> str:
        """Returns the whole element; labels come last, since they lie above the bands."""
        id, size = self.layout.id, f"{self.width:.0f} {self.height + 2:.0f}"
        title = escape(say("How the ballots moved"))
        text = say(
            "Each column is a round, and each band shows votes that moved. The list below gives "
            "the same information in words."
        )
        return "".join(
            (
                f'<svg class="sankey" viewBox="0 0 {size}" width="{self.width:.0f}" role="img" ',
                f'aria-labelledby="{id}-title" aria-describedby="{id}-text">',
                f'<title id="{id}-title">{title}</title>',
                f'<desc id="{id}-text">{escape(text)}</desc>',
                *self._bands(),
                *self._columns(),
                "</svg>",
            )
        )

    def _slot(self, votes: Votes) -> float:
        return max(float(votes) * self.scale, self.layout.line - GAP)

    def _tops(self, bars: Mapping[str, Votes]) -> dict[str, float]:
        tops, y = {}, float(TOP)
        for group in self.groups:
            if group in bars:
                tops[group] = y
                y += self._slot(bars[group]) + GAP
        return tops

    def _room(self, column: int) -> float:
        """Returns the width of the labels beside the first or the last column."""
        layout = self.layout
        needed = [text_width(round_name(10)) * layout.char]
        for group, votes in self.shown.bars[column].items():
            name = text_width(self._name(group)) * layout.char
            digits = len(self._votes(column, group, votes)) * layout.digit
            needed.append(max(name, digits) if layout.stacked else name + layout.char + digits)
        return min(layout.labels, max(needed)) + LABEL_GAP

    def _x(self, column: int) -> float:
        return self.left + column * self.pitch

    def _bands(self) -> Iterator[str]:
        """Yields the bands: first votes that stay, then votes that move, which lie above."""
        staying: list[str] = []
        moving: list[str] = []
        order = {group: i for i, group in enumerate(self.groups)}
        for column, flows in enumerate(self.shown.flows):
            bars = self.shown.bars[column]
            leaving: dict[str, Votes] = defaultdict(int)
            for (source, _), votes in flows.items():
                leaving[source] += votes
            every = {(g, g): bars[g] - leaving[g] for g in bars if bars[g] > leaving[g]} | flows
            left, right = dict(self.tops[column]), dict(self.tops[column + 1])
            starts = {}
            for pair in sorted(every, key=lambda p: (order[p[0]], order[p[1]])):
                starts[pair] = left[pair[0]]
                left[pair[0]] += float(every[pair]) * self.scale
            for pair in sorted(every, key=lambda p: (order[p[1]], order[p[0]])):
                end = right[pair[1]]
                right[pair[1]] += float(every[pair]) * self.scale
                band = self._band(column, pair, every[pair], starts[pair], end)
                (staying if pair[0] == pair[1] else moving).append(band)
        yield f'<g class="stay">{"".join(staying)}</g><g class="move">{"".join(moving)}</g>'

    def _band(
        self, column: int, pair: tuple[str, str], votes: Votes, start: float, end: float
    ) -> str:
        x0, x1 = self._x(column) + BAR_WIDTH, self._x(column + 1)
        middle, height = (x0 + x1) / 2, float(votes) * self.scale
        path = (
            f"M{x0:.0f} {start:.1f}C{middle:.0f} {start:.1f} {middle:.0f} {end:.1f} {x1:.0f} "
            f"{end:.1f}v{height:.1f}C{middle:.0f} {end + height:.1f} {middle:.0f} "
            f"{start + height:.1f} {x0:.0f} {start + height:.1f}z"
        )
        source, target = pair
        if source == target:
            return f'<path class="{self.classes[source]}" d="{path}"/>'
        title = escape(f"{_figure(votes)}: {self._name(source)} → {self._name(target)}")
        return f'<path class="{self.classes[source]}" d="{path}"><title>{title}</title></path>'

    def _columns(self) -> Iterator[str]:
        """Yields the heading, the bars and the labels of each column."""
        for column, bars in enumerate(self.shown.bars):
            x = self._x(column)
            yield self._heading(column, x)
            for group, votes in bars.items():
                y, height = self.tops[column][group], max(float(votes) * self.scale, 1.0)
                yield (
                    f'<rect class="{self.classes[group]}" x="{x:.0f}" y="{y:.1f}" '
                    f'width="{BAR_WIDTH}" height="{height:.1f}"/>'
                )
                yield self._label(column, group, votes, y + self._slot(votes) / 2)

    def _heading(self, column: int, x: float) -> str:
        round_ = self.result.rounds[self.shown.columns[column]]
        first, last = column == 0, column == len(self.shown.bars) - 1
        fits = self.pitch > self.layout.char * (text_width(round_name(10)) + 1)
        text = escape(round_name(round_.round)) if first or last or fits else f"{round_.round}"
        anchor = "end" if first else "start" if last else "middle"
        x += BAR_WIDTH if first else 0 if last else BAR_WIDTH / 2
        return f'<text class="head {anchor}" x="{x:.0f}" y="16">{text}</text>'

    def _label(self, column: int, group: str, votes: Votes, y: float) -> str:
        """Names are outside, beside the first and the last column; between them are numbers."""
        text, x = self._votes(column, group, votes), self._x(column)
        if 0 < column < len(self.shown.bars) - 1:
            x += BAR_WIDTH + LABEL_GAP / 2
            if len(text) * self.layout.char > self.pitch - BAR_WIDTH:
                text = escape(_figure(votes))
            return f'<text class="mid" x="{x:.0f}" y="{y + 4:.1f}">{text}</text>'
        side = "end" if column == 0 else "start"
        x += -LABEL_GAP if column == 0 else BAR_WIDTH + LABEL_GAP
        room = self.layout.labels
        if self.layout.stacked:
            name = escape(fit(self._name(group), room / self.layout.char))
            below = f'<tspan x="{x:.0f}" dy="13">{text}</tspan>'
            return f'<text class="{side}" x="{x:.0f}" y="{y - 2:.1f}">{name}{below}</text>'
        chars = (room - len(text) * self.layout.digit) / self.layout.char - 1
        name = escape(fit(self._name(group), chars))
        label = f"{name} <tspan>{text}</tspan>"
        return f'<text class="{side}" x="{x:.0f}" y="{y + 4.5:.1f}">{label}</text>'

    def _votes(self, column: int, group: str, votes: Votes) -> str:
        """Returns the votes and what happened to the candidate in this round."""
        round_ = self.result.rounds[self.shown.columns[column]]
        last = column == len(self.shown.bars) - 1
        if group in round_.elected or (last and group in seats_won(self.result)):
            return f"{escape(_figure(votes))} ✓"
        out = group in round_.eliminated
        return escape(say("{votes} out", votes=_figure(votes)) if out else _figure(votes))

    def _name(self, group: str) -> str:
        if group == EXHAUSTED:
            return say("no choice left")
        if group == OTHERS:
            return say_count(len(self.shown.groups[OTHERS]), "{n} other", "{n} others")
        return self.names[group].short


def _figure(votes: Votes) -> str:
    """Returns votes with at most one decimal. The list below the diagram has more if needed."""
    short = in_tenths(votes)
    return f"<{number(Decimal('0.1'))}" if votes and not short else number(short)
