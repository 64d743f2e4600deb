"""The site of the dashboard: who may see it, what its pages show, and what its buttons do."""

from __future__ import annotations

import hmac
import math
import re
import socket
import threading
import time
import traceback
from contextlib import closing
from typing import Annotated, Any, Literal, TypeAlias
from urllib.parse import parse_qs, urlencode, urlsplit

import msgspec
import uvicorn
from litestar import Litestar, MediaType, Response, get, post
from litestar.di import NamedDependency, Provide
from litestar.enums import RequestEncodingType
from litestar.exceptions import HTTPException, PermissionDeniedException
from litestar.params import Body, FromQuery
from litestar.response import Redirect

from otp.client.control.lifecycle import Lifecycle
from otp.client.control.snapshot import NodeSnapshot
from otp.client.control.usage import Sampler, last_error, last_lines, sample, snapshot
from otp.client.nodes.control_connection import ControlConnection
from otp.client.tasks import error_line, print_error
from otp.core.errors import OtpError
from otp.core.system.descriptors import is_readable
from otp.core.tree import DashboardConfig
from otp.web import pages
from otp.web.hosting import (
    Application,
    Message,
    Receive,
    Send,
    foreign_request,
    security_headers,
    server_config,
    text_answer,
)
from otp.web.live import FRESH_SECONDS, LivePages

LOOPBACK = re.compile(r"127(\.\d+){3}|localhost|\[::1\]")
"""The host in requests to this machine, also through an SSH tunnel."""
BODY_BYTES_MAX = 10_000
STOP_SECONDS_MAX = 1
CPU_SECONDS_MAX = 10.0
"""CPU usage is an average since the last snapshot, unless that is older than this."""
CHANGE_SECONDS_MAX = 120.0
"""Timeout for a restart, stop or start."""
CHANGE_SECONDS_SHOWN = 1.0
"""A page waits so long for the result of its button. Later results appear on the next one."""
NOTICES_MAX = 100
PREFIX_BYTES = 12

ChangeName: TypeAlias = Literal["restart", "stop", "start"]


class ButtonRequest(msgspec.Struct, frozen=True):
    """The request of a button. `key` shows that it was on a page of this site."""

    name: ChangeName
    child: str
    key: str


class Monitor:
    """Gives the dashboard's pages access to the node. Threads share it."""

    def __init__(self, config: DashboardConfig) -> None:
        self._config = config
        self._lock = threading.Lock()
        self._sampler, self._snapshot, self._sampled_at = Sampler(), NodeSnapshot(0.0), 0.0
        self.notices: dict[str, str] = {}  # the result of the last button for each process
        token = parse_qs(urlsplit(config.url).query)["token"][0]
        self.key = hmac.digest(token.encode(), b"buttons", "sha256").hex()

    def snapshot(self) -> NodeSnapshot:
        """Returns the current processes, or the last known ones with a problem."""
        with self._lock:
            age = time.monotonic() - self._sampled_at
            if age > FRESH_SECONDS:
                try:
                    self._snapshot = self._sample(with_cpu=age > CPU_SECONDS_MAX)
                except (OtpError, OSError, EOFError) as error:
                    problem = str(error) or "the node has exited"
                    self._snapshot = msgspec.structs.replace(self._snapshot, problem=problem)
                self._sampled_at = time.monotonic()
            return self._snapshot

    def _sample(self, *, with_cpu: bool) -> NodeSnapshot:
        if with_cpu and self._config.uses:
            return snapshot(self._config.run_dir, self._sampler)
        with closing(ControlConnection.of(self._config.run_dir)) as control:
            found = sample(control, self._sampler)
        return found if self._config.uses else msgspec.structs.replace(found, usage={})

    def lines(self, path: str) -> list[str]:
        """Returns the last lines of a process, or why there are none."""
        try:
            return last_lines(self._config.run_dir, path)[-pages.LINES_MAX :]
        except (OtpError, OSError, EOFError) as error:
            return [f"cannot read the log: {error}"]

    def last_error(self, path: str) -> str:
        """Returns the last line that a process wrote before its last exit."""
        return last_error(self._config.run_dir, path)

    def change(self, name: ChangeName, path: str) -> None:
        """Restarts, stops or starts a process. Returns when done, or after a second."""
        thread = threading.Thread(target=self._change, args=(name, path), daemon=True)
        self._note(path, f"{name}: not finished yet")
        try:
            thread.start()
        except RuntimeError as error:  # the system allows no more threads
            self._note(path, f"{name}: not started ({error}); try again")
            return
        thread.join(CHANGE_SECONDS_SHOWN)

    def _change(self, name: ChangeName, path: str) -> None:
        try:
            with closing(ControlConnection.of(self._config.run_dir)) as control:
                lifecycle = Lifecycle(control, CHANGE_SECONDS_MAX)
                result = lifecycle.change(name, lifecycle.find(path))
        except (OtpError, OSError, EOFError) as error:
            result = str(error) or "the node has exited"
        except BaseException as error:  # or the page would say "not finished yet" for ever
            print_error(error)
            result = f"failed ({error_line(error)})"
        self._note(path, f"{name} at {time.strftime('%H:%M:%S')}: {result}")
        self._sampled_at -= FRESH_SECONDS  # the next page shows the change

    def _note(self, path: str, text: str) -> None:
        self.notices.pop(path, None)
        self.notices[path] = text
        if len(self.notices) > NOTICES_MAX:
            del self.notices[next(iter(self.notices))]


# ------------------------------------------------------------ pages and buttons


