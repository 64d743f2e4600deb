"""Calls as a type checker sees them: `make lint` fails if one of these mistakes is no error."""

from __future__ import annotations

import asyncio
import functools
from typing import Any, assert_type

import otp
import otp.aio


class Get(otp.Request[int], frozen=True):
    """A request without its parentheses is a class."""

    key: str


def wrong(node: otp.Node, server: otp.GenServer) -> None:
    """Each line is a mistake that a checker names."""
    text: str = node.call("cache", Get("a"))  # type: ignore[assignment]
    number: int = node.call("cache", Get)  # type: ignore[assignment]
    number = server.call("cache", Get)  # type: ignore[assignment]
    print(text, number)


async def also_wrong(node: otp.aio.AsyncNode) -> None:
    """The same with asyncio."""
    number: int = await node.call("cache", Get)  # type: ignore[assignment]
    print(number)


async def options_of_start(
    tree: otp.Supervisor, anys: dict[str, Any], objects: dict[str, object], texts: dict[str, str]
) -> None:
    """Editors complete the options of `otp.start`, but checkers reject no value for them."""
    assert_type(otp.start(tree, name="shop", heartbeat="5s"), otp.StartedNode)
    otp.start(tree, **anys)
    otp.start(tree, log="text", environ=None, **objects)
    otp.start(tree, environ=None, **texts)
    otp.start(tree, name=None, run_dir=objects["folder"], isolation=texts["isolation"], unknown=1)
    assert_type(functools.partial(otp.start, name="shop")(tree), otp.StartedNode)
    functools.partial(otp.start, tree, log="text", environ=None, **objects)()
    await asyncio.to_thread(otp.start, tree, log="text", environ=None, **objects)
    otp.start(tree, **objects)  # type: ignore[arg-type]
    otp.start("tree.yaml")  # type: ignore[arg-type]
