"""Accepts requests for updates, builds each from its parts, and decides when it may run."""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from functools import cached_property
from typing import TYPE_CHECKING

from msgspec.structs import replace

from otp.core import requests
from otp.core.loop.containment import Contained, contained, critical
from otp.core.protocol.frames import Failure
from otp.core.protocol.release import NOT_COMPARED
from otp.core.requests import Condition, DeployInfo, ReleaseInfo, UpdateInfo, WatchUpdate
from otp.core.tree import WireChild, WireSupervisor
from otp.spec.diff import (
    AnyChange,
    Path,
    changed_children,
    digest,
    overlap,
    parse_count,
    plan,
    spec_at,
)
from otp.spec.groups import as_declared, followers, has_group
from otp.spec.replicas import expanded, is_replica_group
from otp.spec.rules import tree_problem
from otp.supervisor.calls import Respond, failing
from otp.supervisor.replacement import Switchover
from otp.supervisor.spawner import Spawner
from otp.supervisor.started_with import as_started
from otp.supervisor.supervisor import SupervisorRunner
from otp.updates.groups import GroupKeeper, group_conditions
from otp.updates.reload import Reloader
from otp.updates.replace import ProcessReplacer
from otp.updates.restart import Restarter
from otp.updates.steps import Steps
from otp.updates.update import Kind, Update

if TYPE_CHECKING:  # only a node with releases has these modules, so `_releases` precedes imports
    from otp.supervisor.releases.manager import ReleaseManager
    from otp.updates.code_change import CodeChange
    from otp.updates.deploy_plan import TreeHistory
    from otp.updates.durable import DurableSteps
    from otp.updates.migrations import MigrationWatch

AnyUpdate = requests.Update | requests.UpdateCode | requests.Deploy | requests.Rollback

UPDATES_MAX = 100
"""The limit of updates that run or wait, and of those that are remembered after their end."""
WATCHERS_MAX = 1_000
"""The limit of requests that wait for progress. The oldest, perhaps abandoned, are dropped."""
NO_SOURCES = (
    "the node has not saved its sources; pass `release=` with the app's folder to `otp.start`. "
    "For a class from a notebook or the main script, start a new node instead"
)


