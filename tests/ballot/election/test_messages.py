"""The bytes of every message: what is in a log must be readable for ever."""

from __future__ import annotations

import hashlib
import typing
from typing import Any

import msgspec
import pytest

from ballot.election.messages import (
    ActionDeclined,
    ActionRequested,
    AddVoters,
    Answer,
    AskForKey,
    BackupMade,
    Ballot,
    BallotCasted,
    BallotInvalidated,
    BallotReplaced,
    BallotValidated,
    BoxSetAside,
    Candidate,
    CandidateWithdrawn,
    CastBallot,
    CastEnvelope,
    ChangeOfficers,
    Choice,
    CloseElection,
    Command,
    CommandPermitted,
    CommunitySkipped,
    ConfirmAction,
    ConfirmKey,
    Contest,
    CorrectName,
    CountSlips,
    CreateElection,
    DecideTie,
    DeclineAction,
    Definition,
    ElectionClosed,
    ElectionCreated,
    ElectionExtended,
    ElectionInvalidated,
    ElectionOpened,
    ElectionValidated,
    EnvelopeCasted,
    EnvelopesOpened,
    Event,
    ExtendElection,
    GiveSlips,
    Holder,
    InvalidateBallot,
    InvalidateElection,
    KeyAsked,
    KeyConfirmed,
    KeyMade,
    LinksDownloaded,
    MailsSent,
    MakeKey,
    NameCorrected,
    Officer,
    OfficersChanged,
    OpenElection,
    OpeningReported,
    Paper,
    PermitCommand,
    Recorded,
    RecordOpening,
    Refused,
    RemoveVoters,
    Report,
    ReportDownload,
    ReportOpening,
    RequestAdded,
    Retry,
    Rules,
    SendMails,
    SetBoxAside,
    SharesAdded,
    SharesRemoved,
    SkipCommunity,
    SlipsCounted,
    SlipsGiven,
    TieDecided,
    TieDecision,
    Totals,
    TotalsCounted,
    ValidateBallot,
    ValidateElection,
    VotersAdded,
    VotersRemoved,
    WithdrawCandidate,
    definition_hash,
    payload_hash,
)
from tests.ballot.samples import definition

ID, HASH = bytes(range(16)), bytes(16)
DEFINITION = Definition("T", Contest("q", "irv", (Candidate("a", "A"),), Rules(overvote="skip")))
WITH_CODES = msgspec.structs.replace(
    DEFINITION,
    roll="codes",
    about="Where?",
    opens=1,
    closes=2,
    time_zone="Europe/Berlin",
    paper=Paper("f/p", ("f/1",), 1, HASH, "All"),
)
OFFICER = Officer("Ann", HASH)
WITH_OFFICERS = msgspec.structs.replace(WITH_CODES, officers=(OFFICER,))
SECRET = msgspec.structs.replace(
    WITH_OFFICERS, secrecy="secret", holders=(Holder("CA", bytes(32)),)
)
REPORT = Report(5, (bytes(32),))
SLIP = Choice("v", (("a",),))
DECISION = TieDecision(("a", "b"), ("b",), "lot, drawn by Jo")
BALLOT = Ballot("v1", Choice("r", (("a",), (), ("a", "b"))), "P")
COMMON: Any = {"command_id": ID, "key": "f/1", "actor": "me"}
STAMP: tuple[int, int, bytes, str, bytes] = (7, 1_700_000_000_000, ID, "me", HASH)

