"""No cast is dropped because its receiver is slow: its sender waits, or gets Overloaded."""

import asyncio
import signal
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

import otp
import otp.aio
from otp.core.protocol.receipts import WINDOW
from otp.worker import mailbox
from tests.otp.programs import SECONDS_MAX
from tests.support.ports import free_ports
from tests.system.help import freeze, key_file

long = pytest.mark.long
PAGE = bytes(10_000)
FITTING = WINDOW // len(PAGE)
"""About so many pages fill a window."""
MANY = 30 * FITTING
"""More than the mailroom's queue takes of other messages."""


class Sink(otp.Actor):
    def __init__(self):
        self.numbers = []

    def put(self, number: int, page: bytes) -> None:
        self.numbers.append(number)

    def on_message(self, message: bytes) -> None:
        self.numbers.append(0)

    def read(self) -> list[int]:
        return self.numbers

    def nap(self, page: bytes) -> None:
        time.sleep(0.1)  # noqa: TID251 - slow work, not a wait for an event

    def fill(self, to: str, timeout: float, threads: int = 0) -> int:
        def work():
            return fill(lambda n: self.otp.ref(Sink, to, timeout=timeout).put.cast(n, PAGE))

        if not threads:
            return work()
        with ThreadPoolExecutor(threads) as pool:
            return sum(each.result() for each in [pool.submit(work) for _ in range(threads)])


class AsyncSink(Sink):
    """It reads its socket while its jobs wait."""

    def __init__(self):
        super().__init__()
        self.is_open = asyncio.Event()
        self.otp.spawn(self._watch())
        mailbox.MAILBOX_BYTES_MAX = WINDOW // 2

    async def _watch(self):
        asyncio.get_running_loop().add_signal_handler(signal.SIGUSR2, self.is_open.set)

    async def block(self) -> None:
        await self.is_open.wait()

    async def flood(self, to: str) -> None:
        sink = self.otp.aio_ref(Sink, to, timeout=SECONDS_MAX)
        await asyncio.gather(*(sink.put.cast(number, PAGE) for number in range(MANY)))


class Untyped(otp.Message, frozen=True):
    value: Any


class Server(otp.GenServer):
    def __init__(self):
        self.count = 0
        self.register("topics", "news", unique=False)

    def handle_cast(self, message: bytes) -> None:
        self.count += 1

    handle_info = handle_cast

    def handle_call(self, request: str, sender) -> int:
        if request == "lane":
            lane = self.lane("sink")
            return fill(lambda _: lane.send(PAGE), most=5 * FITTING)
        if request == "abcast":
            with pytest.raises(otp.Undecodable, match="exact type"):
                self.abcast([self.pid, "sink@elsewhere"], Untyped((1, 2)))
        if request == "publish":
            for _ in range(FITTING + 20):
                with suppress(otp.Overloaded):
                    self.dispatch("topics", "news", PAGE, timeout=0.02)
        return self.count


class Saved(otp.Durable):
    count: int = 0

    def put(self, page: bytes) -> None:
        self.count += 1

    def read(self) -> int:
        return self.count


class Eager(Sink):
    def on_start(self):
        for number in range(3 * FITTING):
            self.otp.ref(Sink, "sink", key=self.otp.key, timeout=0).put.cast(number, PAGE)


class Batching(otp.GenServer):
    """Its reply is held until `handle_drained`, which takes a while to save."""

    def __init__(self, file):
        self.file, self.unsaved = Path(file), False

    def handle_call(self, request: str, sender) -> int:
        if request == "fill":
            return fill(lambda _: self.send("sink", PAGE, timeout=0))
        sender.reply(0)
        self.unsaved = True
        fill(lambda _: self.send("sink", b"", timeout=0.2), most=MANY)
        return otp.NoReply

    def handle_drained(self):
        if self.unsaved:
            self.file.touch()


def fill(cast, most=MANY):
    """Returns how many casts have left before the first Overloaded."""
    for number in range(most):
        try:
            cast(number)
        except otp.Overloaded:
            return number
    return most


def tree(*children):
    return otp.Supervisor("app", list(children) or [otp.ChildSpec("sink", Sink)])


