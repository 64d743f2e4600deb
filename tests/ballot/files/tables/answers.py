"""Follows each answer to the questions about a table."""

from __future__ import annotations

import re
from collections import deque

from ballot.files.dataset import counted
from ballot.files.load import load_election
from ballot.files.reading import FileError
from ballot.files.tables.outcomes import outcome_of
from ballot.files.tables.questions import AmbiguousTable, told
from ballot.files.vacancies import check_vacancy_rule

COMMANDS_MAX = 200
"""For one table. Questions that go round in a circle exceed it."""


def expanded(text):
    """Returns the lines of a table in which " / " ends a line, and "3*" repeats one."""
    lines = [re.fullmatch(r"(?:(\d+)\*)?(.*)", line).groups() for line in text.split(" / ")]
    return "".join(f"{line}\n" * int(n or 1) for n, line in lines)


def outcomes(file, method, read=(), **options):
    """Returns the result, or those of all commands that questions offer, and whether one was asked.

    Checks that each command elects whom its answer names. Raises FileError if a command gives
    neither a result nor the next question.
    """
    results, waiting = [], deque([(method, (*read,), "")])
    for tried in range(COMMANDS_MAX):
        method, read, text = waiting.popleft()
        try:
            data = load_election(file, method=method, told=told(read), **options)
            assert not text.endswith(")") or text.endswith(f"({outcome_of(data)})"), (text, read)
            check_vacancy_rule(data, told(read), "")
            results.append(counted(data))
        except AmbiguousTable as question:
            answers = question.doubt.answers
            assert answers
            answers = [one for one in answers if not one.text.endswith("(an error follows)")]
            if any(value.startswith("words=") for value in read):
                answers = answers[:1]  # six words have 720 orders
            waiting += [(one.method or method, (*read, *one.read), one.text) for one in answers]
        except FileError as error:
            # After an answer that takes voters for candidates, similar names are the next question.
            if not (tried and "may be misspelled" in str(error)):
                raise
        if not waiting:
            return results, tried > 0
    raise AssertionError(f"the questions do not end: {read}")
