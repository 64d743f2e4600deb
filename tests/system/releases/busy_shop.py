"""An app with every kind of child, the ways to break it, and callers that keep it busy."""

from __future__ import annotations

import json
import socket
import sys
import threading
from collections import deque
from pathlib import Path
from typing import Any, NamedTuple

import otp
from otp.testing import eventually
from tests.system.help import PATIENCE_SECONDS
from tests.system.releases.projects import Handle, Project

WORKERS = """
import sys


def answer(count):
    sys.modules.pop("shop_lazy", None)  # so that each call is the first to import it
    import shop_lazy

    return [VERSION, shop_lazy.VERSION, os.getpid(), count]


class Counter(Carts):
    def next(self):
        return answer(self.add())


class Cart(Counter):
    pass


class Room(Counter):
    pass


class Guest(Counter):
    pass


class Member(otp.Actor):
    def next(self):
        return answer(None)


class Account(otp.Durable):
    count: int = 0

    def next(self):
        self.count += 1
        return answer(self.count)
"""
WEB = """
import os, select, signal, socket

stops = []
signal.signal(signal.SIGTERM, lambda *_: stops.append(True))
listener = socket.socket(fileno=3)
listener.setblocking(False)
print("listening", flush=True)
while not stops:
    select.select([listener], [], [], 0.05)
    try:
        client, _ = listener.accept()
    except BlockingIOError:
        continue
    with client, open(os.environ["VERSION_FILE"]) as file:
        client.sendall(b"[{version}, %d, %d, null]" % (int(file.read().split()[-1]), os.getpid()))
"""
RAISES = "\nclass {0}({0}):\n    def {1}(self, key=None):\n        raise KeyError('broken')\n"
FAULTS = {
    "syntax": ("", "def ("),
    "import raises": ("", "raise KeyError('broken')"),
    "import exits": ("", "os._exit(3)"),
    "take-over": ("carts", RAISES.format("Cart", "on_take_over")),
    "pool": ("pool", RAISES.format("Member", "__init__")),
    "key": ("rooms", RAISES.format("Room", "on_take_over")),
    "dynamic": ("guests", RAISES.format("Guest", "__init__")),
    "program": ("web", ""),
}
"""For each fault, the child that it breaks and the code that does it."""
GUESTS = ("ann", "bob")
ADDRESSES = (
    *("carts", "pool", "pool"),
    *(f"guests/{name}" for name in GUESTS),
    *(otp.Via(child, key) for child in ("rooms", "accounts") for key in ("a", "d")),
)
CALL_PAUSE_SECONDS = 0.02
"""Leaves the node some CPU time on a small machine."""


def write(project: Project, version: int, fault: str = "", *, in_place: bool = False) -> Path:
    code = WORKERS + (FAULTS[fault][1] if fault else "")
    folder = project.code(version, code) if in_place else project.release(version, code)
    web = "raise SystemExit(1)" if fault == "program" else WEB.format(version=version)
    (folder / "web.py").write_text(web)
    return folder


def worker(id: str, cls: str, **fields: Any) -> dict[str, Any]:
    return {"id": id, "start": f"shop:{cls}", "shutdown": PATIENCE_SECONDS, **fields}


def start(project: Project, port: int | None, stable_for: float = 0) -> otp.Node:
    """Starts the tree. With a `port`, it has a program, which needs release folders."""
    web = {
        "id": "web",
        "command": [sys.executable, "-S", "web.py"],
        "cwd": "current",
        "env": {"VERSION_FILE": f"{project.folder}/current/shop_lazy.py"},
        "socket": f"127.0.0.1:{port}",
        "ready": {"log": "listening"},
        "shutdown": PATIENCE_SECONDS,
    }
    guests = {"strategy": "simple_one_for_one", "children": [worker("guest", "Guest")]}
    node = project.run(
        worker("carts", "Cart"),
        worker("accounts", "Account", durable={"dir": "data", "shards": 2}),
        *([web] if port else []),
        worker("rooms", "Room", per_key={"idle": "1h"}),
        {"id": "guests", "max_restarts": 1000, **guests},
        worker("pool", "Member", pool={"size": 2}),
        max_restarts=1000,
        update={"stable_for": stable_for},
    )
    for name in GUESTS:
        node.start_dynamic("guests", name)
    return node


class Answer(NamedTuple):
    version: int
    lazy_version: int
    pid: int
    number: int | None


class Caller:
    """Calls one address or port again and again, and keeps each answer and each error."""

    def __init__(self, address: str | otp.Via | int) -> None:
        self.address = address
        path = address.group if isinstance(address, otp.Via) else address
        self.child = "web" if isinstance(path, int) else path.partition("/")[0]
        self.results: deque[Answer | Exception] = deque()
        self.last_number = 0
        self._stop = threading.Event()
        self._thread: threading.Thread | None = None

    def start(self, run_dir: str) -> None:
        self._stop.clear()
        self._thread = threading.Thread(target=self._run, args=[run_dir], daemon=True)
        self._thread.start()

    def stop(self) -> None:
        self._stop.set()
        if self._thread is not None:
            self._thread.join()

    def _run(self, run_dir: str) -> None:
        with otp.connect(run_dir=run_dir) as node:
            while not self._stop.wait(CALL_PAUSE_SECONDS):
                try:
                    self.results.append(Answer(*self._call(node)))
                except Exception as error:  # the test decides whether it was allowed
                    self.results.append(error)

    def _call(self, node: otp.Node) -> Any:
        if not isinstance(self.address, int):
            return Handle(node, self.address).next()
        with socket.create_connection(("127.0.0.1", self.address), PATIENCE_SECONDS) as client:
            return json.loads(client.recv(100, socket.MSG_WAITALL))

    def take(self, known: int) -> list[Answer | Exception]:
        """Removes the results up to the answer to a call that began after the `known` results."""

        def fresh_answers() -> list[int]:
            places = range(known + 1, len(self.results))
            return [place for place in places if isinstance(self.results[place], Answer)]

        what = f"an answer from {self.address}"
        last = eventually(fresh_answers, within=2 * PATIENCE_SECONDS, what=what)[-1]
        return [self.results.popleft() for _ in range(last + 1)]
