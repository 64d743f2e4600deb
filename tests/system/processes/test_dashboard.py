"""The dashboard of a real node, over HTTP and in a browser, while processes are killed."""

from __future__ import annotations

import http.client
import re
import socket
import urllib.request
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any
from urllib.parse import urlencode, urljoin, urlsplit

import pytest

import otp
from otp.core.node_files import run_marker
from otp.testing import BreakableNode, Start, eventually
from tests.support.browser import DESKTOP, SECONDS_MAX, TIMEOUTS_ON_DEMAND, check_page
from tests.support.ports import ports_in_a_row
from tests.support.silent_proxy import silent_proxy

if TYPE_CHECKING:
    from playwright.sync_api import Browser, Page

PHONE = 390
TREE = otp.Supervisor(
    "root",
    max_restarts=5,
    children=[
        otp.ChildSpec("web", command=["sh", "-c", "echo 'ready for work'; exec sleep 1000"]),
        otp.Supervisor("pool", children=[otp.ChildSpec("w1", command=["sleep", "1000"])]),
    ],
)


LOOP = otp.Supervisor(
    "root",
    give_up="wait 1m",
    children=[
        *TREE.children,
        otp.ChildSpec("api", command=["sh", "-c", "echo 'no <database>' >&2; sleep 0.1; exit 1"]),
        otp.ChildSpec("migrate", command=["true"], ready="exit"),
    ],
)


class Visitor:
    """Sends requests to the dashboard of a node."""

    def __init__(self, node: otp.StartedNode) -> None:
        mark = run_marker.read(node.run_dir)
        assert mark is not None
        self.url = mark.dashboard
        parts = urlsplit(self.url)
        self.host, self.query = parts.netloc, parts.query
        self.prefix = ""
        headers = self.ask(f"/?{self.query}")[2]
        self.cookie = headers["set-cookie"].partition(";")[0]
        self.prefix = headers["location"].rstrip("/")

    def ask(
        self, path: str, body: dict[str, str] | None = None, **headers: str
    ) -> tuple[int, str, dict[str, str]]:
        """Returns status, text and headers. The dashboard may still be starting."""
        connection = http.client.HTTPConnection(self.host, timeout=20)
        known = {"cookie": self.cookie} if hasattr(self, "cookie") else {}
        form = {"content-type": "application/x-www-form-urlencoded"} if body else {}
        method, data = ("POST", urlencode(body)) if body else ("GET", None)
        connection.request(method, self.prefix + path, data, {**known, **form, **headers})
        answer = connection.getresponse()
        text = answer.read().decode()
        connection.close()
        return answer.status, text, {k.lower(): v for k, v in answer.getheaders()}

    def press(self, name: str, child: str) -> int:
        """Presses a button on the page of a child. Returns the status."""
        page = self.ask(f"/?child={child}")[1]
        assert f'value="{name}"' in page
        key = re.findall('name="key" value="([^"]+)"', page)[0]
        return self.ask("/change", {"name": name, "child": child, "key": key})[0]


def start(otp_start: Start, tree: otp.Supervisor = TREE, **options: Any) -> BreakableNode:
    return otp_start(tree, web=f"127.0.0.1:{ports_in_a_row(1)}", **options)


@pytest.fixture(scope="module")
def node() -> Iterator[otp.StartedNode]:
    with otp.start(TREE, web=f"127.0.0.1:{ports_in_a_row(1)}") as node:
        yield node


@pytest.mark.long
def test_the_token_is_in_no_output(otp_start: Start, capfd: pytest.CaptureFixture[str]) -> None:
    node = start(otp_start)
    visitor = Visitor(node)
    assert visitor.ask("/")[0] == 200
    node.close()
    output = "".join(capfd.readouterr())
    assert visitor.host in output and "otp top --web" in output
    assert visitor.query.removeprefix("token=") not in output


def test_only_its_own_pages_with_the_token_reach_the_node(node: otp.StartedNode) -> None:
    visitor = Visitor(node)
    assert visitor.ask("/")[0] == 200
    port = visitor.host.partition(":")[2]
    assert visitor.ask("/", host=f"localhost:{port}")[0] == 200, "as through an SSH tunnel"
    for host in ("evil.example", "localhost.evil.example", "[", f"127.0.0.1:{port}.evil.example"):
        assert visitor.ask("/", host=host)[0] == 421
    assert visitor.ask("/", origin="http://evil.example")[0] == 403
    assert visitor.ask("/", origin="null")[0] == 403
    stop = {"name": "stop", "child": "root/web", "key": "guessed"}
    assert visitor.ask("/change", stop)[0] == 403
    assert visitor.ask("/", cookie="otp=guessed")[0] == 401
    assert visitor.ask("/change", stop, cookie="")[0] == 401
    assert visitor.ask("/?token=guessed", cookie="")[0] == 401
    visitor.prefix = ""
    assert visitor.ask("/")[0] == 401


