"""Decides which differences between two surfaces break a program. Additions are fine."""

import math
from collections.abc import Iterator
from typing import Any

from tests.compat.surface.files import SEPARATOR, Name, Surface
from tests.compat.upgrade_steps import changed_names, is_listed

RESTRICTIONS = ("required", "choices", "type", "$ref", "enum", "const", "minimum", "maximum")
"""Facts that may disappear, since more is accepted without them."""


def breaks(recorded: Surface, today: Surface) -> list[str]:
    """Returns a sentence for each break."""
    return sorted(text for _, text in _breaks(recorded, today))


def unlisted_breaks(subject: str, recorded: Surface, today: Surface) -> list[str]:
    """Returns a sentence for each break that has no upgrade step in the changelog."""
    program = subject.partition("-")[0]  # the names of outputs do not begin with it
    listed = changed_names()
    found = _breaks(recorded, today)
    return sorted(text for name, text in found if not is_listed((program, *name), listed))


def _breaks(recorded: Surface, today: Surface) -> Iterator[tuple[Name, str]]:
    gone = recorded.keys() - today.keys()
    yield from ((name, f"{SEPARATOR.join(name)} is gone") for name in gone if name[:-1] not in gone)
    for name, facts in today.items():
        shown, before = SEPARATOR.join(name), recorded.get(name, {})
        # A new function or command may require what it likes.
        if facts.get("required") and not before.get("required") and name[:-1] in recorded:
            yield name, f"{shown} is required now"
        for fact, old in before.items():
            if not _is_kept(fact, old, facts.get(fact)):
                yield name, f"{shown}: {fact} was {old}, and is {facts.get(fact, 'gone')}"


def _is_kept(fact: str, old: Any, new: Any) -> bool:
    # Most changes of a type hint only accept more. The diff of the next recording shows them.
    if new == old or fact == "hint":
        return True
    if new is None:
        return fact in RESTRICTIONS
    match fact:
        case "default":
            return False
        case "passed":
            return new == "positional_or_keyword"
        case "nargs":
            (old_min, old_max), (new_min, new_max) = value_counts(old), value_counts(new)
            return new_min <= old_min and new_max >= old_max
        case "prints":  # a program that reads an output is not prepared for another type
            return set(new) <= set(old)
    return isinstance(old, list) and isinstance(new, list) and all(one in new for one in old)


def value_counts(nargs: str) -> tuple[float, float]:
    """Returns how many values an argument of a command takes, at least and at most."""
    if nargs.isdigit():
        return int(nargs), int(nargs)
    return 1 if nargs in ("+", "A...") else 0, 1 if nargs == "?" else math.inf
