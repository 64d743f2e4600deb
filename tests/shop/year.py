"""Each step is an operator's task, during which accidents happen.

A task may fail only if an accident has disturbed it, and must then succeed when it is repeated.
"""

from __future__ import annotations

import itertools
import random
import re
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import NamedTuple, TypeVar

import otp
from otp.testing import eventually
from tests.shop import audit
from tests.shop.customers import Customers
from tests.shop.deployment import (
    HOLD_SECONDS,
    PATIENCE_SECONDS,
    WITHOUT_CALLERS,
    Deployment,
    Machine,
    Refused,
)
from tests.shop.editions import REFUSED, UNNOTICED, Edition
from tests.system.help import leaves_nothing

T = TypeVar("T")

DEPLOYS = ("deploy", "new version", "broken deploy", "rollback")
TASKS = (*DEPLOYS, "backup", "restore", "storm")
VICTIMS = {
    "kill a worker": r"shop/(payments/\d+|sessions/\d+|web)",
    "kill a shard": r"shop/(shows|orders)/\d+",
    "kill a front": r"shop/(shows|orders)/(front|records)",
    "kill a part of otp": r"otp/.+|zygote.*",
}
ACCIDENTS = (*VICTIMS, "kill a node", "kill all nodes", "outage", "cancel", "second operator")
"""A second operator backs up during a deploy, and deploys during any other task."""
STEPS_PER_SEASON = 6
"""After so many steps, the customers leave, and all money is counted."""
BACKUPS_KEPT = 3
KILLS_PER_STORM = 12

wait_for = partial(eventually, within=PATIENCE_SECONDS)
pause = threading.Event().wait


class Step(NamedTuple):
    task: str
    accidents: tuple[str, ...] = ()

    @property
    def kills(self) -> bool:
        return self.task == "storm" or any(name.startswith("kill") for name in self.accidents)

    @property
    def is_gentle(self) -> bool:
        """Whether customers must notice nothing."""
        return not self.kills and self.task != "restore"

    @property
    def may_fail(self) -> bool:
        """A deploy also fails during a restore, since it cannot check the data."""
        collides = self.task == "restore" and "second operator" in self.accidents
        return self.kills or collides or "cancel" in self.accidents


class Backup(NamedTuple):
    began: float
    file: Path


def random_steps(seed: str) -> Iterator[Step]:
    choices = random.Random(seed)

    def deck(cards: Sequence[T]) -> Iterator[T]:
        while True:
            yield from choices.sample(cards, len(cards))

    accidents = deck(ACCIDENTS)
    for task, count in zip(deck(TASKS), deck([0, 1, 1, 2, 3]), strict=True):
        yield Step(task, tuple(dict.fromkeys(itertools.islice(accidents, count))))


def say(text: str) -> None:
    print(f"{time.strftime('%H:%M:%S')} {text}\n", end="", flush=True)


