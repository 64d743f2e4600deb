"""Today's code has everything that a release had."""

import pytest

from tests.compat.surface import files
from tests.compat.surface.compare import breaks
from tests.compat.surface.subjects import SUBJECTS, collect


@pytest.mark.parametrize("subject", SUBJECTS)
def test_nothing_released_is_broken(subject):
    if broken := breaks(files.read(subject), collect(subject)):
        pytest.fail("\n".join([f"compared with recorded/{subject}.txt:", *broken]), pytrace=False)
