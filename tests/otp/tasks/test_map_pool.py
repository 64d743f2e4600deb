"""`otp.ProcessPool` stands in for `multiprocessing.Pool`."""

import inspect
from multiprocessing.pool import Pool

import pytest

import otp
from tests.otp.programs import run_python
from tests.otp.tasks import map_pool_cases as cases
from tests.support.errors import raises

METHODS = [name for name in vars(Pool) if name[0].islower()]
ALSO_WITH_SPAWN = {
    "random_calls",
    "terminate_leaves_results_unfinished",
    "workers_are_set_up_and_replaced",
    "the_pool_serves_threads_until_the_exit",
    "a_crash_costs_one_item",
    "a_failing_initializer_fails_the_calls",
    "fork_overrides_the_start_method",
}


def with_methods(names):
    spawned = [("spawn", name) for name in names if name in ALSO_WITH_SPAWN]
    return [("fork", name) for name in names] + spawned


def run(*arguments):
    done = run_python("-m", cases.__name__, *arguments)
    assert done.returncode == 0, done.stderr
    return done


@pytest.mark.long
@pytest.mark.parametrize(("method", "name"), with_methods(cases.SHARED))
def test_it_behaves_like_the_standard_pool(method, name):
    ours = run("otp", method, name)

    assert ours.stdout == run("standard", method, name).stdout
    assert ours.stderr == ""


@pytest.mark.long
@pytest.mark.parametrize(("method", "name"), with_methods(cases.OURS))
def test_it_keeps_its_own_promises(method, name):
    done = run("otp", method, name)

    assert bool(done.stderr) == ("failing" in name or "timeout" in name), done.stderr


def test_a_crash_in_a_forked_pool_costs_one_item():
    run("otp", "fork", "a_crash_costs_one_item")


@pytest.mark.parametrize("name", ["__init__", *METHODS])
def test_each_method_is_ours_and_begins_with_the_standard_parameters(name):
    def parameters(kind):
        found = inspect.signature(vars(kind)[name]).parameters.values()
        return [(one.name, one.kind, one.default) for one in found]

    assert parameters(otp.ProcessPool)[: len(parameters(Pool))] == parameters(Pool)


@pytest.mark.parametrize(
    ("arguments", "keywords"), [((4,), {}), ((), {}), ((), {"processes": 4}), ((4, print, ()), {})]
)
def test_the_pool_of_servers_points_to_it(arguments, keywords):
    with raises(TypeError, "otp.ProcessPool"):
        otp.Pool(*arguments, **keywords)


def test_a_pool_of_servers_without_a_size_gets_the_usual_error():
    with raises(TypeError, "missing", "size"):
        otp.Pool("thumbs", otp.GenServer)
