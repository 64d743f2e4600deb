"""Connects the parts of a node. The simulations call this too, with other parts for the outside."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Any, Protocol

from msgspec.structs import replace

from otp.core.loop.containment import contained, critical
from otp.core.loop.reactor import Reactor
from otp.core.protocol.frames import NodeConfig
from otp.core.reports import Report, RunSkipped
from otp.core.requests import Condition, Conditions, UnfinishedLine
from otp.core.system.kill_switch import Guard
from otp.core.tree import WireChild
from otp.core.views.cluster import ClusterView
from otp.jobs.history import JobHistory
from otp.node.mailroom import MailroomManager
from otp.node.requests import RequestHandler
from otp.releases.folders import NodeFolder
from otp.supervisor.calls import Respond
from otp.supervisor.check_command import CheckCommand
from otp.supervisor.kept import KeptStopped
from otp.supervisor.observers import TreeObserver
from otp.supervisor.spawner import ChildProcess, Spawner, SpawnListener
from otp.supervisor.state_file import UNNAMED, StateFile
from otp.supervisor.supervisor import SupervisorRunner
from otp.supervisor.upcoming import close_unused_ports
from otp.updates.queue import UpdateQueue

if TYPE_CHECKING:  # a node imports them only if it has a cluster, or releases
    from otp.cluster.manager import ClusterManager
    from otp.supervisor.releases.manager import ReleaseManager


class NodeEvents(TreeObserver, Protocol):
    """The parts' calls to the process around them: see `NodeProcess`."""

    def zygote_ready(self) -> None: ...
    def zygote_exited(self, lost: list[ChildProcess]) -> None: ...
    def report_problem(self, text: str) -> None: ...
    def conditions(self) -> Conditions: ...
    def output_pipes(self, process: ChildProcess) -> tuple[int, ...]: ...
    def stop_command_spawned(self, command: ChildProcess) -> None: ...
    def stop_command_exited(self, command: ChildProcess) -> None: ...
    def stop_and_respond(self, respond: Respond) -> None: ...


def _release_manager(
    config: NodeConfig, reactor: Reactor, spawner: Spawner, is_declared: Callable[[str], bool]
) -> ReleaseManager | None:
    if config.code is None:
        return None
    # `otp.start` rarely needs these modules. A request must not be the first to import one: that
    # would crash the node after an upgrade on disk, or without a free descriptor.
    from otp.supervisor.releases.manager import ReleaseManager
    from otp.updates import added_code, deploy, new_code, release_info  # noqa: F401

    return ReleaseManager(config, config.code, reactor, spawner, is_declared)


