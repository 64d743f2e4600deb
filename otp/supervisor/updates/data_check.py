"""Runs the process that tries a release's durable class against the saved data of a child."""

from __future__ import annotations

import os
import pickle
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import msgspec

from otp.core.code.data_check import MODULE, DataCheck, Verdict
from otp.core.messages import Reason
from otp.core.tree import FRONT, RECORDS, WireChild, WireSupervisor
from otp.supervisor.known_release import Release
from otp.supervisor.spawner import ChildProcess, Spawner
from otp.supervisor.supervisor import SupervisorRunner


def shards_of(child: WireSupervisor) -> list[WireChild]:
    specs = (spec for spec in child.children if isinstance(spec, WireChild))
    return [spec for spec in specs if spec.id not in (RECORDS, FRONT)]


class DataChecker:
    """The owner of one such process. It is no child of a supervisor, so nothing restarts it."""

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
    ) -> None:
        """`child` is the new spec. `then` gets the verdict, or why the process has none."""
        supervisors = self._supervisors
        shards = shards_of(child)
        running = supervisors.all(filter(None, [supervisors.at("")]))
        order = DataCheck(
            run_dir=self._spawner.run_dir,
            verdict_file=str(self._file),
            child=address,
            payload=shards[0].payload,
            shards=[f"{address}/{spec.id}" for spec in shards],
            senders=[one.address for one in running if one.spec.durable],
            reads_data=reads_data,
        )
        # It does not get the shards' `user`, since only the node's user may read all states.
        spec = WireChild(
            id="check",
            kind="function",
            payload=pickle.dumps((f"{MODULE}:run", {"order": msgspec.msgpack.encode(order)}, None)),
            modules=shards[0].modules,
            env=shards[0].env,
            env_file=shards[0].env_file,
            cwd=shards[0].cwd,
        )
        self._then = then
        self._process, self._mailbox = supervisors.spawn_aside(
            spec, f"{address}/{spec.id}", release, self
        )

    def close(self) -> None:
        """Kills the process if it still runs, as after a cancellation or an endless `upgrade`."""
        if self._process is not None:
            self._spawner.kill(self._process)

    def process_started(self, process: ChildProcess) -> None: ...
    def process_ignored(self, process: ChildProcess) -> None: ...

    def process_exited(self, process: ChildProcess, reason: Reason) -> None:
        self._supervisors.exited_aside(process, reason)
        result: Verdict | str = reason.text or str(reason)
        with suppress(OSError, ValueError):
            result = msgspec.msgpack.decode(self._file.read_bytes(), type=Verdict)
        self._process = None
        if self._mailbox is not None:
            self._mailbox.close()
        with suppress(OSError):
            self._file.unlink()
        self._then(result)
