"""The file of an office: one of the earlier format, and rows that nobody can read."""

from __future__ import annotations

import asyncio
import sqlite3
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import msgspec
import pytest

from ballot.election.messages import Officer
from ballot.files.lists.links import personal_link
from ballot.office.database import (
    FORMAT,
    SINCE_FORMAT_2,
    TABLES,
    OfficeError,
    OfficerSession,
    OfficeStore,
    hash_text,
)
from ballot.office.mail.mail_texts import HIDDEN, filled, new_mails
from ballot.office.mail.mailings import receivers
from ballot.office.mail.smtp import members_of
from tests.ballot.office.mails import (
    KEY,
    SITES,
    START,
    Clock,
    Inbox,
    member,
    sample_vote,
    send_all,
    serving,
    store_with,
)


def complete(number, who, kind="invitation", **more):
    """A mail of format 1: its text has the code."""
    text = f"Dear {{link}},\n{personal_link(SITES[0], KEY, who.code)}\nYour code: {who.code}\n"
    mail = {"key": KEY, "member": who.number, "kind": kind, "address": who.email}
    return number, {**mail, "subject": "Vote", "text": text, "at": START, **more}


def write_format_1(folder, members, mails):
    file = folder / "office-CA.sqlite"
    with closing(sqlite3.connect(file, isolation_level=None)) as db:
        db.executescript(f"{TABLES} pragma user_version = 1;")
        encode = msgspec.json.encode
        vote = {"key": KEY, "paper": {}, "sealed": sample_vote().sealed, "contact": "x@y.example"}
        db.execute("insert into votes values (?, ?)", (KEY, encode(vote)))
        for each in members:
            old = {name: getattr(each, name) for name in ("number", "name", "email", "code")}
            old["old_codes"] = each.old_codes
            db.execute("insert into members values (?, ?, ?)", (KEY, each.number, encode(old)))
        for id, mail in mails:
            state = mail.get("state", "waiting")
            db.execute("insert into mails values (?, ?, ?, ?)", (id, KEY, state, encode(mail)))
    return file


def test_mails_of_format_1_leave_and_show_no_codes(tmp_path):
    family = "family@lake.example"
    ann, ben = member(1, email=family), member(2, email=family)
    cid = member(3, old_codes=(member(9).code,))
    both = complete(3, ann, "link")[1]["text"] + complete(3, ben, "link")[1]["text"]
    mails = [
        complete(1, ann, state="sent"),
        complete(2, ben),
        complete(3, ann, "link", text=both),
        complete(4, member(3, code=cid.old_codes[0])),  # before the new link
        complete(5, cid, "new link"),
    ]
    store = OfficeStore(write_format_1(tmp_path, [ann, ben, cid], mails))
    found = {mail.id: mail for mail in store.mails(KEY)}
    codes = [ann.code, ben.code, cid.code, *cid.old_codes]
    vote, stored = store.vote(KEY), msgspec.json.encode([*found.values()]).decode()
    assert not any(code in stored for code in codes)
    for id, old in mails:
        shown = filled(found[id], vote, members_of(store, found[id]), SITES, shows_codes=False)
        text = old["text"]
        for code in codes:
            text = text.replace(code, HIDDEN)
        assert shown.text == text
    assert receivers("invitation", [ann, ben, cid], [*found.values()], START) == []

    async def run():
        async with serving(inbox) as server:
            await send_all(store, server, Clock(store))

    inbox = Inbox()
    asyncio.run(run())
    got = {mail["to"]: mail.get_content() for mail in inbox.mails}
    assert len(inbox.mails) == 3 and cid.code in got[cid.email]
    texts = "".join(mail.get_content() for mail in inbox.mails)
    assert texts.count(ann.code) == 2 and texts.count(ben.code) == 4
    assert {mail.id: mail.state for mail in store.mails(KEY)}[4] == "outdated"
    store.close()
    assert len(OfficeStore(store.file).mails(KEY)) == 5  # it opens again


