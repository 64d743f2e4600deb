"""Backs up a vote's members and codes in one file, encrypted with a passphrase.

If a community loses its site, officers load the file at another one and go on. Without it, members
who have no invitation yet could never vote.

Anybody can make such a file. So a site takes only what the cluster does not know: the members,
where they ask questions, and who has had which mail.

A single server has one backup of all its votes instead: see `ballot.server.backup`.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from pathlib import Path
from typing import cast, get_args

import msgspec
from msgspec.structs import replace

from ballot.i18n.language import later, say
from ballot.installation import SERVER_BACKUP_NOTE
from ballot.office.database import (
    Mail,
    MailKind,
    Member,
    Number,
    OfficeError,
    StoredVote,
    Time,
    hash_text,
)
from ballot.office.mail.mail_texts import TEMPLATES
from ballot.report.stages import ABOUT_BALLOTS
from otp.core.system.files import PUBLIC, write_file

MAGIC = b"ballot backup 1\n"
PASSPHRASE_CHARS_MIN = 10
"""The shortest passphrase. The texts for officers repeat this number."""
DIFFERENT_CHARS_MIN = 6
"""The fewest distinct characters in a passphrase, which rules out `1111111111`."""
SEQUENCES = ("01234567890", "abcdefghijklmnopqrstuvwxyz", "qwertyuiop", "qwertzuiop", "asdfghjkl")
"""Sequences such as rows of the keyboard, which make a passphrase weak in either direction."""
SEQUENCE_CHARS_MIN = 4
COMMON_WORDS = ("password", "passwort", "letmein", "iloveyou", "welcome", "secret")
SALT_BYTES, NONCE_BYTES = 16, 12
SCRYPT_COST = 1 << 15
"""Makes each guess of a passphrase cost 32 MiB and about 0.1 s."""
SENT_ONCE: tuple[MailKind, ...] = ("invitation", "new link", "reminder", "result")
"""The kinds of emails that a restored vote must not send again."""
USUAL_BYTES_MAX = 19_000_000
"""A backup omits what it can to stay below this size, which every site's proxy accepts."""
CONTENT_BYTES_MAX = 199_000_000
"""The largest backup that a site restores."""


class Backup(msgspec.Struct, frozen=True):
    """The content of a backup file, in a format that earlier versions can read too."""

    vote: StoredVote
    members: tuple[Member, ...]
    mails: tuple[Mail, ...] = ()


class SavedVote(msgspec.Struct, frozen=True):
    """The fields of a vote that a site restores from a backup."""

    key: str
    contact: str = ""


class SavedMail(msgspec.Struct, frozen=True):
    """The fields of an email that a site restores from a backup.

    Its text contains the code of the member.
    """

    kind: str
    address: str
    member: Number = 0
    text: str = ""
    state: str = ""
    at: Time = 0


class Saved(msgspec.Struct, frozen=True):
    """The parts of a backup file that a site restores."""

    vote: SavedVote
    members: tuple[Member, ...]
    mails: tuple[SavedMail, ...] = ()

    def had(self) -> Iterator[Mail]:
        """Yields an empty placeholder for each email that a member has already received."""
        codes = {member.number: member.code for member in self.members}
        for mail in self.mails:
            if mail.kind not in get_args(MailKind) or mail.state != "sent":
                continue
            kind, code = cast(MailKind, mail.kind), codes.get(mail.member, "")
            yield Mail(
                key=self.vote.key,
                member=mail.member,
                kind=kind,
                address=mail.address,
                subject=TEMPLATES[kind].subject if kind in TEMPLATES else "",
                text="",
                code=hash_text(code) if code and code in mail.text else "",
                state="sent",
                at=mail.at,
            )


def backup_of(vote: StoredVote, members: Sequence[Member], mails: Iterable[Mail]) -> Backup:
    """Returns the backup of a vote, without queued emails: a site only sends those that it queued.

    Members who still wait for a receipt look as if they had not voted: the other site sees their
    ballots, and tells them.
    """
    codes = {member.number: member.code for member in members}
    had, untold = [], set()
    for mail in mails:
        if mail.state == "waiting" and mail.kind in ABOUT_BALLOTS:
            untold.add(mail.member)
        if mail.state == "sent" and mail.kind in SENT_ONCE:
            code = codes.get(mail.member, "")
            text = code if mail.code and mail.code == hash_text(code) else ""
            had.append(
                Mail(
                    key=mail.key,
                    member=mail.member,
                    kind=mail.kind,
                    address=mail.address,
                    subject="",
                    text=text,
                    state="sent",
                    at=mail.at,
                )
            )

    told = (
        replace(member, voted_at=0, ballots={}) if member.number in untold else member
        for member in members
    )
    return _smaller(Backup(vote, tuple(told), tuple(had)))


