"""Paths are compared by whole ids."""

import pytest

from otp.core.protocol import paths


@pytest.mark.parametrize(
    ("path", "top", "below", "within", "in_any"),
    [
        ("web/0", "web", True, True, True),
        ("web", "web", False, True, True),
        ("web2", "web", False, False, False),
        ("web", "web/0", False, False, False),
        ("web", "", False, False, True),
    ],
)
def test_what_lies_below_a_path(path, top, below, within, in_any):
    found = paths.is_below(path, top), paths.is_within(path, top), paths.is_in_any(path, [top])
    assert found == (below, within, in_any)
