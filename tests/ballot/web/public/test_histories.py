"""The history that readers follow at any site: each change once, in order."""

from __future__ import annotations

import asyncio
import json
from types import SimpleNamespace

import pytest

from ballot.election.history import Change
from ballot.office.loops import Loops
from ballot.web.base.streams import Streams
from ballot.web.public import histories
from ballot.web.public.histories import Histories
from tests.ballot.web.base.readers import SseReader

KEYS = ("lake/board-1", "lake/board-2")


def change(number: int, kind: str, at: int = 0, run: str = "") -> Change:
    return Change(number, f"{run}{number}{kind[9:13]}", at or number * 1000, kind)


CREATED, OPENED = change(1, "election_created"), change(2, "election_opened")
CLOSED = change(3, "election_closed")


class Site:
    """A site whose copies have these changes."""

    def __init__(self, **changes: list[Change]) -> None:
        self.changes = {"lake/one": [], **{key: [] for key in KEYS}, **changes}
        self.now = 0
        self.loops = Loops(lambda: self.now)
        reader = SimpleNamespace(streams=Streams(), history=self.history, known=lambda key: None)
        reader.loops, self.reads = self.loops, 0
        self.histories = Histories(reader)  # type: ignore[arg-type]

    async def history(self, key: str) -> list[Change]:
        self.reads += 1
        return [*self.changes[key]]

    async def gets(self, *changes: Change, key: str = "lake/one") -> None:
        """Gives the copy these changes, and lets the site read them."""
        self.changes[key] = [*changes]
        await self.loops.settle()

    def follow(self, last_id: str = "", key: str = "lake/one", questions: tuple = ()) -> SseReader:
        return SseReader(self.histories.follow(key, questions or (key,), last_id))


async def kinds(reader: SseReader, count: int) -> list[tuple[str, str]]:
    """The (id, kind) of the next events."""
    found = []
    for event in await reader.events(count):
        fields = dict(line.split(": ", 1) for line in event.decode().strip().splitlines())
        found.append((fields.get("id", ""), json.loads(fields["data"]).get("kind", "restart")))
    return found


def test_a_reader_goes_on_at_another_site_without_a_change_missing_or_twice() -> None:
    async def run() -> None:
        first, second = Site(), Site()
        first.changes["lake/one"] = [CREATED, OPENED]
        reader = first.follow()
        await reader.events(1)
        seen = await kinds(reader, 2)
        assert seen == [(CREATED.id, CREATED.kind), (OPENED.id, OPENED.kind)]
        await reader.leave()
        second.changes["lake/one"] = [CREATED]  # its copy is late
        reader = second.follow(seen[-1][0])
        await second.loops.settle()
        assert reader.wire.text == b""
        await second.gets(CREATED, OPENED)
        await reader.events(1)
        await second.gets(CREATED, OPENED, CLOSED)
        assert await kinds(reader, 1) == [(CLOSED.id, CLOSED.kind)]
        await second.gets(CREATED)  # another copy, which is late, changes nothing
        assert reader.wire.text == b""
        await reader.leave()

    asyncio.run(run())


@pytest.mark.parametrize("last_id", ["from another election", "9" * 1_000_000, "a.b"])
def test_an_unknown_id_gets_everything_again(last_id: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(histories, "LATE_SECONDS", 0.01)

    async def run() -> None:
        site = Site()
        site.changes["lake/one"] = [CREATED]
        reader = site.follow(last_id)
        await reader.events(1)
        assert await kinds(reader, 2) == [("", "restart"), (CREATED.id, CREATED.kind)]
        await reader.leave()

    asyncio.run(run())


def test_a_history_is_read_only_while_somebody_follows_it() -> None:
    async def is_read_later(site: Site) -> bool:
        site.now, before = site.now + 60_000, site.reads
        await site.loops.settle()
        return site.reads > before

    async def run() -> None:
        site = Site()
        reader = site.follow()
        await reader.events(1)
        assert await is_read_later(site)
        await reader.leave()
        assert not await is_read_later(site)

    asyncio.run(run())


def test_after_a_recovery_the_same_number_has_another_id() -> None:
    async def run() -> None:
        site = Site()
        site.changes["lake/one"] = [CREATED, OPENED]
        reader = site.follow()
        await reader.events(3)
        again = change(2, "recovered", run="x")
        await site.gets(CREATED, again)
        expected = [("", "restart"), (CREATED.id, CREATED.kind), (again.id, "recovered")]
        assert await kinds(reader, 3) == expected
        await reader.leave()

    asyncio.run(run())


def test_the_questions_of_a_paper_have_one_history_whatever_their_order() -> None:
    """Two sites see the changes of the questions in another order."""

    async def run() -> None:
        here, there = Site(), Site()
        here.changes[KEYS[0]] = there.changes[KEYS[1]] = [CREATED]
        reader = here.follow(key="lake/board", questions=KEYS)
        await reader.events(1)
        ((last, _),) = await kinds(reader, 1)
        assert last == f"{CREATED.id}.-"
        await reader.leave()
        reader = there.follow(last, "lake/board", KEYS)
        await there.gets(CREATED, OPENED, key=KEYS[0])
        await reader.events(1)
        found = await kinds(reader, 2)
        assert sorted(found) == [
            (f"{CREATED.id}.{CREATED.id}", "election_created"),
            (f"{OPENED.id}.{CREATED.id}", "election_opened"),
        ]
        await reader.leave()

    asyncio.run(run())


def test_programs_get_the_number_of_the_box_and_who_has_marked_members() -> None:
    box = Change(1, "a", 1000, "slips_counted", box="7f3a-9c21-04be-88d1", marked=(("Ann", 3),))
    (found,) = asyncio.run(Site(**{"lake/one": [box]}).histories.once("lake/one", ["lake/one"]))
    assert (found.box, found.marked) == (box.box, {"Ann": 3})
