"""Verify a question's export.zip, or a whole vote's vote.zip, without any of Ballot's code.

    python examples/verify.py export.zip [--fingerprints FILE]

Exit status: 0 verified, 1 a check failed, 2 unreadable, 3 something could not be checked.

Needs Python 3.15 and `cryptography`. Its checks of one export and its counts were written from
docs/spec and docs/elections/counting-methods.md alone. Its report and its check of a
whole vote were added with knowledge of Ballot's code. Change it only from those pages: code copied
from Ballot would share Ballot's mistakes.
"""

import argparse
import gc
import hashlib
import io
import json
import math
import re
import signal
import sys
import zipfile
import zlib
from base64 import b64decode
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from fractions import Fraction
from pathlib import Path
from typing import Any, NamedTuple

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey

MIB = 1024 * 1024
MAX_BYTES = 256 * MIB
MAX_EXPANSION = 100
MAX_BYTES_AT_ANY_EXPANSION = 8 * MIB
MAX_CANDIDATES = 1000
MAX_SEATS = 1000
MAX_RANKS = 1000
MAX_SCORE = 100
MAX_COMMUNITIES = 5
MAX_DECISION_LENGTH = 200
REQUIRED_COMMUNITIES = 3
USUAL_COMMUNITIES = 4
MAX_QUESTIONS = 100
MAX_MEEK_ITERATIONS = 100_000
PART_BYTES = 900_000
UNITS_PER_SHARE = 1000

Json = dict[str, Any]
Marks = tuple[tuple[str, ...], ...]
# The key of a ballot's line, and its marks. Scores are held as ranks, so that all ballots sort into
# normal form.
Ballot = tuple[str, Marks]
Pairwise = dict[str, dict[str, int]]

BLANK: Ballot = ("x", (("blank",),))
OVERVOTE: Ballot = ("x", (("overvote",),))
INFORMAL: Ballot = ("x", (("informal",),))
CATEGORIES = {BLANK: "blank", OVERVOTE: "overvoted", INFORMAL: "informal"}


class FailedError(Exception):
    """The file does not prove its result."""


class UnreadableError(Exception):
    """The file is not a well-formed export."""


class UncheckedError(Exception):
    """The file lacks evidence, or uses something that this program does not know."""


def check(condition: object, problem: str) -> None:
    if not condition:
        raise FailedError(problem)


def expect(condition: object, problem: str) -> None:
    if not condition:
        raise UnreadableError(problem)


def say(text: str) -> None:
    # Text from the file must not be able to forge a line of output, or to control the terminal.
    line = "".join(char if char.isprintable() else ascii(char)[1:-1] for char in text)
    encoding = sys.stdout.encoding or "utf-8"
    print(line.encode(encoding, "backslashreplace").decode(encoding))


# Encodings


def sha256(data: bytes) -> bytes:
    return hashlib.sha256(data).digest()


def compact(value: object, *, sort_keys: bool = False) -> bytes:
    return json.dumps(
        value, separators=(",", ":"), ensure_ascii=False, sort_keys=sort_keys
    ).encode()


def msgpack(value: object) -> bytes:
    match value:
        case None | bool():
            return {None: b"\xc0", False: b"\xc2", True: b"\xc3"}[value]
        case int() if -32 <= value < 128:
            return value.to_bytes(signed=True)
        case int() if value < 0:
            return tagged(value, {1: 0xD0, 2: 0xD1, 4: 0xD2, 8: 0xD3})
        case int():
            return tagged(value, {1: 0xCC, 2: 0xCD, 4: 0xCE, 8: 0xCF})
        case bytes():
            return tagged(len(value), {1: 0xC4, 2: 0xC5, 4: 0xC6}) + value
        case str():
            text = value.encode()
            head = (
                bytes([0xA0 + len(text)])
                if len(text) < 32
                else tagged(len(text), {1: 0xD9, 2: 0xDA, 4: 0xDB})
            )
            return head + text
        case list() | tuple():
            head = (
                bytes([0x90 + len(value)])
                if len(value) < 16
                else tagged(len(value), {2: 0xDC, 4: 0xDD})
            )
            return head + b"".join(map(msgpack, value))
        case dict():
            head = (
                bytes([0x80 + len(value)])
                if len(value) < 16
                else tagged(len(value), {2: 0xDE, 4: 0xDF})
            )
            return head + b"".join(msgpack(key) + msgpack(item) for key, item in value.items())
    raise UnreadableError(f"{value!r} cannot be hashed")


def tagged(number: int, tags_by_width: dict[int, int]) -> bytes:
    for width, tag in tags_by_width.items():
        if -(256**width) // 2 <= number < 256**width:
            return bytes([tag]) + number.to_bytes(width, signed=number < 0)
    raise UnreadableError("a number has more than 64 bits")


def check_signature(key: bytes, signature: bytes, message: bytes, subject: str) -> None:
    try:
        Ed25519PublicKey.from_public_bytes(key).verify(signature, message)
    except InvalidSignature, ValueError:
        raise FailedError(f"the signature of {subject} is not valid") from None


# The shapes of the files. Keys are in the order in which they are hashed. If absent or null, "key?"
# is left out and "key~" is null.

NATURAL = range(2**64)
POSITIVE = range(1, 2**64)
HEX = re.compile(r"(?:[0-9a-f]{2})*+")
BASE64 = re.compile(r"(?:[A-Za-z0-9+/]{4})*+(?:[A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=)?")

KINDS = {"v": "choice", "a": "approval", "r": "ranked", "s": "score"}
DECIMALS = {"fixed-4-truncate": 4, "fixed-5-truncate": 5}
NOT_IN_MEEK = ("quota", "arithmetic", "one_transfer_per_stage", "one_elected_per_stage")

# fmt: off
METHOD_KEYS = {
    "motion": "v", "plurality": "v", "approval": "a", "star": "s", "irv": "r", "schulze": "r",
    "stv-scottish-wigm": "r", "stv-minneapolis": "r", "stv-portland": "r", "stv-meek": "r",
}
RULES = {
    "overvote~": {"skip", "exhaust", "not-counted"}, "max_skipped_ranks~": NATURAL,
    "duplicate": {"skip"}, "eliminate": {"single", "batch"},
    "undeclared_write_ins_eliminated_first": bool,
    "stop": {"majority-of-continuing", "two-remain"},
    "tie": {"lot", "most-recent-difference-then-lot", "officers"},
    "winner~": {"most-votes", "most-approvals"}, "blank": {"reported"}, "quota?": {"droop-int"},
    "arithmetic?": set(DECIMALS), "transfer?": {"weighted-inclusive-gregory", "meek"},
    "one_transfer_per_stage?": bool, "one_elected_per_stage?": bool, "ties_allowed?": bool,
    "unranked?": {"tied-last"}, "strength?": {"winning votes"}, "variant?": str,
    "default_option?": str, "quorum?": object, "majority?": str, "threshold?": str,
    "max_score?": range(1, MAX_SCORE + 1), "finalist_ties?": {"match-ups"},
    "first_preference_required?": bool, "majorities?": [str], "quorums?": [str],
    "casting_vote?": {"after-majorities"}, "min_turnout?": str, "bloc?": bool,
    "vacant_seats?": bool,
}
CANDIDATE = {
    "id": str, "name": str, "party~": str, "write_in": bool, "none_of_the_above": bool,
    "about?": str,
}
CONTEST = {
    "id": str, "method": set(METHOD_KEYS), "candidates": [CANDIDATE], "rules": RULES,
    "seats": range(1, MAX_SEATS + 1), "max_ranks~": POSITIVE, "max_choices~": POSITIVE,
}
PAPER = {"key": str, "questions": [str], "codes": NATURAL, "codes_hash": BASE64, "title": str}
CODES = {
    "about?": str, "opens?": NATURAL, "closes?": NATURAL, "time_zone?": str, "paper?": PAPER,
    "officers?": [{"name": str, "token": BASE64}], "holders?": [{"name": str, "key": BASE64}],
    "long_about?": bool, "small_box?": {"set-aside"}, "paper_totals?": bool,
}
ELECTION = {
    "format": {f"ballot-election/{number}" for number in (1, 2, 3, 4, 5, 6)},
    "id": str, "title": str, "contest": CONTEST,
    "ballots": {"file": str, "kind": str, "count": NATURAL},
    "eligible~": NATURAL, "lot": str, "codes?": CODES, "slips?": NATURAL, "set_aside?": NATURAL,
    "changes?": {"withdrawn?": [str], "names?": [{"id": str, "name": str}]},
    "decisions?": [{"tied": [str], "winners": [str], "how": str}],
    "totals?": {"ballots": NATURAL, "votes": [(str, POSITIVE)]},
    "shares?": {"votes": NATURAL, "salt": HEX},
}
SIGNED_COUNT = {
    "key": str, "status": str,
    "count": {
        "community": str, "node": str, "position": NATURAL, "log": str, "hash": HEX, "at": NATURAL,
        "public_key": HEX, "signature": HEX,
    },
    "basis?": {"ballots": HEX, "eligible~": NATURAL, "lot": str, "voters?": HEX, "signature": HEX},
}
REPORT = {"envelopes": NATURAL, "parts": [BASE64], "refused": str, "ballots?": BASE64}
RESTORE = {"at": NATURAL, "backup_at~": NATURAL}
COUNTS = {
    "format": {"ballot-counts/1"}, "result": dict, "counts": dict, "alone?": bool,
    "restores?": {"community": str, "events": [RESTORE], "signature?": HEX},
    "opening?": {
        "added": [HEX], "removed": [HEX], "marks": [(BASE64, POSITIVE)],
        "reports": [{"community": str, "step": str, "report": REPORT, "signature": BASE64}],
    },
}
VOTER = {"voter": HEX, "key?": HEX, "ballot?": HEX, "replaces?": HEX, "signature?": HEX}
BALLOT = {"n": POSITIVE, "v?": [str], "a?": [str], "r?": [[str]], "s?": dict, "x?": str, "p?": str}
# fmt: on

