"""Process groups: the rules one by one, then three nodes whose links come and go."""

from __future__ import annotations

from collections import Counter, deque

import pytest
from hypothesis import given
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, rule

from otp.core.messages import GroupChanged
from otp.node import groups as pg
from otp.node.groups import GroupTable, GroupUpdate
from tests.support.errors import raises

ONE, TWO, FAR = "<c.1@a>", "<c.2@a>", "<c.1@b>"


def test_members_of_one_node() -> None:
    groups = GroupTable("a")
    assert groups.join("g", ONE) == groups.join("g", TWO) == groups.join("h", ONE) == []
    groups.join("g", ONE)
    assert groups.members("g") == [ONE, TWO, ONE], "twice is twice"
    assert groups.leave("g", ONE) == []
    assert groups.leave("h", TWO) is None
    assert groups.members("g", local=True) == [TWO, ONE]
    assert groups.groups() == ["g", "h"]
    groups.process_exited(ONE)
    assert (groups.members("g"), groups.groups()) == ([TWO], ["g"])
    assert groups.process_exited(ONE) == []


def test_other_nodes_hear_of_all_when_there_is_a_link_and_then_of_changes() -> None:
    groups = GroupTable("a")
    assert groups.node_connected("b") == [], "there is nothing to tell"
    assert groups.join("g", ONE) == [("b", GroupUpdate([("g", ONE)], []))]
    assert groups.node_connected("c") == [("c", GroupUpdate([("g", ONE)], whole=True))]
    groups.node_disconnected("b")
    assert groups.process_exited(ONE) == [("c", GroupUpdate([], [("g", ONE)]))]


def test_members_elsewhere_are_there_as_long_as_the_link() -> None:
    groups = GroupTable("a")
    groups.join("g", ONE)
    groups.updated("b", GroupUpdate([("g", FAR), ("h", FAR)], whole=True))
    assert groups.members("g") == [ONE, FAR]
    assert groups.members("g", local=True) == [ONE]
    groups.updated("b", GroupUpdate([("g", FAR)], [("h", FAR), ("h", FAR)]))
    assert (groups.members("g"), groups.groups()) == ([ONE, FAR, FAR], ["g"])
    groups.updated("b", GroupUpdate([("g", FAR)], whole=True))
    assert groups.members("g") == [ONE, FAR]
    groups.node_disconnected("b")
    assert groups.members("g") == [ONE]
    assert groups.updated("a", GroupUpdate([("g", FAR)])) == [], "nobody speaks for us"
    assert groups.members("g") == [ONE]


def test_who_monitors_hears_what_has_changed_and_nothing_else() -> None:
    groups = GroupTable("a")
    groups.monitor(TWO, 1, "g")
    groups.monitor(TWO, 2, "")
    assert groups.join("g", ONE) == [(TWO, GroupChanged(n, "g", joined=(ONE,))) for n in (1, 2)]
    assert groups.join("h", ONE) == [(TWO, GroupChanged(2, "h", joined=(ONE,)))]
    groups.demonitor(TWO, 2)
    both = GroupUpdate([("g", FAR), ("h", FAR)], whole=True)
    assert groups.updated("b", both) == [(TWO, GroupChanged(1, "g", joined=(FAR,)))]
    assert groups.updated("b", both) == [], "said again after a link came back"
    assert groups.node_disconnected("b") == [(TWO, GroupChanged(1, "g", left=(FAR,)))]
    assert groups.process_exited(TWO) == []
    assert groups.process_exited(ONE) == [], "it hears nothing after its end"


def test_there_are_not_too_many(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pg, "MEMBERSHIPS_MAX", 1)
    groups = GroupTable("a")
    groups.join("g", ONE)
    with raises(ValueError, "limit of 1", "group"):
        groups.join("g", TWO)


NODES = "abc"


