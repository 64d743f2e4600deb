"""Types shared by a node and its alert process. The answers of that process are `AlertRound`s."""

from __future__ import annotations

import os
from typing import Final

import msgspec

from otp.core.protocol.frames import NodeConfig
from otp.core.system import executables
from otp.core.text import without_urls
from otp.core.tree import AlertConfig

FAILED_PING: Final = "failed_ping"
FAILED_ALERT: Final = "failed_alert"
MESSAGE_BYTES_MAX: Final = 256 * 1024
COMMAND_SECONDS_MIN: Final = 5.0
COMMAND_SECONDS_MAX: Final = 60.0


class AlertTask(msgspec.Struct, frozen=True):
    """The first message from a node to its alert process.

    `node` is the node's configuration, without the children and the authkey. If `failure` is set,
    the process only reports that failure, and exits.
    """

    node: NodeConfig
    failure: str = ""


def command_seconds(config: AlertConfig) -> float:
    """Returns how long one run of the command may take."""
    return min(max(config.every, COMMAND_SECONDS_MIN), COMMAND_SECONDS_MAX)


def missing_command(config: AlertConfig) -> str:
    """Returns why the command could not be executed, or "". No alert has to fail first."""
    if not config.command:
        return ""
    problem = executables.obstacle(config.command[0], os.environ.get("PATH", os.defpath))
    return problem and without_urls(f"the command of `alerts` cannot run: {problem}")
