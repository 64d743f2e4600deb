"""Eight nodes in a thread of the test process. Each election has one log, in memory.

They speak the protocol of a mailroom on real sockets. So clients, sites, their jobs and the
commands of `ballot` work unchanged. The product's `Commands` carries out each request, with the
real `decide` and `evolve`. Only replication is missing: all five copies read the same log, so none
is late, and none can be killed. `test_contract.py` compares them with real nodes.
An election falls asleep only when a test says so.
"""

from __future__ import annotations

import socketserver
import threading
import time
from collections.abc import Sequence
from contextlib import closing, suppress
from pathlib import Path
from socket import SHUT_RDWR, socket
from typing import Any, get_args

import msgspec
from msgspec.structs import replace

import otp
from ballot import requests as r
from ballot.actors.counting import CountedLog
from ballot.actors.process import PublicLog
from ballot.cluster.topology import MemberList, place
from ballot.cluster.versions import LEVEL
from ballot.election.messages import EVENT_KINDS, Refused, Roll
from otp.client.client import Channel
from otp.copies.copy_requests import (
    Changes,
    ClusterNodes,
    CopyStatus,
    GetChanges,
    GetCopy,
    StartCopy,
)
from otp.core import codec
from otp.core.protocol.frames import CAST, ERROR, HELLO, LANE, REPLY, Envelope, Failure
from otp.core.requests import Nodes
from otp.replication.messages import Record
from tests.ballot.actors.memory_writer import MemoryWriter

STOP_POLL_SECONDS = 0.1

_FOR_COPIES = r.ClientRequest | GetCopy | r.GetLog
_FOR_NODES = GetChanges | r.GetKnownRecords | r.GetLogKeys | r.GetNodeLogs | r.GetNodeInfo | Nodes
_decode, _decode_cast = codec.Decoder(_FOR_COPIES | _FOR_NODES), codec.Decoder(StartCopy)


def _now_ms() -> int:
    return time.time_ns() // 1_000_000


class MemoryElection:
    """The writer of an election, and what its copies answer."""

    def __init__(self, key: str, members: tuple[str, ...], token: str) -> None:
        self.record = Record(1, members[0], members, "active", None, 1, "the test process")
        self.writer = MemoryWriter(key=key, token=token)
        self.writer.serve(members, _now_ms())
        self._public_log = PublicLog(self.writer)
        self._reply: Any = None
        self.changed = 0
        """The version of the record store at the last change of the record."""
        self.readers = set[str]()
        """The nodes whose copies were started since it fell asleep."""

    def reply(self, value: Any) -> None:
        """Takes the answer of the writer."""
        self._reply = value

    def answer(self, request: Any, node: str) -> Any:
        """Returns the reply of the copy on a node. A request for any copy has no node."""
        writer = self.writer
        writer.commands.run_turn(_now_ms())  # nobody can tell that no timer has done it
        writer.finish()
        if isinstance(request, GetCopy):
            node, last = node or self.record.writer, writer.state().last
            role, phase = (
                ("writer", "serve") if node == self.record.writer else ("follower", "voter")
            )
            return CopyStatus(role, node, phase, 1, last.position, last.position, last.hash.hex())
        if isinstance(request, r.GetLog):
            return self._public_log.part(request.after, writer.committed)
        writer.commands.handle(request, self, _now_ms())
        writer.finish()
        if writer.counting:
            writer.counting.clear()
            log = CountedLog()
            for entry in writer.entries:
                log.add(entry)
            return log.outcome()
        return self._reply


