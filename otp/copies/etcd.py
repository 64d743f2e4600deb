"""The record store of several machines, in etcd.

A change compares the value with the one that was last seen, so only one of several writers
succeeds. `transact` nests the changes of several keys in one transaction. `changes` reads the
current records, not the history of etcd, so it also works after a compaction.

Each change also writes one key, which all nodes watch. They do not poll: etcd logs a warning for
each request with a certificate.

A member that does not reply may have carried out a change. The same transaction is then sent to the
next member. At most one of the two succeeds, because the first one changes the revision. The random
id in each value shows whether it was the first one.
"""

from __future__ import annotations

import re
import secrets
import threading
import time
from base64 import b64decode, b64encode
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final, NamedTuple, NoReturn, TypeVar

import msgspec
from etcd3gw.client import Etcd3Client
from etcd3gw.exceptions import Etcd3Exception
from requests import Response
from urllib3.exceptions import HTTPError

from otp.copies.copy_requests import Changes, ClusterNodes
from otp.copies.etcd_transport import EtcdAdapter
from otp.copies.log_user import PLAIN, ErrorMessages
from otp.copies.record_queue import RACES_MAX, Outcome, Stored, Swap, Transaction
from otp.copies.records import CoordinationError, RemoteRecords
from otp.copies.store_timeout import StoreTimeout, reply_seconds_max
from otp.core.system.descriptors import SOCKET_SECONDS_MAX, is_readable
from otp.replication.messages import Record
from otp.spec.etcd import EtcdOptions, split_endpoint

API: Final = "/v3/"  # etcd 3.4 or later
TRANSACTIONS_MAX: Final = 8
"""Transactions of one node that run at once. With its watch and its polls, they fill the pool of
ten connections that the HTTP library keeps."""
POLL_SECONDS: Final = 0.1
"""Interval in which a node looks at its watch. This sends nothing."""
ASK_SECONDS: Final = 1.0
"""Interval of requests while changes come one after the other, or without a watch."""
ALIVE_SECONDS: Final = 1.0
"""Interval in which a node asks whether the watched member still runs. etcd does not log that."""
WATCH_SECONDS_MAX: Final = 30.0
"""A silent watch is replaced after this time. The member's answers on other connections say nothing
about it, and a proxy answers keepalives itself. A shorter time would fill the log of etcd."""
RETURN_SECONDS: Final = 10.0
"""Interval in which a node that has left the first endpoint asks whether it is well again."""
TIMEOUT_GROWTH_MAX: Final = 4
"""While etcd is slow, the default `request_timeout` grows to this multiple."""
REASON_CHARS_MAX: Final = 400
NEEDS_LEADER: Final = {"Grpc-Metadata-hasleader": "true"}
"""With this header, a member without a leader refuses at once; otherwise, after 7 s."""

TIMEOUT: Final = re.compile(r".* timed out\. \((?:read|connect) timeout=([0-9.]+?)(?:\.0)?$")
"""The text of the HTTP library after a timeout."""
TLS_CODES: Final = re.compile(r"SSL\w*Error\(\d+, .|\[SSL(?:: \w+)?\] | \(_ssl\.c:\d+\)")
"""The parts of an error of the TLS library that only repeat its text, or name its source."""
FULL: Final = "database space exceeded"
"""In the answer of etcd to each change while it has the alarm NOSPACE."""
TOO_LARGE: Final = "too many operations"
"""In the answer of etcd to a transaction that exceeds its `--max-txn-ops`."""
NEW_LEADER: Final = "leader changed"
"""In the answer of a member that is well. The next one may be the leader that was lost."""
IS_FULL: Final = "its database is full, so it refuses changes"
LOST_CHANGES: Final = "it has lost changes"
OTHER_CLUSTER: Final = "it belongs to another etcd cluster"
MAYBE_SAVED: Final = "the change may have been saved, so read the record again"

T = TypeVar("T")
Json = dict[str, Any]


class _Full(CoordinationError):
    """The database of etcd is full."""


