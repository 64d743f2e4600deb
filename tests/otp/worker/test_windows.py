"""The window of casts, alone and in a seeded simulation of senders, a pool and its workers."""

import random
from collections import deque

import pytest

from otp.core.protocol.frames import CALL, Envelope
from otp.core.protocol.receipts import WINDOW, weight_of
from otp.mailroom.endpoint import Endpoint
from otp.mailroom.pool_receipts import PoolReceipts
from otp.worker import windows as module
from otp.worker.windows import ASK_AGAIN_SECONDS, CREDIT_SECONDS, REFUSED_SECONDS, Credits, Windows


def full_window():
    windows = Windows()
    window = windows.open("sink")
    assert window.add(WINDOW)
    assert window.is_full
    return windows, window


def test_a_receipt_frees_only_the_casts_before_its_request():
    windows, window = full_window()
    ref = windows.ask(window, "c1", 0.0)
    window.add(WINDOW)

    windows.confirmed(ref)

    assert window.is_full
    assert window.must_ask("c1", 0.0)


def test_a_request_is_repeated_if_its_answer_cannot_be_expected():
    windows, window = full_window()
    ref = windows.ask(window, "c1", 0.0)
    assert not window.must_ask("c1", 0.0)
    assert window.must_ask("c2", 0.0)
    assert window.must_ask("c1", ASK_AGAIN_SECONDS)

    windows.refused(ref, 0.0)

    assert window.is_full
    assert window.must_ask("c1", REFUSED_SECONDS)


def test_late_credits_cannot_enlarge_a_window():
    windows, window = full_window()
    windows.credited(window.ref, 10 * WINDOW)
    window.add(WINDOW)
    assert window.is_full


def test_a_process_forgets_empty_windows_first(monkeypatch):
    monkeypatch.setattr(module, "WINDOWS_MAX", 10)
    windows, window = full_window()
    for number in range(100):
        windows.open(str(number))
    assert windows.by_address["sink"] is window
    assert len(windows.by_address) <= 10


def test_only_a_busy_receiver_sends_credits():
    credits = Credits()
    for now, idle_seconds, expected in [(1, 0, {}), (2, 0.9, {}), (3, 1.0, {("a", -2): 7})]:
        assert credits.begun("a", -2, 7, now)
        assert credits.take(now, idle_seconds) == expected


# ---------------------------------------------------------------- the simulation

TICK = 0.01
SOCKET_MESSAGES = 12
WEIGHTS = [weight_of(bytes(size)) for size in (10, 10_000, 10_000, 300_000)]


class Thread:
    """A connection of a process. It reads its answers only while its window is full."""

    def __init__(self, pid, windows, casts):
        self.pid = pid
        self.windows = windows
        self.window = windows.by_address.get("pool") or windows.open("pool")
        self.casts = casts
        self.link = deque()
        self.inbox = deque()
        self.waited = 0.0


class Worker:
    def __init__(self, pid, casts_per_tick):
        self.endpoint = Endpoint(None, pid)
        self.casts_per_tick = casts_per_tick
        self.mailbox = deque()
        self.credits = Credits()


