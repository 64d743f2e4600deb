"""The texts that `pybabel extract` finds."""

from __future__ import annotations

from functools import cache

from babel.messages.extract import extract_from_dir
from babel.messages.frontend import parse_mapping_cfg

from tests.ballot.messages import ROOT


@cache
def marked():
    """Returns all texts with their files. One with a plural is a pair."""
    with (ROOT.parent / "babel.cfg").open() as file:
        methods, options = parse_mapping_cfg(file)
    return {text: name for name, _, text, *_ in extract_from_dir(ROOT, methods, options)}
