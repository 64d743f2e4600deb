"""A site for the judge: real commands, files and updates, but simulated processes and time."""

from __future__ import annotations

import contextlib
import io
import json
import math
import os
import random
import tempfile
from collections import Counter
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any
from unittest import mock

from msgspec.structs import replace

from otp.cli import run
from otp.cli.main import main
from otp.client import finding
from otp.client.control import release_tree, start_check
from otp.client.control.release_tree_job import ReleaseTree
from otp.client.nodes.control_connection import ControlConnection, NoReplyInTime
from otp.core import requests
from otp.core.codec import to_exception
from otp.core.errors import Disconnected, OtpError
from otp.core.messages import NORMAL, Reason
from otp.core.protocol.frames import Failure, NodeConfig
from otp.core.protocol.release import Code, Project
from otp.core.tree import WireChild, WireSupervisor
from otp.node.wiring import Parts
from otp.releases import current_link
from otp.spec import encode, loader
from otp.supervisor.releases.file import ReleaseFile
from otp.supervisor.releases.manager import OnDisk
from otp.supervisor.spawner import ChildProcess, ProcessState
from tests.going_back.draws import MIGRATION, Release, Tree, draw_tree, use_production
from tests.going_back.judge import Judge
from tests.otp.updates.simulated_node import (
    CRASH,
    LATENCY,
    FakeMailroom,
    FakeReactor,
    FakeReleaseManager,
    FakeSpawner,
    ignore,
    require_true_outcomes,
    require_wakes,
)

STEPS_MAX = 12
PATIENCE_SECONDS = 200.0
"""Longer than three nested supervisors wait after they have given up."""
BRIEF_SECONDS = 10.0
REPLY_SECONDS_MAX = 3600.0
LOAD_SECONDS = (LATENCY, 0.3, 2.0)
"""How long a node takes to import a release. The old one keeps crashing meanwhile."""
EVENTS_OF_DEPLOY = 40
"""About so many events make a deploy, so an accident follows at most that many."""


class Spawner(FakeSpawner):
    """Its processes behave as their release says."""

    zygote_pid = 0

    def __init__(self, site: SimulatedSite, reactor: FakeReactor, listener: Any) -> None:
        super().__init__(reactor, listener)
        self._site = site

    def _initialize(self, process: ChildProcess) -> None:
        if process.serial not in self.processes or not process.starting:
            return
        release = self._site.releases[number_of(process)]
        defect = self._site.defect_in(process)
        if process.spec.id == MIGRATION:
            if "migrate.sh" not in process.spec.command:  # it is skipped
                self.exit(process, NORMAL)
            elif defect != "hang":
                self._reactor.after(self._site.migration_seconds, partial(self._migrate, process))
            return

        fails_at_once = defect in ("import", "start")
        is_awaited = process.spec.kind != "program" or process.starts_in_background
        if fails_at_once and is_awaited:
            self.exit(process, CRASH)
            return

        process.state = ProcessState.STARTED
        process.owner.process_started(process)
        if defect:
            lifetime = 2 * LATENCY if fails_at_once else release.lifetime
            reason = NORMAL if defect == "exit 0" else CRASH
            self._reactor.after(lifetime, lambda: self.exit(process, reason))

    def _migrate(self, process: ChildProcess) -> None:
        site = self._site
        if process.serial in self.processes and process.starting:
            has_passed = not site.defect_in(process) and site.migrate(number_of(process))
            self.exit(process, NORMAL if has_passed else CRASH)


