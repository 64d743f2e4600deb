"""Answers of usual mail servers, and who has the fault."""

from __future__ import annotations

import pytest

from ballot.office.mail.smtp_replies import common_words, culprit_of, is_certain


@pytest.mark.parametrize(
    ("command", "answer", "fault"),
    [
        # Exim, without enhanced codes
        ("RCPT", "550 relay not permitted", "sender"),
        ("RCPT", "550 Sender verify failed", "sender"),
        ("RCPT", "550 Unrouteable address", "address"),
        ("RCPT", "550 No such user here", "address"),
        ("RCPT", "550 Administrative prohibition", "address"),
        ("DATA", "550 Administrative prohibition", "mail"),
        ("DATA", "552 Message size exceeds maximum permitted", "mail"),
        # Postfix refuses the client and the sender at RCPT, too
        ("RCPT", "504 5.5.2 <localhost>: Helo command rejected: need full name", "sender"),
        ("RCPT", "550 5.1.8 <a@b.example>: Sender address rejected: no domain", "sender"),
        ("RCPT", "550 5.1.0 <a@b.example>: Sender address rejected: User unknown", "sender"),
        ("RCPT", "553 5.7.1 <a@b.example>: Sender address rejected: not logged in", "sender"),
        ("RCPT", "554 5.7.1 <a@b.example>: Relay access denied", "sender"),
        ("RCPT", "550 5.1.1 <a@b.example>: Recipient address rejected: unknown", "address"),
        ("RCPT", "450 4.7.1 <a@b.example>: Recipient address rejected: Greylisted", "later"),
        ("RCPT", "452 4.3.1 Insufficient system storage", "later"),
        ("RCPT", "552 5.2.2 <a@b.example>: over quota", "later"),
        ("DATA", "550 5.7.1 message content rejected", "mail"),
        # Exchange refuses after the message
        ("DATA", "550 5.1.10 RESOLVER.ADR.RecipientNotFound; not found", "address"),
        ("DATA", "550 5.7.60 SMTP; Client does not have permissions to send as this", "sender"),
        ("DATA", "550 5.4.1 Recipient address rejected: Access denied", "address"),
        ("DATA", "554 5.6.0 Corrupt message content", "mail"),
        # Outlook and sendmail use catch-all codes for unknown addresses, and for other things
        ("RCPT", "550 5.5.0 Requested action not taken: mailbox unavailable", "address"),
        ("RCPT", "553 5.3.0 <a@b.example>... No such user here", "address"),
        ("RCPT", "553 5.3.0 <a@b.example>... Unknown E-Mail Address", "address"),
        ("RCPT", "553 5.3.0 <a@b.example>... Sender address unknown", "sender"),
        ("RCPT", "553 5.3.0 <a@b.example>... Rejected", "sender"),
        ("RCPT", "451 4.3.0 Mailbox unavailable", "later"),
        ("DATA", "550 5.5.0 Mailbox unavailable", "sender"),
        # Limits of providers, with codes that mean something else
        ("DATA", "550 5.4.5 Daily user sending quota exceeded. j37sm51 - gsmtp", "sender"),
        ("DATA", "550 5.4.5 Heute nicht mehr", "sender"),
        ("DATA", "550 5.2.0 Daily user sending\n5.2.0 limit exceeded", "sender"),
        ("DATA", "554 5.2.0 STOREDRV.Submission.Exception:SubmissionQuotaExceeded", "sender"),
        ("DATA", "550 5.1.90 You've reached your daily limit for message recipients", "sender"),
        ("DATA", "550 5.4.6 Unusual sending activity detected.", "sender"),
        ("DATA", "454 Throttling failure: Daily message quota exceeded.", "sender"),
        ("DATA", '451 4.7.1 Ratelimit "user" exceeded', "sender"),
        ("DATA", "451 Requested action aborted\nMails per session limit", "sender"),
        ("DATA", "552 Message would take you over your relay quota of 500", "sender"),
        ("DATA", "554 5.7.1 <DATA>: Data command rejected: only 10 messages per day", "sender"),
        ("DATA", "554 5.7.1 limit of 400 rcpts per 24 hours for client a@b.example", "sender"),
        ("RCPT", "550 Domain b.example has exceeded the max emails per hour (60/60)", "sender"),
        ("RCPT", "554 5.7.1 Recipient address rejected: You have exceeded your quota", "sender"),
        ("RCPT", "553 sorry, too many emails (#5.7.1)", "sender"),
        ("RCPT", "550 5.1.1 Hourly limit reached", "sender"),
        ("RCPT", "550 5.2.1 Sender is blocked", "sender"),
        # Similar words about the receiver or the mail
        ("RCPT", "550 5.1.1 <a@b.example>: User unknown in relay recipient table", "address"),
        ("RCPT", "550 5.2.1 <login@sender.example>: disabled", "address"),
        ("RCPT", "550 5.2.1 Disabled, see https://b.example/ratelimit", "address"),
        ("RCPT", "450 4.2.1 The user is receiving mail at a rate that prevents more", "later"),
        ("RCPT", "450 4.2.0 <a@b.example>: Sender address rejected: Greylisted", "later"),
        ("RCPT", "552 Mailbox quota exceeded", "later"),
        ("DATA", "552 5.3.4 Message size exceeds fixed limit", "mail"),
        ("DATA", "552 5.2.3 Your message exceeded our message size limits", "mail"),
        ("RCPT", "452 too many recipients", "later"),
        ("RCPT", "421 4.3.2 Service not available", "server"),
        ("DATA", "421 closing the connection", "server"),
        ("DATA", "451 local error in processing", "later"),
    ],
)
def test_who_has_the_fault(command, answer, fault):
    code, _, text = answer.partition(" ")
    assert culprit_of(command, int(code), text) == fault


def test_only_codes_of_addresses_are_certain():
    answers = ["5.1.1 no", "5.1.10 no", "5.1.8 sender", "5.7.1 no", "no such user", "5.1.1"]
    assert list(map(is_certain, answers)) == [True, True, False, False, False, True]


def test_answers_with_the_same_words_differ_only_in_their_mail():
    first = common_words("<ann@lake.example>: Rejected (id 4f2a)", "ann@lake.example")
    assert first == common_words("<Ben@hill.example>: rejected (id 77)", "ben@hill.example")
    assert first != common_words("<ben@hill.example>: unknown (id 77)", "ben@hill.example")
