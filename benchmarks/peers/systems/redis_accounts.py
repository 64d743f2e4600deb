"""redis-py on a Unix socket, with a server that syncs its log before each reply."""

from __future__ import annotations

import asyncio

import redis.asyncio

from benchmarks.peers.meters import Sample, in_tasks
from benchmarks.peers.systems.redis_server import SOCKET, start_redis
from benchmarks.peers.workloads import Accounts


class System(Accounts):
    def __init__(self) -> None:
        self._client = start_redis()
        self._async_client = redis.asyncio.Redis(unix_socket_path=SOCKET)
        self._runner = asyncio.Runner()  # one loop, so that connections outlast a turn

    def deposit(self, key: str) -> int:
        return int(self._client.incrby(key, 1))

    def changes(self) -> Sample:
        turn = in_tasks(lambda number: self._async_client.incrby(f"key {number}", 1))
        return self._runner.run(turn).throughput()
