"""The queue of mails, with a mail server on 127.0.0.1 and a clock that nobody waits for."""

from __future__ import annotations

import asyncio
import random
import socket
import sys
from collections import Counter
from email.headerregistry import Address

import aiosmtplib
import pytest
from msgspec.structs import replace

from ballot.installation import Installation, use_installation
from ballot.office.clock import DAY_MS
from ballot.office.database import OfficeError
from ballot.office.mail.link_again import send_links
from ballot.office.mail.mail_texts import HIDDEN, filled, new_mails, sample_mail
from ballot.office.mail.rate_limit import seconds_for
from ballot.office.mail.smtp import TRIES_MAX, Connection, mail_server
from tests.ballot.office.mails import (
    KEY,
    SITES,
    START,
    Clock,
    Inbox,
    member,
    sample_vote,
    send_all,
    server_at,
    serving,
    store_with,
)

LONG = pytest.mark.long


def invite(store, kind="invitation"):
    store.add_mails(new_mails(kind, store.vote(KEY), store.members(KEY), START))


def sent(store, inbox, clock=None):
    """Sends what waits. Returns the mails of the store by the number of their member."""

    async def run():
        inbox.clock = clock or Clock(store)
        async with serving(inbox) as server:
            await send_all(store, server, inbox.clock)

    asyncio.run(run())
    return {mail.member: mail for mail in store.mails(KEY)}


def test_a_mail_arrives_as_it_was_written(tmp_path):
    store = store_with(tmp_path, member(1, "Zoë Łukasz", email="zoë@münchen.example"))
    invite(store)
    mail = sent(store, inbox := Inbox())[1]
    assert (mail.state, mail.tries, mail.answer) == ("sent", 1, "taken")
    (got,) = inbox.mails
    written = filled(mail, store.vote(KEY), store.members(KEY), SITES)
    assert got.get_content().replace("\r\n", "\n") == written.text
    assert "Dear Zoë Łukasz" in written.text and member(1).code in written.text
    assert got["subject"] == written.subject == "Board: your link to vote"
    assert got["from"] == "Lake Club é <vote@lake.example>"
    assert got["to"].addresses[0].domain == "xn--mnchen-3ya.example"
    assert got["reply-to"] == "board@lake.example"


def test_the_limit_of_an_hour_also_holds_after_a_restart_and_links_do_not_wait(tmp_path):
    store = store_with(tmp_path, *(member(number) for number in range(1, 31)))
    invite(store)
    inbox, clock = Inbox(), Clock(store, step=20)

    async def run():
        inbox.clock = clock
        async with serving(inbox) as fast:
            server = replace(fast, per_hour=20)
            clock.end = START + 1_800_000
            await send_all(store, server, clock)
            store.add_mails([sample_mail("invitation", store.vote(KEY), "x@y.example", START)])
            asked, clock.end = clock.now(), float("inf")
            await send_all(store, server, clock)
            return asked

    asked = asyncio.run(run())
    assert len(inbox.mails) == 31
    assert inbox.times[inbox.addresses().index("x@y.example")] == asked
    assert all(b - a >= 3_600_000 for a, b in zip(inbox.times, inbox.times[20:], strict=False))
    pairs = zip(inbox.times, inbox.times[2:], strict=False)
    assert all(b - a >= 200_000 for a, b in pairs)  # spread over the hour


@pytest.mark.parametrize(("mails", "at_once"), [(9, 9), (10, 1)])
def test_mails_that_fit_into_the_hour_leave_at_once(tmp_path, mails, at_once):
    store = store_with(tmp_path, *(member(number) for number in range(1, mails + 1)))
    invite(store)
    inbox = Inbox()
    inbox.clock = Clock(store, step=20)

    async def run():
        async with serving(inbox) as server:
            await send_all(store, replace(server, per_hour=10), inbox.clock)

    asyncio.run(run())
    assert inbox.times.count(START) == at_once
    assert inbox.times[-1] - START == 1000 * seconds_for(mails, 10, [], START)