class Parts:
    """The parts of one node. It is the `SpawnListener`, and passes each event on to one of them.

    `cluster_options` are further arguments for `ClusterManager`.
    """

    def __init__(
        self,
        config: NodeConfig,
        reactor: Reactor,
        node: NodeEvents,
        *,
        creation: str,
        new_spawner: Callable[[SpawnListener], Spawner],
        new_mailroom: Callable[[Spawner, SupervisorRunner], MailroomManager],
        new_releases: Callable[..., ReleaseManager | None] = _release_manager,
        kept: KeptStopped | None = None,
        jobs_file: StateFile | None = None,
        wall_clock: Callable[[], float] = time.time,
        test_alert: Callable[[Respond], None] | None = None,
        unfinished_lines: Callable[[], list[UnfinishedLine]] = list,
        **cluster_options: Any,
    ) -> None:
        self._node = node
        self.spawner = spawner = new_spawner(self)
        self.releases = releases = new_releases(config, reactor, spawner, self._is_declared)
        self.supervisors = supervisors = SupervisorRunner(
            reactor,
            spawner,
            node,
            node=config.name,
            creation=creation,
            tree=config.root,
            kept=kept,
            folder=NodeFolder.of(config),
            releases=releases,
        )
        supervisors.file_sizes = dict(config.file_sizes)
        supervisors.settled = lambda: close_unused_ports(supervisors, spawner)
        if releases is not None and config.code is not None:
            from otp.supervisor.releases.generated_sources import GeneratedSources

            supervisors.generated = GeneratedSources(
                releases,
                reactor,
                spawner,
                tree=config.root,
                resume=critical(supervisors.start_late),
            )
        self.jobs = supervisors.runs = JobHistory(
            supervisors,
            spawner,
            jobs_file or StateFile("jobs"),
            wall_clock,
            saves_failures=config.remembers_data or config.alerts is not None,
        )
        self.jobs.tree_declared()
        self.mailroom = mailroom = new_mailroom(spawner, supervisors)
        self.updates = UpdateQueue(
            spawner,
            supervisors,
            mailroom.switchover,
            reloaded=mailroom.send_options,
            no_sources=config.code.problem if config.code else "",
        )
        self.handler = RequestHandler(
            config,
            spawner,
            supervisors,
            mailroom,
            self.updates,
            cluster_view=self._cluster_view,
            conditions=self._conditions,
            jobs=self.jobs,
            stop=node.stop_and_respond,
            test_alert=test_alert,
            unfinished_lines=unfinished_lines,
        )
        self.cluster: ClusterManager | None = None
        if config.cluster is not None:
            from otp.cluster import manager

            self.cluster = supervisors.singletons = manager.ClusterManager(
                config,
                supervisors,
                routes=mailroom.singletons,
                ask=self.handler.ask,
                report=self.report,
                history=self.jobs,
                wall_clock=wall_clock,
                **cluster_options,
            )
            mailroom.singletons.may_start_key = self.cluster.may_start

    def report(self, report: Report) -> None:
        """Takes the reports of the parts that start scheduled jobs."""
        if isinstance(report, RunSkipped):
            with contained():
                self.jobs.skipped(report)
        self._node.report(report)

    def _is_declared(self, address: str) -> bool:
        return self.supervisors.declared_at(address) is not None

    def _conditions(self) -> Conditions:
        found: list[Condition] = []
        parts: list[Any] = [*self.supervisors.roots, self.updates, self.cluster]
        for part in filter(None, parts):
            with contained():  # the warning about its failure must still get through
                found += part.conditions()
        with contained():
            found += self._facts_for_notes()
        own = self._node.conditions()
        return replace(own, found=(*own.found, *found))

    def _facts_for_notes(self) -> Iterator[Condition]:
        """Yields what `otp.client.control.notes` cannot see in the rows of `otp ps`."""
        for root in self.supervisors.roots:
            for supervisor in root.with_descendants():
                for spec in supervisor.spec.children:
                    # A stopped `temporary` child has no row, and a stopped job shows no schedule.
                    is_scheduled = isinstance(spec, WireChild) and spec.schedule
                    is_hidden = is_scheduled or (spec.restart == "temporary" and spec.autostart)
                    if is_hidden and not supervisor.child(spec.id).is_enabled:
                        yield Condition("paused", "", supervisor.path_of(spec.id))
        if any(process.spec.env_file for process in self.spawner.processes.values()):
            yield Condition("has_env_file", "")

    def _cluster_view(self) -> ClusterView | None:
        return None if self.cluster is None else self.cluster.view()

    # ------------------------------------------------------------ see `SpawnListener`

    def zygote_ready(self) -> None:
        self._node.zygote_ready()

    def zygote_exited(self, lost: list[ChildProcess]) -> None:
        self._node.zygote_exited(lost)

    def report_problem(self, text: str) -> None:
        self._node.report_problem(text)

    def guard(self, address: str) -> Guard | None:
        return None if self.cluster is None else self.cluster.guard(address)

    def watch(self, process: ChildProcess) -> None:
        self.supervisors.watch(process)

    def output_pipes(self, process: ChildProcess) -> tuple[int, ...]:
        if isinstance(process.owner, CheckCommand):
            return process.owner.output_pipes()
        return self._node.output_pipes(process)

    def stop_command_spawned(self, command: ChildProcess) -> None:
        self._node.stop_command_spawned(command)

    def stop_command_exited(self, command: ChildProcess) -> None:
        self._node.stop_command_exited(command)

    def forked(self) -> None:
        self.supervisors.start_late()

    def waits_for_fork_server(self, process: ChildProcess) -> None:
        if self.releases is not None:
            with contained(lambda problem: self.spawner.give_up_on(process, problem)):
                self.releases.start_server_for(process)

    def stopping(self, process: ChildProcess) -> None:
        self._node.process_serves(process, serves=False)


def other_copy(config: NodeConfig) -> str:
    """Returns why another user's node keeps this one from starting, or an empty text."""
    if not config.sole_file:
        return ""
    from otp.releases.copy_rule import late_copy  # only a node of `otp run` needs it

    return late_copy(config.sole_file, unnamed=UNNAMED)
