"""Delivers a deferred call to the object of an ordinary actor or server, without its process."""

from __future__ import annotations

import inspect
from collections.abc import Callable
from functools import partial
from typing import Any

from otp.core import codec
from otp.core.frames import CALL, MSGPACK, Failure
from otp.worker.gen_server import GenServer
from otp.worker.methods import Method, load_call, methods_of


class _Sender:
    """Stands for `otp.From`. Nobody reads the result of a deferred call."""

    error: Exception | None = None

    def reply(self, value: object) -> None: ...

    def refuse(self, error: Exception) -> None:
        self.error = error


def deliver(receiver: Any, body: bytes) -> Failure | None:
    """Returns the failure that the receiver's process would have caused."""
    cls = type(receiver)
    sender = _Sender()
    run: Callable[[], Any]
    try:
        if issubclass(cls, GenServer):
            request = codec.decoders(codec.handler_types(cls))[CALL](MSGPACK, body)
            run = partial(receiver.handle_call, request, sender)
        else:
            method, arguments = load_call(methods_of(cls), MSGPACK, body)
            assert isinstance(method, Method), "`later` refuses streams"
            run = partial(method.run, receiver, arguments)
    except ValueError as error:
        return Failure("undecodable", f"{cls.__name__} does not accept it ({error})")
    try:
        _finish(run())
    except receiver.refuses as error:
        return codec.to_failure(error)
    except Exception as error:  # its process would crash, and the call would be repeated
        return Failure("undecodable", f"{cls.__name__} crashed: {type(error).__name__}: {error}")
    return None if sender.error is None else codec.to_failure(sender.error)


def _finish(result: object) -> None:
    if inspect.iscoroutine(result):
        import asyncio
        from concurrent.futures import ThreadPoolExecutor

        with ThreadPoolExecutor(1) as thread:  # the test may have a running loop of its own
            thread.submit(asyncio.run, result).result()
