"""The command `otp test-alert`."""

from __future__ import annotations

import argparse

from otp.cli.command import FAILURE, OK, Command, ask, complain, node_arguments, print_answer, prose
from otp.core.errors import OtpError
from otp.core.requests import GetConditions, SendTestAlert

TEST_SECONDS_MAX = 300.0
"""A test may wait for a running check, then for its own check, command and ping."""
_LINES = {
    ("command", "sent"): "the command has run; check that its message arrives",
    ("ping", "sent"): "the monitor has accepted a ping",
    ("ping", "skipped"): "no ping was sent, since not all is well; see `otp status --strict`",
}


def _test_alert(arguments: argparse.Namespace) -> int:
    ask(arguments, GetConditions())  # a frozen node must not cost the long timeout
    result = ask(arguments, SendTestAlert(), timeout=TEST_SECONDS_MAX)
    if result is None:
        raise OtpError("this node has no `alerts`; add them under `node:`, and restart it")
    channels = {"command": result.command, "ping": result.ping}
    is_ok = "sent" in channels.values() and not result.errors
    lines = [_LINES[item] for item in channels.items() if item in _LINES]
    errors = [*result.errors.values()]
    print_answer(arguments, {"ok": is_ok, **channels, "errors": errors}, *prose(*lines))
    return complain(OK if is_ok else FAILURE, *(f"otp test-alert: {text}" for text in errors))


TEST_ALERT = Command(
    arguments=(node_arguments,),
    run=_test_alert,
    json="print one JSON object: ok, command, ping, errors",
    examples="""\
examples:
  otp test-alert

The node runs the command of `alerts`, and pings the monitor if all is well. The exit code is 1
if either fails, or if nothing could be sent.""",
)