class Releases(FakeReleaseManager):
    """Takes the folder of a deploy for its code."""

    site: SimulatedSite

    def save(self, folder: str, modules: Any, then: Any, **options: Any) -> None:
        code = self.site.code_in(folder or self.link)
        same = [release for release in self.table.active if release.code.hash == code.hash]
        release = same[0] if same else self.table.add(code, tuple(modules), preload=(), setup="")
        self._reactor.after(LATENCY, lambda: then(release))

    def prepare(self, release: Any, then: Any, tree: WireSupervisor) -> None:
        is_broken = release.modules and not self.site.can_import(release.code)
        problem = "injected" if is_broken and release is not self.table.current else ""
        self._reactor.after(self.site.load_seconds, lambda: then(problem))

    def find_on_disk(self, tree: WireSupervisor, then: Any) -> None:
        then(OnDisk(self.table.current.name))

    def inherited(self, spec: WireChild, release: Any) -> None:
        return None


class Node(FakeMailroom):
    """One life of the node. It is also the connection of a command to that node."""

    run_dir = ""
    close = ignore
    cancellation = None

    def __init__(self, site: SimulatedSite) -> None:
        self.reactor = FakeReactor()
        super().__init__(self.reactor)
        self.has_started = False
        self.has_exited = False
        self.error = ""
        self.metrics: dict[str, Any] = {}
        self.call_stats = mock.Mock(ask=lambda respond: respond([]))

        def new_releases(config: NodeConfig, *others: Any) -> Releases:
            # With a `file`, the node does not lock the link, which only an exit would undo.
            releases = Releases(config, config.code, *others, file=ReleaseFile(config.release))
            releases.site = site
            return releases

        config = site.config()
        self.parts = Parts(
            config,
            self.reactor,
            self,
            creation="c",
            new_spawner=partial(Spawner, site, self.reactor),
            new_mailroom=lambda *_: self,
            new_releases=new_releases,
        )
        self.reactor.before_pause = partial(require_wakes, self.parts.updates)
        require_true_outcomes(self.parts.updates)
        self.root = self.parts.supervisors.start(config.root)

    def another(self) -> Node:
        return self

    def root_started(self, root: object) -> None:
        self.has_started = True

    def root_exited(self, root: object, reason: Reason, error: str) -> None:
        self.has_exited = True
        self.error = error

    def certificates(self) -> requests.Certificates:
        return requests.Certificates()

    def run_until(self, condition: Callable[[], object], seconds: float) -> bool:
        is_late: list[bool] = []
        timer = self.reactor.after(seconds, lambda: is_late.append(True))
        while not (condition() or is_late or self.has_exited):
            self.reactor.step()
        timer.cancel()
        return bool(condition())

    def ask(self, request: Any, *, to: str = "node", timeout: float | None = None) -> Any:
        answers: list[Any] = []
        self.parts.handler.ask(request, answers.append, to)
        is_limited = timeout is not None and timeout < REPLY_SECONDS_MAX
        if self.run_until(lambda: answers, min(timeout or math.inf, REPLY_SECONDS_MAX)):
            if isinstance(answers[0], Failure):
                raise to_exception(answers[0], what=type(request).__name__, to=to, trusted=False)
            return answers[0]
        if is_limited and not self.has_exited:
            raise NoReplyInTime("the node does not reply")
        assert self.has_exited, f"no reply to {request}: {self.parts.updates.infos()}"
        raise Disconnected(what=type(request).__name__, to=to)


