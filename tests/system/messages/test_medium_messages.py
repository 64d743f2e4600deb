"""Messages between 16 KiB and 4 MiB on real processes."""

from __future__ import annotations

import asyncio
import os
import resource
import signal
from collections.abc import Iterator

import pytest

import otp
from otp.core.messages import LARGE_BYTES_MIN, MEDIUM_BYTES_MIN
from otp.testing import Start
from tests.system.help import row
from tests.system.messages.holders import Holder, same

np = pytest.importorskip("numpy")
pytestmark = pytest.mark.long

TREE = otp.Supervisor(
    "root",
    [
        otp.ChildSpec("holder", Holder),
        otp.Pool("pool", Holder, size=1),
        otp.task_pool("functions", size=1),
    ],
)


@pytest.fixture(scope="module")
def node() -> Iterator[otp.Node]:
    with otp.start(TREE) as node:
        yield node


@pytest.mark.parametrize("size", [MEDIUM_BYTES_MIN - 400, MEDIUM_BYTES_MIN, LARGE_BYTES_MIN - 400])
def test_values_arrive_unchanged_and_writable(node: otp.Node, size: int) -> None:
    holder = node.ref(Holder, "holder", timeout=60)
    array = np.arange(size // 8).reshape(2, -1).T
    with otp.Executor(node, "functions") as executor:
        for echo in (
            holder.echo,
            node.ref(Holder, "pool", timeout=60).echo,
            lambda value: list(holder.repeat(value))[1],
            lambda value: executor.submit(same, value).result(60),
            lambda value: list(executor.map(same, [value] * 2, chunksize=2))[1],
        ):
            for value in (array.tobytes(), bytearray(size), "x" * size):
                got = echo(value)
                assert (type(got), got == value) == (type(value), True)
            got = echo(array)
            assert np.array_equal(got, array) and got.flags.writeable and got.flags.f_contiguous


@pytest.mark.parametrize("size", [200_000, 1_000_000])
def test_a_busy_actor_takes_many_calls_at_once(node: otp.Node, size: int) -> None:
    pid = row(node, "root/holder").pid
    data = bytes(size)

    async def main() -> None:
        async with otp.AsyncClient(node.client.locate()) as client:
            holder = client.ref(Holder, "holder", timeout=60)
            await holder.drop()
            os.kill(pid, signal.SIGSTOP)
            try:
                calls = asyncio.gather(*(holder.echo(data) for _ in range(120)))
                other = client.ref(Holder, "pool", timeout=60)
                await asyncio.create_task(other.drop())  # it follows those calls
            finally:
                os.kill(pid, signal.SIGCONT)
            assert all(got == data for got in await calls)

    asyncio.run(main())


def test_a_mailroom_with_few_descriptors_loses_nothing(otp_start: Start, monkeypatch) -> None:
    monkeypatch.setattr("otp.worker.windows.WINDOW", 1 << 40)  # as if there were many senders
    node = otp_start(TREE)
    holder = node.ref(Holder, "holder", timeout=60)
    pid = row(node, "root/holder").pid
    for one in (pid, row(node, "otp/mailroom").pid):
        resource.prlimit(one, resource.RLIMIT_NOFILE, (48, 48))
    os.kill(pid, signal.SIGSTOP)
    for size in [MEDIUM_BYTES_MIN] * 200 + [LARGE_BYTES_MIN] * 40:
        holder.keep.cast(bytearray(size))
    os.kill(pid, signal.SIGCONT)
    assert holder.drop() == 240


def test_an_actor_without_free_descriptors_receives_and_replies(otp_start: Start) -> None:
    holder = otp_start(TREE).ref(Holder, "holder", timeout=60)
    for size in (MEDIUM_BYTES_MIN, LARGE_BYTES_MIN, MEDIUM_BYTES_MIN):
        holder.use_all_descriptors()
        for value in (bytes(size), bytearray(size)):
            assert holder.echo(value) == value
            assert holder.echo([otp.share(value), otp.share(value)]) == [value, value]