class Cluster(RuleBasedStateMachine):
    """Whatever is lost with a link, all agree once nothing is under way."""

    def __init__(self) -> None:
        super().__init__()
        self.nodes = {name: GroupTable(name) for name in NODES}
        self.under_way: dict[tuple[str, str], deque[GroupUpdate]] = {}
        self.truth: dict[str, list[tuple[str, str]]] = {name: [] for name in NODES}
        self.watched: Counter[tuple[str, str]] = Counter()
        self.nodes["a"].monitor("<watcher@a>", 1, "")

    def perform(self, node: str, effects: list[pg.Effect] | None) -> None:
        for to, message in effects or []:
            if isinstance(message, GroupUpdate):
                if (node, to) in self.under_way:
                    self.under_way[node, to].append(message)
            else:
                self.watched.update((message.group, pid) for pid in message.joined)
                self.watched.subtract((message.group, pid) for pid in message.left)

    @rule(node=st.sampled_from(NODES), group=st.sampled_from("gh"), number=st.integers(1, 2))
    def join(self, node: str, group: str, number: int) -> None:
        pid = f"<c.{number}@{node}>"
        self.truth[node].append((group, pid))
        self.perform(node, self.nodes[node].join(group, pid))

    @rule(node=st.sampled_from(NODES), group=st.sampled_from("gh"), number=st.integers(1, 2))
    def leave(self, node: str, group: str, number: int) -> None:
        pid = f"<c.{number}@{node}>"
        effects = self.nodes[node].leave(group, pid)
        assert (effects is not None) == ((group, pid) in self.truth[node])
        if effects is not None:
            self.truth[node].remove((group, pid))
        self.perform(node, effects)

    @rule(node=st.sampled_from(NODES), number=st.integers(1, 2))
    def end(self, node: str, number: int) -> None:
        pid = f"<c.{number}@{node}>"
        self.truth[node] = [m for m in self.truth[node] if m[1] != pid]
        self.perform(node, self.nodes[node].process_exited(pid))

    @rule(pair=st.permutations(NODES))
    def link(self, pair: list[str]) -> None:
        one, other = pair[:2]
        for here, there in ((one, other), (other, one)):
            if (here, there) not in self.under_way:
                self.under_way[here, there] = deque()
                self.perform(here, self.nodes[here].node_connected(there))

    @rule(pair=st.permutations(NODES))
    def lose(self, pair: list[str]) -> None:
        one, other = pair[:2]
        for here, there in ((one, other), (other, one)):
            self.under_way.pop((here, there), None)
            self.perform(here, self.nodes[here].node_disconnected(there))

    @rule(pair=st.permutations(NODES))
    def deliver(self, pair: list[str]) -> None:
        one, other = pair[:2]
        waiting = self.under_way.get((one, other))
        if waiting:
            self.perform(other, self.nodes[other].updated(one, waiting.popleft()))

    @rule()
    def settle(self) -> None:
        for (one, other), waiting in self.under_way.items():
            while waiting:
                self.perform(other, self.nodes[other].updated(one, waiting.popleft()))
        for name, groups in self.nodes.items():
            seen = {name, *(far for far in NODES if (far, name) in self.under_way)}
            for group in "gh":
                expected = [pid for far in seen for g, pid in self.truth[far] if g == group]
                assert Counter(groups.members(group)) == Counter(expected)

    @invariant()
    def a_watcher_has_heard_of_all_that_its_node_knows(self) -> None:
        members = self.nodes["a"].members
        known = Counter((group, pid) for group in "gh" for pid in members(group))
        assert +self.watched == known


TestCluster = Cluster.TestCase


MEMBERSHIPS = st.lists(st.tuples(st.sampled_from("fgh"), st.sampled_from([FAR, "<c.2@b>"])))


@given(MEMBERSHIPS, MEMBERSHIPS, st.lists(st.sampled_from(["", "f", "g", "unrelated"])))
def test_notices_are_ordered_by_change_and_then_by_monitor(joined, left, wanted) -> None:
    groups = GroupTable("a")
    groups.updated("b", GroupUpdate(left))
    for ref, group in enumerate(wanted):
        groups.monitor(ONE, ref, group)

    expected = []
    for group in dict.fromkeys(name for name, _ in joined + left):
        came = tuple(pid for name, pid in joined if name == group)
        went = tuple(pid for name, pid in left if name == group)
        refs = [ref for ref, name in enumerate(wanted) if name in ("", group)]
        expected += [(ONE, GroupChanged(ref, group, came, went)) for ref in refs]

    assert groups.updated("b", GroupUpdate(joined, left)) == expected


def test_the_work_of_an_exit_is_in_proportion_to_its_groups() -> None:
    operations = Counter[str]()

    class Name(str):
        def __eq__(self, other: object) -> bool:
            operations["compare"] += 1
            return str.__eq__(self, other)

        def __hash__(self) -> int:
            operations["hash"] += 1
            return str.__hash__(self)

    groups = GroupTable("a")
    names = [Name(f"user:{number}") for number in range(300)]
    for name in names:
        groups.join(name, ONE)
    for ref, name in enumerate(names):
        groups.monitor(TWO, ref, name)
    operations.clear()

    assert len(groups.process_exited(ONE)) == len(names)
    assert operations.total() < 20 * len(names)
