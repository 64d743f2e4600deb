"""A mark for tests that fork the process of pytest."""

from __future__ import annotations

import pytest

forks_with_threads = pytest.mark.filterwarnings(
    "ignore:This process .* is multi-threaded:DeprecationWarning"
)
"""That process has threads of xdist and of other tests, so Python warns of each fork.

Our warnings are errors. So `os.fork` raises this one.
"""
