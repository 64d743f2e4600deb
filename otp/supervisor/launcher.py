"""Chooses the release, the variables and the folder of a new process, and spawns it."""

from __future__ import annotations

import socket
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any

from msgspec.structs import replace

from otp.core.loop.containment import Mistake, converted, critical
from otp.core.messages import Reason
from otp.core.reports import NodeFault
from otp.core.requests import StartDynamic
from otp.core.tree import WireChild
from otp.releases.folders import NodeFolder
from otp.releases.moved_links import links_of
from otp.releases.table import Release, is_task
from otp.spec.diff import is_migration
from otp.supervisor import events as e
from otp.supervisor.calls import Respond
from otp.supervisor.observers import TreeObserver
from otp.supervisor.running import Child, RunningSupervisor
from otp.supervisor.spawner import ChildProcess, ProcessOwner, Spawner
from otp.supervisor.started_with import for_start, real_folder

if TYPE_CHECKING:  # a node without releases never imports it
    from otp.supervisor.releases.manager import ReleaseManager

SKIP = (
    "/bin/sh",
    "-c",
    "echo 'otp skipped this migration, since the data may be newer than this release;"
    " to run it, use `otp deploy --migrate`'",
)
"""Runs in the place of a migration, so that its supervisor goes on exactly as after a success."""