ZIP_START = b"PK\x03\x04"
FIRST_NAME = slice(30, 100)  # these bytes of a zip file begin with the name of its first entry
REQUIRED_FILES = {"election.json", "ballots.jsonl", "counts.json"}
OPTIONAL_FILES = {"members.jsonl", "voters.jsonl"}
QUESTION_FILES = [f"{number}.zip" for number in range(1, MAX_QUESTIONS + 1)]
VOTE = {"format": {"ballot-vote-export/1"}}


def shaped(value: Any, shape: Any, where: str) -> Any:
    """Validate a value, and return it with only the keys of its shape, in their order."""
    if type(value) is shape or shape is object:
        return value

    # Most values are lists of marks, which this tests for faster than a pattern would.
    if type(value) is type(shape) is list:
        return [item if type(item) is shape[0] else shaped(item, shape[0], where) for item in value]

    match shape:
        case tuple() if isinstance(value, list) and len(value) == len(shape):
            return [shaped(item, part, where) for item, part in zip(value, shape, strict=True)]
        case dict() if isinstance(value, dict):
            return shaped_object(value, shape, where)
        case set() if isinstance(value, str):
            # A newer version of Ballot may have added this value.
            if value not in shape:
                raise UncheckedError(f"{where} has the unknown value {value!r}")
            return value
        case re.Pattern() if isinstance(value, str) and shape.fullmatch(value):
            return value
        case range() if type(value) is int:
            expect(value in shape, f"{where} must be between {shape[0]} and {shape[-1]}")
            return value
    raise UnreadableError(f"{where} is missing or malformed")


def shaped_object(value: Json, shape: Json, where: str) -> Json:
    fields = {}
    for key, part in shape.items():
        name = key.rstrip("?~")
        if name == key or value.get(name) is not None:
            fields[name] = shaped(value.get(name), part, f"{where}: {name}")
        elif key.endswith("~"):
            fields[name] = None
    return fields


# Reading an export


def read_zip(source: Path | bytes) -> dict[str, bytes]:
    try:
        if isinstance(source, Path) and source.is_dir():
            raise UnreadableError("this is a folder; use the zip file, without unpacking it")
        size = len(source) if isinstance(source, bytes) else source.stat().st_size
        expect(size <= MAX_BYTES, f"the file is larger than {MAX_BYTES // MIB} MiB")
        with (
            io.BytesIO(source) if isinstance(source, bytes) else source.open("rb") as file,
            zipfile.ZipFile(file) as archive,
        ):
            check_entries(archive.infolist(), size)
            file.seek(0)
            check_complete(file.read(FIRST_NAME.stop), archive.namelist())
            # Asking for the declared size bounds the memory even if an entry lies about it.
            return {
                entry.filename: archive.open(entry).read(entry.file_size + 1)
                for entry in archive.infolist()
            }
    except zipfile.BadZipFile as error:
        raise UnreadableError(f"not a readable zip file ({error}); download it again") from None
    except (OSError, EOFError, ValueError, OverflowError, RuntimeError, zlib.error) as error:
        raise UnreadableError(f"not a readable zip file ({error})") from None


def check_complete(start: bytes, names: list[str]) -> None:
    # If a vote.zip has lost its end, zipfile opens the last complete question inside it instead.
    if start.startswith(ZIP_START):
        is_listed = start[FIRST_NAME].startswith(tuple(name.encode() for name in names))
        expect(is_listed, "the zip file is incomplete; download it again")


def check_entries(entries: list[zipfile.ZipInfo], size: int) -> None:
    names = {entry.filename for entry in entries}
    expect(len(names) == len(entries), "the zip file has a name twice")
    if "vote.json" in names:
        expect(len(names) > 1, "the zip file has no question")
        allowed = {"vote.json", *QUESTION_FILES}
    else:
        expect(not names or not names <= {*QUESTION_FILES}, "the zip file lacks vote.json")
        lacking = sorted(REQUIRED_FILES - names)
        expect(not lacking, f"the zip file lacks {', '.join(lacking)}")
        allowed = REQUIRED_FILES | OPTIONAL_FILES

    for entry in entries:
        expect(entry.filename in allowed, f"{entry.filename} does not belong in an export")
        expect(
            entry.compress_type in (zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED),
            f"{entry.filename} is neither stored nor deflated",
        )

    unpacked = sum(entry.file_size for entry in entries)
    limit = max(MAX_BYTES_AT_ANY_EXPANSION, MAX_EXPANSION * size)
    expect(unpacked <= MAX_BYTES, f"the file unpacks to more than {MAX_BYTES // MIB} MiB")
    expect(unpacked <= limit, f"the file unpacks to more than {MAX_EXPANSION} times its size")


def unique_keys(pairs: list[tuple[str, Any]]) -> Json:
    # Programs disagree on which of two equal keys counts, so another one could show what was never
    # verified.
    fields = dict(pairs)
    if len(fields) < len(pairs):
        raise ValueError("an object has a key twice")
    return fields


DECODER = json.JSONDecoder(object_pairs_hook=unique_keys, parse_float=int, parse_constant=int)


def parse(data: bytes, where: str) -> Any:
    try:
        return DECODER.decode(data.decode())
    except ValueError as error:
        raise UnreadableError(f"{where} is not valid JSON: {error}") from None


def read_lines(files: dict[str, bytes], name: str, shape: Json) -> Iterator[tuple[str, Json]]:
    for number, line in enumerate(io.BytesIO(files.get(name, b"")), 1):
        if line.strip():
            where = f"{name}, line {number}"
            yield where, shaped(parse(line, where), shape, where)


def read_election(data: bytes) -> Json:
    document = parse(data, "election.json")
    election: Json = shaped(document, ELECTION, "election.json")
    if election["format"] == "ballot-election/6":
        election["edition"] = shaped(document.get("edition"), range(2, 3), "election.json: edition")

    # Other unknown fields are ignored, but a rule could change the count.
    if unknown := without(document["contest"]["rules"], (key.rstrip("?~") for key in RULES)):
        raise UncheckedError(f"election.json has the unknown rule {unknown[0]!r}")
    return election


class Contest:
    """The question as it was sealed, and the ballots that it allows."""

    def __init__(self, fields: Json) -> None:
        self.method: str = fields["method"]
        self.rules: Json = fields["rules"]
        self.seats: int = fields["seats"]
        self.key = METHOD_KEYS[self.method]

        self.candidates: dict[str, Json] = {
            candidate["id"]: candidate for candidate in fields["candidates"]
        }
        expect(len(self.candidates) == len(fields["candidates"]), "two candidates have the same id")
        expect(
            1 <= len(self.candidates) <= MAX_CANDIDATES,
            f"a contest needs 1 to {MAX_CANDIDATES} candidates",
        )

        self.options = [c for c, each in self.candidates.items() if each["none_of_the_above"]]
        self.max_score: int = self.rules.get("max_score", 5)
        self.max_ranks: int = fields["max_ranks"] or MAX_RANKS
        self.max_choices: int = fields["max_choices"] or (
            self.seats if self.method == "plurality" else len(self.candidates)
        )

    def validate_rules(self) -> None:
        rules, motion = self.rules, self.method == "motion"
        only_lists = motion and "threshold" not in rules and "quorum" not in rules
        allowed = {
            "overvote": self.key != "r" or rules["overvote"] != "not-counted",
            "stop": rules["stop"] != "two-remain" or not self.method.startswith("stv-"),
            "tie": rules["tie"] != "officers" or self.key in ("v", "a"),
            "default_option": rules.get("default_option") in self.candidates,
            "majorities": only_lists,
            "quorums": only_lists,
            "min_turnout": not motion,
            "transfer": (rules.get("transfer") == "meek") == (self.method == "stv-meek"),
        }
        for name, fits in allowed.items():
            expect(fits or not rules.get(name), f"the rule {name} does not fit this contest")
        expect(self.seats == 1 or self.method not in ("irv", "motion"), "too many seats")
        if "bloc" in rules:
            expect(self.method == "star" and self.seats > 1, "the rule bloc does not fit")
        if self.method == "stv-meek":
            expect(
                rules.keys().isdisjoint(NOT_IN_MEEK)
                and rules["eliminate"] != "batch"
                and not rules["undeclared_write_ins_eliminated_first"],
                "a rule does not fit Meek's method",
            )

    def validate_edition(self, has_edition: bool) -> None:
        default = self.rules.get("default_option") if self.method == "schulze" else None
        due = has_edition and self.seats > 1 and set(self.options) - {default}
        expect(
            self.rules.get("vacant_seats") is (True if due else None),
            "the rule vacant_seats does not fit this contest",
        )

    def validate_changes(self, changes: Json) -> None:
        withdrawn = changes.get("withdrawn", [])
        changed = {*withdrawn, *(entry["id"] for entry in changes.get("names", []))}
        expect(changed <= self.candidates.keys(), "a change names an unknown candidate")
        expect(not changed or self.method != "motion", "a motion cannot be changed")

        people = self.candidates.keys() - {*self.options, self.rules.get("default_option", "")}
        expect(len(set(withdrawn)) == len(withdrawn), "a candidate withdrew twice")
        expect(not withdrawn or set(withdrawn) < people, "an option that must remain was withdrawn")

    def read_ballots(self, files: dict[str, bytes], name: str) -> Counter[Ballot]:
        ballots: Counter[Ballot] = Counter()
        for where, line in read_lines(files, name, BALLOT):
            check("p" not in line, f"{where} has a precinct, which nobody signed")
            try:
                ballots[self.ballot_of_line(line)] += line["n"]
            except UnreadableError as error:
                raise UnreadableError(f"{where}: {error}") from None
        return ballots

    def ballot_of_line(self, line: Json) -> Ballot:
        expect(set(line) in ({"n", "x"}, {"n", self.key}), f"a ballot needs either {self.key} or x")
        if "x" in line:
            ballot = ("x", ((line["x"],),))
            expect(ballot in CATEGORIES, "x must be blank, overvote or informal")
            return ballot

        marks = line[self.key]
        if self.key == "r":
            return self.ranked(marks)

        expect(all(c in self.candidates for c in marks), "unknown candidate")
        if self.key == "s":
            valid = all(type(s) is int and 0 <= s <= self.max_score for s in marks.values())
            expect(valid, f"scores must be between 0 and {self.max_score}")
            return self.scored(marks)

        expect(len(set(marks)) == len(marks), "a candidate is chosen twice")
        return OVERVOTE if len(marks) > self.max_choices else (self.key, (tuple(sorted(marks)),))

    def ballot_of_envelope(self, content: bytes) -> Ballot:
        if len(content) != len(self.candidates):
            return INFORMAL
        if not any(content):
            return BLANK

        marks = {c: byte for c, byte in zip(self.candidates, content, strict=True) if byte}
        if self.key == "r":
            ranks = [[c for c in marks if marks[c] == byte] for byte in sorted(set(marks.values()))]
            return INFORMAL if len(ranks) > self.max_ranks else ("r", normal_ranks(ranks))
        if self.key == "s":
            return INFORMAL if max(content) > self.max_score else self.scored(marks)
        return (
            INFORMAL
            if max(content) > 1 or len(marks) > self.max_choices
            else (self.key, (tuple(sorted(marks)),))
        )

    def ranked(self, ranks: list[list[str]]) -> Ballot:
        expect(len(ranks) <= self.max_ranks, "too many ranks")
        expect(max(map(len, ranks), default=0) <= len(self.candidates) + 1, "too many marks")
        marked = {c for rank in ranks for c in rank if c != "*" or len(rank) == 1}
        expect(marked <= self.candidates.keys(), "unknown candidate")
        return "r", normal_ranks(ranks)

    def scored(self, scores: dict[str, int]) -> Ballot:
        ranks: list[list[str]] = [[] for _ in range(self.max_score)]
        for candidate, score in scores.items():
            if score:
                ranks[self.max_score - score].append(candidate)
        return "s", normal_ranks(ranks)

    def scores(self, marks: Marks) -> dict[str, int]:
        return {c: self.max_score - place for place, rank in enumerate(marks) for c in rank}

    def normal_line(self, ballot: Ballot, number: int) -> bytes:
        key, marks = ballot
        value: object = marks
        if key == "x":
            value = marks[0][0]
        elif key == "s":
            value = self.scores(marks)
        elif key != "r":
            value = marks[0]
        return compact({"n": number, key: value}) + b"\n"


