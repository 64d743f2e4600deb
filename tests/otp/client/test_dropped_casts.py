"""A program under `otp.start` hears of its dropped casts, even if it exits right afterwards."""

import asyncio
import functools
import signal

import pytest

import otp
import otp.aio
from otp.core.codec import PICKLE_DROPPED
from otp.core.encoding.handler_warnings import ANNOTATE
from otp.core.reports import MessagesDropped
from tests.otp.client.receivers import (
    ROW,
    AsyncWriter,
    CatchAll,
    Delegating,
    Listener,
    Ping,
    Saved,
    Server,
    Writer,
)
from tests.otp.programs import SECONDS_MAX
from tests.support.ports import free_ports
from tests.system.help import freeze, key_file

long = pytest.mark.long


def tree(cls=Writer, **options):
    return otp.Supervisor("etl", [otp.ChildSpec("writer", cls, **options)], max_restarts=5)


def lose_casts(node):
    """Kills the writer before it has read its casts."""
    freeze(node, "writer")
    for _ in range(3):
        node.ref(Writer, "writer").put.cast(ROW)
    node.client.whereis("writer", timeout=SECONDS_MAX)  # the mailroom has routed them all
    with node.expect(otp.ChildStarted, "etl/writer", timeout=SECONDS_MAX):
        node.kill("writer")


def only_line(capfd):
    errors = capfd.readouterr().err
    assert len(errors.splitlines()) == 1 and "use a call" in errors, errors
    return errors


def test_a_receiver_is_named_once(home, capfd):
    with otp.start(tree()) as node:
        lose_casts(node)
        lose_casts(node)
    assert "etl/writer were dropped: it exited" in only_line(capfd)


@long
def test_an_explicit_none_is_silent(home, capfd):
    with otp.start(tree(shutdown="brutal_kill"), log="none") as node:
        lose_casts(node)
    assert capfd.readouterr().err == ""


@long
@pytest.mark.parametrize("log", ["text", "logging"])
def test_the_last_drops_are_reported(home, capfd, caplog, log):
    with otp.start(tree(shutdown="brutal_kill"), log=log) as node:
        node.cast("wirter", 1)
        node.client.whereis("writer", timeout=SECONDS_MAX)
    lines = (capfd.readouterr().err + caplog.text).splitlines()
    assert any("wirter" in line and "dropped" in line for line in lines)


@long
@pytest.mark.parametrize("options", [{}, {"log": "none"}])
def test_asyncio_and_an_address_without_a_process(home, capfd, options):
    async def main():
        async with otp.aio.start(tree(), **options) as node:
            for address in ("one", "two", "one", "<1.99@a>"):
                await node.cast(address, 1)
            await node.whereis("writer")

    asyncio.run(main())
    named = [line.split()[3] for line in capfd.readouterr().err.splitlines()]
    assert named == ([] if options else ["one", "two"])


@long
def test_casts_between_actors_whose_output_is_captured(home, capfd):
    with otp.start(tree(), logs=otp.LogOptions(output="none")) as node:
        node.ref(Writer, "writer", timeout=SECONDS_MAX).flood("wirter")
    assert "wirter" in only_line(capfd)


@long
@pytest.mark.parametrize("options", [{}, {"log": "text"}])
def test_too_many_keys(home, capfd, options):
    with otp.start(otp.Supervisor("etl", [otp.PerKey("writer", Writer, max=1)]), **options) as node:
        for key in "abc":
            node.ref(Writer, "writer", key=key).put.cast("")
        node.ref(Writer, "writer", key="a", timeout=SECONDS_MAX).put("")
    assert "too many running keys" in (capfd.readouterr().err if options else only_line(capfd))


@long
@pytest.mark.parametrize("cls", [Writer, AsyncWriter, Server])
def test_casts_that_do_not_fit_into_shutdown(home, capfd, cls):
    with otp.start(tree(cls, shutdown=4)) as node:
        for _ in range(1000):
            if cls is Server:
                node.cast("writer", 0.005)
            else:
                node.ref(cls, "writer").work.cast(0.05)
        node.client.whereis("writer", timeout=SECONDS_MAX)
    assert "etl/writer were dropped: it exited" in only_line(capfd)


@long
def test_a_cast_that_the_receiver_has_never_read(home, capfd):
    with otp.start(tree(shutdown="brutal_kill")) as node:
        freeze(node, "writer")
        node.ref(Writer, "writer").put.cast("")
        node.client.whereis("writer", timeout=SECONDS_MAX)
    assert "etl/writer were dropped: it exited" in only_line(capfd)


@long
def test_the_own_casts_of_a_durable_child_are_no_loss(home, capfd, tmp_path):
    with otp.start(tree(Saved, durable={"dir": str(tmp_path / "data")})) as node:
        node.ref(Saved, "writer", key="a", timeout=SECONDS_MAX).add()
    assert "dropped" not in capfd.readouterr().err


