"""Renders the pictures of the documentation from the real programs: `make pictures`.

Programs run in a terminal of their own (tmux), and pages in Chromium. Needs tmux, gunicorn and
chromium. With names, it renders only these: `python docs/pictures.py top`.

`python -m benchmarks.manual` draws the picture of recovery times.
"""

from __future__ import annotations

import argparse
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from base64 import b64encode
from collections.abc import Callable, Iterator
from contextlib import chdir, contextmanager
from io import StringIO
from pathlib import Path

from playwright.sync_api import Page, ViewportSize, sync_playwright
from rich.console import Console
from rich.terminal_theme import TerminalTheme
from rich.text import Text

import otp
from ballot.files.export.folder import SAMPLE

ROOT = Path(__file__).resolve().parent.parent
FOLDER = ROOT / "docs" / "pictures"
WAIT_SECONDS_MAX = 120.0
POLL_SECONDS = 0.2
PROMPT = "$"
PAGE_SIZE: ViewportSize = {"width": 960, "height": 800}
PAGE_SCALE = 1.5
MARGIN = 24
DASHBOARD = "127.0.0.1:9000"
BALLOTS_BEFORE_KILL = re.compile(r"\b[4-9]\d ballots")
THEME = TerminalTheme(
    (22, 27, 34),
    (230, 237, 243),
    [(72, 79, 88), (255, 123, 114), (63, 185, 80), (210, 153, 34), (88, 166, 255),
     (188, 140, 255), (57, 197, 207), (177, 186, 196)],
)  # fmt: skip


class Terminal:
    """A real terminal of a fixed size, in which commands run one after the other."""

    def __init__(self, columns: int, rows: int, folder: str) -> None:
        self._name = f"pictures-{columns}x{rows}-{time.monotonic_ns()}"
        size = ("-x", str(columns), "-y", str(rows))
        self._tmux("-f", "/dev/null", "new-session", "-d", *size, "-c", folder, "sh")
        path = f"{Path(sys.executable).parent}:$PATH"
        self.type(f"export PATH={path} OTP_RUNS_DIR={folder} PS1='{PROMPT} '; clear")
        self.wait(lambda shown: shown.strip() == PROMPT)

    def _tmux(self, *words: str) -> str:
        command = ["tmux", "-L", self._name, *words]
        return subprocess.run(command, check=True, capture_output=True, text=True).stdout

    def type(self, line: str) -> None:
        """Type a line and press Enter."""
        self._tmux("send-keys", "-l", line)
        self._tmux("send-keys", "Enter")

    def wait(self, done: Callable[[str], bool]) -> None:
        """Wait until the screen shows what is expected."""
        deadline = time.monotonic() + WAIT_SECONDS_MAX
        while not done(shown := self._tmux("capture-pane", "-p")):
            if time.monotonic() > deadline:
                raise TimeoutError(f"the terminal still shows:\n{shown}")
            time.sleep(POLL_SECONDS)

    def screen(self) -> Text:
        """What the terminal shows, with its colours, without the prompt."""
        shown = self._tmux("capture-pane", "-p", "-e").replace(f"{Path.home()}/", "~/")
        text = Text.from_ansi(shown.rstrip())
        lines = text.split("\n")
        if lines[-1].plain.startswith(PROMPT):
            lines.pop()
        return Text("\n").join(lines)

    def close(self) -> None:
        """End the terminal and what runs in it."""
        self._tmux("kill-server")


def save(name: str, title: str, text: Text, columns: int) -> None:
    """Write the text as an SVG picture of a terminal."""
    console = Console(record=True, width=columns, file=StringIO(), color_system="truecolor")
    console.print(text, soft_wrap=True)
    console.print()  # without it, the last line is cut off
    svg = console.export_svg(title=title, theme=THEME, unique_id=name)
    svg = re.sub(r"@font-face \{.*?\}\s*", "", svg, flags=re.DOTALL)  # it loads fonts from the net
    (FOLDER / f"{name}.svg").write_text(svg, encoding="utf-8")
    print(f"docs/pictures/{name}.svg")


def readme_project(folder: str) -> Path:
    """Writes the web app and the tree of the README. Returns the file of the tree."""
    readme = (ROOT / "README.md").read_text(encoding="utf-8")
    for name, language in (("app.py", "python"), ("shop.yaml", "yaml")):
        found = re.search(rf"```{language}\n(.*?)```", readme, re.DOTALL)
        assert found, f"README.md has no {name}"
        (Path(folder) / name).write_text(found[1], encoding="utf-8")
    return Path(folder) / "shop.yaml"