def test_the_organisation_is_the_sender_if_the_address_has_no_name(tmp_path):
    store, inbox = store_with(tmp_path, member(1)), Inbox()
    invite(store)

    async def run():
        use_installation(Installation(name="Lindenhof owners"))
        async with serving(inbox) as server:
            nameless = replace(server, sender=Address(addr_spec="vote@lake.example"))
            await send_all(store, nameless, Clock(store))

    asyncio.run(run())
    assert [mail["from"] for mail in inbox.mails] == ["Lindenhof owners <vote@lake.example>"]


def test_links_leave_first_and_receipts_last_but_not_never(tmp_path):
    store = store_with(tmp_path, *(member(number) for number in range(1, 16)))
    for kind in ("receipt", "reminder", "invitation", "new link"):
        invite(store, kind)
    sent(store, inbox := Inbox())
    words = {"in the box": "receipt", "reminder": "reminder", "new link": "new link"}
    kinds = [
        next((kind for text, kind in words.items() if text in mail["subject"]), "invitation")
        for mail in inbox.mails
    ]
    assert kinds[:10] == ["new link"] * 10
    assert kinds[10] == "receipt", "one of ten is the oldest of the others"
    last = {kind: len(kinds) - kinds[::-1].index(kind) for kind in kinds}
    assert sorted(last, key=last.get) == ["new link", "invitation", "reminder", "receipt"]


@pytest.mark.long
def test_what_the_server_refuses(tmp_path):
    store = store_with(tmp_path, *map(member, range(1, 6)), member(6, email="no address"))
    invite(store)
    answers = {
        "1@lake.example": ["550 5.1.1 No such user"],
        "2@lake.example": ["451 4.7.1 Greylisted", "451 4.7.1 Greylisted", "250 OK"],
        "3@lake.example": ["452 4.2.2 Mailbox full"],
        "4@lake.example": ["554 5.7.1 Relay access denied", "250 OK"],
    }
    mails = sent(store, inbox := Inbox(answers), Clock(store, step=60))
    found = {number: (mail.state, mail.tries, mail.answer) for number, mail in mails.items()}
    assert found == {
        1: ("refused", 1, "550 5.1.1 No such user"),
        2: ("sent", 3, "taken"),
        3: ("refused", TRIES_MAX, "452 4.2.2 Mailbox full"),
        4: ("sent", 1, "taken"),
        5: ("sent", 1, "taken"),
        6: ("refused", 1, "this is not an email address"),
    }
    assert mails[3].at - START > 24 * 3_600_000
    assert sorted(inbox.addresses()) == [f"{number}@lake.example" for number in (2, 4, 5)]


@pytest.mark.parametrize("answer", ["550 relay not permitted", "550 Go away"])
def test_a_fault_of_the_sender_marks_no_address_as_wrong(tmp_path, answer):
    store = store_with(tmp_path, *map(member, range(1, 8)))
    invite(store)
    addresses = [f"{number}@lake.example" for number in range(1, 8)]
    until_repair = [*[answer] * 12, "250 OK"]
    mails = sent(store, inbox := Inbox(dict.fromkeys(addresses, until_repair)))
    assert {mail.state for mail in mails.values()} == {"sent"}
    assert sorted(inbox.addresses()) == addresses


class Provider(Inbox):
    """Takes four mails in 24 hours."""

    def __init__(self, answer):
        super().__init__()
        self.answer, self.refused = answer, 0

    async def handle_DATA(self, server, session, envelope):
        if sum(self.clock.now() - at < DAY_MS for at in self.times) < 4:
            return await super().handle_DATA(server, session, envelope)
        self.refused += 1
        return self.answer


@pytest.mark.parametrize(
    "answer",
    [
        "550 5.4.5 Daily user sending limit exceeded.",
        pytest.param("454 Throttling failure: Daily message quota exceeded.", marks=LONG),
        pytest.param("550 5.1.90 You've reached your daily limit", marks=LONG),
    ],
)
def test_a_daily_limit_of_the_provider_only_delays_mails(tmp_path, answer):
    store = store_with(tmp_path, *map(member, range(1, 10)))
    invite(store)
    mails = sent(store, inbox := Provider(answer), Clock(store, step=600))
    assert {(mail.state, mail.tries) for mail in mails.values()} == {("sent", 1)}
    assert len(inbox.mails) == 9 and inbox.times[-1] - START > 2 * DAY_MS
    assert inbox.refused > 5 * TRIES_MAX / 2


