"""Decorators and base classes that were written for earlier releases."""

import functools
import logging
from typing import Generic, TypeVar

import backoff
import pytest
import tenacity
import wrapt

import otp
from otp.spec.tree_warnings import class_warnings
from otp.worker.decorators import WrittenArguments
from otp.worker.methods import methods_of

T = TypeVar("T")


def rationed(function):
    @functools.wraps(function)
    def wrapper(self, *args, **kwargs):
        return "too many" if kwargs.get("count", 0) > 4 else function(self, *args, **kwargs)

    return wrapper


def forwards(function):
    @functools.wraps(function)
    def wrapper(*args, **kwargs):
        return function(*args, **kwargs)

    return wrapper


def logs(function):
    @functools.wraps(function)
    def wrapper(self, *args, **kwargs):
        logging.getLogger(__name__).debug("%s %s %s", args, kwargs, f"{kwargs}")
        return function(self, *args, **kwargs)

    return wrapper


def declares_option(function):
    @functools.wraps(function)
    def wrapper(self, *args, urgent=False, **kwargs):
        return function(self, *args, **kwargs)

    return wrapper


def pops_option(function):
    @functools.wraps(function)
    def wrapper(self, *args, **kwargs):
        kwargs.pop("urgent", None)
        return function(self, *args, **kwargs)

    return wrapper


def supplies_count(function):
    @functools.wraps(function)
    def wrapper(self, *args, **kwargs):
        dict.update(kwargs, count=1)
        return function(self, *args, **kwargs)

    return wrapper


def keeps_keywords_back(function):
    @functools.wraps(function)
    def wrapper(self, *args, **kwargs):
        return "skipped" if kwargs.get("skip") else function(self, *args)

    return wrapper


def calls_self_show(function):
    @functools.wraps(function)
    def wrapper(show, *args, **kwargs):
        return "skipped" if kwargs.get("skip") else function(show, *args, **kwargs)

    return wrapper


def indexes(function):
    @functools.wraps(function)
    def wrapper(self, *args, **kwargs):
        return "too many" if kwargs["count"] > 4 else function(self, *args, **kwargs)

    return wrapper


def nests(function):
    @functools.wraps(function)
    def wrapper(self, *args, **kwargs):
        def attempt():
            return function(self, *args, **kwargs)

        return attempt()

    return wrapper


def nests_and_reads(function):
    @functools.wraps(function)
    def wrapper(self, *args, **kwargs):
        def attempt():
            return args[1] and function(self, *args, **kwargs)

        return attempt()

    return wrapper


@wrapt.decorator
def wrapt_forwards(wrapped, instance, args, kwargs):
    return wrapped(*args, **kwargs)


@wrapt.decorator
def wrapt_rationed(wrapped, instance, args, kwargs):
    return "too many" if kwargs.get("count", 0) > 4 else wrapped(*args, **kwargs)


ONCE = tenacity.stop_after_attempt(1)
INDIRECT = [
    nests,
    wrapt_forwards,
    tenacity.retry(stop=ONCE),
    backoff.on_exception(backoff.expo, OSError),
]
READING_ARGS = [
    nests_and_reads,
    wrapt.decorator(lambda wrapped, _, args, kwargs: args[1] and wrapped(*args, **kwargs)),
    tenacity.retry(stop=ONCE, before=lambda state: state.args[2]),
    tenacity.retry(stop=ONCE | (lambda state: state.args[2])),
    backoff.on_exception(backoff.expo, OSError, on_success=lambda call: call["args"][2]),
]


def shop_with(*decorators):
    def sell(self, show: str, count: int) -> str:
        return "sold"

    for decorator in reversed(decorators):
        sell = decorator(sell)
    return type("Shop", (otp.Durable,), {"sell": sell})


@pytest.mark.parametrize(
    ("decorators", "answer"),
    [
        ([rationed], "too many"),
        ([forwards, rationed], "too many"),
        ([rationed, declares_option], "too many"),
        ([wrapt_rationed], "too many"),
        *(([other, rationed], "too many") for other in INDIRECT),
        *(([rationed, other], "too many") for other in INDIRECT),
        *(([rationed, other], "sold") for other in READING_ARGS),
        ([logs, rationed], "sold"),
        ([keeps_keywords_back], "sold"),
        ([calls_self_show], "sold"),
    ],
)
def test_a_checked_argument_must_be_named_unless_a_decorator_reads_args(decorators, answer):
    shop = shop_with(*decorators)
    method = methods_of(shop)["sell"]
    if answer == "sold":
        assert method.run(shop(), method.bind(("Tosca", 5), {})) == "sold"
        return

    with pytest.raises(TypeError, match=r"Shop.sell\(\): pass count=\.\.\. by keyword"):
        method.bind(("Tosca", 5), {})
    assert method.run(shop(), method.bind(("Tosca",), {"count": 5})) == "too many"
    assert method.run(shop(), method.bind(("Tosca",), {"count": 4})) == "sold"