def test_the_cookie_follows_all_links_but_reaches_no_other_port(node: otp.StartedNode) -> None:
    cookies = urllib.request.HTTPCookieProcessor()
    client = urllib.request.build_opener(cookies, urllib.request.ProxyHandler({}))
    with client.open(Visitor(node).url, timeout=SECONDS_MAX) as answer:
        home = answer.url
        links = re.findall(r'<a href="([^"]+)"', answer.read().decode())

    assert links
    for link in links:
        client.open(urljoin(home, link), timeout=SECONDS_MAX).close()  # raises for 401

    elsewhere = urllib.request.Request("http://127.0.0.1:1/")  # it is never sent
    cookies.cookiejar.add_cookie_header(elsewhere)
    assert not elsewhere.has_header("Cookie")


@pytest.mark.long
def test_buttons_stop_start_and_restart_a_child(node: otp.StartedNode) -> None:
    visitor = Visitor(node)

    def pid() -> int:
        return next(row.pid for row in node.processes() if row.path == "root/web")

    first = pid()
    assert visitor.press("restart", "root/web") == 303
    second = eventually(lambda: pid() not in (0, first) and pid())
    assert visitor.press("stop", "root/web") == 303
    eventually(lambda: pid() == 0)
    eventually(lambda: "stop at" in visitor.ask("/?child=root/web")[1])
    assert visitor.press("start", "root/web") == 303
    eventually(lambda: pid() not in (0, second))


@pytest.mark.long
def test_a_killed_dashboard_restarts_alone_with_the_same_token(node: otp.StartedNode) -> None:
    visitor = Visitor(node)
    before = {row.path: row.pid for row in node.processes()}
    with node.expect(otp.ChildStarted, "otp/web/dashboard"):
        node.kill("web/dashboard")
    assert visitor.ask("/")[0] == 200
    after = {row.path: row.pid for row in node.processes()}
    assert {path for path in before if before[path] != after[path]} == {"otp/web/dashboard"}


@pytest.mark.long
def test_a_frozen_dashboard_does_not_delay_its_node(otp_start: Start) -> None:
    node = start(otp_start)
    node.freeze("web/dashboard")
    with node.expect(otp.ChildStarted, "root/web"):
        node.kill("web")


@pytest.mark.long
def test_a_port_in_use_is_a_start_error_with_its_address(otp_start: Start) -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        address = f"127.0.0.1:{taken.getsockname()[1]}"
        with pytest.raises(otp.StartError, match=f"cannot listen on {address}: Address already in"):
            otp_start(TREE, web=address)


# ---------------------------------------------------------------- in a browser


def opened(browser: Browser, url: str, width: int, **options: Any) -> Page:
    page = browser.new_context(viewport={"width": width, "height": 800}, **options).new_page()
    page.goto(url)
    return page


@pytest.mark.long
def test_pages_are_accessible_and_fit_on_phones(otp_start: Start, browser: Browser) -> None:
    visitor = Visitor(start(otp_start, LOOP, logs=otp.LogOptions(output="none")))
    for width, scheme in ((PHONE, "light"), (PHONE, "dark"), (DESKTOP, "light"), (DESKTOP, "dark")):
        page = opened(browser, visitor.url, width, color_scheme=scheme)
        failing = page.get_by_role("region", name="Failing processes")
        failing.get_by_text("no <database>").wait_for()
        assert page.get_by_text("1 not running").count() == 1, "the finished job does not count"
        check_page(page)
        page.get_by_role("link", name="web", exact=True).first.click()
        page.get_by_text("ready for work").wait_for()
        check_page(page)
        page.context.close()


