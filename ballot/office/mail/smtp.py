"""Sends the queued emails through the community's mail server.

Each attempt is saved before the mail leaves, and its outcome after it. So after a crash only the
mail on its way is sent again, with the same Message-ID: mail programs can drop the copy.
"""

from __future__ import annotations

import asyncio
import hashlib
import re
import socket
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from email.errors import HeaderParseError
from email.header import decode_header, make_header
from email.headerregistry import Address
from email.message import EmailMessage
from email.utils import formatdate, parseaddr
from typing import Any
from urllib.parse import unquote, urlsplit

import aiosmtplib
import msgspec
from msgspec.structs import replace

from ballot.cluster.topology import LOOPBACK
from ballot.installation import current_installation
from ballot.office.database import (
    URGENCY,
    Mail,
    Member,
    OfficeError,
    OfficeStore,
    StoredVote,
    hash_text,
)
from ballot.office.mail.headers import address_header, text_header
from ballot.office.mail.mail_texts import (
    TO_NON_VOTERS,
    can_get,
    community_of,
    filled,
    one_line,
    stage_of_vote,
)
from ballot.office.mail.rate_limit import Pace
from ballot.office.mail.smtp_replies import (
    Culprit,
    common_words,
    culprit_of,
    is_certain,
    names_address,
)
from ballot.office.members.member_list import ascii_domain, mail_address
from ballot.report.stages import WITH_LINKS
from otp.core.network import tcp
from otp.core.network.client_tls import client_context

MAILS_PER_HOUR = 200
"""The default rate. Common web hosts accept 250 emails per hour, and discard the rest."""
MAILS_PER_HOUR_MIN, MAILS_PER_HOUR_MAX = 10, 1_000_000
TRIES_MAX = 16
"""How often a mail is tried if the server refuses it for now: for 32 hours.

An answer about the sender is no try, such as at a daily limit. That mail waits until it is outdated
or its vote is deleted.
"""
RETRY_MS_FIRST, RETRY_MS_MAX = 60_000, 4 * 3_600_000
"""The first and the longest pause before an email is retried. The pause doubles each time."""
SERVER_SECONDS_FIRST, SERVER_SECONDS_MAX = 5.0, 900.0
"""The first and the longest pause of the whole queue while the server is failing."""
SENDER_SECONDS_MAX = 60.0
"""The longest such pause if the server rejects the sender, which may affect only some emails."""
TEXT_TRIES_MAX = 3
"""The most attempts for an email whose content the server rejects."""
SAME_REJECTIONS_MAX = 3
"""After this many identical rejections in a row, we blame the server instead of the emails."""
ANSWER_SECONDS_MAX, DATA_SECONDS_MAX = 300.0, 600.0
"""The timeouts for a command and for a message (RFC 5321, 4.5.3.2).

Shorter ones would send duplicates to people whose server takes long to check a message.
"""
QUIT_SECONDS_MAX = 2.0
POLL_SECONDS = 1.0
LOW_PRIORITY_EVERY = 10
"""Every tenth email is the oldest one of lower priority, so that those are never starved."""
IDLE_MS_MAX = 30_000
"""How long a connection stays open without a mail. Servers close it after some minutes."""
ANSWER_CHARS_MAX = 500

TRIES_MAX_BY_CAUSE: dict[Culprit, int] = {
    "sender": TRIES_MAX,
    "later": TRIES_MAX,
    "mail": TEXT_TRIES_MAX,
    "address": 1,
}
REJECTION_ERRORS = (aiosmtplib.SMTPRecipientsRefused, aiosmtplib.SMTPDataError)

PORTS = {"smtp": 587, "smtps": 465}
URL_HELP = (
    "SMTP_URL: expected smtp://user:password@host:587, or smtps:// for a TLS-only port; encode "
    "special characters in the password as %XX, such as %40 for @"
)
HOUR_HELP = (
    f"MAILS_PER_HOUR: expected a number from {MAILS_PER_HOUR_MIN} to {MAILS_PER_HOUR_MAX:,}, "
    "without a comma: the number of emails that your provider accepts per hour"
)
FROM_HELP = "MAIL_FROM: expected the address of the sender, such as Lake Club <vote@lake.example>"


class MailServer(msgspec.Struct, frozen=True, kw_only=True):
    """The SMTP server and the sender's address. `tls`: use TLS from the first byte."""

    host: str
    port: int
    user: str | None = None
    password: str | None = None
    tls: bool = False
    sender: Address
    per_hour: int = MAILS_PER_HOUR


