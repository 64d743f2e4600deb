"""A clean stop works off the casts that were sent before it."""

import asyncio
import time

import pytest

import otp
import otp.aio
from tests.otp.programs import SECONDS_MAX

long = pytest.mark.long
LINES = [str(number) for number in range(300)]
PADDING = "x" * 2000
"""With it, the casts do not fit into the worker's socket."""


def append(file, line):
    time.sleep(0.0005)  # noqa: TID251 - slow work, not a wait for an event
    with open(file, "a") as journal:
        print(line, file=journal)


class Journal(otp.Actor):
    def write(self, file: str, line: str, padding: str = "") -> None:
        append(file, line)

    def on_message(self, message: list[str]) -> None:
        append(*message[:2])

    def spin(self) -> None:
        self.otp.ref(Journal, self.otp.pid).spin.cast()


class AsyncJournal(Journal):
    async def write(self, file: str, line: str, padding: str = "") -> None:
        await asyncio.to_thread(append, file, line)


class JournalServer(otp.GenServer):
    def handle_cast(self, message: list[str]) -> None:
        self.nodes()  # the shutdown must not interrupt this call
        append(*message[:2])

    handle_info = handle_cast


class Spinner(otp.GenServer):
    def handle_cast(self, message: int) -> None:
        self.cast(self.pid, message)


class Saved(otp.Durable):
    count: int = 0

    def add(self) -> int:
        self.count += 1
        return self.count


def tree(cls, **options):
    return otp.Supervisor("app", [otp.ChildSpec("journal", cls, shutdown=SECONDS_MAX, **options)])


@pytest.mark.parametrize("cls", [Journal, pytest.param(AsyncJournal, marks=long)])
def test_an_actor_handles_its_casts(home, tmp_path, capfd, cls):
    file = tmp_path / "journal"
    with otp.start(tree(cls)) as node:
        for line in LINES:
            node.ref(cls, "journal").write.cast(str(file), line, PADDING)

    assert file.read_text().split() == LINES
    assert capfd.readouterr().err == ""


@pytest.mark.parametrize(
    ("cls", "method"),
    [
        (JournalServer, "cast"),
        pytest.param(JournalServer, "send", marks=long),
        pytest.param(Journal, "send", marks=long),
    ],
)
def test_servers_and_sends(home, tmp_path, cls, method):
    file = tmp_path / "journal"
    with otp.start(tree(cls)) as node:
        for line in LINES:
            getattr(node, method)("journal", [str(file), line, PADDING])

    assert file.read_text().split() == LINES


@long
def test_keys_that_have_not_started_yet(home, tmp_path):
    file = tmp_path / "journal"
    keys = otp.PerKey("journal", Journal, shutdown=SECONDS_MAX)
    with otp.start(otp.Supervisor("app", [keys])) as node:
        for line in LINES:
            node.ref(Journal, "journal", key=line[-1]).write.cast(str(file), line)

    assert sorted(file.read_text().split(), key=int) == LINES


@long
def test_a_durable_child_that_is_still_checking_its_class(home, tmp_path):
    saved = tree(Saved, durable={"dir": str(tmp_path / "data")})
    with otp.start(saved) as node:
        for _ in LINES:
            node.ref(Saved, "journal", key="a").add.cast()

    with otp.start(saved) as node:
        assert node.ref(Saved, "journal", key="a", timeout=SECONDS_MAX).add() == len(LINES) + 1


@long
def test_a_pool_and_a_sender_with_asyncio(home, tmp_path):
    file = tmp_path / "journal"
    pool = otp.Pool("journal", Journal, size=3, shutdown=SECONDS_MAX)

    async def main():
        async with otp.aio.start(otp.Supervisor("app", [pool])) as node:
            for line in LINES:
                await node.ref(Journal, "journal").write.cast(str(file), line, PADDING)

    asyncio.run(main())
    assert sorted(file.read_text().split(), key=int) == LINES


@long
@pytest.mark.parametrize("cls", [Journal, Spinner])
def test_casts_to_itself_do_not_delay_the_stop(home, cls):
    endless = otp.Supervisor("app", [otp.ChildSpec("journal", cls, shutdown=100 * SECONDS_MAX)])
    with otp.start(endless) as node:
        if cls is Spinner:
            node.cast("journal", 1)
        else:
            node.ref(cls, "journal").spin()
        began = time.monotonic()

    assert time.monotonic() - began < SECONDS_MAX
