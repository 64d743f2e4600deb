"""A running process of 0.8.0 or earlier may still import this former name. Delete in 0.12.0."""

import sys

del sys.modules[__name__]  # or `former_names` would take this file for the old module

from otp.core.network import node_tls  # noqa: E402

sys.modules[__name__] = node_tls
