"""Continues a node after `otp upgrade`: `python -m otp.node.resume HANDOVER_FD`.

Only the previous version of the node executes this, in its own process. See `otp.upgrade`.
"""

from __future__ import annotations

import resource
import socket
import sys

import msgspec

from otp.upgrade.handover import go_back, receive, release_zygote


def main() -> None:
    """Takes over the programs, lets the zygote follow, and runs the node."""
    handover = receive(int(sys.argv[1]))
    connection = socket.socket(fileno=handover.zygote)
    open_files = resource.getrlimit(resource.RLIMIT_NOFILE)

    try:
        # Only here, so that even a failed import leads back.
        from otp.core.protocol.frames import NodeConfig
        from otp.node.node import NodeProcess
        from otp.supervisor.spawner import FirstZygote

        config = msgspec.msgpack.decode(handover.current.config, type=NodeConfig)
        zygote = FirstZygote(handover.zygote_pid, connection)
        node = NodeProcess(config, None, None, zygote, handover)
        node.open()
    except Exception as error:  # the zygote is still waiting, so nothing is lost
        resource.setrlimit(resource.RLIMIT_NOFILE, open_files)
        go_back(handover, f"the new version cannot start: {error!r}")
        raise

    release_zygote(connection, handover.current)
    sys.exit(node.run())


if __name__ == "__main__":
    main()
