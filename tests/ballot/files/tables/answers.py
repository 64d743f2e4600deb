"""Follows each answer to the questions about a table."""

from __future__ import annotations

from collections import deque

from ballot.files.dataset import counted
from ballot.files.load import load_election
from ballot.files.tables.questions import AmbiguousTable, told

COMMANDS_MAX = 200
"""For one table. Questions that go round in a circle exceed it."""


def outcomes(file, method, read=(), **options):
    """Returns the result, or those of all commands that questions offer, and whether one was asked.

    Raises FileError if a command gives neither a result nor the next question.
    """
    results, waiting = [], deque([(method, (*read,))])
    for tried in range(COMMANDS_MAX):
        method, read = waiting.popleft()
        try:
            results.append(counted(load_election(file, method=method, told=told(read), **options)))
        except AmbiguousTable as question:
            answers = question.doubt.answers
            assert answers
            if any(value.startswith("words=") for value in read):
                answers = answers[:1]  # six words have 720 orders
            waiting += [(answer.method or method, (*read, *answer.read)) for answer in answers]
        if not waiting:
            return results, tried > 0
    raise AssertionError(f"the questions do not end: {read}")
