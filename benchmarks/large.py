"""Time of a call with 100 MB there and back.

The floor is the same over multiprocessing.Pipe, with pickle protocol 5 and the data beside the
pickle. Both alternate, so that other load on the machine affects both.
"""

from __future__ import annotations

import multiprocessing
import pickle
from multiprocessing.connection import Connection
from pickle import PickleBuffer
from time import perf_counter
from typing import Any, Final

import otp
from benchmarks.report import Results, at_most_times, percentile, repeats, run, spread

TARGET_RATIO: Final = 1.5
BYTES: Final = 100_000_000
ROUNDS, ROUNDS_QUICK = 20, 5
CALL_S_MAX: Final = 60.0


class Echo(otp.GenServer):
    """Returns what it gets."""

    def handle_call(self, request: Any, sender: otp.From[Any]) -> Any:
        return PickleBuffer(request)


def _send(connection: Connection, data: Any) -> None:
    buffers: list[PickleBuffer] = []
    connection.send_bytes(pickle.dumps(PickleBuffer(data), 5, buffer_callback=buffers.append))
    connection.send_bytes(buffers[0].raw())


def _receive(connection: Connection) -> Any:
    return pickle.loads(connection.recv_bytes(), buffers=[connection.recv_bytes()])


def _echo(connection: Connection) -> None:
    while True:
        _send(connection, _receive(connection))


def measure(quick: bool) -> Results:
    """Runs all measurements."""
    data = bytearray(BYTES)
    data[:] = b"x" * BYTES  # so that the kernel has given all pages
    here, there = multiprocessing.Pipe()
    process = multiprocessing.get_context("fork").Process(target=_echo, args=(there,), daemon=True)
    process.start()
    floor: list[float] = []
    calls: list[float] = []
    with otp.start(otp.Supervisor("root", [otp.ChildSpec("echo", Echo)])) as node:
        for _ in range(repeats(ROUNDS_QUICK) if quick else ROUNDS):
            start = perf_counter()
            _send(here, data)
            assert len(_receive(here)) == BYTES
            floor.append(perf_counter() - start)
            start = perf_counter()
            assert len(node.call("echo", PickleBuffer(data), timeout=CALL_S_MAX)) == BYTES
            calls.append(perf_counter() - start)
    process.kill()
    process.join()
    figures = {
        "floor_pipe_ms": spread(floor, scale=1e3, digits=1),
        "call_ms": spread(calls, scale=1e3, digits=1),
    }
    call_ms, floor_ms = (percentile(durations, 0.5) * 1e3 for durations in (calls, floor))
    return figures, [
        at_most_times("call with 100 MB there and back", "ms", call_ms, floor_ms, TARGET_RATIO)
    ]


def main() -> None:
    """Measure and print."""
    run("large", __doc__, measure)


if __name__ == "__main__":
    main()
