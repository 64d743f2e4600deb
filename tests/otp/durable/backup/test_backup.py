"""The export and the import: the file, the choice of a log, and interruptions."""

from __future__ import annotations

import datetime
import gzip
import io
import json
import shutil
from collections import Counter
from contextlib import ExitStack, closing

import msgspec
import pytest
from hypothesis import example, given
from hypothesis import strategies as st

import otp
from otp.client.calls.keys import CountShards, ListKeys
from otp.copies.store import Store
from otp.core.protocol.frames import Failure
from otp.durable.backup import importing
from otp.durable.backup.export import open_folders, write_file
from otp.durable.backup.lines import PACKED, lines_of, rows_in
from otp.durable.folder import FORMAT, Layout, log_key
from otp.durable.missing.messages import AcceptData, DataStatus, GetDataStatus
from otp.durable.requests import BeginImport, ImportRows
from otp.durable.rows import Answer, Later, Mark, Remembered, ShardNotes, State, encode, shard_of
from otp.replication.events import Save
from otp.replication.messages import START, batch, entry_after
from tests.otp.durable.memory_shard import MemoryShard
from tests.support.errors import raises


def state(key, balance=1):
    return State(key, encode({"balance": balance}))


def lines(rows, child="accounts"):
    return list(lines_of(child, rows, Counter()))


# ---------------------------------------------------------------- the file

NAMES = st.text(max_size=3) | st.just(PACKED)
SCALARS = (
    st.none()
    | st.booleans()
    | st.integers(-(2**63), 2**64 - 1)
    | st.floats()
    | st.text()
    | st.binary()
    | st.datetimes(timezones=st.just(datetime.UTC))
    | st.builds(msgspec.msgpack.Ext, st.integers(0, 127), st.binary())
    | st.sampled_from([b"\xca\x3f\x80\0\0", b"\xcd\0\1", b"\xa1\xff"]).map(msgspec.Raw)
)
VALUES = st.recursive(
    SCALARS,
    lambda inner: st.lists(inner) | st.dictionaries(NAMES | st.integers(0, 9), inner),
    max_leaves=6,
)


@given(st.dictionaries(NAMES, VALUES, max_size=4), VALUES)
@example({PACKED: "wA=="}, {PACKED: "wA=="})
@example({"a": {PACKED: "wA=="}, "b": {PACKED: 1}}, {"a": -0.0})
@example({"deep": msgspec.Raw(b"\x91" * 300 + b"\x01")}, 2**64 - 1)
def test_all_that_msgpack_can_hold_comes_back_as_the_same_bytes(fields, value):
    rows = [
        State("a\nn\u2028n", encode(fields)),
        Remembered("ann", "order-7", 0.1, b"digest", Answer(encode(value))),
        Remembered("ann", "id", 1e9 / 3, b"", Answer(failure=Failure("refused", "no"))),
        Later("ann", "id", 1e9 / 7, "mailer", encode(value), 60.0),
    ]
    assert list(rows_in(io.BytesIO(b"".join(lines(rows))), "accounts")) == rows


def test_the_format_of_the_file():
    rows = [
        State("ann", encode({"balance": 5, "photo": b"\xff\xd8\xff"})),
        Remembered("ann", "order-7", 1.5, b"abc", Answer()),
        Later("ann", "1f", 2.5, "", encode({"type": "expire"}), 60.0),
    ]
    assert b"".join(lines(rows)).decode().splitlines() == [
        '{"otp_durable_export":1,"child":"accounts"}',
        '{"type":"state","key":"ann","fields":{"balance":5,"photo":{"$msgpack":"xAP/2P8="}}}',
        '{"type":"request_id","key":"ann","id":"order-7","at":1.5,"digest":"YWJj",'
        '"answer":"ksQBwMA="}',
        '{"type":"later","key":"ann","id":"1f","at":2.5,"to":"","timeout":60.0,'
        '"call":{"type":"expire"}}',
        '{"type":"end","states":1,"request_ids":1,"calls_for_later":1}',
    ]


