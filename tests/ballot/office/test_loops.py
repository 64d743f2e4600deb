"""The runner of background loops. No test here waits for the end of a pause."""

from __future__ import annotations

import asyncio

import pytest

from ballot.office.loops import Loops, SharedCall

HOUR = 3600.0


def test_settle_waits_for_work_that_one_loop_makes_for_another():
    loops, letters, sent = Loops(lambda: 7), ["a", "b"], []
    outbox = []

    async def send(now):
        if not outbox:
            return HOUR
        sent.append((outbox.pop(0), now))
        return 0

    async def write(now):
        await asyncio.to_thread(int)  # the other loop rests meanwhile
        if letters:
            outbox.extend(letters)
            letters.clear()
            loops.wake(send)
        return HOUR

    async def run():
        tasks = [loops.start(step) for step in (send, write)]
        await loops.settle()
        assert sent == [("a", 7), ("b", 7)]
        letters.append("c")
        await loops.settle()
        assert sent[2:] == [("c", 7)] and not any(task.done() for task in tasks)

    asyncio.run(run())


def test_settle_does_not_wait_for_a_loop_that_has_ended_or_failed():
    async def ends(now):
        return None

    async def fails(now):
        raise KeyError("odd")

    async def run():
        loops = Loops()
        ended, failed = (loops.start(step) for step in (ends, fails))
        await loops.settle()
        assert ended.result() is None and isinstance(failed.exception(), KeyError)

    asyncio.run(run())


def test_a_shared_call_goes_on_without_its_first_caller_and_is_repeated_after_an_error():
    async def run():
        begun, go_on, errors = asyncio.Event(), asyncio.Event(), [KeyError("odd")]

        async def call():
            begun.set()
            await go_on.wait()
            if errors:
                raise errors.pop()

        shared = SharedCall(call)
        first, second = (asyncio.create_task(shared.after(0)) for _ in range(2))
        await begun.wait()
        first.cancel()
        go_on.set()
        with pytest.raises(KeyError):
            await second
        await shared.after(0)
        assert shared.began_at > 0

    asyncio.run(run())
