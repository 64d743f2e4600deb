"""Today's code has everything that a release had, or the changelog has the upgrade step."""

import pytest

from tests.compat.surface import files
from tests.compat.surface.compare import unlisted_breaks
from tests.compat.surface.subjects import SUBJECTS, collect


@pytest.mark.parametrize("subject", SUBJECTS)
def test_nothing_released_is_broken(subject):
    if broken := unlisted_breaks(subject, files.read(subject), collect(subject)):
        title = f"These differ from recorded/{subject}.txt, and no upgrade step names them:"
        pytest.fail("\n".join([title, *broken]), pytrace=False)
