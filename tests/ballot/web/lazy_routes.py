"""A Litestar application that prepares a route when the first request for it comes.

Litestar needs 3 ms to inspect each handler. A site has about fifty, and a test uses two or three.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Any

from litestar import Litestar
from litestar.handlers import HTTPRouteHandler


def _pattern(handler: Any) -> re.Pattern[str] | None:
    """Returns the paths that a handler serves. A router, such as that of OpenAPI, has none."""
    if not isinstance(handler, HTTPRouteHandler):
        return None
    paths = (re.sub(r"\{\w+:path\}", ".+", path.rstrip("/")) for path in handler.paths)
    return re.compile("|".join(re.sub(r"\{.*?\}", "[^/]+", path) for path in paths))


class LazyRoutes(Litestar):
    """All routes are prepared for a path that no handler serves, and if a test reads `routes`."""

    def __init__(self, *args: Any, **options: Any) -> None:
        self._handlers: list[tuple[re.Pattern[str] | None, Any]] = []
        self._prepared: set[int] = set()
        self._is_preparing = True
        super().__init__(*args, **options)
        self._is_preparing = False

    def register(self, value: Any) -> None:
        self._handlers.append((_pattern(value), value))

    @property
    def routes(self) -> list[Any]:
        if not self._is_preparing:
            self._prepare(each for _, each in self._handlers)
        return self._routes

    @routes.setter
    def routes(self, routes: list[Any]) -> None:
        self._routes = routes

    async def __call__(self, scope: Any, receive: Any, send: Any) -> None:
        if scope["type"] == "http":
            path = scope["path"].rstrip("/")
            serving = [each for paths, each in self._handlers if paths and paths.fullmatch(path)]
            self._prepare(serving or (each for _, each in self._handlers))
        await super().__call__(scope, receive, send)

    def _prepare(self, handlers: Iterable[Any]) -> None:
        self._is_preparing = True
        for handler in handlers:
            if id(handler) not in self._prepared:
                self._prepared.add(id(handler))
                super().register(handler)
        self._is_preparing = False
