"""What a long-lived node does again and again.

To add an operation, write a generator with `@operation`. It gets an empty folder, sets up, and
yields a function that does the work once. That function gets a number that never repeats.
"""

from __future__ import annotations

import contextlib
import itertools
import urllib.request
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any, Final, NamedTuple

import otp
from benchmarks.age.workers import AsyncDesk, Desk
from otp.mailroom.direct_calls import EXITS_MAX
from otp.mailroom.stats.meters import FORMER_ADDRESSES_MAX
from otp.tasks.runner import FUNCTIONS_MAX
from otp.updates.queue import UPDATES_MAX
from tests.support.ports import ports_in_a_row

SECONDS_MAX: Final = 60.0
APP: Final = """
import otp

class Shop(otp.Actor):
    def version(self):
        return {version}
"""

Step = Callable[[int], object]
SetUp = Callable[[Path], Iterator[Step]]


class Operation(NamedTuple):
    """`fills_after` is the number of times after which all its caches have reached their caps."""

    title: str
    fills_after: int
    module: str
    set_up: Callable[[Path], contextlib.AbstractContextManager[Step]]


OPERATIONS: dict[str, Operation] = {}
_metrics_ports: list[int] = []


def operation(title: str, *, fills_after: int) -> Callable[[SetUp], SetUp]:
    """Adds an operation under the name of its function."""

    def add(set_up: SetUp) -> SetUp:
        OPERATIONS[set_up.__name__] = Operation(
            title, fills_after, set_up.__module__, contextlib.contextmanager(set_up)
        )
        return set_up

    return add


def start(folder: Path, *children: Any, **options: Any) -> otp.StartedNode:
    """Starts a node with a logger and an exporter."""
    _metrics_ports.append(ports_in_a_row(1))
    # A supervisor remembers each restart for `max_seconds`, so a longer time would be one more cap.
    tree = otp.Supervisor("root", list(children), max_restarts=1_000, max_seconds=0.01)
    return otp.start(
        tree,
        logs=otp.LogOptions(dir=str(folder / "logs"), output="none"),
        metrics=f"127.0.0.1:{_metrics_ports[-1]}",
        preload=[Desk.__module__],
        **options,
    )


def metric_series() -> int:
    """Counts the series of all nodes from `start`, without the warnings, which come and go."""
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    lines = []
    for port in _metrics_ports:
        with opener.open(f"http://127.0.0.1:{port}/metrics", timeout=SECONDS_MAX) as page:
            lines += page.read().splitlines()
    return sum(not line.startswith((b"#", b"otp_warning")) for line in lines)


@operation("a killed worker restarts", fills_after=EXITS_MAX)
def restarts(folder: Path) -> Iterator[Step]:
    with start(folder, otp.ChildSpec("desk", Desk)) as node:
        desk = node.ref(Desk, "desk", timeout=SECONDS_MAX)

        def step(number: int) -> None:
            with node.expect(otp.ChildStarted, "root/desk", timeout=SECONDS_MAX):
                node.kill("desk")
            desk.echo(number)

        yield step


@operation("a client connects, calls and leaves", fills_after=2_000)
def clients(folder: Path) -> Iterator[Step]:
    with start(folder, otp.ChildSpec("desk", Desk)) as node:

        def step(number: int) -> None:
            with otp.connect(run_dir=node.run_dir) as client:
                client.which_children()
                client.ref(Desk, "desk", timeout=SECONDS_MAX).echo(number)

        yield step


@operation("a call to a pool times out", fills_after=2_000)
def timeouts(folder: Path) -> Iterator[Step]:
    with start(folder, otp.Pool("desks", AsyncDesk, size=2)) as node:
        desks: Any = node.ref(AsyncDesk, "desks", timeout=0.002)

        def step(number: int) -> None:
            with contextlib.suppress(otp.CallTimeout):
                desks.never()

        yield step


@operation("a reader leaves a stream early", fills_after=2_000)
def streams(folder: Path) -> Iterator[Step]:
    with start(folder, otp.ChildSpec("desk", AsyncDesk)) as node:
        desk: Any = node.ref(AsyncDesk, "desk", timeout=SECONDS_MAX)
        yield lambda number: list(itertools.islice(desk.count(), 2))


@operation("a job runs", fills_after=EXITS_MAX)
def jobs(folder: Path) -> Iterator[Step]:
    job = otp.ChildSpec("job", command=["echo", "done"], schedule="@yearly", run_timeout="1h")
    with start(folder, job) as node:

        def step(number: int) -> None:
            with node.expect(otp.ChildExited, "root/job", timeout=SECONDS_MAX):
                node.restart_child("/", "job")  # as its schedule does

        yield step


@operation("a dynamic child with a new name", fills_after=EXITS_MAX)
def children(folder: Path) -> Iterator[Step]:
    template = otp.ChildSpec("desk", Desk)
    desks = otp.Supervisor("desks", [template], strategy="simple_one_for_one")
    with start(folder, desks) as node:

        def step(number: int) -> None:
            child = node.start_dynamic("desks", f"desk-{number}")
            assert child.process is not None
            node.ref(Desk, child.process, timeout=SECONDS_MAX).echo(number)
            node.terminate_child("desks", child.process)

        yield step


# A worker with a name leaves four addresses behind, and the worker of a pool none.
@operation("a supervisor or pool with a new name", fills_after=FORMER_ADDRESSES_MAX // 3)
def supervisors(folder: Path) -> Iterator[Step]:
    with start(folder) as node:

        def step(number: int) -> None:
            name = f"session-{number}"
            if number % 4 == 1:
                node.start_child("/", otp.Pool(name, Desk, size=1))
                address = name
            else:
                desk = otp.ChildSpec("desk", Desk, name=f"desk-{number}")
                node.start_child("/", otp.Supervisor(name, [desk]))
                address = f"{name}/desk"
            node.ref(Desk, address, timeout=SECONDS_MAX).echo(number)
            node.terminate_child("/", name)
            node.delete_child("/", name)

        yield step


# By themselves, deploys would need ten times as long to fill the caches of exits and reports.
@operation("a deploy, and ten restarts", fills_after=UPDATES_MAX)
def deploys(folder: Path) -> Iterator[Step]:
    def release(version: int) -> Path:
        (path := folder / f"release-{version}").mkdir()
        (path / "shop.py").write_text(APP.format(version=version), encoding="utf-8")
        return path

    (current := folder / "current").symlink_to(release(-1))
    with start(folder, otp.ChildSpec("shop", "shop:Shop"), release=str(current)) as node:

        def step(number: int) -> None:
            node.deploy(release(number), pause=0)
            for _ in range(EXITS_MAX // UPDATES_MAX):
                node.terminate_child("/", "shop")
                node.restart_child("/", "shop")

        yield step


@operation("an executor runs a new partial", fills_after=FUNCTIONS_MAX)
def partials(folder: Path) -> Iterator[Step]:
    with otp.Executor(1) as executor:
        yield lambda number: executor.submit(partial(pow, number, exp=2)).result(SECONDS_MAX)


@operation("an executor runs a new lambda", fills_after=FUNCTIONS_MAX)
def lambdas(folder: Path) -> Iterator[Step]:
    def step(number: int) -> None:
        # Python shares small integers, so with a number the first lambdas would be smaller.
        text = f"call {number}"
        executor.submit(lambda: text).result(SECONDS_MAX)

    with otp.Executor(1) as executor:
        yield step
