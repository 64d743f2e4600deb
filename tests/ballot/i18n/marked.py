"""The texts that `pybabel extract` finds."""

from __future__ import annotations

import re
from functools import cache
from io import BytesIO

from babel.messages.extract import extract_from_dir, extract_python
from babel.messages.frontend import parse_mapping_cfg

from tests.ballot.messages import ROOT


def _python(file, keywords, comment_tags, options):
    """Babel's reader is slow. It finds nothing in a file that calls none of the keywords."""
    source = file.read()
    if re.search(rf"\b(?:{'|'.join(keywords)})\s*\(".encode(), source):
        yield from extract_python(BytesIO(source), keywords, comment_tags, options)


@cache
def marked():
    """Returns all texts with their files. One with a plural is a pair."""
    with (ROOT.parent / "babel.cfg").open() as file:
        methods, options = parse_mapping_cfg(file)
    methods = [(files, _python if method == "python" else method) for files, method in methods]
    return {text: name for name, _, text, *_ in extract_from_dir(ROOT, methods, options)}
