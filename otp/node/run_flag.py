"""Notices that the previous node did not stop cleanly, by a file that it left in its log folder.

The run directory cannot tell: a reboot deletes it, while this log folder lasts.
"""

from __future__ import annotations

import fcntl
import os
import stat
import time
from collections.abc import Callable
from contextlib import ExitStack

from otp.core.node_files import run_marker
from otp.core.node_files.log_names import SUFFIX, file_name
from otp.core.protocol.frames import NodeConfig
from otp.core.reports import NodeFault
from otp.core.system import safe_paths
from otp.core.system.files import sync_name
from otp.supervisor.state_file import UNNAMED
from otp.supervisor.state_writer import StateWriter


class RunFlag:
    """A hidden file that has content, and is locked, while the node runs.

    Nodes may share a `logs.dir`, and even a name. The lock tells a running node from a dead one.
    The writer's thread does all the work, and a failure only costs the line in the log.
    """

    def __init__(self, config: NodeConfig, writer: StateWriter) -> None:
        self._writer = writer
        self._node = config.name
        self._began_at = time.time()  # so the line comes before all others of this node
        self._folder = config.logs.folder if config.logs else ""
        if self._folder == os.path.join(config.run_dir, run_marker.LOGS):
            self._folder = ""  # the next node does not continue these logs
        node = UNNAMED if config.is_unnamed else config.name
        self._name = f".{file_name(f'{node}/{config.root.id}').removesuffix(SUFFIX)}.running"
        self._is_wanted = False
        self._file: int | None = None
        self._left_at = 0.0  # when a node that never removed the file has started

    def set(self, log: Callable[[NodeFault], None]) -> None:
        """Creates the file, once. If the previous node has left it, calls `log` later."""
        if not self._folder or self._is_wanted:
            return
        self._is_wanted = True

        def report(_: OSError | None) -> None:
            if self._left_at:
                clock = time.strftime("%Y-%m-%d %H:%M", time.localtime(self._left_at))
                cause = "it was killed or crashed, or the machine lost power"
                text = f"the previous node, started at {clock}, did not stop cleanly: {cause}"
                log(NodeFault(self._node, self._began_at, text))

        self._writer.submit(self._name, self._create, report, warns=False)

    def clear(self) -> None:
        """Removes the file. `StateWriter.finish` waits for that."""
        if self._is_wanted:
            self._writer.submit(self._name, self._remove, lambda _: None, warns=False)

    def _create(self) -> None:
        flags = os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW | os.O_NONBLOCK
        with safe_paths.folder(self._folder) as folder, ExitStack() as cleanup:
            file = os.open(self._name, flags, 0o600, dir_fd=folder)
            cleanup.callback(os.close, file)
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            found = os.fstat(file)
            is_ours = found.st_uid == os.geteuid() and found.st_nlink == 1
            if not (is_ours and stat.S_ISREG(found.st_mode)):  # others may write to this folder
                return
            cleanup.pop_all()

        self._file = file
        if found.st_size:
            self._left_at = found.st_mtime
        os.write(file, b"otp removes this file when the node stops\n")
        os.fsync(file)
        sync_name(os.path.join(self._folder, self._name))

    def _remove(self) -> None:
        if self._file is None:
            return
        # If a power cut brings the name back, the empty file says that the stop was clean.
        os.ftruncate(self._file, 0)
        os.fsync(self._file)
        safe_paths.remove_file(os.path.join(self._folder, self._name))
        os.close(self._file)
