"""Special ways to pickle, which `otp.core.pickling` and `otp.core.script_pickler` choose from.

Only the sender runs this code. No pickle may name a module of this package, or it could not move.

MODULES.
plain_data         large containers of numbers and texts
random_generators  the generators behind `random` and `numpy.random`
lazy_imports       the lazy imports of Python 3.15
"""
