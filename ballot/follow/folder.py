"""Writes the result of an election as files, for any web server or repository."""

from __future__ import annotations

from collections.abc import Collection
from pathlib import Path

import msgspec

from ballot.election.candidates import present
from ballot.election.vote import Vote
from ballot.follow.following import replace_file
from ballot.follow.site_client import SiteClient, Unavailable
from ballot.office.draft.election_file import QUESTIONS_MAX
from ballot.office.draft.form import introduction_of, wording_of
from ballot.report.history import history_line, merged_lines
from ballot.report.minutes import minutes, question
from ballot.report.names import question_titles
from ballot.report.result_page import ResultPage, render
from ballot.report.sentences import result_status
from ballot.report.shares import has_public_totals
from ballot.web.base.api_types import ElectionDetails, ElectionHistory, ElectionResult
from otp.core.system.files import make_folder

RESULTS = ("result", *(f"result-{number}" for number in range(1, QUESTIONS_MAX + 1)))
"""The names of the files with a result, of one question or of several."""


def write_folder(folder: Path, sites: SiteClient) -> str:
    """Writes index.html, history.json and, while there is a result, result.json and result.csv.

    If there are several questions, the last two have a number: result-1.csv. Returns nothing, as
    `following.Act` needs it. Raises Unavailable and OSError.
    """
    make_folder(folder, mode=0o777, parents_mode=0o777)
    history = sites.history()
    details = _questions(sites, history)
    names = {
        each.election.key: f"result-{number}" if len(details) > 1 else "result"
        for number, each in enumerate(details, start=1)
        if each.election.status in ("closed", "certified")
    }
    _withdraw(folder, {*names.values()})
    with_table = {each.election.key for each in details if has_public_totals(each.definition)}
    results = dict[str, ElectionResult]()
    for key, name in names.items():
        results[key] = sites.result(key)
        if key in with_table:
            table = sites.text(f"/api/elections/{key}/results.csv")
            replace_file(folder / f"{name}.csv", table)
        replace_file(folder / f"{name}.json", msgspec.json.encode(results[key]))
    changes = (
        (each.election, each.at * 1000, history_line(each.kind, each.at * 1000, each.text, ""))
        for each in history.changes
    )
    titles = question_titles({each.election.key: each.definition for each in details})
    lines = tuple(merged_lines(changes, titles))
    if len(results) == len(details) == 1:
        ((result,), (only,)) = results.values(), details
        page = render(
            ResultPage(
                definition=present(only.definition, only.changes),
                result=result.result,
                status=result_status(result.status),
                history=lines,
            )
        )
    else:
        pairs = [
            (present(each.definition, each.changes), results.get(each.election.key))
            for each in details
        ]
        done = [
            question(
                what,
                found.result,
                result_status(found.status),
                about=wording_of(what, is_first=number == 1),
            )
            for number, (what, found) in enumerate(pairs, start=1)
            if found is not None
        ]
        title = Vote(each.definition for each in details).title
        page = minutes(title, done, lines, about=introduction_of(details[0].definition))
    replace_file(folder / "index.html", page.encode())
    replace_file(folder / "history.json", msgspec.json.encode(history))
    return ""


def _questions(sites: SiteClient, history: ElectionHistory) -> list[ElectionDetails]:
    """Returns all questions, in the order of the paper. Raises Unavailable if a site lacks some."""
    known = {change.election for change in history.changes}
    if not known:
        raise Unavailable(f"no copy of {history.key} is responding")
    paper = sites.details(history.changes[0].election).definition.paper
    keys = paper.questions if paper else tuple(known)
    if missing := [key for key in keys if key not in known]:
        raise Unavailable(f"{missing[0]} has no history yet")
    return [sites.details(key) for key in keys]


def _withdraw(folder: Path, kept: Collection[str]) -> None:
    """Deletes the files of results that do not count any more, such as those of a void vote."""
    for name in RESULTS:
        if name not in kept:
            (folder / f"{name}.json").unlink(missing_ok=True)
            (folder / f"{name}.csv").unlink(missing_ok=True)
