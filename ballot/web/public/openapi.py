"""The description of the API, `/api/openapi.json`, from which people generate clients."""

from __future__ import annotations

from inspect import getdoc
from typing import Any, NamedTuple

from litestar import Request
from litestar.openapi.plugins import JsonRenderPlugin

from ballot.web.base.api_types import ElectionInfo, HistoryChange
from ballot.web.map.map_state import MapState

BYTES = "application/octet-stream"
"""Some generators know only this type for a file that is no text."""


class Event(NamedTuple):
    """A server-sent event. `data` is a type that a JSON route also returns, or None for `{}`."""

    data: type | None
    description: str


EVENTS = {
    "/api/elections/{facility}/{id}/events": {
        "change": Event(HistoryChange, "One change of the history. `kind` says what happened."),
        "restart": Event(
            None,
            "The site does not know your last id, or the election was recovered. Discard the "
            "changes that you have: the whole history follows.",
        ),
    },
    "/api/events": {
        "election": Event(ElectionInfo, "The status or the turnout of an election has changed."),
        "map": Event(MapState, "The copies of an election, while somebody looks at its map."),
        "restart": Event(
            None,
            "Read the current state again: missed events are not repeated. It comes first if you "
            "send no id, an id that is too old, or one from before a restart of the site.",
        ),
    },
}
"""The events of each stream, by name."""


class Description(JsonRenderPlugin):
    """Serves the OpenAPI document."""

    def render(self, request: Request[Any, Any, Any], openapi_schema: dict[str, Any]) -> bytes:
        """Returns it as JSON."""
        document = for_generators(openapi_schema)
        _describe_events(document)
        return super().render(request, document)


def _describe_events(document: dict[str, Any]) -> None:
    """Adds `x-events` to each stream, since OpenAPI 3.1 has no field for events."""
    for path, events in EVENTS.items():
        if path not in document["paths"]:
            continue  # the officers' process has no streams

        described = {}
        for name, event in events.items():
            schema = {"type": "object"}
            if event.data is not None:
                component = event.data.__name__
                document["components"]["schemas"][component]["description"] = getdoc(event.data)
                schema = {"$ref": f"#/components/schemas/{component}"}
            described[name] = {"description": event.description, "schema": schema}

        response = document["paths"][path]["get"]["responses"]["200"]
        lines = (f"- `{name}`: {event.description}" for name, event in events.items())
        response["description"] = "\n".join(("Events with JSON as their data:", "", *lines))
        response["content"]["text/event-stream"] = {
            "schema": {"type": "string"},
            "x-events": described,
        }


def for_generators(part: Any) -> Any:
    """Returns a part of the description such that generated clients read all answers.

    A field with a list of values becomes an open string, since later versions can have more. Its
    text names those of today, and so does `x-today`, for programs that read the description itself.
    """
    if isinstance(part, list):
        return [for_generators(each) for each in part]
    if not isinstance(part, dict):
        return part
    part = {name: for_generators(value) for name, value in part.items()}
    match part:
        case {"oneOf": [only]}:  # generators drop its text
            del part["oneOf"]
            part |= only
        case {"application/zip": _}:
            content = {"schema": {"type": "string", "format": "binary"}}
            part |= {"application/zip": content, BYTES: content}
        case {"type": [*types]} if "array" in types:
            part.setdefault("items", {})
    values = part.get("enum", [part.get("const")])
    if any(values):
        closed = {name: part.pop(name) for name in ("enum", "const") if name in part}
        part["x-today"] = closed
        today = ", ".join(str(each) for each in values if each)
        part["description"] = f"Current values: {today}. Later versions may add others."
    return part