class SimulatedSite:
    """See `Site`."""

    def __init__(self, folder: Path, tree: Tree, load_seconds: float) -> None:
        self.folder = folder
        self.revision = 0
        self.releases: dict[int, Release] = {}
        self.load_seconds = load_seconds
        self.migration_seconds = 0.0
        self.boot_seconds = PATIENCE_SECONDS
        """The next command comes after so long, even if the tree is still starting."""
        self.outage = ""
        """The id of a child that no release can start."""
        self._is_strict = tree.is_strict
        self._triggered: set[int] = set()
        self._node: Node | None = None

        file = folder / "supervisors.yaml"
        file.write_text(json.dumps(tree.fields))
        self._root = _with_modules(encode.tree(loader.load(file, imports=False), imports=False))

    # ------------------------------------------------------------ for the node

    def config(self) -> NodeConfig:
        link = str(self.folder / "current")
        return NodeConfig(
            "shop",
            run_dir="",
            root=self._root,
            authkey=b"",
            folder=str(self.folder),
            release=link,
            code=self.code_in(link),
        )

    def code_in(self, path: str) -> Code:
        folder = os.path.realpath(path)
        name = os.path.basename(folder)
        link = str(self.folder / "current")
        return Code(name, name, Project((), link=link), links={link: folder}, folder=folder)

    def can_import(self, code: Code) -> bool:
        number = int(code.name)
        return not (number in self._triggered and self.releases[number].defect == "import")

    def defect_in(self, process: ChildProcess) -> str:
        if self.outage in process.address.split("/"):
            return "start"
        release = self.releases[number_of(process)]
        if release.number not in self._triggered:
            return ""
        is_hit = release.defect == "import" or release.victim in process.address.split("/")
        return release.defect if is_hit else ""

    def migrate(self, number: int) -> bool:
        release = self.releases[number]
        if self.revision > release.revision and self._is_strict:
            return False
        self.revision = release.revision
        return True

    # ------------------------------------------------------------ for the judge

    def write(self, release: Release) -> None:
        self.releases[release.number] = release
        (self.folder / "releases" / str(release.number)).mkdir(parents=True)

    def trigger(self, release: Release) -> None:
        self._triggered.add(release.number)
        self.crash(lambda process: number_of(process) == release.number)

    def crash(self, is_chosen: Callable[[ChildProcess], bool]) -> None:
        """Ends the chosen processes that have a defect."""
        if self._node is None or self._node.has_exited:
            return
        spawner = self._node.parts.spawner
        for process in list(spawner.processes.values()):
            if is_chosen(process) and self.defect_in(process):
                spawner.exit(process, CRASH)

    def now(self) -> float:
        """The seconds since the last boot."""
        assert self._node is not None
        return self._node.reactor.now()

    def otp(self, *words: str) -> str:
        if self._node is not None and not self.is_up():  # it exits faster than a command starts
            self._stop()
        if words == ("stop",):
            self._stop()
            return ""

        output = io.StringIO()
        with contextlib.ExitStack() as stack:
            stack.enter_context(contextlib.redirect_stdout(output))
            stack.enter_context(contextlib.redirect_stderr(output))
            stack.enter_context(mock.patch.object(run, "_start", self._boot))
            # It only watches, by the real clock, and the judge does not go by exit codes.
            stack.enter_context(mock.patch.object(start_check, "_confirm"))
            if (node := self._node) is not None:
                nowhere = str(self.folder / "run")
                stack.enter_context(mock.patch.object(finding, "find_run_dir", lambda *_: nowhere))
                stack.enter_context(mock.patch.object(ControlConnection, "of", lambda _: node))
            try:
                main(words)
            except SystemExit:
                raise AssertionError(f"no such command: {words}: {output.getvalue()}") from None
        return output.getvalue()

    def _boot(self, arguments: object) -> None:
        """Takes the place of the part of `otp run` that starts a node."""
        assert self._node is None, "a node is running"
        node = Node(self)
        has_actors = bool(node.parts.releases.table.current.modules)
        if has_actors and not self.can_import(self.config().code):
            raise OtpError("cannot import shop")
        node.run_until(lambda: node.has_started, self.boot_seconds)
        if node.has_exited:
            raise OtpError(node.error)
        self._node = node

    def _stop(self) -> None:
        if (node := self._node) is not None and not node.has_exited:
            node.parts.updates.stopping(())
            node.parts.supervisors.stop(node.root)
            assert node.run_until(lambda: node.has_exited, PATIENCE_SECONDS), "it does not stop"
        self._node = None

    def interrupt(self, folder: str, progress: float, accident: str) -> None:
        node = self._node
        assert node is not None
        updates = node.parts.updates
        id = f"interrupted at {node.reactor.now()}"
        deploy = requests.Deploy(id, str(self.folder / folder))
        has_begun = not updates.begin(deploy if folder else requests.Rollback(id)).has_ended

        def has_ended() -> bool:
            return all(info.has_ended for info in updates.infos())

        events = iter(range(int(progress * EVENTS_OF_DEPLOY), -1, -1))
        node.run_until(lambda: has_ended() or not next(events, 0), REPLY_SECONDS_MAX)
        if accident == "kill":
            self.kill()
        elif has_begun:
            updates.cancel(id)
            assert node.run_until(has_ended, REPLY_SECONDS_MAX) or node.has_exited

    def kill(self) -> None:
        self._node = None

    def is_up(self) -> bool:
        node = self._node
        return node is not None and not (node.has_exited or node.root.is_stopping)

    def running(self) -> dict[str, list[int]]:
        found: dict[str, list[int]] = {}
        for process in self._node.parts.spawner.processes.values() if self._node else ():
            if process.state is ProcessState.STARTED:
                found.setdefault(process.address, []).append(number_of(process))
        return found

    def wait(self, seconds: float) -> None:
        if (node := self._node) is None:
            return
        node.run_until(ignore, seconds)

        # A crash that the root has yet to count may already have doomed the node.
        if not node.root.spec.give_up:
            node.run_until(lambda: not node.root._machine._mailbox.exits, BRIEF_SECONDS)

    def reaches(self, condition: Callable[[], bool], *, briefly: bool = False) -> bool:
        if self._node is None:
            return condition()
        return self._node.run_until(condition, BRIEF_SECONDS if briefly else PATIENCE_SECONDS)


