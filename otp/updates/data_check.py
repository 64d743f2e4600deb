"""Runs the process that tries the classes of a release against durable data."""

from __future__ import annotations

import os
import pickle
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import msgspec

from otp.core import previous_release
from otp.core.loop.containment import contained
from otp.core.messages import Reason
from otp.core.protocol.release import MODULE, CallsCheck, DataCheck, Verdict
from otp.core.system.folder_writes import patiently
from otp.core.tree import FRONT, RECORDS, WireChild, WireSupervisor, walk
from otp.releases.table import Release
from otp.spec.replicas import expanded, member_of
from otp.supervisor.spawner import ChildProcess, Spawner
from otp.supervisor.supervisor import SupervisorRunner


def shards_of(child: WireSupervisor) -> list[WireChild]:
    specs = (spec for spec in child.children if isinstance(spec, WireChild))
    return [spec for spec in specs if spec.id not in (RECORDS, FRONT)]


class Receiver(NamedTuple):
    """The child that takes the calls to an address. `spec` is None if it is durable."""

    path: str
    spec: WireChild | None


def receivers_in(tree: WireSupervisor) -> dict[str, Receiver]:
    """Returns the children to which a deferred call can go, by their paths and their names."""
    found = {}
    for path, child, above in walk(expanded(tree)):
        spec: WireChild | WireSupervisor | None = child
        if isinstance(child, WireSupervisor):
            if child.durable:
                found[path] = Receiver(path, None)
                continue
            spec = child.children[0] if child.per_key else member_of(child)
        # Only actors take calls. The parts of a durable child are reached through that child.
        if isinstance(spec, WireChild) and spec.kind == "server" and not above.durable:
            for address in filter(None, (path, child.name)):
                found[address] = Receiver(path, spec)
    return found


class DataChecker:
    """Runs one data check in an unsupervised process, and collects its verdict."""

    def __init__(self, spawner: Spawner, supervisors: SupervisorRunner) -> None:
        self._spawner = spawner
        self._supervisors = supervisors
        self._file = Path(spawner.run_dir, f"check-{os.urandom(8).hex()}")
        self._process: ChildProcess | None = None

    def start(
        self,
        address: str,
        child: WireSupervisor,
        release: Release,
        then: Callable[[Verdict | str], None],
        *,
        reads_data: bool,
        overrides: bool,
        is_dry_run: bool,
    ) -> None:
        """Checks the new spec `child`. `then` gets the verdict, or why there is none."""
        shards = shards_of(child)
        order = DataCheck(
            run_dir=self._spawner.run_dir,
            verdict_file=str(self._file),
            child=address,
            payload=shards[0].payload,
            shards=[f"{address}/{spec.id}" for spec in shards],
            senders=[*self.senders()],
            reads_data=reads_data,
            overrides=overrides,
            is_dry_run=is_dry_run,
        )
        self._spawn(order, shards[0], address, release, then)

    def senders(self) -> dict[str, WireSupervisor]:
        """Returns the durable children that are running."""
        running = self._supervisors.all(filter(None, [self._supervisors.root]))
        return {group.address: group.spec for group in running if group.spec.durable}

    def start_for_calls(
        self,
        senders: Mapping[str, WireSupervisor],
        receivers: Mapping[str, WireChild | None],
        release: Release,
        then: Callable[[Verdict | str], None],
    ) -> None:
        """Checks saved calls against `receivers`: the new spec by address, or None if removed.

        One process checks them all. It is set up like a sender, which imports their classes, too.
        """
        payloads = [*{spec.payload for spec in receivers.values() if spec}]
        order = CallsCheck(
            run_dir=self._spawner.run_dir,
            verdict_file=str(self._file),
            senders=dict.fromkeys(senders, previous_release.SUPPORTED),
            receivers={
                at: payloads.index(spec.payload) if spec else None for at, spec in receivers.items()
            },
            payloads=payloads,
        )
        address, sender = next(iter(senders.items()))
        self._spawn(order, shards_of(sender)[0], address, release, then)

    def _spawn(
        self,
        order: DataCheck | CallsCheck,
        like: WireChild,
        address: str,
        release: Release,
        then: Callable[[Verdict | str], None],
    ) -> None:
        # It does not get the shards' `user`, since only the node's user may read all states.
        spec = WireChild(
            id="check",
            kind="function",
            payload=pickle.dumps((f"{MODULE}:run", {"order": msgspec.msgpack.encode(order)}, None)),
            modules=like.modules,
            env=like.env,
            env_file=like.env_file,
            cwd=like.cwd,
            fork=like.fork,
        )
        self._then = then
        self._process, self._mailbox = self._supervisors.launcher.spawn_unsupervised(
            spec, f"{address}/{spec.id}", release, self
        )

    def close(self) -> None:
        """Kills the process if it still runs, as after a cancellation or an endless `upgrade`."""
        if self._process is not None:
            self._spawner.kill(self._process)

    def process_started(self, process: ChildProcess) -> None: ...
    def process_ignored(self, process: ChildProcess) -> None: ...

    def process_exited(self, process: ChildProcess, reason: Reason) -> None:
        self._supervisors.launcher.unsupervised_exited(process, reason)
        self._process = None
        if self._mailbox is not None:
            self._mailbox.close()

        with contained(self._then):
            result: Verdict | str = reason.text or str(reason)
            with suppress(OSError, ValueError):
                result = msgspec.msgpack.decode(self._file.read_bytes(), type=Verdict)
            with suppress(OSError):
                patiently(self._spawner.run_dir, lambda: self._file.unlink(missing_ok=True))
            self._then(result)