class Launcher:
    """Completes the spec of a child for one start. `declared_at` finds a spec by its address."""

    def __init__(
        self,
        spawner: Spawner,
        observer: TreeObserver,
        *,
        node: str,
        root_id: str,
        folder: NodeFolder,
        releases: ReleaseManager | None,
        declared_at: Callable[[str], e.ChildTree | None],
    ) -> None:
        self._spawner = spawner
        self._observer = observer
        self._node = node
        self._root_id = root_id
        self._folder = folder
        self._releases = releases
        self._declared_at = declared_at
        self._task_releases: dict[tuple[str, object], Release] = {}  # by label and arguments
        self._requested: list[str] = []  # the addresses that open requests have named

    def with_release(self, request: StartDynamic, release: Release, respond: Respond) -> Respond:
        """Gives a task the release of the worker that starts it. Use the returned `respond`."""
        task = request.label, request.args

        def answered(answer: Any) -> None:
            self._task_releases.pop(task, None)
            respond(answer)

        self._task_releases[task] = release
        return answered

    def with_request(self, address: str, respond: Respond) -> Respond:
        """Lets a migration run that a request starts by name. Use the returned `respond`."""

        def answered(answer: Any) -> None:
            self._requested.remove(address)
            respond(answer)

        self._requested.append(address)
        return answered

    @contextmanager
    def requested(self, addresses: Sequence[str]) -> Iterator[None]:
        """Like `with_request`, for all starts within the block."""
        self._requested += addresses
        try:
            yield
        finally:
            for address in addresses:
                self._requested.remove(address)

    def would_skip(self, child: Child) -> bool:
        """Whether this is a migration whose next start does nothing."""
        spec = child.spec
        if self._releases is None or child.parent is None or not isinstance(spec, WireChild):
            return False
        address = child.parent.address_of(child.id)
        release = self._releases.release_for(spec, address)
        # A stop with `--keep` has turned `autostart` off.
        spec = replace(spec, autostart=spec.autostart or child.is_kept_stopped)
        return self._skips(child.parent, spec, address, release)

    def _skips(
        self, above: RunningSupervisor, spec: WireChild, address: str, release: Release | None
    ) -> bool:
        """An old migration may reject newer data, or drop the tables that it does not know."""
        if self._releases is None or not is_migration(spec, above.spec):
            return False
        return address not in self._requested and self._releases.memory.skips(release)

    def spawn(
        self,
        supervisor: RunningSupervisor,
        start: e.StartProcess,
        spec: WireChild,
        owner: ProcessOwner,
        *,
        reserved: bool,
    ) -> tuple[ChildProcess, socket.socket | None]:
        """Starts the process of a supervisor's child. See `Spawner.spawn`."""
        id = start.label or spec.id
        path = supervisor.path_of(id)
        address = supervisor.address_of(id)

        # All that can fail comes before `Spawn`, after which the supervisor must get a process.
        try:
            with converted(Mistake):
                # A child of a release may have to start with the spec of that release.
                release, declared = self._release_for(spec, address, start)
                # Dynamic children share one spec, which has the address of their supervisor.
                spec_address = supervisor.address if start.label else address
                if release is not None and spec_address in release.specs:
                    spec = release.specs[spec_address]
                    declared = spec

                if self._skips(supervisor, spec, address, release):
                    spec = replace(spec, kind="program", command=SKIP, modules=())

                # Each start reads the child's env files again.
                extra = start.args if isinstance(start.args, bytes) else spec.extra
                spec, problem = self._for_start(spec, release)
                if problem:
                    self._observer.report(NodeFault(path, time.time(), problem))

                for held in list(self._spawner.sockets.users):
                    if held != spec.socket:  # an earlier spec of the child may have had it
                        self._spawner.sockets.release(held, address)

                # A deployed release has its own fork server and variables.
                server = ""
                environ = None
                if self._releases is not None and release is not None:
                    server = self._releases.fork_server(spec, release)
                    environ = self._releases.inherited(spec, release)

                folder = real_folder(spec) or self._folder.real
                links = links_of(spec, folder)
        except Mistake as error:
            process = self._spawner.failed_start(spec, address, owner, error)
            mailbox = None
        else:
            process, mailbox = self._spawner.spawn(
                spec,
                address,
                owner,
                extra=extra,
                reserved=reserved,
                fork_server=server,
                environ=environ,
                singleton=spec.singleton or supervisor.is_in_singleton,
            )

            # Record what it was started with, so that an update can tell what has changed.
            process.release = release
            process.declared = declared
            process.folder = folder
            process.links = links

        process.path = path
        process.key = supervisor._labels.key_of(start.label)
        return process, mailbox

    def spawn_unsupervised(
        self, spec: WireChild, address: str, release: Release, owner: ProcessOwner
    ) -> tuple[ChildProcess, socket.socket | None]:
        """Start a worker of a release that has no supervisor, and no address for messages."""
        assert self._releases is not None
        spec, _ = self._for_start(spec, release)
        server = self._releases.fork_server(spec, release)
        process, mailbox = self._spawner.spawn(spec, address, owner, fork_server=server)
        process.path = f"{self._root_id}/{address}"
        if process.control is not None:
            critical(self._observer.process_spawned)(process, None)  # an update calls this
        return process, mailbox

    @critical
    def unsupervised_exited(self, process: ChildProcess, reason: Reason) -> None:
        """Report the exit of an unsupervised worker, so that its output pipes are closed."""
        self._observer.process_exited(process, reason)

    def _release_for(
        self, spec: WireChild, address: str, start: e.StartProcess
    ) -> tuple[Release | None, WireChild]:
        """Choose the release of a start. Also returns the spec that makes the child part of it."""
        releases = self._releases
        if releases is None:
            return None, spec
        if is_task(spec):
            starters = self._task_releases.get((start.label, start.args))
            if starters in releases.table.known.values():  # the starter may have exited long ago
                return starters, spec
        release = releases.release_for(spec, address)
        if release is None and releases.is_placed(spec, address):
            declared = self._declared_at(address)
            if isinstance(declared, WireChild):
                return releases.release_for(declared, address), declared
        return release, spec

    def _for_start(self, spec: WireChild, release: Release | None) -> tuple[WireChild, str]:
        spec = self._folder.applied_to(spec)
        if self._releases is None or release is None:
            return for_start(spec, self._node)
        spec, problem = for_start(self._releases.with_env_files(spec, release), self._node)
        return self._releases.placed(spec, release), problem

    def next_spec(self, spec: WireChild, address: str) -> WireChild:
        """The spec of a process that would start now, with its variables and its release folder."""
        release = None if self._releases is None else self._releases.release_for(spec, address)
        return self._for_start(spec, release)[0]

    def for_check(
        self, spec: WireChild, address: str, new: Release | None
    ) -> tuple[WireChild, dict[bytes, bytes] | None]:
        """Returns the spec and the inherited variables for the `check` of a child's next start.

        `new` is the release that an update is about to give to the child.
        """
        release = None if self._releases is None else self._releases.release_for(spec, address)
        if release is not None and new is not None:
            release = new

        check = WireChild(
            spec.id,
            kind="program",
            command=spec.check or (),
            env=spec.env,
            env_file=spec.env_file,
            inherit_env=spec.inherit_env,
            cwd=spec.cwd,
            limits=spec.limits and replace(spec.limits, stdin=""),  # the input is the child's
        )
        check, _ = self._for_start(check, release)
        environ = None
        if self._releases is not None and release is not None:
            environ = self._releases.inherited(check, release)
        return replace(check, kind="probe"), environ
