import subprocess

import pytest

from tests.compat.sandbox import sandbox


@pytest.fixture
def data(archive):
    """A copy of the archive's content, which the test may change.

    A maker can stand in for an archive, so that a check runs before any release has its data.
    """
    with sandbox() as folder:
        if callable(archive):
            archive(folder / "made")
            (folder / "made").rename(folder / "data")  # an archive opens at another path, too
        else:
            subprocess.run(["tar", "-xJf", archive, "--no-same-owner", "-C", folder], check=True)
        yield folder / "data"
