"""Holds back new features while some nodes or sites run an older version.

They cannot read new events, commands and rules of elections. So each version has a level, which its
nodes and sites report, and `LEVELS` has the first level that can read something. `ballot.client`
asks all of them before it sends a command that needs more than level 0.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, Final, NamedTuple

import msgspec

from ballot.election import messages as m
from ballot.election.action_rules import ACTION_RULES
from ballot.installation import CallAddress

REPORT_OF_BALLOTS: Final = "report_opening.report.ballots"
PAPER_TOTALS: Final = "paper_totals"
"""A question with several marks is sealed with this rule if all nodes and sites can read it."""
ONE_HOLDER: Final = "holders=1"
"""A secret vote whose envelopes a single server opens."""
SMALL_BOX: Final = "small_box"
"""A secret vote is sealed with this rule as soon as all nodes and sites can read it."""
EDITION: Final = "edition"
"""A new vote gets the current edition as soon as all nodes and sites can read it."""
BACKUP_RESTORED: Final = "backup_restored"
"""`BackupRestored` shares its kind with `EpochStarted`, but older versions do not know its tag."""

LEVELS: Final = {
    "roll=codes": 1,
    "contest.rules.finalist_ties": 1,
    "contest.rules.first_preference_required": 1,
    "contest.rules.one_elected_per_stage": 2,
    m.RequestAdded.kind: 2,
    m.BackupMade.kind: 2,
    "secrecy=secret": 3,
    "contest.rules.tie=officers": 5,
    "give_slips": 5,
    m.SlipsGiven.kind: 5,
    "roll=shares": 6,
    "contest.rules.majorities": 6,
    "contest.rules.quorums": 6,
    REPORT_OF_BALLOTS: 7,
    ONE_HOLDER: 9,
    BACKUP_RESTORED: 9,
    "contest.rules.casting_vote": 10,
    "long_about": 11,
    SMALL_BOX: 11,
    PAPER_TOTALS: 11,
    "contest.method=stv-meek": 12,
    "contest.rules.transfer=meek": 12,
    "contest.rules.bloc": 12,
    "contest.rules.min_turnout": 12,
    EDITION: 13,
    m.CommandPermitted.kind: 13,
    "contest.rules.vacant_seats": 13,
    **{
        name: rule.level
        for action, rule in ACTION_RULES.items()
        for name in (str(action.__struct_config__.tag), rule.event.kind)
        if rule.level
    },
}
"""The tag of a command or one of its fields, the kind of an event, a field of a definition, or a
field=word. What is not here can be read by all versions. Something new gets the highest level plus
1, also among those of `ACTION_RULES`."""
LEVEL: Final = max(LEVELS.values())
"""That of this version."""
NEWEST: Final = max(LEVELS, key=LEVELS.__getitem__)
"""Something that needs `LEVEL`. A single server asks nobody, so its logs may have anything."""


class Version(NamedTuple):
    """The release number and feature level of a node or site."""

    number: str
    level: int


class SiteInfo(msgspec.Struct, frozen=True):
    """The answer of `/api/community`, as far as other machines need it."""

    name: str
    events: tuple[str, ...] = ()
    version: str = "unknown"
    level: int = 0
    public_key: str | None = None


def level_of(what: m.Command | m.Definition | str) -> int:
    """Returns the level that nodes and sites need to read a command, a definition or an event."""
    if isinstance(what, str):
        return LEVELS.get(what, 0)
    if isinstance(what, m.Definition):
        parts = *_parts(msgspec.to_builtins(what)), f"holders={len(what.holders or ())}"
        return max(LEVELS.get(part, 0) for part in parts)
    if isinstance(what, m.ReportOpening) and what.report.ballots:
        return LEVELS[REPORT_OF_BALLOTS]
    level = LEVELS.get(str(what.__struct_config__.tag), 0)
    return max(level, level_of(what.definition)) if isinstance(what, m.CreateElection) else level


def _parts(value: Any, path: str = "") -> Iterator[str]:
    """Yields each field of a definition, and each field=text."""
    if isinstance(value, dict):
        for name, part in value.items():
            yield f"{path}{name}"
            yield from _parts(part, f"{path}{name}.")
    elif isinstance(value, (list, tuple)):
        for part in value:
            yield from _parts(part, path)
    elif isinstance(value, str):
        yield f"{path.removesuffix('.')}={value}"


async def ask_site(url: CallAddress) -> tuple[int, SiteInfo | None]:
    """Returns the status of the site at an address, and what it says of itself.

    The status is 0 if it does not answer, or not as a site does.
    """
    import asyncio  # only here: each node loads this module, and none of them asks a site

    from ballot.cluster.site_answer import ANSWER_SECONDS_MAX, fetch

    try:
        async with asyncio.timeout(ANSWER_SECONDS_MAX):
            status, body, _ = await fetch(url, "/api/community")
        return status, msgspec.json.decode(body, type=SiteInfo) if status == 200 else None
    except OSError, TimeoutError, ValueError, msgspec.DecodeError:
        return 0, None


async def site_version(url: CallAddress) -> Version | None:
    """Returns the version of the site at an address, None if it does not answer."""
    _, info = await ask_site(url)
    return None if info is None else Version(info.version, info.level)


def upgrade_first(names: Sequence[str]) -> str:
    """Returns why something is refused, and what to do."""
    if len(names) == 1:
        return f"{names[0]} runs an older version: upgrade it first"
    return f"{', '.join(names)} run older versions: upgrade them first"
