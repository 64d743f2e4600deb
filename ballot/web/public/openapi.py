"""The description of the API, `/api/openapi.json`, from which people generate clients."""

from __future__ import annotations

from typing import Any

from litestar import Request
from litestar.openapi.plugins import JsonRenderPlugin

BYTES = "application/octet-stream"
"""Some generators know only this type for a file that is no text."""


class Description(JsonRenderPlugin):
    """Serves the OpenAPI document."""

    def render(self, request: Request[Any, Any, Any], openapi_schema: dict[str, Any]) -> bytes:
        """Returns it as JSON."""
        return super().render(request, for_generators(openapi_schema))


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
    if "string" in part.get("type", ()) and any(values):
        closed = {name: part.pop(name) for name in ("enum", "const") if name in part}
        part["x-today"] = closed
        today = ", ".join(filter(None, values))
        part["description"] = f"Current values: {today}. Later versions may add others."
    return part
