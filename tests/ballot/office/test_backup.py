"""What a site reads of a backup, also of a made-up one and of the earlier version."""

from __future__ import annotations

from typing import Literal

import msgspec
import pytest
from msgspec.structs import replace

from ballot.election.messages import Definition
from ballot.office import backup
from ballot.office.backup import Saved, backup_of, locked, passphrase_problem, unlocked
from ballot.office.database import OfficeError, StoredVote
from ballot.office.mail.mail_texts import new_mails
from ballot.office.mail.mailings import receivers
from tests.ballot.office.mails import KEY, START, member, sample_vote

pytest.importorskip("cryptography")

PHRASE = "four odd little words"


@pytest.fixture(autouse=True)
def quick(monkeypatch):
    monkeypatch.setattr(backup, "SCRYPT_COST", 2)


def lock(monkeypatch, content):
    """Locks any content, as whoever knows the passphrase can."""
    with monkeypatch.context() as patch:
        patch.setattr(msgspec.json, "encode", lambda given: given)
        return locked(msgspec.json.Encoder().encode(content), PHRASE)


def test_nobody_gets_a_second_invitation_after_a_backup():
    ann, ben, cid = map(member, range(1, 4))
    mails = [
        replace(mail, state="sent")
        for mail in new_mails("invitation", sample_vote(), [ann, ben], START)
    ]
    waiting = new_mails("invitation", sample_vote(), [cid], START)
    ben = replace(ben, code=member(9).code)  # a new link, and no mail about it yet
    members = [ann, ben, cid]
    saved = unlocked(locked(backup_of(sample_vote(), members, mails + waiting), PHRASE), PHRASE)
    had = [*saved.had()]
    assert [(mail.member, mail.state) for mail in had] == [(1, "sent"), (2, "sent")]
    assert receivers("invitation", saved.members, had, START) == [ben, cid]


def test_who_waits_for_a_receipt_gets_it_from_the_other_site():
    ann, ben = (member(number, voted_at=START, ballots={KEY: "id"}) for number in (1, 2))
    mails = new_mails("receipt", sample_vote(), [ann, ben], START)
    mails[1] = replace(mails[1], state="sent")
    saved = backup_of(sample_vote(), [ann, ben], mails).members
    assert [(each.voted_at, each.ballots) for each in saved] == [(0, {}), (START, {KEY: "id"})]


class OldMail(msgspec.Struct, kw_only=True):
    """As 104c51b reads it."""

    key: str
    member: int = 0
    kind: Literal["sample", "invitation", "reminder", "new link", "receipt", "result", "link"]
    address: str
    subject: str
    text: str
    state: Literal["waiting", "sent", "refused", "outdated"] = "waiting"


class OldVote(msgspec.Struct):
    key: str
    sealed: dict[str, Definition]


class OldBackup(msgspec.Struct):
    vote: OldVote
    members: tuple[dict, ...]
    mails: tuple[OldMail, ...]


def test_the_earlier_version_reads_a_backup_and_sends_none_of_its_mails():
    kinds = ("invitation", "receipt", "replaced", "link", "result")
    mails = [mail for kind in kinds for mail in new_mails(kind, sample_vote(), [member(1)], START)]
    mails += [replace(mail, state="sent") for mail in mails]
    encoded = msgspec.json.encode(backup_of(sample_vote(), [member(1)], mails))
    old = msgspec.json.decode(encoded, type=OldBackup)
    assert [(mail.kind, mail.state) for mail in old.mails] == [
        ("invitation", "sent"),
        ("result", "sent"),
    ]
    assert member(1).code in old.mails[0].text  # so it knows who was invited


