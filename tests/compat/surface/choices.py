"""Collects the words that programs compare an output with, such as the kinds of warnings.

An output shows few of them in one run, so they come from the tables and types of the source.
"""

import re
from typing import get_args, get_type_hints
from unittest import mock

from ballot.election import history, messages
from otp.alerts.policy import Alert
from otp.client.control.diff import DiffLine
from otp.core import requests
from otp.core.reason import ReasonKind
from otp.core.status import states
from otp.core.views import cluster, jobs
from otp.telemetry import health
from otp.telemetry.durable_health import DataState
from otp.telemetry.log_format import Stream
from tests.compat.surface import files
from tests.compat.surface.files import Surface
from tests.otp.programs import ROOT

CHANGES = "ballot follow: kind"
CHANGES_PAGE = ROOT / "docs/elections/http-api.md"


def choices() -> Surface:
    words = {name: get_args(literal) for name, literal in _literals().items()}
    words[CHANGES] = _kinds_of_changes()
    found = _kinds_of_warnings()
    for name, its_words in words.items():
        found |= {(name, word): {} for word in its_words}
    return found


def _literals() -> dict[str, object]:
    """These types are private. If one moves, change its import, and keep its name here."""
    return {
        "otp ps: status": states.Name,
        "otp ps: type": get_type_hints(requests.ProcessInfo)["type"],
        "otp events: reason.kind": ReasonKind.__value__,
        "otp logs: stream": Stream,
        "otp jobs: result": jobs.Result,
        "otp status --cluster: verdict": cluster.Verdict,
        "otp diff: change": get_type_hints(DiffLine)["change"],
        "otp deploy: state": requests.UpdateState,
        "otp deploy: kind": get_type_hints(requests.DeployInfo)["kind"],
        "otp deploy: action": requests.DeployAction,
        "otp durable: data": DataState,
        "otp test-alert: command and ping": requests.AlertResult,
        "alerts: OTP_ALERT": get_type_hints(Alert)["event"],
        "ballot.client: Refused.reason": get_type_hints(messages.Refused)["reason"],
    }


def _kinds_of_warnings() -> Surface:
    """Lets every rule find something. The level decides whether `otp status --strict` fails."""
    rules = dict.fromkeys(health.KINDS, lambda facts: [("root", 0.0, "a problem")])
    with mock.patch.dict(health.KINDS, rules):
        assessment = health.assess(health.Facts(now=0.0, rows=()))

    levels = {
        "note": assessment.notes,
        "warning": assessment.warnings,
        "warning with alerts": assessment.doubts,
    }
    found: Surface = {}
    for level, findings in levels.items():
        for finding in findings:
            facts = found.setdefault(("otp status: kind of warning", finding.kind), {"levels": []})
            facts["levels"].append(level)
    return found


def _kinds_of_changes() -> set[str]:
    """A history leaves out some events, so a kind counts only if it is documented or released."""
    kinds = {history.RECOVERED, history.RESTORED}
    for value in vars(messages).values():
        if isinstance(value, type) and issubclass(value, messages.ElectionEvent):
            kinds.add(value.kind)

    documented = re.findall(r"`(\w+)`", CHANGES_PAGE.read_text(encoding="utf-8"))
    released = [name[1] for name in files.read("choices") if name[0] == CHANGES]
    return kinds & {*documented, *released}
