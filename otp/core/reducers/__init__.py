"""Special ways to pickle, which `otp.core.pickling` and `otp.core.script_pickler` choose from.

Only the sender runs this code. No pickle may name a module of this package, or it could not move.

MODULES.
plain_data         large containers of numbers and texts
random_generators  the generators behind `random` and `numpy.random`
lazy_imports       the lazy imports of Python 3.15
older_receivers    calls of functions that an older node does not have
"""

from otp.core import former_names as former_names  # delete in 0.12.0