@long
def test_casts_that_a_durable_child_has_queued_at_the_stop(home, capfd, tmp_path):
    with otp.start(tree(Saved, durable={"dir": str(tmp_path / "data"), "shards": 1})) as node:
        node.kill("writer/0", signal=signal.SIGSTOP)
        for _ in range(50):
            node.ref(Saved, "writer", key="a").add.cast()
        node.client.whereis("writer", timeout=SECONDS_MAX)
    [line] = [line for line in capfd.readouterr().err.splitlines() if "front" in line]
    assert "were dropped" in line


@long
def test_a_send_to_an_address_without_a_process(home, capfd):
    with otp.start(tree()) as node:
        node.send("wirter", 1)
        node.send("<1.99@a>", 1)
        node.client.whereis("writer", timeout=SECONDS_MAX)
    assert "wirter were dropped: no process has this address" in only_line(capfd)


@long
def test_the_log_has_the_drops_of_the_last_moment(home, capfd):
    with otp.start(tree(Server, shutdown=SECONDS_MAX), log="text") as node:
        node.cast("wirter", 1)
        node.client.whereis("writer", timeout=SECONDS_MAX)
        assert node.status().ok
    assert "etl: 1 message dropped (to wirter: no process" in capfd.readouterr().err


@long
@pytest.mark.parametrize("cls", [Writer, Server])
def test_the_casts_behind_a_crash_are_counted(home, cls):
    with otp.start(tree(cls), log="none") as node:
        freeze(node, "writer")
        for seconds in (-1.0, 0.0, 0.0):  # the first one raises
            if cls is Server:
                node.cast("writer", seconds)
            else:
                node.ref(cls, "writer").work.cast(seconds)
        node.client.whereis("writer", timeout=SECONDS_MAX)

        with node.expect(MessagesDropped, "etl/writer", timeout=SECONDS_MAX) as dropped:
            node.kill("writer", signal=signal.SIGCONT)

    assert dropped.report.count == 2


@long
def test_two_nodes(home, capfd, tmp_path):
    peers = {name: f"127.0.0.1:{port}" for name, port in zip("ab", free_ports(2), strict=True)}
    options = {"peers": peers, "authkey_file": key_file(tmp_path)}
    with (
        otp.start(tree(Listener), name="a", listen=peers["a"], **options) as a,
        otp.start(tree(Listener), name="b", listen=peers["b"], log="text", **options) as b,
    ):
        for request in (a.which_children, a.count_children, a.kill):
            with pytest.raises(otp.NoProcess, match="use it on node b"):
                request("writer@b")
        with pytest.raises(otp.NoProcess, match=r"not processed$"):
            a.kill("<1.99@a>")
        with pytest.raises(otp.NoProcess, match=r"not processed$"):
            a.which_children(otp.Via("users", "ann@b"))

        with b.expect(MessagesDropped, "etl/writer", timeout=SECONDS_MAX):
            a.send(b.whereis("writer"), {"text": "hello"})
        a.ref(Listener, "writer", timeout=SECONDS_MAX).cast_over_lane("writer@b")

    errors = capfd.readouterr().err
    assert f"otp: messages to node b were dropped: {PICKLE_DROPPED.text}\n" in errors
    assert "writer: a lane refuses pickles" in errors


class Nameless:
    """A decorator whose results have no `__qualname__`."""

    def __init__(self, function):
        self.__wrapped__ = function

    def __get__(self, actor, cls=None):
        return self if actor is None else functools.partial(self, actor)

    def __call__(self, *arguments):
        return self.__wrapped__(*arguments)


class Decorated(Listener):
    on_message = Nameless(Listener.on_message)


@long
def test_a_catch_all_handler_needs_no_name(home):
    with otp.start(tree(Decorated)) as node:
        node.send("writer", 5)
        assert node.ref(Decorated, "writer", timeout=SECONDS_MAX).read() == 5


@long
def test_catch_all_handlers_ask_for_an_annotation_once(home, capfd):
    as_dict = {"type": "Ping", "number": 7}
    children = [otp.ChildSpec("actor", Listener), otp.ChildSpec("server", CatchAll)]
    with otp.start(otp.Supervisor("etl", children)) as node:
        actor = node.ref(Listener, "actor", timeout=SECONDS_MAX)
        node.send("actor", {"type": "a dict of the program"})
        actor.read()
        assert capfd.readouterr().err == ""

        for _ in range(2):
            node.send("actor", Ping(7))
            node.cast("server", Ping(7))
        node.send("server", Ping(7))
        assert actor.read() == as_dict
        assert node.call("server", "read", timeout=SECONDS_MAX) == [as_dict, as_dict]

    errors = capfd.readouterr().err
    assert errors.count("`on_message` gets a message as a dict") == 1
    assert errors.count("`handle_cast` gets a message as a dict") == 1
    assert errors.count(ANNOTATE) == 3  # the third is for what `handle_info` has dropped


@long
@pytest.mark.parametrize(("cls", "warnings"), [(Writer, 1), (Server, 1), (Delegating, 0)])
def test_a_send_without_a_handler(home, capfd, cls, warnings):
    with otp.start(tree(cls)) as node:
        for _ in range(2):
            node.send("writer", Ping(7) if cls is Delegating else {"text": "hello"})
        node.get_state("writer", timeout=SECONDS_MAX)
    assert capfd.readouterr().err.count("drops messages from `send`") == warnings