def number_of(process: ChildProcess) -> int:
    """The release that a process runs, by the folder in which it was started."""
    return int(os.path.basename(process.spec.cwd))


def _with_modules(spec: Any) -> Any:
    """Completes the actors, as an import of their class would."""
    if isinstance(spec, WireSupervisor):
        return replace(spec, children=tuple(map(_with_modules, spec.children)))
    if spec.kind == "program":
        return spec
    return replace(spec, kind="server", modules=("shop",))


def _same_tree(*arguments: Any, **options: Any) -> ReleaseTree:
    """A real command reads the tree file in a process of the new release."""
    return ReleaseTree()


@contextlib.contextmanager
def in_new_project(seed: int) -> Iterator[Path]:
    """Keeps the commands away from real nodes, and spares the disk."""
    with contextlib.ExitStack() as stack:
        top = Path(stack.enter_context(tempfile.TemporaryDirectory())).resolve()
        (top / "shop").mkdir()
        (top / "runs").mkdir(mode=0o700)
        environ = {name: text for name, text in os.environ.items() if not name.startswith("OTP_")}
        environ |= {"OTP_RUNS_DIR": str(top / "runs"), "PWD": str(top / "shop")}
        stack.enter_context(mock.patch.dict(os.environ, environ, clear=True))
        stack.enter_context(contextlib.chdir(top / "shop"))
        stack.enter_context(mock.patch.object(os, "fsync", ignore))
        stack.enter_context(mock.patch.object(current_link, "sync_folder", ignore))
        stack.enter_context(mock.patch.object(release_tree, "read_release_tree", _same_tree))
        stack.callback(random.setstate, random.getstate())
        random.seed(seed)  # for the jitter of `backoff`
        yield top / "shop"


def play(
    seed: int, tell: Callable[[str], None] = print, *, production: bool = False
) -> Counter[str]:
    """Returns what the seed has tried. Raises AssertionError."""
    choices = random.Random(seed)
    tree = draw_tree(choices, slowness=1.0)
    if production:
        use_production(tree)
    with in_new_project(seed) as folder:
        site = SimulatedSite(folder, tree, load_seconds=choices.choice(LOAD_SECONDS))
        judge = Judge(site, tree, choices, tell)
        judge.play(steps=choices.randint(1, STEPS_MAX))
    return judge.seen