def normal_ranks(ranks: list[list[str]]) -> Marks:
    marks = [tuple(sorted(rank)) for rank in ranks]
    while marks and not marks[-1]:
        marks.pop()
    return tuple(marks)


class Export:
    """The content of a readable export. None of it is proven yet."""

    def __init__(self, files: dict[str, bytes]) -> None:
        expect("vote.json" not in files, "a vote cannot contain another vote")
        self.files = files
        self.election = read_election(files["election.json"])
        self.contest = Contest(self.election["contest"])
        self.contest.validate_rules()
        self.contest.validate_edition("edition" in self.election)
        self.contest.validate_changes(self.election.get("changes", {}))

        self.codes: Json = self.election.get("codes", {})
        self.holders = {
            holder["name"]: b64decode(holder["key"]) for holder in self.codes.get("holders", [])
        }
        self.totals: Json = self.election.get("totals", {"ballots": 0, "votes": []})
        self.by_share = "shares" in self.election
        self.salt = bytes.fromhex(self.election["shares"]["salt"]) if self.by_share else b""

        self.evidence: Json = shaped(
            parse(files["counts.json"], "counts.json"), COUNTS, "counts.json"
        )
        self.notes = shaped(self.evidence["result"].get("notes"), [str], "counts.json: notes")
        self.signed: dict[str, Json] = {}
        for name, entry in self.evidence["counts"].items():
            if not isinstance(entry, str):
                self.signed[name] = shaped(entry, SIGNED_COUNT, f"counts.json: {name}")

        self.ballots = self.contest.read_ballots(files, "ballots.jsonl")
        self.members = self.contest.read_ballots(files, "members.jsonl")
        self.voters = list(read_lines(files, "voters.jsonl", VOTER))
        self.validate_ballots()
        if "totals" in self.election:
            self.validate_totals()

    def validate_ballots(self) -> None:
        description = {
            "file": "ballots.jsonl",
            "kind": KINDS[self.contest.key],
            "count": self.ballots.total(),
        }
        for name, value in description.items():
            expect(
                self.election["ballots"][name] == value,
                f"election.json: ballots: {name} should be {value}",
            )

        expect(
            self.by_share == ("members.jsonl" in self.files),
            "members.jsonl belongs in every vote by share, and in no other",
        )
        expect(not (self.by_share and self.holders), "a secret vote cannot be by share")

    def validate_totals(self) -> None:
        allowed = (
            self.contest.method in ("plurality", "approval")
            and self.codes.get("paper_totals")
            and not self.by_share
        )
        expect(allowed, "this vote does not allow paper totals")

        ballots, votes = self.totals["ballots"], dict(self.totals["votes"])
        expect(
            [c for c, _ in self.totals["votes"]] == sorted(votes),
            "the paper totals are unsorted or repeat a candidate",
        )
        expect(
            votes.keys() <= self.contest.candidates.keys(),
            "the paper totals have an unknown candidate",
        )
        possible = (
            max(votes.values(), default=0)
            <= ballots
            <= sum(votes.values())
            <= ballots * self.contest.max_choices
        )
        expect(possible, f"the paper totals cannot come from {ballots} ballots")
        expect(ballots <= self.election.get("slips", 0), "the paper totals exceed the slips")

    def definition_hash(self) -> bytes:
        if "codes" in self.election:
            roll = "shares" if self.by_share else "codes"
        else:
            roll = "open" if self.election["eligible"] is None else "listed"

        secrecy = "secret" if self.holders else "named"
        definition = {
            "title": self.election["title"],
            "contest": self.election["contest"],
            "secrecy": secrecy,
            "roll": roll,
        }
        definition |= self.codes
        if "edition" in self.election:
            definition["edition"] = self.election["edition"]
        return sha256(msgpack(definition))

    def basis(self) -> Json:
        lines = b"".join(
            self.contest.normal_line(ballot, self.ballots[ballot])
            for ballot in sorted(self.ballots)
        )
        basis = {
            "ballots": sha256(lines + self.salt).hex(),
            "eligible": self.election["eligible"],
            "lot": self.election["lot"],
        }
        if "voters.jsonl" in self.files:
            basis["voters"] = sha256(self.files["voters.jsonl"]).hex()
        return basis


# What all counts share


class Count:
    """The inputs of a count after withdrawals, and the result that a method fills in."""

    def __init__(self, export: Export, ballots: Counter[Ballot]) -> None:
        withdrawn = set(export.election.get("changes", {}).get("withdrawn", []))
        self.export = export
        self.contest = export.contest
        self.rules = export.contest.rules
        self.candidates = [c for c in export.contest.candidates if c not in withdrawn]
        self.options = export.contest.options if self.rules.get("vacant_seats") else []
        # Each option and each copy so far, with the option's id and its own number.
        self.copies = {option: (option, 1) for option in self.options}
        self.next_copy: dict[str, str] = {}

        ballots = withdraw(ballots, withdrawn) if withdrawn else ballots
        self.marked = {marks: n for (key, marks), n in ballots.items() if key != "x"}
        self.seed = (
            export.election["lot"]
            or sha256(msgpack(sorted((*ballot, n) for ballot, n in ballots.items()))).hex()[:16]
        )

        self.result: Json = {
            "winners": [],
            "tally": None,
            "rounds": [],
            "ties": [],
            "quota": None,
            "pairwise": None,
            "order": [],
        }
        self.result.update(ballots=ballots.total() + export.totals["ballots"], votes=0)
        self.result.update({category: ballots[ballot] for ballot, category in CATEGORIES.items()})

    def draw(self, candidates: Iterable[str], label: str) -> list[str]:
        return sorted(
            candidates, key=lambda candidate: sha256(f"{self.seed}\0{label}\0{candidate}".encode())
        )

    def beaten(self, pairwise: Pairwise) -> list[str]:
        return [
            c
            for c in without(self.candidates, self.options)
            if any(pairwise[option][c] > pairwise[c][option] for option in self.options)
        ]

    def add_copies(self, elected: list[str]) -> list[str]:
        """Return the copies that join after these winners."""
        if len(self.result["winners"]) == self.contest.seats:
            return []

        added = []
        for winner in [c for c in elected if c in self.copies]:
            option, number = self.copies[winner]
            copy = f"{option}#{number + 1}"
            while copy in self.candidates:
                copy += "#"
            self.copies[copy] = (option, number + 1)
            self.next_copy[winner] = copy
            added.append(copy)
        return added

    def with_copies(self, preferences: list[str]) -> Iterator[str]:
        """Yield the preferences lazily, so that they include copies which join in the meantime."""
        for preference in preferences:
            candidate: str | None = preference
            while candidate is not None:
                yield candidate
                candidate = self.next_copy.get(candidate)

    def record_tie(
        self, number: int, tied: list[str], outcome: str, chosen: list[str], by: str
    ) -> None:
        self.result["ties"].append(
            {"round": number, "candidates": tied, "outcome": outcome, "chosen": chosen, "by": by}
        )

    def record_round(self, tally: Mapping[str, object], exhausted: object) -> Json:
        number = len(self.result["rounds"]) + 1
        record = {
            "round": number,
            "tally": tally,
            "exhausted": exhausted,
            "eliminated": [],
            "elected": [],
            "transfers": [],
        }
        self.result["rounds"].append(record)
        return record


def withdraw(ballots: Counter[Ballot], withdrawn: set[str]) -> Counter[Ballot]:
    remaining: Counter[Ballot] = Counter()
    for (key, marks), number in ballots.items():
        ranks = []
        for rank in marks:
            kept = tuple(c for c in rank if key == "x" or c not in withdrawn)
            if key != "r" or kept == rank or kept not in ((), ("*",)):
                ranks.append(kept)
        remaining[key, tuple(ranks)] += number
    return remaining


def without(candidates: Iterable[str], others: Iterable[str]) -> list[str]:
    excluded = set(others)
    return [c for c in candidates if c not in excluded]


