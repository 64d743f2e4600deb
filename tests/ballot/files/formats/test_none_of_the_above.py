"""Files in which "Re-open nominations" wins one of several seats."""

from __future__ import annotations

from pathlib import Path

import pytest

from ballot.cli.command_line import main

BLT = '4 3\n40 1 2 0\n30 2 1 0\n26 4 0\n4 3 0\n0\n"Al"\n"Bo"\n"Cy"\n"Re-open nominations"\n"Board"'
ABIF = "40: Al > Bo\n30: Bo > Al\n26: [Re-open nominations]\n4: Cy\n"


@pytest.mark.parametrize(("name", "text"), [("votes.blt", BLT), ("votes.abif", ABIF)])
def test_the_other_winners_are_elected(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], name: str, text: str
) -> None:
    (tmp_path / name).write_text(text)

    assert main(["count", str(tmp_path / name), "--seats", "3"]) == 0

    said = " ".join("".join(capsys.readouterr()).split())
    assert said.startswith("Al and Bo win; 1 of 3 seats remains vacant")
    assert "nobody is elected" not in said.lower()