@pytest.mark.long
def test_a_page_shows_a_restart_without_a_reload(otp_start: Start, browser: Browser) -> None:
    node = start(otp_start)
    page = opened(browser, Visitor(node).url, DESKTOP)
    problems: list[Any] = []
    page.on("console", problems.append)
    page.on("pageerror", problems.append)
    page.get_by_role("link", name="w1").click()
    pid = node.kill("pool/w1")
    page.get_by_text("restarts 1").wait_for()
    assert page.get_by_text(f"pid {pid}", exact=True).count() == 0
    page.once("dialog", lambda dialog: dialog.accept())
    page.get_by_role("button", name="Stop").click()
    page.get_by_role("button", name="Start").wait_for()
    assert not problems
    node.stop()
    page.get_by_text("No connection").wait_for()
    page.context.close()


@pytest.mark.long
def test_updates_leave_clicks_selections_and_the_log_alone(
    otp_start: Start, browser: Browser
) -> None:
    script = "seq 200; while sleep 0.2; do date +%s%N; done"
    chatty = otp.ChildSpec("chatty", command=["sh", "-c", script])
    job = otp.ChildSpec("job", command=["true"], schedule="0 3 1 1 *")
    node = start(
        otp_start,
        otp.Supervisor("root", [chatty, job], max_restarts=9),
        logs=otp.LogOptions(output="none"),
    )
    page = opened(browser, Visitor(node).url, DESKTOP)
    questions: list[str] = []
    page.on("dialog", lambda dialog: (questions.append(dialog.message), dialog.dismiss()))
    page.get_by_role("link", name="chatty").click()
    page.get_by_text("199").wait_for()

    # While text is selected, the state goes on, and the elements stay the same.
    stop = page.get_by_role("button", name="Stop").element_handle()
    link = page.get_by_role("link", name="job").element_handle()
    page.evaluate("getSelection().selectAllChildren(document.getElementById('log'))")
    page.get_by_text("There are newer lines").wait_for()
    selected = page.evaluate("getSelection().toString()")
    node.kill("chatty")
    page.get_by_text("restarts 1").wait_for()
    assert page.evaluate("getSelection().toString()") == selected
    assert stop.evaluate("button => button.isConnected")
    assert link.evaluate("link => link.isConnected")

    page.evaluate("getSelection().removeAllRanges()")
    page.get_by_text("There are newer lines").wait_for(state="hidden")
    page.evaluate("document.querySelector('.log').scrollTop = -300")
    page.get_by_text("There are newer lines").wait_for()
    page.evaluate("document.querySelector('.log').scrollTop = 0")
    page.get_by_text("There are newer lines").wait_for(state="hidden")

    page.locator("#tree").get_by_role("link", name="root", exact=True).last.click()
    page.get_by_role("button", name="Restart").click()
    assert questions == ["Restart root and all its children?"]
    page.context.close()

    assert Visitor(node).press("stop", "root/job") == 303
    eventually(lambda: any(row.paused for row in node.processes()), within=SECONDS_MAX)


@pytest.mark.long
def test_a_page_notices_a_silent_tunnel_and_recovers(
    node: otp.StartedNode, browser: Browser
) -> None:
    def has_unanswered_request() -> bool:
        proxy.silence()
        return any(b"version" in flow.lost for flow in proxy.flows)  # a request, or its answer

    url = urlsplit(Visitor(node).url)
    with silent_proxy(url.port) as proxy, browser.new_page() as page:
        page.add_init_script(TIMEOUTS_ON_DEMAND)
        page.goto(f"http://{proxy.address}/?{url.query}")
        eventually(lambda: page.evaluate("version"), within=SECONDS_MAX)
        eventually(has_unanswered_request, within=SECONDS_MAX)
        page.evaluate("getSelection().selectAllChildren(document.body)")  # it pauses the updates

        assert {*page.evaluate("timeOut()")} == {30_000}
        page.get_by_text("No connection").wait_for()

        proxy.close_silent()
        page.evaluate("getSelection().removeAllRanges()")
        page.get_by_text("No connection").wait_for(state="detached")


@pytest.mark.long
def test_everything_works_without_javascript(otp_start: Start, browser: Browser) -> None:
    page = opened(browser, Visitor(start(otp_start)).url, PHONE, java_script_enabled=False)
    page.get_by_role("link", name="w1").click()
    page.get_by_role("button", name="Stop").click()
    page.get_by_role("button", name="Start").click()
    page.get_by_role("button", name="Restart").wait_for()
    page.get_by_role("link", name="All processes").click()
    page.get_by_role("table").wait_for()
    page.context.close()