class _TooLarge(CoordinationError):
    """A transaction has more operations than this etcd allows, and has changed nothing."""


class _Stored(msgspec.Struct, frozen=True):
    """A value in etcd, and the random id of the change that wrote it."""

    change: str
    value: msgspec.Raw


class _Found[T](NamedTuple):
    """The current value of a key; revision 0 without one."""

    revision: int = 0
    change: str = ""
    value: T | None = None


class EtcdRecords(RemoteRecords):
    """The record store in etcd. It connects at the first request, and again after a failure."""

    slots = TRANSACTIONS_MAX

    def __init__(
        self,
        options: EtcdOptions,
        error_messages: ErrorMessages = PLAIN,
        timeout: StoreTimeout | None = None,
    ) -> None:
        self._error_messages = error_messages
        self._timeout = timeout or StoreTimeout(
            options.request_timeout,
            min(TIMEOUT_GROWTH_MAX * options.request_timeout, reply_seconds_max(options)),
            # All attempts of the first request keep to `request_timeout`, so a command that finds
            # etcd silent says so in the time that the user has chosen.
            dead_servers=len(options.endpoints),
        )
        self._slow_remedy = "" if timeout else "; if etcd is only slow, raise `request_timeout`"
        self._members = deque(
            (url, connect(options, url, self._timeout)) for url in options.endpoints
        )
        """The first one gets all requests. A failure rotates them."""
        self._options = options
        self._left_at = 0.0  # when the first endpoint last failed, or was asked after that
        self._lock = threading.Lock()  # for the order of the members, the cluster and revisions
        self._cluster = ""
        self.revision = 0
        """The latest revision of etcd that a reply has shown."""
        prefix = options.prefix.strip("/")
        self._records, self._nodes = f"{prefix}/records/", f"{prefix}/nodes"
        self._changed = f"{prefix}/changed"
        """Each change also writes this key, so a node has to look at this one only."""
        self._changed_at = 0
        self._newest_change = 0
        """The highest revision of that key that a reply has shown."""
        self._written: dict[str, _Found[Any]] = {}  # only the last change
        self._watch: Response | None = None
        """The request for the next change, at the first member."""
        self._has_failed = False  # a member, since the watch began
        self._renew_at = 0.0
        self._alive_at = 0.0
        self.poll_seconds = ASK_SECONDS

    def read(self, key: str) -> Record | None:
        """See `Records.read`."""
        return self._read(self._records + key, Record).value

    def change(
        self, key: str, update: Callable[[Record | None], Record | None]
    ) -> tuple[bool, Record | None]:
        """See `Records.change`."""
        return self.change_value(self._records + key, Record, update)

    def changes(self, since: int) -> Changes:
        """See `Records.changes`."""
        changes = self._read_changes(since).changes
        assert changes is not None, "they were asked for"
        return changes

    def _read_changes(self, since: int) -> Outcome:
        newer = _get(
            self._records,
            range_end=_base64(f"{self._records[:-1]}0"),  # "0" follows "/"
            min_mod_revision=since + 1,
            sort_target="MOD",
            sort_order="ASCEND",
        )
        reply, _ = self._ask({"success": [newer, _get(self._nodes), _get(self._changed)]})
        self._note_change(reply)
        found = {}
        records = []
        version = since
        for item in _items(reply, 0):
            key = b64decode(item["key"]).decode().removeprefix(self._records)
            stored = found[key] = _stored([item])
            assert stored.record is not None, "etcd has returned a value"
            records.append((key, stored.record))
            version = stored.revision
        nodes = _decode(_items(reply, 1), ClusterNodes).value
        return Outcome(found, changes=Changes(version, records, nodes))

    def transact(self, transaction: Transaction) -> Outcome:
        """See `RemoteRecords.transact`."""
        if transaction.since is not None:
            return self._read_changes(transaction.since)
        try:
            return self._read_and_swap(transaction)
        except _TooLarge:
            if len(transaction.reads) + len(transaction.swaps) == 1:
                raise

        parts = [Transaction(reads=[key]) for key in transaction.reads]
        parts += [Transaction(swaps={key: swap}) for key, swap in transaction.swaps.items()]
        outcome = Outcome()
        for part in map(self._read_and_swap, parts):
            outcome.found |= part.found
            outcome.swapped |= part.swapped
            outcome.errors |= part.errors
        return outcome

    def _read_and_swap(self, transaction: Transaction) -> Outcome:
        keys = [*transaction.reads, *transaction.swaps]
        reads = [*(_get(self._records + key) for key in keys), _get(self._changed)]
        values = {key: _encode(swap.record)[1] for key, swap in transaction.swaps.items()}
        swaps = [self._swap(key, swap, values[key]) for key, swap in transaction.swaps.items()]
        request: Json = {"success": reads}
        if transaction.is_far:
            # A member confirms plain reads in rounds, so a read may first wait for the round before
            # it. Changes overlap. The branch `failure` never runs, but makes this one a change.
            request["failure"] = [_put(self._changed, b"")]

        error: CoordinationError | None = None
        try:
            if swaps:
                reply, sent_before = self._write([*swaps, _put(self._changed, b""), *reads])
            else:
                reply, sent_before = self._ask(request)
            if sent_before:  # another process may have replaced a value after this one
                error = CoordinationError("etcd", "a member did not reply to a change", MAYBE_SAVED)
        except _Full as full:
            # etcd saves the change that fills it, but answers as if it had not.
            reply, _ = self._ask({"success": reads})
            error = full
        self._note_change(reply)

        outcome = Outcome()
        for number, key in enumerate(keys, -len(reads)):  # the reads come last
            try:
                outcome.found[key] = _stored(_items(reply, number))
            except CoordinationError as corrupt:  # it must not stop the other logs
                outcome.errors[key] = corrupt
        for key, value in values.items():
            if key in outcome.found and outcome.found[key].token == value:
                outcome.swapped.add(key)
            elif error is not None:
                outcome.errors[key] = error
        return outcome

    def _write(self, operations: list[Json]) -> tuple[Json, bool]:
        """Like `_ask`, but writes nothing to a store that lacks a change which this node has seen.

        `_ask` notices that only in the reply. By then, the write would have raised the revision,
        and a few of them would hide the loss from all nodes.
        """
        is_complete = {
            "key": _base64(self._changed),
            "target": "MOD",
            "result": "GREATER",
            "mod_revision": self._newest_change - 1,
        }
        reply, sent_before = self._ask({"compare": [is_complete], "success": operations})
        if reply.get("succeeded"):
            return reply, sent_before

        # `_ask` has found no loss, so somebody has deleted the key.
        reply, sent_twice = self._ask({"compare": [], "success": operations})
        return reply, sent_before or sent_twice

    def _note_change(self, reply: Json) -> int:
        """Returns the revision of the key `changed`, which the last operation has read."""
        revision = max((int(item["mod_revision"]) for item in _items(reply, -1)), default=0)
        with self._lock:
            self._newest_change = max(revision, self._newest_change)
        return revision

    def _swap(self, key: str, swap: Swap, value: bytes) -> Json:
        """Compares the value, which has a random id: a restored etcd repeats its revisions."""
        name = self._records + key
        compare: Json = {"target": "MOD", "mod_revision": 0}
        if swap.basis.record is not None:
            compare = {"target": "VALUE", "value": b64encode(swap.basis.token).decode()}
        compare["key"] = _base64(name)
        return {"request_txn": {"compare": [compare], "success": [_put(name, value)]}}

    def change_members(
        self, expected: ClusterNodes | None, members: ClusterNodes
    ) -> tuple[bool, ClusterNodes | None]:
        """See `Records.change_members`."""
        return self.change_value(
            self._nodes, ClusterNodes, lambda current: members if current == expected else None
        )

    def changed_by_others(self) -> bool:
        """See `Records.changed_by_others`. One member answers alone, so it may be late."""
        self._check_first_endpoint()
        if self._watch is not None and self._is_quiet(self._watch):
            self.poll_seconds = POLL_SECONDS
            if time.monotonic() < self._renew_at:
                return False
        else:
            self.poll_seconds = ASK_SECONDS

        self._stop_watching()
        self._start_watching()
        # Only now: the HTTP library may have read a change together with the start of the watch,
        # and `poll` does not see what it has read.
        reply, _ = self._ask({"success": [_get(self._changed, serializable=True)]}, alone=True)
        before = self._changed_at
        self._changed_at = self._note_change(reply)
        return self._changed_at != before

    def check_writable(self) -> None:
        """See `Records.check_writable`.

        Without a comparison, the branch `failure` never runs, yet etcd treats the transaction as a
        change. A real one would raise the revision, by which nodes recognise lost data.
        """
        self._ask({"failure": [_put(self._changed, b"")]})

    def watch_request(self) -> Json:
        """Returns the body of a request that watches for changes."""
        return {"create_request": {"key": _base64(self._changed)}}

    def _start_watching(self) -> None:
        """Watches changes from now on, at the first member. If it fails, nodes poll."""
        self._has_failed = False
        endpoint, client = self._members[0]
        request = self.watch_request()
        url = client.get_url("watch")
        try:
            watch = client.session.post(url, json=request, timeout=client.timeout, stream=True)
            answer = watch.raw.readline()
        except OSError, HTTPError:
            self._use_member_after(endpoint)
            return
        if b'"created"' in answer and b'"canceled"' not in answer:
            self._watch = watch
            self._alive_at = time.monotonic()
            self._renew_at = self._alive_at + WATCH_SECONDS_MAX
        else:
            watch.close()

    def _is_quiet(self, watch: Response) -> bool:
        """Returns whether nothing has changed, and the watched member still runs.

        A watch ends at the first change. It also ends if its member exits or loses the leader, or
        if its keepalives get no answer.
        """
        if self._has_failed:
            return False

        if is_readable(watch.raw.fileno()):
            return False
        if time.monotonic() - self._alive_at < ALIVE_SECONDS:
            return True
        endpoint, client = self._members[0]
        try:
            client.session.get(f"{client.base_url}/version", timeout=client.timeout)
        except OSError:
            self._use_member_after(endpoint)
            return False
        self._alive_at = time.monotonic()
        return True

    def _stop_watching(self) -> None:
        if self._watch is not None:
            self._watch.close()
            self._watch = None

    def _use_member_after(self, failed: str) -> None:
        """Several threads may report the same member, but only the first one moves on."""
        with self._lock:
            self._has_failed = True
            if self._members[0][0] == failed:
                self._members.rotate(-1)
            if failed == self._options.endpoints[0]:
                self._left_at = time.monotonic()

    def _check_first_endpoint(self) -> None:
        """Tries to return to the first endpoint, which is the nearest one.

        A thread asks it, so that no request waits for a member that is still down.
        """
        with self._lock:
            is_in_use = self._members[0][0] == self._options.endpoints[0]
            if is_in_use or time.monotonic() < self._left_at + RETURN_SECONDS:
                return
            self._left_at = time.monotonic()

        with suppress(RuntimeError):  # too many processes
            threading.Thread(target=self._return_if_well, daemon=True).start()

    def _return_if_well(self) -> None:
        first = self._options.endpoints[0]
        known = self.revision
        client = connect(self._options, first)
        try:
            # It passes through the log of etcd, as in `check_writable`.
            reply: Any = client.transaction({"failure": [_put(self._changed, b"")]})
        except Etcd3Exception, OSError:
            return
        finally:
            client.session.close()
        if self._problem(reply["header"], known):
            return

        with self._lock:
            endpoints = [endpoint for endpoint, _ in self._members]
            self._members.rotate(-endpoints.index(first))
            self._has_failed = True  # so that the watch moves too

    def close(self) -> None:
        """Closes the connections."""
        self._stop_watching()
        for _, client in list(self._members):
            client.session.close()

    def _read(self, name: str, kind: type[T]) -> _Found[T]:
        reply, _ = self._ask({"success": [_get(name)]})
        return _decode(_items(reply, 0), kind)

    def change_value(
        self,
        name: str,
        kind: type[T],
        update: Callable[[T | None], T | None],
        notifies: Callable[[], bool] = lambda: True,
        *,
        skip_read: bool = False,
    ) -> tuple[bool, T | None]:
        """Replaces a value by what `update` makes of it; None leaves it as it is.

        After `update`, `notifies` says whether to wake the nodes that watch for changes.
        With `skip_read`, the first swap expects what the previous change of `name` wrote.
        Returns (replaced, current value).
        """
        written = self._written.pop(name, None)
        found: _Found[T] = written if skip_read and written else self._read(name, kind)
        for _ in range(RACES_MAX):
            value = update(found.value)
            if value is None and found is written:  # only the store can refuse a change
                found = self._read(name, kind)
                continue
            if value is None:
                return False, found.value
            change, stored = _encode(value)
            writes = [_put(name, stored)]
            if notifies():
                writes.append(_put(self._changed, b""))
            transaction = {
                "compare": [
                    {"key": _base64(name), "target": "MOD", "mod_revision": found.revision}
                ],
                "success": writes,
                "failure": [_get(name)],
            }
            try:
                reply, sent_before = self._ask(transaction)
            except _Full:
                # etcd saves the change that fills it, but answers as if it had not.
                if self._read(name, kind).change == change:
                    return True, value
                raise
            if reply.get("succeeded"):
                self._written = {name: _Found(int(reply["header"]["revision"]), change, value)}
                return True, value
            found = _decode(_items(reply, 0), kind)
            if found.change == change:
                return True, value
            if sent_before:  # another process may have replaced the value after this one
                _fail("a member did not reply to a change", MAYBE_SAVED)
        _fail(f"{name} was changed by others {RACES_MAX} times in a row", "try again")

    def _ask(self, transaction: Json, *, alone: bool = False) -> tuple[Json, bool]:
        """Sends a transaction to one member after the other, until one replies.

        `alone`: the member may answer without the others. Returns the reply, and whether another
        member has got the transaction before, and may have carried it out.
        """
        self._check_first_endpoint()
        problems: dict[str, str] = {}
        doubt = f"; {MAYBE_SAVED}" if "compare" in transaction else ""
        begun_at = time.monotonic()
        first_wait = self._timeout.seconds
        # One attempt more than members: the first one may have restarted, and lost its connections.
        for _ in range(len(self._members) + 1):
            endpoint, client = self._members[0]
            known = self.revision  # replies to later requests may overtake this one
            try:
                reply: Any = client.transaction(transaction)
            except (Etcd3Exception, OSError) as error:  # OSError: of its HTTP library
                problems[endpoint] = _reason(error)
                if FULL in problems[endpoint]:
                    more = doubt if len(problems) > 1 else ""
                    raise _Full("etcd", IS_FULL, self._error_messages.full_etcd + more) from None
                if TOO_LARGE in problems[endpoint] and len(problems) == 1:
                    raise _TooLarge("etcd", problems[endpoint], "raise `--max-txn-ops`") from None
                if NEW_LEADER in problems[endpoint]:
                    continue
            else:
                if not (problem := self._problem(reply["header"], 0 if alone else known)):
                    return reply, bool(problems)
                problems[endpoint] = problem
            self._use_member_after(endpoint)
        self._refuse_lost_data({*problems.values()})
        text = ", ".join(f"{endpoint}: {problem}" for endpoint, problem in problems.items())
        remedy = (
            "check that a majority of its members are running, and check the network "
            "and the certificates"
        )
        if self._timeout.all_failed(begun_at, first_wait):
            remedy = f"it is slow or down; {remedy}{self._slow_remedy}"
        _fail(text, remedy + doubt)

    def _refuse_lost_data(self, problems: set[str]) -> None:
        """One member proves lost changes, since a majority has confirmed its reply.

        One member of another cluster may only be a wrong endpoint.
        """
        if LOST_CHANGES in problems:
            problem = LOST_CHANGES
        elif problems == {OTHER_CLUSTER}:
            problem = "it has been replaced by another etcd cluster"
        else:
            return
        error = CoordinationError("etcd", problem, self._error_messages.lost_etcd)
        error.is_damaged = True
        raise error

    def _problem(self, header: Json, revision_min: int) -> str:
        """Returns why a reply cannot be trusted, or an empty text.

        A store without the last changes would grant an epoch a second time.
        """
        cluster, revision = header["cluster_id"], int(header["revision"])
        with self._lock:
            if self._cluster not in ("", cluster):
                return OTHER_CLUSTER
            if revision < revision_min:
                return LOST_CHANGES
            self._cluster = cluster
            self.revision = max(revision, self.revision)
        return ""