class NoAnswer(Exception):
    """The server has not acknowledged a message, but may still deliver it."""


class Connection(aiosmtplib.SMTP):
    """A connection to the server, not open yet. To other machines, it is always encrypted."""

    def __init__(self, server: MailServer) -> None:
        self._server = server
        self._is_encrypted = server.tls or server.host not in LOOPBACK
        super().__init__(
            hostname=server.host,
            username=server.user,
            password=server.password,
            use_tls=server.tls,
            start_tls=self._is_encrypted and not server.tls,
            local_hostname=server.sender.domain,  # many servers refuse the usual "localhost"
            timeout=ANSWER_SECONDS_MAX,
        )

    async def open(self) -> None:
        """Connects if necessary.

        Raises OSError or SMTPException, neither of which blames an email.
        """
        if self.is_connected:
            return
        self.close()
        if self._is_encrypted:  # loading the authorities takes time
            self.tls_context = await asyncio.to_thread(client_context)
        try:
            await self.connect(sock=await self._new_socket())
        except (ValueError, aiosmtplib.SMTPNotSupported) as error:  # such as an odd host name
            raise ConnectionError(_words(error)) from None

    async def _new_socket(self) -> socket.socket:
        """Connects with a short timeout, since aiosmtplib waits for minutes at a silent address."""
        host, port = self._server.host, self._server.port
        try:
            return await tcp.connect_async(host, port, ANSWER_SECONDS_MAX)
        except OSError as error:
            problem = f"Error connecting to {host} on port {port}: {_words(error)}"
            raise aiosmtplib.SMTPConnectError(problem) from error

    async def data(self, message: str | bytes, /, **_: Any) -> aiosmtplib.SMTPResponse:
        """Sends a message. Raises NoAnswer if it may have arrived without an acknowledgement."""
        try:
            return await super().data(message, timeout=DATA_SECONDS_MAX)
        except (aiosmtplib.SMTPServerDisconnected, aiosmtplib.SMTPTimeoutError) as error:
            raise NoAnswer(f"no reply after sending the message: {_words(error)}") from None

    async def leave(self) -> None:
        """Ends the connection, if there is one."""
        if self.is_connected:
            with suppress(OSError, aiosmtplib.SMTPException):
                await self.quit(timeout=QUIT_SECONDS_MAX)
        self.close()


def mail_server(environment: Mapping[str, str]) -> MailServer | None:
    """Reads `SMTP_URL`, `MAIL_FROM` and `MAILS_PER_HOUR`. Returns None if `SMTP_URL` is not set.

    Raises OfficeError.
    """
    if not (url := environment.get("SMTP_URL", "").strip()):
        return None
    try:
        parts = urlsplit(url)
        port = parts.port or PORTS[parts.scheme]
    except ValueError, KeyError:
        raise OfficeError(URL_HELP) from None
    if not parts.hostname or parts.path.strip("/") or parts.query or parts.fragment:
        raise OfficeError(URL_HELP)
    if (parts.username is None) != (parts.password is None):
        raise OfficeError(URL_HELP)

    name, address = parseaddr(environment.get("MAIL_FROM", ""))
    with suppress(HeaderParseError, LookupError, ValueError):  # else it is no encoded word
        name = str(make_header(decode_header(name))) if name.isascii() else name
    if not (mail_address(address) == address and address.isascii() and name.isprintable()):
        raise OfficeError(FROM_HELP)

    per_hour = environment.get("MAILS_PER_HOUR", "").strip() or str(MAILS_PER_HOUR)
    if not (
        re.fullmatch("[0-9]{1,7}", per_hour)
        and MAILS_PER_HOUR_MIN <= int(per_hour) <= MAILS_PER_HOUR_MAX
    ):
        raise OfficeError(HOUR_HELP)

    return MailServer(
        host=parts.hostname,
        port=port,
        user=None if parts.username is None else unquote(parts.username),
        password=None if parts.password is None else unquote(parts.password),
        tls=parts.scheme == "smtps",
        sender=Address(name, addr_spec=address),
        per_hour=int(per_hour),
    )