COMMANDS: dict[str, Command] = {
    "create_election": CreateElection(**COMMON, definition=DEFINITION),
    "add_voters": AddVoters(**COMMON, credentials=(HASH,)),
    "open_election": OpenElection(**COMMON),
    "close_election": CloseElection(**COMMON, expected_version=9),
    "validate_election": ValidateElection(**COMMON),
    "invalidate_election": InvalidateElection(**COMMON),
    "cast_ballot": CastBallot(**COMMON, ballot=BALLOT),
    "remove_voters": RemoveVoters(**COMMON, credentials=(HASH,), replacements=(ID,)),
    "extend_election": ExtendElection(**COMMON, closes=1 << 40),
    "cast_again": CastBallot(**COMMON, ballot=BALLOT, replaces=HASH),
    "create_with_codes": CreateElection(**COMMON, definition=WITH_CODES),
    "change_officers": ChangeOfficers(**COMMON, officers=(OFFICER,), seen=5, reason="lost"),
    "confirm_action": ConfirmAction(**COMMON, seen=5),
    "decline_action": DeclineAction(**COMMON, request=HASH),
    "report_download": ReportDownload(**COMMON, members=3),
    "send_mails": SendMails(**COMMON, mail="reminder", members=3, subject="S", text="{link}"),
    "remove_seen": RemoveVoters(**COMMON, credentials=(HASH,), ballots=(b"",)),
    "create_with_officers": CreateElection(**COMMON, definition=WITH_OFFICERS),
    "validate_ballot": ValidateBallot(**COMMON, credential="v1"),
    "invalidate_ballot": InvalidateBallot(**COMMON, credential="v1"),
    "open_lasting": OpenElection(**COMMON, seen=5, lasting=True),
    "create_secret": CreateElection(**COMMON, definition=SECRET),
    "cast_envelope": CastEnvelope(**COMMON, envelope=b"e", voter=b"v", signature=b"s", replaces=ID),
    "ask_for_key": AskForKey(**COMMON, step="outer", letter=b"l", signature=b"s"),
    "make_key": MakeKey(**COMMON, step="outer", public=b"p", private=b"q", signature=b"s"),
    "confirm_key": ConfirmKey(**COMMON, step="outer", public=b"p", signature=b"s"),
    "report_opening": ReportOpening(**COMMON, step="inner", report=REPORT, signature=b"s"),
    "record_opening": RecordOpening(**COMMON, step="inner", contents=(b"\1\0",)),
    "skip_community": SkipCommunity(**COMMON, community="CA"),
    "withdraw_candidate": WithdrawCandidate(**COMMON, candidate="a"),
    "correct_name": CorrectName(**COMMON, candidate="a", name="Ann"),
    "add_shares": AddVoters(**COMMON, credentials=(HASH,), shares=(85_250,)),
    "remove_shares": RemoveVoters(**COMMON, credentials=(HASH,), replacements=(ID,), shares=(1,)),
    "give_slips": GiveSlips(**COMMON, credentials=(HASH,)),
    "count_slips": CountSlips(**COMMON, ballots=((2, SLIP),), box=2, given=3),
    "set_box_aside": SetBoxAside(
        **COMMON, credentials=(HASH,), replacements=(ID,), box=1, closes=9
    ),
    "decide_tie": DecideTie(**COMMON, decision=DECISION),
    "report_backup": ReportDownload(**COMMON, members=3, locked=True),
    "permit_command": PermitCommand(
        **COMMON, step=HASH, permit=b"p", follows=True, command=OpenElection(**COMMON)
    ),
}
EVENTS: dict[str, Event] = {
    "election_created": ElectionCreated(*STAMP, "f/1", DEFINITION, bytes(32)),
    "voters_added": VotersAdded(*STAMP, (HASH,)),
    "election_opened": ElectionOpened(*STAMP, 2),
    "election_closed": ElectionClosed(*STAMP),
    "election_validated": ElectionValidated(*STAMP),
    "election_invalidated": ElectionInvalidated(*STAMP),
    "ballot_casted": BallotCasted(*STAMP, BALLOT),
    "voters_removed": VotersRemoved(*STAMP, (HASH,), (ID,), 1),
    "election_extended": ElectionExtended(*STAMP, 1 << 40),
    "ballot_replaced": BallotReplaced(*STAMP, BALLOT, HASH),
    "action_requested": ActionRequested(*STAMP, OpenElection(**COMMON)),
    "action_declined": ActionDeclined(*STAMP, ID),
    "officers_changed": OfficersChanged(*STAMP, (OFFICER,)),
    "links_downloaded": LinksDownloaded(*STAMP, 3),
    "mails_sent": MailsSent(*STAMP, "reminder", 3, "S", "{link}"),
    "ballot_validated": BallotValidated(*STAMP, "v1"),
    "ballot_invalidated": BallotInvalidated(*STAMP, "v1"),
    "request_added": RequestAdded(*STAMP, OpenElection(**COMMON, lasting=True)),
    "backup_made": BackupMade(*STAMP, 3),
    "envelope_casted": EnvelopeCasted(*STAMP, b"e", b"v", b"s", ID),
    "key_asked": KeyAsked(*STAMP, "outer", b"l", b"s"),
    "key_made": KeyMade(*STAMP, "outer", b"p", b"q", b"s"),
    "key_confirmed": KeyConfirmed(*STAMP, "outer", b"p", b"s"),
    "opening_reported": OpeningReported(*STAMP, "inner", REPORT, b"s"),
    "envelopes_opened": EnvelopesOpened(*STAMP, "inner", (b"\1\0",), True),
    "community_skipped": CommunitySkipped(*STAMP, "CA"),
    "candidate_withdrawn": CandidateWithdrawn(*STAMP, "a"),
    "name_corrected": NameCorrected(*STAMP, "a", "Ann"),
    "shares_added": SharesAdded(*STAMP, (HASH,), (85_250,)),
    "shares_removed": SharesRemoved(*STAMP, (HASH,), (ID,), 1, (85_250,)),
    "slips_given": SlipsGiven(*STAMP, (HASH,)),
    "slips_counted": SlipsCounted(*STAMP, ((2, SLIP),), 3),
    "totals_counted": TotalsCounted(*STAMP, ((2, SLIP),), 3, Totals(1, (("a", 1),))),
    "box_set_aside": BoxSetAside(*STAMP, (HASH,), (ID,), 1, 9),
    "tie_decided": TieDecided(*STAMP, DECISION),
    "command_permitted": CommandPermitted(*STAMP, HASH, b"p", True),
}
ANSWERS: dict[str, Answer] = {
    "recorded": Recorded(5, 3, 7),
    "recorded_with_codes": Recorded(5, 3, 7, ID),
    "refused": Refused("not_open", "why"),
    "retry": Retry("why"),
}
GOLDEN = {
    "permit_command": (
        "89a474797065ae7065726d69745f636f6d6d616e64aa636f6d6d616e645f6964c410000102030405"
        "060708090a0b0c0d0e0fa36b6579a3662f31a56163746f72a26d65b065787065637465645f766572"
        "73696f6ec0a473746570c41000000000000000000000000000000000a67065726d6974c40170a766"
        "6f6c6c6f7773c3a7636f6d6d616e6485a474797065ad6f70656e5f656c656374696f6eaa636f6d6d"
        "616e645f6964c410000102030405060708090a0b0c0d0e0fa36b6579a3662f31a56163746f72a26d"
        "65b065787065637465645f76657273696f6ec0"
    ),
    "command_permitted": (
        "99a2637007cf0000018bcfe56800c410000102030405060708090a0b0c0d0e0fa26d65c410000000"
        "00000000000000000000000000c41000000000000000000000000000000000c40170c3"
    ),
    "change_officers": (
        "88a474797065af6368616e67655f6f66666963657273aa636f6d6d616e645f6964c4100001020304"
        "05060708090a0b0c0d0e0fa36b6579a3662f31a56163746f72a26d65b065787065637465645f7665"
        "7273696f6ec0a47365656e05a6726561736f6ea46c6f7374a86f666669636572739182a46e616d65"
        "a3416e6ea5746f6b656ec41000000000000000000000000000000000"
    ),
    "confirm_action": (
        "86a474797065ae636f6e6669726d5f616374696f6eaa636f6d6d616e645f6964c410000102030405"
        "060708090a0b0c0d0e0fa36b6579a3662f31a56163746f72a26d65b065787065637465645f766572"
        "73696f6ec0a47365656e05"
    ),
    "decline_action": (
        "86a474797065ae6465636c696e655f616374696f6eaa636f6d6d616e645f6964c410000102030405"
        "060708090a0b0c0d0e0fa36b6579a3662f31a56163746f72a26d65b065787065637465645f766572"
        "73696f6ec0a772657175657374c41000000000000000000000000000000000"
    ),
    "report_download": (
        "86a474797065af7265706f72745f646f776e6c6f6164aa636f6d6d616e645f6964c4100001020304"
        "05060708090a0b0c0d0e0fa36b6579a3662f31a56163746f72a26d65b065787065637465645f7665"
        "7273696f6ec0a76d656d6265727303"
    ),
    "send_mails": (
        "89a474797065aa73656e645f6d61696c73aa636f6d6d616e645f6964c41000010203040506070809"
        "0a0b0c0d0e0fa36b6579a3662f31a56163746f72a26d65b065787065637465645f76657273696f6e"
        "c0a46d61696ca872656d696e646572a76d656d6265727303a77375626a656374a153a474657874a6"
        "7b6c696e6b7d"
    ),
    "remove_seen": (
        "88a474797065ad72656d6f76655f766f74657273aa636f6d6d616e645f6964c41000010203040506"
        "0708090a0b0c0d0e0fa36b6579a3662f31a56163746f72a26d65b065787065637465645f76657273"
        "696f6ec0ab63726564656e7469616c7391c41000000000000000000000000000000000ac7265706c"
        "6163656d656e747390a762616c6c6f747391c400"
    ),
    "create_with_officers": (
        "86a474797065af6372656174655f656c656374696f6eaa636f6d6d616e645f6964c4100001020304"
        "05060708090a0b0c0d0e0fa36b6579a3662f31a56163746f72a26d65b065787065637465645f7665"
        "7273696f6ec0aa646566696e6974696f6e8aa57469746c65a154a7636f6e7465737487a26964a171"
        "a66d6574686f64a3697276aa63616e646964617465739185a26964a161a46e616d65a141a5706172"
        "7479c0a877726974655f696ec2b16e6f6e655f6f665f7468655f61626f7665c2a572756c6573de00"
        "09a86f766572766f7465a4736b6970b16d61785f736b69707065645f72616e6b73c0a96475706c69"
        "63617465a4736b6970a9656c696d696e617465a673696e676c65d925756e6465636c617265645f77"
        "726974655f696e735f656c696d696e617465645f6669727374c2a473746f70b66d616a6f72697479"
        "2d6f662d636f6e74696e75696e67a3746965a36c6f74a677696e6e6572c0a5626c616e6ba8726570"
        "6f72746564a5736561747301a96d61785f72616e6b73c0ab6d61785f63686f69636573c0a7736563"
        "72656379a56e616d6564a4726f6c6ca5636f646573a561626f7574a657686572653fa56f70656e73"
        "01a6636c6f73657302a974696d655f7a6f6e65ad4575726f70652f4265726c696ea5706170657285"
        "a36b6579a3662f70a97175657374696f6e7391a3662f31a5636f64657301aa636f6465735f686173"
        "68c41000000000000000000000000000000000a57469746c65a3416c6ca86f666669636572739182"
        "a46e616d65a3416e6ea5746f6b656ec41000000000000000000000000000000000"
    ),
    "action_requested": (
        "97a2617207cf0000018bcfe56800c410000102030405060708090a0b0c0d0e0fa26d65c410000000"
        "0000000000000000000000000085a474797065ad6f70656e5f656c656374696f6eaa636f6d6d616e"
        "645f6964c410000102030405060708090a0b0c0d0e0fa36b6579a3662f31a56163746f72a26d65b0"
        "65787065637465645f76657273696f6ec0"
    ),
    "action_declined": (
        "97a2616407cf0000018bcfe56800c410000102030405060708090a0b0c0d0e0fa26d65c410000000"
        "00000000000000000000000000c410000102030405060708090a0b0c0d0e0f"
    ),
    "officers_changed": (
        "97a26f6307cf0000018bcfe56800c410000102030405060708090a0b0c0d0e0fa26d65c410000000"
        "000000000000000000000000009182a46e616d65a3416e6ea5746f6b656ec4100000000000000000"
        "0000000000000000"
    ),
    "links_downloaded": (
        "97a26c6407cf0000018bcfe56800c410000102030405060708090a0b0c0d0e0fa26d65c410000000"
        "0000000000000000000000000003"
    ),
    "mails_sent": (
        "9aa26d7307cf0000018bcfe56800c410000102030405060708090a0b0c0d0e0fa26d65c410000000"
        "00000000000000000000000000a872656d696e64657203a153a67b6c696e6b7d"
    ),
    "create_election": (
        "86a474797065af6372656174655f656c656374696f6eaa636f6d6d616e645f6964c4100001020304"
        "05060708090a0b0c0d0e0fa36b6579a3662f31a56163746f72a26d65b065787065637465645f7665"
        "7273696f6ec0aa646566696e6974696f6e84a57469746c65a154a7636f6e7465737487a26964a171"
        "a66d6574686f64a3697276aa63616e646964617465739185a26964a161a46e616d65a141a5706172"
        "7479c0a877726974655f696ec2b16e6f6e655f6f665f7468655f61626f7665c2a572756c6573de0009a8"
        "6f766572766f7465a4736b6970b16d61785f736b69707065645f72616e6b73c0a96475706c696361"
        "7465a4736b6970a9656c696d696e617465a673696e676c65d925756e6465636c617265645f777269"
        "74655f696e735f656c696d696e617465645f6669727374c2a473746f70b66d616a6f726974792d6f"
        "662d636f6e74696e75696e67a3746965a36c6f74a677696e6e6572c0a5626c616e6ba87265706f72"
        "746564a5736561747301a96d61785f72616e6b73c0ab6d61785f63686f69636573c0a77365637265"
        "6379a56e616d6564a4726f6c6ca46f70656e"
    ),
    "add_voters": (
        "86a474797065aa6164645f766f74657273aa636f6d6d616e645f6964c41000010203040506070809"
        "0a0b0c0d0e0fa36b6579a3662f31a56163746f72a26d65b065787065637465645f76657273696f6e"
        "c0ab63726564656e7469616c7391c41000000000000000000000000000000000"
    ),
    "voters_added": (
        "97a2766107cf0000018bcfe56800c410000102030405060708090a0b0c0d0e0fa26d65c410000000"
        "0000000000000000000000000091c41000000000000000000000000000000000"
    ),
    "open_election": (
        "85a474797065ad6f70656e5f656c656374696f6eaa636f6d6d616e645f6964c41000010203040506"
        "0708090a0b0c0d0e0fa36b6579a3662f31a56163746f72a26d65b065787065637465645f76657273"
        "696f6ec0"
    ),
    "close_election": (
        "85a474797065ae636c6f73655f656c656374696f6eaa636f6d6d616e645f6964c410000102030405"
        "060708090a0b0c0d0e0fa36b6579a3662f31a56163746f72a26d65b065787065637465645f766572"
        "73696f6e09"
    ),
    "validate_election": (
        "85a474797065b176616c69646174655f656c656374696f6eaa636f6d6d616e645f6964c410000102"
        "030405060708090a0b0c0d0e0fa36b6579a3662f31a56163746f72a26d65b065787065637465645f"
        "76657273696f6ec0"
    ),
    "invalidate_election": (
        "85a474797065b3696e76616c69646174655f656c656374696f6eaa636f6d6d616e645f6964c41000"
        "0102030405060708090a0b0c0d0e0fa36b6579a3662f31a56163746f72a26d65b065787065637465"
        "645f76657273696f6ec0"
    ),
    "cast_ballot": (
        "86a474797065ab636173745f62616c6c6f74aa636f6d6d616e645f6964c410000102030405060708"
        "090a0b0c0d0e0fa36b6579a3662f31a56163746f72a26d65b065787065637465645f76657273696f"
        "6ec0a662616c6c6f7493a2763192a1729391a1619092a161a162a150"
    ),
    "validate_ballot": (
        "86a474797065af76616c69646174655f62616c6c6f74aa636f6d6d616e645f6964c4100001020304"
        "05060708090a0b0c0d0e0fa36b6579a3662f31a56163746f72a26d65b065787065637465645f7665"
        "7273696f6ec0aa63726564656e7469616ca27631"
    ),
    "invalidate_ballot": (
        "86a474797065b1696e76616c69646174655f62616c6c6f74aa636f6d6d616e645f6964c410000102"
        "030405060708090a0b0c0d0e0fa36b6579a3662f31a56163746f72a26d65b065787065637465645f"
        "76657273696f6ec0aa63726564656e7469616ca27631"
    ),
    "election_created": (
        "99a2656307cf0000018bcfe56800c410000102030405060708090a0b0c0d0e0fa26d65c410000000"
        "00000000000000000000000000a3662f3184a57469746c65a154a7636f6e7465737487a26964a171"
        "a66d6574686f64a3697276aa63616e646964617465739185a26964a161a46e616d65a141a5706172"
        "7479c0a877726974655f696ec2b16e6f6e655f6f665f7468655f61626f7665c2a572756c6573de0009a8"
        "6f766572766f7465a4736b6970b16d61785f736b69707065645f72616e6b73c0a96475706c696361"
        "7465a4736b6970a9656c696d696e617465a673696e676c65d925756e6465636c617265645f777269"
        "74655f696e735f656c696d696e617465645f6669727374c2a473746f70b66d616a6f726974792d6f"
        "662d636f6e74696e75696e67a3746965a36c6f74a677696e6e6572c0a5626c616e6ba87265706f72"
        "746564a5736561747301a96d61785f72616e6b73c0ab6d61785f63686f69636573c0a77365637265"
        "6379a56e616d6564a4726f6c6ca46f70656ec4200000000000000000000000000000000000000000"
        "000000000000000000000000"
    ),
    "election_opened": (
        "97a2656f07cf0000018bcfe56800c410000102030405060708090a0b0c0d0e0fa26d65c410000000"
        "0000000000000000000000000002"
    ),
    "election_closed": (
        "96a2657807cf0000018bcfe56800c410000102030405060708090a0b0c0d0e0fa26d65c410000000"
        "00000000000000000000000000"
    ),
    "election_validated": (
        "96a2657607cf0000018bcfe56800c410000102030405060708090a0b0c0d0e0fa26d65c410000000"
        "00000000000000000000000000"
    ),
    "election_invalidated": (
        "96a2656907cf0000018bcfe56800c410000102030405060708090a0b0c0d0e0fa26d65c410000000"
        "00000000000000000000000000"
    ),
    "ballot_casted": (
        "97a2626307cf0000018bcfe56800c410000102030405060708090a0b0c0d0e0fa26d65c410000000"
        "0000000000000000000000000093a2763192a1729391a1619092a161a162a150"
    ),
    "ballot_validated": (
        "97a2627607cf0000018bcfe56800c410000102030405060708090a0b0c0d0e0fa26d65c410000000"
        "00000000000000000000000000a27631"
    ),
    "ballot_invalidated": (
        "97a2626907cf0000018bcfe56800c410000102030405060708090a0b0c0d0e0fa26d65c410000000"
        "00000000000000000000000000a27631"
    ),
    "recorded": (
        "84a474797065a87265636f72646564a8706f736974696f6e05a46c65616603a776657273696f6e07"
    ),
    "refused": ("83a474797065a772656675736564a6726561736f6ea86e6f745f6f70656ea474657874a3776879"),
    "remove_voters": (
        "87a474797065ad72656d6f76655f766f74657273aa636f6d6d616e645f6964c41000010203040506"
        "0708090a0b0c0d0e0fa36b6579a3662f31a56163746f72a26d65b065787065637465645f76657273"
        "696f6ec0ab63726564656e7469616c7391c41000000000000000000000000000000000ac7265706c"
        "6163656d656e747391c410000102030405060708090a0b0c0d0e0f"
    ),
    "extend_election": (
        "86a474797065af657874656e645f656c656374696f6eaa636f6d6d616e645f6964c4100001020304"
        "05060708090a0b0c0d0e0fa36b6579a3662f31a56163746f72a26d65b065787065637465645f7665"
        "7273696f6ec0a6636c6f736573cf0000010000000000"
    ),
    "cast_again": (
        "87a474797065ab636173745f62616c6c6f74aa636f6d6d616e645f6964c410000102030405060708"
        "090a0b0c0d0e0fa36b6579a3662f31a56163746f72a26d65b065787065637465645f76657273696f"
        "6ec0a662616c6c6f7493a2763192a1729391a1619092a161a162a150a87265706c61636573c41000"
        "000000000000000000000000000000"
    ),
    "voters_removed": (
        "99a2767207cf0000018bcfe56800c410000102030405060708090a0b0c0d0e0fa26d65c410000000"
        "0000000000000000000000000091c4100000000000000000000000000000000091c4100001020304"
        "05060708090a0b0c0d0e0f01"
    ),
    "election_extended": (
        "97a2656e07cf0000018bcfe56800c410000102030405060708090a0b0c0d0e0fa26d65c410000000"
        "00000000000000000000000000cf0000010000000000"
    ),
    "ballot_replaced": (
        "98a2627207cf0000018bcfe56800c410000102030405060708090a0b0c0d0e0fa26d65c410000000"
        "0000000000000000000000000093a2763192a1729391a1619092a161a162a150c410000000000000"
        "00000000000000000000"
    ),
    "recorded_with_codes": (
        "85a474797065a87265636f72646564a8706f736974696f6e05a46c65616603a776657273696f6e07"
        "a770726573656e74c410000102030405060708090a0b0c0d0e0f"
    ),
    "create_with_codes": (
        "86a474797065af6372656174655f656c656374696f6eaa636f6d6d616e645f6964c4100001020304"
        "05060708090a0b0c0d0e0fa36b6579a3662f31a56163746f72a26d65b065787065637465645f7665"
        "7273696f6ec0aa646566696e6974696f6e89a57469746c65a154a7636f6e7465737487a26964a171"
        "a66d6574686f64a3697276aa63616e646964617465739185a26964a161a46e616d65a141a5706172"
        "7479c0a877726974655f696ec2b16e6f6e655f6f665f7468655f61626f7665c2a572756c6573de00"
        "09a86f766572766f7465a4736b6970b16d61785f736b69707065645f72616e6b73c0a96475706c69"
        "63617465a4736b6970a9656c696d696e617465a673696e676c65d925756e6465636c617265645f77"
        "726974655f696e735f656c696d696e617465645f6669727374c2a473746f70b66d616a6f72697479"
        "2d6f662d636f6e74696e75696e67a3746965a36c6f74a677696e6e6572c0a5626c616e6ba8726570"
        "6f72746564a5736561747301a96d61785f72616e6b73c0ab6d61785f63686f69636573c0a7736563"
        "72656379a56e616d6564a4726f6c6ca5636f646573a561626f7574a657686572653fa56f70656e73"
        "01a6636c6f73657302a974696d655f7a6f6e65ad4575726f70652f4265726c696ea5706170657285"
        "a36b6579a3662f70a97175657374696f6e7391a3662f31a5636f64657301aa636f6465735f686173"
        "68c41000000000000000000000000000000000a57469746c65a3416c6c"
    ),
    "open_lasting": (
        "87a474797065ad6f70656e5f656c656374696f6eaa636f6d6d616e645f6964c41000010203040506"
        "0708090a0b0c0d0e0fa36b6579a3662f31a56163746f72a26d65b065787065637465645f76657273"
        "696f6ec0a47365656e05a76c617374696e67c3"
    ),
    "report_backup": (
        "87a474797065af7265706f72745f646f776e6c6f6164aa636f6d6d616e645f6964c4100001020304"
        "05060708090a0b0c0d0e0fa36b6579a3662f31a56163746f72a26d65b065787065637465645f7665"
        "7273696f6ec0a76d656d6265727303a66c6f636b6564c3"
    ),
    "request_added": (
        "97a2726107cf0000018bcfe56800c410000102030405060708090a0b0c0d0e0fa26d65c410000000"
        "0000000000000000000000000086a474797065ad6f70656e5f656c656374696f6eaa636f6d6d616e"
        "645f6964c410000102030405060708090a0b0c0d0e0fa36b6579a3662f31a56163746f72a26d65b0"
        "65787065637465645f76657273696f6ec0a76c617374696e67c3"
    ),
    "backup_made": (
        "97a2626d07cf0000018bcfe56800c410000102030405060708090a0b0c0d0e0fa26d65c410000000"
        "0000000000000000000000000003"
    ),
    "create_secret": (
        "86a474797065af6372656174655f656c656374696f6eaa636f6d6d616e645f6964c4100001020304"
        "05060708090a0b0c0d0e0fa36b6579a3662f31a56163746f72a26d65b065787065637465645f7665"
        "7273696f6ec0aa646566696e6974696f6e8ba57469746c65a154a7636f6e7465737487a26964a171"
        "a66d6574686f64a3697276aa63616e646964617465739185a26964a161a46e616d65a141a5706172"
        "7479c0a877726974655f696ec2b16e6f6e655f6f665f7468655f61626f7665c2a572756c6573de00"
        "09a86f766572766f7465a4736b6970b16d61785f736b69707065645f72616e6b73c0a96475706c69"
        "63617465a4736b6970a9656c696d696e617465a673696e676c65d925756e6465636c617265645f77"
        "726974655f696e735f656c696d696e617465645f6669727374c2a473746f70b66d616a6f72697479"
        "2d6f662d636f6e74696e75696e67a3746965a36c6f74a677696e6e6572c0a5626c616e6ba8726570"
        "6f72746564a5736561747301a96d61785f72616e6b73c0ab6d61785f63686f69636573c0a7736563"
        "72656379a6736563726574a4726f6c6ca5636f646573a561626f7574a657686572653fa56f70656e"
        "7301a6636c6f73657302a974696d655f7a6f6e65ad4575726f70652f4265726c696ea57061706572"
        "85a36b6579a3662f70a97175657374696f6e7391a3662f31a5636f64657301aa636f6465735f6861"
        "7368c41000000000000000000000000000000000a57469746c65a3416c6ca86f6666696365727391"
        "82a46e616d65a3416e6ea5746f6b656ec41000000000000000000000000000000000a7686f6c6465"
        "72739182a46e616d65a24341a36b6579c42000000000000000000000000000000000000000000000"
        "00000000000000000000"
    ),
    "cast_envelope": (
        "89a474797065ad636173745f656e76656c6f7065aa636f6d6d616e645f6964c41000010203040506"
        "0708090a0b0c0d0e0fa36b6579a3662f31a56163746f72a26d65b065787065637465645f76657273"
        "696f6ec0a8656e76656c6f7065c40165a5766f746572c40176a97369676e6174757265c40173a872"
        "65706c61636573c410000102030405060708090a0b0c0d0e0f"
    ),
    "ask_for_key": (
        "88a474797065ab61736b5f666f725f6b6579aa636f6d6d616e645f6964c410000102030405060708"
        "090a0b0c0d0e0fa36b6579a3662f31a56163746f72a26d65b065787065637465645f76657273696f"
        "6ec0a473746570a56f75746572a66c6574746572c4016ca97369676e6174757265c40173"
    ),
    "make_key": (
        "89a474797065a86d616b655f6b6579aa636f6d6d616e645f6964c410000102030405060708090a0b"
        "0c0d0e0fa36b6579a3662f31a56163746f72a26d65b065787065637465645f76657273696f6ec0a4"
        "73746570a56f75746572a67075626c6963c40170a770726976617465c40171a97369676e61747572"
        "65c40173"
    ),
    "confirm_key": (
        "88a474797065ab636f6e6669726d5f6b6579aa636f6d6d616e645f6964c410000102030405060708"
        "090a0b0c0d0e0fa36b6579a3662f31a56163746f72a26d65b065787065637465645f76657273696f"
        "6ec0a473746570a56f75746572a67075626c6963c40170a97369676e6174757265c40173"
    ),
    "report_opening": (
        "88a474797065ae7265706f72745f6f70656e696e67aa636f6d6d616e645f6964c410000102030405"
        "060708090a0b0c0d0e0fa36b6579a3662f31a56163746f72a26d65b065787065637465645f766572"
        "73696f6ec0a473746570a5696e6e6572a67265706f727483a9656e76656c6f70657305a570617274"
        "7391c4200000000000000000000000000000000000000000000000000000000000000000a7726566"
        "75736564a0a97369676e6174757265c40173"
    ),
    "record_opening": (
        "87a474797065ae7265636f72645f6f70656e696e67aa636f6d6d616e645f6964c410000102030405"
        "060708090a0b0c0d0e0fa36b6579a3662f31a56163746f72a26d65b065787065637465645f766572"
        "73696f6ec0a473746570a5696e6e6572a8636f6e74656e747391c4020100"
    ),
    "skip_community": (
        "86a474797065ae736b69705f636f6d6d756e697479aa636f6d6d616e645f6964c410000102030405"
        "060708090a0b0c0d0e0fa36b6579a3662f31a56163746f72a26d65b065787065637465645f766572"
        "73696f6ec0a9636f6d6d756e697479a24341"
    ),
    "envelope_casted": (
        "9aa2736207cf0000018bcfe56800c410000102030405060708090a0b0c0d0e0fa26d65c410000000"
        "00000000000000000000000000c40165c40176c40173c410000102030405060708090a0b0c0d0e0f"
    ),
    "key_asked": (
        "99a26b6107cf0000018bcfe56800c410000102030405060708090a0b0c0d0e0fa26d65c410000000"
        "00000000000000000000000000a56f75746572c4016cc40173"
    ),
    "key_made": (
        "9aa26b6d07cf0000018bcfe56800c410000102030405060708090a0b0c0d0e0fa26d65c410000000"
        "00000000000000000000000000a56f75746572c40170c40171c40173"
    ),
    "key_confirmed": (
        "99a26b6307cf0000018bcfe56800c410000102030405060708090a0b0c0d0e0fa26d65c410000000"
        "00000000000000000000000000a56f75746572c40170c40173"
    ),
    "opening_reported": (
        "99a26f7207cf0000018bcfe56800c410000102030405060708090a0b0c0d0e0fa26d65c410000000"
        "00000000000000000000000000a5696e6e657283a9656e76656c6f70657305a5706172747391c420"
        "0000000000000000000000000000000000000000000000000000000000000000a772656675736564"
        "a0c40173"
    ),
    "envelopes_opened": (
        "99a2657507cf0000018bcfe56800c410000102030405060708090a0b0c0d0e0fa26d65c410000000"
        "00000000000000000000000000a5696e6e657291c4020100c3"
    ),
    "community_skipped": (
        "97a2736307cf0000018bcfe56800c410000102030405060708090a0b0c0d0e0fa26d65c410000000"
        "00000000000000000000000000a24341"
    ),
    "withdraw_candidate": (
        "86a474797065b277697468647261775f63616e646964617465aa636f6d6d616e645f6964c4100001"
        "02030405060708090a0b0c0d0e0fa36b6579a3662f31a56163746f72a26d65b06578706563746564"
        "5f76657273696f6ec0a963616e646964617465a161"
    ),
    "correct_name": (
        "87a474797065ac636f72726563745f6e616d65aa636f6d6d616e645f6964c4100001020304050607"
        "08090a0b0c0d0e0fa36b6579a3662f31a56163746f72a26d65b065787065637465645f7665727369"
        "6f6ec0a963616e646964617465a161a46e616d65a3416e6e"
    ),
    "candidate_withdrawn": (
        "97a2637707cf0000018bcfe56800c410000102030405060708090a0b0c0d0e0fa26d65c410000000"
        "00000000000000000000000000a161"
    ),
    "name_corrected": (
        "98a26e6307cf0000018bcfe56800c410000102030405060708090a0b0c0d0e0fa26d65c410000000"
        "00000000000000000000000000a161a3416e6e"
    ),
    "give_slips": (
        "86a474797065aa676976655f736c697073aa636f6d6d616e645f6964c41000010203040506070809"
        "0a0b0c0d0e0fa36b6579a3662f31a56163746f72a26d65b065787065637465645f76657273696f6e"
        "c0ab63726564656e7469616c7391c41000000000000000000000000000000000"
    ),
    "count_slips": (
        "88a474797065ab636f756e745f736c697073aa636f6d6d616e645f6964c410000102030405060708"
        "090a0b0c0d0e0fa36b6579a3662f31a56163746f72a26d65b065787065637465645f76657273696f"
        "6ec0a762616c6c6f747391920292a1769191a161a3626f7802a5676976656e03"
    ),
    "decide_tie": (
        "86a474797065aa6465636964655f746965aa636f6d6d616e645f6964c41000010203040506070809"
        "0a0b0c0d0e0fa36b6579a3662f31a56163746f72a26d65b065787065637465645f76657273696f6e"
        "c0a86465636973696f6e83a47469656492a161a162a777696e6e65727391a162a3686f77b06c6f74"
        "2c20647261776e206279204a6f"
    ),
    "slips_given": (
        "97a2736707cf0000018bcfe56800c410000102030405060708090a0b0c0d0e0fa26d65c410000000"
        "0000000000000000000000000091c41000000000000000000000000000000000"
    ),
    "totals_counted": (
        "99a2746307cf0000018bcfe56800c410000102030405060708090a0b0c0d0e0fa26d65c410000000"
        "0000000000000000000000000091920292a1769191a16103"
        "82a762616c6c6f747301a5766f7465739192a16101"
    ),
    "slips_counted": (
        "98a2736c07cf0000018bcfe56800c410000102030405060708090a0b0c0d0e0fa26d65c410000000"
        "0000000000000000000000000091920292a1769191a16103"
    ),
    "set_box_aside": (
        "89a474797065ad7365745f626f785f6173696465aa636f6d6d616e645f6964c41000010203040506"
        "0708090a0b0c0d0e0fa36b6579a3662f31a56163746f72a26d65b065787065637465645f76657273"
        "696f6ec0ab63726564656e7469616c7391c41000000000000000000000000000000000ac7265706c"
        "6163656d656e747391c410000102030405060708090a0b0c0d0e0fa3626f7801a6636c6f73657309"
    ),
    "box_set_aside": (
        "9aa2626107cf0000018bcfe56800c410000102030405060708090a0b0c0d0e0fa26d65c410000000"
        "0000000000000000000000000091c4100000000000000000000000000000000091c4100001020304"
        "05060708090a0b0c0d0e0f0109"
    ),
    "tie_decided": (
        "97a2746407cf0000018bcfe56800c410000102030405060708090a0b0c0d0e0fa26d65c410000000"
        "0000000000000000000000000083a47469656492a161a162a777696e6e65727391a162a3686f77b0"
        "6c6f742c20647261776e206279204a6f"
    ),
    "add_shares": (
        "87a474797065aa6164645f766f74657273aa636f6d6d616e645f6964c41000010203040506070809"
        "0a0b0c0d0e0fa36b6579a3662f31a56163746f72a26d65b065787065637465645f76657273696f6e"
        "c0ab63726564656e7469616c7391c41000000000000000000000000000000000a673686172657391"
        "ce00014d02"
    ),
    "remove_shares": (
        "88a474797065ad72656d6f76655f766f74657273aa636f6d6d616e645f6964c41000010203040506"
        "0708090a0b0c0d0e0fa36b6579a3662f31a56163746f72a26d65b065787065637465645f76657273"
        "696f6ec0ab63726564656e7469616c7391c41000000000000000000000000000000000ac7265706c"
        "6163656d656e747391c410000102030405060708090a0b0c0d0e0fa67368617265739101"
    ),
    "shares_added": (
        "98a2736107cf0000018bcfe56800c410000102030405060708090a0b0c0d0e0fa26d65c410000000"
        "0000000000000000000000000091c4100000000000000000000000000000000091ce00014d02"
    ),
    "shares_removed": (
        "9aa2737207cf0000018bcfe56800c410000102030405060708090a0b0c0d0e0fa26d65c410000000"
        "0000000000000000000000000091c4100000000000000000000000000000000091c4100001020304"
        "05060708090a0b0c0d0e0f0191ce00014d02"
    ),
    "retry": "82a474797065a57265747279a474657874a3776879",
}