def _encode(value: object) -> tuple[str, bytes]:
    """Returns the id of a new change, and what it stores."""
    change = secrets.token_hex(8)
    return change, msgspec.json.encode(_Stored(change, msgspec.Raw(msgspec.json.encode(value))))


def _stored(items: list[Json]) -> Stored:
    """Decodes the only record of a reply, if there is one."""
    if not items:
        return Stored()
    found = _decode(items, Record)
    return Stored(found.value, found.revision, b64decode(items[0]["value"]))


def _decode[T](items: list[Json], kind: type[T]) -> _Found[T]:
    """Decodes the only item of a reply, if there is one."""
    if not items:
        return _Found()
    (item,) = items
    try:
        stored = msgspec.json.decode(b64decode(item.get("value", "")), type=_Stored)
        value = msgspec.json.decode(stored.value, type=kind)
    except msgspec.MsgspecError as error:
        name = b64decode(item["key"]).decode()
        _fail(f"the value of {name!r} is corrupt ({error})", "restore a backup")
    return _Found(int(item["mod_revision"]), stored.change, value)


def connect(
    options: EtcdOptions, endpoint: str, timeout: StoreTimeout | None = None
) -> Etcd3Client:
    """Returns a client for one member. It connects at the first request."""
    scheme, host, port = split_endpoint(endpoint)
    timeouts: Any = (
        min(options.connect_timeout, SOCKET_SECONDS_MAX),
        min(options.request_timeout, SOCKET_SECONDS_MAX),
    )
    client = Etcd3Client(
        host,
        port,
        scheme,
        ca_cert=options.ca or None,
        cert_cert=options.cert or None,
        cert_key=options.key or None,
        timeout=timeouts,
        api_path=API,
    )
    adapter = EtcdAdapter(timeout)
    client.session.mount("http://", adapter)
    client.session.mount("https://", adapter)
    client.session.trust_env = False  # proxies of the environment are not meant for etcd
    client.session.headers.update(NEEDS_LEADER)
    return client


