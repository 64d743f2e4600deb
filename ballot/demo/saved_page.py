"""Saves the result of a demo as a self-contained HTML file."""

from __future__ import annotations

import re
from pathlib import Path

from ballot.cluster.embedded import default_run_dir
from ballot.cluster.node import ClusterError
from ballot.report.html import PackageMissing
from ballot.report.result_page import ResultPage, render
from otp.core.system.files import PUBLIC, make_folder, replacing, write_output

PAGES_MAX = 20
"""Pages of earlier demos that stay in the folder, one for each election."""


class PageError(Exception):
    """The page could not be written; the message says why."""


def save_page(page: ResultPage, name: str, file: Path | None = None) -> Path:
    """Writes the page to `file`, or to the folder for the results of demos. Raises PageError."""
    try:
        target = (file or default_run_dir("results") / f"{file_name(name)}.html").absolute()
        folder = target.parent
        html = render(page)
        if file is None:
            make_folder(folder, parents_mode=0o777)
        _write(target, html)
        if file is None:
            pages = sorted(folder.glob("*.html"), key=lambda path: path.stat().st_mtime)
            for old in pages[:-PAGES_MAX]:
                old.unlink(missing_ok=True)
    except (ClusterError, PackageMissing) as error:
        raise PageError(str(error)) from None
    except OSError as error:
        raise PageError(f"{target}: {error.strerror}") from None
    return target


def file_name(name: str) -> str:
    """Returns a short name without special characters."""
    return re.sub(r"[^A-Za-z0-9._-]", "-", name)[:60].lstrip("._-") or "election"


def _write(target: Path, html: str) -> None:
    """Replaces the file at once, so that a full disk leaves the old page as it is."""
    if target.exists() and not target.is_file():  # such as /dev/stdout
        write_output(target, html)
        return
    with replacing(target, mode=PUBLIC, exclusive=True) as file:  # two demos can end at once
        file.write(html.encode())