class Year:
    def __init__(self, shop: Deployment, seed: int, first: Edition) -> None:
        self.shop = shop
        self.machines = shop.machines
        self.random = random.Random(seed)
        self.customers = Customers([machine.port for machine in shop.machines], seed)
        self.edition = first
        self.numbers = itertools.count(first.number + 1)
        self.backups: list[Backup] = []
        self.restores: list[audit.Restore] = []
        self.seconds: dict[str, float] = {}  # how long each task took last time
        self.step = Step("")
        self.has_failed = False  # whether an accident of this step has made a command fail

    def play(self, steps: Iterator[Step]) -> None:
        self._start_nodes()
        for first in steps:
            with self.customers.shopping():
                self._check()
                for step in itertools.chain([first], itertools.islice(steps, STEPS_PER_SEASON - 1)):
                    self._step(step)
            self._count_money()

    def _step(self, step: Step) -> None:
        say(", ".join([step.task, *step.accidents]))
        self.step = step
        began = time.monotonic()
        getattr(self, "_" + step.task.replace(" ", "_"))()
        books = self._check()
        if step.task == "new version" and books.version == self.edition.version:
            self._refuses_old_version()
        if step.is_gentle:
            _require_none(one.text for one in self.customers.complaints if one.began > began)

    # ------------------------------------------------------------ tasks

    def _deploy(self, version: int = 0) -> None:
        self.edition = self._next_edition(version=version)
        with self._accidents():
            self._deploy_everywhere(self.edition)
        self._recover()

    def _new_version(self) -> None:
        self._deploy(self.edition.version + 1)

    def _refuses_old_version(self) -> None:
        with suppress(Refused):
            self.machines[0].deploy(self._next_edition(version=self.edition.version - 1))
            raise AssertionError("a class was deployed that cannot read the data")
        self.machines[0].write(self.edition)

    def _broken_deploy(self) -> None:
        # After a kill, there may be no session whose take-over could fail.
        bug = self.random.choice(
            [name for name in REFUSED if name != "take-over" or not self.step.kills]
        )
        machine = self.random.choice(self.machines)
        if bug == "take-over":
            machine = wait_for(self._machine_with_a_customer)
        edition = self._next_edition(bug=REFUSED[bug])
        with self._accidents(machine):
            try:
                machine.deploy(edition)
            except Refused as error:
                say(f"    {bug}: {error}")
            else:
                raise AssertionError(f"a release with the bug {bug!r} was deployed")
        self._start_nodes()

    def _machine_with_a_customer(self) -> Machine | None:
        """Finds the node that runs the first customer's session. Others may run no session."""
        for machine in self.machines:
            if any(row.key == "0" for row in machine.processes()):
                return machine
        return None

    def _rollback(self) -> None:
        bug = self.random.choice([*UNNOTICED.values()])
        machines = self.machines[: self.random.randint(1, len(self.machines))]
        edition = self._next_edition(bug=bug)
        for machine in machines:
            machine.deploy(edition)
        self._serve_everyone()
        with self._accidents():
            for machine in machines:
                machine.otp("rollback")
        self._recover()

    def _backup(self) -> None:
        machine = self.random.choice(self.machines)
        with self._accidents():
            self._try_backup(machine)
        self._recover()

    def _restore(self) -> None:
        backup = self.random.choice(self.backups[-BACKUPS_KEPT:])
        self.backups = [one for one in self.backups if one.began <= backup.began]
        self._stop_nodes()
        self.restores.append(audit.Restore(backup.began, time.monotonic()))
        self.shop.erase_data()
        self._start_nodes(*WITHOUT_CALLERS)
        restore = partial(
            self.random.choice(self.machines).otp, "durable", "--restore", backup.file
        )
        is_done = False
        with self._accidents():
            restore()
            is_done = True
        self._start_nodes(*WITHOUT_CALLERS)
        if not is_done:
            # A killed zygote takes the tree with it. Without its data, the shop is never healthy.
            wait_for(lambda: all(map(_has_fronts, self.machines)), what="the durable children")
            try:
                restore()
            except Refused as error:
                assert "already been imported" in str(error), error
        self._stop_nodes()
        self._recover()

    def _storm(self) -> None:
        with self._accidents():
            for name in self.random.choices([*VICTIMS], [3, 5, 3, 1], k=KILLS_PER_STORM):
                self._accident(name, self.random.choice(self.machines))()
                pause(self.random.random() * 0.6)
        self._recover()

    def _next_edition(self, version: int = 0, bug: tuple[str, str] | None = None) -> Edition:
        number = next(self.numbers)
        notes = self.edition.notes
        notes = self.random.choice([notes, notes[1:], (*notes, number), (*notes, number)])
        return Edition(number, notes, version or self.edition.version, bug)

    def _deploy_everywhere(self, edition: Edition) -> None:
        for machine in self.machines:
            machine.deploy(edition)
            if machine.in_place and edition.number % 2 and self.step.task != "restore":
                machine.otp("restart", "web")

    def _start_nodes(self, *options: str) -> None:
        for machine in self.machines:
            machine.write(self.edition)
        with ThreadPoolExecutor() as threads:
            list(threads.map(lambda machine: machine.start(*options), self.machines))

    def _stop_nodes(self) -> None:
        for machine in self.machines:
            self.random.choice([machine.stop, machine.kill])()

    def _recover(self) -> None:
        self._start_nodes()
        if self.has_failed:
            self._wait_until_healthy()
            self._deploy_everywhere(self.edition)

    # ------------------------------------------------------------ accidents

    @contextmanager
    def _accidents(self, target: Machine | None = None) -> Iterator[None]:
        """Lets each accident of the step happen at a random moment of the block."""
        task, accidents = self.step
        deploys = task in DEPLOYS
        seconds = (
            self.seconds.get(task, self.seconds["audit"]) if deploys else self.seconds["audit"]
        )
        ended = threading.Event()

        def happen(moment: Callable[[], object], accident: Callable[[], object]) -> None:
            moment()
            with self._excused():
                accident()

        self.has_failed = False
        began = time.monotonic()
        with ThreadPoolExecutor(len(ACCIDENTS)) as threads:
            running = []
            for name in accidents:
                machine = target or self.random.choice(self.machines)
                # A command spends most of its time on imports, when little can go wrong.
                moment = partial(ended.wait, self.random.triangular(0, seconds, seconds))
                if deploys and self.random.random() < 0.7:
                    moment = partial(machine.wait_for_swaps, self.random.randint(1, 7), ended)
                running.append(threads.submit(happen, moment, self._accident(name, machine)))
            try:
                with self._excused():
                    yield
                    self.seconds[task] = time.monotonic() - began
            finally:
                ended.set()
        for one in running:
            one.result()

    @contextmanager
    def _excused(self) -> Iterator[None]:
        try:
            yield
        except Refused as error:
            if not self.step.may_fail or "does not fit" in str(error):
                raise
            say(f"    {error}")
            self.has_failed = True

    def _accident(self, name: str, machine: Machine) -> Callable[[], object]:
        """Makes all random choices here, since threads would make them in any order."""
        match name:
            case "outage":
                return partial(self._outage, self.random.uniform(0.5, 1.5 * HOLD_SECONDS))
            case "second operator" if self.step.task not in DEPLOYS:
                self.edition = self._next_edition()
                return partial(self._deploy_everywhere, self.edition)
            case "second operator":
                return partial(self._try_backup, self.random.choice(self.machines))
            case "cancel":
                return partial(_cancel, machine)
            case "kill a node":
                return partial(_kill_nodes, [machine])
            case "kill all nodes":
                return partial(_kill_nodes, self.machines)
        return partial(_kill_one, machine, VICTIMS[name], self.random.random())

    def _outage(self, seconds: float) -> None:
        self.shop.outage.touch()
        pause(seconds)
        self.shop.outage.unlink()

    # ------------------------------------------------------------ what must hold

    def _check(self) -> audit.Books:
        self._wait_until_healthy()
        self._serve_everyone()
        for machine in self.machines:
            releases = {row.path: row.release for row in machine.processes() if row.release}
            running = {name for path, name in releases.items() if path.startswith("shop/")}
            assert len(running) == 1, f"{machine.name} mixes releases: {releases}"
            editions = machine.editions()
            assert {*editions.values()} == {self.edition.number}, (self.edition, editions)
        while len(self.backups) > BACKUPS_KEPT:
            self.backups.pop(0).file.unlink()
        machine = self.random.choice(self.machines)
        return wait_for(partial(self._try_backup, machine), what="a backup")

    def _wait_until_healthy(self) -> None:
        def is_healthy(machine: Machine) -> bool:
            status = machine.status()
            assert status.ok, f"{machine.name}: {status}"
            if len(self.machines) > 1:  # after a kill, sessions may wait for a lease to expire
                cluster = machine.cluster_status()
                assert cluster.ok, f"{machine.name}: {cluster}"
            return True

        for machine in self.machines:
            wait_for(partial(is_healthy, machine), ignoring=(AssertionError,), what="health")

    def _serve_everyone(self) -> None:
        """Waits until each customer has made a whole visit, with a session and an order."""
        before = list(self.customers.visits)

        def all_have_bought() -> bool:
            self.customers.raise_errors()
            return all(n >= old + 2 for old, n in zip(before, self.customers.visits, strict=True))

        wait_for(all_have_bought)

    def _try_backup(self, machine: Machine) -> audit.Books | None:
        """Makes a backup, and audits it. Returns None if the machine was too busy for one."""
        began = time.monotonic()
        file = self.shop.folder / f"backup-{began:.3f}.zip"
        try:
            machine.otp("durable", "--backup", file)
        except Refused as error:
            if "did not all pause" not in str(error):
                raise
            say(f"    {error}")
            return None
        self.seconds["audit"] = time.monotonic() - began
        books = audit.read_books(file)
        answers = audit.binding(self.customers.answers, self.restores, began)
        _require_none(audit.violations(books, answers))
        self.backups.append(Backup(began, file))
        return books

    def _count_money(self) -> None:
        def books_at_rest() -> audit.Books | None:
            pause(HOLD_SECONDS / 2)  # a backup is too expensive to repeat at once
            books = self._try_backup(self.machines[0])
            return books if books and not books.calls else None

        books = wait_for(books_at_rest, what="the last deferred call")
        answers = self.customers.answers
        undone = {a.id for a in answers if any(restore.may_undo(a) for restore in self.restores)}
        charges = self.shop.charges()
        _require_none(audit.violations_at_rest(books, charges, undone))
        statuses = dict(Counter(order.status for _, order in books.orders))
        say(f"the money adds up: {len(answers)} answers, orders: {statuses}")


