"""Judges the status: runs faults that last, and compares "all is well" with what the kernels run.

The verdicts come from `status`, `judge_cluster` and `Reporter`, as in production.
"""

from __future__ import annotations

from functools import partial
from types import SimpleNamespace

from msgspec.structs import replace

from otp.client.control.status import status
from otp.cluster.report import Reporter
from otp.cluster.status import judge_cluster
from otp.core import requests
from otp.core.messages import NORMAL
from otp.core.tree import Backoff, WireChild, walk
from tests.otp.updates.simulated_node import CRASH
from tests.simulation.cluster.checks import KEYS, SINGLETONS, require, slot
from tests.simulation.cluster.machine import LEASE, NAMES
from tests.simulation.cluster.world import World

SUCCESS_WITHIN = 150.0
SKEW_MAX = 4.0
TEAM = ("team/one", "team/two")
SETTLE_SECONDS = 2.5 * LEASE
"""A lease expires, the next holder fails to start for a lease, and its report arrives."""
REPAIR_SECONDS = 170.0
"""The last backoff, the minute that ends a crash loop, and a run of the job."""
REPORT_SECONDS = 12.0
"""Nodes check their health less often than real ones, to save CPU time."""
FAULTS = ("no_store", "dead", "firewall", "broken", "stopped", "job_fails", "job_hangs")
"""The methods of `LastingWorld` that begin a fault on one node."""


def _answer(ask, request, respond):
    """Stands in for the mailroom and the disk."""
    match request:
        case requests.GetCallStats():
            respond([])
        case requests.GetCertificates():
            respond(requests.Certificates())
        case requests.GetReleases():
            respond(requests.ReleaseInfo())
        case _:
            ask(request, respond)


def status_of(node):
    def ask(request, timeout):
        answers = []
        _answer(node.ask, request, answers.append)
        return answers[0]

    return status(SimpleNamespace(ask=ask, run_dir=""))


def _for_lasting_faults(spec):
    if isinstance(spec, WireChild):
        if spec.schedule:
            return replace(spec, success_within=SUCCESS_WITHIN)
        return replace(spec, backoff=Backoff(initial=5, max=20))
    return replace(spec, children=tuple(map(_for_lasting_faults, spec.children)))


