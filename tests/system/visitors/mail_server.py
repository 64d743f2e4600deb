"""A mail server for sites that run as processes."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from tests.ballot.office.mails import Inbox
from tests.support.ports import free_ports


@contextmanager
def mail_server() -> Iterator[tuple[Inbox, dict[str, str]]]:
    """Yields what it receives, and the environment variables with which a site sends to it."""
    controller = pytest.importorskip("aiosmtpd.controller")
    inbox, (port,) = Inbox(), free_ports(1)
    server = controller.Controller(inbox, hostname="127.0.0.1", port=port)
    server.start()
    try:
        yield inbox, {"SMTP_URL": f"smtp://127.0.0.1:{port}", "MAIL_FROM": "office@club.example"}
    finally:
        server.stop()
