"""The QR codes of letters are exactly those of segno, though it encodes few of them."""

from __future__ import annotations

import random
import re

import pytest

from ballot.election.codes import new_code
from ballot.files.lists.links import personal_link

segno = pytest.importorskip("segno")

from ballot.web.office.qr_codes import BORDER, QrCodes  # noqa: E402


def links(count, names=("",)):
    draw = random.Random(1)
    return [
        personal_link("https://x.example", "ca/a", new_code(draw.randbytes(10)), "", name)
        for name in draw.choices(names, k=count)
    ]


def drawn(svg):
    """Returns the column and row of each module that the path covers."""
    x, y = map(int, re.search(r'd="M(\d+) (\d+)\.5', svg).groups())
    dark = set()
    for right, down, length in re.findall(r"m(-?\d+) (\d)(?:h(\d+))?", svg):
        x, y = x + int(right), y + int(down)
        dark |= {(x + step, y) for step in range(int(length or 0))}
        x += int(length or 0)
    return dark


@pytest.mark.long
def test_each_drawing_has_the_modules_that_segno_gives_its_link():
    """The names give the links several lengths for one size of code, and several sizes."""
    codes = QrCodes()
    for link in [*links(450, ("", "Al", "Bo", "Cyd", "Zoë Díaz")), *links(2, ("Ж" * 80,))]:
        code = segno.make_qr(link, error="m", mode="byte", mask=0, boost_error=False)
        rows = enumerate(code.matrix_iter(border=BORDER))
        assert drawn(codes.svg(link)) == {
            (x, y) for y, row in rows for x, on in enumerate(row) if on
        }


@pytest.mark.long
def test_segno_encodes_few_of_many_links(monkeypatch):
    calls, make = [], segno.make_qr
    monkeypatch.setattr(segno, "make_qr", lambda *a, **k: calls.append(a) or make(*a, **k))
    codes = QrCodes()
    assert len({tuple(codes.rows(link)) for link in links(2000)}) == 2000
    assert len(calls) < 130