def top() -> None:
    """The tree of the README in `otp top`."""
    with tempfile.TemporaryDirectory(prefix="otp") as folder:
        readme_project(folder)
        run, other = Terminal(90, 40, folder), Terminal(90, 16, folder)
        try:
            run.type("otp run shop.yaml")
            run.wait(lambda shown: "shop/jobs: started" in shown)
            other.type("clear; otp top")
            other.wait(lambda shown: re.search(r"web +running .*\d", shown) is not None)
            save("top", "otp top", other.screen(), 90)
            other.type("q")
            other.type("otp stop")
            run.wait(lambda shown: shown.rstrip().endswith(PROMPT))
        finally:
            for terminal in (run, other):
                terminal.close()


def demo() -> None:
    """The end of `ballot demo`."""
    with tempfile.TemporaryDirectory(prefix="otp") as folder:
        terminal = Terminal(84, 32, folder)
        try:
            terminal.type("clear; ballot demo")
            terminal.wait(lambda shown: shown.rstrip().endswith(PROMPT))
            save("demo", "ballot demo", terminal.screen(), 84)
        finally:
            terminal.close()


@contextmanager
def browser_page(size: ViewportSize = PAGE_SIZE) -> Iterator[Page]:
    """An empty page in Chromium."""
    with sync_playwright() as driver:
        browser = driver.chromium.launch(
            executable_path=shutil.which("chromium"), args=["--no-sandbox"]
        )
        page = browser.new_page(viewport=size, device_scale_factor=PAGE_SCALE)
        page.set_default_timeout(WAIT_SECONDS_MAX * 1000)
        yield page


def dashboard() -> None:
    """The dashboard with the tree of the README, after a kill. Without log files it has reports."""
    size: ViewportSize = {"width": 1200, "height": 400}
    with (
        tempfile.TemporaryDirectory(prefix="otp") as folder,
        chdir(folder),
        otp.start(otp.load(readme_project(folder)), name="shop", web=DASHBOARD) as node,
        browser_page(size) as page,
    ):
        command = [sys.executable, "-m", "otp", "top", "--web", "--run-dir", node.run_dir]
        page.goto(subprocess.run(command, check=True, capture_output=True, text=True).stdout)
        page.locator("a[href$='shop/web']").click()
        node.kill("web")
        page.get_by_text("restarts 1").wait_for()
        page.screenshot(path=FOLDER / "dashboard.png")
        print("docs/pictures/dashboard.png")


def pages() -> None:
    """The live map of `ballot demo --play` right after a kill, and the page of a result."""
    with tempfile.TemporaryDirectory(prefix="otp") as folder, browser_page() as page:
        result = Path(folder) / "result.html"
        command = [sys.executable, "-m", "ballot", "demo", "--play"]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as demo:
            assert demo.stdout
            page.goto(next(line for line in demo.stdout if line.startswith("http://")))
            page.get_by_role("heading", name=BALLOTS_BEFORE_KILL).wait_for()
            page.locator("button.writer").click()
            page.get_by_text("took over after").wait_for()
            screenshot(page, "map", last=".copies")
            demo.send_signal(signal.SIGINT)
            demo.communicate()
        command = [sys.executable, "-m", "ballot", "count", str(SAMPLE), "--html", str(result)]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
        page.goto(result.as_uri())
        screenshot(page, "result", last=".sankey")


def screenshot(page: Page, name: str, *, last: str) -> None:
    """Save a page down to this element."""
    box = page.locator(last).locator("visible=true").last.bounding_box()
    assert box
    page.set_viewport_size({**PAGE_SIZE, "height": int(box["y"] + box["height"]) + MARGIN})
    page.screenshot(path=FOLDER / f"{name}.png")
    print(f"docs/pictures/{name}.png")


VOTE = """\
key: lake/fair
title: Where shall the fair be?
about: All places have water and power.
people: members.csv
closes: {year}-01-31 18:00
time_zone: Europe/Berlin
method: irv
candidates: {{ferry: "Ferry Meadow, Alderbay", mill: "Old Sawmill, Brackwater",
  market: "Market Square, Cedar Point", heron: Heron Island}}
"""
PHONE: ViewportSize = {"width": 360, "height": 900}


