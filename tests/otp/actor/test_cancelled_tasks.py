"""An actor's own code may cancel the asyncio task of a call before its first step."""

from __future__ import annotations

import asyncio

import otp
from tests.otp.programs import SECONDS_MAX


class Canceller(otp.Actor):
    async def cancel_next_task(self) -> None:
        def cancelled_task(loop, coroutine, **options):
            loop.set_task_factory(None)
            task = loop.create_task(coroutine, **options)
            task.cancel()
            return task

        asyncio.get_running_loop().set_task_factory(cancelled_task)

    async def double(self, n: int) -> int:
        return 2 * n


def test_the_call_still_runs_and_frees_its_place(start):
    node = start(otp.ChildSpec("canceller", Canceller))
    actor = node.ref(Canceller, "canceller", timeout=SECONDS_MAX)
    actor.cancel_next_task()
    assert [actor.double(n) for n in (1, 2)] == [2, 4]
    node.get_state("canceller", timeout=SECONDS_MAX)  # it waits until all tasks have begun