def _cancel(machine: Machine) -> None:
    with suppress(Refused):  # there may be nothing to cancel
        machine.otp("cancel")


def _kill_nodes(machines: list[Machine]) -> None:
    for machine in machines:
        say(f"    kill {machine.name}")
        machine.kill()


def _has_fronts(machine: Machine) -> bool:
    running = {row.path for row in machine.processes() if row.state == "running"}
    return running >= {"shop/shows/front", "shop/orders/front"}


def _kill_one(machine: Machine, pattern: str, share: float) -> None:
    with suppress(otp.OtpError):  # another accident has killed the node
        if rows := [row for row in machine.processes() if re.fullmatch(pattern, row.path)]:
            row = rows[int(share * len(rows))]
            say(f"    kill {row.path} on {machine.name}, pid {row.pid}")
            machine.kill_process(row.pid)


def _require_none(violations: Iterable[str]) -> None:
    found = list(dict.fromkeys(violations))
    assert not found, f"{len(found)} violations:\n" + "\n".join(found[:20])


def play(folder: Path, seed: int, nodes: int, steps: Iterable[Step], first: Edition) -> None:
    """Raises an exception at the first broken promise, or if any process is left at the end."""
    in_place = [(seed + number) % 2 == 0 for number in range(nodes)]
    with (
        tempfile.TemporaryDirectory() as runs,
        leaves_nothing(),
        closing(Deployment(folder, runs, in_place)) as shop,
    ):
        Year(shop, seed, first).play(iter(steps))
