"""A node's `setup` that explains a timeout of at least EARLY_SECONDS so long before its end.

The usual quarter of a second can be too late on a busy machine.
"""

from otp.durable import front

EARLY_SECONDS = 90


def setup():
    front._explain_seconds = lambda timeout, _: EARLY_SECONDS if timeout >= EARLY_SECONDS else 0
