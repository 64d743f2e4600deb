"""The invariants that are documented at the fields of `Slot`, `Children` and `SupervisorMachine`.

They hold between any two calls of `step`, even while a task is suspended.
"""

from __future__ import annotations

from otp.supervisor.children import Children, Slot
from otp.supervisor.machine import SupervisorMachine


def assert_invariants(machine: SupervisorMachine) -> None:
    slots = [slot for child in machine._children.by_key.values() for slot in child.both]
    for slot in slots:
        is_starting = slot.key in machine._awaited_starts
        _assert_slot(slot, is_starting=is_starting)
        if slot.recycled_at is not None:
            has_exited = slot.key in machine._mailbox.exits
            assert has_exited or is_starting or slot.unready, "recycling without a next run"
    _assert_indexes(machine._children, slots)
    _assert_machine(machine, slots)


def _assert_slot(slot: Slot, *, is_starting: bool) -> None:
    if slot.restarting or slot.unready or is_starting:
        assert slot.pid is None or slot.dynamic, "a static child keeps an old pid"
    if slot.pause is not None or slot.resume_pause is not None:
        assert slot.restarting, "a pause without a pending restart"
    if slot.stop_requested:
        assert slot.running, "a stop request without a process"
        assert slot.trial is None, "a trial of a stopping process"
    if slot.call is not None:
        assert slot.readiness == "pending", "a request waits for no start"
        assert slot.trial is None, "two requests wait for one start"
    if slot.trial is not None:
        assert slot.running or is_starting, "a trial without a process"
    if slot.last_start_failed:
        assert slot.pid is None or slot.dynamic, "a failed start has a pid"
    if slot.dynamic:
        assert slot.second is None, "a dynamic child has two processes"
    if slot.second is not None:
        assert slot.second.first is slot, "the two slots are not linked"
        assert slot.first is None, "three processes"
        assert slot.trial is None, "a trial beside a second process"
    if slot.first is not None:
        assert slot.running or is_starting, "a second slot without a process"


def _assert_indexes(children: Children, slots: list[Slot]) -> None:
    firsts = [slot for slot in slots if slot.first is None]
    assert children.by_key == {s.key: s for s in firsts}, "wrong index of keys"
    assert children.by_id == {s.child.id: s for s in firsts if not s.dynamic}, "wrong index of ids"
    assert children.by_pid == {s.pid: s for s in slots if s.pid}, "wrong index of pids"
    assert children._seconds == {s.key: s for s in slots if s.first}, "wrong index of second slots"


def _assert_machine(machine: SupervisorMachine, slots: list[Slot]) -> None:
    starts = machine._awaited_starts
    exits = machine._awaited_exits
    running = {slot.key for slot in slots if slot.running}
    assert (machine._task is not None) == bool(starts or exits), "the task and its waits disagree"
    assert not (starts and exits), "a task starts and stops at once"
    assert len(starts) <= 1 or machine.spec.parallel, "concurrent starts"
    assert starts <= {s.key for s in slots if not s.unready}, "a task waits for a probe"
    assert exits.keys() <= running, "a task waits for the exit of no process"
    assert machine._mailbox.exits.keys() <= running - exits.keys(), "a stray exit in the mailbox"
    if machine.exited:
        assert machine.stopping and not slots, "children outlive the supervisor"
        return
    if machine.stopping:
        assert not (starts or machine._start_queue), "a start during shutdown"
    assert not machine._start_queue.keys() & (running | starts), "a running child is queued"
    if machine._task is None:
        assert machine._call is None, "a current request without a task"
        stopping = {slot.key for slot in slots if slot.is_stopping}
        assert stopping or not machine._deferred_restarts, "a restart is deferred for ever"
        assert machine._mailbox._held.keys() <= stopping, "a request is held for ever"
