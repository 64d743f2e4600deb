"""`otp.OpenTelemetry` and the files of docs/otp/debugging.md run against the real SDK."""

from __future__ import annotations

import json
import sys

import pytest

import otp
from tests.otp.programs import page_runner

pytestmark = pytest.mark.long


@pytest.fixture
def python(tmp_path):
    return page_runner("docs/otp/debugging.md", tmp_path)


def test_one_trace_spans_three_processes_and_is_exported_at_their_exit(python, tmp_path):
    assert python("main.py") == "6\n"
    lines = (tmp_path / "spans.jsonl").read_text().splitlines()
    cart, prices, checkout = sorted(map(json.loads, lines), key=lambda span: span["name"])
    assert (cart["name"], prices["name"]) == ("Cart.total", "Prices.of")
    assert cart["parent_id"] == checkout["context"]["span_id"]
    assert prices["parent_id"] == cart["context"]["span_id"]
    assert prices["attributes"] == {"item": "tea"}


def test_a_tenant_reaches_the_actor(python):
    assert python("report.py") == "Report for acme\n"


def test_a_span_has_the_baggage_and_the_error_of_only_its_own_call():
    from opentelemetry import baggage, trace
    from opentelemetry.sdk.trace import TracerProvider

    provider = TracerProvider(shutdown_on_exit=False)
    hook = otp.OpenTelemetry(provider)
    assert hook == otp.OpenTelemetry(provider) != otp.OpenTelemetry()
    with hook.run("A.b", {"baggage": "user=ann"}):
        assert baggage.get_all() == {"user": "ann"}
        with pytest.raises(KeyError), hook.run("A.c", {"traceparent": "malformed"}):
            span = trace.get_current_span()
            baggage.get_all()["user"]
    assert span.parent is None
    assert span.status.status_code is trace.StatusCode.ERROR


def test_a_missing_package_is_named(monkeypatch):
    monkeypatch.setitem(sys.modules, "opentelemetry", None)
    with pytest.raises(ImportError, match="pip install opentelemetry-sdk"):
        otp.OpenTelemetry()