class World:
    """Threads cast to one address. Links keep their order, but have random delays."""

    def __init__(self, seed, *, workers, faults=False, is_old=False, speeds=(0.5, 3, 40)):
        self.random = random.Random(seed)
        self.now = 1.0
        self.faults = faults
        self.is_old = is_old
        self.workers = [Worker(f"w{n}", self.random.choice(speeds)) for n in range(workers)]
        self.pool = PoolReceipts() if workers > 1 else None
        self.threads = {}
        self.processes = [Windows() for _ in range(self.random.randint(1, 3))]
        for number, windows in enumerate(self.processes):
            for thread in range(self.random.randint(1, 3)):
                pid = f"p{number}.{thread}"
                self.threads[pid] = Thread(pid, windows, self.random.randint(200, 500))
        self.waiting = dict.fromkeys(self.processes, 0)  # the weight of casts that have not begun
        self.most_waiting = 0
        self.longest_wait = 0.0

    def run(self):
        while any(thread.casts for thread in self.threads.values()) or any(self.waiting.values()):
            assert self.now < 600, "a sender waits for ever"
            self.now += TICK
            for thread in self.threads.values():
                self.send(thread)
                for _ in range(min(len(thread.link), self.random.randrange(60))):
                    self.route(thread, thread.link.popleft())
            for worker in self.workers:
                self.work(worker)

    def send(self, thread):
        windows, window = thread.windows, thread.window
        for _ in range(min(thread.casts, self.random.randrange(40))):
            if len(thread.link) >= SOCKET_MESSAGES:
                return
            while window.is_full and thread.inbox:
                method, *arguments = thread.inbox.popleft()
                getattr(windows, method)(*arguments)
            if window.is_full:
                if window.must_ask(thread.pid, self.now):
                    thread.link.append(("ask", windows.ask(window, thread.pid, self.now)))
                thread.waited += TICK
                self.longest_wait = max(self.longest_wait, thread.waited)
                return

            weight = self.random.choice(WEIGHTS)
            thread.casts -= 1
            thread.waited = 0.0
            thread.link.append(("cast", weight))
            self.waiting[windows] += weight
            self.most_waiting = max(self.most_waiting, self.waiting[windows])
            if window.add(weight):
                thread.link.append(("ask", windows.ask(window, thread.pid, self.now)))

    def route(self, thread, message):
        kind, value = message
        if kind == "cast":
            worker = self.random.choice(self.workers)
            worker.endpoint.unconfirmed += value
            worker.mailbox.append((kind, thread, value))
        elif self.happens(0.1):
            thread.inbox.append(("refused", value, self.now))
        elif self.pool is None:
            self.workers[0].mailbox.append((kind, thread, value))
        else:
            request = Envelope(CALL, "pool", thread.pid, value)
            queries = self.pool.add(request, [worker.endpoint for worker in self.workers])
            if queries is None:
                self.answer(thread, "confirmed", value)
            for query in queries or ():
                self.workers[int(query.to[1:])].mailbox.append(("ask", None, query.ref))

    def work(self, worker):
        has_crashed = self.happens(0.002)
        budget = int(worker.casts_per_tick + self.random.random())
        while worker.mailbox and (budget or has_crashed):
            kind, thread, value = worker.mailbox.popleft()
            if kind == "ask" and thread is None:
                for request in self.pool.answered(value):
                    self.answer(self.threads[request.frm], "confirmed", request.ref)
            elif kind == "ask":  # after a crash, the mailroom answers with an error
                worker.credits.confirmed(thread.pid)
                self.answer(thread, "confirmed", value)
            else:
                self.waiting[thread.windows] -= value
                if not has_crashed:
                    budget -= 1
                    self.begin(worker, thread, value)

    def begin(self, worker, thread, weight):
        is_due = worker.credits.begun(thread.pid, thread.window.ref, weight, self.now)
        if is_due and not self.is_old:
            for (pid, ref), owed in worker.credits.take(self.now, 0.0).items():
                self.answer(self.threads[pid], "credited", ref, owed)

    def answer(self, thread, *answer):
        if not self.happens(0.2):
            thread.inbox.append(answer)

    def happens(self, chance):
        return self.faults and self.random.random() < chance


@pytest.mark.parametrize("workers", [1, 4])
@pytest.mark.parametrize("kind", ["plain", "faults", "is_old"])
def test_all_casts_leave_and_the_backlog_is_bounded(workers, kind):
    for seed in range(12):
        world = World(seed, workers=workers, faults=kind == "faults", is_old=kind == "is_old")

        world.run()

        # A pool's workers each keep half a window unconfirmed. A credit that a thread reads late
        # may be for casts that the receipt of another thread has covered.
        unasked = 0 if workers == 1 else workers * WINDOW
        late = 0 if kind == "is_old" else WINDOW
        # A request can overtake the casts in the sockets of the two other threads.
        late += 2 * SOCKET_MESSAGES * max(WEIGHTS)
        assert world.most_waiting <= WINDOW + unasked + late + max(WEIGHTS), seed


def test_a_lone_sender_waits_for_a_few_casts_and_not_for_half_a_window():
    for seed in range(12):
        world = World(seed, workers=1, speeds=[0.05])
        world.threads = {"p0.0": world.threads["p0.0"]}

        world.run()

        assert world.most_waiting <= WINDOW + max(WEIGHTS), seed
        assert 0 < world.longest_wait < 30 * CREDIT_SECONDS, seed
