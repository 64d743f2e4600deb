"""Timeouts and other limits of the operations on a node."""

from __future__ import annotations

ANSWER_SECONDS_MAX = 10.0
"""Timeout for the reply of a node; a stopped node (SIGSTOP) never replies."""
WAIT_SECONDS = 120.0
"""Default of --timeout: how long a command waits for processes to start or exit."""
STABLE_SECONDS = 1.0
"""--wait returns when each process has run for this time without a restart."""
POLL_SECONDS_MAX = 1.0
"""--wait asks the node again after this time, even without a new report."""
NAMES_MAX = 5
"""Limit of processes that an error message lists."""
