"""Keeps an update from taking a durable shard down, and from reporting success if it has.

Only working copies are protected, so an update can always replace those of a broken shard.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any

import msgspec

from otp.core.protocol.paths import is_within
from otp.core.text import shell_word
from otp.core.tree import FRONT, RECORDS, DurableConfig, WireSupervisor
from otp.spec.diff import AnyChange, Path, Replace
from otp.supervisor.events import ChildTree
from otp.telemetry.durable_health import CATCHING_UP, CheckStore, GetHealth, Health, PingShard
from otp.updates import failover
from otp.updates.drain import serves
from otp.updates.steps import Steps, T, UpdateAborted, aborting
from otp.updates.update import Update
from otp.updates.worker_call import call_worker

ANSWER_SECONDS_MAX = 10.0
"""The timeout of one query. A front needs 3 s if another node is frozen."""
STORE_REQUESTS = 5
"""The check of etcd gets this many times its `request_timeout`, if that is longer."""
REFUSE_AFTER_SECONDS = 6.0
"""How long an update waits until a copy may stop: the previous node may still be catching up."""
NEW_WRITER_SECONDS_MAX = 2.0
"""A shard that is without a writer for longer counts as broken."""
ROUND_TRIPS = 12
"""So many round trips are added to these two. A take-over needs eight, if no packet is lost."""
RETURN_SECONDS_MAX = 60.0
"""How long an update waits until a replaced shard serves."""
CATCH_UP_SECONDS_MAX = 600.0
"""The same while another copy serves, and the new process is still reading its log."""
FIRST_PAUSE_SECONDS = 0.01
PAUSE_SECONDS_MAX = 0.25
"""The pause between two health checks doubles up to this."""

Replaced = Mapping[Path, ChildTree | None]
"""The children that an update replaces, each with its new spec if it gets one."""
Interrupt = Callable[[], None]
"""Raises `UpdateAborted` if the update should no longer wait."""


def replaced_by(changes: Sequence[AnyChange]) -> Replaced:
    return {
        (*change.supervisor, change.spec.id): change.spec
        for change in changes
        if isinstance(change, Replace)
    }


class _Affected(msgspec.Struct, frozen=True):
    """A durable child, and the numbers of its running shards that are to be replaced."""

    address: str
    display_path: str
    copies: int
    shards: list[int]
    restarts_records: bool
    changes_store: bool
    store_seconds: float


class ShardGuard:
    """Delays replacing a shard's copy until the others can take over, then awaits its return."""

    def __init__(self, update: Update) -> None:
        self._update = update
        self._progress = update.progress
        self._supervisors = update.supervisors
        self._reactor = update.reactor
        self._run_dir = update.spawner.run_dir
        self._has_refused = False
        self._upgrading: Sequence[str] = ()

    def expect_upgrades(self, addresses: Sequence[str]) -> None:
        """Notes the children or shards whose class gets a new version."""
        self._upgrading = addresses

    def check(self, replaced: Replaced, interrupt: Interrupt) -> Steps[None]:
        """Refuses an update before its first change, if `replacing` would refuse a part of it."""
        try:
            with aborting():
                for child in list(self._affected(replaced)):
                    if child.copies > 1:
                        yield from self._await_safe_stop(child, interrupt)
        except UpdateAborted as error:
            raise UpdateAborted(error, error.state, outcome="nothing was changed") from None

    def replacing(self, replaced: Replaced, steps: Steps[T], interrupt: Interrupt) -> Steps[T]:
        """Takes the steps once that is safe, then waits for the shards that served before."""
        working = []
        for child in list(self._affected(replaced)):
            numbers = yield from self._await_safe_stop(child, interrupt)
            working += [(child, number) for number in numbers]
        result = yield from steps
        for child, number in working:
            yield from self._await_return(child, number, interrupt)
        return result

    def _affected(self, replaced: Replaced) -> Iterator[_Affected]:
        found: dict[str, tuple[DurableConfig | None, set[str]]] = {}
        for path, spec in replaced.items():
            above = self._supervisors.at("/".join(path[:-1]))
            # The path is one part of a durable child. Otherwise, durable children
            # may be at or below it.
            if above is not None and above.spec.durable:
                _, ids = found.setdefault(above.address, (above.spec.durable, set()))
                ids.add(path[-1])
            elif (top := self._supervisors.at("/".join(path))) is not None:
                for inner in self._supervisors.all([top]):
                    below = inner.address.split("/")[len(path) :]
                    new = inner.spec.durable if spec is None else _config_at(spec, below)
                    found[inner.address] = (new, {child.id for child in inner.spec.children})
        singletons = self._supervisors.singletons
        lease = 0.0 if singletons is None else singletons.lease
        for address, (new, ids) in found.items():
            group = self._supervisors.at(address)
            old = group.spec.durable if group else None
            if not (group and old and new and new.dir == old.dir):
                continue  # not durable, or the new tree gives up these copies on purpose
            running = ids & {process.spec.id for process in group.processes if serves(process)}
            if shards := [number for number in range(old.shards) if str(number) in running]:
                changes_store = _store_of(new) != _store_of(old)
                yield _Affected(
                    address,
                    display_path=group.path,
                    copies=old.copies,
                    shards=shards,
                    restarts_records=RECORDS in running,
                    changes_store=changes_store,
                    store_seconds=_store_seconds(old, lease),
                )

    # ------------------------------------------------------------ before

    def _await_safe_stop(self, child: _Affected, interrupt: Interrupt) -> Steps[list[int]]:
        """Returns the numbers of the shards whose copies work."""
        begun = self._reactor.now()
        extra_seconds = 0.0
        while True:
            health = yield from self._ask(child, FRONT, GetHealth())
            if isinstance(health, Health):
                shards = [health.shards[number] for number in child.shards]
                problem = yield from self._stop_problem(child, health)
                extra_seconds = ROUND_TRIPS * health.round_trip
                is_early = self._reactor.now() - begun < NEW_WRITER_SECONDS_MAX + extra_seconds
                is_changing = any(failover.is_changing_writer(health, shard) for shard in shards)
                # The copies may stop. But a shard that is between two writers first gets a moment,
                # or it would count as broken and lose its protection.
                if not (problem or (is_early and is_changing)):
                    return [shard.shard for shard in shards if failover.is_working(health, shard)]
            elif child.copies == 1:
                return []  # without its front, it serves nobody
            else:
                problem = f"its front cannot say whether other copies can take over ({health})"
            is_late = self._reactor.now() - begun >= REFUSE_AFTER_SECONDS + extra_seconds
            # The problem has not passed in time, or this update has waited in vain once before.
            if problem and (is_late or self._has_refused):
                self._has_refused = True  # an undo need not wait for each shard again
                raise UpdateAborted(
                    f"{child.display_path} cannot be replaced without an outage: {problem}; "
                    "try again when `otp status` no longer reports that"
                )
            yield from self._pause(child, begun, interrupt)

    def _stop_problem(self, child: _Affected, health: Health) -> Steps[str]:
        shards = [health.shards[number] for number in child.shards]
        writers = {shard.writer for shard in shards if failover.is_working(health, shard)}
        # Another copy needs the store to take over as writer, and `records` needs it to start.
        needs_store = health.node in writers or (writers and child.restarts_records)
        store_problem = ""
        # A new address or certificate for the store may be the very repair.
        if needs_store and child.copies > 1 and not child.changes_store:
            store = yield from self._ask(child, RECORDS, CheckStore(), child.store_seconds)
            if isinstance(store, Exception):
                store_problem = health.note or f"the record store cannot be checked: {store}"
            elif store.is_lost:  # the process `records` would refuse to start, even on a follower
                return str(store.problem)
            else:
                store_problem = store.problem or health.note
        for shard in shards:
            rises = any(is_within(f"{child.address}/{shard.shard}", a) for a in self._upgrading)
            if problem := failover.stop_problem(health, shard, store_problem, rises=rises):
                return problem
        return ""

    # ------------------------------------------------------------ afterwards

    def _await_return(self, child: _Affected, number: int, interrupt: Interrupt) -> Steps[None]:
        begun = self._reactor.now()
        # A child that was added or started by request does not return with its supervisor.
        while self._supervisors.at(child.address) is not None:
            limit = RETURN_SECONDS_MAX
            health = yield from self._ask(child, FRONT, GetHealth())
            # The front has answered, and knows this shard.
            if isinstance(health, Health) and number < len(health.shards):
                shard = health.shards[number]
                problem = failover.return_problem(health, shard)
                # Callers are served while this copy reads its log, so it may take much longer.
                if health.serves(shard) and shard.missing.get(health.node) == CATCHING_UP:
                    limit = CATCH_UP_SECONDS_MAX
                if shard.busy and not problem:  # a poll cannot tell slow methods from a hang
                    answer = yield from self._ask(child, FRONT, PingShard(number), limit)
                    problem = "it does not answer" if isinstance(answer, Exception) else ""
            else:
                problem = "its front does not answer for it"
            if not problem:
                return
            if self._reactor.now() - begun >= limit:
                raise UpdateAborted(
                    f"{child.display_path}/{number} does not serve {limit:g} s "
                    f"after its replacement: {problem}; see "
                    f"`otp logs {shell_word(child.display_path)}`"
                )
            yield from self._pause(child, begun, interrupt)

    # ------------------------------------------------------------ waiting

    def _ask(
        self, child: _Affected, id: str, request: Any, seconds: float = ANSWER_SECONDS_MAX
    ) -> Steps[Any]:
        """Returns the reply of one of the child's processes, or an exception."""
        to = f"{child.address}/{id}"
        return (yield partial(call_worker, self._reactor, self._run_dir, to, request, seconds))

    def _pause(self, child: _Affected, begun: float, interrupt: Interrupt) -> Steps[None]:
        interrupt()
        seconds = min(max(self._reactor.now() - begun, FIRST_PAUSE_SECONDS), PAUSE_SECONDS_MAX)
        if seconds == PAUSE_SECONDS_MAX:  # a shorter wait is part of any replacement
            self._update.current_child = child.display_path
            self._update.is_waiting = True
            self._show_wait(child)
        yield from self._update.sleep(seconds)

    def _show_wait(self, child: _Affected) -> None:
        info = self._progress.info
        is_shown = info.child == child.display_path and info.phase == "waiting"
        if not is_shown:  # showing it again would reset its clock
            self._progress.enter(tuple(child.address.split("/")), "waiting")


def _config_at(spec: ChildTree | None, path: Sequence[str]) -> DurableConfig | None:
    if not isinstance(spec, WireSupervisor):
        return None
    if not path:
        return spec.durable
    return _config_at(
        next((child for child in spec.children if child.id == path[0]), None), path[1:]
    )


def _store_seconds(config: DurableConfig, lease: float = 0.0) -> float:
    if config.kubernetes:
        return max(ANSWER_SECONDS_MAX, lease)
    request_timeout: float = (config.etcd or {}).get("request_timeout", 0.0)
    return max(ANSWER_SECONDS_MAX, STORE_REQUESTS * request_timeout)


def _store_of(config: DurableConfig) -> list[object]:
    etcd = config.etcd or {}
    reach = map(etcd.get, ("endpoints", "ca", "cert", "key"))
    return [config.records_file, config.kubernetes, *reach]
