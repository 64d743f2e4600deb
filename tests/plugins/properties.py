"""The settings of Hypothesis: each run draws the same examples, unless it has `--hypothesis-seed`.

The profile `quick` draws 20 examples for each property, `medium` 60, and `thorough` 200.
"""

from __future__ import annotations

import pytest
from hypothesis import HealthCheck, settings
from hypothesis.internal.conjecture import providers


@pytest.hookimpl(tryfirst=True)  # before Hypothesis looks for the profile of the command line
def pytest_configure(config: pytest.Config) -> None:
    is_fixed = config.getoption("--hypothesis-seed") is None
    for name, examples, steps in (("quick", 20, 20), ("medium", 60, 40), ("thorough", 200, 40)):
        settings.register_profile(
            name,
            max_examples=examples,
            stateful_step_count=steps,
            derandomize=is_fixed,  # it would override the seed
            database=None,
            print_blob=True,
            deadline=None,  # a busy machine is no error
            suppress_health_check=[HealthCheck.too_slow, HealthCheck.filter_too_much],
        )
    settings.load_profile("quick")
    # Hypothesis also draws the literals of all imported modules of ours, and has no setting for
    # that. A new string anywhere, or another order of tests, would change the examples of a seed.
    providers.is_local_module_file = lambda path: False
    # Hypothesis asks the garbage collector who refers to its own generator. On Python 3.14 it finds
    # nobody, since `collection.py` has frozen the owner.
    config.addinivalue_line("filterwarnings", "ignore:It looks like `register_random` was passed")