def thaw(node, path):
    node.kill(path, signal=signal.SIGCONT)


def read(node, address="sink", **options):
    return node.ref(Sink, address, timeout=SECONDS_MAX, **options).read()


def test_a_sender_gets_an_error_and_loses_nothing(otp_start):
    node = otp_start(tree())
    freeze(node, "sink")

    # Each cast has a new handle, since the window belongs to the process.
    sent = fill(lambda n: node.ref(Sink, "sink", timeout=0.05).put.cast(n, PAGE))
    assert FITTING // 2 < sent <= FITTING

    thaw(node, "sink")
    for number in range(sent, MANY):
        node.ref(Sink, "sink", timeout=SECONDS_MAX).put.cast(number, PAGE)
    assert read(node) == list(range(MANY))


@long
def test_threads_share_the_window(otp_start):
    node = otp_start(tree())
    freeze(node, "sink")

    def cast_in_new_thread(number):
        with ThreadPoolExecutor(1) as pool:
            pool.submit(node.send, "sink", PAGE, timeout=0.05).result()

    sent = fill(cast_in_new_thread)
    assert sent <= FITTING

    thaw(node, "sink")
    node.send("sink", PAGE, timeout=SECONDS_MAX)
    assert len(read(node)) == sent + 1


@long
def test_many_senders_exceed_the_limit_of_the_queue(otp_start):
    senders = [otp.ChildSpec(f"s{number}", Sink) for number in range(25)]
    node = otp_start(tree(otp.ChildSpec("sink", Sink, shutdown=SECONDS_MAX), *senders))
    freeze(node, "sink")
    sent = sum(node.ref(Sink, one.id, timeout=SECONDS_MAX).fill("sink", 0.0) for one in senders)
    assert sent * len(PAGE) > 20 * WINDOW

    thaw(node, "sink")
    node.ref(Sink, "s0", timeout=SECONDS_MAX).fill("sink", SECONDS_MAX)
    assert len(read(node)) == sent + MANY


@long
def test_a_receipt_means_begun_and_not_read(otp_start):
    node = otp_start(tree(otp.ChildSpec("sink", AsyncSink)))
    node.ref(AsyncSink, "sink").block.cast()

    sent = fill(lambda n: node.ref(Sink, "sink", timeout=0.5).put.cast(n, PAGE))
    assert sent <= FITTING

    node.kill("sink", signal=signal.SIGUSR2)
    node.send("sink", PAGE, timeout=SECONDS_MAX)
    while True:
        with suppress(otp.Overloaded):  # its small mailbox refuses calls at first
            assert len(read(node)) == sent + 1
            break


@long
def test_a_lane_is_not_read_while_the_mailbox_is_full(otp_start):
    node = otp_start(tree(otp.ChildSpec("sink", AsyncSink), otp.ChildSpec("server", Server)))
    node.ref(AsyncSink, "sink").block.cast()
    sent = node.call("server", "lane", timeout=SECONDS_MAX)

    node.kill("sink", signal=signal.SIGUSR2)
    deadline = time.monotonic() + SECONDS_MAX
    count = 0
    while count < sent and time.monotonic() < deadline:
        with suppress(otp.Overloaded):
            count = len(read(node))
    assert count == sent


@long
def test_a_slow_receiver_sets_the_pace_without_an_error(otp_start):
    node = otp_start(tree(otp.ChildSpec("sink", Sink, shutdown="brutal_kill")))
    sink = node.ref(Sink, "sink", timeout=4)  # half a window takes 5 s
    assert fill(lambda _: sink.nap.cast(PAGE), most=FITTING + 10) == FITTING + 10


@long
def test_a_suspended_server_gives_no_receipts(otp_start):
    node = otp_start(tree(otp.ChildSpec("sink", Server)))
    node.call("sink", otp.sys.Suspend())
    sent = fill(lambda _: node.cast("sink", PAGE, timeout=0.3))
    assert sent <= FITTING

    node.call("sink", otp.sys.Resume())
    assert node.call("sink", "count", timeout=SECONDS_MAX) == sent


