import subprocess

import pytest

from tests.compat.sandbox import sandbox


@pytest.fixture
def data(archive):
    """A copy of the archive's content, which the test may change."""
    with sandbox() as folder:
        subprocess.run(["tar", "-xJf", archive, "--no-same-owner", "-C", folder], check=True)
        yield folder / "data"
