"""The check notices changes of the real parsers and functions, and a recording hides none."""

import argparse
import shutil
from typing import Literal

import pytest
from msgspec.structs import replace

import otp.testing
from ballot.web.results.counts import NoResult
from otp.core.views import jobs
from otp.spec import encode
from otp.telemetry import health
from tests.ballot.report import results
from tests.ballot.web.sites import StillReader, known, running
from tests.compat.surface import files
from tests.compat.surface.ballot_statuses import ELECTION, Site
from tests.compat.surface.compare import breaks, unlisted_breaks
from tests.compat.surface.record import record
from tests.compat.surface.schemas import schema_surface
from tests.compat.surface.shapes import shape
from tests.compat.surface.subjects import SUBJECTS, collect


def broken(subject):
    return unlisted_breaks(subject, files.read(subject), collect(subject))


@pytest.fixture
def replace_rolling(monkeypatch):
    """Makes `otp restart` build its parser with other flags, or none, in place of `--rolling`."""
    original = argparse.ArgumentParser.add_argument

    def replace_flag(*new_flags, **changes):
        def add_argument(parser, *flags, **options):
            if flags != ("--rolling",):
                return original(parser, *flags, **options)
            return original(parser, *new_flags, **options | changes) if new_flags else None

        monkeypatch.setattr(argparse.ArgumentParser, "add_argument", add_argument)

    return replace_flag


def test_a_removed_flag_is_a_break(replace_rolling):
    replace_rolling()
    assert broken("commands") == ["otp > restart > --rolling is gone"]


def test_a_changed_default_of_a_flag_is_a_break(replace_rolling):
    replace_rolling("--rolling", default=True)
    assert broken("commands") == ["otp > restart > --rolling: default was False, and is True"]


@pytest.mark.parametrize(
    ("defaults", "wanted"),
    [({"what": "it"}, ": default was '', and is 'it'"), ({}, " is required now")],
)
def test_a_changed_default_of_a_function_is_a_break(monkeypatch, defaults, wanted):
    function = otp.testing.eventually
    others = {name: value for name, value in function.__kwdefaults__.items() if name != "what"}
    monkeypatch.setattr(function, "__kwdefaults__", others | defaults)
    assert f"otp.testing > eventually > (what){wanted}" in broken("python")


def test_a_removed_class_is_one_break(monkeypatch):
    monkeypatch.delattr(otp.testing, "DurableKit")
    assert broken("python") == ["otp.testing > DurableKit is gone"]


def test_a_changed_computed_default_is_a_break(monkeypatch):
    original = encode.alert_config

    def with_double_grace(options):
        config = original(options)
        return replace(config, grace=2 * config.grace)

    monkeypatch.setattr(encode, "alert_config", with_double_grace)
    assert broken("otp-defaults") == ["node > alerts > grace: default was 120.0, and is 240.0"]


def test_a_renamed_kind_of_warning_is_a_break(monkeypatch):
    kinds = {name.replace("overdue_job", "late_job"): rule for name, rule in health.KINDS.items()}
    monkeypatch.setattr(health, "KINDS", kinds)
    assert broken("choices") == ["otp status: kind of warning > overdue_job is gone"]


def test_a_note_that_becomes_a_warning_is_a_break(monkeypatch):
    monkeypatch.delitem(health.LEVELS, "gave_up")
    assert broken("choices") == [
        "otp status: kind of warning > gave_up: levels was ['note'], and is ['warning']"
    ]


def test_a_renamed_result_of_a_job_is_a_break(monkeypatch):
    monkeypatch.setattr(jobs, "Result", Literal["success", "failed", "running", "unknown", "lost"])
    assert broken("choices") == ["otp jobs: result > ok is gone"]


def test_another_status_of_a_refusal_is_a_break(monkeypatch):
    monkeypatch.setattr(NoResult, "status_code", 404)
    name = (f"GET {ELECTION}/results", "voting is open")
    definition, _ = results.runoff()

    with running(StillReader([known("a/one", definition, "open")])) as port:
        site = Site(port)
        site.keep(*name, site.ask("/api/elections/a/one/results"))

    recorded = {name: files.read("ballot-statuses")[name]}
    assert breaks(recorded, site.found) == [f"{' > '.join(name)}: status was 409, and is 404"]


@pytest.mark.parametrize(
    ("subject", "name"),
    [
        ("otp-update-outputs", ("rollback --offline", "committed")),
        ("otp-variables", ("on_give_up", "OTP_REASON")),
    ],
)
def test_the_record_has_what_only_a_real_node_shows(subject, name):
    recorded = files.read(subject)
    today = {other: facts for other, facts in recorded.items() if other != name}
    assert breaks(recorded, today) == [f"{' > '.join(name)} is gone"]


def test_a_changed_exit_code_is_a_break():
    assert breaks({("status",): {"exit": 3}}, {("status",): {"exit": 1}})


def test_an_output_may_gain_keys_but_no_types():
    before = shape(("ps",), [{"pid": 1}])
    assert not breaks(before, shape(("ps",), [{"pid": 2, "new": None}]))
    assert breaks(before, shape(("ps",), [{"pid": 2}, {"pid": None}]))


def test_a_field_may_gain_choices_but_lose_none():
    few, many = (
        schema_surface(("tree",), {"properties": {"title": {"anyOf": [{"enum": choices}]}}})
        for choices in (["a"], ["a", "b"])
    )
    assert not breaks(few, many)
    assert breaks(many, few)


@pytest.fixture
def recorded_lines(tmp_path, monkeypatch):
    """Lets `record` work on a copy, with the real commands and an output that has a new key."""
    monkeypatch.setattr(files, "FOLDER", shutil.copytree(files.FOLDER, tmp_path / "recorded"))
    monkeypatch.setattr("tests.compat.surface.record.SUBJECTS", ("output", "commands"))
    monkeypatch.setitem(SUBJECTS, "output", lambda: shape(("ps",), [{"pid": 1, "new": True}]))
    files.write("output", shape(("ps",), [{"pid": 1}, {"pid": None}]))
    return lambda: {line for f in files.FOLDER.iterdir() for line in f.read_bytes().splitlines()}


def test_a_recording_adds_what_is_new_and_forgets_nothing(recorded_lines, replace_rolling):
    before = files.read("commands")
    replace_rolling("--rolling", "--one-by-one")
    record()
    assert files.read("commands").keys() >= {*before, ("otp", "restart", "--one-by-one")}
    assert b'ps > [] > pid  {"prints": ["null", "number"]}' in recorded_lines()


def test_a_recording_changes_nothing_after_a_break(recorded_lines, replace_rolling):
    before = recorded_lines()
    replace_rolling("--one-by-one")
    with pytest.raises(SystemExit, match="--rolling is gone"):
        record()
    assert recorded_lines() == before