def _reason(error: Exception) -> str:
    """Returns the cause of a failed request; its text also names all layers of the client."""
    text = getattr(error, "detail_text", None) or str(error)
    try:
        reply = msgspec.json.decode(text)  # of etcd itself
        cause = str(reply.get("error") or reply["message"])  # the first one until etcd 3.5
    except msgspec.DecodeError, KeyError, TypeError:
        text = TLS_CODES.sub(": ", text.rpartition("Caused by ")[2])
        cause = text.rstrip("'\"): ").rpartition(": ")[2].strip("'\")( ")
        cause = TIMEOUT.sub(r"no reply within \1 s", cause)
    return cause[:REASON_CHARS_MAX]


def _fail(problem: str, remedy: str) -> NoReturn:
    raise CoordinationError("etcd", problem, remedy)


def _base64(text: str) -> str:
    return b64encode(text.encode()).decode()


def _get(name: str, **options: Any) -> Json:
    return {"request_range": {"key": _base64(name), **options}}


def _put(name: str, value: bytes) -> Json:
    return {"request_put": {"key": _base64(name), "value": b64encode(value).decode()}}


def _items(reply: Json, number: int) -> list[Json]:
    """Returns what the request with this number has found."""
    found: list[Json] = reply["responses"][number]["response_range"].get("kvs", [])
    return found
