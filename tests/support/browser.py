"""Chromium, Firefox and Node.js for tests of pages, and checks that hold for each page."""

from __future__ import annotations

import asyncio
import json
import os
import shutil
import signal
import subprocess
import warnings
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from importlib import import_module
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING, Any

import pytest

from otp.testing import eventually

if TYPE_CHECKING:
    from marionette_driver.marionette import Marionette
    from playwright.sync_api import Browser, Locator, Page, Playwright

SECONDS_MAX = 60.0
PHONE, DESKTOP = 360, 1280
OVERFLOW = "document.documentElement.scrollWidth - document.documentElement.clientWidth"

VIOLATIONS = 'axe.run({resultTypes: ["violations"]}).then(({violations}) => ({violations}))'

TIMEOUTS_ON_DEMAND = """{
  const waiting = [];
  AbortSignal.timeout = ms => {
    const control = new AbortController();
    waiting.push([ms, control]);
    return control.signal;
  };
  window.timeOut = () => waiting.splice(0).map(([ms, control]) => {
    control.abort(new DOMException("timed out", "TimeoutError"));
    return ms;
  });
}; 0"""
"""After this script, `timeOut()` ends the time of a page's requests, and returns their limits."""

COVERED = """[...document.links].filter(link => link.checkVisibility()).filter(link => {
  link.scrollIntoView({block: "center"})
  const box = link.getClientRects()[0]
  const top = box && document.elementFromPoint(box.x + box.width / 2, box.y + box.height / 2)
  return box && !link.contains(top) && !link.matches(".skip")
}).map(link => link.textContent)"""
"""The texts of links on which nobody can click, because something else is in front of them."""


CUT = """[...document.querySelectorAll("main *")].flatMap(each => [...each.childNodes])
  .filter(node => node.nodeType === 3)
  .filter(({parentElement: each}) => !each.closest(".hidden, code, pre") && each.checkVisibility())
  .flatMap(node => [...node.data.matchAll(/(?<!\\p{L})\\p{L}{2,27}(?!\\p{L})/gu)].filter(word => {
    const range = document.createRange()
    range.setStart(node, word.index)
    range.setEnd(node, word.index + word[0].length)
    return new Set([...range.getClientRects()].map(box => Math.round(box.y))).size > 1
  }).map(word => word[0]))"""
"""The words that stand in two lines, apart from very long ones, and from addresses and commands."""


CHROMIUMS = ("chromium-headless-shell", "chromium", "google-chrome")
"""The first has no windows, and opens a page with a third of the CPU time."""
CHROMIUM_OPTIONS = (
    "--no-sandbox",
    "--disable-gpu",
    "--disable-software-rasterizer",
    "--in-process-gpu",
    "--js-flags=--no-opt",  # pages are closed before the optimising compiler has paid off
)


class SharedChromium:
    """The one Chromium of a test process. It starts when the first test needs it.

    Playwright marks its event loop as running in this thread for as long as it lives, and then
    `asyncio.run` refuses to work. So the mark is only set while a test has borrowed the browser.
    """

    def __init__(self) -> None:
        self._started: tuple[Playwright, Browser, asyncio.AbstractEventLoop] | None = None

    @contextmanager
    def borrow(self) -> Iterator[Browser]:
        """Yields the browser, and closes the contexts and pages that the block has opened.

        Skips the test without Chromium, or without Playwright.
        """
        outer_loop = asyncio._get_running_loop()
        self._started = self._started or self._start()
        _, browser, loop = self._started
        asyncio._set_running_loop(loop)
        outer_contexts = browser.contexts
        try:
            yield browser
        finally:
            try:
                for context in browser.contexts:
                    if context not in outer_contexts:
                        context.close()
            finally:
                asyncio._set_running_loop(outer_loop)

    def close(self) -> None:
        if self._started is not None:
            (driver, browser, loop), self._started = self._started, None
            asyncio._set_running_loop(loop)
            try:
                browser.close()
            finally:
                driver.stop()

    @staticmethod
    def _start() -> tuple[Playwright, Browser, asyncio.AbstractEventLoop]:
        pytest.importorskip("jinja2")
        api = pytest.importorskip("playwright.sync_api", reason="playwright is not installed")
        path = next(filter(None, map(shutil.which, CHROMIUMS)), None)
        if path is None:
            pytest.skip("no Chromium on this machine")
        api.expect.set_options(timeout=SECONDS_MAX * 1000)
        with ExitStack() as on_failure:
            driver = on_failure.enter_context(api.sync_playwright())
            browser = driver.chromium.launch(executable_path=path, args=CHROMIUM_OPTIONS)
            on_failure.pop_all()
        return driver, browser, asyncio.get_running_loop()


