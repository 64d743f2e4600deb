"""Draws the times of restart and recovery as a bar chart, and against the amount of data."""

from __future__ import annotations

import math

BAR = """\
<rect x="{left}" y="{top}" width="{width:.1f}" height="{height}" rx="2" fill="{colour}"/>
<text x="{right:.1f}" y="{y}" fill="#e6edf3">{text}</text>
"""
LABEL = '<text x="{x:.1f}" y="{y}" text-anchor="{anchor}" fill="{colour}">{text}</text>\n'
OUR_COLOUR, PEER_COLOUR = "#3fb950", "#6e7681"
LINE_COLOURS = (OUR_COLOUR, "#58a6ff", "#e3b341", "#9198a1")


def bar(left: int, y: int, width: float, text: str, *, ours: bool) -> str:
    """A bar with its text on the right. `y` is the baseline of the text."""
    place = {"left": left, "top": y - 14, "y": y, "right": left + width + 8}
    colour = OUR_COLOUR if ours else PEER_COLOUR
    return BAR.format(**place, width=width, height=18, colour=colour, text=text)


def label(x: float, y: int, text: str, anchor: str = "end", colour: str = "#e6edf3") -> str:
    """A text that ends at `x`, or has its middle there."""
    return LABEL.format(x=x, y=y, text=text, anchor=anchor, colour=colour)


def chart(title: str, body: str, width: int, height: int) -> str:
    """A chart as an SVG picture."""
    return f"""\
<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width} {height}" role="img" \
font-family="system-ui, sans-serif" font-size="15">
<title>{title}</title>
<rect width="{width}" height="{height}" rx="8" fill="#161b22"/>
<text x="20" y="30" fill="#b1bac4">{title}</text>
{body}</svg>
"""


def draw_recovery(rows: dict[str, dict[str, float]]) -> str:
    """Bars on a logarithmic scale from 1 ms on. Ours is the first of each row."""
    left, decade, body, y = 400, 100, "", 66
    for title, times in rows.items():
        body += label(left - 12, y, title)
        ours = next(iter(times))
        for name, ms in times.items():
            text = f"{ms:,.{int(ms < 10)}f} ms" + ("" if name == ours else f", {name}")
            width = max(2.0, decade * math.log10(ms))
            body += bar(left, y, width, text, ours=name == ours)
            y += 22
        y += 12
    grid = ""
    for power, text in enumerate(("1 ms", "10 ms", "100 ms", "1 s", "10 s")):
        x = left + decade * power
        grid += f'<path d="M{x} 46V{y - 18}" stroke="#30363d"/>\n'
        grid += label(x, y, text, "middle", "#b1bac4")
    title = "Time until the next answer, on a logarithmic scale. Green: otp and ballot"
    return chart(title, grid + body, 980, y + 18)


def draw_sizes(lines: dict[str, dict[int, float]]) -> str:
    """Lines of milliseconds by size, on logarithmic axes. Each has its name at its end."""
    left, right, top, bottom = 90, 690, 60, 380
    sizes = sorted({size for line in lines.values() for size in line})
    powers = [math.log10(ms) for line in lines.values() for ms in line.values()]
    low, high = math.floor(min(powers)), math.floor(max(powers)) + 1

    def x(size: int) -> int:
        return round(left + (right - left) * math.log(size / sizes[0], sizes[-1] / sizes[0]))

    def y(ms: float) -> int:
        return round(bottom - (bottom - top) * (math.log10(ms) - low) / (high - low))

    body = label((left + right) / 2, bottom + 50, "keys or ballots", "middle", "#b1bac4")
    for size in sizes:
        body += f'<path d="M{x(size)} {top}V{bottom}" stroke="#30363d"/>\n'
        body += label(x(size), bottom + 24, f"{size:,}", "middle", "#b1bac4")
    for ms in (10.0**power for power in range(low, high + 1)):
        body += f'<path d="M{left} {y(ms)}H{right}" stroke="#30363d"/>\n'
        text = f"{ms:g} ms" if ms < 1000 else f"{ms / 1000:g} s"
        body += label(left - 12, y(ms) + 5, text, colour="#b1bac4")
    colours, baseline = dict(zip(lines, LINE_COLOURS, strict=False)), 0
    for name, line in sorted(lines.items(), key=lambda item: -item[1][sizes[-1]]):
        colour, last = colours[name], line[sizes[-1]]
        points = " ".join(f"{x(size)},{y(ms)}" for size, ms in line.items())
        body += f'<polyline points="{points}" fill="none" stroke="{colour}" stroke-width="2.5"/>\n'
        for size, ms in line.items():
            body += f'<circle cx="{x(size)}" cy="{y(ms)}" r="4" fill="{colour}"/>\n'
        baseline = max(y(last) + 5, baseline + 20)  # lines may end close together
        body += label(right + 14, baseline, f"{name}: {last:,.0f} ms", "start", colour)
    return chart(
        "Time from kill -9 to the next answer, on logarithmic axes", body, 980, bottom + 68
    )
