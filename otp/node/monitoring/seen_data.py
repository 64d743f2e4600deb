"""Remembers which data each durable child had, so that a lost data folder is noticed.

The record is kept outside that folder: see `otp.durable.missing`.
"""

from __future__ import annotations

import time
from collections.abc import Callable

from otp.core.protocol.frames import NodeConfig
from otp.core.requests import SeeData
from otp.core.tree import WireChild, WireSupervisor
from otp.supervisor.state_file import StateFile
from otp.supervisor.state_writer import StateWriter

CHILDREN_MAX = 10_000
"""Children can be added at run time, under ever new names. The oldest is forgotten first."""
ID_CHARS_MAX = 64


class SeenData:
    """Records the identity of each durable child's data across restarts of the node.

    Its file maps "ID CHILD" to the time in milliseconds since which the child has that data.
    """

    def __init__(
        self,
        config: NodeConfig,
        writer: StateWriter,
        report_problem: Callable[[str], None],
        declared_at: Callable[[str], WireChild | WireSupervisor | None],
    ) -> None:
        self._file = StateFile.of("data", config, writer) if config.remembers_data else None
        self._seen = self._file.read(dict[str, int]) if self._file else {}
        self._report_problem = report_problem
        self._declared_at = declared_at

    def see(self, request: SeeData) -> int:
        """Returns the reply. Raises ValueError."""
        if (request.id and not request.id.isalnum()) or len(request.id) > ID_CHARS_MAX:
            raise ValueError(f"the id of data must be at most {ID_CHARS_MAX} letters or digits")
        child = request.keeper.rpartition("/")[0]
        entry = f"{request.id} {child}"
        if self._file is None or entry in self._seen:
            return 0
        others = [key for key in self._seen if key.partition(" ")[2] == child]
        since = max((self._seen[key] for key in others), default=0)
        if not request.id or (since and since != request.replaces):
            return since
        for key in others:
            del self._seen[key]
        if len(self._seen) >= CHILDREN_MAX:
            del self._seen[min(self._seen, key=self._seen.__getitem__)]
        # No time may repeat, or an old acceptance would count again.
        self._seen[entry] = max(time.time_ns() // 1_000_000, since + 1)

        # With `protect`, the child notices a missing volume by itself, and needs no state folder.
        spec = self._declared_at(child)
        is_needed = not (isinstance(spec, WireSupervisor) and spec.durable and spec.durable.protect)

        def saved(error: OSError | None) -> None:
            if error and is_needed:
                self._report_problem(
                    f"the node cannot remember that {child} has data ({error}), so it may not "
                    "notice a missing volume; set XDG_STATE_HOME to a writable folder, or use "
                    "`protect`"
                )

        self._file.save(self._seen, saved, is_needed)
        return 0
