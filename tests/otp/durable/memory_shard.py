"""A shard without a process: the real commands, table and runner, with a list as its log."""

from __future__ import annotations

from types import SimpleNamespace

from otp.core import codec
from otp.durable.rows import Call, Calls, encode
from otp.durable.runner import Runner
from otp.durable.state.commands import ShardCommands
from otp.durable.state.outbox import Outbox
from otp.durable.state.table import ENTRY_BYTES, Table
from otp.replication import events as r
from otp.replication.messages import events_of
from otp.worker.handles import SavedInvocation
from tests.otp.durable.accounts import Account

NO_LIMITS = SimpleNamespace(begin=lambda *_: None, end=lambda *_: None)
REMEMBER = 100.0


class MemoryShard:
    def __init__(self, cls=Account, *, trims_early=False):
        self.trims_early = trims_early
        self.log: dict[int, list[bytes]] = {}
        self.first = self.last = self.number = 0
        self.now, self.clock = 1000.0, 0.0
        self.replies = []
        self.restart(cls)

    def restart(self, cls=Account):
        """Forgets all but the log."""
        self.cls, self.table = cls, Table(self.first, REMEMBER, trims_early=self.trims_early)
        self.commands = ShardCommands(
            self.table, Runner(cls, "accounts", NO_LIMITS), lambda: self.clock
        )
        self.outbox = Outbox(self.table, lambda: self.clock)
        self._append(self.commands.barrier())
        for rows in self.log.values():
            self.table.fold(rows)
        self.commands.serve(self.last)
        self.commands.committed(self.last)

    def _append(self, batch):
        self.last += 1
        self.log[self.last] = events_of(batch)

    @property
    def log_bytes(self):
        return sum(ENTRY_BYTES + sum(map(len, rows)) for rows in self.log.values())

    def reply(self, value):
        self.replies.append(value)

    def new_call(self, key, name, /, *args, request_id=None):
        method = self.cls._otp_methods()[name]
        body = SavedInvocation(method, key, method.bind(args, {}), request_id).dump("")[1]
        self.number += 1
        return Call(self.number, key, body)

    def step(self, *calls, quorum=True, floor=None):
        """Runs one step of the copy, and returns what that has asked of the log."""
        commands = self.commands
        if calls:
            commands.handle(Calls("front", floor or calls[0].number, list(calls)), self)
        inputs = []
        while True:
            commands.run_turn(int(self.now * 1000))
            if not (more := commands.inputs(1)):
                break
            inputs += more
            for item in more:
                if isinstance(item, r.Propose):
                    self._append(item.batch)
                elif isinstance(item, r.Trim):
                    self.log = {at: rows for at, rows in self.log.items() if at > item.upto}
                    self.first = commands.first = item.upto
                elif quorum:
                    commands.read_confirmed(item.read)
            if quorum:
                commands.committed(self.last)
        commands.step_ended()
        return inputs

    def send(self, call, request=None):
        """Returns the result of a call, or raises its error."""
        self.step(call)
        (answer,) = self.replies.pop()
        if answer.failure is not None:
            raise codec.to_exception(answer.failure, what="call", to=call.key)
        return codec.load_reply(request, 0, answer.body)

    def operate(self, operation):
        """Returns the reply to a request for the whole shard, or raises its error."""
        self.number += 1
        return self.send(Call(self.number, "", encode(operation)), operation)

    def call(self, key, name, /, *args, request_id=None):
        return self.send(self.new_call(key, name, *args, request_id=request_id))
