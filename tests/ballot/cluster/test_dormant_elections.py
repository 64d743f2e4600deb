"""Which elections may sleep, and which sleepers a manager checks or wakes."""

from __future__ import annotations

from msgspec.structs import replace

from ballot.cluster.dormant_elections import (
    CHECK_SECONDS,
    TASK_SECONDS_MAX,
    TASKS_MAX,
    WAKE_RETRY_SECONDS,
    DormantElections,
)
from ballot.cluster.topology import COPIES, embedded_members, place
from otp.copies.copy_requests import Changes, ClusterNodes
from otp.copies.directory import QUIET_SECONDS, REPLACE_SECONDS, Directory
from otp.replication.messages import EntryId, Record

EIGHT = embedded_members()
KEY = "here/1"
MEMBERS = place(EIGHT, KEY)
SPARE = next(node for node in EIGHT.nodes if node not in MEMBERS)
ASLEEP = Record(2, MEMBERS[0], MEMBERS, "active", None, 1, "me", asleep=EntryId(9, 2, bytes(32)))
QUIET = QUIET_SECONDS
NEVER = 1e9


def known(
    node: str, records: dict[str, Record], check_every: float = NEVER
) -> tuple[Directory, DormantElections]:
    directory = Directory(node, place=place, copies=COPIES)
    nodes = ClusterNodes(1, dict.fromkeys(EIGHT.nodes, "address"))
    directory.update(Changes(1, [*records.items()], nodes), 0.0)
    dormant = DormantElections(node, directory, 0.0, check_every)
    for key, record in records.items():
        dormant.learn(key, record)
    return directory, dormant


def own_dormant(count: int) -> dict[str, Record]:
    places = ((key, place(EIGHT, key)) for key in (f"here/{n}" for n in range(10 * count)))
    own = [(key, replace(ASLEEP, members=nodes)) for key, nodes in places if MEMBERS[0] in nodes]
    return dict(own[:count])


def test_an_election_sleeps_only_when_the_nodes_are_quiet() -> None:
    _, dormant = known(MEMBERS[0], {KEY: replace(ASLEEP, asleep=None)})
    assert dormant.may_sleep(KEY, QUIET - 1) is None
    assert dormant.may_sleep(KEY, QUIET) == ()


def test_it_sleeps_without_a_node_until_that_is_replaced() -> None:
    directory, dormant = known(MEMBERS[0], {KEY: replace(ASLEEP, asleep=None)})
    directory.node_lost(MEMBERS[1], 0.0)
    assert dormant.may_sleep(KEY, QUIET) == (MEMBERS[1],)
    assert dormant.may_sleep(KEY, REPLACE_SECONDS) is None


def test_the_first_member_that_is_left_wakes_a_sleeper_whose_node_is_gone() -> None:
    woken = []
    for node in EIGHT.nodes:
        if node != MEMBERS[0]:
            directory, dormant = known(node, {KEY: ASLEEP})
            directory.node_lost(MEMBERS[0], 0.0)
            assert dormant.due(QUIET) == [] == directory.steps(REPLACE_SECONDS)
            woken += [(node, *item) for item in dormant.due(REPLACE_SECONDS)]
            assert dormant.due(REPLACE_SECONDS + 1) == []
    assert woken == [(MEMBERS[1], KEY, "wake")]


def test_a_node_that_was_removed_before_the_manager_started_decides_nothing() -> None:
    record = replace(ASLEEP, writer="CA-A-9", members=("CA-A-9", *MEMBERS[1:]))
    assert known(MEMBERS[1], {KEY: record})[1].due(QUIET) == [(KEY, "wake")]
    assert known(SPARE, {KEY: record})[1].way_to(record) == MEMBERS[1]


def test_only_a_few_are_repaired_at_once() -> None:
    keys = [*(records := own_dormant(3 * TASKS_MAX))]
    _, dormant = known(MEMBERS[0], records)
    for key in keys:
        dormant.doubt(key)
    assert dormant.due(QUIET) == [(key, "check") for key in keys[:TASKS_MAX]]
    assert dormant.due(QUIET) == []
    dormant.rests(keys[0])
    assert dormant.due(QUIET) == [(keys[TASKS_MAX], "check")]
    assert len(dormant.due(QUIET + TASK_SECONDS_MAX)) == TASKS_MAX


def test_copies_that_were_left_behind_are_deleted_a_few_at_a_time() -> None:
    keys = [*(records := {f"here/{n}": ASLEEP for n in range(TASKS_MAX + 1)})]
    _, dormant = known(SPARE, records)
    for key in keys:
        dormant.left_behind(key)
    assert dormant.due(QUIET) == [(key, "delete") for key in keys[:TASKS_MAX]]
    dormant.ended(keys[0])
    assert dormant.due(QUIET) == [(keys[-1], "delete")]


def test_a_repair_waits_for_a_majority() -> None:
    directory, dormant = known(MEMBERS[0], {KEY: ASLEEP})
    dormant.doubt(KEY)
    for node in MEMBERS[2:]:
        directory.node_lost(node, 0.0)
    assert dormant.due(QUIET) == []
    directory.node_up(MEMBERS[2], QUIET)
    assert dormant.due(2 * QUIET) == [(KEY, "check")]


def test_each_sleeper_is_checked_in_turn() -> None:
    _, dormant = known(MEMBERS[0], records := own_dormant(7), CHECK_SECONDS)
    checked = []
    for turn in range(1, 8):
        ((key, _),) = dormant.due(turn * CHECK_SECONDS)
        dormant.rests(key)
        checked.append(key)
    assert sorted(checked) == sorted(records)


def test_a_wake_that_was_undone_is_repeated_soon() -> None:
    record = replace(ASLEEP, writer="CA-A-9", members=("CA-A-9", *MEMBERS[1:]))
    _, dormant = known(MEMBERS[1], {KEY: record})
    assert dormant.due(QUIET) == [(KEY, "wake")]
    dormant.learn(KEY, replace(record, asleep=None))
    dormant.learn(KEY, record)
    assert dormant.due(QUIET + 1) == []
    assert dormant.due(QUIET + WAKE_RETRY_SECONDS) == [(KEY, "wake")]
