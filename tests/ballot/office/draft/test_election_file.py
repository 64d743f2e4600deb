"""Election files whose YAML has an unexpected shape."""

import pytest

from ballot.office.draft.election_file import BadFile, read_election_file
from tests.support.errors import raises

SHAPES = {
    "deep lists": ("title:\n" + "- " * 2000, "site.yaml: is nested too deeply"),
    "deep mappings": ("title:\n  " + "? " * 2000, "site.yaml: is nested too deeply"),
    "placeholder": ("title: {{ title }}", "site.yaml:2: a key must be text"),
    "list as key": ("[a, b]: c", "site.yaml:2: a key must be text"),
}


@pytest.mark.parametrize(("text", "problem"), SHAPES.values(), ids=SHAPES)
def test_unexpected_nesting_is_refused(tmp_path, text, problem):
    file = tmp_path / "site.yaml"
    file.write_text(f"key: lake/site\n{text}")
    with raises(BadFile, problem):
        read_election_file(file)
