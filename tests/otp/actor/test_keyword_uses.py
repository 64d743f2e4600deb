"""A decorator gets the arguments as written. A call that would bypass its check is refused."""

import textwrap

import pytest

import otp
from otp.worker.methods import methods_of

SOURCE = """
import contextvars, functools, json, logging, time
log = logging.getLogger("bank")
LIMITS = {{"amount": 100}}
FIELD = "amount"
seen, cache = [], {{}}
current = contextvars.ContextVar('current')

def check(*_, **__): ...

def decorate(function, name="amount", names=("amount",)):
    @functools.wraps(function)
    def wrapper(self, *args, **kwargs):
{body}
        seen.append(dict(kwargs))
        return function(self, *args, **kwargs)
    return wrapper

@decorate
def pay(self, user, amount=0, note=""):
    return user, amount
"""


def bank_with(body):
    variables = {"__name__": __name__}
    exec(SOURCE.format(body=textwrap.indent(body, " " * 8)), variables)
    bank = type("Bank", (otp.Actor,), {"pay": variables["pay"], "check": lambda self: None})
    return bank(), methods_of(bank)["pay"], variables["seen"]


@pytest.mark.parametrize(
    "body",
    [
        "print('options:', kwargs, flush=True)",
        "log.info('%s %s', function.__name__, kwargs)",
        "(logging\n  .getLogger('bank')\n  .info('call', extra={'options': kwargs}))",
        "log.debug(f'{kwargs!r}'[:100])",
        "log.debug(json.dumps(kwargs, default=str))",
        "if kwargs:\n  log.info('%s', sorted(kwargs.items()))",
        "text = ', '.join(f'{k}={v!r}' for k, v in kwargs.items())\nlog.info(text)",
        "for key, value in kwargs.items():\n  print(key, value)",
        "began = time.monotonic()\nself.last = kwargs\ncheck(began)",
        "kwargs.pop('urgent', None)",
        "kwargs.update({})",
        "if kwargs.get('note'):\n  raise ValueError",
    ],
)
def test_a_decorator_that_checks_none_of_them_gets_positional_arguments_as_written(body):
    bank, pay, seen = bank_with(body)

    assert pay.run(bank, pay.bind(("ann", 5), {})) == ("ann", 5)
    assert seen == [{}]


@pytest.mark.parametrize(
    "body",
    [
        "if kwargs.get('amount', 0) > 100:\n  raise ValueError",
        "if 'amount' in kwargs:\n  check()",
        "if name in kwargs and kwargs[name] > 100:\n  raise ValueError",
        "check(kwargs.get(FIELD))",
        "for one in names:\n  check(kwargs.get(one))",
        "for one, limit in LIMITS.items():\n  assert kwargs.get(one, 0) < limit",
        "assert all(kwargs.get(one, 0) < 100 for one in names)",
        "options = dict(kwargs)\ncheck(options.get('amount'))",
        "kwargs.setdefault('amount', 0)",
    ],
)
def test_an_argument_that_is_looked_up_must_be_named_or_omitted(body):
    bank, pay, seen = bank_with(body)

    with pytest.raises(TypeError, match=r"pass amount=\.\.\. by keyword"):
        pay.bind(("ann", 5), {})
    assert pay.run(bank, pay.bind(("ann",), {"amount": 5})) == ("ann", 5)
    assert pay.run(bank, pay.bind(("ann",), {})) == ("ann", 0)
    assert not any("user" in options for options in seen)


@pytest.mark.parametrize(
    "body",
    [
        "check(kwargs)",
        "check(**kwargs)",
        "self.request = kwargs\nself.check()",
        "global request\nrequest = kwargs\ncheck()",
        "current.set(kwargs)\ncheck()",
        "for one in name.split(','):\n  check(kwargs.get(one))\nlog.info('', extra={'a': 1})",
        "log.info(check(kwargs))",
        "options = {**kwargs}\ncheck(options)",
        "for value in kwargs.values():\n  check(value)",
        "for value in kwargs.values():\n  if value == -1:\n    raise ValueError",
        "[check(value) for value in kwargs.values()]",
        "assert all(value != -1 for value in kwargs.values())",
        "key = json.dumps(kwargs)\nif key in cache:\n  return cache[key]",
        "kwargs = {key: value for key, value in kwargs.items() if value is not None}",
    ],
)
def test_all_arguments_must_be_named_if_any_may_be_checked(body):
    bank, pay, _ = bank_with(body)

    with pytest.raises(TypeError, match=r"pass user=\.\.\., amount=\.\.\. by keyword"):
        pay.bind(("ann", 5), {})
    assert pay.run(bank, pay.bind((), {"user": "ann"})) == ("ann", 0)
    assert len(pay.decorator_warnings) == 1
