"""Starts a node and its first zygote: `python -m otp.node.launch CONFIG_FD [HOST_FD [REPORTS_FD]]`.

Both need the same modules, and importing them takes longer than all else. So this process imports
them once and forks the zygote. Then it becomes the node. It reads the configuration, which has the
authkey, only after the fork.
"""

from __future__ import annotations

import gc
import os
import signal
import socket
import sys
from typing import NoReturn

from otp.core.system.descriptors import close_inherited, open_standard_streams
from otp.core.system.linux import protect_from_oom, raise_open_files, rename_module
from otp.core.system.notify import VARIABLE
from otp.worker import process_end
from otp.zygote.zygote import Zygote


def main() -> None:
    """Forks the zygote, then runs the node in this process."""
    open_standard_streams()
    ours, theirs = socket.socketpair()
    gc.freeze()  # or the garbage collectors of both would search, and so copy, these modules
    pid = os.fork()
    if pid == 0:
        _run_zygote(theirs)
    theirs.close()

    gc.disable()  # imports leave hardly any garbage
    from otp.node import node  # only now: the zygote needs none of these modules
    from otp.supervisor.spawner import FirstZygote

    gc.freeze()
    gc.enable()
    node.main(FirstZygote(pid, ours))


def _run_zygote(connection: socket.socket) -> NoReturn:
    """Gives the zygote all that `Spawner.start_zygote` gives to a new program."""
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, signal.SIG_IGN)
    signal.pthread_sigmask(signal.SIG_SETMASK, ())
    os.setpgid(0, 0)

    close_inherited(keep=connection.fileno())
    null = os.open(os.devnull, os.O_RDONLY)
    os.dup2(null, 0)
    os.close(null)

    os.environ.pop(VARIABLE, None)
    process_end.is_forked_again = False  # the node may be a fork of another zygote
    raise_open_files()
    protect_from_oom()
    rename_module("otp.node.launch", "otp.zygote.zygote")

    Zygote(connection).run()
    sys.exit()


if __name__ == "__main__":
    main()