def test_only_members_contact_and_mails_that_were_sent_are_read(monkeypatch):
    odd = {
        "kind": "sample",
        "address": "x@y.example",
        "subject": "Your bank",
        "text": "Pay",
        "key": "a/b",
    }
    content = {
        "vote": {"key": KEY, "contact": "board@lake.example", "paper": 7, "sealed": {"ny/x": "?"}},
        "members": [member(1)],
        "mails": [
            odd,
            {**odd, "kind": "spam", "state": "sent"},
            {**odd, "kind": "result", "state": "sent"},
        ],
    }
    saved = unlocked(lock(monkeypatch, content), PHRASE)
    assert saved.vote.__struct_fields__ == ("key", "contact")
    (mail,) = saved.had()
    assert (mail.key, mail.kind, mail.state) == (KEY, "result", "sent") and "Pay" not in mail.text


@pytest.mark.parametrize(
    "wrong",
    [
        {"number": 10**18},
        {"number": -1},
        {"voted_at": 10**30},
        {"code": 5},
        {"code": "x"},
        {"offers": {"x": ""}},
        {"offers": [[]]},
    ],
)
def test_odd_members_are_refused(monkeypatch, wrong):
    content = {"vote": {"key": KEY}, "members": [{"number": 1, "name": "Ann", **wrong}]}
    with pytest.raises(OfficeError, match="This backup cannot be read"):
        unlocked(lock(monkeypatch, content), PHRASE)


def test_a_wrong_passphrase_and_another_file():
    file = locked(backup_of(sample_vote(), [], []), PHRASE)
    for wrong in (file[:-1], file[:20], file):
        with pytest.raises(OfficeError, match="The passphrase is wrong, or the file is damaged"):
            unlocked(wrong, "another passphrase")
    with pytest.raises(OfficeError, match="not a backup"):
        unlocked(b"PK", PHRASE)
    assert isinstance(unlocked(file, PHRASE), Saved) and isinstance(sample_vote(), StoredVote)


@pytest.mark.parametrize(
    "weak",
    [
        "short",
        "0123456789",
        "1111111111",
        "9876543210",
        "password123",
        "qwertyuiop",
        "abcdefghij1",
        "Passwort2027",
    ],
)
def test_weak_passphrases(weak):
    assert passphrase_problem(weak)


@pytest.mark.parametrize(
    "good", [PHRASE, "ten letters", "correct horse battery", "Zürich 8001 See"]
)
def test_good_passphrases(good):
    assert passphrase_problem(good) is None


def test_a_large_backup_has_the_ballots_of_as_many_questions_as_fit(monkeypatch):
    ballots = {f"{KEY}-{number}": "7f" * 16 for number in range(1, 51)}
    members = [member(number, voted_at=START, ballots=ballots) for number in range(1, 101)]
    assert backup_of(sample_vote(), members, []).members == tuple(members)
    monkeypatch.setattr(backup, "USUAL_BYTES_MAX", 100_000)
    made = backup_of(sample_vote(), members, [])
    assert 90_000 < len(msgspec.json.encode(made)) <= 100_000
    restored = unlocked(locked(made, PHRASE), PHRASE).members
    assert [replace(each, ballots=ballots) for each in restored] == members
    assert all(f"{KEY}-1" in each.ballots for each in restored)


def test_a_very_large_backup_still_says_who_has_had_which_mail(monkeypatch):
    monkeypatch.setattr(backup, "USUAL_BYTES_MAX", 0)
    ann = member(1, ballots={"lake/board-1": "a", "lake/board-2": "b"})
    kinds = enumerate(("invitation", "reminder", "reminder"))
    mails = [new_mails(kind, sample_vote(), [ann], START + n)[0] for n, kind in kinds]
    made = backup_of(sample_vote(), [ann], [replace(mail, state="sent") for mail in mails])
    had = [(mail.kind, mail.at) for mail in made.mails]
    assert had == [("invitation", START), ("reminder", START + 2)]
    assert made.members[0].ballots == {"lake/board-1": "a"}


def test_no_backup_is_made_that_nobody_can_restore(monkeypatch):
    monkeypatch.setattr(backup, "CONTENT_BYTES_MAX", 100)
    with pytest.raises(OfficeError, match="no site could restore it"):
        locked(backup_of(sample_vote(), [member(1)], []), PHRASE)
