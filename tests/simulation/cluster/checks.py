"""The rules that a cluster must keep. They look at kernels, the board and answers to requests."""

from __future__ import annotations

import math
from collections import Counter

from otp.core import requests
from otp.core.protocol.key_slots import slot_of
from otp.core.status.states import is_down
from otp.core.tree import WireChild, walk

SINGLETONS = ("beat", "extra", "group/leaf", "team", "rooms", "job")
KEYS = ("red", "green", "blue", "black")
JOB_AGE_MAX = 125.0
"""The job is due once a minute, but a long run that began late skips one due time."""


class Violation(Exception):
    pass


def require(condition, problem):
    if not condition:
        raise Violation(problem)


def slot(process):
    """Returns the singleton of a process and its slot there, or None for an ordinary process."""
    for address in (process.address, process.address.partition("/")[0]):
        if address in SINGLETONS:
            return address, 0 if process.key is None else slot_of(process.key)
    return None


class Checks:
    def __init__(self, world):
        self._world = world
        self._has_changed = False
        self._fences = {}
        self._due_times = set()
        self._last_job = -math.inf
        self._runs_allowed = Counter()  # by node and address
        self._migrated = set()  # nodes with releases
        self._stopped = set()  # nodes with addresses
        self._stopping = set()  # likewise, from a stop request until the next start request
        self._left_down = set()  # likewise, after any stop or failed start by request

    # ------------------------------------------------------------ what has happened

    def started_by_hand(self, node, address):
        self._runs_allowed[node, address] += 1
        self._stopping.discard((node, address))
        self._stopped.discard((node, address))

    def start_failed(self, node, address):
        self._left_down.add((node, address))

    def stop_requested(self, node, address):
        self._stopping.add((node, address))
        self._left_down.add((node, address))

    def stopped_by_hand(self, node, address):
        if (node, address) in self._stopping:
            self._stopped.add((node, address))

    def written(self, before, board):
        self._has_changed = True
        run = board.runs.get("job")
        if run is not None and run.session and run != before.runs.get("job"):
            require(run.minute not in self._due_times, "a due time is granted twice")
            self._due_times.add(run.minute)
            self._runs_allowed[self._world.nodes[board.members[run.session].node], "job"] += 1

    def spawned(self, node, process):
        self._has_changed = True
        address = process.address
        if (place := slot(process)) is not None:
            require(process.guard is not None, f"{address} has no kill switch")
            fence, holder = self._fences.get(place, (0, None))
            least = fence if holder is node else fence + 1
            require(process.guard.fence >= least, f"the fence of {address} has not grown")
            self._fences[place] = process.guard.fence, node
            fences = {one.guard.fence for one in node.kernel.alive() if slot(one) == place}
            require(process.key or len(fences) <= 1, f"{address} locks out its siblings")
            if all(one is process or slot(one) != place for one in node.kernel.processes.values()):
                is_current = process.guard.fence == node.session.board.version
                require(is_current, f"{address} runs alone, but with an old fence")
        if address in ("job", "migrate"):
            require((node, address) not in self._stopped, f"{address} runs although it is stopped")
        if address == "job":
            self._last_job = self._world.clock.now()
            self._use_run(node, address, "the job runs without a due time or a request")
        elif address == "migrate":
            if (node, process.release.name) in self._migrated:
                self._use_run(node, address, "the migration runs twice for one release")
            self._migrated.add((node, process.release.name))

    def _use_run(self, node, address, problem):
        require(self._runs_allowed[node, address], problem)
        self._runs_allowed[node, address] -= 1

    def update_ended(self, node, info):
        if info.state == "failed" and info.child and not info.deploy:  # only a deploy is undone
            self.start_failed(node, info.child.removeprefix("shop/"))
        next_step = info.deploy.next_step if info.deploy else ""
        if info.problem.startswith("shop/migrate failed") and "holds up" in next_step:
            self.start_failed(node, "migrate")  # nothing repeats it after a deploy's run
        if info.deploy and info.deploy.kind == "deploy" and info.state == "done":
            has_run = (node, info.deploy.release) in self._migrated
            require(
                has_run or (node, "migrate") in self._left_down,
                "a deploy has skipped its migration",
            )

    def root_exited(self, node, error):
        require(node.is_stopping or error, f"node {node.name} exits by itself")
        require(not node.kernel.processes, f"node {node.name} leaves processes behind")

    # ------------------------------------------------------------ after each event

    def after_event(self):
        if not self._has_changed:  # only a new process or a new board can break these rules
            return
        self._has_changed = False
        members = self._world.board.members
        seen = set()
        for node in self._world.nodes.values():
            for process in node.kernel.alive():
                place = slot(process)
                if place is None and process.address != "migrate":
                    continue
                name = process.key or process.address
                one = name if place else (node, name)
                require(one not in seen, f"{name} runs twice")
                seen.add(one)
                if place is not None:
                    member = members.get(node.session.id)
                    is_held = member is not None and member.mask(place[0]) >> place[1] & 1
                    require(is_held, f"{name} runs on a node that does not hold it")

    # ------------------------------------------------------------ once the faults are over

    def at_end(self):
        """Everything that a node declares runs, unless a request has left a child down there."""
        nodes = self._world.nodes.values()
        running = {p.key or p.address for node in nodes for p in node.kernel.alive()}
        for node, address in self._left_down:  # a node keeps a subtree with a stopped child
            if node.is_up and address.startswith("team/"):
                running.add(address)
        for node in nodes:
            require(node.is_up, f"node {node.name} is down")
            require(node.get(requests.GetCluster()).has_lease, f"node {node.name} has no lease")
            if self._world.discovers:
                others = {other.name: other.address for other in nodes if other is not node}
                found = node.mailroom.singletons.found
                require(found == others, f"node {node.name} dials {found}, not {others}")
            updates = node.get(requests.ListUpdates())
            require(all(info.has_ended for info in updates), "an update never ends")
            require(not (node.mailroom.holds or node.mailroom.replacements), "messages are held")
            own = [process.key or process.address for process in node.kernel.alive()]
            require(len(own) == len({*own}), "a replaced process is left running")
            for process in node.kernel.alive():
                is_current = process.release is node.releases.table.current
                require(is_current or process.address == "job", f"{process.address} has old code")
            if any(other is node for other, _ in self._left_down):
                continue
            for address, spec, above in walk(node.get(requests.GetDeclared()).tree):
                if above.per_key:
                    require(running >= {*KEYS}, "a key runs nowhere")
                elif address == "job":
                    age = self._world.clock.now() - self._last_job
                    require(age < JOB_AGE_MAX, "the job runs nowhere")
                elif address in ("group/sibling", "web"):
                    require(address in own, f"{address} stays down")
                elif isinstance(spec, WireChild) and address != "migrate":
                    require(address in running, f"{address} runs nowhere")
            for row in node.get(requests.NodeInfo()):
                is_job = row.path in ("shop/job", "shop/migrate")  # its last run may have failed
                require(is_job or not is_down(row), f"`otp ps` shows {row.path} as {row.status}")