class MailSender:
    """Sends the mails of a store, one in each step.

    `sites` are the addresses for links: of the own community, and of a second one, if any.
    """

    def __init__(self, store: OfficeStore, server: MailServer, sites: Sequence[str]) -> None:
        self._store, self._sender, self._sites = store, server.sender, sites
        self._smtp, self._pace = Connection(server), Pace(server.per_hour, store.tries())
        self._same_rejections = _SameRejections()
        self._turn = self._failures = 0
        self._tried_at = self._accepted_at = self._paused_until = 0

    async def aclose(self) -> None:
        """Ends the connection to the server."""
        await self._smtp.leave()

    async def step(self, now: int) -> float:
        """Sends the next email, if one is due.

        Raises OfficeError if the store cannot be written.
        """
        store, pace = self._store, self._pace
        if self._tried_at <= now < self._paused_until:
            return (self._paused_until - now) / 1000
        if (mail := store.next_mail(now)) is None:
            return await self._rest(now, POLL_SECONDS)
        if self._turn >= LOW_PRIORITY_EVERY and not self._wait_ms(now, is_urgent=False):
            mail = store.next_mail(now, after=URGENCY[mail.kind]) or mail

        vote, members = store.vote(mail.key), members_of(store, mail)
        if vote is None or _is_outdated(mail, vote, members):
            store.update_mail(replace(mail, state="outdated", at=now))
            return 0

        is_urgent = not URGENCY[mail.kind]
        if wait := self._wait_ms(now, is_urgent=is_urgent):
            return await self._rest(now, wait / 1000)
        tried = replace(mail, tries=mail.tries + 1, at=now, due=now + _pause_ms(mail))
        try:
            message = _message(tried, vote, members, self._sender, self._sites)
        except Exception as error:  # whatever is wrong with it, the others must leave
            store.update_mail(replace(tried, state="refused", answer=_words(error)))
            return 0

        store.begin_try(tried)
        pace.add(now, is_urgent=is_urgent)
        self._tried_at, self._turn = now, self._turn % LOW_PRIORITY_EVERY + 1
        try:
            await self._smtp.open()
            _, answer = await self._smtp.send_message(
                message, sender=self._sender.addr_spec, recipients=[ascii_domain(mail.address)]
            )
        except (OSError, ValueError, NoAnswer, aiosmtplib.SMTPException) as error:
            return await self._failed(mail, replace(tried, answer=_words(error)), error)
        self._failures = 0
        self._same_rejections = _SameRejections()
        self._accepted_at = now
        store.update_mail(replace(tried, state="sent", answer=answer[:ANSWER_CHARS_MAX]))
        return 0

    def _wait_ms(self, now: int, *, is_urgent: bool) -> int:
        wait = self._pace.wait_ms(now, is_urgent=is_urgent)
        return 0 if wait and self._store.waiting() <= self._pace.room(now) else wait

    async def _rest(self, now: int, seconds: float) -> float:
        if now - self._tried_at > IDLE_MS_MAX:
            await self.aclose()
        return min(seconds, POLL_SECONDS)

    async def _failed(self, mail: Mail, tried: Mail, error: Exception) -> float:
        """Records a failed attempt. Returns how long the whole queue pauses."""
        store, culprit = self._store, _culprit(error)
        if is_about_sender := culprit == "sender":  # only the pause of this mail grows
            tried = replace(tried, tries=mail.tries)
        # If the server has taken others since the last try, it means this one. But words that name
        # no cause can be those of a limit, which was reached again.
        is_sure = mail.tries > 0 and self._accepted_at > mail.at and names_address(tried.answer)
        is_refused = culprit in ("address", "mail") and not is_sure
        if is_refused and (again := self._same_rejections.add(tried, error)):
            culprit = "sender"
            for each in again:
                if each.tries < TRIES_MAX:
                    store.update_mail(each)
        if culprit == "server":  # this was no try
            store.update_mail(replace(mail, answer=tried.answer))
        else:
            is_last = tried.tries >= TRIES_MAX_BY_CAUSE[culprit] and not is_about_sender
            store.update_mail(replace(tried, state="refused" if is_last else "waiting"))
        if culprit not in ("server", "sender"):
            return 0

        await self.aclose()
        longest = SENDER_SECONDS_MAX if culprit == "sender" else SERVER_SECONDS_MAX
        pause: float = min(SERVER_SECONDS_FIRST * 2**self._failures, longest)
        self._failures = min(self._failures + 1, 10)
        self._paused_until = tried.at + int(1000 * pause)
        print(f"email is paused for {pause:g} s: {tried.answer}", file=sys.stderr, flush=True)
        return pause


