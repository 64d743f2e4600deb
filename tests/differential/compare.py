"""Runs cases on two nodes that all classes share, and shrinks those that differ."""

from __future__ import annotations

import asyncio
import contextvars
import importlib
import secrets
import shutil
import sys
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from types import ModuleType
from typing import Any

import otp
from otp.client.nodes.run_dir import socket_in
from tests.differential.allowed import RULES
from tests.differential.cases import Case
from tests.differential.observe import WAIT_SECONDS, Observation, observe
from tests.support.ports import free_ports

PRELOAD = (
    "numpy",
    "tests.differential.parts",
    "otp.actor.blocking_loop",
    "otp.actor.async_loop",
    "otp.durable.front",
    "otp.durable.shard",
)


@dataclass(frozen=True)
class Finding:
    case: Case
    expected: Observation
    actual: Observation

    def __str__(self) -> str:
        seen = f"expected: {self.expected}\nactual:   {self.actual}"
        return f"{self.case}\n{seen}\n\n{self.case.source()}"


class Comparer:
    """Makes all calls from the node `near`. Both nodes import modules from `folder`."""

    def __init__(self, folder: Path, near: otp.Node, far: otp.Node) -> None:
        self.direct = False
        """Whether blocking handles have `direct=True`."""
        self.over_lanes = 0
        """The cases whose handle had a lane when they began."""
        self._folder = folder
        self._near = near
        self._far = far

    def findings(self, cases: Iterable[Case]) -> Iterator[Finding]:
        """Yields each difference once, with only the choices that it needs."""
        reported = set()
        for finding in filter(None, map(self.compare, cases)):
            smallest = finding
            while smaller := next(filter(None, map(self.compare, smallest.case.simpler())), None):
                smallest = smaller
            if smallest.case not in reported:
                reported.add(smallest.case)
                yield smallest

    def compare(self, case: Case) -> Finding | None:
        rules = [rule for rule in RULES if rule.applies(case)]
        equivalent = case
        for rule in rules:
            equivalent = replace(equivalent, **rule.like)
        # A copy of our context would share its decimal context, which the classes change.
        expected = contextvars.Context().run(asyncio.run, self._directly(equivalent))
        actual = contextvars.Context().run(asyncio.run, self._through_handle(case))
        for rule in rules:
            if rule.adjust:
                rule.adjust(case, expected)
        is_tolerated = any(
            rule.tolerates(case, expected, actual) for rule in rules if rule.tolerates
        )
        return None if expected == actual or is_tolerated else Finding(case, expected, actual)

    async def _directly(self, case: Case) -> Observation:
        with self._imported(case) as module:
            return await observe(case, module.call, module.Subject())

    async def _through_handle(self, case: Case) -> Observation:
        with self._imported(case) as module, self._started(case, module) as address:
            if case.handle == "blocking":
                handle = self._near.ref(
                    module.Subject, address, timeout=WAIT_SECONDS, direct=self.direct
                )
                if self.direct:
                    self._open_lane(handle, address)
                return await observe(case, module.call, handle)
            async with otp.AsyncClient(socket_in(self._near.run_dir, "mailroom.sock")) as client:
                handle = client.ref(module.Subject, address, timeout=WAIT_SECONDS)
                return await observe(case, module.call, handle)

    def _open_lane(self, handle: Any, address: str | otp.Via) -> None:
        """The first calls of a direct handle take the mailroom."""
        for _ in range(3):
            handle.read_log()
        route = self._near.client._local.leases._routes.get(address)
        self.over_lanes += route is not None and route.lane is not None

    @contextmanager
    def _imported(self, case: Case) -> Iterator[ModuleType]:
        file = self._folder / f"subject_{secrets.token_hex(8)}.py"
        file.write_text(case.source(), encoding="utf-8")
        importlib.invalidate_caches()
        try:
            yield importlib.import_module(file.stem)
        finally:
            sys.modules.pop(file.stem, None)
            file.unlink()

    @contextmanager
    def _started(self, case: Case, module: ModuleType) -> Iterator[str | otp.Via]:
        name = module.__name__
        data = self._folder / f"{name}.data"
        temporary = {"restart": "temporary"}  # a restart could hide a crash
        node, address, options = {
            "path": (self._near, name, temporary),
            "key": (self._near, otp.Via("subjects", name), temporary),
            "pool": (self._near, name, {"pool": {"size": 1}}),
            "no fork": (self._near, name, {**temporary, "fork": False}),
            "durable": (
                self._near,
                otp.Via(name, "a key"),
                {"durable": {"dir": str(data), "shards": 1}},
            ),
            "other node": (self._far, f"{name}@far", temporary),
        }[case.route]
        node.start_child(
            "/", otp.ChildSpec(name, module.Subject, start_timeout=WAIT_SECONDS, **options)
        )
        try:
            yield address
        finally:
            with suppress(otp.SupervisorError):  # a temporary child is deleted when it exits
                node.terminate_child("/", name)
                node.delete_child("/", name)
            shutil.rmtree(data, ignore_errors=True)


@contextmanager
def start_comparer(folder: Path) -> Iterator[Comparer]:
    """Starts the two nodes. `folder` must be on a disk, since durable actors use it."""
    key = folder / "authkey"
    key.touch(0o600)
    key.write_text(secrets.token_hex(32), encoding="ascii")
    ports = zip(("near", "far"), free_ports(2), strict=True)
    peers = {name: f"127.0.0.1:{port}" for name, port in ports}
    logs = otp.LogOptions(output="none", files=0)
    options = {"peers": peers, "authkey_file": str(key), "preload": PRELOAD, "logs": logs}
    with ExitStack() as stack:
        sys.path.append(str(folder))
        stack.callback(sys.path.remove, str(folder))
        near, far = (
            stack.enter_context(otp.start(otp.Supervisor("root"), name=name, listen=at, **options))
            for name, at in peers.items()
        )
        yield Comparer(folder, near, far)