@get("/", sync_to_thread=True)
def home(
    monitor: NamedDependency[Monitor],
    live_pages: NamedDependency[LivePages],
    child: FromQuery[str] = "",
) -> Response[str]:
    """The tree, and one of its processes."""
    page = live_pages.text(child, lambda: _page(monitor, child))
    return Response(page, media_type=MediaType.HTML)


def _page(monitor: Monitor, child: str, *, is_live: bool = False) -> str:
    found = monitor.snapshot()
    selected = None
    if child:
        notice = monitor.notices.get(child, "")
        selected = pages.Selected(child, monitor.lines(child), notice, monitor.key)
    return pages.render(found, selected, time.time(), monitor.last_error, is_live=is_live)


@get("/live", sync_to_thread=True)
def live(
    monitor: NamedDependency[Monitor],
    live_pages: NamedDependency[LivePages],
    child: FromQuery[str] = "",
    version: FromQuery[int] = 0,
) -> Response[bytes]:
    """The changes of a page since the version that a browser has."""
    name = f"{child} live"
    update = live_pages.update(name, lambda: _page(monitor, child, is_live=True), version)
    return Response(update, media_type=MediaType.JSON)


@post("/change", sync_to_thread=True)
def change(
    monitor: NamedDependency[Monitor],
    data: Annotated[ButtonRequest, Body(media_type=RequestEncodingType.URL_ENCODED)],
) -> Redirect:
    """A button."""
    if not hmac.compare_digest(data.key.encode(), monitor.key.encode()):
        raise PermissionDeniedException("This page is out of date. Reload it and try again.")
    monitor.change(data.name, data.child)
    return Redirect(f"./?{urlencode({'child': data.child})}", status_code=303)


async def _print_failure(error: Exception, scope: Any) -> None:
    if not isinstance(error, HTTPException):
        traceback.print_exception(error)


def application(config: DashboardConfig) -> Application:
    """Returns the ASGI application of a node's dashboard."""
    monitor, live_pages = Monitor(config), LivePages()
    site = Litestar(
        [home, live, change],
        dependencies={
            "monitor": Provide(lambda: monitor, sync_to_thread=False),
            "live_pages": Provide(lambda: live_pages, sync_to_thread=False),
        },
        after_exception=[_print_failure],
        logging_config=None,
        request_max_body_size=BODY_BYTES_MAX,
        openapi_config=None,
    )
    return Guard(site, config.url)  # type: ignore[arg-type]


# ------------------------------------------------------------ access


class Guard:
    """Passes requests with the token to `application`, and restricts what pages may load.

    The token comes with the printed address, and is then kept in a cookie. Requests for other host
    names or from pages of other sites are refused, even with the cookie.

    Browsers send a host's cookies to all its ports, where other users may listen. So the pages and
    the cookie are below a path that nobody can guess, and all links are relative.
    """

    def __init__(self, application: Application, url: str) -> None:
        self._application = application
        parts = urlsplit(url)
        self._token = parse_qs(parts.query)["token"][0].encode()
        self._cookie = b"otp=" + self._token
        self._prefix = "/" + hmac.digest(self._token, b"path", "sha256")[:PREFIX_BYTES].hex()
        parts_of_pages = [pages.text("style.css")], [pages.text("live.js")]
        # With no-referrer, forms have no Origin.
        self._headers = security_headers(*parts_of_pages, referrer="same-origin")
        self._headers.append((b"cache-control", b"no-store"))

    async def __call__(self, scope: Message, receive: Receive, send: Send) -> None:
        """Handles one request."""

        async def send_with_headers(message: Message) -> None:
            if message["type"] == "http.response.start":
                message["headers"] = [*message["headers"], *self._headers]
            await send(message)

        if scope["type"] == "lifespan":
            await self._application(scope, receive, send)
            return
        if answer := self._check(scope):
            await answer(scope, receive, send_with_headers)
            return
        path = scope["path"].removeprefix(self._prefix)
        inner = {**scope, "path": path, "raw_path": path.encode()}
        await self._application(inner, receive, send_with_headers)

    def _check(self, scope: Message) -> Application | None:
        """Returns the answer to a request that does not reach the site."""
        headers = dict(scope["headers"])
        if problem := foreign_request(headers, lambda host: LOOPBACK.fullmatch(host) is not None):
            return text_answer(*problem)
        token = parse_qs(scope["query_string"]).get(b"token", [b""])[0]
        if hmac.compare_digest(token, self._token):
            home = f"{self._prefix}/".encode()
            cookie = b"%s; Path=%s; HttpOnly; SameSite=Lax" % (self._cookie, home)
            return text_answer(303, "", (b"location", home), (b"set-cookie", cookie))
        cookies = headers.get(b"cookie", b"").split(b"; ")
        has_token = any(hmac.compare_digest(sent, self._cookie) for sent in cookies)
        if not (has_token and scope["path"].startswith(f"{self._prefix}/")):
            text = "This URL needs an access token. To get the full URL, run: otp top --web"
            return text_answer(401, text)
        return None


# ------------------------------------------------------------ the process


CONNECTIONS_MAX = 1_000
"""Connections at a time. Further requests get the status 503."""


def run(config: DashboardConfig, listener: socket.socket, node: socket.socket) -> None:
    """Serves the site until the node closes its socket, or SIGTERM."""
    limits = {"connections_max": CONNECTIONS_MAX, "stop_seconds": STOP_SECONDS_MAX}
    server = uvicorn.Server(server_config(application(config), **limits))

    def wait_for_exit() -> None:
        try:
            is_readable(node.fileno(), math.inf)  # the node sends nothing
        finally:  # without this thread, the site would outlive its node
            server.should_exit = True

    threading.Thread(target=wait_for_exit, daemon=True).start()
    server.run(sockets=[listener])
