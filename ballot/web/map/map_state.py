"""The state of the live map, and descriptions of the changes between two states."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from decimal import Decimal
from functools import partial
from typing import Literal

import msgspec
from msgspec.structs import replace

from ballot.election.state import Status
from ballot.i18n.language import later, say, say_count
from ballot.i18n.numbers import count, listing

OPEN, CLOSED = later("voting is open"), later("voting is closed")
VOTING: dict[Status, str] = {"open": OPEN, "opening": CLOSED, "closed": CLOSED}
"""Whether people can vote, by status."""
LINES_MAX = 8
"""Older lines leave the page."""

Kind = Literal["killed", "away", "taken over", "back", "copy", "voting"]


class MapNode(msgspec.Struct, frozen=True):
    """A node. `since` is the time of its last change, `ballots` what its copy holds.

    A node with a copy is up only when its copy answers. `ballots` is None without a copy.
    """

    name: str
    state: Literal["up", "away", "killed"] = "up"
    ballots: int | None = None
    since: int = 0


class Pause(msgspec.Struct, frozen=True):
    """A time in which no copy writes the election.

    `writer` was the last one, and had acknowledged `ballots`. `waiting` more were sent meanwhile.
    """

    since: int
    writer: str
    ballots: int | None
    waiting: int


class MapState(msgspec.Struct, frozen=True, kw_only=True):
    """The nodes of a cluster and the copies of one election. Times are milliseconds since 1970.

    `members` are the nodes with a copy. `writer` is empty while none of them writes. `ballots` is
    null while the number is secret. `waiting` is the number of ballots without a reply, if known.
    An election that is `asleep` is finished, and needs no writer.
    """

    at: int
    key: str
    title: str
    status: Status
    nodes: tuple[MapNode, ...]
    members: tuple[str, ...]
    writer: str
    ballots: int | None
    waiting: int = 0
    writer_since: int = 0
    pause: Pause | None = None
    asleep: bool = False


class Score(msgspec.Struct, frozen=True):
    """The effect of all kills so far: killed nodes, lost ballots, and the longest pause."""

    kills: int = 0
    lost: int = 0
    pause_ms: int = 0


class MapLine(msgspec.Struct, frozen=True):
    """A line about something that happened. `number` counts the lines.

    `text` returns it in the language of the reader.
    """

    at: int
    kind: Kind
    text: Callable[[], str]
    number: int = 0


def after(old: MapState, new: MapState) -> MapState:
    """Returns the new state with what only the old one knows: since when things are as they are."""
    before = {node.name: node for node in old.nodes}
    nodes = tuple(
        replace(node, since=before[node.name].since)
        if node.name in before and before[node.name].state == node.state
        else replace(node, since=new.at)
        for node in new.nodes
    )
    pause, since = old.pause, old.writer_since
    if new.writer:
        pause = None
        since = since if new.writer == old.writer else new.at
    elif new.asleep:
        pause = None
    elif pause is None:
        pause = Pause(new.at, old.writer, new.ballots, new.waiting)
    else:
        pause = replace(pause, waiting=max(pause.waiting, new.waiting))
    return replace(new, nodes=nodes, pause=pause, writer_since=since)


def what_happened(old: MapState, new: MapState) -> tuple[MapLine, ...]:
    """Returns a line for each change between two states that follow each other."""
    return tuple(MapLine(new.at, kind, text) for kind, text in _changes(old, new))


def score_after(score: Score, old: MapState, new: MapState) -> Score:
    """Adds what happened between two states that follow each other."""
    killed = {node.name for node in old.nodes if node.state == "killed"}
    kills = sum(node.state == "killed" and node.name not in killed for node in new.nodes)
    if old.pause is None or not new.writer:
        return replace(score, kills=score.kills + kills)
    pause_ms = max(score.pause_ms, new.at - old.pause.since)
    lost = max(_lost(old.pause, new) or 0, 0)
    return Score(score.kills + kills, score.lost + lost, pause_ms)


def score_text(score: Score) -> str:
    """Returns "1 kill, 0 lost, longest pause 314 ms"."""
    pause = f", longest pause {duration(score.pause_ms)}" if score.pause_ms else ""
    return f"{count(score.kills, 'kill')}, {score.lost:,} lost{pause}"


def with_lines(lines: tuple[MapLine, ...], new: Iterable[MapLine]) -> tuple[MapLine, ...]:
    """Adds lines and numbers them. Only the last ones stay."""
    for line in new:
        number = lines[-1].number + 1 if lines else 1
        lines = (*lines, replace(line, number=number))[-LINES_MAX:]
    return lines


def duration(milliseconds: int) -> str:
    """Returns "710 ms" or "2.3 s"."""
    if milliseconds < 1000:
        return say("{n} ms", n=milliseconds)
    return say("{n} s", n=Decimal(f"{milliseconds / 1000:.1f}"))


def _changes(old: MapState, new: MapState) -> Iterator[tuple[Kind, Callable[[], str]]]:
    """Nodes that are not up any more share a line: those of a data centre often fail together."""
    before = {node.name: node for node in old.nodes}
    pairs = [(before[node.name], node) for node in new.nodes if node.name in before]
    were_up = [node for was, node in pairs if was.state == "up"]
    if killed := [node.name for node in were_up if node.state == "killed"]:
        yield "killed", partial(_killed, killed, old)
    if away := [node.name for node in were_up if node.state == "away"]:
        yield "away", partial(_unreachable, away, old)
    if new.writer and new.writer != old.writer:
        if old.pause is not None:
            yield "taken over", partial(_took_over, old, old.pause, new)
        elif old.writer:
            text = later("{name} has taken over from {other} as the writer")
            yield "taken over", partial(say, text, name=new.writer, other=old.writer)
    for was, node in pairs:
        if was.state != "up" and node.state == "up":
            yield "back", partial(_returned, node, new.at - was.since)
    if added := [name for name in new.members if name not in old.members]:
        yield "copy", partial(_added, added)
    if (voting := VOTING.get(new.status)) and voting != VOTING.get(old.status):
        yield "voting", partial(say, voting)


def _killed(names: list[str], old: MapState) -> str:
    """Only the demo kills nodes, and it is English."""
    text = f"{listing(names)} {'was' if len(names) == 1 else 'were'} killed"
    copies = [name for name in names if name in old.members]
    if old.writer in names:
        return f"{text}; {old.writer if len(names) > 1 else 'it'} was the writer"
    if copies:
        return f"{text}; {listing(copies) if len(names) > 1 else 'it'} had a copy"
    return f"{text}; no copy was affected"


def _unreachable(names: list[str], old: MapState) -> str:
    copies = [name for name in names if name in old.members]
    if old.writer in names:
        return say_count(
            len(names),
            "{names} is not responding; it was the writer",
            "{names} are not responding; {writer} was the writer",
            names=listing(names),
            writer=old.writer,
        )
    if copies:
        return say_count(
            len(names),
            "{names} is not responding; it had a copy",
            "{names} are not responding; {copies} had a copy",
            names=listing(names),
            copies=listing(copies),
        )
    return say_count(
        len(names),
        "{names} is not responding; no copy was affected",
        "{names} are not responding; no copy was affected",
        names=listing(names),
    )


def _took_over(old: MapState, pause: Pause, new: MapState) -> str:
    is_back, lost = new.writer == pause.writer, _lost(pause, new)
    who = {"name": new.writer, "time": duration(new.at - pause.since)}
    if lost is None:
        text = later("{name} took over after {time}")
        said = say(later("{name} is writing again after {time}") if is_back else text, **who)
    elif lost <= 0:
        text = later("{name} took over after {time}; no ballots lost")
        text = later("{name} is writing again after {time}; no ballots lost") if is_back else text
        said = say(text, **who)
    elif is_back:
        said = say_count(
            lost,
            "{name} is writing again after {time}; {n} ballot lost",
            "{name} is writing again after {time}; {n} ballots lost",
            **who,
        )
    else:
        said = say_count(
            lost,
            "{name} took over after {time}; {n} ballot lost",
            "{name} took over after {time}; {n} ballots lost",
            **who,
        )
    waiting = max(pause.waiting, old.waiting)  # only the demo knows it
    return f"{said}, {waiting:,} sent again" if waiting else said


def _lost(pause: Pause, new: MapState) -> int | None:
    """Returns how many acknowledged ballots the new writer lacks; None if nobody knows it."""
    held = next((node.ballots for node in new.nodes if node.name == new.writer), None)
    return None if held is None or pause.ballots is None else pause.ballots - held


def _returned(node: MapNode, milliseconds: int) -> str:
    time = duration(milliseconds)
    if node.ballots is None:
        return say("{name} is running again after {time}", name=node.name, time=time)
    return say_count(
        node.ballots,
        "{name} is running again after {time}, with {n} ballot",
        "{name} is running again after {time}, with {n} ballots",
        name=node.name,
        time=time,
    )


def _added(names: list[str]) -> str:
    return say_count(len(names), "{names} gets a copy", "{names} get a copy", names=listing(names))
