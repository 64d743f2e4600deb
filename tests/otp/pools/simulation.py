"""Runs the real `Dispatcher` against simulated workers, which may die between any two steps.

The program's side does what the engine does. Sockets deliver in order but at any time, and a worker
goes on even while the program is taking its tickets.
"""

import random
from collections import Counter, deque

from otp.pools.dispatch import LOSSES_MAX, Backlog, Call, Dispatcher

TIMEOUT_SECONDS = 0.5
STEPS_MAX = 200_000


class Worker:
    def __init__(self, calls_max):
        self.backlog = Backlog(calls_max)
        self.tickets = 0
        self.inbox, self.outbox = deque(), deque(["ready"])
        self.call = None
        self.first = 0
        self.item = -1
        self.is_running = False
        self.begun = 0
        self.is_alive = True
        self.is_doomed = False
        self.is_killed = False

    def current(self):
        """Returns the call and item that its death may cost. A single call has the item 0."""
        if self.call is None or (self.call.length and self.item < 0):
            return None
        return self.call, self.first + max(self.item, 0)


class World:
    def __init__(self, seed):
        self.draw = draw = random.Random(seed)
        self.calls_max = draw.choice([None, None, 1, 3])
        self.workers = [Worker(self.calls_max) for _ in range(draw.randint(1, 4))]
        self.dispatcher = Dispatcher()
        lengths = draw.choices([0, 0, 0, 1, 4], k=draw.randint(1, 60))
        self.calls = [Call(0, abs, (), None, print, n, size) for n, size in enumerate(lengths)]
        self.unadded = deque(self.calls)
        self.faults = draw.choice([0, 3, 30])
        self.now = 0.0

        self.runs = Counter()
        self.outcomes = {}
        """"done", "failed" or "cancelled", by call and item."""
        self.may_fail = set()
        self.may_fail_whole = set()
        self.reported_running = set()
        self.seen = Counter()

    def run(self):
        actions = [self.add, self.feed, self.feed, self.read, self.read, self.look, self.bury]
        actions += [self.work] * 6
        faults = [self.crash, self.cancel, self.kill, self.ask_running, self.pause]
        for _ in range(STEPS_MAX):
            if len(self.outcomes) == sum(call.length or 1 for call in self.calls):
                return self.check()
            action = self.draw.choice(actions)
            if self.faults and self.draw.random() < 0.05:
                self.faults -= 1
                action = self.draw.choice(faults)
            action(self.draw.choice(self.workers))
        raise AssertionError("some items never got an outcome")

    def check(self):
        assert not self.dispatcher.queue
        for key, outcome in self.outcomes.items():
            if outcome == "done":
                assert self.runs[key] == 1
            elif outcome == "cancelled":
                assert self.runs[key] == 0
                assert key[0] not in self.reported_running
            else:
                assert key in self.may_fail or key[0] in self.may_fail_whole
        return self.seen + Counter(self.outcomes.values())

    def settle(self, call, items, outcome):
        for item in items:
            assert (call, item) not in self.outcomes, "an item has two outcomes"
            self.outcomes[call, item] = outcome

    def rest(self, call):
        return [item for item in range(call.length or 1) if (call, item) not in self.outcomes]

    # ------------------------------------------------------------ a worker

    def work(self, worker):
        """Takes the smallest step that a worker can take."""
        if not worker.is_alive:
            return
        if worker.is_doomed and self.draw.random() < 0.5:  # a signal takes a moment
            self.die(worker)
        elif worker.call is None:
            self.begin(worker)
        elif worker.is_running:
            worker.is_running = False
        elif worker.first + worker.item + 1 < (worker.call.length or 1):
            worker.item += 1
            worker.is_running = True
            self.runs[worker.current()] += 1
            assert self.runs[worker.current()] == 1, "an item runs twice"
        else:
            worker.outbox.append(worker.call)
            worker.call = None
            worker.item = -1

    def begin(self, worker):
        if not worker.inbox:
            return
        call, first = worker.inbox.popleft()
        if not worker.tickets:
            worker.outbox.append("skipped")
            return
        assert not worker.is_doomed, "a kill would hit another call"
        worker.tickets -= 1
        worker.call, worker.first = call, first
        worker.begun += 1
        assert worker.begun <= (self.calls_max or worker.begun)

    def die(self, worker):
        worker.is_alive = False
        self.may_fail.add(worker.current())

    # ------------------------------------------------------------ the program

    def add(self, _):
        count = min(len(self.unadded), self.draw.randint(1, 20))
        self.dispatcher.add([self.unadded.popleft() for _ in range(count)])

    def feed(self, worker):
        for _ in range(self.dispatcher.room(worker.backlog, len(self.workers))):
            if self.dispatcher.queue:
                call = self.dispatcher.pop()
                self.dispatcher.sent(worker.backlog, call, self.now)
                worker.tickets += 1
                worker.inbox.append((call, call.start))
                self.seen["ahead"] += len(worker.backlog.calls) > 1

    def read(self, worker):
        if not worker.outbox:
            return
        message = worker.outbox.popleft()
        worker.backlog.since = self.now
        if message == "ready":
            worker.backlog.is_open = True
        elif message == "skipped":
            self.dispatcher.skipped(worker.backlog)
        else:
            call = self.dispatcher.answered(worker.backlog, self.draw.choice([1, 1, 1, 20_000]))
            assert call is message, "an answer goes to another call"
            self.settle(call, self.rest(call), "done")

    def take_tickets(self, worker):
        count = 0
        while worker.tickets:
            worker.tickets -= 1
            count += 1
            if self.draw.random() < 0.5:
                self.work(worker)
        return count

    def take_back(self, worker):
        tickets = self.take_tickets(worker)
        self.dispatcher.take_back(worker.backlog, tickets)
        self.seen["taken back"] += tickets

    def look(self, worker):
        self.now += 0.002
        backlog = worker.backlog
        if backlog.is_stalled(self.now):
            self.take_back(worker)

        if backlog.is_open and backlog.is_overdue(self.now, worker.item, TIMEOUT_SECONDS):
            self.take_back(worker)
            while worker.outbox:
                self.read(worker)
            if backlog.is_overdue(self.now, worker.item, TIMEOUT_SECONDS):
                backlog.is_open = False
                worker.is_doomed = True
                self.seen["timeout"] += 1

        if backlog.is_open and backlog.left <= 0 and not backlog.calls:
            assert worker.begun == self.calls_max, "a worker is recycled too early"
            backlog.is_open = False
            worker.is_doomed = True
            self.seen["recycled"] += 1

    def bury(self, worker):
        if worker.is_alive:
            return
        while worker.outbox:
            self.read(worker)
        tickets = self.take_tickets(worker)
        backlog = worker.backlog
        for loss in self.dispatcher.exited(
            backlog, tickets, worker.item, is_killed=worker.is_killed
        ):
            call = loss.call
            if loss.item is not None:
                self.settle(call, range(loss.first, loss.item), "done")  # from the journal
                self.settle(call, [loss.item], "failed")
            if call.losses >= LOSSES_MAX:
                self.may_fail_whole.add(call)
            if loss.is_final:
                self.settle(call, self.rest(call), "failed")
            else:
                self.seen["chunk goes on"] += 1
        self.workers[self.workers.index(worker)] = Worker(self.calls_max)

    # ------------------------------------------------------------ faults, and the user

    def crash(self, worker):
        if worker.is_alive:
            self.die(worker)

    def pause(self, _):
        self.now += TIMEOUT_SECONDS

    def unfinished_call(self, worker):
        calls = list(worker.backlog.calls) or list(self.dispatcher.queue)
        calls = [call for call in calls if not call.is_cancelled]
        return self.draw.choice(calls) if calls else None

    def ask_running(self, worker):
        call = self.unfinished_call(worker)
        if call is not None and self.dispatcher.claim_running(call):
            self.reported_running.add(call)

    def cancel(self, worker):
        call = self.unfinished_call(worker)
        if call is None:
            return
        if call.holder is not None:
            self.take_back(worker)
        if self.dispatcher.cancel(call):
            self.settle(call, self.rest(call), "cancelled")
        elif not (call in self.reported_running or call.start or call.losses):
            has_ticket = call is worker.call or call in worker.outbox
            assert has_ticket, "a call that has not begun cannot be cancelled"

    def kill(self, worker):
        if not worker.backlog.calls:
            return
        call = self.draw.choice(worker.backlog.calls)
        self.take_back(worker)
        if worker.backlog.runs(call):
            assert worker.call in (call, None), "a kill would hit another call"
            worker.backlog.is_open = False
            worker.is_doomed = worker.is_killed = True
            self.may_fail_whole.add(call)
            self.seen["killed"] += 1
