"""A server that passes events to pluggable handlers, like OTP's `gen_event`."""

from __future__ import annotations

import dataclasses
import sys
import traceback
from collections.abc import Callable, Sequence
from typing import Any

import msgspec
from pyee.base import EventEmitter

from otp.core import codec, pickling
from otp.core.encoding.handler_warnings import watch_for_dicts
from otp.core.imports.importer import find
from otp.core.messages import Message, Reason, Request, stop_reason
from otp.core.protocol.frames import MSGPACK
from otp.worker.gen_server import From, GenServer, NoReply

HANDLERS_MAX = 10_000
"""Limit of handlers per manager."""
_EVERY = "*"
"""The kind of event that a handler for all events subscribes to."""


class EventHandler:
    """The base class of an event handler. Annotate `event` with the types that it accepts."""

    manager: EventManager
    """The server in which the handler runs, for `send_after`, `cast` and other methods."""

    def handle_event(self, event: Any, /) -> None:
        """Handles an event."""

    def handle_call(self, request: Any, /) -> Any:
        """Handles the request of a `CallHandler`. Returns the reply."""
        raise NotImplementedError(f"{type(self).__name__} has no handle_call: got {request!r}")

    def terminate(self, reason: Reason, /) -> None:
        """Cleans up when the handler is removed or the manager exits."""


@dataclasses.dataclass(frozen=True)
class AddHandler:
    """Adds a handler; `add_handler` makes it. A pickle, so not a Request: networks refuse it."""

    id: str
    payload: bytes


class RemoveHandler(Request[bool], frozen=True, tag="otp.RemoveHandler"):
    """Removes a handler. The reply is False if there is no handler with this id."""

    id: str


class WhichHandlers(Request[list[str]], frozen=True, tag="otp.WhichHandlers"):
    """Requests the ids of all handlers, in order."""


class CallHandler(Request[Any], frozen=True, tag="otp.CallHandler"):
    """Sends a request, in plain types, to the `handle_call` of one handler."""

    id: str
    request: Any = None


class HandlerFailed(Message, frozen=True, tag="otp.HandlerFailed"):
    """Sent to the process that added a handler: the handler raised an exception and was removed."""

    manager: str
    id: str
    text: str


class NoHandler(Exception):
    """The manager has no handler with this id, or it could not add one."""


def add_handler(id: str, handler: type[EventHandler] | str, **args: Any) -> AddHandler:
    """Returns a request that adds `handler(**args)`, for `call` or for a manager's `handlers`.

    Raises TypeError if `handle_event` has no annotation.
    """
    accepts = None if isinstance(handler, str) else codec.accepted_types(handler, "handle_event")
    return AddHandler(id, pickling.dumps((handler, args, accepts)))


class _Subscription:
    """A handler, the decoder of the events that it accepts, and the process that added it."""

    def __init__(self, id: str, handler: EventHandler, accepts: Any, added_by: str) -> None:
        self.id, self.handler, self.added_by = id, handler, added_by
        self.decode = codec.Decoder(accepts)
        if accepts is Any:
            watch_for_dicts(self.decode, "handle_event")
        self.kinds = [_EVERY] if accepts is Any else [_kind(t) for t in codec.classes_in(accepts)]
        self.deliver: Callable[[Any], None]


