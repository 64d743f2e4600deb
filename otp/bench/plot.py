"""Draws every measurement of a benchmark as SVG. Pure.

The axis is logarithmic, since one tree has children that need a millisecond and a minute.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator
from html import escape

from otp.bench.results import BenchResult, ChildResult, time_text

AXIS_WIDTH, RIGHT_WIDTH, TOP, ROW, CHARACTER, MARGIN = 560, 190, 92, 40, 8, 20
"""Sizes in pixels."""
SECONDS_MIN = 1e-5
"""Shorter times are drawn at this one."""
TOTAL, OTP, BAD, INK, FAINT = "#0969da", "#bc6c00", "#cf222e", "#1f2328", "#59636e"


def svg(result: BenchResult, title: str, max_seconds: float | None = None) -> str:
    """Returns a picture with a row for each child, and a line at `max_seconds`."""
    kills = [kill for child in result.children.values() for kill in child.kills]
    times = [one for kill in kills for one in (kill.seconds, kill.otp_seconds)] or [0.001, 1.0]
    if max_seconds is not None:
        times.append(max_seconds)
    powers = [math.log10(max(seconds, SECONDS_MIN)) for seconds in times]
    low, high = math.floor(min(powers)), math.floor(max(powers)) + 1
    left = 2 * MARGIN + CHARACTER * max(map(len, result.children), default=0)
    bottom = TOP + ROW * len(result.children)
    width, height = left + AXIS_WIDTH + RIGHT_WIDTH, bottom + 56

    def x(seconds: float) -> float:
        return left + AXIS_WIDTH * (math.log10(max(seconds, SECONDS_MIN)) - low) / (high - low)

    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{height}" role="img" '
        f'viewBox="0 0 {width} {height}" font-family="system-ui, sans-serif" font-size="13">',
        f"<title>{escape(title)}</title>",
        f'<rect width="{width}" height="{height}" fill="#fff"/>',
        _text(MARGIN, 30, title, more='font-size="17" font-weight="600"'),
        *_legend(),
        _text(width - MARGIN - 80, TOP - 8, "median", FAINT, "end"),
        _text(width - MARGIN, TOP - 8, "slowest", FAINT, "end"),
        _text(
            left + AXIS_WIDTH / 2, bottom + 42, "time after kill -9 (logarithmic)", FAINT, "middle"
        ),
    ]
    for power in range(low, high + 1):
        for factor in range(2, 10) if power < high else ():
            parts.append(_line(x(factor * 10.0**power), TOP, bottom, "#eff2f5"))
        label = f"{10.0 ** (power + 3):g} ms" if power < 0 else f"{10**power:,} s"
        parts.append(_line(x(10.0**power), TOP, bottom + 4, "#c8d1da"))
        parts.append(_text(x(10.0**power), bottom + 20, label, FAINT, "middle"))
    if max_seconds is not None:
        parts.append(_line(x(max_seconds), TOP - 4, bottom, BAD, 'stroke-dasharray="5 3"'))
        parts.append(_text(x(max_seconds), TOP - 8, f"max {time_text(max_seconds)}", BAD, "middle"))
    for number, child in enumerate(result.children.values()):
        top = TOP + ROW * number
        parts.append(f'<path d="M{MARGIN} {top}H{width - MARGIN}" stroke="#dfe4e9"/>')
        parts += _row(child, top + ROW / 2, x, width - MARGIN)
    return "\n".join((*parts, "</svg>\n"))


def _legend() -> Iterator[str]:
    """The viewer chooses the font, so each label gets room for a wide one."""
    labels = ("one kill, until everything is ready again", "otp's share", "median")
    places = [MARGIN + 5]
    for label in labels:
        yield _text(places[-1] + 11, 56, label, FAINT)
        places.append(places[-1] + 11 + CHARACTER * len(label) + MARGIN)
    yield _dot(places[0], 52, "")
    yield _square(places[1], 52, "")
    yield _line(places[2], 44, 60, INK, 'stroke-width="2"')


def _row(child: ChildResult, y: float, x: Callable[[float], float], right: int) -> Iterator[str]:
    yield _text(MARGIN, y + 4, child.path, BAD if child.problem else INK)
    for number, kill in enumerate(child.kills):
        # From top to bottom in the order of time, so that equal ones do not hide each other.
        level = y + (ROW - 14) * ((number + 0.5) / len(child.kills) - 0.5)
        yield _square(x(kill.otp_seconds), level, f"otp: {time_text(kill.otp_seconds)}")
        yield _dot(x(kill.seconds), level, f"kill {number + 1}: {time_text(kill.seconds)}")
    if child.median is not None:
        yield _line(x(child.median), y - 16, y + 16, INK, 'stroke-width="2"')
    if child.problem:
        yield _text(right, y + 4, child.problem.partition(":")[0], BAD, "end")
    elif child.median is not None and child.slowest is not None:
        yield _text(right - 80, y + 4, time_text(child.median), INK, "end")
        yield _text(right, y + 4, time_text(child.slowest), INK, "end")


def _text(
    x: float, y: float, text: str, colour: str = INK, anchor: str = "start", more: str = ""
) -> str:
    place = f'x="{x:.1f}" y="{y:.1f}" text-anchor="{anchor}"'
    return f'<text {place} fill="{colour}" {more}>{escape(text)}</text>'


def _line(x: float, top: float, bottom: float, colour: str, more: str = "") -> str:
    return f'<path d="M{x:.1f} {top:.1f}V{bottom:.1f}" stroke="{colour}" {more}/>'


def _dot(x: float, y: float, tip: str) -> str:
    place = f'cx="{x:.1f}" cy="{y:.1f}" r="4"'
    return f'<circle {place} fill="{TOTAL}" opacity="0.75"><title>{tip}</title></circle>'


def _square(x: float, y: float, tip: str) -> str:
    place = f'x="{x - 3:.1f}" y="{y - 3:.1f}" width="6" height="6"'
    return f'<rect {place} fill="{OTP}" opacity="0.75"><title>{tip}</title></rect>'