class UpdateQueue:
    """Schedules the updates of a node, and remembers their results.

    An update waits for earlier ones with which it shares a child. Others run side by side.

    `reloaded` is called when the declared tree may have changed. `no_sources` explains a failure to
    save the first release.
    """

    def __init__(
        self,
        spawner: Spawner,
        supervisors: SupervisorRunner,
        switchover: Switchover,
        reloaded: Callable[[], None],
        no_sources: str = "",
    ) -> None:
        self._reactor = supervisors.reactor
        self._spawner = spawner
        self._supervisors = supervisors
        self._switchover = switchover
        self._reloaded = reloaded
        self._no_sources = no_sources
        self._current: list[Update] = []
        self._ended: deque[Update] = deque(maxlen=UPDATES_MAX)
        self._outdated: set[Update] = set()  # ended, and a later one has had the same child
        self._watchers: deque[tuple[Update, WatchUpdate, Respond]] = deque(maxlen=WATCHERS_MAX)
        self._migrations: MigrationWatch | None = None
        if supervisors.releases is not None:
            from otp.updates import migrations

            self._migrations = migrations.MigrationWatch(supervisors.releases, supervisors)

    # ------------------------------------------------------------ requests

    def begin(self, request: AnyUpdate) -> UpdateInfo:
        """Adds an update. A request that comes twice adds one."""
        id = request.update.id if isinstance(request, requests.UpdateCode) else request.id
        if (known := self._find(id)) is not None:
            return known.info
        try:
            update = self._new_update(request)
        except ValueError as error:
            return UpdateInfo(id, (), "failed", problem=str(error))
        if not update.loads_code:  # otherwise `CodeChange.run` does this
            update.steps = GroupKeeper(update, ProcessReplacer(update)).run(update.steps)
        update.followers = self._followers(update.paths)
        self._current.append(update)
        info = update.info
        self._begin_next()
        return info

    def watch(self, request: WatchUpdate, respond: Respond) -> None:
        """Responds when there is something new about an update."""
        if (update := self._find(request.id)) is None:
            respond(Failure("noproc", f"the update {request.id}"))
        else:
            self._watchers.append((update, request, respond))
            self._reactor.at_end_of_round(Contained(self._answer_watchers))

    def cancel(self, id: str) -> UpdateInfo | Failure:
        """Ends an update after its current process."""
        if (update := self._find(id)) is None:
            return Failure("noproc", f"the update {id}")
        update.cancel("a request")
        return update.info

    def stopping(self, path: Path) -> None:
        """A request stops this child: all updates that include it end."""
        for update in self._current[::-1]:  # those that wait must not begin meanwhile
            # The empty path is the whole tree, whose stop also ends updates without children.
            if not path or any(overlap(path, other) for other in update.paths):
                update.cancel("`otp stop`", stopped=path)

    def infos(self) -> list[UpdateInfo]:
        """The answer to `ListUpdates`."""
        return [update.info for update in self._all() if update not in self._outdated]

    def conditions(self) -> list[Condition]:
        """Returns the notes about groups and migrations, for the answer to `GetConditions`."""
        running = (update for update in self._current if not update.is_dry_run)
        updating = ["/".join(path) for one in running for path in (*one.paths, *one.followers)]
        found = group_conditions(self._supervisors, updating)
        if self._migrations is not None:
            found += self._migrations.conditions()
        return found

    def describe_releases(self, request: requests.GetReleases, respond: Respond) -> None:
        """Responds with the `ReleaseInfo`."""
        try:
            releases = self._releases()
        except ValueError as error:
            not_compared = ""
            manager = self._supervisors.releases
            # Workers run the app's modules, but there are no saved sources to
            # compare with the disk.
            if manager is not None and manager.table.current.modules:
                not_compared = f"{NOT_COMPARED}: {error}"
            respond(ReleaseInfo(problem=str(error), not_compared=not_compared))
            return
        from otp.updates.release_info import describe_releases

        is_deploying = any(update.loads_code and not update.is_dry_run for update in self._current)
        root = self._supervisors.root
        describe_releases(
            releases,
            root,
            respond,
            tree=self._supervisors.tree,
            compare=request.compare,
            is_deploying=is_deploying,
        )

    def as_started(self) -> WireSupervisor:
        """The declared tree, with the values of env files that its processes have."""
        processes = self._spawner.processes.values()
        running = {
            process.address: process
            for process in processes
            if not self._supervisors.is_second(process)
        }
        return as_started(self._supervisors.tree, running, self._supervisors.folder)

    # ------------------------------------------------------------ new updates

    def _new_update(self, request: AnyUpdate) -> Update:
        """Raises ValueError if the request is refused."""
        if isinstance(request, requests.Deploy | requests.Rollback):
            return self._deploy(request)
        plain = request.update if isinstance(request, requests.UpdateCode) else request
        code = request if isinstance(request, requests.UpdateCode) else None
        if plain.tree:
            update = self._reload(plain, code)
            update.steps = self._ending_scaling(update.steps)
            return update
        if plain.scale:
            return self._scale(plain)
        update = self._restart(plain, code)
        update.steps = self._as_requested(plain, update.steps)
        return update

    def _as_requested(self, request: requests.Update, steps: Steps[None]) -> Steps[None]:
        """A restart that names a migration runs it, even after a rollback."""
        # A larger group stands for the root, whose children the user has not named.
        named = [group[0] for group in request.restart if len(group) == 1]
        named = [address for address in named if address not in request.matched]
        with self._supervisors.launcher.requested(named):
            yield from steps

    def _update(
        self,
        kind: Kind,
        request: requests.Update | requests.Deploy | requests.Rollback,
        paths: Sequence[Path],
    ) -> Update:
        if len(self._current) >= UPDATES_MAX:
            raise ValueError(
                f"{UPDATES_MAX} updates are already running or queued; see `otp status` "
                "and `otp cancel`"
            )
        return Update(
            request.id,
            kind,
            paths,
            pause=request.pause,
            spawner=self._spawner,
            switchover=self._switchover,
            supervisors=self._supervisors,
            changed=self._changed,
        )

    def _restart(self, request: requests.Update, code: requests.UpdateCode | None) -> Update:
        groups = [
            [tuple(address.split("/")) for address in group] for group in request.restart if group
        ]
        paths = [path for group in groups for path in group]
        # `--new-code` is a plain restart if none of these children gets its code from a release.
        if code and any(map(self._has_code, paths)):
            releases = self._releases()
            from otp.updates.new_code import CodeRestarter

            update = self._update("restart", request, paths)
            change, durable = _code_parts(update, releases, DeployInfo("restart"), code)
            restarter = CodeRestarter(update, change, durable)
            update.steps = change.run(restarter.restart(groups, rolling=request.rolling))
            return update
        update = self._update("restart", request, paths)
        replacer = ProcessReplacer(update)
        update.steps = Restarter(update, replacer).restart(groups, rolling=request.rolling)
        return update

    def _scale(self, request: requests.Update) -> Update:
        assert request.scale is not None
        address, count = request.scale
        parse_count(count)
        path = tuple(address.split("/"))
        update = self._update("scale", request, [path])
        steps = Reloader(update, ProcessReplacer(update)).scale(path, count)
        update.steps = self._recording_size(address, steps)
        return update

    def _recording_size(self, address: str, steps: Steps[None]) -> Steps[None]:
        """Before a group is first scaled, it has the size that the tree file states."""
        with suppress(KeyError):  # the steps report that there is no such child
            group = spec_at(expanded(self._supervisors.tree), tuple(address.split("/")))
            if is_replica_group(group):
                self._supervisors.file_sizes.setdefault(address, len(group.children))
        yield from steps

    def _ending_scaling(self, steps: Steps[None]) -> Steps[None]:
        """A complete reload gives each group the size that the tree file states."""
        yield from steps
        self._supervisors.file_sizes.clear()

    def _reload(self, request: requests.Update, code: requests.UpdateCode | None) -> Update:
        """Raises ValueError if the tree cannot be reloaded now."""
        tree = request.tree
        supervisors = self._supervisors
        assert tree is not None
        self._check_no_deploy()  # the changes were shown for a tree that may not stay
        if any(map(_is_reload, self._current)):
            raise ValueError("another reload is running")
        is_as_started = request.seen == digest(self.as_started())
        # The command has compared its file with one of two views of the tree. Neither is current.
        if not is_as_started and request.seen != digest(supervisors.tree):
            raise ValueError("the tree has changed since `otp diff`; check the changes again")
        if supervisors.find("/") is None:
            raise ValueError("the tree is not running; try again later")
        if problem := tree_problem(tree):
            raise ValueError(problem)

        def running() -> WireSupervisor:  # members of replica groups change one by one
            return self.as_started() if is_as_started else expanded(supervisors.tree)

        def changes() -> list[AnyChange]:
            supervisors.declare(running())
            return plan(supervisors.tree, tree)

        planned = plan(running(), tree)
        paths = changed_children(planned)
        lacking: set[str] = set()
        # Even without `--new-code`, an added child needs the code on disk if its class is new.
        if not code and supervisors.releases is not None and not self._no_sources:
            from otp.updates.added_code import lacking_code

            lacking = lacking_code(supervisors.releases, planned)
            if lacking:
                code = requests.UpdateCode(request, skip_data_check=False)
        # If no child gets its code from a release, a plain reload does all that is needed.
        if code and self._uses_code(tree):
            releases = self._releases()
            from otp.updates.new_code import CodeReloader

            update = self._update("reload", request, paths)
            change, durable = _code_parts(update, releases, DeployInfo("reload"), code)
            reloader = CodeReloader(update, change, durable)
            if lacking:
                steps = reloader.reload_adding(lacking, tree, changes, self._trees)
            else:
                steps = reloader.reload(tree, changes, self._trees)
            update.steps = change.run(steps)
            return update
        update = self._update("reload", request, paths)
        update.steps = Reloader(update, ProcessReplacer(update)).reload(changes)
        return update

    def _deploy(self, request: requests.Deploy | requests.Rollback) -> Update:
        releases = self._releases()
        from otp.updates.deploy import Deployer

        self._check_no_deploy()
        if self._supervisors.find("/") is None:
            raise ValueError("the tree is not running; try again later")
        info = DeployInfo(
            "rollback" if isinstance(request, requests.Rollback) else "deploy",
            dry_run=request.dry_run,
        )
        update = self._update(info.kind, request, paths=[()])
        change, durable = _code_parts(update, releases, info, request)
        assert self._migrations is not None, "the node has releases"
        deployer = Deployer(update, change, durable, self._migrations)
        if isinstance(request, requests.Rollback):
            # Only a remembered folder is left to go back to, and no earlier update can change that.
            # `previous` raises if there is none.
            if not (releases.table.history or releases.table.has_new_code or self._current):
                releases.memory.previous()  # a refusal must not count as a failed update
            update.steps = change.run(deployer.rollback(self._trees))
            return update
        if request.folder and ("\0" in request.folder or not request.folder.startswith("/")):
            raise ValueError(f"{request.folder!r} is not an absolute path; nothing was changed")
        if request.tree and (problem := tree_problem(request.tree)):
            raise ValueError(f"{problem}; nothing was changed")
        update.steps = change.run(deployer.deploy(request, self._trees))
        return update

    def _followers(self, paths: Sequence[Path]) -> list[Path]:
        if not has_group(self._supervisors.tree):
            return []
        root = as_declared(expanded(self._supervisors.tree))
        found = followers(root, {"/".join(path) for path in paths})
        return [tuple(address.split("/")) for address in found]

    def _check_no_deploy(self) -> None:
        for update in self._current:
            if update.is_deploy_or_rollback and not update.is_dry_run:
                advice = update.info.advice("use `otp wait` or `otp cancel`")
                raise ValueError(f"a {update.kind} is already running; {advice}")

    def _releases(self) -> ReleaseManager:
        """Raises ValueError if the node cannot load new code."""
        releases = self._supervisors.releases
        if releases is None or self._no_sources:
            raise ValueError(self._no_sources or NO_SOURCES)
        return releases

    def _has_code(self, path: Path) -> bool:
        above = self._supervisors.at("/".join(path[:-1]))
        # A key or dynamic child is not declared, so its supervisor's template decides.
        if above is not None and above.spec.strategy == "simple_one_for_one":
            return self._uses_code(above.spec)
        spec = self._supervisors.declared_at("/".join(path))
        return spec is not None and self._uses_code(spec)

    def _uses_code(self, spec: WireChild | WireSupervisor) -> bool:
        """Whether new code concerns this child. Programs outside a release read their own files."""
        if isinstance(spec, WireSupervisor):
            return any(map(self._uses_code, spec.children))
        releases = self._supervisors.releases
        return spec.kind != "program" if releases is None else releases.includes(spec)

    @cached_property
    def _trees(self) -> TreeHistory:
        from otp.updates.deploy_plan import TreeHistory

        return TreeHistory()

    # ------------------------------------------------------------ scheduling

    @critical
    def _begin_next(self) -> None:
        for update in list(self._current):
            if update.info.state != "waiting":
                continue
            earlier = self._current[: self._current.index(update)]
            if not any(_conflict(update, other) for other in earlier):
                self._outdate_earlier(update, also_failures=False)
                update.begin()

    def _outdate_earlier(self, update: Update, *, also_failures: bool) -> None:
        for other in self._ended:
            if self._follows(update, other) and (also_failures or other.info.state != "failed"):
                self._outdated.add(other)

    def _follows(self, update: Update, earlier: Update) -> bool:
        """Whether an update takes the place of one that has ended."""
        if update.is_dry_run:
            return False
        # Restarting one child does not make up for a failed deploy.
        if earlier.is_deploy_or_rollback:
            return update.is_deploy_or_rollback or (earlier.info.state != "failed")
        has_failed = earlier.info.state == "failed" and earlier.kind != "scale"
        if has_failed and update.kind == "scale":
            return False  # scaling repairs nothing, and an autoscaler must not silence the warning
        # Any reload continues an earlier one. Other updates need a child in common.
        return (_is_reload(update) and _is_reload(earlier)) or _share(update, earlier)

    @critical
    def _changed(self, update: Update) -> None:
        self._reactor.at_end_of_round(Contained(self._answer_watchers))
        if not update.info.has_ended:
            return
        update.progress.info = replace(update.info, ended=time.time(), is_reload=_is_reload(update))
        self._current.remove(update)
        # No sooner: an alert would say that all is well while another attempt is still running.
        if update.info.state in ("done", "failed"):
            self._outdate_earlier(update, also_failures=True)
        if len(self._ended) == UPDATES_MAX:  # failures are warnings, so they are forgotten last
            self._ended.remove(min(self._ended, key=self._is_warning))
        self._ended.append(update)
        if update.is_dry_run:  # its failure is no warning about the node
            self._outdated.add(update)
        if update.kind != "restart":
            self._reloaded()
        self._outdated.intersection_update(self._ended)
        if self._supervisors.singletons is not None:
            self._supervisors.singletons.update_ended()
        self._begin_next()

    def _is_warning(self, update: Update) -> bool:
        return update.info.state == "failed" and update not in self._outdated

    def _answer_watchers(self) -> None:
        watchers = list(self._watchers)
        self._watchers.clear()
        for update, request, respond in watchers:
            # The watcher has not seen this version yet, or no further one will come.
            if update.info.has_ended or update.info.version > request.version:
                with contained(failing(respond)):
                    respond(
                        replace(update.info, news=tuple(update.progress.events[request.news :]))
                    )
            else:
                self._watchers.append((update, request, respond))

    def _all(self) -> Iterator[Update]:
        yield from self._ended
        yield from self._current

    def _find(self, id: str) -> Update | None:
        return next((update for update in self._all() if update.info.id == id), None)


