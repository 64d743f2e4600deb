"""Runs a node's singletons: connects its lease to its supervisors and its mailroom.

Each round of the lease holder asks for a `claim`, and answers it with a board. After each board and
each change in the tree, `_reconcile` starts and stops children to match what the node holds. The
decisions are in `placement` and `jobs`.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Final, Protocol

from msgspec.structs import replace

from otp.cluster.board import Board, Claim
from otp.cluster.discovery import Discovery
from otp.cluster.jobs import GIVEN_UP, Jobs
from otp.cluster.local import LocalSingletons, has_keys, is_scheduled, ordinary_jobs
from otp.cluster.moves import REASONS, Moves
from otp.cluster.placement import Local, Placement, State
from otp.cluster.reach import Reach
from otp.cluster.report import Reporter
from otp.cluster.risk import LeaseRisk, size_notes
from otp.cluster.session import Listener, Session, member_of
from otp.cluster.time_zones import zone_notes
from otp.core.loop.contained_reactor import contained_callbacks
from otp.core.loop.containment import contained_calls, critical
from otp.core.loop.reactor import Reactor, Timer
from otp.core.protocol.frames import Failure, NodeConfig
from otp.core.protocol.key_slots import slot_of
from otp.core.reports import NodeFault, Report, RunSkipped
from otp.core.requests import Condition
from otp.core.system.kill_switch import Guard, KillSwitch
from otp.core.views.cluster import ClusterView, NodeReport
from otp.jobs.history import JobHistory
from otp.jobs.schedules import run_job
from otp.spec.diff import is_job
from otp.supervisor.calls import Respond
from otp.supervisor.events import Activate, ChildTree
from otp.supervisor.running import RunningSupervisor
from otp.supervisor.supervisor import SupervisorRunner
from otp.telemetry.cluster_health import own_conditions
from otp.updates.replace import error_word

CLAIM_SECONDS_MAX: Final = 2.0
"""How long `otp start` waits for the record store, before it leaves the child as a standby."""
CLAIM_ROUNDS: Final = 3
"""The time of so many rounds is added: one may be under way, and the next may lose a race."""
SLOW_CLAIM_SECONDS_MAX: Final = 10.0
"""The limit of that sum."""
REJOIN_SECONDS: Final = 0.1
"""How often a node without a lease checks whether its old processes have exited."""
STARTABLE: Final = ("standby", "finished", "stopped", "gave_up", "start_failed")
"""The states in which a request can start a singleton."""


class Routes(Protocol):
    """Tells the mailroom which singletons exist, and which of them this node holds."""

    peer_boards: dict[str, str]
    connected: set[str]

    def update(
        self,
        specs: Mapping[str, ChildTree],
        *,
        session: str,
        members: Mapping[str, str],
        held: Mapping[str, int],
        board_id: str,
    ) -> None: ...

    def discover(self, found: dict[str, str]) -> None: ...


class _StartByHand:
    """A request that makes the node a candidate until it is answered."""

    def __init__(self, address: str, start: Callable[[], None]) -> None:
        self.address = address
        self.is_claimed = False
        self._start: Callable[[], None] | None = start

    def start_once(self) -> None:
        start = self._start
        self._start = None
        if start is not None:
            start()


class ClusterManager:
    """The cluster's part of one node. `ask` sends a request to the node itself.

    The arguments with defaults are its ways to the outside, which a simulation replaces.
    """

    def __init__(
        self,
        config: NodeConfig,
        supervisors: SupervisorRunner,
        *,
        routes: Routes,
        ask: Callable[[Any, Respond], None],
        report: Callable[[Report], None],
        history: JobHistory,
        new_session: Callable[[NodeConfig, Reactor, Listener], Session] = Session,
        new_switch: Callable[[], KillSwitch] = KillSwitch,
        new_reporter: Callable[..., Reporter] = Reporter,
        wall_clock: Callable[[], float] = time.time,
    ) -> None:
        assert config.cluster is not None
        self._config = config
        self.lease = config.cluster.lease
        self._reactor = supervisors.reactor
        self._supervisors = supervisors
        self._tree = supervisors.tree
        self._routes = routes
        self._report = report
        self._new_switch = new_switch
        self._wall_clock = wall_clock
        self._local = LocalSingletons(supervisors)
        self._placement = Placement(config.name, self.lease)
        self._jobs = Jobs(skipped=self._skipped)
        self._moves = Moves(config.name)
        self._reach = Reach(config.name, config.peers, discovers=config.cluster.discover)
        self._discovers = config.cluster.discover
        self._is_on_kubernetes = bool(config.cluster.kubernetes)
        self._discovery = Discovery(member_of(config), encrypted=config.is_encrypted)
        self._session = new_session(config, self._reactor, self)
        self._history = contained_calls(history)
        history.publish = self._session.poke
        self._switch = new_switch()
        timers = contained_callbacks(self._reactor)
        self._reporter = contained_calls(
            new_reporter(
                timers, supervisors, ask, changed=self._session.poke, run_dir=config.run_dir
            )
        )
        self._board = Board()
        self._last_claim = Claim()
        self._has_lease = False
        self._renewed_at: float | None = None
        self._risk = LeaseRisk(self.lease)
        self._risk_timer: Timer | None = None
        self._leases_lost = 0
        self._activating: set[str] = set()
        self._by_hand: list[_StartByHand] = []
        self._claimed_at = 0.0
        self._round_seconds = 0.0  # from the last answered claim to its board

    def start(self) -> None:
        """Joins the cluster. The node does not wait for that."""
        self._join()
        self._each_minute()

    def close(self) -> None:
        """Leaves the cluster. If a singleton still has a process, the lease has to expire."""
        self._session.close(is_reaped=not self._busy())
        self._switch.close()

    def _join(self) -> None:
        # A new session frees the slots of the old one, so their processes must be gone.
        if self._busy():
            self._reactor.after(REJOIN_SECONDS, self._join)
            return
        self._switch.close()
        try:
            self._switch = self._new_switch()
            self._session.start(self._switch)
        except OSError as error:
            self._log(f"cannot start the lease holder: {error}; trying again in {self.lease:g} s")
            self._reactor.after(self.lease, self._join)

    def _each_minute(self) -> None:
        self._session.poke()  # a job may be due
        self._reactor.after(60 - self._wall_clock() % 60, self._each_minute)

    # ------------------------------------------------------------ called by the session

    def claim(self) -> Claim:
        """Returns what the node asks for in this round, and gives up all other slots."""
        self._claimed_at = self._reactor.now()
        self._last_claim = self._placement.claim(self._read(), self._board, self._reactor.now())
        self._update_routes()
        for request in self._by_hand:
            request.is_claimed = True
        jobs = {}
        for address in filter(self.may_start, self._last_claim.wants):
            jobs.update(self._local.scheduled(address))
        runs = self._jobs.claim(jobs, self._board, self._session.id, self._wall_clock())
        report = self._reporter.current
        if not self._config.listen:
            # Anything finer would make each round a change, which wakes all other nodes.
            report = replace(report, minute=int(self._wall_clock()) // 60)
        return replace(
            self._last_claim,
            runs=runs,
            jobs=self._history.unshared() or {},
            peer_boards=self._routes.peer_boards,
            report=report,
        )

    def board_received(self, board: Board) -> None:
        """Acts on the answer to the latest claim."""
        if not self._switch.is_armed:
            return  # the lease holder has died since it sent this
        now = self._reactor.now()
        self._round_seconds = now - self._claimed_at
        self._risk.store_answered(now)
        own = board.members.get(self._session.id)
        before = self._board.members.get(self._session.id)
        if own is not None and (before is None or own.beat != before.beat):
            self._renewed(now)
        self._board = board
        self._has_lease = own is not None
        if self._discovers:
            found = self._discovery.observe(board, self._session.id, self._routes.connected)
            self._routes.discover(found)
        # A node without `listen` expects no connections, and one that boots has none yet.
        can_connect = self._config.listen and self._supervisors.at("") is not None
        specs = self._local.specs if can_connect else {}
        self._reach.observe(board, specs, self._routes.connected, now)
        self._mark_standbys()
        self._placement.granted({} if own is None else own.holds)
        for move in self._moves.observe(board, self._session.id, now):
            spec = self._local.specs.get(move.address)
            what = "keys moved" if spec is not None and has_keys(spec) else "moved"
            why = REASONS[move.reason].format(move.source)
            self._log(f"{what} here from node {move.source}: {why}", move.address)
        self._history.board_received(board.jobs)
        for address in filter(self.singleton_of, self._jobs.ran_elsewhere(board)):
            self._supervisors.child(address).forget_failure()
        for address in self._jobs.granted(board):
            self._run_job(address)
        for request in [request for request in self._by_hand if request.is_claimed]:
            request.start_once()
        self._reconcile()

    def _renewed(self, now: float) -> None:
        self._renewed_at = now
        self._risk.renewed(now)
        if self._risk_timer is not None:
            self._risk_timer.cancel()
        self._risk_timer = self._reactor.after(self._risk.begins_at - now, self._renewal_overdue)

    def _renewal_overdue(self) -> None:
        if line := self._risk.overdue(self._reactor.now()):
            self._log(line)

    def problem_changed(self, text: str) -> None:
        """Logs an outage of the record store or a refusal, and its end."""
        self._risk.store_failed(text)
        self._log(text or "the record store is available again")

    def hindrance_changed(self, text: str) -> None:
        """Keeps the text in case a renewal becomes overdue."""
        if text != self._risk.hindrance:  # only an answer changes it
            self._risk.store_answered(self._reactor.now())
        self._risk.hindrance = text

    def deadline_near(self, seconds_left: float) -> None:
        """Lets the singletons shut down before the kernel kills them."""
        self._placement.is_expiring = True
        self._history.lease_ending()
        self._renewal_overdue()
        if self._busy():
            self._log(f"the lease ends in {seconds_left:.1f} s; stopping this node's singletons")
        self._reconcile()

    def lease_renewed(self) -> None:
        """Starts the singletons again, after a renewal at the last moment."""
        self._placement.is_expiring = False
        self.tree_changed()

    def lease_lost(self, reason: str) -> None:
        """Begins a new session, once the old one's processes have exited."""
        if self._risk_timer is not None:
            self._risk_timer.cancel()
        text = f"lost its lease: {reason}; its singletons are on standby until it has a new one"
        if explanation := self._risk.lost(self._reactor.now()):
            text += f"; {explanation}"
        self._log(text)

        self._switch.close()
        self.check_lease()
        self._placement.lease_lost()
        self._reactor.after(self._session.retry_seconds, self._join)

    # ------------------------------------------------------------ see `Singletons`

    def singleton_of(self, address: str) -> str | None:
        return self._local.singleton_of(address)

    def may_start(self, address: str, key: str | None = None) -> bool:
        singleton = self.singleton_of(address)
        if singleton is None:
            return False  # a reload declares a new singleton only after this start
        parent = self._supervisors.child(singleton).parent
        if parent is None or (key is None and not parent.has_started):
            return False  # the start of its siblings must not wait for it
        slot = 0
        if key is not None and has_keys(self._local.specs[singleton]):
            slot = slot_of(key)
        now = self._reactor.now()
        return self._placement.may_start(singleton, now, slot) and self._switch.is_armed

    def guard(self, address: str) -> Guard:
        """Returns the kill switch and the fence for the next process at this address."""
        fence = self._board.version
        top = self._supervisors.at(self.singleton_of(address) or address)
        if top is None or has_keys(top.spec):  # each key moves by itself, and has its own fence
            return Guard(self._switch, fence)

        # A larger fence would lock out the siblings that are alive or starting.
        for supervisor in self._supervisors.all([top]):
            for sibling in supervisor.processes:
                if sibling.guard is not None:
                    return Guard(self._switch, sibling.guard.fence)
        return Guard(self._switch, fence)

    @critical
    def start_by_hand(
        self, address: str, start: Callable[[Respond], None], respond: Respond
    ) -> None:
        spec = self._local.specs[address]
        child = self._supervisors.child(address)
        # For a stopped job, it is a success that the node becomes a candidate again.
        must_run = is_job(spec) and child.is_enabled

        def answered(answer: Any) -> None:
            self._by_hand.remove(request)
            if must_run:
                if child.is_standby:
                    answer = Failure("supervisor", f"standby: {self._why_no_run(address)}")
                elif isinstance(answer, Failure) and error_word(answer) == "start_failed":
                    self._pass_on(address, "start_failed")
            respond(answer)

        request = _StartByHand(address, partial(start, answered))
        self._by_hand.append(request)
        self._placement.try_again(address)
        if has_keys(spec) or self.may_start(address):
            request.start_once()
        else:
            self._session.poke()
            seconds = CLAIM_SECONDS_MAX + CLAIM_ROUNDS * self._round_seconds
            self._reactor.after(min(seconds, SLOW_CLAIM_SECONDS_MAX), request.start_once)

    def _why_no_run(self, address: str) -> str:
        for member in self._board.members.values():
            if self._has_lease and member.mask(address) and member.node != self._config.name:
                return f"the job runs on node {member.node}; start it there"
        return "this node does not hold the job; see `otp status --cluster`"

    def is_lease_ending(self) -> bool:
        return self._placement.is_expiring or not self._has_lease

    def check_lease(self) -> None:
        if not self._has_lease or self._switch.is_armed:
            return
        self._has_lease = False
        self._leases_lost += 1
        self._history.lease_ending()
        self._placement.lease_lost()
        self._update_routes()
        for address in self._busy():
            self._supervisors.make_standby(address, kill=True)

    def gave_up(self, supervisor: RunningSupervisor, id: str) -> None:
        address = self.singleton_of(supervisor.address_of(id))
        spec = supervisor.child(id).spec
        if address is None or (spec is not None and is_scheduled(spec)):
            return
        self._pass_on(address, "gave_up")

    def _pass_on(self, address: str, reason: State) -> None:
        """Stands back if there is another candidate. Otherwise that would only add downtime."""
        members = self._board.members.values()
        if any(address in member.wants and member.node != self._config.name for member in members):
            self._stand_back(address, reason)

    def update_ended(self) -> None:
        self._reporter.update_ended()

    def tree_changed(self) -> None:
        if self._tree is not self._supervisors.tree:
            self._jobs.take_over(
                filter(self.singleton_of, ordinary_jobs(self._tree)), self._wall_clock()
            )
            self._tree = self._supervisors.tree
            self._update_routes()  # at once, since new workers get the singletons' addresses
        self._reactor.at_end_of_round(self._reconcile)

    # ------------------------------------------------------------ starts and stops

    def _read(self) -> dict[str, Local]:
        singletons = self._local.read()
        for request in self._by_hand:
            local = singletons.get(request.address)
            if local is not None and local.state in STARTABLE:
                singletons[request.address] = replace(local, state="active")
        return singletons

    def _busy(self) -> list[str]:
        return [address for address, local in self._local.read().items() if local.busy]

    def _reconcile(self) -> None:
        now = self._reactor.now()
        singletons = self._read()
        for address, local in singletons.items():
            if local.busy and self._placement.must_stop(address, now):
                self._supervisors.make_standby(address, kill=False)
            elif local.state == "standby" and self.may_start(address):
                self._activate(address)
        self._update_routes()
        if self._placement.propose(singletons, self._board, now) != self._last_claim:
            self._session.poke()

    def _mark_standbys(self) -> None:
        """A finished singleton that the node has lost starts if it returns. A job never does."""
        specs = self._local.specs
        for address, local in self._read().items():
            child = self._supervisors.child(address)
            if is_job(specs[address]):
                child.set_standby(False)
            elif local.state == "finished" and address not in self._placement.held:
                child.set_standby(True)

    def _activate(self, address: str) -> None:
        child = self._supervisors.child(address)
        if child.parent is None or address in self._activating:
            return

        def answered(answer: Any) -> None:
            self._activating.remove(address)
            if isinstance(answer, Failure) and child.is_standby:
                self._stand_back(address, "start_failed")

        self._activating.add(address)
        self._supervisors.request(child.parent.pid, Activate(child.id), answered)

    @critical
    def _stand_back(self, address: str, reason: State) -> None:
        now = self._reactor.now()
        if not self._placement.must_stop(address, now):
            why = REASONS[reason].format(self._config.name)
            self._log(f"{why}; leaving it to the other nodes for {self.lease:g} s", address)
        self._placement.stand_back(address, reason, now)

    def _run_job(self, address: str) -> None:
        child = self._supervisors.child(address)
        if child.parent is not None and child.is_enabled and self.may_start(address):
            run_job(self._supervisors, child.parent, child.id, self._report)
        else:
            self._skipped(address, GIVEN_UP)

    def _skipped(self, address: str, why: str) -> None:
        self._report(
            RunSkipped(self._supervisors.display_path((address,)), self._wall_clock(), why)
        )

    def _update_routes(self) -> None:
        specs = self._local.specs
        members = {session: member.node for session, member in self._board.members.items()}
        held = {**self._placement.held}
        for address, spec in specs.items():
            if self._placement.is_expiring and has_keys(spec):
                held.pop(address, None)  # no key starts, so messages wait for the next holder
        self._routes.update(
            specs, session=self._session.id, members=members, held=held, board_id=self._board.id
        )

    # ------------------------------------------------------------ status and log

    def view(self) -> ClusterView:
        """Returns what this node knows about its cluster."""
        now = self._reactor.now()
        specs = self._local.specs
        members = {}
        holders: dict[str, dict[str, int]] = {}
        for member in self._board.members.values():
            members[member.node] = member.report or NodeReport()
            holds = self._placement.held if member.node == self._config.name else member.holds
            for address, mask in holds.items():
                holders.setdefault(address, {})[member.node] = mask.bit_count()
        found = self._discovery.still_running(self._routes.connected)
        return ClusterView(
            node=self._config.name,
            lease=self.lease,
            peers=tuple(dict.fromkeys((*self._config.peers, *found))),
            singletons=tuple(specs),
            keyed=tuple(address for address, spec in specs.items() if has_keys(spec)),
            members=members,
            holders=holders,
            has_lease=self._has_lease,
            age=None if self._renewed_at is None else now - self._renewed_at,
            store_error=self._session.problem or self._risk.cause,
            # From 0 on, since Prometheus sees no increase in the first value of a series.
            moves={
                address: dict.fromkeys(REASONS, 0) | self._moves.counts.get(address, {})
                for address in specs
            },
            leases_lost=self._leases_lost,
            silent=self._moves.silent(now),
            unconnected=self._reach.unconnected(self._routes.connected, now),
            dead_etcd=self._session.dead_etcd,
            discover=self._discovers,
        )

    def conditions(self) -> list[Condition]:
        """Returns the cluster's part of the answer to `GetConditions`."""
        time_of_day = self._wall_clock()
        notes = self._risk.notes(self._reactor.now(), time_of_day)
        if self._is_on_kubernetes:
            notes += size_notes(self._board)
        view = self.view()
        return [*own_conditions(view, time_of_day), *notes, *zone_notes(self._tree, view)]

    def _log(self, text: str, address: str = "") -> None:
        path = self._supervisors.display_path((address,)) if address else self._config.name
        self._report(NodeFault(path, self._wall_clock(), text))
