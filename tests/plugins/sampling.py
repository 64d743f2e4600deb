"""`@pytest.mark.sampled(3)` leaves two of every three long cases of a test out of CI.

They become `very_long`, so `make test-long` and `make pre-release-check` still run them. The first
case always stays. With crossed parameters, avoid a step that always meets the same value of one.
"""

from __future__ import annotations

from collections import Counter

import pytest


@pytest.hookimpl(tryfirst=True)  # before `-m` selects
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    seen = Counter[str]()
    for item in items:
        if not (mark := item.get_closest_marker("sampled")):
            continue
        marks = {each.name for each in item.iter_markers()}
        if "long" in marks and not marks & {"very_long", "same_formats"}:
            test = item.nodeid.partition("[")[0]
            if seen[test] % mark.args[0]:
                item.add_marker(pytest.mark.very_long)
            seen[test] += 1
