"""Kills what a pool's workers have started if the program dies, for a pool without a template.

It is a shell that waits for the end of a socket, so a pool that ends in order never pays for
another interpreter.
"""

import os
import socket
import sys
from contextlib import suppress

from otp.core.system import frozen
from otp.pools import orphans, wire

SHELL = "/bin/sh"
_SCRIPT = """
while read -r mark; do
    [ "$mark" = done ] && exit
    set -- "$@" "$mark"
done
exec "$@"
"""


class Undertaker:
    """Does nothing outside Linux, in a frozen program, or on a system without a shell."""

    def __init__(self, ends: tuple[socket.socket, socket.socket]) -> None:
        self._socket, far = ends
        self._pid = 0
        with far, suppress(OSError):
            if orphans.IS_LINUX and not getattr(sys, "frozen", False):
                search = [frozen.interpreter(), "-I", "-S", orphans.__file__]
                actions: list[tuple[object, ...]] = [
                    (os.POSIX_SPAWN_DUP2, far.fileno(), 0),
                    (os.POSIX_SPAWN_OPEN, 1, os.devnull, os.O_WRONLY, 0),
                    (os.POSIX_SPAWN_DUP2, 1, 2),
                ]
                # Its own group keeps it from the signals that end the program.
                command = [SHELL, "-c", _SCRIPT, "otp-pool", *search]
                self._pid = os.posix_spawn(  # noqa: TID251 - `linux.spawn` would import ctypes
                    SHELL, command, os.environ, file_actions=actions, setpgroup=0
                )

    def watch(self, mark: int) -> None:
        """Adds the mark of a place."""
        self._send(b"%d\n" % mark)

    def close(self) -> None:
        """Lets it exit without a search."""
        self._send(b"done\n")
        self._socket.close()
        if self._pid:
            with suppress(ChildProcessError):  # the program has reaped it
                os.waitpid(self._pid, 0)

    def _send(self, line: bytes) -> None:
        with suppress(OSError):  # it has not started, or was killed
            self._socket.send(line, wire.NO_SIGPIPE)
