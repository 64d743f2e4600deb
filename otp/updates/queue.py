"""All updates of a node: which of them runs, who waits for their news, and how they have ended."""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from functools import cached_property
from typing import TYPE_CHECKING, TypeVar

from msgspec.structs import replace

from otp.core import requests
from otp.core.frames import Failure
from otp.core.requests import DeployInfo, ReleaseInfo, Reloaded, UpdateInfo, WatchUpdate
from otp.core.tree import WireChild, WireSupervisor
from otp.spec.diff import AnyChange, Path, changed_children, digest, overlap, parse_count, plan
from otp.spec.replicas import expanded
from otp.spec.rules import tree_problem
from otp.supervisor.spawner import Spawner
from otp.supervisor.started_with import as_started
from otp.supervisor.supervisor import Respond, SupervisorRunner
from otp.updates.reload import ReloadUpdate, ScaleUpdate
from otp.updates.restart import RestartUpdate
from otp.updates.update import Update

if TYPE_CHECKING:  # only a node with releases has these modules, so `_releases` precedes imports
    from otp.supervisor.release_manager import Releases
    from otp.updates.deploy_plan import TreeHistory

U = TypeVar("U", bound=Update)
AnyUpdate = requests.Update | requests.UpdateCode | requests.Deploy | requests.Rollback

UPDATES_MAX = 100
"""The limit of updates that run or wait, and of those that are remembered after their end."""
WATCHERS_MAX = 1_000
"""The limit of requests that wait for news. The oldest are dropped: their senders may be gone."""
NO_SOURCES = (
    "the node has not saved its sources; pass `release=` with the app's folder to `otp.start`"
)


