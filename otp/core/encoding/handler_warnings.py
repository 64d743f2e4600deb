"""Warns of handlers that would ignore messages without a word."""

from __future__ import annotations

import functools
import sys
from collections.abc import Callable
from typing import Any

ANNOTATE = "annotate the handler's parameter with the classes that it accepts, instead of Any"
"""The advice for a handler that accepts anything."""


@functools.cache
def warn_once(text: str) -> None:
    """Prints a warning about the user's classes, once in each process."""
    # With `-W error`, a Python warning would keep the server from starting.
    print(f"otp: warning: {text}", file=sys.stderr)


def warn_of_missing_handler(server: object, handler: str, message: Any) -> None:
    """Warns that a server or an actor drops a message, unless otp itself has sent it."""
    if not type(message).__module__.startswith("otp."):
        name = type(server).__name__
        warn_once(f"{name} drops messages from `send` and timers; add `{handler}`")


def watch_for_dicts(decoder: Any, handler: str) -> None:
    """Makes the `Decoder` of a handler that is annotated with Any warn of its first `otp.Message`.

    It cannot know the class of that message, so the handler gets a dict, and no `case` matches.
    """
    decode: Callable[[bytes], Any] = decoder._decode

    def decode_and_warn(body: bytes) -> Any:
        message = decode(body)
        if type(message) is dict and "type" in message:  # a dict of the program is pickled
            warn_once(f"`{handler}` gets a message as a dict; {ANNOTATE}")
            decoder._decode = decode
        return message

    decoder._decode = decode_and_warn
