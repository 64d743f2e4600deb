"""Lets a test in this process contain exceptions, as a running node does."""

from __future__ import annotations

import contextlib
from unittest import mock

from otp.core.loop import containment

PROBLEM = "the node has hit a planted bug"


class Planted(Exception):
    pass


def explode(*args, **options):
    raise Planted


@contextlib.contextmanager
def containing():
    """Yields the list of contained exceptions. Any but a planted one fails the test."""
    errors = []
    with mock.patch.object(containment, "listener", lambda error: errors.append(error) or PROBLEM):
        yield errors
    for error in errors:
        if not isinstance(error, Planted):
            raise error