def state_line(key="bob", **fields):
    return json.dumps({"type": "state", "key": key, "fields": {}, **fields}).encode()


@pytest.mark.parametrize(
    ("number", "line", "error"),
    [
        (1, b"id: bank", "line 1: this file was not written by"),
        (1, b'{"otp_durable_export":2}', "line 1: the file has format 2"),
        (1, lines([], "orders")[0], "line 1: .* of 'orders', not of 'accounts'.* change `child`"),
        (3, b"\n", "line 4: it lists keys: 2, .* the file has keys: 1"),
        (3, b'{"type":"sta', "line 3: "),
        (3, state_line(""), "line 3: the key is 0 bytes long"),
        (3, state_line(fields=[1]), "line 3: Expected `object`"),
        (3, state_line(fields={"n": 2**70}), "line 3: "),
        (3, state_line(fields={"n": {PACKED: "?"}}), "line 3: "),
        (3, state_line(fields={"n": {PACKED: "kg=="}}), "line 3: "),
        (3, state_line(fields={"n": "x" * (1 << 20)}), "line 3: the state is"),
        (3, state_line(felds={}), "line 3: .*`felds`"),
        (4, b"\n", "line 5: the file is truncated"),
        (5, state_line(), "line 5: it follows the line with the counts"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_a_mistake_in_the_file_names_its_line_and_nothing_is_written(number, line, error):
    text = lines([state("ann"), state("bob")])
    text[number - 1 : number] = [line.rstrip() + b"\n"]
    child = Child(1)
    with pytest.raises(otp.OtpError, match=f"^backup.jsonl, {error}"):
        child.load(text)
    assert child.asked == []


def test_a_file_that_is_cut_anywhere_says_so():
    header, *rest = lines([state("Zoë", 1.5)])
    for size in range(len(text := b"".join(rest)) - 1):
        with raises(otp.OtpError, "truncated", "copy"):
            Child(1).load([header, text[:size]])


def test_a_gzip_file_is_read_unless_it_is_cut_or_damaged():
    child, packed = Child(1), gzip.compress(b"".join(lines([state("ann", 5)])))
    for error, data in (("truncated", packed[:-20]), ("damaged", packed[:-8] + bytes(8))):
        with pytest.raises(otp.OtpError, match=f"the gzip file is {error}"):
            child.load([data])
    assert child.asked == []
    child.load([packed])
    assert child.call("ann", "read") == 5


def test_a_map_with_other_keys_than_text_is_base64():
    assert b'{"seats":{"$msgpack":' in lines([State("gig", encode({"seats": {1: "ann"}}))])[1]


def test_the_output_is_replaced_only_by_a_whole_file(tmp_path):
    def failing():
        yield b"new"
        raise otp.OtpError("damaged")

    old = [*lines_of("c", [], Counter())]
    write_file(str(path := tmp_path / "backup"), "c", old)
    for bad in (failing(), lines_of("c", [State("", b"\x80")], Counter())):
        with pytest.raises(otp.OtpError):
            write_file(str(path), "c", bad)
    assert (list(tmp_path.iterdir()), path.read_bytes()) == ([path], b"".join(old))
    assert path.stat().st_mode & 0o777 == 0o600


# ---------------------------------------------------------------- the export


def make_folder(path, *entries, copies=3, group="g", shards=1, voter=True, trimmed=0):
    """Each entry is an epoch and a row. None of them is known as committed."""
    path.mkdir()
    (path / "durable.json").write_bytes(msgspec.json.encode(Layout(FORMAT, shards, copies, group)))
    log = []
    for epoch, row in entries:
        log.append(entry_after(log[-1].id if log else START, epoch, batch([encode(row)])))
    first = log[trimmed - 1].id if trimmed else None
    with closing(Store(path / "shard-0", key=log_key(0, shards))) as store:
        kept = tuple(log[trimmed:])
        save = {"promised": 9, "voter": voter, "incarnation": 1, "commit": trimmed}
        store.apply(Save(expect=0, cut=None, first=first, entries=kept, **save))
    return path


def export(*folders):
    warnings = []
    with ExitStack() as stack:
        return list(open_folders([*map(str, folders)], warnings.append, stack).rows), warnings


def damage(folder):
    file = folder / "shard-0" / "data.mdb"
    file.write_bytes(file.read_bytes().replace(b"ann", b"anm"))
    return folder


def test_the_export_takes_the_best_log_and_changes_no_file(tmp_path):
    one, two = (1, state("ann", 1)), (2, state("ann", 2))
    longest = make_folder(tmp_path / "a", one, *[(1, state("lost"))] * 3)
    shorter = make_folder(tmp_path / "b", one, two)
    best = make_folder(tmp_path / "c", one, two, (2, state("bob")))

    def files():
        return {path: path.read_bytes() for path in tmp_path.rglob("*") if path.is_file()}

    before = files()
    assert export(longest, best, shorter) == ([state("ann", 2), state("bob")], [])
    assert export(longest, shorter) == ([state("ann", 2)], [])
    assert files() == before


def test_with_a_minority_of_the_copies_the_export_warns(tmp_path):
    entries = (1, state("ann")), (1, state("bob"))
    good = make_folder(tmp_path / "a", entries[0])
    filling = make_folder(tmp_path / "b", voter=False)
    damaged = damage(make_folder(tmp_path / "c", *entries))
    for others in ([], [good], [filling], [damaged]):
        rows, warnings = export(good, *others)
        assert rows == [state("ann")]
        assert (
            "only 1 of its 3 copies in these folders, so its last changes may be missing"
            in warnings[-1]
        )
    assert "does not match its hash" in warnings[0]


def test_logs_that_were_moved_aside_are_the_last_resort(tmp_path):
    folder = make_folder(tmp_path / "a", (1, state("ann")))
    (folder / "shard-0").rename(folder / "shard-0~damaged")
    rows, warnings = export(folder)
    assert rows == [state("ann")]
    assert "only logs that were moved aside" in warnings[0]


def test_the_export_refuses_what_would_lack_data(tmp_path):
    def refused(error, *folders):
        with pytest.raises(otp.OtpError, match=error):
            export(*folders)

    ann, bob = (1, state("ann")), (1, state("bob"))
    good = make_folder(tmp_path / "good", ann, bob, ann, (1, Mark(1)), trimmed=1)
    assert export(good)[0] == [state("ann"), state("bob")]
    refused("not fully synchronised", make_folder(tmp_path / "a", ann, bob, trimmed=1))
    refused("not fully synchronised", make_folder(tmp_path / "b", ann, voter=False))
    refused("does not match its hash", damage(make_folder(tmp_path / "c", ann, bob)))
    refused("no folder has a log of shard 1", make_folder(tmp_path / "d", ann, shards=2))
    refused("different durable children", good, make_folder(tmp_path / "e", ann, group="other"))
    singles = (make_folder(tmp_path / name, ann, copies=1, group="") for name in "fg")
    refused("different durable children", *singles)
    refused("middle of an import", make_folder(tmp_path / "h", (1, ShardNotes("file", False)), ann))
    refused("has no durable.json", tmp_path / "nothing")
    (make_folder(tmp_path / "i", ann) / "durable.json").write_text('{"deep":' + "[" * 100_000)
    refused("is damaged", tmp_path / "i")
    with closing(Store(good / "shard-0", key=log_key(0, 1))):
        refused("another process is using it", good)
    for size in (0, 100, 8192, 12288):
        cut = shutil.copytree(good, tmp_path / str(size))
        with (cut / "shard-0" / "data.mdb").open("r+b") as file:
            file.truncate(size)
        refused("shard 0 has no complete log", cut)
        assert (cut / "shard-0" / "data.mdb").stat().st_size == size


# ---------------------------------------------------------------- the import

KEYS = [f"key{n}" for n in range(12)]
FILE = lines(map(state, KEYS))


class Child:
    """Shards in memory, which crash after so many requests."""

    def __init__(self, shards):
        self.shards = [MemoryShard() for _ in range(shards)]
        self.asked, self.crash_after, self.before = [], None, lambda request: None

    def ask(self, request):
        self.before(request)
        if isinstance(request, AcceptData):
            return ""
        if isinstance(request, GetDataStatus):
            return DataStatus()
        self.asked.append(request)
        if isinstance(request, CountShards):
            return len(self.shards)
        reply = self.shards[request.shard].operate(request)
        if len(self.asked) == self.crash_after:
            for shard in self.shards:
                shard.restart()
            raise otp.OtpError("crashed")
        return reply

    def load(self, text=FILE):
        file = io.BytesIO(b"".join(text))
        file.name = "backup.jsonl"
        return importing.import_file(file, "accounts", self.ask)

    def call(self, key, *call):
        return self.shards[shard_of(key, len(self.shards))].call(key, *call)


def test_an_interrupted_import_serves_no_half_shard_and_can_be_repeated(monkeypatch):
    monkeypatch.setattr(importing, "BATCH_BYTES", 40)
    whole = Child(2)
    whole.load()
    assert sum(isinstance(request, ImportRows) for request in whole.asked) > 4
    for requests in range(2, len(whole.asked)):
        child = Child(2)
        child.crash_after = requests
        with pytest.raises(otp.OtpError, match="repeat this command"):
            child.load()
        expected = dict.fromkeys(KEYS, 1)
        for key in KEYS if any(isinstance(one, ImportRows) for one in child.asked) else ():
            try:
                assert child.call(key, "deposit", 1) == 2
                expected[key] = 2
            except otp.Undecodable as error:
                assert "an import is not finished" in str(error)
        assert child.load().states == len(KEYS)
        assert {key: child.call(key, "read") for key in KEYS} == expected
    assert set(expected.values()) == {1, 2}  # one shard was in service, and kept its changes


def test_only_an_empty_child_is_filled():
    child = Child(2)
    child.load()
    with raises(otp.OtpError, "already", "imported"):
        child.load()
    with pytest.raises(otp.OtpError, match="the child is not empty"):
        child.load(lines([state("ann")]))
    assert child.call("ann", "read") == 0

    child = Child(2)
    child.ask(BeginImport(1, "other"))
    with pytest.raises(otp.OtpError, match="the import of another file is not finished"):
        child.load()
    with pytest.raises(otp.Undecodable, match="an import is not finished"):
        child.ask(ListKeys(1, ""))


def test_a_caller_that_is_faster_than_the_import_leaves_all_shards_in_service():
    def before(request):
        if isinstance(request, BeginImport) and request.shard == 1:
            child.shards[1].call("ann", "deposit", 5)

    child = Child(2)
    child.before = before
    with pytest.raises(otp.OtpError, match="the child is not empty"):
        child.load()
    assert [shard.call("ann", "read") for shard in child.shards] == [0, 5]


def test_an_old_file_does_not_repeat_a_transfer():
    child = Child(1)
    child.load(lines([Remembered("bob", "later", -1e6, b"", Answer())]))
    (shard,) = child.shards
    assert shard.table.remembered("bob", "later", shard.now) is not None


def test_an_unfinished_import_survives_the_trimming_of_the_log(monkeypatch):
    monkeypatch.setattr("otp.durable.state.table.LOG_BYTES_MIN", 1000)
    shard = MemoryShard()
    shard.operate(BeginImport(0, "file"))
    while shard.first < 3:
        shard.operate(ImportRows(0, "file", [state("ann")]))
    shard.restart()
    assert shard.table.notes == ShardNotes("file", is_finished=False)
