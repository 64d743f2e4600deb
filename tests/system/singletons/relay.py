"""TCP relays on loopback, so that a test can cut a node off without root."""

import asyncio
import threading
from contextlib import closing, suppress


class Relays:
    """Forwards connections. The data of a node that is cut off waits, as in a real partition."""

    def __init__(self) -> None:
        self._cut_off: frozenset[str] = frozenset()
        self._changed = asyncio.Event()
        self._closed = asyncio.Event()
        self._servers: list[asyncio.Server] = []
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()

    def _run(self) -> None:
        with asyncio.Runner(loop_factory=lambda: self._loop) as runner:
            runner.run(self._closed.wait())
            for server in self._servers:
                server.close()

    def add(self, port: int, *, between: set[str]) -> int:
        """Returns a new port that leads to `port`, unless a node of `between` is cut off."""

        async def copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            with closing(writer), suppress(OSError):
                while not reader.at_eof():
                    data = await reader.read(2**16)
                    while between & self._cut_off:
                        self._changed.clear()
                        await self._changed.wait()
                    writer.write(data)
                    await writer.drain()

        async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            with closing(writer), suppress(OSError, asyncio.CancelledError):
                far_reader, far_writer = await asyncio.open_connection("127.0.0.1", port)
                await asyncio.gather(copy(reader, far_writer), copy(far_reader, writer))

        listening = asyncio.start_server(serve, "127.0.0.1", 0)
        server = asyncio.run_coroutine_threadsafe(listening, self._loop).result()
        self._servers.append(server)
        return int(server.sockets[0].getsockname()[1])

    def cut_off(self, names: str) -> None:
        """Cuts off these nodes, and reconnects all others."""
        self._cut_off = frozenset(names)
        self._loop.call_soon_threadsafe(self._changed.set)

    def close(self) -> None:
        self._loop.call_soon_threadsafe(self._closed.set)
        self._thread.join()
