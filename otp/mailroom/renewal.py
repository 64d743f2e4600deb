"""Loads renewed certificates while the node runs. Only nodes with TLS import this module."""

from __future__ import annotations

import os
import socket
import stat
import time
from collections.abc import Callable
from math import inf

from otp.core.errors import StartError
from otp.core.network.node_tls import Tls, TlsHandshake, chain_of, checked_chain, read_tls_files
from otp.core.protocol.frames import TlsLoaded, TlsPem
from otp.core.requests import Certificates
from otp.core.system.key_files import read_key_file

RETRY_SECONDS = 10.0
"""How often unusable files are tried again, since a certificate may not be valid yet."""


class RenewingTls(Tls):
    """Uses the latest files with which the node could start, and passes each change to `report`.

    People replace the three files one by one, so a broken set never replaces a working one.
    """

    def __init__(
        self,
        pem: TlsPem,
        node: str,
        report: Callable[[TlsLoaded], object],
        *,
        patterns: bool = False,
    ) -> None:
        super().__init__(pem, patterns=patterns)
        self._pem = pem
        self._chain = chain_of(pem)
        self._node = node
        self._report = report
        self._versions: list[tuple[int, ...]] | None = None
        self._retry_at = inf
        self.refresh()

    def begin(self, sock: socket.socket, *, accepting: bool) -> TlsHandshake:
        self.refresh()
        return super().begin(sock, accepting=accepting)

    def refresh(self) -> None:
        """Reads the files if they have changed."""
        if not self._pem.paths:
            return
        versions = [*map(_version_of, self._pem.paths)]  # first, so that no later change is missed
        if versions == self._versions and time.monotonic() < self._retry_at:
            return
        self._versions = versions
        problem = self._read() if all(versions) else ""
        self._retry_at = time.monotonic() + RETRY_SECONDS if problem else inf
        missing = self._missing(versions)
        self._report(TlsLoaded(self._pem, Certificates(self._chain, problem, (), missing)))

    def _missing(self, versions: list[tuple[int, ...]]) -> tuple[str, ...]:
        """Returns the deleted files if another one has changed. Deleting alone is allowed."""
        pem = self._pem
        gone = tuple(path for path in pem.paths if not os.path.exists(path))
        files = zip(pem.paths, versions, (pem.cert, pem.key, pem.ca), strict=True)
        if gone and any(version and _has_changed(path, used) for path, version, used in files):
            return gone
        return ()

    def _read(self) -> str:
        """Returns why the files cannot be used, or "" if they are in use now."""
        try:
            pem = read_tls_files(*self._pem.paths)
            if pem != self._pem:
                chain = checked_chain(pem, pem.paths[0], self._node, patterns=self.patterns)
                self.load(pem)
                self._pem = pem
                self._chain = chain
        except StartError as error:
            return f"{error.who}: {error.reason}"
        except OSError as error:  # such as too many open files
            return str(error)
        return ""


def _version_of(path: str) -> tuple[int, ...]:
    """Returns nothing for a file that was only meant for the start: a deleted one, or a pipe."""
    try:
        file = os.stat(path)
    except OSError:
        return ()
    if not stat.S_ISREG(file.st_mode):
        return ()
    return file.st_ino, file.st_size, file.st_mode, file.st_ctime_ns


def _has_changed(path: str, used: bytes) -> bool:
    try:
        return read_key_file(path, secret=False) != used
    except StartError, OSError:
        return False