@pytest.mark.long
def test_a_limit_in_unknown_words_refuses_nobody_when_it_is_reached_again(tmp_path):
    store = store_with(tmp_path, *map(member, range(1, 13)))
    invite(store)
    clock = Clock(store, seconds_max=30 * 3600, step=600)
    mails = sent(store, Provider("550 5.2.0 Heute nicht mehr"), clock)
    assert Counter(mail.state for mail in mails.values()) == {"sent": 8, "waiting": 4}


@pytest.mark.long
def test_mails_that_wait_for_ever_keep_no_others_waiting(tmp_path):
    store = store_with(tmp_path, *map(member, range(1, 8)))
    invite(store)
    answers = {f"{number}@lake.example": ["554 5.7.1 Relay access denied"] for number in (1, 2, 3)}
    mails = sent(store, Inbox(answers), Clock(store, seconds_max=3600, step=60))
    assert [mail.state for mail in mails.values()] == ["waiting"] * 3 + ["sent"] * 4


def test_a_title_and_a_name_stay_text_in_the_headers(tmp_path):
    title = "=?utf-8?q?Fair=0D=0ABcc:_eve@hill.example=0D=0A=0D=0AHello?="
    store = store_with(tmp_path, member(1), member(2, email="=?utf-8?q?eve?=@lake.example"))
    vote = store.vote(KEY)
    sealed = {KEY: replace(vote.sealed[KEY], title=title)}
    store.save(replace(vote, sealed=sealed, contact="=?utf-8?q?a=0D=0AX=3A?=@lake.example"))
    invite(store)
    mails = sent(store, inbox := Inbox())
    (got,) = inbox.mails
    assert got["subject"] == f"{title}: your link to vote"
    assert (got["bcc"], got["reply-to"]) == (None, None) and got.get_content().startswith("Dear")
    assert (mails[2].state, mails[2].answer) == ("refused", "this is not an email address")


def test_wrong_addresses_in_a_row_are_final_if_the_server_names_them(tmp_path):
    store = store_with(tmp_path, *map(member, range(1, 6)))
    invite(store)
    answers = {f"{number}@lake.example": ["550 5.1.1 User unknown"] for number in range(1, 5)}
    mails = sent(store, Inbox(answers))
    assert [(mail.state, mail.tries) for mail in mails.values()] == [
        *[("refused", 1)] * 4,
        ("sent", 1),
    ]


@pytest.mark.long
def test_wrong_addresses_in_a_row_are_tried_once_more_if_others_work(tmp_path):
    store = store_with(tmp_path, *map(member, range(1, 8)))
    invite(store)
    answers = {f"{number}@lake.example": ["550 no such user"] for number in range(1, 5)}
    mails = sent(store, Inbox(answers))
    assert {mail.state for mail in [*mails.values()][:4]} == {"refused"}
    assert all(mail.tries <= 2 for mail in mails.values())
    assert {mail.state for mail in [*mails.values()][4:]} == {"sent"}


class Odd(Inbox):
    """Answers to messages in its own way. Without an answer, it closes the connection."""

    def __init__(self, *replies):
        super().__init__()
        self.replies, self.names, self.quits = list(replies), [], 0

    async def handle_DATA(self, server, session, envelope):
        self.names.append(session.host_name)
        taken = await super().handle_DATA(server, session, envelope)
        answer = self.replies.pop(0) if self.replies else taken
        if not answer:
            server.transport.abort()
        return answer or taken

    async def handle_QUIT(self, server, session, envelope):
        self.quits += 1
        return "221 Bye"


@pytest.mark.long
@pytest.mark.parametrize(
    ("replies", "state", "tries"),
    [
        (["550 5.1.10 RecipientNotFound"], "refused", 1),
        (["554 5.6.0 Odd content"] * 9, "refused", 3),
        (["", ""], "sent", 3),
    ],
)
def test_answers_to_a_message(tmp_path, replies, state, tries):
    store = store_with(tmp_path, member(1))
    invite(store)
    mail = sent(store, inbox := Odd(*replies))[1]
    assert (mail.state, mail.tries, len(inbox.mails)) == (state, tries, tries)
    assert {*inbox.names} == {"lake.example"} and inbox.quits


