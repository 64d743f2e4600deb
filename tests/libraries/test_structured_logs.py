"""structlog and python-json-logger write the same for an executor as for the standard pool."""

from __future__ import annotations

from importlib.util import find_spec

import pytest

from tests.otp.tasks.logging_cases import assert_like_fork

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(
        not (find_spec("structlog") and find_spec("pythonjsonlogger")),
        reason="needs structlog and python-json-logger: run `make test-libraries`",
    ),
]

WORK = """
def setup():
    to("a.log", level="INFO")
    logging.root.handlers[0].setFormatter(formatter)
def divide(n, names):
    return len(names) / n
def pay():
    try:
        divide(0, ["a"])
    except ZeroDivisionError as error:
        raise KeyError("price") from error
def work():
    log.info("plain %d", 1, extra={"id": uuid.UUID(int=7), "day": datetime.date(2020, 1, 2)})
    try:
        pay()
    except KeyError:
        log.exception("plain")
        own()
"""
STRUCTLOG = """
import structlog
from structlog import processors, stdlib
structlog.configure(
    [stdlib.add_log_level, stdlib.ProcessorFormatter.wrap_for_formatter],
    logger_factory=stdlib.LoggerFactory(), wrapper_class=stdlib.BoundLogger)
formatter = stdlib.ProcessorFormatter(
    processors=[stdlib.ProcessorFormatter.remove_processors_meta, %s],
    foreign_pre_chain=[stdlib.ExtraAdder()])
def own():
    bound = structlog.get_logger("app").bind(order=7, sum=decimal.Decimal("1.10"))
    bound.info("paid", items=[1, 2], lock=threading.Lock())
    bound.exception("failed")
    bound.warning("failed", exc_info=True)
    bound.warning("failed", exc_info=sys.exception())
"""
CASES = {
    "text": STRUCTLOG % "processors.format_exc_info, processors.JSONRenderer()",
    "dict_tracebacks": STRUCTLOG % "processors.dict_tracebacks, processors.JSONRenderer()",
    "python-json-logger": """
from pythonjsonlogger.json import JsonFormatter
formatter = JsonFormatter()
def own(): log.info({"order": 7, "sum": decimal.Decimal("1.10")})
""",
}


@pytest.mark.parametrize("name", CASES)
def test_the_logs_are_those_of_the_standard_pool(tmp_path, name):
    assert_like_fork(tmp_path, CASES[name] + WORK)
