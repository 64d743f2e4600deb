"""A store with members, a mail server on 127.0.0.1, and a clock that nobody waits for.

`python -m tests.ballot.office.mails FILE PORT` sends what waits in a store.
"""

from __future__ import annotations

import asyncio
import sys
from contextlib import aclosing, asynccontextmanager, suppress
from email import message_from_bytes, policy
from email.headerregistry import Address
from pathlib import Path

from aiosmtpd.smtp import SMTP
from msgspec.structs import replace

from ballot.election.codes import new_code
from ballot.office.database import Member, OfficeStore, StoredVote
from ballot.office.draft.form import DraftForm
from ballot.office.mail.smtp import MailSender, MailServer
from tests.ballot.samples import definition

KEY, SITES = "lake/board", ("https://ca.example.org", "https://mi.example.org/")
START = 1_800_000_000_000


def sample_vote(**fields):
    sealed = replace(definition("motion", roll="codes"), title="Board", closes=START + 10**9)
    given = {
        "key": KEY,
        "paper": DraftForm(),
        "sealed": {KEY: sealed},
        "contact": "board@lake.example",
    }
    return StoredVote(**{**given, **fields})


def member(number, name="", **fields):
    code = new_code(number.to_bytes(10, "big"))
    address = f"{number}@lake.example"
    return Member(**{"number": number, "name": name, "email": address, "code": code, **fields})


def store_with(folder, *members):
    store = OfficeStore(folder / "office-CA.sqlite")
    store.save(sample_vote())
    store.save_members(KEY, members)
    return store


class Finished(Exception):
    """No mail waits any more, or the time is over."""


class Clock:
    """Time passes only when somebody sleeps, and then at least `step` seconds."""

    def __init__(self, store, seconds_max=10**6, step=0):
        self.step = step
        self.store, self.ms, self.end = store, START, START + seconds_max * 1000

    def now(self):
        return int(self.ms)

    async def sleep(self, seconds):
        if self.ms > self.end or not self.store.waiting():
            raise Finished
        self.ms += max(seconds, self.step) * 1000


class Inbox:
    """What a mail server gets. `answers` has one for an address, in place of "250 OK"."""

    def __init__(self, answers=None):
        self.answers, self.mails, self.times = answers or {}, [], []
        self.receivers = []
        self.clock = None

    async def handle_RCPT(self, server, session, envelope, address, options):
        answers = self.answers.get(address, [])
        if answers and (answer := answers.pop(0) if len(answers) > 1 else answers[0]) != "250 OK":
            return answer
        envelope.rcpt_tos.append(address)
        return "250 OK"

    async def handle_DATA(self, server, session, envelope):
        self.receivers += envelope.rcpt_tos
        self.mails.append(message_from_bytes(envelope.content, policy=policy.default))
        if self.clock:
            self.times.append(self.clock.now())
        return "250 taken"

    def addresses(self):
        return [mail["to"] for mail in self.mails]


@asynccontextmanager
async def serving(inbox, **where):
    """Serves an inbox. Returns the server as the site knows it."""

    def protocol():
        return SMTP(inbox, hostname="mail.example", enable_SMTPUTF8=True)

    where = where or {"host": "127.0.0.1", "port": 0}
    server = await asyncio.get_running_loop().create_server(protocol, **where)
    async with server:
        yield server_at(server.sockets[0].getsockname()[1])


def server_at(port, per_hour=3600):
    sender = Address("Lake Club é", addr_spec="vote@lake.example")
    return MailServer(host="127.0.0.1", port=port, sender=sender, per_hour=per_hour)


async def send_all(store, server, clock, sites=SITES):
    sender = MailSender(store, server, sites)
    async with aclosing(sender):
        with suppress(Finished):
            while True:
                if seconds := await sender.step(clock.now()):
                    await clock.sleep(seconds)


if __name__ == "__main__":
    opened = OfficeStore(Path(sys.argv[1]))
    asyncio.run(send_all(opened, server_at(int(sys.argv[2])), Clock(opened)))
