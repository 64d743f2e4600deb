"""Finds out who listens on a TCP port of this machine. It reads /proc, and connects to nothing."""

from __future__ import annotations

import contextlib
import errno
import ipaddress
import os
import socket
import struct
from collections.abc import Iterable, Iterator

from otp.core.system.linux import running_name, subtree

_LISTEN = "0A"
"""The state of a listening socket in /proc/net/tcp."""


def on_port(hosts: Iterable[str], port: int) -> set[str]:
    """Returns the sockets that listen on this port of a numeric host, named as in /proc/PID/fd."""
    wanted = [ipaddress.ip_address(h.partition("%")[0]) for h in hosts if _may_be_taken(h, port)]
    if not wanted:
        return set()
    return {
        name
        for bound, name in _listening(port)
        for host in wanted
        if bound == host or bound.is_unspecified or host.is_unspecified
    }


def _may_be_taken(host: str, port: int) -> bool:
    """False for a free port and for another machine. That saves milliseconds of reading /proc."""
    try:
        with socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET) as sock:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            sock.bind((host, port))
    except OSError as error:
        return error.errno in (errno.EADDRINUSE, errno.EACCES)
    return False


def _listening(port: int) -> Iterator[tuple[ipaddress.IPv4Address | ipaddress.IPv6Address, str]]:
    for table in ("tcp", "tcp6"):
        with contextlib.suppress(OSError), open(f"/proc/net/{table}", encoding="ascii") as lines:
            next(lines, None)
            for fields in map(str.split, lines):
                if fields[3] != _LISTEN:
                    break  # listeners come first, and a busy server has many connections
                digits, _, number = fields[1].partition(":")
                if int(number, 16) == port:
                    words = [int(digits[at : at + 8], 16) for at in range(0, len(digits), 8)]
                    bound = ipaddress.ip_address(struct.pack(f"={len(words)}I", *words))
                    yield getattr(bound, "ipv4_mapped", None) or bound, f"socket:[{fields[9]}]"


def outside_the_node(hosts: tuple[str, ...], port: int) -> set[str]:
    """As `on_port`, without the sockets of this process and of all below it."""
    sockets = on_port(hosts, port)
    if not sockets:
        return set()
    for pid in subtree(os.getpid()):
        sockets.difference_update(_open_files(pid))
        if not sockets:
            return set()
    return sockets & on_port(hosts, port)  # a child may have exited meanwhile


def owner(sockets: set[str]) -> str:
    """Names a process that has one of these sockets: "nginx (pid 812)"."""
    if sockets:
        for pid in sorted(int(name) for name in os.listdir("/proc") if name.isdigit()):
            if not sockets.isdisjoint(_open_files(pid)):
                return f"{running_name(pid) or 'a process'} (pid {pid})"
    return "another process"


def _open_files(pid: int) -> Iterator[str]:
    """Yields nothing for a process of another user, unless the node runs as root."""
    with contextlib.suppress(OSError):
        for fd in os.listdir(f"/proc/{pid}/fd"):
            with contextlib.suppress(FileNotFoundError):  # closed in the meantime
                yield os.readlink(f"/proc/{pid}/fd/{fd}")