def _code_parts(
    update: Update,
    releases: ReleaseManager,
    info: DeployInfo,
    request: requests.UpdateCode | requests.Deploy | requests.Rollback,
) -> tuple[CodeChange, DurableSteps]:
    """Builds the parts that every update with new code needs."""
    from otp.updates.code_change import CodeChange
    from otp.updates.durable import DurableSteps

    change = CodeChange(update, releases, info)
    return change, DurableSteps(update, change, skip_data_check=request.skip_data_check)


def _is_reload(update: Update) -> bool:
    return update.kind == "reload"


def _conflict(first: Update, other: Update) -> bool:
    """Whether the later of two updates waits. A reload sets the number of all replicas."""
    if first.is_deploy_or_rollback or other.is_deploy_or_rollback:  # it covers the whole tree
        return True
    if first.loads_code and other.loads_code:  # the undo of either restores all pins
        return True
    return {first.kind, other.kind} == {"reload", "scale"} or _share(first, other)


def _share(first: Update, other: Update) -> bool:
    """Whether two updates have a child in common."""
    own = {*first.paths, *first.followers}
    others = {*other.paths, *other.followers}
    return any(
        path[:length] in theirs
        for paths, theirs in ((own, others), (others, own))
        for path in paths
        for length in range(len(path) + 1)
    )
