"""Guards against mistakes while a single server is converted into a node of a cluster.

Its logs stay where they are. `ballot recover --records` gives them records in the store of the
cluster, and then its manager adds copies as for any election that is not in its place.
"""

from __future__ import annotations

from collections.abc import Collection
from pathlib import Path
from typing import Final

from ballot.cluster.recovery import is_single, voters
from ballot.cluster.saved_copies import has_copies
from ballot.cluster.topology import COPIES
from otp.copies.records import Records
from otp.core.system.disks import RAM_FILE_SYSTEMS, file_system_of

SERVER_LOGS: Final = "elections"
"""The `memory_dir` of a single server, in its `disk_dir`."""
_WAY_BACK: Final = "restore its previous node.yaml, with `copies: 1`"


def too_few_nodes(copies: int, running: Collection[str]) -> str:
    """Returns why single copies cannot grow to so many, or an empty text."""
    if copies == 1 or len(running) >= COPIES:
        return ""
    return (
        f"`copies: {COPIES}` needs {COPIES} running nodes, but found only {len(running)}: "
        f"{', '.join(sorted(running))}. Nothing is lost. Start the others with the same `etcd`, or "
        f"stop this node and {_WAY_BACK}"
    )


def same_key_text(key: str, one: str, other: str) -> str:
    """Returns the error for two nodes that bring different elections with one key."""
    return (
        f"{one} and {other} have different elections with the key {key}, and a cluster can have "
        f"only one of them. Nothing is lost. Stop one of the two, {_WAY_BACK}, and run "
        "`ballot nodes remove NODE`"
    )


def why_not_to_join(records: Records, node: str, folder: Path, disk: Path) -> str:
    """Returns why a former single server must not start as a node, or an empty text.

    The cluster would take its logs for old copies of other elections, and delete them. `folder`
    has the node's copies. Raises CoordinationError.
    """
    from ballot.actors.journal import NodeJournal

    former = disk / SERVER_LOGS
    if has_copies(former / node) and not has_copies(folder):
        return f"the elections of {node} are in {former}; set its `memory_dir` to that folder"
    if file_system_of(str(folder)) in RAM_FILE_SYSTEMS:  # it never was a single server
        return ""
    copies = NodeJournal(disk / f"{node}.sqlite", folder).logs("")  # opens no journal
    for log in filter(is_single, voters([*copies])):
        record = records.read(log.key)
        if record is not None and (record.authoritative or record.members) != (node,):
            return (
                f"{node} and the cluster have different elections with the key {log.key}, so it "
                f"cannot join. Nothing is lost: {_WAY_BACK}"
            )
    return ""