def _smaller(backup: Backup) -> Backup:
    """Returns a large backup without repeated mails, and with the ballots of fewer questions.

    The ids of ballots only tell the other site that a ballot was replaced meanwhile. A browser
    replaces those of all open questions together, so the first ones tell it, too.
    """
    bare = tuple(replace(member, ballots={}) for member in backup.members)
    room = USUAL_BYTES_MAX - len(msgspec.json.encode(replace(backup, members=bare)))
    if room < 0:
        last = {(mail.member, mail.kind, mail.address, mail.text): mail for mail in backup.mails}
        backup = replace(backup, mails=tuple(last.values()))
    voters = [member.ballots for member in backup.members if member.ballots]
    sizes = (len(key) + len(id) + len('"":"",') for each in voters for key, id in each.items())
    kept = max(1, room // max(1, len(voters) * max(sizes, default=0)))
    members = (
        replace(member, ballots=dict(islice(member.ballots.items(), kept)))
        for member in backup.members
    )
    return replace(backup, members=tuple(members))


def passphrase_problem(passphrase: str) -> str | None:
    """Returns what is wrong with a passphrase, or None."""
    if len(passphrase) < PASSPHRASE_CHARS_MIN:
        return say("The passphrase needs at least 10 characters.")
    plain = passphrase.casefold()
    for word in (*_sequences(), *COMMON_WORDS):
        plain = plain.replace(word, word[0])  # a guesser tries it as quickly as one character
    if len(set(plain)) < DIFFERENT_CHARS_MIN:
        text = later("This passphrase is too easy to guess. Try four unrelated words.")
        return say(text)
    return None


def _sequences() -> Iterator[str]:
    """Yields all substrings of `SEQUENCES`, the longest first."""
    rows = [*SEQUENCES, *(row[::-1] for row in SEQUENCES)]
    for length in range(max(map(len, rows)), SEQUENCE_CHARS_MIN - 1, -1):
        for row in rows:
            yield from (row[start : start + length] for start in range(len(row) - length + 1))


def locked(backup: Backup, passphrase: str) -> bytes:
    """Encrypts a backup. Raises OfficeError, for example if the passphrase is weak."""
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM

    if problem := passphrase_problem(passphrase):
        raise OfficeError(problem)
    salt, nonce = os.urandom(SALT_BYTES), os.urandom(NONCE_BYTES)
    content = msgspec.json.encode(backup)
    if len(content) > CONTENT_BYTES_MAX:
        text = later("This backup would be larger than {n} MB, so no site could restore it.")
        raise OfficeError(say(text, n=CONTENT_BYTES_MAX // 1_000_000))
    cipher = AESGCM(key_of_passphrase(passphrase, salt))
    return MAGIC + salt + nonce + cipher.encrypt(nonce, content, MAGIC)


def unlocked(file: bytes, passphrase: str) -> Saved:
    """Decrypts a backup file. Raises OfficeError."""
    from cryptography.exceptions import InvalidTag
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM

    if not file.startswith(MAGIC):
        raise OfficeError(say("This file is not a backup of a vote."))
    rest = file[len(MAGIC) :]
    salt, nonce = rest[:SALT_BYTES], rest[SALT_BYTES : SALT_BYTES + NONCE_BYTES]
    try:
        cipher = AESGCM(key_of_passphrase(passphrase, salt))
        content = cipher.decrypt(nonce, rest[SALT_BYTES + NONCE_BYTES :], MAGIC)
    except InvalidTag, ValueError:
        raise OfficeError(say("The passphrase is wrong, or the file is damaged.")) from None
    try:
        saved = msgspec.json.decode(content, type=Saved)
        for member in saved.members:
            if any(not hash_text(code) for code in (member.code, *member.offers) if code):
                raise msgspec.ValidationError(f"the code of member {member.number} is invalid")
    except (msgspec.MsgspecError, RecursionError) as error:
        raise OfficeError(say("This backup cannot be read: {reason}", reason=error)) from None
    return saved


def key_of_passphrase(passphrase: str, salt: bytes) -> bytes:
    """Returns the key for AES-256."""
    from cryptography.hazmat.primitives.kdf.scrypt import Scrypt

    return Scrypt(salt=salt, length=32, n=SCRYPT_COST, r=8, p=1).derive(passphrase.encode())


def note_server_backup(folder: Path, at: int) -> None:
    """Notes when the backup of a single server was made. Raises OSError."""
    write_file(folder / SERVER_BACKUP_NOTE, f"{at}\n", mode=PUBLIC)


def server_backup_at(folder: Path) -> int:
    """Returns when the last backup of a single server was made, or 0."""
    try:
        return msgspec.json.decode((folder / SERVER_BACKUP_NOTE).read_bytes(), type=Time)
    except OSError, msgspec.DecodeError:
        return 0
