"""The program in a sandbox. It reads the names of workloads, and writes a sample for each."""

from __future__ import annotations

import json
import os
import sys
import time
import traceback
from importlib import import_module

from benchmarks.peers.isolation import require_no_attempts
from benchmarks.peers.meters import Sample


def serve(module: str) -> None:
    """Starts a system, and measures it until the standard input ends."""
    replies = os.fdopen(os.dup(1), "w")
    os.dup2(2, 1)  # whatever the system prints belongs to the log

    def reply(sample: Sample) -> None:
        require_no_attempts()
        print(json.dumps(sample), file=replies, flush=True)

    module, _, name = module.partition(":")
    system = getattr(import_module(f"benchmarks.peers.systems.{module}"), name or "System")()
    system.first_answer()
    reply({"time": (time.time_ns() - int(os.environ["STARTED_NS"])) / 1e9})
    for workload in sys.stdin:
        reply(getattr(system, workload.strip())())


if __name__ == "__main__":
    # A normal exit could wait for the threads and processes of a peer.
    try:
        serve(sys.argv[1])
    except BaseException:
        traceback.print_exc()
        os._exit(1)
    os._exit(0)
