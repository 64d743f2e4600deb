"""Libraries await the methods of asyncio handles, since `inspect` takes them for `async def`."""

from __future__ import annotations

import functools
from inspect import iscoroutinefunction

import otp
from tests.otp.actor.async_actors import Model


class Diary(otp.Durable):
    def note(self, text: str) -> None: ...


def test_a_framework_that_asks_inspect_makes_the_calls(one, in_asyncio):
    node, _ = one(Model)

    async def main(client):
        model = client.ref(Model, "shop", timeout=60)
        everyone = client.ref_all(Model, "shop", timeout=60)
        methods = [model.note, model.note.cast, everyone.note, everyone.note.cast]
        for number, method in enumerate(methods):
            task = functools.partial(method, number)
            assert iscoroutinefunction(task), method
            await task()
        await model.pid()  # the last cast has run

        assert iscoroutinefunction(client.ref(Diary, "diaries", key="ann").note)
        assert not iscoroutinefunction(model.numbers)  # a stream
        assert not iscoroutinefunction(functools.wraps(model.note)(lambda: None))
        assert (model.note.__name__, everyone.note.__qualname__) == ("note", "Model.note")

    in_asyncio(node, main)

    assert node.get_state("shop")["log"] == [0, 1, 2, 3]


def test_the_methods_of_a_blocking_handle_are_plain_functions(one):
    node, model = one(Model)
    everyone = node.ref_all(Model, "shop")

    for method in (model.hold, model.hold.cast, everyone.hold, everyone.hold.cast):
        assert not iscoroutinefunction(method), method