def test_a_server_has_ten_minutes_to_check_a_message(monkeypatch):
    seen = []

    async def data(self, message, timeout):
        seen.append(timeout)

    monkeypatch.setattr(aiosmtplib.SMTP, "data", data)
    connection = Connection(server_at(1))
    asyncio.run(connection.data(b"", timeout=1))
    assert seen == [600] and connection.timeout == 300


def test_the_domain_of_an_address_stays_the_same(tmp_path):
    addresses = ["ann@straße.example", "o'neil+x@lake.example", "ben@σας.example"]
    members = [member(number, email=each) for number, each in enumerate(addresses, 1)]
    store = store_with(tmp_path, *members)
    invite(store)
    inbox = Inbox({"ann@strasse.example": ["550 this is somebody else"]})
    sent(store, inbox)
    wanted = ["ann@xn--strae-oqa.example", addresses[1], "ben@xn--mxa8ab.example"]
    assert inbox.addresses() == inbox.receivers == wanted


@pytest.mark.long
def test_a_server_that_is_down_for_a_day_delays_the_queue(tmp_path, capsys):
    store = store_with(tmp_path, *map(member, range(1, 4)))
    invite(store)
    inbox = Inbox()

    async def run():
        with socket.socket() as port:  # bound, but it does not listen: connections are refused
            port.bind(("127.0.0.1", 0))
            server = server_at(port.getsockname()[1])
            await send_all(store, server, clock := Clock(store, 86_400))
            down = store.mails(KEY)
            clock.end = float("inf")
            async with serving(inbox, sock=port):
                await send_all(store, server, clock)
        return down

    down = asyncio.run(run())
    assert [(mail.state, mail.tries) for mail in down] == [("waiting", 0)] * 3
    assert "refused" in down[0].answer.lower() or "connect" in down[0].answer.lower()
    assert [mail.state for mail in store.mails(KEY)] == ["sent"] * 3
    assert len(inbox.mails) == 3
    assert "email is paused for 5 s: " in capsys.readouterr().err


def test_a_mail_that_has_lost_its_purpose_is_not_sent(tmp_path):
    members = list(map(member, range(1, 5)))
    store = store_with(tmp_path, *members)
    invite(store, "reminder")
    changes = [{"voted_at": START}, {"wrong": True}, {"code": member(9).code}]
    changed = [replace(who, **new) for who, new in zip(members, changes, strict=False)]
    store.save_members(KEY, changed)
    mails = sent(store, inbox := Inbox())
    assert [mail.state for mail in mails.values()] == ["outdated"] * 3 + ["sent"]
    invite(store)
    store.save(sample_vote(closed_at=START))
    sent(store, inbox)
    assert len(inbox.mails) == 1


def test_a_family_gets_no_link_of_who_has_a_new_address_or_was_removed(tmp_path):
    """Their mail waits meanwhile, such as for a mail server that does not answer."""
    family = [member(number, email="family@lake.example") for number in range(1, 5)]
    store = store_with(tmp_path, *family)
    send_links(store, [(KEY, "family@lake.example")], START)
    moved = replace(family[1], code=member(9).code, email="2@lake.example")
    store.save_members(KEY, [moved, replace(family[2], code="")])
    sent(store, inbox := Inbox())
    text = inbox.mails[0].get_content()
    assert family[0].code in text and family[3].code in text
    assert moved.code not in text and HIDDEN not in text


def test_a_member_who_votes_while_mails_leave_gets_no_reminder(tmp_path):
    store = store_with(tmp_path, member(1), member(2))
    invite(store, "reminder")

    class Meanwhile(Inbox):
        async def handle_DATA(self, *arguments):
            store.save_members(KEY, [member(2, voted_at=START)])
            return await super().handle_DATA(*arguments)

    sent(store, inbox := Meanwhile())
    assert inbox.addresses() == ["1@lake.example"]