class EventManager(GenServer):
    """A server that passes events on to handlers (OTP's `gen_event`).

    Handlers are plain objects in the manager's process. They can be added and removed at any time:

        import otp

        class Alarm(otp.Message, frozen=True):
            text: str

        class History(otp.EventHandler):
            def __init__(self) -> None:
                self.texts: list[str] = []

            def handle_event(self, event: Alarm) -> None:
                self.texts.append(event.text)

            def handle_call(self, request: str) -> list[str]:
                return self.texts

        tree = otp.Supervisor("root", children=[
            otp.ChildSpec("alarms", otp.EventManager, args={
                "handlers": [otp.add_handler("history", History)],
            }),
        ])

        if __name__ == "__main__":
            with otp.start(tree) as node:
                node.call("alarms", otp.add_handler("second", History))
                node.cast("alarms", Alarm("fire"))
                assert node.call("alarms", otp.CallHandler("history", "texts")) == ["fire"]
                assert node.call("alarms", otp.WhichHandlers()) == ["history", "second"]
                node.call("alarms", otp.RemoveHandler("second"))

    Each cast is an event. It goes to all handlers that accept its type, in the order in which they
    were added. A handler that raises an exception is removed. The process that added it gets a
    `HandlerFailed`, while the manager and the other handlers keep running. Handlers are pickled, so
    only processes on the same node can add them.
    """

    refuses = (NoHandler,)

    def __init__(self, handlers: Sequence[AddHandler] = ()) -> None:
        self.subscriptions: dict[str, _Subscription] = {}
        self.emitter = EventEmitter()
        for handler in handlers:
            self._add(handler, "")

    def handle_call(
        self, request: RemoveHandler | WhichHandlers | CallHandler, sender: From[Any]
    ) -> Any:
        any_request: Any = request
        match any_request:
            case AddHandler():
                return self._try_to_add(any_request, sender.pid)
            case RemoveHandler(id):
                subscription = self.subscriptions.get(id)
                if subscription is not None:
                    self._remove(subscription, stop_reason("normal"))
                return subscription is not None
            case WhichHandlers():
                return list(self.subscriptions)
            case CallHandler(id, handler_request):
                if id not in self.subscriptions:
                    raise NoHandler(f"{self.path}: there is no handler {id!r}")
                self._call_handler(self.subscriptions[id], handler_request, sender)
                return NoReply

    def handle_cast(self, message: msgspec.Raw) -> None:
        kind = _tag(message) if isinstance(message, msgspec.Raw) else _kind(type(message))
        for name in (kind, _EVERY):
            self.emitter.emit(f"event {name}", message)

    def terminate(self, reason: Reason) -> None:
        for subscription in list(self.subscriptions.values()):
            self._remove(subscription, reason)

    def inspect_state(self) -> Any:
        """Returns the attributes of each handler."""
        return {id: vars(each.handler) for id, each in self.subscriptions.items()}

    # ------------------------------------------------------------ handlers

    def _add(self, request: AddHandler, added_by: str) -> None:
        if request.id in self.subscriptions:
            raise NoHandler(f"{self.path}: handler {request.id!r} already exists")
        if len(self.subscriptions) >= HANDLERS_MAX:
            raise NoHandler(f"{self.path}: cannot add handler {request.id!r}: limit {HANDLERS_MAX}")
        start, args, accepts = pickling.loads(request.payload)
        cls: Any = find(start) if isinstance(start, str) else start
        handler: EventHandler = cls.__new__(cls)
        handler.manager = self  # `__init__` may use it
        handler.__init__(**args)  # type: ignore[misc]
        if accepts is None:
            accepts = codec.accepted_types(cls, "handle_event")
        subscription = _Subscription(request.id, handler, accepts, added_by)
        self.subscriptions[request.id] = subscription
        subscription.deliver = lambda event: self._deliver(subscription, event)
        for kind in subscription.kinds:
            self.emitter.on(f"event {kind}", subscription.deliver)

    def _try_to_add(self, request: AddHandler, added_by: str) -> None:
        """Adds a handler for a caller. An exception in its `__init__` goes to the caller."""
        try:
            self._add(request, added_by)
        except NoHandler:
            raise
        except Exception as error:
            text = f"{self.path}: cannot create handler {request.id!r}: {error!r}"
            raise NoHandler(text) from error

    def _deliver(self, subscription: _Subscription, event: Any) -> None:
        if subscription.id not in self.subscriptions:
            return  # an earlier handler of this event has removed it
        if isinstance(event, msgspec.Raw):
            try:
                event = subscription.decode(MSGPACK, event)
            except msgspec.ValidationError as error:
                text = f"handler {subscription.id!r} does not accept it ({error})"
                print(f"{self.path}: event dropped: {text}", file=sys.stderr)
                return
        try:
            subscription.handler.handle_event(event)
        except Exception as error:  # the other handlers must go on
            self._failed(subscription, error)

    def _call_handler(self, subscription: _Subscription, request: Any, sender: From[Any]) -> None:
        try:  # sending the reply may fail, too: it may have a type that cannot be encoded
            sender.reply(subscription.handler.handle_call(request))
        except Exception as error:
            self._failed(subscription, error)
            text = f"{self.path}: handler {subscription.id!r} failed: {error!r}"
            raise NoHandler(text) from error

    def _failed(self, subscription: _Subscription, error: Exception) -> None:
        print(f"{self.path}: handler {subscription.id!r} raised, removing it:", file=sys.stderr)
        traceback.print_exception(error)
        text = f"{type(error).__name__}: {error}"
        self._remove(subscription, stop_reason(text))
        if subscription.added_by:
            self.send(subscription.added_by, HandlerFailed(self.path, subscription.id, text))

    def _remove(self, subscription: _Subscription, reason: Reason) -> None:
        del self.subscriptions[subscription.id]
        for kind in subscription.kinds:
            self.emitter.remove_listener(f"event {kind}", subscription.deliver)
        try:
            subscription.handler.terminate(reason)
        except Exception as error:
            text = f"{self.path}: terminate of handler {subscription.id!r} raised:"
            print(text, file=sys.stderr)
            traceback.print_exception(error)


class _Tagged(msgspec.Struct):
    """Decodes only the tag of a message."""

    type: str = ""


def _tag(event: msgspec.Raw) -> str:
    """Returns the tag of an encoded event, or "" for plain types such as numbers."""
    try:
        return msgspec.msgpack.decode(event, type=_Tagged).type
    except msgspec.ValidationError:
        return ""


def _kind(cls: type) -> str:
    """Returns the name of an event type: its tag, or the class name for pickled events."""
    config = getattr(cls, "__struct_config__", None)
    return str(config.tag) if config is not None and config.tag else cls.__qualname__
