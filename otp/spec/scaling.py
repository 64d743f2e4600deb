"""Keeps the numbers of `otp scale` when a deploy or an upgrade reads the tree file again. Pure.

A scaled number stays until somebody edits it in the file, or reloads. To notice an edit, the node
records the file's number for each scaled group: its `file_sizes`, by address.
"""

from __future__ import annotations

from collections.abc import Mapping

from otp.core.tree import WireSupervisor, walk
from otp.spec.diff import scaled
from otp.spec.replicas import expanded, is_replica_group


def group_sizes(tree: WireSupervisor) -> dict[str, int]:
    """Returns the number of processes of each child with `replicas` or `pool`, by its address."""
    return {
        address: len(spec.children)
        for address, spec, _ in walk(expanded(tree))
        if isinstance(spec, WireSupervisor) and is_replica_group(spec)
    }


def unedited(file_sizes: Mapping[str, int], file: WireSupervisor) -> dict[str, int]:
    """Returns those of `file_sizes` that the tree in the file still states."""
    sizes = group_sizes(file)
    return {address: size for address, size in file_sizes.items() if sizes.get(address) == size}


def with_scaling(
    file: WireSupervisor, running: WireSupervisor, file_sizes: Mapping[str, int]
) -> WireSupervisor:
    """Returns the tree in the file, with the running size of each scaled and unedited group."""
    sizes = group_sizes(running)
    for address in unedited(file_sizes, file).keys() & sizes.keys():
        file = scaled(expanded(file), tuple(address.split("/")), sizes[address])
    return file