class Killer(Inbox):
    """Kills the sender at its nth command."""

    def __init__(self, commands):
        super().__init__()
        self.commands, self.sender = commands, None

    def count(self):
        self.commands -= 1
        if self.commands == 0:
            self.sender.kill()

    async def handle_MAIL(self, server, session, envelope, address, options):
        self.count()
        envelope.mail_from = address
        return "250 OK"

    async def handle_RCPT(self, server, session, envelope, address, options):
        self.count()
        return await super().handle_RCPT(server, session, envelope, address, options)

    async def handle_DATA(self, server, session, envelope):
        answer = await super().handle_DATA(server, session, envelope)
        self.count()
        return answer


async def send_with_a_kill(store, inbox):
    async with serving(inbox) as server:
        command = [sys.executable, "-m", "tests.ballot.office.mails", store.file, str(server.port)]
        codes = []
        for _ in range(2):
            inbox.sender = await asyncio.create_subprocess_exec(*command)
            codes.append(await inbox.sender.wait())
    return codes


MOMENTS = random.Random(7).sample(range(1, 91), 12)


@pytest.mark.parametrize(
    "commands",
    [3 * 17, *(pytest.param(moment, marks=pytest.mark.long) for moment in MOMENTS)],
)
@pytest.mark.sampled(4)
def test_after_a_kill_nobody_is_left_out_and_one_at_most_gets_a_copy(tmp_path, commands):
    store = store_with(tmp_path, *(member(number) for number in range(1, 31)))
    invite(store)
    inbox = Killer(commands)
    assert asyncio.run(send_with_a_kill(store, inbox)) == [-9, 0]
    counts = Counter(inbox.addresses())
    assert len(counts) == 30 and len(inbox.mails) <= 31
    assert len({mail["message-id"] for mail in inbox.mails}) == 30
    assert {mail.state for mail in store.mails(KEY)} == {"sent"}


# --- the environment ---------------------------------------------------------------------------

FROM = {"MAIL_FROM": "Lake Club <vote@lake.example>"}


def test_the_server_is_in_the_environment():
    assert mail_server({}) is None
    server = mail_server({"SMTP_URL": "smtp://ann%40x:p%2Fw@mail.example", **FROM})
    assert (server.host, server.port, server.user, server.password) == (
        *("mail.example", 587, "ann@x", "p/w"),
    )
    server = mail_server({"SMTP_URL": "smtps://mail.example", **FROM})
    assert (server.port, server.tls, server.user) == (465, True, None)
    assert server.per_hour == 200
    more = {"SMTP_URL": "smtps://mail.example", "MAILS_PER_HOUR": "5000", **FROM}
    assert mail_server(more).per_hour == 5000
    encoded = {**more, "MAIL_FROM": "=?utf-8?q?Caf=C3=A9?= <vote@lake.example>"}
    assert mail_server(encoded).sender.display_name == "Café"


@pytest.mark.parametrize("number", ["0", "9", "many", "1,000", "-5", "1e3", "٣٠٠", "9" * 5000])
def test_a_wrong_limit_is_refused(number):
    with pytest.raises(OfficeError, match="MAILS_PER_HOUR: expected a number from 10 to"):
        mail_server({"SMTP_URL": "smtp://x.example", "MAILS_PER_HOUR": number, **FROM})


@pytest.mark.parametrize(
    ("url", "sender", "problem"),
    [
        ("mail.example:25", "a@x.example", "SMTP_URL: expected"),
        ("smtp://ann:sec#ret@mail.example", "a@x.example", "SMTP_URL: expected"),
        ("smtp://ann:secret@mail.example:x", "a@x.example", "SMTP_URL: expected"),
        ("https://mail.example", "a@x.example", "SMTP_URL: expected"),
        ("smtp://ann@mail.example", "a@x.example", "SMTP_URL: expected"),
        ("smtp://mail.example", "", "MAIL_FROM: expected"),
        ("smtp://mail.example", "Lake Club", "MAIL_FROM: expected"),
    ],
)
def test_a_wrong_environment_gets_one_error_without_the_password(url, sender, problem):
    with pytest.raises(OfficeError, match=problem) as error:
        mail_server({"SMTP_URL": url, "MAIL_FROM": sender})
    assert "sec" not in str(error.value) and "\n" not in str(error.value)
