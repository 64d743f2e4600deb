"""The table of keys against a model of its node and actors, with every connection delayed."""

from __future__ import annotations

import itertools
import random
from collections import deque
from dataclasses import dataclass, field

from hypothesis import given
from hypothesis import strategies as st

from otp.core.protocol.frames import CAST, IDLE, Envelope, KeyChanged, OpenKeys, StartKey, StopKey
from otp.mailroom.key_table import ASK_AGAIN_SECONDS, Deliver, KeyTable, Refuse

OPTIONS = OpenKeys("rooms", idle=1.0, max=2)


@dataclass
class Actor:
    pid: str
    state: str = "starting"
    inbox: deque = field(default_factory=deque)


class World:
    def __init__(self, seed):
        self.chance = random.Random(seed)
        self.now = 0.0
        self.pids = map(str, itertools.count())
        self.actors = {}
        self.sent = 0
        self.handled = {key: [] for key in "abc"}
        self.excused = set()  # refused, or lost in a crash
        self.held = set()
        self.crash_mailroom()

    def crash_mailroom(self):
        self.table = KeyTable(OPTIONS, lambda pid: True)
        self.excused |= self.held
        self.requests, self.news, self.answers = deque(), deque(), deque()
        for key, actor in self.actors.items():
            self.perform(
                self.table.changed(KeyChanged("rooms", key, actor.pid, actor.state), self.now)
            )

    def perform(self, effects):
        for effect in effects:
            match effect:
                case Deliver(envelope, _, pid):
                    self.held.discard(envelope.ref)
                    for actor in self.actors.values():
                        if actor.pid == pid:
                            actor.inbox.append(envelope)
                case Refuse(envelope, failure):
                    assert failure.kind == "overloaded" and len(self.table) == OPTIONS.max
                    self.excused.add(envelope.ref)
                case _:
                    self.requests.append(effect)
        assert len(self.table) <= OPTIONS.max

    def enter(self, key, state):
        self.actors[key].state = state
        self.news.append(KeyChanged("rooms", key, self.actors[key].pid, state))
        if state == "exited":
            del self.actors[key]  # with whatever is still in its inbox

    def send(self):
        key = self.chance.choice("abc")
        self.sent += 1
        envelope = Envelope(CAST, key, "", self.sent)
        self.held.add(self.sent)
        pid = self.table.use(key, self.now)
        self.perform(
            [Deliver(envelope, b"", pid)] if pid else self.table.hold(key, envelope, b"", self.now)
        )

    def sweep(self):
        self.now += self.chance.choice([0.5, 1.0, ASK_AGAIN_SECONDS])
        self.perform(self.table.sweep(self.now))

    def run_node(self):
        match self.requests.popleft() if self.requests else None:
            case StartKey(_, key):
                assert key not in self.actors
                self.actors[key] = Actor(next(self.pids))
                self.enter(key, "starting")
            case StopKey(pid):
                for key, actor in self.actors.items():
                    if actor.pid == pid:
                        self.enter(key, "stopping")

    def run_actor(self):
        key = self.chance.choice("abc")
        if (actor := self.actors.get(key)) is None:
            return
        if actor.state in ("starting", "stopping"):
            self.enter(key, "serving" if actor.state == "starting" else "exited")
        elif actor.inbox:
            envelope = actor.inbox.popleft()
            if envelope.kind == IDLE:
                self.answers.append((key, envelope.ref, self.chance.choice([0.0, 5.0, 5.0])))
            else:
                self.handled[key].append(envelope.ref)

    def read_news(self):
        if self.news:
            self.perform(self.table.changed(self.news.popleft(), self.now))

    def read_answer(self):
        if self.answers:
            self.perform(self.table.answered(*self.answers.popleft(), self.now))


@given(seed=st.integers(0, 2**32), crashes=st.booleans())
def test_each_message_is_handled_once_and_in_order_and_nothing_stays(seed, crashes):
    world = World(seed)
    quiet = [
        world.sweep,
        world.run_node,
        world.read_news,
        world.read_answer,
        *[world.run_actor] * 4,
    ]
    busy = [*quiet, world.send] * 5 + [world.crash_mailroom] * crashes
    for step in world.chance.choices(busy, k=600):
        step()
    for _ in range(100_000):
        if not (world.table or world.actors):
            break
        world.chance.choice(quiet)()
    assert not (world.table or world.actors)
    for numbers in world.handled.values():
        assert numbers == sorted(set(numbers))
    assert set().union(*world.handled.values()) == set(range(1, world.sent + 1)) - world.excused


def test_a_process_that_dies_before_its_first_message_is_not_started_again():
    table = KeyTable(OPTIONS, lambda pid: False)
    table.hold("a", Envelope(CAST, "", ""), b"", 0.0)
    assert table.changed(KeyChanged("rooms", "a", "1", "serving"), 0.0) == []
    (refusal,) = table.changed(KeyChanged("rooms", "a", "1", "exited"), 0.0)
    assert refusal.failure.kind == "serverdown"
    assert not table


def test_an_actor_that_was_busy_gets_the_rest_of_its_idle_time():
    table = KeyTable(OPTIONS, lambda pid: True)
    table.changed(KeyChanged("rooms", "a", "1", "serving"), 0.0)
    assert table.sweep(0.9) == []
    (question,) = table.sweep(1.0)
    assert table.answered("a", question.envelope.ref, 0.25, 1.0) == []
    assert table.sweep(1.7) == []
    (question,) = table.sweep(1.75)
    assert table.answered("a", question.envelope.ref, 1.0, 1.75) == [StopKey("1")]
