"""An actor whose annotations name a class that only type checkers import. It needs Python 3.14."""

from collections.abc import Iterator
from typing import TYPE_CHECKING

import otp

if TYPE_CHECKING:
    from fractions import Fraction


class Halver(otp.Actor):
    @otp.method(timeout=60)
    def half(self, number: Fraction, by: float = 2) -> Fraction:
        return number / by

    def halves(self, number: Fraction) -> Iterator[Fraction]:
        return iter([number / 2])

    async def on_message(self, message: Fraction | otp.Down) -> None:
        pass
