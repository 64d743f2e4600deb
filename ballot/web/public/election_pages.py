"""The pages of a site besides those of results: the list, an election before its close, errors."""

from __future__ import annotations

from collections.abc import Sequence
from typing import get_args

import msgspec

from ballot.election.candidates import present, sentences
from ballot.election.history import TURNOUT_STEP
from ballot.i18n.language import address, later, say, say_count
from ballot.i18n.local_time import time_of_day
from ballot.installation import current_installation
from ballot.report.history import Line
from ballot.report.html import Site
from ballot.report.names import candidate_names, with_usual_answers
from ballot.report.sentences import answer, rule_sentences
from ballot.report.stages import RELOADING, STAGES, Group, Stage
from ballot.web.base.api_types import CopyInfo, ElectionDetails, ElectionInfo, Turnout
from ballot.web.base.responses import NOT_CONNECTED
from ballot.web.public import TEMPLATES

NO_HISTORY = later("This site cannot read the history of this vote at the moment.")

PREVIEW_RESULTS_MAX = 3
"""How many results the preview of a list names."""


class Listed(msgspec.Struct, frozen=True):
    """An election in a list. `of` tells it from others with the same title: vote, community, day.

    `won` says who has won, if it is counted: "Ann Lee wins". `warning` stands below it.
    """

    info: ElectionInfo
    stage: Stage
    of: tuple[str, ...] = ()
    won: str = ""
    warning: str = ""

    @property
    def placeholder(self) -> str:
        """The text in place of a final result that the site does not have yet."""
        return say(self.stage.public) if self.stage in (STAGES["loading"], RELOADING) else ""

    @property
    def url(self) -> str:
        """The address of its page."""
        return address(f"/elections/{self.info.key}")  # keys need no escapes

    @property
    def turnout(self) -> str:
        """The number of ballots in words."""
        return turnout_text(self.info.turnout)


def elections_page(
    site: Site, elections: Sequence[Listed], *, next: str | None, problem: str
) -> str:
    """Returns a list of elections: open ones, results, and those that are not open yet.

    `problem` says why the list may be out of date.
    """
    return TEMPLATES.fill(
        "elections.html",
        site=site,
        title=say("Elections"),
        description=list_description(elections),
        groups=_groups(elections),
        next=address(f"/?after={next}") if next else "",
        problem=problem,
    )


def list_description(elections: Sequence[Listed]) -> str:
    """Returns the text for the preview of a link: the first results, or else the stages."""
    groups = _groups(elections)
    results = [answer(row.info.title, row.won) for row in groups.get("Results", ()) if row.won]
    numbers = ", ".join(f"{say(name)}: {len(rows)}" for name, rows in groups.items())
    return ". ".join(results[:PREVIEW_RESULTS_MAX]) or numbers or say("There are no elections yet.")


def _groups(elections: Sequence[Listed]) -> dict[str, list[Listed]]:
    groups: dict[str, list[Listed]] = {}
    for name in get_args(Group):
        if rows := [each for each in elections if each.stage.group == name]:
            groups[name] = rows
    return groups


def front_page(site: Site) -> str:
    """Returns the first page of a site that lists no votes."""
    return TEMPLATES.fill("front.html", site=site, title=site.installation.name or say("Elections"))


def election_page(
    site: Site,
    details: ElectionDetails,
    stage: Stage,
    *,
    time: str = "",
    problem: str = "",
    history: Sequence[Line] = (),
    warnings: Sequence[str] = (),
) -> str:
    """Returns the page of an election without a result. `problem` says why it has none.

    `time` says when voting opens or closes.
    """
    election = details.election
    definition = with_usual_answers(present(details.definition, details.changes))
    return TEMPLATES.fill(
        "election.html",
        site=site,
        title=election.title,
        stage=stage,
        text=say(problem or stage.public),
        time=time,
        turnout=turnout_text(election.turnout),
        turnout_note=_turnout_note(election),
        candidates_title=say("Possible answers")
        if definition.contest.method == "motion"
        else say_count(len(definition.contest.candidates), "{n} candidate", "{n} candidates"),
        candidates=candidate_names(definition.contest).values(),
        rules=(*rule_sentences(definition), *sentences(details.definition, details.changes, say)),
        copy=copy_sentence(site.community, details.copy),
        history=history,
        warnings=warnings,
    )


def turnout_text(turnout: Turnout | None) -> str:
    """Returns "42 ballots", or "40 to 44 ballots" while voting is open. Nothing if unknown."""
    if turnout is None:
        return ""
    if turnout.exact:
        return say_count(turnout.ballots, "{n} ballot", "{n} ballots")
    if not turnout.ballots:
        return say("fewer than {number} ballots", number=TURNOUT_STEP)
    last = turnout.ballots + TURNOUT_STEP - 1
    return say("{first} to {last} ballots", first=turnout.ballots, last=last)


def _turnout_note(election: ElectionInfo) -> str:
    turnout = election.turnout
    if turnout is None or turnout.exact:
        return ""
    time = time_of_day(turnout.at * 1000, "")
    return say("at {time}. An exact number would reveal who voted when.", time=time)


def copy_sentence(community: str, copy: CopyInfo | None) -> str:
    """Says which copy the site reads, and how current it is.

    A site that is alone has nothing to compare, and only says if it cannot read the election.
    """
    if current_installation().alone:
        return "" if copy else say(NOT_CONNECTED)
    if copy is None:
        return say(
            "No copy of this election is responding. This page shows the last data that the site "
            "received."
        )
    text = later("This page is based on the copy held by another community, on {node}.")
    if copy.node.partition("-")[0] == community:
        text = later("This page is based on the copy held by {community}, on {node}.")
    where = say(text, community=community, node=copy.node)
    if copy.position is None or copy.behind is None:
        state = say("It is up to date.") if copy.up_to_date else say("It is catching up.")
    elif copy.behind:
        text = later("It has {entries} log entries and is {behind} behind.")
        state = say(text, entries=copy.position, behind=copy.behind)
    else:
        state = say("It has every log entry ({n} in total).", n=copy.position)
    return f"{where} {state}"