def descending(candidates: Iterable[str], values: Mapping[str, int]) -> list[str]:
    return sorted(candidates, key=lambda candidate: -values[candidate])


def split_at(
    place: int, group: list[str], values: Mapping[str, int]
) -> tuple[list[str], list[str]]:
    """Return those above and those at the value of a place, counted from 1."""
    value = values[descending(group, values)[place - 1]]
    return [c for c in group if values[c] > value], [c for c in group if values[c] == value]


def apply_decision(count: Count) -> None:
    if "undecided" not in count.result:
        return

    tied, seats = count.result["undecided"]["candidates"], count.result["undecided"]["seats"]
    for decision in reversed(count.export.election.get("decisions", [])):
        winners = [c for c in tied if c in decision["winners"]]
        fits = (
            set(decision["tied"]) == set(tied) and len(winners) == len(decision["winners"]) == seats
        )
        if fits and 1 <= len(decision["how"].strip()) <= MAX_DECISION_LENGTH:
            count.result["winners"] += winners
            count.record_tie(1, tied, "elected", winners, "officers")
            count.result["ties"][-1]["how"] = decision["how"]
            del count.result["undecided"]
            return


# Numbers in rules

NUMBER = r"\d+(?:\.\d+)?"
DIVISOR = r"0*[1-9]\d*"
FRACTION = rf"\d+/{DIVISOR}|{NUMBER} ?%"
WORDS = r"(?: .*)?"


def match_rule(pattern: str, rule: object) -> re.Match[str]:
    found = re.fullmatch(pattern, " ".join(str(rule).lower().split()))
    if not found:
        raise UncheckedError(f"the rule {rule!r} has an unknown form")
    return found


def fraction_of(text: str) -> Fraction:
    return Fraction(text[:-1]) / 100 if text.endswith("%") else Fraction(text)


def quorum_of(count: Count) -> int:
    eligible: int = count.export.election["eligible"] or 0
    root = rf"(?:(\d+) ?\* ?)?sqrt\(\w+\)(?: ?/ ?({DIVISOR}))?"
    fraction, factor, divisor, number = match_rule(
        rf"(?:({FRACTION})|{root}|({NUMBER})){WORDS}", count.rules.get("quorum", 0)
    ).groups()
    if fraction:
        return math.ceil(fraction_of(fraction) * eligible)
    if number:
        return math.ceil(Fraction(number))

    # The divisor is an integer, so rounding the root up first gives the exact answer without
    # floats.
    square = int(factor or 1) ** 2 * eligible
    return math.ceil(Fraction(math.isqrt(square - 1) + 1, int(divisor or 1))) if square else 0


class Requirement(NamedTuple):
    more_than: bool
    fraction: Fraction
    of_all: bool
    unit: str

    def reached(self, number: int, base: int) -> bool:
        needed = self.fraction * base
        return number > needed if self.more_than else number >= needed and number > 0


def requirement_of(rule: str) -> Requirement:
    more_than, fraction, of_all, unit = match_rule(
        rf"(more than )?({FRACTION}) of (?:the )?(all )?(votes|members)", rule
    ).groups()
    return Requirement(bool(more_than), fraction_of(fraction), bool(of_all), unit)


class Turnout:
    """Who has voted and who could, in both units."""

    def __init__(self, count: Count) -> None:
        self.count = count
        election = count.export.election
        all_votes = election["shares"]["votes"] if count.export.by_share else election["eligible"]
        self.everybody = {"votes": all_votes, "members": election["eligible"]}
        self.cast = {"votes": count.result, "members": count.result.get("members", count.result)}

    def has_quorum(self, rule: str) -> bool | None:
        """Return None if the base is unknown."""
        if len(rule.split()) == 2:
            number, unit = match_rule(r"(\d+) (votes|members)", rule).groups()
            scale = UNITS_PER_SHARE if unit == "votes" and self.count.export.by_share else 1
            return bool(self.cast[unit]["ballots"] >= int(number) * scale)

        quorum = requirement_of(rule)
        base = self.everybody[quorum.unit]
        return None if base is None else quorum.reached(self.cast[quorum.unit]["ballots"], base)


def apply_min_turnout(count: Count) -> None:
    if "min_turnout" not in count.rules:
        return

    reached = Turnout(count).has_quorum(count.rules["min_turnout"])
    count.result["quorum_check"] = {True: "reached", False: "missed", None: "unknown"}[reached]
    if not reached:
        count.result.update(winners=[], ties=[], order=[], rounds=count.result["rounds"][:1])
        count.result.pop("undecided", None)
        for record in count.result["rounds"]:
            tally = {c: record["tally"][c] for c in count.candidates}
            record.update(tally=tally, elected=[], eliminated=[], transfers=[])


# Plurality, approval and motions


def tally_choices(count: Count) -> dict[str, int]:
    paper = dict(count.export.totals["votes"])
    tally = {c: paper.get(c, 0) for c in count.candidates}
    count.result["votes"] = min(count.export.totals["ballots"], sum(tally.values()))
    count.result["blank"] += count.export.totals["ballots"] - count.result["votes"]

    for (chosen,), number in count.marked.items():
        count.result["votes" if chosen else "blank"] += number
        for candidate in chosen:
            tally[candidate] += number

    count.result["tally"] = tally
    return tally


def count_choices(count: Count) -> None:
    tally, seats = tally_choices(count), count.contest.seats
    order = [c for c in descending(tally, tally) if tally[c]]
    order = [c for c in order if all(tally[c] >= tally[option] for option in count.options)]
    if len(order) <= seats or tally[order[seats - 1]] > tally[order[seats]]:
        count.result["winners"] = order[:seats]
        return

    winners, tied = split_at(seats, order, tally)
    free = seats - len(winners)
    if count.rules["tie"] == "officers":
        count.result.update(winners=winners, undecided={"candidates": tied, "seats": free})
    else:
        drawn = count.draw(tied, "1 elected")[:free]
        count.record_tie(1, tied, "elected", drawn, "lot")
        count.result["winners"] = winners + drawn


class Motion:
    def __init__(self, count: Count) -> None:
        tally_choices(count)
        self.count = count
        self.yes, self.no = self.answer("yes"), self.answer("no")
        self.turnout = Turnout(count)

        rules = list(count.rules.get("majorities", []))
        if "threshold" in count.rules:
            rules.append(
                match_rule(f"({FRACTION}){WORDS}", count.rules["threshold"])[1] + " of votes"
            )
        self.majorities = [requirement_of(rule) for rule in rules or ["more than 1/2 of votes"]]

    def answer(self, word: str) -> str:
        for candidate in self.count.candidates:
            meaning = candidate.lower()
            if meaning not in ("yes", "no", "abstain"):
                meaning = self.count.contest.candidates[candidate]["name"].lower()
            if meaning == word:
                return candidate
        raise UnreadableError(f"the motion lacks the answer {word}")

    def yes_and_no(self, unit: str) -> tuple[int, int]:
        tally = self.turnout.cast[unit]["tally"]
        return tally[self.yes], tally[self.no]

    def has_majority(self, majority: Requirement) -> bool | None:
        yes, no = self.yes_and_no(majority.unit)
        base = self.turnout.everybody[majority.unit] if majority.of_all else yes + no
        return None if base is None else majority.reached(yes, base)

    def measurable(self) -> bool:
        return None not in [
            *map(self.has_majority, self.majorities),
            *map(self.turnout.has_quorum, self.count.rules.get("quorums", [])),
        ]

    def tie(self) -> Json:
        return {"undecided": {"candidates": [self.yes, self.no], "seats": 1}}

    def decide(self, *, casting_vote: bool) -> Json:
        quorums = [f"{quorum_of(self.count)} members", *self.count.rules.get("quorums", [])]
        if not self.measurable() or not all(map(self.turnout.has_quorum, quorums)):
            return {}

        missed = [majority for majority in self.majorities if not self.has_majority(majority)]
        yes, no = self.yes_and_no(
            "members"
            if all(majority.unit == "members" for majority in self.majorities)
            else "votes"
        )
        if not missed and yes > no:
            return {"winners": [self.yes]}
        if (
            casting_vote
            and yes == no > 0
            and not any(
                majority.of_all or majority.fraction > Fraction(1, 2) for majority in missed
            )
        ):
            return self.tie()
        return {"winners": [self.no]} if any(self.yes_and_no("votes")) else {}


def count_motion(count: Count, *, corrected: bool) -> None:
    motion, rules = Motion(count), count.rules
    officers = rules["tie"] == "officers"
    older_rule = (
        officers
        and (rules.get("majorities") or rules.get("quorums"))
        and not rules.get("casting_vote")
    )
    yes, no = motion.yes_and_no("votes")
    tied = yes == no > 0

    if not older_rule or (corrected and tied and motion.measurable()):
        count.result.update(motion.decide(casting_vote=officers))
        return

    count.result.update(motion.decide(casting_vote=False))
    if tied:
        count.result.update(motion.tie())


# IRV and STV


def read_ranking(marks: Marks, rules: Json) -> tuple[list[str], bool]:
    """Return the preferences, and whether the reading met an overvote."""
    preferences: list[str] = []
    skipped, overvoted = 0, False
    for rank in marks:
        skipped = 0 if rank else skipped + 1
        if rules["max_skipped_ranks"] is not None and skipped > rules["max_skipped_ranks"]:
            break
        if len(rank) <= 1:
            preferences += rank
            continue

        overvoted = True
        if rules["overvote"] != "skip":
            break
    return list(dict.fromkeys(preferences)), overvoted


def classify_ranking(count: Count, marks: Marks, number: int) -> list[str]:
    """Add ballots to their category, and return their preferences."""
    preferences, overvoted = read_ranking(marks, count.rules)
    if preferences:
        count.result["votes"] += number
    elif overvoted:
        count.result["overvoted"] += number
    elif any(marks) and count.rules.get("first_preference_required"):
        count.result["informal"] += number
    else:
        count.result["blank"] += number
    return preferences


def extremes(group: list[str], tally: Mapping[str, int], outcome: str) -> list[str]:
    return split_at(len(group) if outcome == "eliminated" else 1, group, tally)[1]