class LastingWorld(World):
    """Each fault lasts until `repair`."""

    late_seconds = 0.13 * LEASE
    """With more, a healthy member could look silent."""

    def __init__(self, seed, parts=None):
        super().__init__(seed, parts)
        self.discovers = False  # only `peers` tells a dead node from a retired one
        tree = _for_lasting_faults(self._tree(0))
        self._tree = lambda version: tree
        self._workers = [
            address
            for address, spec, above in walk(tree)
            if isinstance(spec, WireChild) and not above.per_key
            if address not in ("migrate", "job")
        ]
        self._target = self._dice.choice(self._workers)  # of the faults `broken` and `stopped`
        self._keys = KEYS if "rooms" in self._parts else ()
        self._is_broken_on = set()
        self._stopped = []
        self._job_faults = {}  # by the name of the node
        self._hung = []
        self._last_success = 0.0

    def new_reporter(self, reactor, supervisors, ask, **options):
        slow = SimpleNamespace(
            now=reactor.now, after=lambda _, check: reactor.after(REPORT_SECONDS, check)
        )
        return Reporter(slow, supervisors, partial(_answer, ask), **options)

    def start_node(self, name):
        super().start_node(name)
        self.nodes[name].kernel.is_broken = lambda process: (
            name in self._is_broken_on and process.address == self._target
        )

    def end_run(self, node, process):
        fault = self._job_faults.get(node.name)
        if fault == "hangs":
            self._hung.append((node, process))
        elif fault == "fails":
            node.kernel.exit(process, CRASH)
        else:
            if process in node.kernel.alive():
                self._last_success = self.clock.now()
            node.kernel.exit(process, NORMAL)

    def play(self):
        self.boot()
        for fault in self._dice.sample(FAULTS, self._dice.choice([1, 1, 2])):
            self.begin(fault, self._dice.sample(NAMES, self._dice.choice([1, 1, 2, 3])))
        self.watch()
        self.repair()

    def boot(self):
        self.start_nodes()
        self.wait(LEASE)

    def begin(self, fault, names):
        for name in names:
            if self.nodes[name].is_up:
                self.log(name, f">>> {fault} ({self._target})")
                getattr(self, fault)(self.nodes[name])
                self.wait(1)

    def watch(self):
        """Judges once things have settled, and again after the job could have become overdue."""
        for seconds in (SETTLE_SECONDS, SUCCESS_WITHIN - SETTLE_SECONDS + LEASE):
            self.wait(seconds)
            self._judge()

    def repair(self):
        self.log("all", ">>> repair")
        self._is_broken_on.clear()
        self._job_faults.clear()
        for node in self.nodes.values():
            node.cut_until = 0.0
            node.has_firewall = False
        for node, process in self._hung:
            node.kernel.exit(process, CRASH)
        for node, address in self._stopped:
            if node.is_up:
                self.checks.started_by_hand(node, address)
                self._ask_parent(node, requests.RestartChild, address)
        self._stopped.clear()
        self.start_nodes()
        self.wait(REPAIR_SECONDS)
        self._judge()
        for node in self.nodes.values():
            for found in self._verdicts(node):
                require(found.is_all_well, f"after the repair, node {node.name} says {found}")

    # ------------------------------------------------------------ faults

    def no_store(self, node):
        node.cut_until = float("inf")

    def dead(self, node):
        node.power_off()

    def firewall(self, node):
        node.has_firewall = True

    def broken(self, node):
        self._is_broken_on.add(node.name)
        for process in node.kernel.alive():
            if process.address == self._target:
                node.kernel.exit(process, CRASH)

    def stopped(self, node):
        address = "job" if "job" in self._parts and self._target == "web" else self._target
        self._stopped.append((node, address))
        self._ask_parent(node, requests.StopChild, address)

    def _ask_parent(self, node, kind, address):
        above, _, id = address.rpartition("/")
        self._ask(node, kind(id), above or "/")

    def job_fails(self, node):
        self._job_faults[node.name] = "fails"

    def job_hangs(self, node):
        self._job_faults[node.name] = "hangs"

    # ------------------------------------------------------------ the judge

    def _verdicts(self, node):
        return status_of(node), judge_cluster(node.get(requests.GetCluster()))

    def _judge(self):
        self.start_keys(self._keys)
        self.wait(5)
        up = [node for node in self.nodes.values() if node.is_up]
        faults = {node.name: [*self._faults_of(node, up)] for node in up}
        anywhere = [fault for own in faults.values() for fault in own]
        anywhere += [f"node {name} is down" for name in NAMES if name not in faults]
        for node in up:
            own, cluster = self._verdicts(node)
            self.log(node.name, f"{faults[node.name]} {own.warnings} {cluster}")
            for command, found, wrong in (
                ("otp status", own, faults[node.name]),
                ("otp status --cluster", cluster, anywhere),
            ):
                is_true = not (found.is_all_well and wrong)
                require(is_true, f"`{command}` on {node.name} says all is well, but {wrong}")

    def _faults_of(self, node, up):
        """Yields what the status of one node must not miss. It asks no part of the product."""
        places = {}
        for other in up:
            for process in other.kernel.alive():
                if other is node or slot(process) is not None:
                    places[process.key or process.address] = other
        # Only its holder and `--cluster` know that a part of a subtree is down.
        has_team_elsewhere = any(places.get(name, node) is not node for name in TEAM)
        excused = {*TEAM} if has_team_elsewhere else set()
        # What a person has stopped need not run. A singleton still has to, on some node.
        excused |= {at for other, at in self._stopped if other is node and at not in SINGLETONS}
        for name in (*self._workers, *self._keys):
            if name not in places:
                if name not in excused:
                    yield f"{name} does not run"
            elif not node.reaches(places[name]):
                yield f"{name} cannot be reached"
        age = self.clock.now() - self._last_success
        if "job" in self._parts and age > SUCCESS_WITHIN + SKEW_MAX:
            yield "the job has exceeded its success_within"
