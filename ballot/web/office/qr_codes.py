"""Draws the QR codes of many similar links, as SVG.

segno needs 2 ms for a code, which is too slow for the letters of a large vote. But with a fixed
size, mask and mode, a QR code is linear in its text, since its error correction is: if a text is
the XOR of other texts, its modules are the XOR of theirs. So segno encodes only the links that
cannot be combined from earlier ones. That is about a hundred, as links differ in few bits.
"""

from __future__ import annotations

import re
from functools import cache

BORDER = 2
"""White modules on each side. The paper adds more."""
BYTES_MAX = 2331
"""The capacity of the largest QR code, with medium error correction."""

_DIGITS = bytes.maketrans(b"\0\1", b"01")
_RUN = re.compile("0*(?:1+|\n)")


class QrCodes:
    """Encodes links, and gets faster with each. It remembers them, so use it for one request."""

    def __init__(self) -> None:
        self._widths: dict[int, int] = {}
        """The modules in a row, by the length of the text."""
        self._known: dict[tuple[int, int], tuple[int, int]] = {}
        """An XOR of texts and that of their modules, by the width and the text's highest bit."""

    def rows(self, link: str) -> list[str]:
        """Returns the modules of each row: "1" is dark, and "0" is light."""
        text = link.encode()
        if len(text) not in self._widths:
            self._widths[len(text)] = _encode(text)[0]
        width = self._widths[len(text)]

        # Header and padding depend on the length in no linear way, so each length has its own bit.
        rest = int.from_bytes(text, "little") << BYTES_MAX | 1 << len(text) - 1
        modules = 0
        while known := self._known.get((width, rest.bit_length())):
            rest ^= known[0]
            modules ^= known[1]
        if rest:
            _, encoded = _encode(text)
            self._known[width, rest.bit_length()] = rest, encoded ^ modules
            modules = encoded

        digits = f"{modules:0{width * width}b}"
        return [digits[start : start + width] for start in range(0, len(digits), width)]

    def svg(self, link: str) -> str:
        """Returns the element for a page, which gives it a size and a white background."""
        rows = self.rows(link)
        width, side = len(rows), len(rows) + 2 * BORDER
        path = "".join([_stroke(run, width) for run in _RUN.findall("\n".join(rows))])
        return (
            f'<svg viewBox="0 0 {side} {side}">'
            f'<path stroke="#000" d="M{BORDER} {BORDER}.5{path}"/></svg>'
        )


def _encode(text: bytes) -> tuple[int, int]:
    """Returns the width of a code, and its modules as bits."""
    import segno

    # For random links, the first mask is as easy to read as the best of all eight.
    code = segno.make_qr(text, error="m", mode="byte", mask=0, boost_error=False)
    return len(code.matrix), int(b"".join(code.matrix).translate(_DIGITS), 2)


@cache
def _stroke(run: str, width: int) -> str:
    """Skips light modules, and then draws dark ones or goes to the start of the next row."""
    light = run.count("0")
    if run.endswith("\n"):
        return f"m{light - width} 1"
    return f"m{light} 0h{len(run) - light}"