class UpdateQueue:
    """An update waits for earlier ones with which it shares a child. Others run side by side.

    `reloaded` is called when the declared tree may have changed. `no_sources` explains a failure to
    save the first release.
    """

    def __init__(
        self,
        spawner: Spawner,
        supervisors: SupervisorRunner,
        reloaded: Callable[[], None],
        no_sources: str = "",
    ) -> None:
        self._reactor, self._spawner, self._supervisors = supervisors.reactor, spawner, supervisors
        self._reloaded = reloaded
        self._no_sources = no_sources
        self._current: list[Update] = []
        self._ended: deque[Update] = deque(maxlen=UPDATES_MAX)
        self._outdated: set[Update] = set()  # ended, and a later one has had the same child
        self._watchers: deque[tuple[Update, WatchUpdate, Respond]] = deque(maxlen=WATCHERS_MAX)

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
        self._current.append(update)
        info = update.info
        self._begin_next()
        return info

    def reload(self, request: requests.Reload, respond: Respond) -> None:
        """Answers the request of an older command, when the reload has ended."""

        def news(info: UpdateInfo) -> None:
            if info.has_ended:
                respond(Reloaded(info.changes, info.done, info.problem))
            else:
                self.watch(WatchUpdate(info.id, info.version), news)

        if request.seen != digest(self._supervisors.tree):  # it does not know all fields
            respond(Reloaded(0, 0, "this command is older than the node; upgrade it"))
            return
        id = f"reload-{self._reactor.now()}"
        news(self.begin(requests.Update(id, tree=request.tree, seen=request.seen)))

    def watch(self, request: WatchUpdate, respond: Respond) -> None:
        """Responds when there is something new about an update."""
        if (update := self._find(request.id)) is None:
            respond(Failure("noproc", f"the update {request.id}"))
        else:
            self._watchers.append((update, request, respond))
            self._reactor.at_end_of_round(self._answer_watchers)

    def cancel(self, id: str) -> UpdateInfo | Failure:
        """Ends an update after its current process."""
        if (update := self._find(id)) is None:
            return Failure("noproc", f"the update {id}")
        update.cancel("a request")
        return update.info

    def stopping(self, path: Path) -> None:
        """A request stops this child: all updates that include it end."""
        for update in self._current[::-1]:  # those that wait must not begin meanwhile
            if not path or any(overlap(path, other) for other in update.paths):
                update.cancel("`otp stop`", path)

    def infos(self) -> list[UpdateInfo]:
        """The answer to `ListUpdates`."""
        return [update.info for update in self._all() if update not in self._outdated]

    def describe_releases(self, request: requests.GetReleases, respond: Respond) -> None:
        """Responds with the `ReleaseInfo`."""
        try:
            releases = self._releases()
        except ValueError as error:
            respond(ReleaseInfo(problem=str(error)))
            return
        from otp.updates.release_info import describe_releases

        is_deploying = any(one.info.deploy and not _is_dry_run(one) for one in self._current)
        root = self._supervisors.at("")
        describe_releases(
            releases, root, respond, compare=request.compare, is_deploying=is_deploying
        )

    def as_started(self) -> WireSupervisor:
        """The declared tree, with the values of env files that its processes have."""
        processes = self._spawner.processes.values()
        running = {one.address: one for one in processes if not self._supervisors.is_second(one)}
        return as_started(self._supervisors.tree, running, self._supervisors.folder)

    # ------------------------------------------------------------ new updates

    def _new_update(self, request: AnyUpdate) -> Update:
        """Raises ValueError if the request is refused."""
        if isinstance(request, requests.Deploy | requests.Rollback):
            return self._deploy(request)
        plain = request.update if isinstance(request, requests.UpdateCode) else request
        code = request if isinstance(request, requests.UpdateCode) else None
        if plain.tree:
            return self._reload(plain, code)
        if plain.scale:
            return self._scale(plain)
        return self._restart(plain, code)

    def _update(
        self,
        kind: type[U],
        request: requests.Update | requests.Deploy | requests.Rollback,
        paths: Sequence[Path],
    ) -> U:
        if len(self._current) >= UPDATES_MAX:
            raise ValueError(
                f"{UPDATES_MAX} updates are already running or queued; see `otp status` "
                "and `otp cancel`"
            )
        return kind(
            request.id, paths, request.pause, self._spawner, self._supervisors, self._changed
        )

    def _restart(self, request: requests.Update, code: requests.UpdateCode | None) -> Update:
        groups = [[tuple(one.split("/")) for one in group] for group in request.restart if group]
        paths = [path for group in groups for path in group]
        if code and any(map(self._has_code, paths)):
            releases = self._releases()
            from otp.updates.new_code import CodeRestartUpdate

            loading = self._update(CodeRestartUpdate, request, paths)
            steps = loading.restart(groups, rolling=request.rolling)
            loading.skips_data_check = code.skip_data_check
            loading.set_up(releases, DeployInfo("restart"), steps)
            return loading
        update = self._update(RestartUpdate, request, paths)
        update.course = update.steps(groups, rolling=request.rolling)
        return update

    def _scale(self, request: requests.Update) -> Update:
        assert request.scale is not None
        address, count = request.scale
        parse_count(count)
        update = self._update(ScaleUpdate, request, [tuple(address.split("/"))])
        update.course = update.steps(lambda: update.plan(count))
        return update

    def _reload(self, request: requests.Update, code: requests.UpdateCode | None) -> Update:
        """Raises ValueError if the tree cannot be reloaded now."""
        tree, supervisors = request.tree, self._supervisors
        assert tree is not None
        self._check_no_deploy()  # the changes were shown for a tree that may not stay
        if any(map(_is_reload, self._current)):
            raise ValueError("another reload is running")
        is_as_started = request.seen == digest(self.as_started())
        if not is_as_started and request.seen != digest(supervisors.tree):
            raise ValueError("the tree has changed since `otp diff`; check the changes again")
        if supervisors.find("/") is None:
            raise ValueError("the tree is not running; try again later")
        if problem := tree_problem(tree):
            raise ValueError(problem)

        def running() -> WireSupervisor:  # members of replica groups change one by one
            return self.as_started() if is_as_started else expanded(supervisors.tree)

        def changes() -> list[AnyChange]:
            supervisors.tree = running()
            return plan(supervisors.tree, tree)

        paths = changed_children(plan(running(), tree))
        if code and self._uses_code(tree):
            releases = self._releases()
            from otp.updates.new_code import CodeReloadUpdate

            loading = self._update(CodeReloadUpdate, request, paths)
            steps = loading.reload(tree, changes, self._trees)
            loading.skips_data_check = code.skip_data_check
            loading.set_up(releases, DeployInfo("reload"), steps)
            return loading
        update = self._update(ReloadUpdate, request, paths)
        update.course = update.steps(changes)
        return update

    def _deploy(self, request: requests.Deploy | requests.Rollback) -> Update:
        releases = self._releases()
        from otp.updates.deploy import NO_HISTORY, DeployUpdate

        self._check_no_deploy()
        if self._supervisors.find("/") is None:
            raise ValueError("the tree is not running; try again later")
        update = self._update(DeployUpdate, request, [()])
        update.skips_data_check = request.skip_data_check
        if isinstance(request, requests.Rollback):
            if not (releases.table.history or releases.table.is_mixed or self._current):
                raise ValueError(NO_HISTORY)
            steps = update.rollback(self._trees)
            update.set_up(releases, DeployInfo("rollback", request.dry_run), steps)
            return update
        if request.folder and ("\0" in request.folder or not request.folder.startswith("/")):
            raise ValueError(f"{request.folder!r} is not an absolute path; nothing was changed")
        if request.tree and (problem := tree_problem(request.tree)):
            raise ValueError(f"{problem}; nothing was changed")
        steps = update.deploy(request, self._trees)
        update.set_up(releases, DeployInfo("deploy", request.dry_run), steps)
        return update

    def _check_no_deploy(self) -> None:
        for update in self._current:
            if update.info.deploy and _is_deploy(update) and not _is_dry_run(update):
                kind = update.info.deploy.kind
                raise ValueError(f"a {kind} is already running; use `otp wait` or `otp cancel`")

    def _releases(self) -> Releases:
        """Raises ValueError if the node cannot load new code."""
        releases = self._supervisors.releases
        if releases is None or self._no_sources:
            raise ValueError(self._no_sources or NO_SOURCES)
        return releases

    def _has_code(self, path: Path) -> bool:
        above = self._supervisors.at("/".join(path[:-1]))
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

    # ------------------------------------------------------------ their course

    def _begin_next(self) -> None:
        for update in list(self._current):
            if update.info.state != "waiting":
                continue
            earlier = self._current[: self._current.index(update)]
            if not any(_conflict(update, one) for one in earlier):
                self._outdated |= {one for one in self._ended if self._follows(update, one)}
                update.begin()

    def _follows(self, update: Update, earlier: Update) -> bool:
        """Whether an update takes the place of one that has ended."""
        if _is_dry_run(update):
            return False
        if _is_deploy(earlier):  # restarting one child does not make up for a failed deploy
            return _is_deploy(update) or (earlier.info.state != "failed")
        is_failed_deploy = earlier.info.state == "failed" and type(earlier) is not ScaleUpdate
        if is_failed_deploy and type(update) is ScaleUpdate:
            return False  # scaling repairs nothing, and an autoscaler must not silence the warning
        return (_is_reload(update) and _is_reload(earlier)) or _share(update, earlier)

    def _changed(self, update: Update) -> None:
        self._reactor.at_end_of_round(self._answer_watchers)
        if not update.info.has_ended:
            return
        update.info = replace(update.info, ended=time.time(), is_reload=_is_reload(update))
        self._current.remove(update)
        if len(self._ended) == UPDATES_MAX:  # failures are warnings, so they are forgotten last
            self._ended.remove(min(self._ended, key=self._is_warning))
        self._ended.append(update)
        if _is_dry_run(update):  # its failure is no warning about the node
            self._outdated.add(update)
        if isinstance(update, ReloadUpdate):
            self._reloaded()
        self._outdated.intersection_update(self._ended)
        self._begin_next()

    def _is_warning(self, update: Update) -> bool:
        return update.info.state == "failed" and update not in self._outdated

    def _answer_watchers(self) -> None:
        watchers = list(self._watchers)
        self._watchers.clear()
        for update, request, respond in watchers:
            if update.info.has_ended or update.info.version > request.version:
                respond(replace(update.info, news=tuple(update.news[request.news :])))
            else:
                self._watchers.append((update, request, respond))

    def _all(self) -> Iterator[Update]:
        yield from self._ended
        yield from self._current

    def _find(self, id: str) -> Update | None:
        return next((update for update in self._all() if update.info.id == id), None)


def _is_deploy(update: Update) -> bool:
    return update.info.deploy is not None and update.info.deploy.kind in ("deploy", "rollback")


def _is_dry_run(update: Update) -> bool:
    return update.info.deploy is not None and update.info.deploy.dry_run


def _is_reload(update: Update) -> bool:
    deploy = update.info.deploy
    return type(update) is ReloadUpdate or (deploy is not None and deploy.kind == "reload")


def _conflict(one: Update, other: Update) -> bool:
    """Whether the later of two updates waits. A reload sets the number of all replicas."""
    both = (one, other)
    if any(map(_is_deploy, both)) or all(update.info.deploy for update in both):
        return True
    return (any(map(_is_reload, both)) and ScaleUpdate in map(type, both)) or _share(one, other)


def _share(one: Update, other: Update) -> bool:
    """Whether two updates have a child in common."""
    own, others = {*one.paths}, {*other.paths}
    return any(
        path[:length] in theirs
        for paths, theirs in ((own, others), (others, own))
        for path in paths
        for length in range(len(path) + 1)
    )
