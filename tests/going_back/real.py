"""A site for the judge with real processes. `random_deploys --layout broken` runs it."""

from __future__ import annotations

import json
import random
import time
import uuid
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path

import psutil

import otp
from otp.core.requests import CancelUpdate, ProcessInfo, Rollback, WatchUpdate
from otp.testing import eventually
from tests.going_back.draws import MIGRATION, Release, Tree, draw_tree
from tests.going_back.judge import Judge
from tests.system.help import PATIENCE_SECONDS, assert_gone, family
from tests.system.releases.projects import Project

SLOWNESS = 0.1
"""Trials, pauses and the lives of crashing processes take this share of their simulated time."""
BRIEF_SECONDS = 1.0
NEWS_OF_DEPLOY = 16
"""About so many reports of progress make a deploy, so an accident follows at most that many."""
PROGRAM = """
if test -e {trigger}; then
    case {defect!r}:$1 in
        import:* | start:{victim}) exit 1 ;;
        *:{victim}) echo listening; sleep {lifetime}; exit {code} ;;
    esac
fi
echo listening
exec sleep 100000
"""
MIGRATE = """
if test -e {trigger}; then
    case {defect!r} in import | migration) exit 1 ;; esac
fi
have=$(cat {database})
if {is_strict} && test $have -gt {revision}; then
    echo "unknown revision $have"
    exit 255
fi
echo {revision} > {database}.$$
mv {database}.$$ {database}
"""
ACTOR = """
import os
import threading

import otp

if {defect!r} == "import" and os.path.exists("{trigger}"):
    raise KeyError("broken")


class Worker(otp.Actor):
    def __init__(self, id):
        if os.path.exists("{trigger}") and (id == {victim!r} or {defect!r} == "import"):
            if {defect!r} in ("import", "start"):
                raise KeyError("broken")
            timer = threading.Timer({lifetime}, os._exit, [{code}])
            timer.daemon = True
            timer.start()

    def version(self):
        return {number}
"""


class RealSite:
    """See `Site`."""

    def __init__(self, project: Project, tree: Tree) -> None:
        self.folder = project.folder
        self._project = project
        self._tree = tree
        self._database = self.folder / "database"
        self._pid = 0  # of the node, until it is known to be gone
        self.revision = 0
        (self.folder / "supervisors.yaml").write_text(json.dumps(tree.fields))

    @property
    def revision(self) -> int:
        return int(self._database.read_text())

    @revision.setter
    def revision(self, revision: int) -> None:
        self._database.write_text(f"{revision}\n")

    def write(self, release: Release) -> None:
        values = {
            **vars(release),
            "victim": release.victim or "nobody",
            "lifetime": round(release.lifetime * SLOWNESS, 3),
            "code": 0 if release.defect == "exit 0" else 1,
            "is_strict": "true" if self._tree.is_strict else "false",
            "trigger": self.folder / f"triggered-{release.number}",
            "database": self._database,
        }
        folder = self.folder / "releases" / str(release.number)
        folder.mkdir(parents=True)
        for name, text in {"run.sh": PROGRAM, "migrate.sh": MIGRATE, "shop.py": ACTOR}.items():
            (folder / name).write_text(text.format(**values))

    def trigger(self, release: Release) -> None:
        (self.folder / f"triggered-{release.number}").touch()
        for row in self._processes():
            is_hit = release.defect == "import" or release.victim in row.path.split("/")
            if is_hit and self._release_of(row) == release.number:
                with suppress(psutil.NoSuchProcess):
                    psutil.Process(row.pid).kill()

    def otp(self, *words: str) -> str:
        if words[0] == "run":  # it waits for a failing group that has no `ready` probe
            words += ("--timeout", f"{PATIENCE_SECONDS:g}")
        done = self._project.otp(*words)
        if words[0] == "stop":
            self._await_exit()
        elif words[0] == "run":  # it also fails if the node runs, but a child keeps crashing
            with suppress(otp.OtpError, OSError, ValueError):  # it has exited already
                self._pid = self._project.connect().processes()[0].pid
        return done.stdout + done.stderr

    def interrupt(self, folder: str, progress: float, accident: str) -> None:
        """Sends the command's own requests, since a command starts too slowly to hit a deploy."""
        project = self._project
        with suppress(otp.OtpError):  # the node may exit by itself
            if folder:
                info = project.begin(self.folder / folder)
            else:
                info = project.ask(Rollback(uuid.uuid4().hex))
            for _ in range(int(progress * NEWS_OF_DEPLOY)):
                if not info.has_ended:
                    info = project.ask(WatchUpdate(info.id, info.version))
            if accident == "cancel" and not info.has_ended:
                project.wait(project.ask(CancelUpdate(info.id)))
        if accident == "kill":
            self.kill()

    def kill(self) -> None:
        if not self._pid:
            return
        with suppress(psutil.NoSuchProcess):
            processes = family(self._pid)
            psutil.Process(self._pid).kill()
            assert_gone(processes)
        self._await_exit()

    def _await_exit(self) -> None:
        if self._pid:
            assert_gone([self._pid])
        self._pid = 0
        self._project.stop()

    def is_up(self) -> bool:
        if any(row.path == "shop" and row.state == "running" for row in self._rows("supervisor")):
            return True
        self._await_exit()
        return False

    def running(self) -> dict[str, list[int]]:
        found: dict[str, list[int]] = {}
        for row in self._processes():
            if row.status == "running":
                found.setdefault(row.path.removeprefix("shop/"), []).append(self._release_of(row))
        return found

    def _rows(self, *types: str) -> list[ProcessInfo]:
        if not self._pid:
            return []
        try:
            return [row for row in self._project.node.processes() if row.type in types]
        except otp.OtpError:
            return []

    def _processes(self) -> list[ProcessInfo]:
        rows = self._rows("worker", "program")
        own = (row for row in rows if row.pid and row.path.startswith("shop/"))
        return [row for row in own if not row.path.endswith(MIGRATION)]

    def _release_of(self, row: ProcessInfo) -> int:
        """Asks the process instead of the node. Returns 0 if it has exited meanwhile."""
        try:
            if "/actor" in row.path and row.status == "running":
                return int(self._project.actor(row.path.removeprefix("shop/")).version())
            folder = Path(psutil.Process(row.pid).cwd())
        except otp.OtpError, psutil.Error:
            return 0
        return int(folder.name) if folder.parent.name == "releases" else 0

    def wait(self, seconds: float) -> None:
        time.sleep(seconds * SLOWNESS)  # noqa: TID251 (it only varies the state)

    def reaches(self, condition: Callable[[], bool], *, briefly: bool = False) -> bool:
        seconds = BRIEF_SECONDS if briefly else 2 * PATIENCE_SECONDS
        try:
            eventually(condition, within=seconds)
        except TimeoutError:
            return False
        return True


def play(project: Project, seed: int, steps: int) -> Counter[str]:
    """Returns what the seed has tried. Raises AssertionError."""
    choices = random.Random(seed)
    tree = draw_tree(choices, slowness=SLOWNESS)
    judge = Judge(RealSite(project, tree), tree, choices, tell=partial(print, flush=True))
    judge.play(steps)
    return judge.seen
