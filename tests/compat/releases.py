"""The released commits, and the archives of what their users have stored."""

from pathlib import Path

import pytest

FOLDER = Path(__file__).parent
LIST = FOLDER / "releases.txt"
ARCHIVES = FOLDER / "archives"
ONLY_WITH_ALL = "same-formats"


def _rows() -> list[list[str]]:
    rows = (line.partition("#")[0].split() for line in LIST.read_text().splitlines())
    return [row for row in rows if row]


def releases() -> list[str]:
    """Returns the commits, oldest first."""
    return [commit for commit, *_ in _rows()]


def archives(suffix: str, *, since: str = "", after: str = "") -> list:
    """Returns a pytest parameter for the path of `COMMIT{suffix}.tar.xz` of each release.

    The list decides and not the folder, so that a missing archive fails its test. `after`
    names the release before the first one, whose commit is not known until it is recorded.
    """
    first = releases().index(since) if since else releases().index(after) + 1
    return [
        pytest.param(
            ARCHIVES / f"{commit}{suffix}.tar.xz",
            id=commit,
            marks=[pytest.mark.same_formats] if ONLY_WITH_ALL + suffix in words else [],
        )
        for commit, *words in _rows()[first:]
    ]
