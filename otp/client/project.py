"""A running process of 0.8.0 or earlier may still import this former name. Delete in 0.12.0."""

import sys

del sys.modules[__name__]  # or `former_names` would take this file for the old module

from otp.client.projects import project  # noqa: E402

sys.modules[__name__] = project
