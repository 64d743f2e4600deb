"""The requests for a shard as a whole: listing, settling, erasing and importing."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

import otp
from otp.client.calls.keys import KeyPage, ListKeys, ListStates, StatePage
from otp.core.protocol.frames import Failure
from otp.durable import requests as q
from otp.durable.fit_record import Baseline, FitRecord
from otp.durable.rows import NEVER, Answer, Call, Later, Remembered, Session, State, encode
from otp.durable.state import erase, failed_calls, indexes, operations
from tests.otp.durable.accounts import Older
from tests.otp.durable.memory_shard import MemoryShard

BODY = encode({"type": "deposit", "amount": 5, "otp.timer": True})
ARGUMENTS = '{"amount":5}'
STATE = State("ann", b"\x80")


def shard_with(*rows):
    shard = MemoryShard()
    for row in rows:
        shard.table.write(row)
    shard.step()
    return shard


def rows(shard):
    return list(shard.table.user_rows())


def later(id, at=1.0, to="", body=BODY, **fields):
    return Later("ann", id, at, to, body, 60.0, **fields)


def failed(id, at=1.0, to=""):
    return later(id, NEVER, to, error="KeyError", failed_at=at)


# ---------------------------------------------------------------- listing


def test_only_a_page_that_is_not_full_is_the_last(monkeypatch):
    monkeypatch.setattr(operations, "PAGE_KEYS", 2)
    shard = shard_with(*(State(key, key.encode()) for key in "abc"))
    assert shard.operate(ListKeys(0, "")) == KeyPage(["a", "b"], False)
    assert shard.operate(ListKeys(0, "b")) == KeyPage(["c"], True)
    assert shard.operate(ListStates(0, "", 9)) == StatePage(["a", "b"], False, [b"a", b"b"])
    assert shard.operate(ListStates(0, "b", 9)) == StatePage(["c"], True, [b"c"])
    assert shard.operate(ListStates(0, "", -1)) == StatePage([], False, [])


def test_pending_timers_are_listed_by_their_time():
    shard = shard_with(later("a", 9, name="bill"), later("b", 3), failed("c"), later("d", to="x"))
    assert shard.operate(q.ListTimers(0, "ann")) == [
        q.PendingTimer("b", "", "deposit", 3, ARGUMENTS),
        q.PendingTimer("a", "bill", "deposit", 9, ARGUMENTS),
    ]
    assert shard.operate(q.ListTimers(0, "bob")) == []


def test_failed_calls_are_listed_in_pages_from_the_oldest(monkeypatch):
    monkeypatch.setattr(operations, "LISTED_MAX", 2)
    shard = shard_with(failed("a", 3, "mailer"), failed("b", 1), failed("c", 2), later("d"))
    assert [call.id for call in shard.operate(q.ListFailed(0))[1]] == ["b", "c"]
    last = q.OverdueCall("a", "ann", "mailer", "deposit", 3, "KeyError", ARGUMENTS)
    assert shard.operate(q.ListFailed(0, (2, "c"))) == (0, [last])


def test_overdue_calls_are_all_counted_but_few_are_listed_or_keep_their_error(monkeypatch):
    monkeypatch.setattr(operations, "LISTED_MAX", 2)
    monkeypatch.setattr(indexes, "ERRORS_MAX", 1)
    shard = shard_with(*map(later, "abc"))
    shard.table.due_calls.failed("a call that was dropped", "timeout")
    for error in ("first", "second"):
        shard.clock += 1
        for call in shard.outbox.take(shard.now, shard.last):
            shard.outbox.repeat(call, error)
    count, calls = shard.operate(q.ListOverdue(0))
    assert (count, [call.error for call in calls]) == (3, ["second", ""])


@pytest.mark.parametrize(
    ("body", "method", "arguments"),
    [([1], "", ""), ({"a": {(1, 2): 3}}, "", '{"a":{"...":3}}')],
)
def test_a_call_is_listed_even_if_its_body_cannot_be_shown(body, method, arguments):
    (timer,) = shard_with(later("a", body=encode(body))).operate(q.ListTimers(0, "ann"))
    assert (timer.method, timer.arguments) == (method, arguments)


# ---------------------------------------------------------------- dropping and retrying


def test_a_call_can_be_dropped_before_it_is_due():
    others = [Remembered("bob", "a", 1000.0, b"digest", Answer()), replace(later("b"), key="cat")]
    shard = shard_with(*others, later("a", 5000))
    dropped = q.OverdueCall("a", "ann", "", "deposit", 5000, "", ARGUMENTS)
    assert shard.operate(q.DropCall(0, "a")) == dropped
    assert shard.operate(q.DropCall(0, "a")) is None
    assert rows(shard) == others


def test_a_repeated_operation_gets_its_first_answer():
    shard = shard_with(failed("a"))
    call = Call(1, "", encode(q.SettleFailed(0, [("ann", "a")], retry=False)))
    assert shard.send(call) == shard.send(call) == 1


def test_only_failed_calls_are_settled_and_each_once():
    shard = shard_with(failed("a"), failed("b"), later("open"))
    names = [("ann", id) for id in ("a", "a", "open", "unknown", "b")]
    assert shard.operate(q.SettleFailed(0, names, retry=False)) == 2
    assert rows(shard) == [later("open")]


def test_retried_calls_are_due_at_once_and_fill_one_page_at_a_time(monkeypatch):
    monkeypatch.setattr(operations, "PAGE_BYTES", 2 * len(BODY))
    shard = shard_with(*map(failed, "abc"))
    retry = q.SettleFailed(0, [("ann", id) for id in "abc"], retry=True)
    assert [shard.operate(retry) for _ in range(3)] == [2, 1, 0]
    due = later("", shard.now, is_undelayed=True)
    assert [replace(call, id="") for call in rows(shard)] == [due] * 3


def test_a_retried_request_for_a_server_gets_a_new_id_and_keeps_its_body():
    array = encode(["Print", "receipt"])
    shard = shard_with(later("a", NEVER, "printer", array))
    shard.operate(q.SettleFailed(0, [("ann", "a")], retry=True))
    (call,) = rows(shard)
    assert call.id != "a" and call.body == array


def test_failed_calls_are_limited_in_bytes(monkeypatch):
    monkeypatch.setattr(failed_calls, "FAILED_BYTES_MAX", 2 * len(BODY))
    shard = shard_with(*(later(id, is_undelayed=True) for id in "abcd"))
    for now, call in enumerate(rows(shard)):
        failed_calls.keep(shard.table, call, "KeyError", now)
    assert [replace(call, id="") for call in rows(shard)] == [failed("", 2), failed("", 3)]
    assert shard.operate(q.ListFailed(0))[0] == 2


def test_an_error_that_is_no_valid_text_is_kept_too():
    shard = shard_with(later("a"))
    failed_calls.keep(shard.table, later("a"), "no file \udcff", 1.0)
    assert rows(shard)[0].error == "no file ?"


# ---------------------------------------------------------------- erasing


def test_an_erasure_removes_state_timers_and_replies_from_the_log():
    secret = Answer(b"secret")
    shard = shard_with(
        State("ann", b"secret"),
        State("bob", b"kept"),
        later("timer", body=b"secret"),
        Remembered("ann", "returned", 1000.0, b"secret", secret),
        Remembered("ann", "raised", 1000.0, b"", Answer(failure=Failure("refused", "secret"))),
        Session("other front", 1000.0, 0, {1: secret, 2: Answer()}),
    )
    position = shard.last + 1
    assert shard.operate(q.EraseKeys(0, ["ann", "unknown"])) == (1, position)
    assert shard.commands.has_work
    shard.step()
    assert not shard.commands.has_work
    assert "secret" not in str(shard.log)
    assert rows(shard) == [
        State("bob", b"kept"),
        Remembered("ann", "returned", 1000.0, erase.ERASED_DIGEST, Answer()),
        Remembered("ann", "raised", 1000.0, b"", Answer(failure=Failure("refused", erase.ERASED))),
    ]
    answers = shard.table.session("other front").answers
    assert (answers[1].failure.text, answers[2]) == (erase.ERASED, Answer())


def test_an_erased_call_neither_runs_again_nor_shows_its_reply():
    shard = MemoryShard()
    call = shard.new_call("ann", "deposit", 5, request_id="id")
    shard.step(call, Call(99, "", encode(q.EraseKeys(0, ["ann"]))))
    with pytest.raises(otp.ServerDown, match=erase.ERASED):
        shard.send(call)
    with pytest.raises(otp.Undecodable, match=erase.ERASED):
        shard.call("ann", "deposit", 5, request_id="id")


def test_a_dry_run_erases_nothing():
    shard = shard_with(STATE)
    assert shard.operate(q.EraseKeys(0, ["ann"], dry_run=True)) == (1, 0)
    assert rows(shard) == [STATE]


@pytest.mark.parametrize(
    ("call", "advice"), [(later("a", to="x"), "; wait for it"), (failed("a", to="x"), "--retry")]
)
def test_a_key_with_a_call_to_another_is_not_erased(call, advice):
    shard = shard_with(STATE, call)
    with pytest.raises(otp.Undecodable, match=advice):
        shard.operate(q.EraseKeys(0, ["ann"]))
    assert rows(shard) == [STATE, call]


# ---------------------------------------------------------------- importing


@pytest.mark.parametrize("row", [STATE, later("a")])
def test_an_import_begins_and_is_undone_only_in_an_empty_shard(row):
    assert shard_with(row).operate(q.BeginImport(0, "file")) == q.ImportState("", True, False)
    shard = MemoryShard()
    shard.operate(q.BeginImport(0, "file"))
    shard.operate(q.ImportRows(0, "file", [row]))
    assert shard.operate(q.EndImport(0, "file", undo=True)).is_loading("file")


@pytest.mark.parametrize(
    "step",
    [
        q.BeginImport(0, "other"),
        q.ImportRows(0, "other", [STATE]),
        q.EndImport(0, "other"),
        q.EndImport(0, "other", undo=True),
    ],
)
def test_an_import_ignores_the_steps_of_another_file(step):
    shard = MemoryShard()
    shard.operate(q.BeginImport(0, "file"))
    assert shard.operate(step) == q.ImportState("file", False, True)
    assert shard.operate(q.EndImport(0, "file", undo=True)) == q.ImportState("", True, True)


def test_an_import_renews_only_the_ids_of_deferred_calls_and_expires_none():
    shard = MemoryShard()
    request = Remembered("ann", "request", 1.0, b"digest", Answer())
    deferred = Remembered("ann", "deferred", 1.0, b"", Answer())
    shard.operate(q.BeginImport(0, "file"))
    shard.operate(q.ImportRows(0, "file", [request, deferred]))
    assert shard.operate(q.EndImport(0, "file", is_restoring=True)).is_restoring
    assert rows(shard) == [request, replace(deferred, at=shard.now)]
    assert shard.table.remembered("ann", "request", shard.now) == request


# ---------------------------------------------------------------- the class


def test_an_import_keeps_the_baseline_of_its_file():
    baseline = Baseline(frozenset({"Account.balance"}))
    assert MemoryShard().operate(q.BeginImport(0, "file", baseline)).baseline == baseline


def test_a_shard_saves_which_classes_a_deploy_and_a_person_have_accepted():
    shard = MemoryShard()
    shard.operate(q.AcceptClass(0, "checked", overrides=False))
    shard.operate(q.AcceptClass(0, "forced", overrides=True))
    shard.restart()
    assert shard.table.notes.fit == FitRecord(approved="checked", overridden="forced")


def test_a_shard_compares_a_state_or_a_call_with_its_class():
    shard = MemoryShard(Older)
    state = q.CompareFields(0, encode({"cents": 1}))
    assert shard.operate(state) == ({"Older.cents"}, {"Older.balance"})
    call = q.CompareFields(0, shard.new_call("ann", "deposit", 1).body, is_call=True)
    assert shard.operate(call) == (set(), set())