def members(union: Any) -> set[type]:
    return set(typing.get_args(union))


@pytest.mark.parametrize(
    ("name", "message", "union"),
    [
        *((name, each, Command) for name, each in COMMANDS.items()),
        *((name, each, Event) for name, each in EVENTS.items()),
        *((name, each, Answer) for name, each in ANSWERS.items()),
    ],
)
def test_bytes_are_golden_and_read_back(name: str, message: Any, union: Any) -> None:
    golden = bytes.fromhex(GOLDEN[name])
    assert msgspec.msgpack.encode(message).hex() == golden.hex()
    assert msgspec.msgpack.decode(golden, type=union) == message


def test_every_member_of_the_unions_is_golden() -> None:
    assert {type(each) for each in COMMANDS.values()} == members(Command)
    assert {type(each) for each in EVENTS.values()} == members(Event)
    assert {type(each) for each in ANSWERS.values()} == members(Answer)


def test_events_are_named_as_the_projections_know_them() -> None:
    same = {"shares_added": "voters_added", "shares_removed": "voters_removed"}
    same["totals_counted"] = "slips_counted"
    names = {name: same.get(name, name) for name in EVENTS}
    assert {name: each.kind for name, each in EVENTS.items()} == names


def test_an_event_written_by_a_newer_version_is_still_read() -> None:
    newer = msgspec.msgpack.encode(
        [*msgspec.msgpack.decode(bytes.fromhex(GOLDEN["ballot_casted"])), 1]
    )
    assert msgspec.msgpack.decode(newer, type=Event) == EVENTS["ballot_casted"]