@long
@pytest.mark.parametrize("victim", ["sink", "mailroom"])
def test_an_exit_ends_the_wait(otp_start, victim):
    node = otp_start(tree(otp.ChildSpec("sink", Sink), otp.ChildSpec("sender", Sink)))
    sender = node.ref(Sink, "sender", timeout=SECONDS_MAX)
    freeze(node, "sink")
    assert sender.fill("sink", 0.0) < MANY

    with node.expect(otp.ChildStarted, timeout=SECONDS_MAX):
        node.kill(victim)
    thaw(node, "sink")

    assert sender.fill("sink", SECONDS_MAX) == MANY


@long
@pytest.mark.parametrize("to", ["nobody", "nobody@nowhere", "/", "via:none:key"])
def test_nobody_waits_for_an_address_without_a_receiver(otp_start, to):
    node = otp_start(tree())
    assert fill(lambda _: node.cast(to, PAGE, timeout=SECONDS_MAX), most=3 * FITTING) == 3 * FITTING


@long
@pytest.mark.parametrize(("to", "threads"), [("sender", 0), ("sink", 0), ("sink", 3)])
def test_a_handler_and_its_threads_cast_much(otp_start, to, threads):
    node = otp_start(tree(otp.ChildSpec("sink", Sink), otp.ChildSpec("sender", Sink)))
    sender = node.ref(Sink, "sender", timeout=SECONDS_MAX)

    sender.fill.cast(to, SECONDS_MAX, threads)
    for number in range(5):  # they arrive while the threads read
        sender.put.cast(-number, b"")
    own = sender.read()

    assert [number for number in own if number < 0] == [-1, -2, -3, -4]
    if to == "sink":
        assert len(read(node)) == MANY * (threads or 1)
    else:
        assert len(read(node, to)) == MANY + 5


@long
def test_a_pool_waits_only_for_workers_that_are_far_behind(otp_start):
    node = otp_start(tree(otp.Pool("sink", Sink, size=2, hash_by="number")))
    pool = node.ref(Sink, "sink", timeout=SECONDS_MAX)
    for number in range(20):
        pool.put(number, b"")
    stuck, free = read(node, "sink/0")[0], read(node, "sink/1")[0]
    freeze(node, "sink/0")

    pool.put.cast(stuck, PAGE)
    assert fill(lambda _: pool.put.cast(free, PAGE)) == MANY
    sent = fill(lambda _: node.ref(Sink, "sink", timeout=0.5).put.cast(stuck, PAGE))
    assert sent <= 2 * FITTING

    thaw(node, "sink/0")
    assert read(node, "sink/0").count(stuck) == sent + 2


@long
def test_a_key_that_is_starting(otp_start):
    node = otp_start(tree(otp.PerKey("sink", Sink)))
    sink = node.ref(Sink, "sink", key="a", timeout=SECONDS_MAX)
    assert fill(lambda number: sink.put.cast(number, PAGE)) == MANY
    assert sink.read() == list(range(MANY))


@long
def test_a_key_does_not_wait_for_its_own_start(otp_start):
    node = otp_start(tree(otp.PerKey("sink", Eager)))
    read(node, key="a")
    assert read(node, key="a") == list(range(3 * FITTING))


@long
def test_a_full_window_releases_no_held_reply(otp_start, tmp_path):
    server = otp.ChildSpec("server", Batching, args={"file": str(tmp_path / "saved")})
    node = otp_start(tree(otp.ChildSpec("sink", Sink), server))
    freeze(node, "sink")

    node.call("server", "save", timeout=SECONDS_MAX)

    assert (tmp_path / "saved").exists()
    assert node.call("server", "fill", timeout=SECONDS_MAX) == 0
    thaw(node, "sink")
    assert len(read(node)) == MANY


@long
def test_all_keys_of_a_durable_child_share_a_window(otp_start, tmp_path):
    durable = {"dir": str(tmp_path / "data"), "shards": 1}
    node = otp_start(tree(otp.ChildSpec("sink", Saved, durable=durable)))
    node.ref(Saved, "sink", key="0", timeout=SECONDS_MAX).read()
    freeze(node, "sink/0")

    sent = fill(lambda n: node.ref(Saved, "sink", key=str(n % 50), timeout=0.5).put.cast(PAGE))
    assert sent <= 2 * FITTING

    thaw(node, "sink/0")
    keys = [node.ref(Saved, "sink", key=str(n), timeout=SECONDS_MAX) for n in range(50)]
    assert fill(lambda n: keys[n % 50].put.cast(PAGE), most=3 * FITTING) == 3 * FITTING
    assert sum(key.read() for key in keys) == sent + 3 * FITTING