def break_tie(count: Count, tied: list[str], outcome: str) -> str:
    """Pick a candidate in the round that was recorded last."""
    if len(tied) == 1:
        return tied[0]

    left, rounds = tied, count.result["rounds"]
    if count.rules["tie"] == "most-recent-difference-then-lot":
        for earlier in reversed(rounds[:-1]):
            left = extremes(left, dict.fromkeys(left, -1) | earlier["tally"], outcome)

    picked = count.draw(left, f"{len(rounds)} {outcome}")[0]
    by = "lot" if len(left) > 1 else "most-recent-difference"
    count.record_tie(len(rounds), tied, outcome, [picked], by)
    return picked


@dataclass(slots=True)
class Bundle:
    """Identical ballots. Nobody returns to the race, so each preference is read only once."""

    preferences: Iterator[str]
    number: int
    value: int


class Rounds:
    """Piles of ballots. Votes are in units of the last decimal, so // is the rules' `cut`."""

    def __init__(self, count: Count, decimals: int) -> None:
        self.count = count
        self.rules = count.rules
        self.one: int = 10**decimals
        self.scottish = count.contest.method == "stv-scottish-wigm"
        self.tally = dict.fromkeys(count.candidates, 0)
        self.piles: dict[str, list[Bundle]] = {c: [] for c in count.candidates}
        self.continuing = list(count.candidates)
        self.free = count.contest.seats

        for marks, number in count.marked.items():
            if preferences := classify_ranking(count, marks, number):
                bundle = Bundle(count.with_copies(preferences), number, self.one)
                self.piles[preferences[0]].append(bundle)
                self.tally[preferences[0]] += number * self.one
        self.exhausted: int = (count.result["blank"] + count.result["overvoted"]) * self.one
        self.begin_round()

    def begin_round(self) -> None:
        tally = {c: Fraction(votes, self.one) for c, votes in self.tally.items()}
        self.round = self.count.record_round(tally, Fraction(self.exhausted, self.one))

    def barred(self) -> list[str]:
        write_ins = [
            c for c in self.continuing if self.count.contest.candidates.get(c, {}).get("write_in")
        ]
        return (
            write_ins
            if self.rules["undeclared_write_ins_eliminated_first"] and write_ins != self.continuing
            else []
        )

    def pick(self, candidates: list[str], outcome: str) -> str:
        return break_tie(self.count, extremes(candidates, self.tally, outcome), outcome)

    def elect(self, candidates: list[str]) -> list[str]:
        elected = descending(candidates, self.tally)
        self.round["elected"] += elected
        self.count.result["winners"] += elected
        self.continuing = without(self.continuing, elected)
        self.free -= len(elected)
        return elected

    def losers(self) -> list[str]:
        if barred := self.barred():
            return sorted(barred, key=lambda c: self.tally[c])

        if self.rules["eliminate"] == "batch":
            order = sorted(self.continuing, key=lambda c: self.tally[c])
            votes = [self.tally[c] for c in order]
            must_remain = 2 if self.rules["stop"] == "two-remain" else self.free
            for size in range(len(order) - must_remain, 0, -1):
                if sum(votes[:size]) < votes[size]:
                    return order[:size]

        return [self.pick(self.continuing, "eliminated")]

    def eliminate(self) -> None:
        self.round["eliminated"] = self.losers()
        self.continuing = without(self.continuing, self.round["eliminated"])
        for candidate in self.round["eliminated"]:
            self.transfer(candidate, self.tally[candidate])
            if not self.scottish:
                del self.tally[candidate]

    def transfer_surplus(self, source: str, quota: int) -> None:
        total = self.tally[source]
        surplus = total - quota
        factor, divisor = (
            (surplus, total) if self.scottish else (surplus * self.one // total, self.one)
        )
        for bundle in self.piles[source]:
            bundle.value = bundle.value * factor // divisor
        self.transfer(source, surplus)

    def transfer(self, source: str, amount: int) -> None:
        received = dict.fromkeys(self.continuing, 0)
        for bundle in self.piles.pop(source):
            target = next((c for c in bundle.preferences if c in received), None)
            if target is not None:
                self.piles[target].append(bundle)
                self.tally[target] += bundle.number * bundle.value
                received[target] += bundle.number * bundle.value

        rest = amount - sum(received.values())
        self.tally[source] -= amount
        self.exhausted += rest
        for target, votes in [*received.items(), (None, rest)]:
            if votes:
                self.round["transfers"].append(
                    {"source": source, "target": target, "votes": Fraction(votes, self.one)}
                )


def count_irv(count: Count) -> None:
    rounds = Rounds(count, decimals=0)
    while most := max(rounds.tally.values(), default=0):
        majority = count.rules["stop"] == "majority-of-continuing" and 2 * most > sum(
            rounds.tally.values()
        )
        if (majority or len(rounds.continuing) <= 2) and all(
            rounds.tally[c] < most for c in rounds.barred()
        ):
            rounds.elect([rounds.pick(rounds.continuing, "elected")])
            return

        rounds.eliminate()
        rounds.begin_round()


def count_stv(count: Count) -> None:
    usual_decimals = 5 if count.contest.method == "stv-scottish-wigm" else 4
    rounds = Rounds(count, DECIMALS.get(count.rules.get("arithmetic", ""), usual_decimals))
    count.result["quota"] = count.result["votes"] // (count.contest.seats + 1) + 1
    if not count.result["votes"]:
        return

    quota = count.result["quota"] * rounds.one
    queue = elect_at_quota(rounds, quota)
    while rounds.free and (
        rounds.barred()
        or len(rounds.continuing) > rounds.free
        or (queue and not count.copies.keys().isdisjoint(rounds.continuing))
    ):
        queue = transfer_or_eliminate(rounds, queue, quota)
        rounds.begin_round()
        queue += elect_at_quota(rounds, quota)

    if rounds.free and rounds.continuing:
        if rounds.scottish:
            rounds.begin_round()
        rounds.elect(rounds.continuing)


def elect_at_quota(rounds: Rounds, quota: int) -> list[str]:
    reached = [c for c in rounds.continuing if rounds.tally[c] >= quota]
    if reached and rounds.rules.get("one_elected_per_stage") and len(reached) != rounds.free:
        reached = [rounds.pick(reached, "transferred")]
    elected = rounds.elect(without(reached, rounds.barred()))
    for copy in rounds.count.add_copies(elected):
        rounds.continuing.append(copy)
        rounds.piles[copy] = []
        rounds.tally[copy] = 0
        rounds.round["tally"][copy] = Fraction(0)
    return [c for c in elected if not rounds.scottish or rounds.tally[c] > quota]


def transfer_or_eliminate(rounds: Rounds, queue: list[str], quota: int) -> list[str]:
    """Finish a round, and return the candidates whose surplus still waits."""
    if not queue:
        rounds.eliminate()
        return []

    sources = (
        [rounds.pick(queue, "transferred")]
        if rounds.rules.get("one_transfer_per_stage", rounds.scottish)
        else queue
    )
    for source in sources:
        rounds.transfer_surplus(source, quota)
    return without(queue, sources)


# Meek STV

ONE = 10**9
SMALL_SURPLUS = ONE // 10**6


def divide_up(number: int, divisor: int) -> int:
    return -(-number // divisor)


class Meek:
    """Keep factors and votes, in units of the ninth decimal. Eliminated candidates have neither."""

    def __init__(self, count: Count) -> None:
        self.count = count
        self.factors = dict.fromkeys(count.candidates, ONE)
        self.continuing = list(count.candidates)
        self.elected: list[str] = count.result["winners"]
        self.tally: dict[str, int] = {}
        self.quota = 0
        self.rankings = [
            (classify_ranking(count, marks, number), number)
            for marks, number in count.marked.items()
        ]

    @property
    def free(self) -> int:
        return self.count.contest.seats - len(self.elected)

    @property
    def all_fit(self) -> bool:
        return len(self.continuing) <= self.free

    @property
    def has_option(self) -> bool:
        return not self.count.copies.keys().isdisjoint(self.continuing)

    def paths(self) -> Counter[tuple[str, ...]]:
        """Cut each ranking after its first continuing candidate, who takes all that is left."""
        paths: Counter[tuple[str, ...]] = Counter()
        for preferences, number in self.rankings:
            path = []
            for candidate in filter(self.factors.__contains__, self.count.with_copies(preferences)):
                path.append(candidate)
                if candidate not in self.elected:
                    break
            paths[tuple(path)] += number
        return paths

    def distribute(self, paths: Counter[tuple[str, ...]]) -> None:
        self.tally = dict.fromkeys(self.factors, 0)
        for path, number in paths.items():
            value = ONE
            for candidate in path:
                taken = divide_up(value * self.factors[candidate], ONE)
                self.tally[candidate] += taken * number
                value -= taken
        self.quota = sum(self.tally.values()) // (self.count.contest.seats + 1) + 1

    def iterate(self) -> tuple[list[str], list[str]]:
        """Return who is elected in this round, and who is tied for elimination."""
        paths, previous, iterations = self.paths(), math.inf, 0
        while True:
            iterations += 1
            self.distribute(paths)
            if not self.count.result["votes"] or (self.all_fit and not self.has_option):
                return [], []

            reached = [c for c in self.continuing if self.tally[c] >= self.quota]
            if 0 < len(reached) <= self.free:
                return reached, []

            surplus = max(0, sum(self.tally[c] - self.quota for c in self.elected))
            if not SMALL_SURPLUS <= surplus < previous or iterations == MAX_MEEK_ITERATIONS:
                if self.all_fit:
                    return [], []
                fewest = min(self.tally[c] for c in self.continuing)
                return [], [c for c in self.continuing if self.tally[c] <= fewest + surplus]

            previous = surplus
            for candidate in self.elected:
                kept = divide_up(self.factors[candidate] * self.quota, ONE)
                votes = self.tally[candidate]
                self.factors[candidate] = divide_up(kept * ONE, votes) if kept < votes else ONE

    def record_round(self) -> Json:
        tally = {c: Fraction(votes, ONE) for c, votes in self.tally.items()}
        formal = self.count.result["ballots"] - self.count.result["informal"]
        record = self.count.record_round(tally, formal - sum(tally.values()))
        record["quota"] = Fraction(self.quota, ONE)
        record["keep"] = {c: Fraction(self.factors[c], ONE) for c in self.elected}
        return record

    def elect(self, record: Json, candidates: list[str]) -> None:
        elected = descending(candidates, self.tally)
        record["elected"] += elected
        self.elected += elected
        self.continuing = without(self.continuing, elected)


def count_meek(count: Count) -> None:
    meek = Meek(count)
    while meek.free and meek.continuing:
        reached, tied = meek.iterate()
        record = meek.record_round()
        if not count.result["votes"]:
            return

        meek.elect(record, reached)
        for copy in count.add_copies(record["elected"]):
            meek.continuing.append(copy)
            meek.factors[copy] = ONE
        if tied:
            loser = break_tie(count, tied, "eliminated")
            record["eliminated"] = [loser]
            meek.continuing.remove(loser)
            del meek.factors[loser]
        if meek.all_fit and not (meek.has_option and (reached or tied)):
            meek.elect(record, meek.continuing)


# Schulze


def compare_pairs(candidates: list[str], ballots: Mapping[Marks, int]) -> Pairwise:
    # A ballot that ranks a prefers it to b unless it ranks b as high. Counting these exceptions
    # keeps short ballots cheap.
    as_high = {a: dict.fromkeys([*candidates, "*"], 0) for a in [*candidates, "*"]}
    for marks, number in ballots.items():
        seen: set[str] = set()
        for rank in marks:
            new = set(rank) - seen
            seen |= new
            for a in new:
                row = as_high[a]
                for b in seen:
                    row[b] += number
    return {a: {b: as_high[a][a] - as_high[a][b] for b in candidates} for a in candidates}


def schulze_rankings(count: Count) -> Counter[Marks]:
    rankings: Counter[Marks] = Counter()
    for marks, number in count.marked.items():
        ranking = (
            marks
            if count.rules.get("ties_allowed")
            else tuple((c,) for c in read_ranking(marks, count.rules)[0])
        )
        if any(c != "*" for rank in ranking for c in rank):
            rankings[ranking] += number
        else:
            count.result["overvoted" if any(marks) else "blank"] += number

    count.result["votes"] = rankings.total()
    return rankings


def dropped_by_default(count: Count, pairwise: Pairwise, default: str) -> Iterator[str]:
    quorum = quorum_of(count)
    a, b = map(
        Fraction,
        match_rule(f"({NUMBER})(?::({NUMBER}))?{WORDS}", count.rules.get("majority", "1")).groups(
            "1"
        ),
    )
    for candidate in without(count.candidates, [default]):
        over, under = pairwise[candidate][default], pairwise[default][candidate]
        if over < quorum or over <= under or over * b < under * a:
            yield candidate


def schulze_groups(candidates: list[str], pairwise: Pairwise) -> Iterator[list[str]]:
    no_chain = (0, 0)
    chains = {
        a: {
            b: (pairwise[a][b], -pairwise[b][a])
            for b in candidates
            if pairwise[a][b] > pairwise[b][a]
        }
        for a in candidates
    }
    for middle in candidates:
        for a in candidates:
            if a != middle and (first := chains[a].get(middle)):
                for b, second in chains[middle].items():
                    chains[a][b] = max(chains[a].get(b, no_chain), min(first, second))

    above = {
        a: {b for b in candidates if chains[b].get(a, no_chain) > chains[a].get(b, no_chain)}
        for a in candidates
    }
    while candidates:
        group = [c for c in candidates if above[c].isdisjoint(candidates)]
        candidates = without(candidates, group)
        yield group


def count_schulze(count: Count) -> None:
    pairwise = count.result["pairwise"] = compare_pairs(count.candidates, schulze_rankings(count))
    if not count.result["votes"]:
        return

    default = count.rules.get("default_option")
    dropped = (
        list(dropped_by_default(count, pairwise, default)) if default in count.candidates else []
    )
    dropped += without(count.beaten(pairwise), [*dropped, default or ""])
    order: list[str] = []
    for group in schulze_groups(without(count.candidates, dropped), pairwise):
        free = count.contest.seats - len(order)
        if 0 < free < len(group):
            drawn = count.draw(group, "1 elected")
            count.record_tie(1, group, "elected", drawn[:free], "lot")
            order += drawn
        else:
            order += group

    winners = order[: count.contest.seats]
    if default in winners[1:]:
        winners = winners[: winners.index(default)]
    count.result.update(winners=winners, order=order + dropped)


# STAR


class Star:
    def __init__(self, count: Count) -> None:
        self.count = count
        self.pairwise = compare_pairs(count.candidates, count.marked)
        self.totals = dict.fromkeys(count.candidates, 0)
        self.best = dict.fromkeys(count.candidates, 0)

        for marks, number in count.marked.items():
            count.result["votes" if any(marks) else "blank"] += number
            for candidate, score in count.contest.scores(marks).items():
                self.totals[candidate] += score * number
                if score == count.contest.max_score:
                    self.best[candidate] += number
        self.standing = without(count.candidates, count.beaten(self.pairwise))

    @property
    def round(self) -> int:
        return len(self.count.result["rounds"])

    def head_to_head(self, group: list[str]) -> dict[str, int]:
        return {a: sum(self.pairwise[a][b] for b in group) for a in group}

    def fill(
        self, places: int, group: list[str], measures: list[str], outcome: str
    ) -> tuple[list[str], str]:
        """Return who gets the places, and what decided it."""
        chosen: list[str] = []
        for measure in measures:
            values = {
                "score": self.totals,
                "best-scores": self.best,
                "head-to-head": self.head_to_head(group),
            }[measure]
            above, group = split_at(places - len(chosen), group, values)
            chosen += above
            if len(chosen) + len(group) == places:
                return chosen + group, measure
        return (chosen + self.count.draw(group, f"{self.round} {outcome}"))[:places], "lot"

    def finalists(self) -> list[str]:
        if len(self.standing) <= 2:
            return self.standing

        above, group = split_at(2, self.standing, self.totals)
        places = 2 - len(above)
        if len(group) == places:
            return above + group
        if self.count.rules.get("finalist_ties") == "match-ups":
            return above + self.fill_by_match_ups(places, group)

        chosen, by = self.fill(places, group, ["head-to-head", "best-scores"], "eliminated")
        self.count.record_tie(self.round, group, "eliminated", without(group, chosen), by)
        return above + chosen

    def fill_by_match_ups(self, places: int, group: list[str]) -> list[str]:
        chosen: list[str] = []
        while len(chosen) + len(group) > places:
            advanced, out, by = self.match_up_step(places - len(chosen), group)
            chosen += advanced
            if len(chosen) == places:
                out = without(group, advanced)

            rest = without(group, advanced + out)
            if out:
                self.count.record_tie(self.round, group, "eliminated", out, by)
            if advanced and rest:
                self.count.record_tie(self.round, group, "advanced", advanced, by)
            group = rest
        return chosen + group

    def match_up_step(self, places: int, group: list[str]) -> tuple[list[str], list[str], str]:
        """Return who is in, who is out, and what decided it."""
        losses = {a: sum(self.pairwise[b][a] > self.pairwise[a][b] for b in group) for a in group}
        _, worst = split_at(1, group, losses)
        if better := without(group, worst):
            by = "head-to-head" if len(group) == 2 else "match-ups"
            return (better, [], by) if len(better) <= places else ([], worst, by)

        better, worst = split_at(len(group), group, self.best)
        if better:
            above, level = split_at(places + 1, group, self.best)
            return above, without(worst, level), "best-scores"

        return self.count.draw(group, f"{self.round} eliminated")[:1], [], "lot"


def count_star(count: Count) -> None:
    star = Star(count)
    if not count.result["votes"]:
        count.record_round(star.totals, count.result["blank"])

    while len(count.result["winners"]) < count.contest.seats and any(
        star.totals[c] for c in star.standing
    ):
        fill_star_seat(count, star)


def fill_star_seat(count: Count, star: Star) -> None:
    scoring = count.record_round(dict(star.totals), count.result["blank"])
    scoring["eliminated"] = sorted(
        without(star.totals, star.finalists()), key=lambda c: star.totals[c]
    )
    finalists = without(star.totals, scoring["eliminated"])

    tally = star.head_to_head(finalists)
    runoff = count.record_round(
        tally, count.result["votes"] + count.result["blank"] - sum(tally.values())
    )
    winners, by = star.fill(1, finalists, ["head-to-head", "score", "best-scores"], "elected")
    if by != "head-to-head":
        count.record_tie(star.round, finalists, "elected", winners, by)

    runoff["elected"] = winners
    count.result["winners"] += winners
    star.standing = without(star.standing, winners)
    del star.totals[winners[0]]


# Checking the result


def recount(export: Export, *, corrected: bool = False) -> Json:
    count, method = Count(export, export.ballots), export.contest.method
    count.result.update(definition=export.definition_hash().hex(), method=method, rules=count.rules)
    changes = export.election.get("changes", {})
    if any(changes.values()):
        count.result["changes"] = {kind: items for kind, items in changes.items() if items}
    if export.by_share:
        members = Count(export, export.members)
        count.result["members"] = {
            "ballots": members.result["ballots"],
            "tally": tally_choices(members) if method == "motion" else {},
        }

    if method == "motion":
        count_motion(count, corrected=corrected)
    elif method == "stv-meek":
        count_meek(count)
    elif method.startswith("stv-"):
        count_stv(count)
    else:
        methods = {
            "plurality": count_choices,
            "approval": count_choices,
            "irv": count_irv,
            "schulze": count_schulze,
            "star": count_star,
        }
        methods[method](count)

    apply_min_turnout(count)
    apply_decision(count)
    apply_vacancies(count)
    return count.result


def apply_vacancies(count: Count) -> None:
    if count.options:
        result = count.result
        result["winners"] = [c for c in result["winners"] if c in count.candidates]
        people = len(without(result["winners"], count.options))
        result["vacant"] = (
            count.contest.seats - people - result.get("undecided", {}).get("seats", 0)
        )


def check_equal(signed: Any, counted: Any, where: str) -> None:
    if isinstance(signed, dict) and isinstance(counted, dict):
        for key in counted | signed:
            check(
                key in signed and key in counted,
                f"{where}.{key} is only in the {'file' if key in signed else 'recount'}",
            )
            check_equal(signed[key], counted[key], f"{where}.{key}")
    elif isinstance(signed, list) and isinstance(counted, list):
        check(
            len(signed) == len(counted),
            f"{where} has {len(signed)} entries, but the recount gives {len(counted)}",
        )
        for index, item in enumerate(counted):
            check_equal(signed[index], item, f"{where}[{index}]")
    else:
        decimal = isinstance(counted, Fraction) and re.fullmatch(rf"{NUMBER}(E-\d)?", str(signed))
        check(
            counted == (Fraction(signed) if decimal else signed),
            f"{where} is {signed}, but the recount gives {counted}",
        )


# Checking the signed counts


def unsigned(fields: Json) -> Json:
    return {name: value for name, value in fields.items() if name != "signature"}


def check_statement(entry: Json, kind: str, signature: str, extra: Json) -> None:
    count = entry["count"]
    fields = unsigned(count) | {"key": entry["key"], "status": entry["status"]} | extra
    message = f"ballot-{kind}/1\n".encode() + compact(fields, sort_keys=True)
    check_signature(
        bytes.fromhex(count["public_key"]),
        bytes.fromhex(signature),
        message,
        f"{count['community']}'s {kind}",
    )


def check_signers(export: Export, trusted: dict[str, str] | None) -> None:
    entries = export.signed.values()
    check(
        len(export.evidence["counts"]) <= MAX_COMMUNITIES,
        f"the file lists more than {MAX_COMMUNITIES} communities",
    )
    check(
        len({entry["count"]["public_key"] for entry in entries}) == len(entries),
        "two communities have the same key",
    )
    check(
        len({entry["key"] for entry in entries}) <= 1, "the communities signed different elections"
    )

    for name, entry in export.signed.items():
        check(
            entry["count"]["community"] == name,
            f"the count listed under {name} is another community's",
        )
        check(
            entry["key"].replace("/", "-") == export.election["id"],
            f"{name} signed another election",
        )
        check_statement(entry, "count", entry["count"]["signature"], {})
        if "basis" in entry:
            check_statement(
                entry, "basis", entry["basis"]["signature"], {"basis": unsigned(entry["basis"])}
            )

        fingerprint = sha256(bytes.fromhex(entry["count"]["public_key"]))[:10].hex("-", 2)
        check(
            trusted is None or trusted.get(name) == fingerprint,
            f"{name}'s key {fingerprint} is not in the trusted list",
        )
        say(f"Key: {name} {fingerprint}")


def agreeing_counts(export: Export) -> list[Json]:
    result_hash = sha256(compact(export.evidence["result"], sort_keys=True) + export.salt).hex()
    basis = export.basis()

    agreeing = []
    for name in export.evidence["counts"]:
        entry = export.signed.get(name)
        if entry is None:
            say(f"Not signed: the file lists {name} as missing.")
        elif entry["count"]["hash"] != result_hash:
            say(f"Warning: {name} signed another result.")
        elif "basis" in entry and unsigned(entry["basis"]) != basis:
            say(f"Warning: {name} signed other ballots, other voters or another lot.")
        else:
            agreeing.append(entry)
    return agreeing


class Agreement(NamedTuple):
    """What the communities that agree with a file have proved, and who they are."""

    final: bool
    has_basis: bool
    alone: bool
    signers: set[tuple[str, str]]


def lacks_evidence(export: Export, gaps: list[str], gap: str) -> None:
    """Note what an older site may not have written. With an edition, somebody has removed it."""
    check("edition" not in export.election, f"evidence was removed, so nothing proves {gap}")
    gaps.append(gap)


def check_agreement(export: Export, trusted: dict[str, str] | None, gaps: list[str]) -> Agreement:
    """Check that enough communities signed this file."""
    # Nobody signs `alone`, so any trace of a second community overrules it.
    communities = {*export.evidence["counts"], *export.holders, *(trusted or {})}
    required = 1 if export.evidence.get("alone") and len(communities) == 1 else REQUIRED_COMMUNITIES
    agreeing = agreeing_counts(export)
    check(
        len(agreeing) >= required,
        f"too few communities signed this file: {len(agreeing)} instead of {required}",
    )

    if required > 1 and len(agreeing) < max(USUAL_COMMUNITIES, len(communities)):
        say(f"Warning: only {len(agreeing)} communities signed this file.")

    has_basis = sum("basis" in entry for entry in agreeing) >= required
    if not has_basis:
        lacks_evidence(
            export, gaps, "the exact ballots, eligible voters and lot (too few counts have a basis)"
        )
    elif lacking := [entry["count"]["community"] for entry in agreeing if "basis" not in entry]:
        say(f"Warning: {', '.join(lacking)} signed only the result.")
    if required == 1:
        say("Warning: only a single server vouches for this result.")
        say("Warning: its administrator could have changed ballots without failing any check.")
    if "restores" not in export.evidence and (required == 1 or "edition" in export.election):
        gap = "whether the server ever lost ballots (the file has no list of restores)"
        lacks_evidence(export, gaps, gap)
    elif "edition" in export.election:
        names = [entry["count"]["community"] for entry in agreeing]
        if export.evidence["restores"]["community"] not in names:
            gap = "whether the server ever lost ballots (its list of restores is not signed)"
            lacks_evidence(export, gaps, gap)

    final = [entry["status"] for entry in agreeing].count("certified") >= required
    signers = {(entry["count"]["community"], entry["count"]["public_key"]) for entry in agreeing}
    return Agreement(final, has_basis, required == 1, signers)


def check_restores(export: Export, restores: Json) -> None:
    name = restores["community"]
    check(name in export.evidence["counts"], f"the restores come from the unknown community {name}")
    if name in export.signed:
        check_statement(
            export.signed[name],
            "restores",
            restores.get("signature", ""),
            {"restores": restores["events"]},
        )

    for event in restores["events"]:
        source = (
            "after a recovery"
            if event["backup_at"] is None
            else f"from a backup of {time_of(event['backup_at'])}"
        )
        heading = "Warning" if name in export.signed else "Not signed"
        say(
            f"{heading}: the vote resumed on {time_of(event['at'])} {source}. "
            "Ballots may have been lost."
        )


def time_of(milliseconds: int) -> str:
    time = datetime.fromtimestamp(0, UTC) + timedelta(milliseconds=milliseconds)
    return f"{time:%Y-%m-%d %H:%M} UTC"


# Checking a secret vote


def check_secret_vote(export: Export, gaps: list[str]) -> None:
    check_holders(export)
    key = next(iter(export.signed.values()))["key"]
    voters = check_voters(export, key)
    cast = sum(map(bool, voters.values()))
    online = export.ballots.total() + export.totals["ballots"] - export.election.get("slips", 0)
    check(
        cast == online, f"{cast} codes voted in a browser, but {online} such ballots were counted"
    )

    if cast and len(export.holders) == 1:
        say("Warning: one holder had all keys, and could have read or changed the ballots.")

    opening = export.evidence.get("opening")
    if opening is None:
        gap = "that the ballots came from the sealed codes (the file has no opening)"
        lacks_evidence(export, gaps, gap)
        return

    check_codes(export, opening, set(voters))
    if not (cast or opening["reports"] or opening["marks"]):
        return

    reports = check_reports(export, key, voters, gaps)
    opened = sum(number for _, number in opening["marks"])
    check(
        opened <= reports["inner"]["envelopes"] <= reports["outer"]["envelopes"] == cast,
        "the numbers of envelopes do not add up",
    )
    check_marks(export, reports["inner"]["parts"], cast - opened)


def check_holders(export: Export) -> None:
    check(
        len(export.holders) == len(export.codes["holders"]) in (1, 4),
        "a secret vote needs one holder or four different ones",
    )
    for name, entry in export.signed.items():
        if name in export.holders or len(export.holders) > 1:
            check(
                export.holders.get(name) == bytes.fromhex(entry["count"]["public_key"]),
                f"{name}'s key was not sealed with the vote",
            )


def check_voters(export: Export, election_key: str) -> dict[str, str]:
    """Return each voter's ballot id, which is empty without a ballot."""
    voters = {}
    for where, line in export.voters:
        check(line["voter"] not in voters, f"{where} repeats a voter")
        voters[line["voter"]] = line.get("ballot", "")

        if line.get("ballot"):
            check(
                sha256(line.get("key", "").encode())[:16].hex() == line["voter"],
                f"{where} does not have its voter's key",
            )
            replaces = line.get("replaces", "")
            message = f"ballot-vote/1\n{election_key}\n{replaces}\n{line['ballot']}".encode()
            check_signature(
                bytes.fromhex(line.get("key", "")),
                bytes.fromhex(line.get("signature", "")),
                message,
                where,
            )

    check(
        len(voters) == export.election["eligible"],
        "voters.jsonl does not have one line for each eligible voter",
    )
    return voters


def check_codes(export: Export, opening: Json, voters: set[str]) -> None:
    added, removed = set(opening["added"]), set(opening["removed"])
    check(
        len(added) == len(opening["added"]) and len(removed) == len(opening["removed"]),
        "a code was added or removed twice",
    )
    check(
        added <= voters and removed.isdisjoint(voters),
        "the added and removed codes do not match voters.jsonl",
    )

    paper = export.codes.get("paper")
    sealed = sorted((voters - added) | removed)
    codes_hash = sha256(bytes.fromhex("".join(sealed)))[:16]
    check(
        paper and paper["codes"] == len(sealed) and b64decode(paper["codes_hash"]) == codes_hash,
        "the codes are not the sealed ones",
    )
    if added or removed:
        say(f"Warning: codes changed after sealing: {len(added)} added, {len(removed)} removed.")


def check_reports(
    export: Export, election_key: str, voters: dict[str, str], gaps: list[str]
) -> dict[str, Json]:
    """Return the report that the holders of each step agree on."""
    pairs = sorted(
        (bytes.fromhex(voter), bytes.fromhex(ballot)) for voter, ballot in voters.items()
    )
    box = sha256(b"ballot-box/1\n" + msgpack([export.definition_hash(), pairs]))
    names = sorted(export.holders)
    due = [(name, "outer") for name in names[:2]] + [(name, "inner") for name in names[-2:]]

    agreed: dict[str, Json] = {}
    for entry in export.evidence["opening"]["reports"]:
        name, step = entry["community"], entry["step"]
        check(
            (name, step) in due,
            f"{name}'s {step} report is repeated, or is not from a holder of that step",
        )
        due.remove((name, step))

        report = signed_report(entry, export.holders[name], election_key)
        if "ballots" in report:
            check(report.pop("ballots") == box, f"{name} opened another ballot box")
        else:
            gap = f"which {step} envelopes {name} opened (its report names no ballot box)"
            lacks_evidence(export, gaps, gap)
        check(agreed.setdefault(step, report) == report, f"the {step} reports disagree")

    check(len(agreed) == 2, "a step of the opening has no report")
    if any(voters.values()):
        gaps.extend(
            f"that {name}'s partner reported honestly ({name}'s {step} report is missing)"
            for name, step in due
        )
    return agreed


def signed_report(entry: Json, holder_key: bytes, election_key: str) -> Json:
    report = dict(entry["report"])
    report["parts"] = [b64decode(part) for part in report["parts"]]
    if "ballots" in report:
        report["ballots"] = b64decode(report["ballots"])

    message = b"ballot-opening/1\n" + msgpack(
        [election_key, "opening_reported", entry["step"], report]
    )
    check_signature(
        holder_key,
        b64decode(entry["signature"]),
        message,
        f"{entry['community']}'s {entry['step']} report",
    )
    check(not report["refused"], f"{entry['community']} refused to open the envelopes")
    return report


def check_marks(export: Export, parts: list[bytes], unopened: int) -> None:
    contents: list[bytes] = []
    ballots = Counter({INFORMAL: unopened})
    for text, number in export.evidence["opening"]["marks"]:
        content = b64decode(text)
        contents += [content] * number
        ballots[export.contest.ballot_of_envelope(content)] += number

    contents.sort()
    size = max(1, PART_BYTES // (max(map(len, contents), default=0) + 5))
    starts = range(0, len(contents) or 1, size)
    check(len(starts) == len(parts), "the marks do not have as many parts as the holders reported")
    for start, part in zip(starts, parts, strict=True):
        check(
            sha256(msgpack(contents[start : start + size])) == part,
            "the marks are not those that the holders reported",
        )

    check(ballots <= export.ballots, "ballots.jsonl lacks ballots that were in the envelopes")


# The command


def verify_vote(files: dict[str, bytes], trusted: dict[str, str] | None, gaps: list[str]) -> None:
    shaped(parse(files["vote.json"], "vote.json"), VOTE, "vote.json")

    questions = []
    for name in filter(files.__contains__, QUESTION_FILES):
        say(f"File: {name}")
        export = Export(read_zip(files[name]))
        agreement = verify(export, trusted, gaps)
        key = next(iter(export.signed.values()))["key"]
        questions.append((key, export.codes.get("paper"), agreement))

    first_key, first_paper, _ = questions[0]
    listed = first_paper["questions"] if first_paper else [first_key]
    keys = [key for key, _, _ in questions]
    for key, paper, _ in questions:
        check(paper == first_paper and key in listed, f"{key} belongs to another vote")
        check(keys.count(key) == 1, f"{key} is in the file twice")
    for key in listed:
        check(key in keys, f"the question {key} is missing")
    check_same_signers([agreement for _, _, agreement in questions])
    say(f"Questions: {', '.join(listed)}. None is missing.")


def check_same_signers(agreements: list[Agreement]) -> None:
    """Check that nobody has copied the paper into a forged question and signed it with new keys."""
    signers = [each.signers for each in agreements]
    everyone, shared = set.union(*signers), set.intersection(*signers)
    total = 1 if any(each.alone for each in agreements) else USUAL_COMMUNITIES
    check(
        len(dict(everyone)) == len(everyone)
        and (len(shared) >= REQUIRED_COMMUNITIES or len(everyone) <= total),
        "the questions have different signers",
    )


def verify(export: Export, trusted: dict[str, str] | None, gaps: list[str]) -> Agreement:
    check_signers(export, trusted)
    agreement = check_agreement(export, trusted, gaps)
    if "restores" in export.evidence:
        check_restores(export, export.evidence["restores"])

    check(
        bool(export.holders) == ("voters.jsonl" in export.files),
        "voters.jsonl belongs in every secret vote, and in no other",
    )
    if export.holders:
        check_secret_vote(export, gaps)

    result = recount(export)
    result["notes"] = export.notes
    check_equal(export.evidence["result"], result, "result")

    show_result(export, result)
    show_electorate(export, agreement)
    if not agreement.final:
        say("Warning: the result is not final yet.")
    if trusted is None:
        say("Warning: anyone can make keys. Compare those above with a list that you trust.")
    return agreement


def show_electorate(export: Export, agreement: Agreement) -> None:
    eligible, paper = export.election["eligible"], export.codes.get("paper")
    if eligible is None:
        return
    if not agreement.has_basis:
        say(f"Not signed: {eligible} could vote.")
        return

    say(f"Signed electorate: {eligible}")
    if paper and not export.holders and paper["codes"] != eligible:
        say(f"Warning: sealed with {paper['codes']} voters, but closed with {eligible}.")


def show_figures(export: Export) -> None:
    result, names = export.evidence["result"], names_of(export)
    unit = UNITS_PER_SHARE if export.by_share else 1
    members = result.get("members", {})

    rows = [("votes", result["tally"], unit), ("members", members.get("tally"), 1)]
    rows += [(f"round {each['round']}", each["tally"], unit) for each in result["rounds"]]
    for candidate, others in (result["pairwise"] or {}).items():
        rows.append((f"preferences for {names[candidate]} over", others, unit))
    for label, tally, divisor in rows:
        if tally:
            figures = (f"{names.get(c, c)} {Decimal(n) / divisor:f}" for c, n in tally.items())
            say(f"Signed {label}: {', '.join(figures)}")
    say(f"Signed turnout: {(members or result)['ballots']}")


def show_result(export: Export, result: Json) -> None:
    say(f"Question: {export.election['title']}")
    say(f"Signed result: {outcome_of(export, result)}")
    show_figures(export)
    for note in result["notes"]:
        say(f"Signed note: {note}")

    if export.contest.method == "motion":
        correct = recount(export, corrected=True)
        if set(correct["winners"]) != set(result["winners"]) or correct.get(
            "undecided"
        ) != result.get("undecided"):
            say("Warning: an older tie rule made the signed decision wrong.")
            say(f"Corrected result: {outcome_of(export, correct)}")


def names_of(export: Export) -> dict[str, str]:
    renamed = export.evidence["result"].get("changes", {}).get("names", [])
    return {
        candidate["id"]: candidate["name"]
        for candidate in [*export.contest.candidates.values(), *renamed]
    }


def outcome_of(export: Export, result: Json) -> str:
    names = names_of(export)
    outcome = ", ".join(names[c] for c in result["winners"]) or "no winner"
    if result.get("quorum_check", "reached") != "reached":
        outcome += f" (quorum {result['quorum_check']})"
    if result.get("vacant"):
        outcome += f"; vacant seats: {result['vacant']}"
    if "undecided" in result:
        outcome += "; the officers have yet to decide between " + ", ".join(
            names[c] for c in result["undecided"]["candidates"]
        )
    return outcome


def read_trusted(path: Path) -> dict[str, str]:
    try:
        expect(path.stat().st_size <= MIB, f"{path} is larger than 1 MiB")
        lines = path.read_text(encoding="utf-8-sig").splitlines()
    except (OSError, ValueError) as error:
        raise UnreadableError(f"cannot read {path}: {error}") from None

    trusted: dict[str, str] = {}
    for number, line in enumerate(map(str.strip, lines), 1):
        if line:
            found = re.fullmatch(r"(\S+)\s+((?:[0-9a-fA-F]{4}-){4}[0-9a-fA-F]{4})", line)
            if not found or found[1] in trusted:
                raise UnreadableError(
                    f"{path}, line {number} needs the name of a new community and its fingerprint"
                )
            trusted[found[1]] = found[2].lower()
    return trusted


def main(argv: list[str]) -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("export", type=Path, help="an export.zip or a vote.zip")
    parser.add_argument(
        "--fingerprints",
        type=Path,
        metavar="FILE",
        help="trusted keys: a community's name and its fingerprint on each line",
    )
    options = parser.parse_args(argv)

    try:
        trusted = read_trusted(options.fingerprints) if options.fingerprints else None
        files = read_zip(options.export)
        gaps: list[str] = []
        if "vote.json" in files:
            verify_vote(files, trusted, gaps)
        else:
            verify(Export(files), trusted, gaps)
        if gaps:
            raise UncheckedError("; ".join(dict.fromkeys(gaps)))
    except FailedError as error:
        say(f"FAILED: {error}")
        return 1
    except UnreadableError as error:
        say(f"UNREADABLE: {options.export}: {error}")
        return 2
    except (ValueError, OverflowError, RecursionError, MemoryError) as error:
        # Valid JSON can still exceed Python's limits: half a surrogate pair, thousands of digits,
        # or very deep nesting.
        say(f"UNREADABLE: {options.export}: a value is malformed or too large ({error})")
        return 2
    except UncheckedError as error:
        say(f"NOT CHECKED: {error}")
        return 3

    say("VERIFIED: the signatures, the hashes and the recount agree.")
    return 0


if __name__ == "__main__":
    # Ballots are millions of small objects without cycles, which the collector would scan in vain.
    gc.disable()
    if hasattr(signal, "SIGPIPE"):  # end quietly in `verify.py FILE | head`, and not with 0
        signal.signal(signal.SIGPIPE, signal.SIG_DFL)
    sys.exit(main(sys.argv[1:]))
