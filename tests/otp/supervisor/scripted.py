"""A supervisor's machine that shows its replies, pauses and reports."""

from __future__ import annotations

from msgspec.structs import replace

from otp.supervisor import events as e
from tests.otp.supervisor.test_machine import CRASH
from tests.otp.supervisor.test_machine_ready import Slow


class Scripted(Slow):
    """A `Slow` shell that keeps all effects. Its actions return the same words as `run`."""

    def __init__(self, *children, **options):
        super().__init__(*children, **({"max_restarts": 100} | options))
        self.effects = []
        self.run(e.Begin())

    def step(self, message):
        effects = self.machine.step(message, self.now)
        self.effects += effects
        return effects

    def all_ready(self):
        for entry in self.machine.entries():
            if self.machine.entry(entry.id).pid is None:
                self.run(self.ready(entry.id))
        return self

    def ask(self, request):
        return self.run(e.Call("request", request))

    def crash(self, id, reason=CRASH, **fields):
        return self.run(replace(self.exited(id, reason), **fields))

    def fail(self, id, **fields):
        return self.run(replace(self.failed(id), **fields))

    def end_pause(self):
        return self.run(self.last(e.Delay).input)

    def last(self, kind):
        return [effect for effect in self.effects if isinstance(effect, kind)][-1]

    @property
    def reply(self):
        return self.last(e.Reply).result

    @property
    def pauses(self):
        return [effect.seconds for effect in self.effects if isinstance(effect, e.Delay)]

    @property
    def reports(self):
        reports = [effect for effect in self.effects if isinstance(effect, e.ChildReport)]
        return [(report.kind, report.id, report.restart) for report in reports]
