"""Reads the deliberate breaks from the changelog, so that the checks fail only for the others."""

import re
from collections.abc import Sequence

from tests.support.earlier import ROOT

CHANGELOG = ROOT / "CHANGELOG.md"

Words = tuple[str, ...]


def changed_names() -> set[Words]:
    """Returns what the upgrade steps of the newest version name in their first sentences.

    Later sentences name the way out, which has not changed.
    """
    newest = CHANGELOG.read_text("utf-8").split("\n## ")[1]
    steps = newest.partition("### Upgrade steps")[2].partition("\n### ")[0]
    names = set()
    for step in re.split(r"^\d+\. ", steps, flags=re.M)[1:]:
        for at, part in enumerate(" ".join(step.split()).split("`")):
            if at % 2:
                names.add(_words(part))
            elif re.search(r"\.\**( |$)", part):
                break
    return names


def is_listed(name: Sequence[str], listed: set[Words]) -> bool:
    """Whether a name of the surface ends with one of `listed`, as `otp > status` does."""
    words = tuple(word for part in name for word in _words(part))
    return any(words[start:] in listed for start in range(len(words)))


def _words(name: str) -> Words:
    """Leaves out a value, as in `user: ann`, and a command's placeholders, such as CHILD."""
    words = re.findall(r"[\w-]+", re.split(r": |=", name)[0])
    return (*words[:1], *(word for word in words[1:] if not word.isupper()))


def broken_examples() -> set[str]:
    """Returns COMMIT:PAGE:LINE of each example that a step of any version ends."""
    return set(re.findall(r"<!-- breaks (\S+) -->", CHANGELOG.read_text("utf-8")))
