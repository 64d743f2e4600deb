"""The limit and the switch of the short path, which the usual call to an actor takes.

A call costs mostly by the number of functions that it passes, so the usual one skips all that it
does not need. A program cannot tell the two paths apart, except by the frames in a traceback.
One function in each process decides:

- in the caller, `Invocation.short_body` in `otp.worker.handles`;
- in the mailroom, `Router.route_short` in `otp.mailroom.router`;
- in the actor, `ActorLoop._short_path_applies` in `otp.actor.blocking_loop`.
"""

from __future__ import annotations

import os

SHORT_BYTES_MAX = 1024
"""The longest call or reply on the short path. Such a message never travels in a file, and a Unix
socket takes it whole or not at all."""
LONG_PATH_VARIABLE = "OTP_TEST_LONG_PATH"
"""If this is set when otp is imported, no call takes the short path. Tests run both ways."""
IS_ON = not os.environ.get(LONG_PATH_VARIABLE)