class _SameRejections:
    """Consecutive emails that the server has rejected with the same reply."""

    def __init__(self) -> None:
        self.words, self.ids, self.mails = "", set[int](), list[Mail]()

    def add(self, mail: Mail, error: Exception) -> list[Mail]:
        """Records a rejection. Returns the emails to queue again, once the server is to blame."""
        if not isinstance(error, REJECTION_ERRORS) or is_certain(mail.answer.partition(" ")[2]):
            return []
        words = common_words(mail.answer, mail.address)
        if words != self.words:
            self.words, self.ids, self.mails = words, set(), []
        self.ids.add(mail.id)
        self.mails.append(mail)
        if len(self.ids) < SAME_REJECTIONS_MAX:
            return []
        again, self.mails = self.mails, []
        return again


def members_of(store: OfficeStore, mail: Mail) -> list[Member]:
    """Returns the members whose data is needed to fill in an email.

    Others with the same address do not if they were removed, or have a link for a new address.
    """
    found = [store.member(mail.key, number) for number in (mail.member, *mail.also)]
    return [
        member
        for member in found
        if member is not None
        and (
            member.number == mail.member
            or (member.code and member.link_email.casefold() == mail.address.casefold())
        )
    ]


def _pause_ms(mail: Mail) -> int:
    """Returns the pause after the next attempt, which is twice the previous pause."""
    return min(max(2 * (mail.due - mail.at), RETRY_MS_FIRST), RETRY_MS_MAX)


def _is_outdated(mail: Mail, vote: StoredVote, members: Sequence[Member]) -> bool:
    """Returns whether a mail has lost its purpose while it waited."""
    if mail.kind in ("sample", "request"):  # these are to officers
        return False
    member = next((each for each in members if each.number == mail.member), None)
    if member is None or not can_get(mail.kind, member):
        return True
    if (mail.code or mail.kind in WITH_LINKS) and mail.code != hash_text(member.code):
        return True
    if mail.kind not in stage_of_vote(vote).mails:
        return True
    return mail.kind in TO_NON_VOTERS and member.voted_at > 0


def _message(
    mail: Mail, vote: StoredVote, members: Sequence[Member], sender: Address, sites: Sequence[str]
) -> EmailMessage:
    """Builds the message to send. Raises ValueError if its address is invalid."""
    if mail_address(mail.address) != mail.address:
        raise ValueError("this is not an email address")
    # Not the text: it changes if voting is extended between two tries of the same mail.
    same = msgspec.json.encode([mail.id, mail.key, mail.address, mail.kind, mail.code])
    written = filled(mail, vote, members, sites)
    name = sender.display_name or one_line(current_installation().name)
    if vote.is_of_guests:
        name = f"{community_of(vote)}, guest of {name or sender.domain}"
    message = EmailMessage()
    message["From"] = address_header("From", sender.addr_spec, name)
    message["To"] = address_header("To", ascii_domain(mail.address))
    message["Subject"] = text_header("Subject", written.subject)
    message["Date"] = formatdate(mail.at / 1000)
    message["Message-ID"] = f"<{hashlib.sha256(same).hexdigest()[:32]}@{sender.domain}>"
    message["Auto-Submitted"] = "auto-generated"  # so that nobody's holiday notice answers
    if (answers := mail_address(vote.contact)) and answers.isascii():
        message["Reply-To"] = address_header("Reply-To", answers)
    message.set_content(written.text, cte="quoted-printable")
    return message


def _culprit(error: Exception) -> Culprit:
    """Returns the cause of a failure to send."""
    if isinstance(error, aiosmtplib.SMTPRecipientsRefused):
        (error,) = error.recipients
    match error:
        case aiosmtplib.SMTPRecipientRefused():
            return culprit_of("RCPT", error.code, error.message)
        case aiosmtplib.SMTPDataError():
            return culprit_of("DATA", error.code, error.message)
        case NoAnswer():
            return "later"
        case aiosmtplib.SMTPNotSupported() | ValueError():
            return "address"  # such as one that needs SMTPUTF8
    return "server"


def _words(error: Exception) -> str:
    """Returns the server's reply, or else a description of the error."""
    if isinstance(error, aiosmtplib.SMTPRecipientsRefused):
        (error,) = error.recipients
    text = str(error) or type(error).__name__
    if isinstance(error, aiosmtplib.SMTPResponseException):
        text = f"{error.code} {error.message}"
    return " ".join(text.split())[:ANSWER_CHARS_MAX]
