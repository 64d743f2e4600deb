"""Changes every Python process on the machines, including the nodes themselves.

The link $CLOCK has the error of the time of day. $WITHOUT_KILL disables the kernel's kill.
"""

import os
import time

CLOCK = os.environ["CLOCK"]


def wrong_time(real=time.time_ns):
    return real() + int(os.readlink(CLOCK)) * 10**9


time.time_ns = wrong_time
time.time = lambda: wrong_time() / 1e9
if os.environ.get("WITHOUT_KILL"):
    from otp.core.system import kill_switch

    kill_switch.guard_group = lambda switch, group: None
