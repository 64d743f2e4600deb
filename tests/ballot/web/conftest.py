from math import inf

import pytest


@pytest.fixture(scope="module", autouse=True)
def unlimited_look_ups():
    """A page of a draft or an unknown vote would wait 0.1 s. `test_fresh.py` tests that limit."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("ballot.web.base.fresh.LOOK_UPS_PER_SECOND", inf)
        yield
