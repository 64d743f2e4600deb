"""Handles a reload or deploy that adds or removes `production: true`.

The restart limits are ordinary fields by then, so they change at once. Whether the node itself is
in production is fixed at its start.
"""

from __future__ import annotations

from otp.client.control import previous_release
from otp.core.requests import Declared
from otp.core.tree import WireSupervisor, with_production
from otp.spec.tree import ProductionRoot, Supervisor


def marked_like(declared: Declared, new: WireSupervisor) -> WireSupervisor:
    """Returns the new tree with the `production` that the node was started with."""
    new = previous_release.with_known_limits(declared, new)
    return with_production(new, declared.tree.production)


def production_notes(declared: Declared, tree: Supervisor) -> list[str]:
    """Returns a note if only one of the tree and the node has the line."""
    is_wanted = isinstance(tree, ProductionRoot)
    if is_wanted == (declared.tree.production is True):
        return []
    return [
        f"`production: true` was {'added' if is_wanted else 'removed'}, but a running node changes "
        "only its restart settings; restart the node to also change its logs, and how it treats "
        "a group that cannot start"
    ]
