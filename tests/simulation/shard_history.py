"""Replays the committed log of a shard on a model of the accounts, and checks all answers.

S1  An answered change is in the log exactly once, and a refused one never.
S2  Each change has seen the change before it. Reads and refusals are true at some moment between
    the call and its answer. So all calls are linearizable.
S3  A call for later is made only after its commit. A transfer arrives once. A timer runs once, not
    early, and not after it was replaced or cancelled, or its key was deleted. An exception loses
    neither. Transfers with `retry` between two keys arrive in order, and never count as failed.
S4  At rest, the sum is right, and each copy has the rows of the whole log, and no needless entries.
S5  The memory of a follower depends on its log, not on its age.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import defaultdict
from typing import Any, NamedTuple

from msgspec.msgpack import decode

from otp.durable.rows import Answer, Answered, Later, Mark, Remembered, Session, State, decode_row
from otp.durable.state import table as limits
from otp.durable.state.receipts import call_of, has_bit, is_receipt
from otp.durable.state.table import Name, Table
from otp.replication.messages import Entry, events_of
from tests.simulation.accounts import VAULT, Run
from tests.simulation.history import LogHistory, Violation

REMEMBER_SECONDS = 3600.0
SKEW_SECONDS_MAX = 0.5
"""The clocks of two nodes differ by at most so much."""


class Request(NamedTuple):
    """The call of a caller. It began when its key had `since` states."""

    id: int
    key: str
    method: str
    arguments: dict[str, Any]
    has_request_id: bool
    since: int


class ShardHistory(LogHistory):
    """The committed log of a shard, and all answers, as seen from outside."""

    def __init__(self) -> None:
        super().__init__()
        self.runs: dict[int, Run] = {}  # by number, also those that were never committed
        self.requests: dict[int, Request] = {}
        self.transfers: dict[int, tuple[str, int]] = {}  # on their way: receiver and amount
        self.timers: dict[int, tuple[str, float]] = {}  # that have not run: key and time
        self._states: dict[str, list[tuple[int, int]]] = defaultdict(lambda: [(0, 0)])
        self._last_run = self._deposited = 0
        self._applied: dict[int, int] = {}  # the run of each request
        self._answers: dict[int, Answer] = {}
        self._rows: dict[Name, Any] = {}
        self._positions: dict[Name, int] = {}  # of request ids and sessions
        self._later_ids: set[str] = set()
        self._marks = [0, 0]  # their positions
        self._needless = self._bytes_after_mark = 0
        self._laters_upto = [0]  # by position: the rows of calls for later, and the timers set

    # --- what is committed ---------------------------------------------------------------------

    def _committed(self, entry: Entry) -> None:
        rows = [decode_row(data) for data in events_of(entry)]
        self._laters_upto.append(self._laters_upto[-1])
        self._bytes_after_mark += limits.ENTRY_BYTES + sum(map(len, events_of(entry)))
        for number in self._new_runs(rows):
            self._apply(number, self.runs[number])
        for row in rows:
            self._add_row(row, entry.position)

    def _new_runs(self, rows: list[Any]) -> list[int]:
        """An entry has only the last state of a key. That leads to the runs before it."""
        ends = [decode(row.fields)["last"] for row in rows if isinstance(row, State) and row.fields]
        ends += [decode(row.body).get("closed_by", 0) for row in rows if isinstance(row, Later)]
        found = set()
        for end in ends:
            number = end
            while number > self._last_run:
                found.add(number)
                number = self.runs[number].before
        return sorted(found)

    def _apply(self, number: int, run: Run) -> None:
        last, balance = self._states[run.key][-1]
        if run.before != last:
            raise Violation(f"{run} is committed, but has not seen run {last}")
        self._last_run = number
        if run.method == "receive":
            to, amount = self.transfers.pop(run.id, ("", 0))
            if to != run.key:
                raise Violation(f"{run} is committed, but no such transfer is on its way")
            self._check_order(run, to)
            balance += amount
        elif run.method == "ring":
            key, at = self.timers.pop(run.id, ("", 0.0))
            if key != run.key or run.at < at - SKEW_SECONDS_MAX:
                raise Violation(f"{run} is committed, but no such timer is due")
        else:
            balance += self._apply_request(number, run, balance)
        self._states[run.key].append((0 if run.method == "close" else number, balance))

    def _check_order(self, run: Run, to: str) -> None:
        request = self.requests[run.id]
        for other in (self.requests[id] for id in self.transfers):
            is_same_line = other.key == request.key and self.transfers[other.id][0] == to
            are_ordered = request.arguments.get("retry") and other.arguments.get("retry")
            if is_same_line and are_ordered and self._applied[other.id] < self._applied[run.id]:
                raise Violation(f"{run} has overtaken {other}")

    def _apply_request(self, number: int, run: Run, balance: int) -> int:
        """Returns the change of the balance."""
        request = self.requests[run.id]
        if run.id in self._applied:
            raise Violation(f"{request} is committed twice")
        if run.id in self._answers:
            raise Violation(f"{request} is committed after its answer {self._answers[run.id]}")
        self._applied[run.id] = number
        amount: int = request.arguments.get("amount", 0)
        match run.method:
            case "deposit":
                self._deposited += amount
                return amount
            case "transfer":
                self.transfers[run.id] = (request.arguments["to"], amount)
                return -amount
            case "close":
                self.transfers[run.id] = (VAULT, balance)
                self.timers = {id: one for id, one in self.timers.items() if one[0] != run.key}
                return -balance
        name = request.arguments["name"]
        for id, (key, _) in list(self.timers.items()):
            if name and (key, self.requests[id].arguments["name"]) == (run.key, name):
                del self.timers[id]
        if run.method == "remind":
            self.timers[run.id] = (run.key, run.at + request.arguments["after"])
            self._laters_upto[-1] += 1
        return 0

    def _add_row(self, row: Any, position: int) -> None:
        match row:
            case State(key, fields):
                values = decode(fields) if fields else {"last": 0, "balance": 0}
                if (values["last"], values["balance"]) != self._states[key][-1]:
                    raise Violation(f"{key} is saved as {values}, not {self._states[key][-1]}")
                self._rows[State, key, ""] = row
                if not fields:
                    del self._rows[State, key, ""]
            case Session(front):
                self._rows[Session, "", front] = row
                self._positions[Session, "", front] = position
            case Remembered(key, id):
                self._rows[Remembered, key, id] = row
                self._positions[Remembered, key, id] = position
                if is_receipt(row):
                    self._drop_merged(row)
            case Later(key, id):
                if row.retry and row.has_failed:
                    raise Violation(f"{row} is no longer retried")
                self._rows[Later, key, id] = row
                self._later_ids.add(id)
                self._laters_upto[-1] += 1
            case Answered(key, id):
                self._rows.pop((Later, key, id), None)
                self._laters_upto[-1] += 1  # the next call in line may become due
            case Mark(upto):
                self._marks.append(position)
                self._needless, self._bytes_after_mark = upto, 0

    def _drop_merged(self, receipt: Remembered) -> None:
        for name, row in list(self._rows.items()):
            call = call_of(row)
            has_returned = call and call.stream == receipt.id and row.answer.failure is None
            if has_returned and has_bit(receipt, call.returned_bit):
                del self._rows[name]

    # --- calls ---------------------------------------------------------------------------------

    def called(self, key: str, method: str, arguments: dict[str, Any], has_id: bool) -> Request:
        """Records the first attempt of a caller."""
        id = len(self.requests) + 1
        self.requests[id] = Request(id, key, method, arguments, has_id, len(self._states[key]))
        return self.requests[id]

    def answered(self, request: Request, answer: Answer) -> None:
        """S1, S2: checks an answer when its caller gets it."""
        if self._answers.setdefault(request.id, answer) != answer:
            raise Violation(f"{request} got {self._answers[request.id]}, then {answer}")
        states = self._states[request.key][request.since - 1 :]
        run = self._applied.get(request.id)
        if answer.failure is not None:
            amount = request.arguments["amount"] if request.method == "transfer" else 0
            is_true = answer.failure.kind == "refused" and any(b < amount for _, b in states)
            if run is not None or not is_true:
                raise Violation(f"{request} got {answer.failure}; its run: {run}, states: {states}")
        elif request.method == "read":
            if (value := tuple(decode(answer.body))) not in states:
                raise Violation(f"{request} has read {value}, but the states were {states}")
        elif decode(answer.body) != run:
            raise Violation(f"{request} got run {decode(answer.body)}, but the log has {run}")

    def calls_later(self, later: Later, who: str) -> None:
        """S3: checks a call for later when it leaves its shard."""
        if later.id not in self._later_ids:
            raise Violation(f"{who} makes {later}, which is not committed")

    def failed_calls(self) -> list[tuple[str, str]]:
        """Returns the key and id of each call that waits for a person."""
        return [name[1:] for name, row in self._rows.items() if name[0] is Later and row.has_failed]

    def has_open_calls(self, until: float) -> bool:
        """Whether a transfer is on its way, or a timer is due before a time."""
        return bool(self.transfers) or any(at < until for _, at in self.timers.values())

    # --- copies --------------------------------------------------------------------------------

    def check_memory(self, table: Table, who: str) -> None:
        """S5: the heaps of a follower have nothing from before the last mark but one."""
        position = min(table.position, len(self))
        since = self._marks[bisect_right(self._marks, position) - 2]
        most = self._laters_upto[position] - self._laters_upto[max(0, since - 1)]
        if (found := max(len(table._due), len(table._swept_due))) > most:
            raise Violation(f"{who} keeps {found} calls for later, but its log has {most}")
        if len(table._ends) > 2 * len(table._rows):
            raise Violation(f"{who} keeps {len(table._ends)} ends of {len(table._rows)} rows")

    def check_at_rest(
        self, table: Table, first: int, now: float, who: str, *, writes: bool
    ) -> None:
        """S4: checks a copy whose log begins after `first`. `now` is its time of day."""
        rows = {name: decode_row(data) for name, (_, data) in table._rows.items()}
        for name in rows.keys() | self._rows.keys():
            row = self._rows.get(name)
            if isinstance(row, Session | Remembered) and now > row.at + REMEMBER_SECONDS:
                if isinstance(row, Remembered) and not row.digest:
                    continue  # a process that has just started keeps the ids of calls for later
                if not writes and self._positions[name] > self._needless:
                    continue  # only a sweep tells a follower what has expired
                row = None
            if rows.get(name) != row:
                raise Violation(f"{who} has other rows than the log")
        total = sum(decode(r.fields)["balance"] for r in rows.values() if isinstance(r, State))
        if total != self._deposited:
            raise Violation(f"{who} has a sum of {total}, but {self._deposited} were deposited")
        if (laters := sum(name[0] is Later for name in rows)) != len(self.timers):
            raise Violation(f"{who} has {laters} calls for later, but the timers are {self.timers}")
        if first != self._needless:
            raise Violation(f"the log of {who} begins after {first}, not {self._needless}")
        if self._bytes_after_mark > max(limits.LOG_BYTES_MIN, limits.LOG_FACTOR * table.row_bytes):
            raise Violation(f"{self._bytes_after_mark} bytes follow the last mark")