def test_a_cast_ballot_takes_little_room_in_the_log() -> None:
    event = msgspec.structs.replace(EVENTS["ballot_casted"], version=1_000_000)
    assert len(msgspec.msgpack.encode(event)) < 100


def test_what_is_open_and_named_is_written_out_in_the_event() -> None:
    written = msgspec.msgpack.decode(bytes.fromhex(GOLDEN["election_created"]))[7]
    assert (written["secrecy"], written["roll"]) == ("named", "open")


def test_payload_hash_tells_any_change_and_no_retry() -> None:
    first = COMMANDS["cast_ballot"]
    again = msgspec.msgpack.decode(msgspec.msgpack.encode(first), type=Command)
    assert payload_hash(again) == payload_hash(first)
    assert payload_hash(first) == hashlib.sha256(msgspec.msgpack.encode(first)).digest()[:16]
    changes: list[Any] = [
        {"actor": "you"},
        {"key": "f/2"},
        {"expected_version": 1},
        {"ballot": Ballot("v2", BALLOT.choice)},
    ]
    hashes = {payload_hash(msgspec.structs.replace(first, **change)) for change in changes}
    assert len(hashes | {payload_hash(first)}) == 5


def test_definition_hash_covers_the_rules() -> None:
    stricter = msgspec.structs.replace(DEFINITION.contest, rules=Rules(overvote="exhaust"))
    other = msgspec.structs.replace(DEFINITION, contest=stricter)
    assert len(definition_hash(DEFINITION)) == 32
    assert definition_hash(other) != definition_hash(DEFINITION)


def test_a_hash_does_not_change_when_a_version_adds_rules() -> None:
    hashes = {
        "irv": "713736a0ca06f6a40982b3293428a1d50b25b56b7cbec20bd646a2f9cbf0450f",
        "approval": "347a659c33407108b6173cf2ae24337aac0fb0ec2e1939041b39511b9bbf5c35",
    }
    assert definition_hash(definition()).hex() == hashes["irv"]
    other = definition("approval", seats=2, roll="listed")
    assert definition_hash(other).hex() == hashes["approval"]
    assert "quota" not in msgspec.to_builtins(Rules())


def test_a_definition_in_an_older_log_is_still_read() -> None:
    older = GOLDEN["election_created"].replace("a572756c6573de0009a8", "a572756c657389a8")
    assert older != GOLDEN["election_created"]
    read = msgspec.msgpack.decode(bytes.fromhex(older), type=Event)
    assert read == EVENTS["election_created"]


def test_a_rule_that_nobody_applies_is_not_read_as_if_it_were() -> None:
    with pytest.raises(msgspec.ValidationError, match="audit"):
        msgspec.convert({"overvote": "skip", "audit": "risk-limiting"}, Rules)