@contextmanager
def cluster(folder: str) -> Iterator[Callable[..., str]]:
    """Runs `ballot cluster` with its sites. Yields a function for the other commands."""
    ballot = [sys.executable, "-m", "ballot"]
    command = [*ballot, "cluster", "--temporary", "--list-votes", "--run-dir", folder]

    def run(*words: str) -> str:
        done = [*ballot, *words, "--run-dir", folder]
        return subprocess.run(done, check=True, stdout=subprocess.PIPE, text=True).stdout

    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as running:
        assert running.stdout
        try:
            next(line for line in running.stdout if "TX http" in line)
            yield run
        finally:
            running.terminate()
            running.communicate()


def vote() -> None:
    """The three steps of a ballot on a phone."""
    with tempfile.TemporaryDirectory(prefix="otp") as name, browser_page(PHONE) as page:
        folder = Path(name)
        file = VOTE.format(year=time.localtime().tm_year + 1)
        (folder / "fair.yaml").write_text(file, encoding="utf-8")
        (folder / "members.csv").write_text("name,email\nIda,ida@example.org\n", encoding="utf-8")
        with cluster(name) as ballot:
            ballot("create", str(folder / "fair.yaml"))
            ballot("open", "lake/fair")
            links = (folder / "members-links.csv").read_text(encoding="utf-8")
            page.goto(re.findall(r"http[^,\s]+", links)[0])
            for place in ("Heron", "Ferry", "Market"):
                page.locator("button.pick", has_text=place).click()
            steps = [page.screenshot()]
            for button in ("Check my ballot", "Cast my ballot"):
                heading = page.locator("h1").inner_text()
                page.get_by_role("button", name=button).click()
                page.locator("h1").filter(has_not_text=heading).wait_for()
                steps.append(page.screenshot())
        images = "".join(
            f'<img width="360" src="data:image/png;base64,{b64encode(step).decode()}">'
            for step in steps
        )
        page.goto("about:blank")  # the policy of the site forbids other styles
        page.set_viewport_size({"width": 1160, "height": 940})
        style = "margin:20px;display:flex;gap:20px;background:#d0d7de"
        page.set_content(f'<body style="{style}">{images}')
        page.screenshot(path=FOLDER / "vote.png")
        print("docs/pictures/vote.png")


def office() -> None:
    """The officers' page of a vote that has just opened."""
    with (
        tempfile.TemporaryDirectory(prefix="otp") as name,
        browser_page() as page,
        cluster(name) as ballot,
    ):
        page.goto(ballot("officer", "Ann Lee").split()[-1])
        page.fill("#title", "General meeting")
        page.click("text=Write the ballot paper")
        page.select_option("#method1", "irv")
        page.fill("#title1", "Who leads the club?")
        page.fill("#candidates1", "Bo Ruiz\nCleo Park\nDan Ode")
        page.click("text=When people vote")
        page.fill("#closes", f"{time.localtime().tm_year + 1}-01-31T18:00")
        page.fill("#time_zone", "Europe/Berlin")
        page.click("text=Save and continue")
        members = "\n".join(f"Member {n},member{n}@example.org" for n in range(1, 541))
        page.fill("#text", f"name,email\n{members}")
        page.click("text=Read the list")
        page.click("text=Yes, continue")
        page.click("button:text('Seal the vote')")
        page.get_by_text("members can vote").wait_for()
        for _ in range(int(WAIT_SECONDS_MAX)):  # the sites make the keys of a secret vote
            if page.get_by_text("Open voting now").count():
                break
            page.wait_for_timeout(1000)
            page.reload()
        page.click("text=Open voting now")
        page.get_by_text("have voted").wait_for()
        screenshot(page, "office", last=".panel >> nth=2")


PICTURES: dict[str, Callable[[], None]] = {
    one.__name__: one for one in (top, demo, pages, vote, office, dashboard)
}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("names", nargs="*", help="the pictures (default: all)")
    options = parser.parse_args()
    wanted = options.names or list(PICTURES)
    if unknown := [name for name in wanted if name not in PICTURES]:
        sys.exit(f"no such picture: {', '.join(unknown)}; use {', '.join(PICTURES)}")
    os.environ["PATH"] = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    for program in ("tmux", "gunicorn", "chromium"):
        if shutil.which(program) is None:
            sys.exit(f"`make pictures` needs {program}, which is not installed")
    FOLDER.mkdir(exist_ok=True)
    for name in wanted:
        PICTURES[name]()


if __name__ == "__main__":
    main()
