"""Finished elections end their processes, and lose nothing by it."""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from ballot.client import RETRYABLE, Elections
from ballot.cluster.embedded import COPIES, Cluster
from ballot.cluster.topology import MemberList, place
from ballot.election.messages import (
    CloseElection,
    InvalidateElection,
    OpenElection,
    Recorded,
    Refused,
    ValidateElection,
)
from ballot.requests import (
    COORDINATION,
    HOST,
    MANAGER,
    GetKnownRecords,
    GetLog,
    Outcome,
    Projected,
    copy_address,
    slug,
)
from otp.copies.copy_requests import (
    COPY_FILE,
    ChangeNodes,
    ClusterNodes,
    GetChanges,
    ReadRecord,
    StartCopy,
)
from otp.copies.sleeping_files import read_mark
from otp.replication.messages import Record
from otp.testing import eventually
from tests.support.ports import ports_in_a_row
from tests.system.elections.clusters import NODES_AND_HOST, SECONDS_MAX, wait_for_nodes
from tests.system.elections.polls import Poll

pytestmark = pytest.mark.long

BALLOTS = 3


@pytest.fixture(autouse=True)
def _short_times(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("BALLOT_QUIET_SECONDS", "0.5")
    monkeypatch.setenv("BALLOT_CHECK_SECONDS", "3600")


def started(folder: Path) -> Cluster:
    """Returns a cluster that keeps its data in a folder, and whose elections sleep at once."""
    port, runs, kept = ports_in_a_row(NODES_AND_HOST), folder / "runs", folder / "kept"
    return Cluster(base_port=port, run_dir=runs, kept_dir=kept, sleep_after=0, sleep_idle=0.5)


class Sleeper:
    """One election of a test."""

    def __init__(self, cluster: Any, key: str, token: str = "") -> None:
        self.cluster, self.key, self._token = cluster, key, token or cluster.token
        self.poll = Poll(cluster, Elections([]), key)

    def run(self, action: Callable[[Poll], Awaitable[Any]], *nodes: str) -> Any:
        """Runs a coroutine with a client of these nodes, or of all."""

        async def connected() -> Any:
            folders = [*map(self.cluster.socket_dir, nodes or self.cluster.nodes)]
            async with Elections(folders, token=self._token) as self.poll.elections:
                return await action(self.poll)

        return asyncio.run(connected())

    def ask(self, kind: Any, *nodes: str) -> Any:
        return self.run(lambda poll: poll.ask(kind(**poll.head())), *nodes)

    def close(self) -> Sleeper:
        """Creates the election, casts ballots, and closes it."""

        async def vote(poll: Poll) -> None:
            await poll.opened()
            await poll.vote(BALLOTS)
            await poll.must(CloseElection(**poll.head()))

        self.run(vote)
        return self

    def certify(self) -> Record:
        assert isinstance(self.close().ask(ValidateElection), Recorded)
        return self.rests()

    def call(self, node: str, to: str, request: Any) -> Any:
        with self.cluster.node(node) as handle:
            return handle.call(to, request, timeout=SECONDS_MAX)

    def rests(self, *off: str, members: tuple[str, ...] = ()) -> Record:
        """Waits until the election sleeps: each copy is complete, and has no process."""
        nodes = [node for node in self.cluster.nodes if node not in off]

        def resting() -> Record | None:
            record: Record = self.call(nodes[0], COORDINATION, ReadRecord(self.key))
            if record.asleep is None or {*members} - {*record.members}:
                return None
            for node in {*record.members} - {*off}:
                with self.cluster.node(node) as handle:
                    runs = any(f"/{slug(self.key)}" in row.path for row in handle.processes())
                known = dict(self.call(node, MANAGER, GetKnownRecords()).records)
                folder = self.poll.copy_folder(node)
                if runs or known.get(self.key) != record or not (folder / COPY_FILE).exists():
                    return None
                if read_mark(folder) != record.asleep.hash:
                    return None
            return record

        return eventually(resting, within=SECONDS_MAX, ignoring=RETRYABLE, what="sleep")

    def counted(self, *nodes: str) -> int:
        """Returns the number of ballots in the result."""
        outcome = self.run(
            lambda poll: poll.elections.outcome(self.key, count=True, timeout=SECONDS_MAX), *nodes
        )
        assert isinstance(outcome, Outcome) and outcome.result is not None, outcome
        return outcome.result.ballots

    def log_of(self, node: str) -> Any:
        """Starts one copy, and returns the id of its last entry."""

        def read() -> Any:
            with self.cluster.node(node) as handle:
                handle.cast(MANAGER, StartCopy(self.key))
            part = self.call(node, copy_address(self.key, node), GetLog(self.key, 0))
            return part.end and part.entries and part.entries[-1].id

        return eventually(read, within=SECONDS_MAX, ignoring=RETRYABLE)


@contextmanager
def without(cluster: Cluster, node: str, supervisor: str, *children: str) -> Iterator[None]:
    """Stops children of a supervisor on a node, or on the host, for a block."""
    with cluster.node(node) as handle:
        for child in children:
            handle.terminate_child(supervisor, child)
        try:
            yield
        finally:
            for child in children:
                handle.restart_child(supervisor, child)


def test_a_sleeper_answers_everything_and_wakes_only_for_a_change(tmp_path: Path) -> None:
    with started(tmp_path) as cluster:
        closed, sleeper = Sleeper(cluster, "lake/closed").close(), Sleeper(cluster, "lake/void")
        void = InvalidateElection(**sleeper.close().poll.head())
        recorded = sleeper.run(lambda poll: poll.must(void))
        record = sleeper.rests()
        member = record.members[2]
        stranger = next(node for node in cluster.nodes if node not in record.members)
        for node in (member, stranger):
            read = sleeper.run(lambda poll: poll.elections.projection(poll.key), node)
            assert isinstance(read, Projected) and read.value["status"] == "voided"
            assert record.asleep is not None and read.position == record.asleep.position
            assert sleeper.run(lambda poll: poll.ask(void), node) == recorded
            assert isinstance(sleeper.ask(CloseElection, node), Refused)
        assert sleeper.log_of(member) == record.asleep
        assert sleeper.rests() == record

        with without(cluster, member, "/", COORDINATION):
            outcome = sleeper.run(lambda poll: poll.elections.outcome(poll.key), member)
            assert outcome.status.status == "voided"

        assert isinstance(sleeper.ask(OpenElection, stranger), Recorded)
        for node in cluster.nodes:
            outcome = sleeper.run(lambda poll: poll.elections.outcome(poll.key), node)
            assert outcome.status.status == "open"
        assert closed.call(member, COORDINATION, ReadRecord(closed.key)).asleep is None


def test_copies_of_a_sleeper_are_restored_and_repaired(tmp_path: Path) -> None:
    with started(tmp_path) as cluster:
        sleeper = Sleeper(cluster, "lake/site")
        record, folder_of = sleeper.certify(), sleeper.poll.copy_folder
        first, second, third, *_ = record.members
        assert sleeper.counted() == BALLOTS
        sleeper.poll.kill(first, MANAGER)
        assert sleeper.rests() == record

        # The managers have the files open, so no copy needs a new incarnation.
        for node in record.members:
            folder_of(node).rename(cluster.data_dir / f"deleted-{node}")
            shutil.rmtree(cluster.data_dir / f"deleted-{node}")
        assert sleeper.rests() == record

        # Two copies are lost. The journals refill them, without a take-over.
        for node in (first, second):
            with without(cluster, node, "/", MANAGER):
                shutil.rmtree(folder_of(node))
        assert sleeper.rests().asleep == record.asleep

        data = folder_of(third) / COPY_FILE
        with data.open("r+b") as file:
            damaged = file.read().replace(b"officer", b"offices")
            file.seek(0)
            file.write(damaged)
        assert b"offices" in damaged
        assert sleeper.counted(third) == BALLOTS
        repaired = sleeper.rests()
        assert repaired.incarnations[third] > record.incarnations[third]
        assert b"offices" not in data.read_bytes()

        # Without their journals, two empty copies need a writer.
        with without(cluster, HOST, "nodes", first, second):
            for node in (first, second):
                shutil.rmtree(folder_of(node), ignore_errors=True)
                (tmp_path / "kept" / "journal" / f"{node}.sqlite").unlink()
        refilled = sleeper.rests()
        assert refilled.epoch > repaired.epoch
        assert {sleeper.log_of(node) for node in refilled.members} == {refilled.asleep}


@pytest.mark.very_long
def test_a_sleeper_outlives_nodes_a_restart_and_the_loss_of_all_memory(tmp_path: Path) -> None:
    with started(tmp_path) as cluster:
        sleeper = Sleeper(cluster, "lake/site").close()
        off = sleeper.poll.members[1]
        with without(cluster, HOST, "nodes", off):
            assert isinstance(sleeper.ask(ValidateElection), Recorded)
            without_one = sleeper.rests(off)
            assert sleeper.counted() == BALLOTS
        wait_for_nodes(cluster)
        record = sleeper.rests()  # the copy that was behind has woken it
        assert record.epoch > without_one.epoch

    with started(tmp_path) as cluster:
        sleeper = Sleeper(cluster, sleeper.key)
        assert sleeper.counted() == BALLOTS
        assert sleeper.rests() == record

    shutil.rmtree(tmp_path / "kept" / COPIES)  # as after a power failure
    with started(tmp_path) as cluster:
        sleeper = Sleeper(cluster, sleeper.key)
        assert sleeper.rests().asleep == record.asleep
        assert sleeper.counted() == BALLOTS

        gone = record.writer
        others = tuple(node for node in cluster.nodes if node != gone)
        with cluster.node(HOST) as host:
            host.terminate_child("nodes", gone)
        known = sleeper.call(others[0], COORDINATION, GetChanges(0)).members
        addresses = {node: known.addresses[node] for node in others}
        fewer = ClusterNodes(known.version + 1, addresses, known.ids)
        assert sleeper.call(others[0], COORDINATION, ChangeNodes(known, fewer))[0]
        moved = sleeper.rests(gone, members=place(MemberList(others, 2), sleeper.key))
        assert {sleeper.log_of(node) for node in moved.members} == {moved.asleep}


def test_a_node_deletes_a_sleeper_that_has_moved_while_it_was_off(tmp_path: Path) -> None:
    with started(tmp_path) as cluster:
        sleeper = Sleeper(cluster, "lake/site")
        record = sleeper.certify()
        stranger = next(node for node in cluster.nodes if node not in record.members)
        folder = sleeper.poll.copy_folder(stranger)
        former = cluster.data_dir / "former"
        shutil.copytree(sleeper.poll.copy_folder(record.members[1]), former)
        with without(cluster, stranger, "/", MANAGER):  # it returns with the copy of a member
            folder.parent.mkdir(exist_ok=True)
            former.rename(folder)

        def is_gone() -> bool:
            with cluster.node(stranger) as handle:
                runs = any(f"/{folder.name}" in row.path for row in handle.processes())
            return not runs and not folder.exists()

        eventually(is_gone, within=SECONDS_MAX, ignoring=RETRYABLE)
        assert sleeper.rests() == record


def test_one_lost_journal_does_not_stop_a_sleeper_after_a_power_failure(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with started(tmp_path) as cluster:
        node = Sleeper(cluster, "lake/site").certify().members[1]
    shutil.rmtree(tmp_path / "kept" / COPIES)
    (tmp_path / "kept" / "journal" / f"{node}.sqlite").unlink()
    monkeypatch.setenv("BALLOT_QUIET_SECONDS", "3600")  # no manager has refilled it yet
    with started(tmp_path) as cluster:
        wait_for_nodes(cluster)
        assert Sleeper(cluster, "lake/site").counted(node) == BALLOTS


def test_a_command_right_after_a_power_failure_needs_no_recovery(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with started(tmp_path) as cluster:
        sleeper = Sleeper(cluster, "lake/void").close()
        assert isinstance(sleeper.ask(InvalidateElection), Recorded)
        node = sleeper.rests().members[1]
    shutil.rmtree(tmp_path / "kept" / COPIES)
    monkeypatch.setenv("BALLOT_QUIET_SECONDS", "3600")  # no manager has refilled it yet
    with started(tmp_path) as sleeper.cluster:
        wait_for_nodes(sleeper.cluster)
        assert isinstance(sleeper.ask(OpenElection, node), Recorded)
