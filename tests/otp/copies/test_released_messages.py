"""Nodes of different versions exchange these structs, and some of them are stored."""

from __future__ import annotations

import pytest

from otp.copies import copy_requests
from otp.replication import messages

RELEASED = """\
Entry - array position epoch prev_hash digest root hash events
EntryId - array position epoch hash
Record - map epoch writer members status prev ring_version owner incarnations asleep summary
Prepare pp array key epoch node
Fetch fe array key epoch node incarnation after
Append ap array key epoch node prev entries commit
Adopt ad array key epoch node incarnation prev entries commit end
WriterHeartbeat hb array key epoch node read commit acknowledged
HandOver ho array key epoch node record last
Leave lv array key epoch node incarnation
Promise pr array key epoch node incarnation last commit
Refuse no array key epoch node incarnation promised
NoCopy nc array key epoch node incarnation
FetchChunk fc array key epoch node incarnation prev known entries end
Ack ok array key epoch node incarnation upto commit
Gap gp array key epoch node incarnation after went_back
Join jo array key epoch node incarnation after
HeartbeatOk hk array key epoch node incarnation read commit
PreVote pv array key epoch node
PreVoteGranted pg array key epoch node incarnation
ReadRecord ReadRecord map key
CasRecord CasRecord map key expected record
RegisterCopy RegisterCopy map key node expected
ClusterNodes - map version addresses ids drained
Changes - map version records members
GetChanges GetChanges map since noticed
ChangeNodes ChangeNodes map expected members
RecordsChanged RecordsChanged map
CopyStatus - map role node phase epoch position commit head
GetCopy GetCopy map key
StartCopy StartCopy map key
CopyReady CopyReady map key
ReplaceCopies ReplaceCopies map members ring_version
MoveWriter MoveWriter map node
CheckRecord CheckRecord map
FilesDeleted FilesDeleted map
Wake Wake map
"""
"""Each line has a class, its tag, its form in msgpack, and its fields. It may get further fields
at its end, with defaults: older versions ignore them."""


@pytest.mark.parametrize("line", RELEASED.splitlines(), ids=lambda line: line.split()[0])
def test_a_message_keeps_its_tag_and_its_fields(line: str) -> None:
    name, *released = line.split()
    struct = getattr(messages, name, None) or getattr(copy_requests, name)
    config = struct.__struct_config__
    form = "array" if config.array_like else "map"
    assert [config.tag or "-", form, *struct.__struct_fields__] == released
