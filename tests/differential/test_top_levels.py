"""Random scripts with setup at their top level get what "spawn" or "fork" gives."""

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
    found, compared = top_levels.differences(top_levels.draw(seed, "spawn"))
    assert found == []
    assert compared > 0


@pytest.mark.parametrize("seed", range(6, 10))
def test_a_random_script_gets_the_results_of_fork(seed):
    found, compared = top_levels.differences(top_levels.draw(seed, "fork"))
    assert found == []
    assert compared > 0


def test_workers_that_run_the_script_are_found_to_differ_from_forks(monkeypatch):
    monkeypatch.setitem(top_levels.OPTIONS, "fork", "run_script=True")
    script = script_with(Part("pid = os.getpid()", "pid == os.getpid()"))._replace(method="fork")
    [difference], _ = top_levels.differences(script)
    assert "True, not" in difference


def test_the_path_of_the_script_is_normalized():
    script = script_with(Part("first = sys.argv[0]", "first, __file__"), command=["./job.py"])
    assert top_levels.differences(script) == ([], 2)


def test_the_default_mode_is_found_to_differ_and_the_script_is_shrunk(monkeypatch):
    monkeypatch.setitem(top_levels.OPTIONS, "spawn", "")
    lost = Part("taxes.RATE = 19", "taxes.gross(100)")
    script = script_with(Part("n = 1", "n"), lost)

    smallest, [difference] = top_levels.shrink(script, top_levels.differences(script)[0])
    assert [*smallest.parts.values()] == [lost]
    assert "100, not" in difference