@pytest.mark.parametrize("format", [1, 2])
def test_officers_of_earlier_formats_can_write_their_addresses(tmp_path, format):
    file = write_format_1(tmp_path, [member(1)], [])
    with closing(sqlite3.connect(file, isolation_level=None)) as db:
        db.execute("insert into officers values ('Ann', ?)", (bytes(16),))
        if format == 2:
            db.executescript(f"{SINCE_FORMAT_2} pragma user_version = 2;")
            db.execute("insert into sessions values (?, ?, ?, 9)", (b"id", bytes(16), b"token"))
    for _ in range(2):  # it opens again
        store = OfficeStore(file)
        assert store.officers() == (Officer("Ann", bytes(16)),)
        assert [each.code for each in store.members(KEY)] == [member(1).code]
        kept = OfficerSession(b"id", bytes(16), b"token", 9) if format == 2 else None
        assert store.session(b"id") == kept
        assert store._db.execute("pragma user_version").fetchone() == (FORMAT,)
        store.close()
    store = OfficeStore(file)
    assert store.officer_emails() == {}
    store.set_officer_email("Ann", "ann@lake.example")
    store.set_officer(Officer("Ann", bytes([1]) * 16))  # a new link
    assert store.officer_emails() == {"Ann": "ann@lake.example"}
    assert store.officers() == (Officer("Ann", bytes([1]) * 16),)


def test_new_files_have_no_strict_tables(tmp_path):
    """SQLite 3.34 of Enterprise Linux 9 knows none."""
    store = store_with(tmp_path)
    rows = store._db.execute("select sql from sqlite_master where sql is not null")
    assert not [sql for (sql,) in rows if "strict" in sql]


@pytest.mark.long
def test_a_file_with_strict_tables_opens(tmp_path):
    if sqlite3.sqlite_version_info < (3, 37):
        pytest.skip("this SQLite knows no strict tables")
    file = tmp_path / "office-CA.sqlite"
    with closing(sqlite3.connect(file, isolation_level=None)) as db:
        strict = TABLES.replace("\n);", "\n) strict;").replace("null);", "null) strict;")
        assert strict.count("strict") == 4
        db.executescript(f"{strict} pragma user_version = 1;")
    store = store_with(tmp_path, member(1))
    store.add_mails(new_mails("invitation", store.vote(KEY), store.members(KEY), START))
    assert store.next_mail(START).member == 1


@pytest.mark.long
def test_a_file_of_a_later_version_is_refused(tmp_path):
    store = store_with(tmp_path)
    store._db.execute(f"pragma user_version = {FORMAT + 1}")
    store.close()
    with pytest.raises(OfficeError, match="install the newer version"):
        OfficeStore(store.file)


@pytest.mark.parametrize("wrong", [{"tries": 10**18}, {"at": -1}, {"kind": "spam"}])
def test_a_mail_that_cannot_be_read_stops_no_other(tmp_path, wrong):
    store = store_with(tmp_path, member(1))
    for fields in (wrong, {}):
        content = {**complete(0, member(1))[1], "code": hash_text(member(1).code), **fields}
        row = (KEY, "waiting", msgspec.json.encode({**content, "text": "{link}"}))
        store._db.execute("insert into mails (key, state, content) values (?, ?, ?)", row)

    async def run():
        async with serving(inbox) as server:
            await send_all(store, server, Clock(store))

    inbox = Inbox()
    asyncio.run(run())
    assert inbox.addresses() == [member(1).email]
    assert [*store.problems] == [*OfficeStore(store.file).problems] == ["Mail 1"]


def test_a_thread_does_not_join_the_transaction_of_another(tmp_path):
    with closing(store_with(tmp_path)) as store, ThreadPoolExecutor(1) as other:
        with pytest.raises(LookupError), store.change():
            store.delete(KEY)
            seen = other.submit(store.vote, KEY).result()
            written = other.submit(store.set_officer, Officer("Ann", bytes(16)))
            raise LookupError
        written.result()

        assert seen is not None
        assert store.vote(KEY) == seen
        assert [each.name for each in store.officers()] == ["Ann"]


def test_a_closed_store_is_closed_for_every_thread(tmp_path):
    store = store_with(tmp_path)
    with ThreadPoolExecutor(1) as earlier, ThreadPoolExecutor(1) as later:
        earlier.submit(store.votes).result()
        store.close()
        with pytest.raises(sqlite3.ProgrammingError, match="closed"):
            later.submit(store.votes).result()

    assert [*tmp_path.glob("*-wal")] == []  # the last connection deletes it


def test_a_vote_and_a_member_that_cannot_be_read_are_named(tmp_path):
    store = store_with(tmp_path, member(1), member(2))
    store.set_officer(Officer("Ann", bytes(16)))
    store._db.execute("insert into votes values ('lake/odd', x'7b7d')")
    store._db.execute("update members set content = x'00' where number = 2")
    assert [vote.key for vote in store.votes()] == [KEY]
    assert [each.number for each in store.members(KEY)] == [1]
    assert {*store.problems} == {"Vote lake/odd", f"Member {KEY}: 2"}