@long
def test_tasks_wait_in_order_and_the_loop_goes_on(home):
    async def main():
        async with otp.aio.start(tree()) as node:
            sink = node.ref(Sink, "sink", timeout=SECONDS_MAX)
            await sink.read()
            await node.kill("sink", signal=signal.SIGSTOP)
            casts = asyncio.gather(*(sink.put.cast(number, PAGE) for number in range(MANY)))
            await node.whereis("sink")
            assert not casts.done()
            with pytest.raises(otp.Overloaded, match="far behind"):
                await node.send("sink", PAGE, timeout=0.05)

            await node.kill("sink", signal=signal.SIGCONT)
            await casts
            assert await sink.read() == list(range(MANY))

    asyncio.run(main())


@long
def test_an_actor_with_an_event_loop_sends(otp_start):
    node = otp_start(tree(otp.ChildSpec("sink", Sink), otp.ChildSpec("sender", AsyncSink)))
    sender = node.ref(AsyncSink, "sender", timeout=SECONDS_MAX)
    sender.flood("sink")
    assert read(node) == list(range(MANY))

    freeze(node, "sink")
    assert sender.fill("sink", 10 * SECONDS_MAX) <= FITTING  # it must not block its loop
    thaw(node, "sink")


@long
def test_one_stuck_receiver_keeps_no_message_from_the_others(otp_start):
    node = otp_start(tree(*(otp.ChildSpec(id, Server) for id in ("stuck", "publisher"))))
    freeze(node, "stuck")
    node.call("publisher", "publish", timeout=SECONDS_MAX)
    assert node.call("publisher", "count", timeout=SECONDS_MAX) == FITTING + 20
    thaw(node, "stuck")


@long
def test_a_cast_to_several_is_refused_if_it_cannot_reach_one(otp_start):
    node = otp_start(tree(otp.ChildSpec("server", Server)))
    assert node.call("server", "abcast", timeout=SECONDS_MAX) == 0


@long
def test_a_cast_to_all_workers_names_the_stuck_one(otp_start):
    node = otp_start(tree(otp.Pool("sink", Sink, size=2)))
    freeze(node, "sink/0")
    fill(lambda n: node.ref(Sink, "sink/0", timeout=0).put.cast(n, PAGE))

    results = node.ref_all(Sink, "sink", timeout=2, return_exceptions=True).put.cast(7, PAGE)

    assert isinstance(results["sink/0"], otp.Overloaded)
    assert read(node, "sink/1") == [7]
    thaw(node, "sink/0")


@long
def test_a_sender_that_leaves_without_reading_its_receipts(otp_start):
    node = otp_start(tree())
    read(node)
    for _ in range(20):
        with otp.Client(node.client.locate()) as client:
            for number in range(FITTING):
                client.ref(Sink, "sink", timeout=SECONDS_MAX).put.cast(number, PAGE)
    for _ in range(20):  # each round of the mailroom reads a part of the last connection
        count = len(read(node))
    assert count == 20 * FITTING


@long
def test_another_node(otp_start, tmp_path):
    peers = {name: f"127.0.0.1:{port}" for name, port in zip("ab", free_ports(2), strict=True)}
    options = {"peers": peers, "authkey_file": key_file(tmp_path)}
    a, b = (otp_start(tree(), name=name, listen=peers[name], **options) for name in "ab")
    read(a, "sink@b")
    freeze(b, "sink")
    sent = fill(lambda n: a.ref(Sink, "sink@b", timeout=0.3).put.cast(n, PAGE))
    assert sent <= FITTING

    thaw(b, "sink")
    for number in range(sent, MANY):
        a.ref(Sink, "sink@b", timeout=SECONDS_MAX).put.cast(number, PAGE)
    assert read(a, "sink@b") == list(range(MANY))