SHARED_CHROMIUM = SharedChromium()
chromium = SHARED_CHROMIUM.borrow


def expect(target: Locator | Page) -> Any:
    """Playwright's `expect`. Its assertions wait, also while the browser loads another page."""
    return import_module("playwright.sync_api").expect(target)


FIREFOX_SETTINGS = {
    "marionette.port": 0,  # Firefox chooses a free one, and writes it into the profile
    "network.dns.disabled": True,  # so it reaches none of its maker's services
    "dom.ipc.processPrelaunch.enabled": False,
}


@contextmanager
def firefox() -> Iterator[Marionette]:
    """Starts Firefox. Skips the test without it, or without marionette_driver.

    Playwright cannot drive the Firefox of a distribution.
    """
    path = shutil.which("firefox-esr") or shutil.which("firefox")
    if path is None:
        pytest.skip("no Firefox on this machine")
    with warnings.catch_warnings(action="ignore", category=DeprecationWarning):  # of telnetlib
        marionette = pytest.importorskip("marionette_driver.marionette")
    with TemporaryDirectory(ignore_cleanup_errors=True) as profile:
        settings = (
            f'user_pref("{name}", {json.dumps(value)});\n'
            for name, value in FIREFOX_SETTINGS.items()
        )
        Path(profile, "user.js").write_text("".join(settings))
        with subprocess.Popen(
            [path, "--headless", "--marionette", "--no-remote", "--profile", profile],
            env={**os.environ, "HOME": profile, "MOZ_CRASHREPORTER_DISABLE": "1"},
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
        ) as process:
            try:
                port = eventually(
                    lambda: int(Path(profile, "MarionetteActivePort").read_text()),
                    within=SECONDS_MAX,
                    ignoring=(FileNotFoundError, ValueError),
                    what="the port of Firefox",
                )
                driver = marionette.Marionette(port=port, socket_timeout=SECONDS_MAX)
                driver.start_session()
                try:
                    yield driver
                finally:
                    driver.cleanup()
            finally:
                os.killpg(process.pid, signal.SIGKILL)


def in_node(script: str, expression: str) -> Any:
    """Runs a script in Node.js, and returns the value of an expression, which may use `await`.

    Skips the test without Node.js.
    """
    path = shutil.which("node")
    if path is None:
        pytest.skip("no Node.js on this machine")
    program = f"{script}\n;(async () => console.log(JSON.stringify({expression})))()"
    done = subprocess.run(
        [path, "-"], input=program, capture_output=True, text=True, timeout=SECONDS_MAX, check=False
    )
    assert done.returncode == 0, done.stderr[-1000:]
    return json.loads(done.stdout)


def check_page(page: Page) -> None:
    """Fails if axe finds a violation, if the page scrolls sideways, or if a link is covered.

    Nor may a word stand in two lines.
    """
    axe = pytest.importorskip("axe_playwright_python.base")
    if page.evaluate("!window.axe"):  # `evaluate` needs twice as long for so large a script
        session = page.context.new_cdp_session(page)
        session.send("Runtime.evaluate", {"expression": f"{axe.AXE_SCRIPT};0"})
        session.detach()
    found = axe.AxeResults(page.evaluate(VIOLATIONS))
    assert found.violations_count == 0, found.generate_report()
    assert page.evaluate(OVERFLOW) == 0
    for script in (COVERED, CUT):
        words = page.evaluate(script)
        assert not words, words
