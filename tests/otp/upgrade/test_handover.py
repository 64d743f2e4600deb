"""The handover is a stored format, and it accounts for all that a node knows about a program."""

import msgspec

from otp.client.starting.upgradable import FORMATS
from otp.core.tree import WireChild, WireSupervisor
from otp.supervisor.running import RunningSupervisor
from otp.supervisor.spawner import ChildProcess
from otp.upgrade.handover import FORMAT, Handover

ADVICE = 'see "a record about a program" in docs/contributing/changing-code.md'
OF_A_PROCESS = {
    "carried over": "address os_pid path started_at wait_status kill_reason exit_order",
    "made again from the tree": """
        serial pid spec owner declared folder links release health blocked_checks
        has_unsaved_code environ
    """,
    "refused, or only set while it starts or stops": """
        state control no_resources last_order stop_command kill_timer is_late
        logs_stack is_killed unkillable exit_counts is_draining defers_stop is_stop_due guard fence
    """,
    "reset": "orphans orphan",
    "only for workers, which restart": """
        key on_message start_method start_reason fork_server stops leaves_pool exit_message
        has_hooks has_lanes
    """,
}
OF_A_SUPERVISOR = {
    "carried over": "_processes _paused _last_exit",
    "made again from the tree or a state file": """
        _spec path address pid internal parent has_started began _machine _slot_key _supervisors
        _kept
    """,
    "refused, or only set while it starts or stops": """
        _killed _restarting _no_resources _essential_failure _told_to_stop _to_standby
    """,
    "reset": """
        started_at _crashes _labels _exit_codes _next_start _restarts _previous_runs _recurring
    """,
}


def names(table):
    return {name for text in table.values() for name in text.split()}


def test_each_record_about_a_program_is_carried_over_refused_or_reset():
    process = ChildProcess(1, "", "db", WireChild("db"), None)
    supervisor = RunningSupervisor(WireSupervisor("shop", ()), "shop", "", "")

    assert set(vars(process)) == names(OF_A_PROCESS), ADVICE
    assert set(vars(supervisor)) == names(OF_A_SUPERVISOR), ADVICE


def test_format_1_stays_as_it_is():
    version = {"node": ["a"], "zygote": ["b"], "environ": {b"A": b"1"}, "cwd": b"/", "config": b""}
    program = {"pid": 9, "started": 1.5, "output": [6, 7], "notify": 8, "status": None}
    written = {
        "format": 1,
        "zygote_pid": 2,
        "zygote": 3,
        "control": 4,
        "mailroom": 5,
        "programs": {"app/web": program},
        "sockets": {"127.0.0.1:80": 10},
        "states": {"db": "stopped"},
        "minute": 11,
        "current": version,
        "previous": version,
        "timeout": 12.0,
        "problem": "",
        "child": "",
    }

    handover = msgspec.msgpack.decode(msgspec.msgpack.encode(written), type=Handover)

    assert sorted(handover.descriptors()) == [3, 4, 5, 6, 7, 8, 10]
    again = msgspec.msgpack.decode(msgspec.msgpack.encode(handover))
    assert {name: again[name] for name in written} == written
    assert FORMATS[-1] == FORMAT
