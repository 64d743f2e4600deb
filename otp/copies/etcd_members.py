"""Detects etcd problems that reads do not reveal: unreachable members, and a full database."""

from __future__ import annotations

import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Any

from etcd3gw.client import Etcd3Client
from etcd3gw.exceptions import Etcd3Exception

from otp.copies.etcd import IS_FULL, connect
from otp.copies.log_user import ErrorMessages
from otp.copies.records import CoordinationError
from otp.spec.etcd import EtcdOptions

ASK_SECONDS = 3.0
FAILURES_MAX = 2
"""A member is unreachable after this many unanswered pings in a row, so a restart is no warning."""


class MemberWatch:
    """Polls the etcd members in a thread, so that no failover waits for a dead member's timeout.

    Without `error_messages`, it does not look for a `problem`: a frequent writer notices that.
    """

    def __init__(self, options: EtcdOptions, error_messages: ErrorMessages | None) -> None:
        self.problem = ""
        """Why etcd refuses changes although it answers."""
        self._error_messages = error_messages
        self._clients = {url: connect(options, url) for url in options.endpoints}
        self._failures = dict.fromkeys(self._clients, 0)
        threading.Thread(target=self._run, name="etcd members", daemon=True).start()

    @property
    def unreachable(self) -> tuple[str, ...]:
        if len(self._clients) == 1:
            return ()  # then the whole store is unreachable, which requests notice
        return tuple(url for url, count in self._failures.items() if count >= FAILURES_MAX)

    def _run(self) -> None:
        while True:  # until the process exits
            time.sleep(ASK_SECONDS)
            for url, client in self._clients.items():
                self._failures[url] = 0 if _answers(client) else self._failures[url] + 1
            if self._error_messages is not None:
                answering = [one for url, one in self._clients.items() if not self._failures[url]]
                self.problem = _alarm(answering, self._error_messages)


def ask_members(options: EtcdOptions, error_messages: ErrorMessages) -> tuple[list[str], str]:
    """Asks all members once. Returns the silent ones, and why etcd refuses changes, if it does."""
    clients = {url: connect(options, url) for url in options.endpoints}
    with ThreadPoolExecutor(len(clients)) as threads:
        answers = dict(zip(clients, threads.map(_answers, clients.values()), strict=True))
    problem = _alarm([clients[url] for url in clients if answers[url]], error_messages)
    for client in clients.values():
        client.session.close()
    return [url for url in clients if not answers[url]], problem


def _alarm(clients: list[Etcd3Client], error_messages: ErrorMessages) -> str:
    """An alarm holds for the whole cluster, so one healthy member rules it out.

    `/health` names no cause in etcd 3.4. It comes first because etcd logs a warning for each
    request to its API with a certificate.
    """
    for client in clients:
        with suppress(Etcd3Exception, OSError):
            if client.session.get(f"{client.base_url}/health", timeout=client.timeout).ok:
                return ""
            status: Any = client.status()
            if any("NOSPACE" in error for error in status.get("errors", ())):
                return str(CoordinationError("etcd", IS_FULL, error_messages.full_etcd))
    return ""


def _answers(client: Etcd3Client) -> bool:
    try:
        client.session.get(f"{client.base_url}/version", timeout=client.timeout)
    except OSError:
        return False
    return True
