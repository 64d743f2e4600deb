"""The field `fork`, and the reports of how workers were started."""

import logging
import os

import pytest

import otp
from otp.core.tree import WireChild
from otp.spec.checks import check
from otp.zygote import variables

SCANNER = """
import os, otp
COLOUR = dict(os.environ).get("COLOUR", "")
class Worker(otp.Actor):
    def __init__(self, expects=""):
        assert COLOUR == expects
"""


def test_each_start_is_reported_and_the_log_explains_it_once(tmp_path, monkeypatch, caplog):
    (tmp_path / "scanner.py").write_text(SCANNER)
    (tmp_path / "added_later.py").write_text(SCANNER)
    monkeypatch.syspath_prepend(tmp_path)
    caplog.set_level(logging.INFO, "otp")
    env = {"COLOUR": "red"}
    children = [
        otp.ChildSpec("forced", "scanner:Worker", env=env, fork=True),
        otp.ChildSpec("never", "scanner:Worker", fork=False),
        otp.Pool("pool", "scanner:Worker", size=2, env=env, args={"expects": "red"}),
    ]
    with otp.start(otp.Supervisor("r", children), log="logging") as node:
        node.start_child("/", otp.ChildSpec("late", "added_later:Worker"))
        rows = node.processes()
    events = [record.otp_report for record in caplog.records]
    for source in (rows, [event for event in events if isinstance(event, otp.ChildStarted)]):
        assert {each.path: each.start_method for each in source if each.start_method} == {
            "r/forced": "fork",
            "r/never": "interpreter",
            "r/pool/0": "interpreter",
            "r/pool/1": "interpreter",
            "r/late": "import",
        }
        assert sum("COLOUR, and scanner scans" in each.start_reason for each in source) == 2
    assert caplog.text.count("`fork: true`") == caplog.text.count("added_later") == 1


@pytest.mark.parametrize("scan", [os.environ.copy, lambda: list(os.environ.items())])
def test_fork_true_ignores_a_scan_but_not_a_read_by_name(scan, monkeypatch):
    monkeypatch.setattr(variables, "_read", {})
    monkeypatch.setenv("COLOUR", "blue")
    child = WireChild("a", env={"COLOUR": "red"}, fork=True)
    with variables.note_reads():
        scan()
        assert not variables.why_no_fork(child)
        os.getenv("COLOUR")
    assert __name__ in variables.why_no_fork(child)


@pytest.mark.parametrize("fork", [True, False, "never"])
def test_fork_on_a_program_is_one_error(fork):
    with pytest.raises(otp.SpecError, match=r"a\.fork") as caught:
        check(otp.Supervisor("r", [otp.ChildSpec("a", command=["true"], fork=fork)]))
    assert len(caught.value.problems) == 1
