"""With `run_script=True`, random scripts with setup at their top level get what "spawn" gives."""

import pytest

from tests.differential import top_levels
from tests.differential.top_level_parts import Part
from tests.differential.top_levels import Pool, Script, Step

pytestmark = pytest.mark.long


def script_with(*parts, command=("job.py",)):
    steps = [Step(n, f"note(pool.submit(probe_{n}).result())") for n in range(len(parts))]
    return Script([*command], dict(enumerate(parts)), [Pool([], [], steps)])


@pytest.mark.parametrize(
    "seed", [*range(3), *(pytest.param(n, marks=pytest.mark.very_long) for n in range(3, 6))]
)
def test_a_random_script_gets_the_results_of_spawn(seed):
    found, compared = top_levels.differences(top_levels.draw(seed))
    assert found == []
    assert compared > 0


def test_the_path_of_the_script_is_normalized():
    script = script_with(Part("first = sys.argv[0]", "first, __file__"), command=["./job.py"])
    assert top_levels.differences(script) == ([], 2)


def test_the_default_mode_is_found_to_differ_and_the_script_is_shrunk(monkeypatch):
    monkeypatch.setattr(top_levels, "OURS", top_levels.OURS.replace(", run_script=True", ""))
    lost = Part("taxes.RATE = 19", "taxes.gross(100)")
    script = script_with(Part("n = 1", "n"), lost)

    smallest, [difference] = top_levels.shrink(script, top_levels.differences(script)[0])
    assert [*smallest.parts.values()] == [lost]
    assert "100, not" in difference