@pytest.mark.parametrize("note", [None, []], ids=["0.2.0", "0.3.0"])
def test_a_saved_call_reaches_such_a_decorator_by_name(note):
    shop = shop_with(rationed)
    saved = WrittenArguments({"show": "Tosca", "count": 5}, note)
    assert methods_of(shop)["sell"].run(shop(), saved) == "too many"


def tries_both(function):
    @functools.wraps(function)
    def wrapper(self, *args, **kwargs):
        return (kwargs.get("count") or args[1]) and function(self, *args, **kwargs)

    return wrapper


class Kiosk(otp.Actor):
    @logs
    @rationed
    def bypassed(self, show: str, count: int) -> None: ...

    @indexes
    def unnamed(self, show: str, /, count: int) -> None: ...

    @logs
    @rationed
    def keyword_only(self, show: str, *, count: int) -> None: ...

    @nests
    @rationed
    def forwarded(self, show: str, count: int) -> None: ...

    @rationed
    @tenacity.retry(stop=ONCE)
    @backoff.on_exception(backoff.expo, OSError)
    async def retried(self, show: str, count: int) -> None: ...

    @tries_both
    def careful(self, show: str, count: int) -> None: ...


def test_the_check_warns_of_a_decorator_that_can_miss_its_argument():
    tree = otp.Supervisor("town", children=[otp.ChildSpec("kiosk", Kiosk)])
    bypassed, forwarded, retried, unnamed = sorted(map(str, class_warnings(tree)))
    assert "Kiosk.bypassed() looks up 'count'" in bypassed
    assert "Kiosk.forwarded() may check 'count' in kwargs, so a call that" in forwarded
    assert "Kiosk.retried() may check 'count'" in retried
    assert "Kiosk.unnamed() looks up 'count'" in unnamed


def later_sell(decorator):
    shop = shop_with(decorator)
    return shop().otp.later(shop, "shops", key="opera").sell


@pytest.mark.parametrize(
    "decorator", [forwards, logs, rationed, indexes, declares_option, pops_option, *INDIRECT]
)
def test_a_wrong_deferred_call_is_refused_before_the_commit(decorator):
    sell = later_sell(decorator)
    sell("Tosca", count=1)
    with pytest.raises(TypeError, match="unexpected keyword argument 'row'"):
        sell("Tosca", 1, row=3)
    with pytest.raises(TypeError, match="missing a required argument: 'count'"):
        sell("Tosca")
    with pytest.raises(TypeError, match="too many positional"):
        sell("Tosca", 1, 3)


def test_a_deferred_call_may_rely_on_its_decorator():
    assert later_sell(declares_option)("Tosca", 1, urgent=True) is None
    assert later_sell(pops_option)("Tosca", 1, urgent=True) is None
    assert later_sell(keeps_keywords_back)("Tosca", 1, urgent=True) is None
    assert later_sell(supplies_count)(show="Tosca") is None


class Declares:
    def __init_subclass__(cls, version=None):
        cls._seen = version


class Pops:
    def __init_subclass__(cls, **kwargs):
        cls._seen = kwargs.pop("version", None)
        super().__init_subclass__(**kwargs)


class KeepsAll:
    def __init_subclass__(cls, **kwargs):
        cls._seen = max(kwargs.values(), default=None)


@pytest.mark.parametrize("base", [Declares, Pops, KeepsAll])
@pytest.mark.parametrize("version", [1, 3, "beta"])
def test_a_base_class_gets_the_version_unless_there_is_an_upgrade(base, version):
    class Theirs(otp.Durable, base, version=version):
        pass

    class Ours(otp.Durable, base, version=2, upgrade=lambda state, _: state):
        pass

    assert (Theirs._seen, Theirs._otp_version) == (version, 1)
    assert (Ours._seen, Ours._otp_version) == (None, 2)


def test_a_base_class_that_only_forwards_keywords_does_not_get_the_version():
    with pytest.raises(TypeError, match="every later version needs one"):

        class Shelf(otp.Durable, Generic[T], version=2):
            pass
