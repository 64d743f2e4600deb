"""The clients that a process finds or opens for code that owns none."""

import asyncio

import otp
from otp.client.handles.shared_async_client import async_client_for
from otp.client.handles.shared_client import CLIENTS_MAX, client_for


def test_a_client_without_a_connection_in_this_thread_is_not_shared(tmp_path):
    socket = str(tmp_path / "mailroom.sock")
    with otp.Client(socket) as unused:
        assert client_for(socket) is not unused
        assert client_for(socket) is client_for(socket)


def test_the_oldest_client_is_closed_at_the_limit(tmp_path):
    closed = []
    client_for(f"{tmp_path}/first").close = lambda: closed.append(True)
    for number in range(CLIENTS_MAX):
        assert not closed
        client_for(f"{tmp_path}/{number}")
    assert closed


def test_the_oldest_asyncio_client_is_closed_at_the_limit(tmp_path):
    async def main():
        loop = asyncio.get_running_loop()
        closed = asyncio.Event()
        first = async_client_for(f"{tmp_path}/first", loop)
        first.close = closed.set
        for number in range(CLIENTS_MAX):
            assert async_client_for(f"{tmp_path}/first", loop) is first
            async_client_for(f"{tmp_path}/{number}", loop)
        await asyncio.wait_for(closed.wait(), 10)

    asyncio.run(main())


def test_a_loop_keeps_its_client_when_the_program_opens_another():
    async def main():
        loop = asyncio.get_running_loop()
        first = async_client_for("mailroom.sock", loop)
        async with otp.AsyncClient("mailroom.sock") as later:
            later.check_loop()
            assert async_client_for("mailroom.sock", loop) is first
            assert async_client_for("other.sock", loop) not in (first, later)

    asyncio.run(main())
