"""The history of an election, for programs that follow it at any of the four sites.

The sites have no common numbers: each change has an id that depends only on the log. A reader sends
the last id back, to whatever site. A paper with several questions has one history, and its ids have
a position for each question, since the sites can see their changes in another order.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Any

import msgspec

from ballot.election.history import Change
from ballot.election.messages import Definition
from ballot.report.box_numbers import combined_box_line, question_box_lines
from ballot.report.history import Line, history_lines, merged_lines, sentence
from ballot.report.names import question_titles
from ballot.timeouts import scaled
from ballot.web.base.api_types import HistoryChange
from ballot.web.base.cluster_reader import POLL_SECONDS, ClusterReader
from ballot.web.base.streams import EventStream, TooManyReaders, event

TOPICS_MAX = 200
"""Elections that are followed at the same time."""
LATE_SECONDS = scaled(10.0)
"""How long a site waits for a change that another site has sent already."""
ID_CHARS_MAX = 4_000
BETWEEN, NOTHING = ".", "-"
"""In the id of a paper: between its questions, and for one without a change."""


def _in_order(changes: Mapping[str, Sequence[Change]]) -> list[tuple[str, Change]]:
    """Returns the changes of all questions, the oldest first, each with its question."""
    found = [(question, change) for question, each in changes.items() for change in each]
    return sorted(found, key=lambda each: each[1].at)  # equal times keep their order


async def vote_history(
    reader: ClusterReader, sealed: Mapping[str, Definition]
) -> list[Line] | None:
    """Returns the history of a whole vote for people, or None if that of a question is missing."""
    found = await asyncio.gather(*map(reader.history, sealed))
    if not all(found):
        return None
    changes = _in_order(dict(zip(sealed, found, strict=True)))
    return merged_lines(_lines(changes, sealed), question_titles(sealed))


def _lines(
    changes: Sequence[tuple[str, Change]], sealed: Mapping[str, Definition]
) -> Iterator[tuple[str, int, Line]]:
    """Yields the input of `merged_lines`. The box numbers follow the last box, all in one place."""
    boxes = {key: index for index, (key, change) in enumerate(changes) if change.box}
    numbers = {key: changes[index][1].box for key, index in boxes.items()}
    combined = combined_box_line(numbers, sealed)
    for index, (key, change) in enumerate(changes):
        is_combined = bool(combined) and index == boxes[key]
        shown = msgspec.structs.replace(change, box="") if is_combined else change
        (line,) = history_lines([shown], sealed[key].time_zone or "")
        yield key, change.at, line
        if is_combined and index == max(boxes.values()):
            for text in (combined, " ".join(question_box_lines(numbers, sealed))):
                common = msgspec.structs.replace(line, text=text)
                yield from ((question, change.at, common) for question in sealed)


class Topic:
    """The changes of an election, or of all questions of a paper."""

    def __init__(self, key: str, questions: Sequence[str], reader: ClusterReader) -> None:
        self.key, self.questions = key, tuple(questions)
        self._reader = reader
        self._changes: dict[str, list[Change]] = {question: [] for question in questions}
        self.channel = reader.streams.channel()
        self.followed_at = reader.loops.clock()
        """When it last had a reader, in ms since 1970."""
        self._was_read = asyncio.Event()

    async def read(self) -> None:
        """Reads the nearest copies, and sends what is new."""
        found = await asyncio.gather(*map(self._reader.history, self.questions))
        before = {question: len(changes) for question, changes in self._changes.items()}
        for question, changes in zip(self.questions, found, strict=True):
            old = self._changes[question]
            if _begins(changes, old):
                old += changes[len(old) :]
            elif not _begins(old, changes):  # not just late: `ballot recover` took an earlier log
                self._changes[question] = changes
                before = {}
        if not before:
            self.channel.write(self._restart())
        elif any(len(self._changes[question]) > count for question, count in before.items()):
            self.channel.write(b"".join(self._events(before)))
        self._was_read.set()

    async def reaches(self, last_id: str) -> None:
        """Waits until a read has found the changes up to an id."""
        while self.positions(last_id) is None:
            self._was_read.clear()
            await self._was_read.wait()

    def all(self) -> tuple[HistoryChange, ...]:
        """Returns all changes, the oldest first."""
        return tuple(change for _, change in self._ordered({}))

    def _ordered(self, after: Mapping[str, int]) -> Iterator[tuple[str, HistoryChange]]:
        """Yields the changes after the first ones of each question, with the id for readers."""
        positions = {question: after.get(question, 0) for question in self.questions}
        left = {key: changes[positions[key] :] for key, changes in self._changes.items()}
        for question, change in _in_order(left):
            positions[question] += 1
            yield self._id(positions), self._public(question, change)

    def _id(self, positions: Mapping[str, int]) -> str:
        return BETWEEN.join(
            self._changes[question][count - 1].id if count else NOTHING
            for question, count in positions.items()
        )

    def _public(self, question: str, change: Change) -> HistoryChange:
        known = self._reader.known(question)
        zone = known.definition.time_zone if known and known.definition else ""
        fields: dict[str, Any] = msgspec.structs.asdict(change) | {
            "election": question,
            "text": sentence(change, zone or ""),
            "at": change.at // 1000,
            "closes": change.closes // 1000,
            "marked": dict(change.marked),
        }
        return HistoryChange(**{name: fields[name] for name in HistoryChange.__struct_fields__})

    def _events(self, after: Mapping[str, int]) -> Iterator[bytes]:
        return (event(id, "change", change) for id, change in self._ordered(after))

    def _restart(self) -> bytes:
        return b"event: restart\ndata: {}\n\n" + b"".join(self._events({}))

    def positions(self, last_id: str) -> dict[str, int] | None:
        """Returns how many changes of each question a reader has, None for an unknown id."""
        ids = last_id.split(BETWEEN)
        if len(ids) != len(self.questions):
            return None
        found = {}
        for question, id in zip(self.questions, ids, strict=True):
            known = [change.id for change in self._changes[question]]
            if id != NOTHING and id not in known:
                return None
            found[question] = 0 if id == NOTHING else known.index(id) + 1
        return found

    def missed(self, last_id: str) -> bytes:
        """Returns the events after an id; for an unknown one, `restart` and all of them."""
        after = self.positions(last_id) if last_id else {}
        return self._restart() if after is None else b"".join(self._events(after))


def _begins(changes: Sequence[Change], first: Sequence[Change]) -> bool:
    """Returns whether a history begins with these changes."""
    return [each.id for each in changes[: len(first)]] == [each.id for each in first]


class Histories:
    """Reads the elections that somebody follows, until nobody does."""

    def __init__(self, reader: ClusterReader) -> None:
        self._reader = reader
        self._topics: dict[str, Topic] = {}
        self._tasks = set[asyncio.Task[None]]()

    async def once(self, key: str, questions: Sequence[str]) -> tuple[HistoryChange, ...]:
        """Returns the history as it is now."""
        if (topic := self._topics.get(key)) is None:
            topic = Topic(key, questions, self._reader)
            self._reader.streams.remove(topic.channel)
        await topic.read()
        return topic.all()

    def follow(
        self, key: str, questions: Sequence[str], last_id: str, address: str = ""
    ) -> EventStream:
        """Returns an answer with the changes after an id. Raises TooManyReaders.

        `address` is that of the client.
        """
        if (topic := self._topics.get(key)) is None:
            if len(self._topics) >= TOPICS_MAX:
                raise TooManyReaders
            topic = self._topics[key] = Topic(key, questions, self._reader)
            task = self._reader.loops.start(partial(self._step, topic))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)
        last_id = last_id[:ID_CHARS_MAX]

        async def begin() -> Callable[[], bytes]:
            topic.followed_at = self._reader.loops.clock()
            await topic.read()
            if last_id:
                with suppress(TimeoutError):
                    await asyncio.wait_for(topic.reaches(last_id), LATE_SECONDS)
            return lambda: topic.missed(last_id)

        return topic.channel.answer(begin, address)

    async def _step(self, topic: Topic, now: int) -> float | None:
        """Reads a topic, or drops it. A new reader may wait `LATE_SECONDS` for its first answer."""
        if topic.channel.readers:
            topic.followed_at = now
        elif now - topic.followed_at > 2_000 * LATE_SECONDS:
            del self._topics[topic.key]
            self._reader.streams.remove(topic.channel)
            return None
        await topic.read()
        return POLL_SECONDS

    def close(self) -> None:
        """Stops reading."""
        for task in self._tasks:
            task.cancel()
