"""Warns if a node would lose its production logs or its saved state.

A folder in memory is empty after a reboot, and a relative path leads elsewhere after a start from
another folder. The node only warns, and does not choose a better folder, since an earlier run
may have left files in this one.
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping

from otp.core.errors import Problem
from otp.core.system.disks import is_on_disk
from otp.supervisor.state_file import TEST_STATE_VARIABLE, state_folder, variable_of_state


def unreliable_folders(environ: Mapping[str, str], lasting_logs: str | None) -> Iterator[Problem]:
    """Yields the warnings for a node with these variables.

    `lasting_logs` is its log folder, if it has `production: true`.
    """
    if environ.get(TEST_STATE_VARIABLE):  # the files of a test need not last
        return

    folder = state_folder(environ)
    if lasting_logs and not is_on_disk(lasting_logs):
        text = f"{lasting_logs} is in memory, so a reboot deletes the logs"
        way_out = "set `logs.dir` under `node:` to a folder on a disk"
        if not is_on_disk(folder):
            way_out += f", or {variable_of_state(environ)} to keep the node's saved state too"
        yield Problem(f"{text}; {way_out}", path="node.logs")

    states = environ.get("XDG_STATE_HOME", "")
    is_in_effect = bool(states) and folder == os.path.join(states, "otp")
    if is_in_effect and not os.path.isabs(states):
        yield Problem(
            f"XDG_STATE_HOME is the relative path {states!r}, so the node keeps its state in "
            f"{os.path.abspath(folder)}, and a start from another folder will not find it; "
            "set the variable to an absolute path, and move that folder there"
        )
