"""Notices members of etcd that stay away. Requests do not, as long as one member answers."""

from __future__ import annotations

import threading
import time
from concurrent.futures import ThreadPoolExecutor

from etcd3gw.client import Etcd3Client

from otp.copies.etcd import connect
from otp.spec.etcd import EtcdOptions

ASK_SECONDS = 3.0
FAILURES_MAX = 2
"""A member is away after this many unanswered questions in a row, so a restart is no warning."""


class MemberWatch:
    """Asks in a thread of its own, since a failover must not wait for a dead member's timeout."""

    def __init__(self, options: EtcdOptions) -> None:
        self._clients = {url: connect(options, url) for url in options.endpoints}
        self._failures = dict.fromkeys(self._clients, 0)
        threading.Thread(target=self._run, name="etcd members", daemon=True).start()

    @property
    def away(self) -> tuple[str, ...]:
        return tuple(url for url, count in self._failures.items() if count >= FAILURES_MAX)

    def _run(self) -> None:
        while True:  # until the process exits
            time.sleep(ASK_SECONDS)
            for url, client in self._clients.items():
                self._failures[url] = 0 if _answers(client) else self._failures[url] + 1


def silent_members(options: EtcdOptions) -> list[str]:
    """Asks all members once, at the same time."""
    clients = {url: connect(options, url) for url in options.endpoints}
    with ThreadPoolExecutor(len(clients)) as threads:
        answers = dict(zip(clients, threads.map(_answers, clients.values()), strict=True))
    for client in clients.values():
        client.session.close()
    return [url for url in clients if not answers[url]]


def _answers(client: Etcd3Client) -> bool:
    try:
        client.session.get(f"{client.base_url}/version", timeout=client.timeout)
    except OSError:
        return False
    return True
