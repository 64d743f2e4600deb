"""No command, refusal or variable is left out of `recorded/` by accident. This starts no node."""

import re
from functools import cache

import pytest

from tests.ballot.web.sites import StillReader, running
from tests.compat.surface import files
from tests.compat.surface.ballot_statuses import Site
from tests.compat.surface.commands import commands, exclusive_options
from tests.compat.surface.otp_variables import documented_variables
from tests.compat.surface.subjects import SUBJECTS
from tests.otp.programs import ROOT

NOTHING = ["nothing"]
NEW = "it is not released yet; its subject runs it, so the next release records it"
EXCEPTIONS = {
    "otp exec": "`--json` has no effect: the output and the exit code are those of the command",
    "otp on-demand": "`--json` has no effect: the relay only writes to its log",
    "otp schema": "the schema is compared field by field, in otp-trees.txt",
    "ballot demo": "it needs a second cluster of eight nodes",
    "ballot nodes remove": "it needs a node that stays down, but `ballot cluster` restarts them",
}
"""The commands whose output is not recorded, with the reason. ../README.md lists them too."""

NEVER_PROVOKED = {
    400: "the framework describes it, but each parameter accepts any text",
    500: "only a bug causes it",
    502: "it comes from the reverse proxy",
}
"""The documented statuses that no route is recorded with, and the reason."""
REFUSAL_EXCEPTIONS = {}
"""Refusals of single routes that are not recorded, with the reason or `NEW`."""
PAGES_WITH_STATUSES = ("http-api.md", "four-communities.md", "limits.md")
NEW_VARIABLES = set()
"""Documented variables that are not released yet. `otp_variables.py` must already see them."""


@cache
def commands_with_json():
    found = {" ".join(name[:-1]) for name in commands() if name[-1] == "--json"}
    found.add("otp rollback --offline")  # it makes its output without a node
    return found | {f"otp durable {action}" for action in exclusive_options("otp", "durable")}


@cache
def outputs():
    """Returns the names of the recorded outputs that have JSON, such as `otp run -d`."""
    found = set()
    for subject in SUBJECTS:
        if subject.endswith("-outputs"):
            script = subject.partition("-")[0]
            for name, facts in files.read(subject).items():
                if len(name) == 1 and facts.get("prints", NOTHING) != NOTHING:
                    found.add(f"{script} {name[0].partition(':')[0]}")
    return found


def is_recorded(command):
    return any(f"{output} ".startswith(f"{command} ") for output in outputs())


def test_each_command_with_json_is_recorded_or_an_exception():
    missing = sorted(c for c in commands_with_json() if not is_recorded(c) and c not in EXCEPTIONS)
    assert not missing, 'see "Add a command" in tests/compat/README.md'


@pytest.mark.parametrize("command", EXCEPTIONS)
def test_an_exception_is_still_needed(command):
    assert command in commands_with_json()
    assert not is_recorded(command)

    if EXCEPTIONS[command] == NEW:
        assert (*command.split(), "--json") not in files.read("commands"), "it has been released"


@cache
def described_refusals():
    """Returns each request and status of an error in today's `openapi.json`."""
    with running(StillReader([])) as port:
        paths = Site(port).description["paths"]
    return {
        (f"{method.upper()} {path}", int(status))
        for path, methods in paths.items()
        for method, operation in methods.items()
        for status in operation["responses"]
        if int(status) >= 400
    }


def recorded_statuses():
    recorded = files.read("ballot-statuses")
    return {(name[0], facts["status"]) for name, facts in recorded.items() if "status" in facts}


def test_each_described_refusal_is_recorded_or_an_exception():
    missing = described_refusals() - recorded_statuses() - REFUSAL_EXCEPTIONS.keys()
    missing = sorted(pair for pair in missing if pair[1] not in NEVER_PROVOKED)
    assert not missing, 'see "Add a refusal or a variable" in tests/compat/README.md'


def test_the_exceptions_for_refusals_are_still_needed():
    assert REFUSAL_EXCEPTIONS.keys() <= described_refusals() - recorded_statuses()
    assert NEVER_PROVOKED.keys().isdisjoint(status for _, status in recorded_statuses())


@pytest.mark.parametrize("page", PAGES_WITH_STATUSES)
def test_each_status_in_the_docs_is_recorded(page):
    text = (ROOT / "docs/elections" / page).read_text(encoding="utf-8")
    prose = re.sub(r"```.*?```", "", text, flags=re.DOTALL)
    named = {
        int(word) for word in re.findall(r"(?<![\d,])\b(?:304|4[0-3]\d|50\d)\b(?! m?s\b)", prose)
    }
    assert named

    known = {status for _, status in (*recorded_statuses(), *REFUSAL_EXCEPTIONS)}
    assert named <= known | NEVER_PROVOKED.keys()


def test_each_documented_variable_is_recorded_or_new():
    recorded = {name for _, name in files.read("otp-variables")}
    assert "OTP_REASON" in documented_variables()  # the tables are still found
    assert documented_variables() - recorded == NEW_VARIABLES