class MemoryNodes:
    """Serves the mailrooms of all nodes, below the folder `sockets`, until it is closed."""

    def __init__(self, nodes: Sequence[str], sockets: Path, token: str) -> None:
        self.elections: dict[str, MemoryElection] = {}
        self._members, self._token = MemberList(tuple(nodes), 1), token
        self._lock, self._version = threading.Lock(), 0
        self._connections: set[socket] = set()
        first, *others = (sockets / node / "mailroom.sock" for node in nodes)
        for path in (first, *others):
            path.parent.mkdir()
        for path in others:
            path.symlink_to(first)
        self._server = _Server(str(first), lambda connection, *_: self._serve(connection))
        self._thread = threading.Thread(
            target=self._server.serve_forever, args=(STOP_POLL_SECONDS,)
        )
        self._thread.start()

    def close(self) -> None:
        self._server.shutdown()
        self._thread.join()
        for connection in [*self._connections]:
            with suppress(OSError):  # its client has closed it meanwhile
                connection.shutdown(SHUT_RDWR)
        self._server.server_close()

    def put_to_sleep(self, key: str) -> None:
        """Ends the processes of a finished election, also those that were started for readers."""
        with self._lock:
            election = self.elections[key]
            assert election.writer.ledger.election.status in ("certified", "voided")
            election.readers.clear()
            summary = msgspec.json.encode(election.writer.ledger.projections.stats()).decode()
            self._change(election, asleep=election.writer.state().last, summary=summary)

    def wake_all(self) -> None:
        """Ends the sleep of all elections."""
        with self._lock:
            for election in self.elections.values():
                if election.record.asleep is not None:
                    self._change(election, asleep=None)

    def _change(self, election: MemoryElection, **fields: Any) -> None:
        self._version += 1
        election.record, election.changed = replace(election.record, **fields), self._version

    def _serve(self, connection: socket) -> None:
        self._connections.add(connection)
        with closing(Channel(connection)) as channel, suppress(EOFError):
            channel.send(codec.encode(Envelope(HELLO, "<client>", "")))
            while frame := channel.receive(None):
                message = codec.decode_frame(frame)
                if message.kind != CAST:
                    channel.send(codec.encode_frame(self._response(message)))
                elif message.to.startswith(f"{r.MANAGER}@"):  # else a call is cancelled, too late
                    start = _decode_cast(message.codec, message.body)
                    with self._lock:
                        self.elections[start.key].readers.add(message.to.partition("@")[2])
        self._connections.discard(connection)

    def _response(self, call: Envelope) -> Envelope:
        if call.kind == LANE:  # any connection leads to all copies
            return Envelope(HELLO, call.frm, call.to)
        try:
            request = _decode(call.codec, call.body)
        except msgspec.ValidationError as error:
            answer = Failure("undecodable", str(error))
        else:
            with self._lock:
                answer = self._answer(request, call.to.partition("@")[2])
        if isinstance(answer, Failure):
            return Envelope(ERROR, call.frm, call.to, call.ref, body=codec.encode(answer))
        encoding, body = codec.dump_reply(type(request), answer)
        return Envelope(REPLY, call.frm, call.to, call.ref, codec=encoding, body=body)

    def _answer(self, request: Any, node: str) -> Any:
        match request:
            case Nodes():
                return self._members.nodes
            case r.GetNodeInfo():
                return r.NodeInfo(get_args(Roll), _now_ms(), EVENT_KINDS, otp.__version__, LEVEL)
            case GetChanges(since):
                return self._changes(since)
            case r.GetKnownRecords():
                return self._changes(0)
            case r.GetLogKeys(wanted):
                held = [key for key, each in self.elections.items() if node in each.record.members]
                return [key for key in held if wanted in ("", key)]
            case r.GetNodeLogs():
                return [
                    r.NodeLog(key, node, "copy", each.writer.state().last, 0, (), 1, 0, voter=True)
                    for key, each in self.elections.items()
                    if node in each.record.members
                ]
        election = self.elections.get(request.key)
        if node and (election is None or node not in election.record.members):
            return Failure("noproc", "")
        if election is None:
            return self._create(request)
        if election.record.asleep is not None:
            if node and node not in election.readers:
                return Failure("noproc", "")
            election.readers.add(node or election.record.writer)
            if isinstance(request, r.CommandBatch):
                self._change(election, asleep=None)
        return election.answer(request, node)

    def _changes(self, since: int) -> Changes:
        records = [(key, e.record) for key, e in self.elections.items() if e.changed > since]
        nodes = ClusterNodes(1, dict.fromkeys(self._members.nodes, ""))
        return Changes(self._version, records, nodes)

    def _create(self, request: Any) -> Any:
        """Keeps a new election only if the request creates it, as a manager does."""
        key = request.key
        missing = Refused("no_such_election", f"there is no election {key[:80]!r}; create it first")
        if not isinstance(request, r.CommandBatch):
            return missing
        if fault := r.key_problem(key):
            return [Refused("bad_command", fault)] * len(request.commands)
        election = MemoryElection(key, place(self._members, key), self._token)
        answers = election.answer(request, "")
        if election.writer.ledger.election.definition is None:
            return [missing if each.reason == missing.reason else each for each in answers]
        self.elections[key] = election
        self._change(election)
        return answers


class _Server(socketserver.ThreadingUnixStreamServer):
    request_queue_size = 128
