"""Reads and writes an election in a directory.

    election.json           candidates and rules (format ballot-election/1 to 6: see `_format`)
    ballots.jsonl[.gz]      one JSON object per line: a ballot, and the number of identical ones
    members.jsonl           by share: the same with numbers of members, since the other has votes
    result.json             optional: the expected result

Errors name the file and, for a malformed line, its number.
"""

import json
from pathlib import Path
from typing import Annotated, Any, Literal

import msgspec
from msgspec.structs import replace

from ballot.election import majorities
from ballot.election import messages as m
from ballot.election.candidates import changes_problem
from ballot.election.counting.tally import NO_INPUTS, CountInputs, Shares
from ballot.election.edition import CURRENT, with_vacancy_rule
from ballot.election.opening import only_holder
from ballot.election.paper_totals import totals_problem
from ballot.election.validation import (
    KIND_NAMES,
    KIND_OF_METHOD,
    MEEK,
    NOT_FOR_MEEK,
    definition_problem,
    has_statute_rules,
    name_problem,
    new_rules,
)
from ballot.files.dataset import Dataset, added_up
from ballot.files.expected import ExpectedResult
from ballot.files.export.ballot_lines import ballot_lines, read_groups
from ballot.files.reading import FileError, read_text
from ballot.i18n.numbers import count
lazy from otp.core.system.files import PUBLIC, make_folder, sync_name, write_file

FORMATS = {f"ballot-election/{number}": number for number in range(1, 7)}
MEMBERS = "members.jsonl"

SAMPLE = Path(__file__).parents[2] / "sample"
"""The sample election in the package."""

JSON_BYTES_MAX = 64 << 20
"""Limit for election.json and result.json."""

SHARES = ("quorum", "majority", "threshold")
"""Rules that may be a number or a text."""


class _Ballots(msgspec.Struct):
    file: str
    kind: str
    count: int


class _Contest(msgspec.Struct):
    id: str
    method: str
    candidates: tuple[m.Candidate, ...]
    rules: dict[str, Any] = {}
    seats: int = 1
    max_ranks: int | None = None
    max_choices: int | msgspec.UnsetType | None = msgspec.UNSET


class _WithCodes(msgspec.Struct):
    """The fields of `Definition` that only elections with codes have."""

    about: str | msgspec.UnsetType = msgspec.UNSET
    opens: int | msgspec.UnsetType = msgspec.UNSET
    closes: int | msgspec.UnsetType = msgspec.UNSET
    time_zone: str | msgspec.UnsetType = msgspec.UNSET
    paper: m.Paper | msgspec.UnsetType = msgspec.UNSET
    officers: tuple[m.Officer, ...] | msgspec.UnsetType = msgspec.UNSET
    holders: tuple[m.Holder, ...] | msgspec.UnsetType = msgspec.UNSET
    long_about: bool | msgspec.UnsetType = msgspec.UNSET
    small_box: Literal["set-aside"] | msgspec.UnsetType = msgspec.UNSET
    paper_totals: bool | msgspec.UnsetType = msgspec.UNSET


class _Shares(msgspec.Struct):
    """By share: the votes of all who may vote, in parts, and `Shares.salt` in hexadecimal."""

    votes: Annotated[int, msgspec.Meta(ge=0)]
    salt: Annotated[str, msgspec.Meta(pattern="^([0-9a-f]{2})*$", max_length=128)]


class _Election(CountInputs, frozen=True, kw_only=True):
    """The file election.json. It has each input of the count under its own name."""

    format: str
    id: str
    title: str
    contest: _Contest
    ballots: _Ballots
    edition: Any = None  # earlier formats ignore it, whatever its value
    codes: _WithCodes | msgspec.UnsetType = msgspec.UNSET
    shares: _Shares | msgspec.UnsetType = msgspec.UNSET  # type: ignore[assignment]


def load(
    directory: Path | str,
    *,
    method: str | None = None,
    seats: int | None = None,
    by_precinct: bool = True,
) -> Dataset:
    """Reads and checks an election directory. Raises FileError.

    `method` and `seats` replace those of the election. Another method brings the rules that it
    prescribes. Without `by_precinct`, equal ranked ballots of all precincts are added up, which is
    faster.
    """
    directory = Path(directory)
    if not directory.is_dir():
        problem = "not a directory; choose one that contains an election.json"
        raise FileError(directory, None, problem)
    file = directory / "election.json"
    notes: list[str] = []
    election = _read_json(file, _Election, notes)
    if method is not None and method != election.contest.method:
        _change_method(election.contest, method)
    if seats == 1:
        election.contest.rules.pop("bloc", None)
    is_limit_lower = (
        election.contest.method == "plurality" and 0 < (seats or 0) < election.contest.seats
    )
    if election.totals and is_limit_lower and election.contest.max_choices is msgspec.UNSET:
        problem = "totals do not show which ballots have too many marks for fewer seats"
        raise FileError(file, None, f"{problem}; count it without --seats")
    election.contest.seats = seats or election.contest.seats
    definition, ignored = _definition(file, election)
    name = election.ballots.file
    ballot_file = directory / name
    if ballot_file.parent != directory or name in ("", ".", ".."):
        problem = f"ballots.file is {name!r}; it must name a file in this directory"
        raise FileError(file, None, problem)
    if not ballot_file.is_file():
        raise FileError(ballot_file, None, "file not found, but election.json refers to it")
    groups = read_groups(ballot_file, definition.contest, by_precinct=by_precinct, notes=notes)
    total = sum(group.n for group in groups)
    if total != election.ballots.count:
        ballots = count(total, "ballot")
        problem = f"has {ballots}, but the count in election.json is {election.ballots.count}"
        raise FileError(ballot_file, None, problem)
    notes += ignored
    rules = definition.contest.rules
    if rules.overvote is None and not rules.ties_allowed:
        ranked = (group for group in groups if group.choice.kind == "r")
        if overvoted := sum(g.n for g in ranked if any(len(cell) > 1 for cell in g.choice.marks)):
            give = count(overvoted, "ballot gives", "ballots give")
            notes.append(
                f"{give} the same rank to several candidates. The election has "
                "no `overvote` rule, so such ballots are only counted up to that rank."
            )
    result = directory / "result.json"
    return Dataset(
        path=directory,
        id=election.id,
        definition=definition,
        choices=added_up(groups),
        groups=groups,
        count=total,
        inputs=_inputs(directory, election, definition.contest),
        expected=_read_json(result, ExpectedResult) if result.exists() else None,
        notes=tuple(notes),
        has_own_rules=True,
    )


def ballot_file_name(directory: Path) -> str:
    """Returns the name of the file from which `load` reads the ballots. Raises FileError."""
    return _read_json(directory / "election.json", _Election).ballots.file


def _inputs(directory: Path, election: _Election, contest: m.Contest) -> CountInputs:
    """Returns the inputs of the count. By share, reads what members chose. Raises FileError."""
    names = set(CountInputs.__struct_fields__) - {"shares"}
    inputs = {name: getattr(election, name) for name in names}
    if not election.shares:
        return CountInputs(**inputs, shares=None)
    file = directory / MEMBERS
    if not file.is_file():
        problem = "file not found, but it is needed because members have different numbers of votes"
        raise FileError(file, None, problem)
    members = added_up(read_groups(file, contest, by_precinct=False))
    shares = Shares(members, election.shares.votes, bytes.fromhex(election.shares.salt))
    return CountInputs(**inputs, shares=shares)


def save(data: Dataset) -> None:
    """Writes an election to its path, a new directory that `load` can read. Raises OSError."""
    make_folder(data.path.parent, mode=0o777, parents_mode=0o777)
    data.path.mkdir()
    sync_name(data.path)
    for name, content in encoded(data).items():
        write_file(data.path / name, content, mode=PUBLIC)


def encoded(data: Dataset) -> dict[str, bytes]:
    """Returns the files of an election by name."""
    contest = data.definition.contest
    rules = msgspec.to_builtins(contest.rules)
    fields = msgspec.structs.asdict(contest)
    fields["rules"] = {name: value for name, value in rules.items() if value is not None}
    if contest.max_choices is None:  # the file would have null, which means no limit
        del fields["max_choices"]
    file = _Ballots("ballots.jsonl", KIND_NAMES[KIND_OF_METHOD[contest.method]], data.count)
    definition, inputs = data.definition, data.inputs
    election: dict[str, Any] = {
        "format": f"ballot-election/{_format(data)}",
        "id": data.id,
        "title": definition.title,
        "contest": _Contest(**fields),
        "ballots": file,
        "eligible": inputs.eligible,
        "lot": inputs.lot,
    }
    if definition.edition:
        election["edition"] = definition.edition
    if definition.has_codes:
        election["codes"] = _WithCodes(
            *(getattr(definition, name) for name in _WithCodes.__struct_fields__)
        )
    election |= msgspec.to_builtins(replace(inputs, shares=None))
    encode_lines = msgspec.json.Encoder().encode_lines
    files = {file.file: encode_lines(ballot_lines(contest, data.choices))}
    if (shares := inputs.shares) is not None:
        election["shares"] = _Shares(shares.votes or 0, shares.salt.hex())
        files[MEMBERS] = encode_lines(ballot_lines(contest, shares.members))
    text = msgspec.json.format(msgspec.json.encode(election), indent=1)
    return {**files, "election.json": text + b"\n"}


def _format(data: Dataset) -> int:
    """Returns a later format for what earlier versions would count or check in a wrong way."""
    if data.definition.edition:
        return 6
    if has_statute_rules(data.definition.contest):
        return 5
    # Even if unused, these fields are in the signed hash. A reader of format 3 would drop them, and
    # report an honest export as altered.
    if data.definition.small_box or data.definition.long_about or data.definition.paper_totals:
        return 4
    if data.definition.contest.rules.casting_vote:
        return 3
    by_officers = data.definition.contest.rules.tie == "officers"
    secret_on_paper = data.inputs.slips and data.definition.secrecy == "secret"
    has_more = replace(data.inputs, eligible=None, lot="", slips=0) != NO_INPUTS
    is_new = by_officers or secret_on_paper or has_more or only_holder(data.definition)
    return 2 if is_new else 1


# --- election.json and result.json -------------------------------------------------------------


def _read_json[S: msgspec.Struct](file: Path, shape: type[S], notes: list[str] | None = None) -> S:
    """Reads a JSON file into a struct."""
    if not file.is_file():
        raise FileError(file, None, "file not found; expected candidates and rules in JSON")
    if file.stat().st_size > JSON_BYTES_MAX:
        raise FileError(file, None, f"is larger than {JSON_BYTES_MAX} bytes")
    data = read_text(file, "candidates and rules in JSON", notes)
    try:
        return msgspec.json.decode(data, type=shape)
    except msgspec.ValidationError as error:
        raise FileError(file, None, str(error)) from None
    except (msgspec.DecodeError, RecursionError) as error:
        line, problem = None, str(error)
    try:
        json.loads(data)  # only the standard library knows the line
    except json.JSONDecodeError as error:
        line, problem = error.lineno, error.msg
    except RecursionError as error:
        problem = str(error)
    raise FileError(file, line, f"is not valid JSON: {problem}")


def _change_method(contest: _Contest, method: str) -> None:
    """Gives a contest the rules of another method, and drops those that it cannot follow."""
    if MEEK in (contest.method, method):
        for name in ("transfer", *NOT_FOR_MEEK):
            contest.rules.pop(name, None)
    contest.method = method
    contest.rules |= new_rules(method, {})


def _definition(file: Path, election: _Election) -> tuple[m.Definition, tuple[str, ...]]:
    """Returns the definition for CreateElection, and notes on ignored rules."""
    format = FORMATS.get(election.format)
    if format is None:
        raise FileError(file, None, f"format is {election.format!r}, not 'ballot-election/1'")
    read = election.contest
    if read.method not in KIND_OF_METHOD:
        known = ", ".join(KIND_OF_METHOD)
        problem = (
            f"contest.method {read.method!r} is not supported; the supported methods are {known}"
        )
        raise FileError(file, None, problem)
    need = KIND_NAMES[KIND_OF_METHOD[read.method]]
    if election.ballots.kind != need:
        problem = f"ballots.kind is {election.ballots.kind!r}, but {read.method} requires {need!r}"
        raise FileError(file, None, problem)
    rules, notes = _rules(file, read, format)
    most = read.max_choices  # null means no limit; a missing limit is that of the method
    most = (len(read.candidates) or 1) if most is None else most or None
    fields = msgspec.structs.asdict(read)
    fields.update(rules=rules, max_choices=most)
    contest = m.Contest(**fields)
    roll: m.Roll = "open" if election.eligible is None else "listed"
    definition = m.Definition(election.title, contest, roll=roll)
    if election.codes:
        more = msgspec.structs.asdict(election.codes)
        more["secrecy"] = "secret" if election.codes.holders else "named"
        more["roll"] = "shares" if election.shares else "codes"
        definition = replace(definition, **more)
    if format == 6:
        if election.edition != CURRENT:
            problem = f"edition is {election.edition!r}, but {election.format} needs {CURRENT}"
            raise FileError(file, None, problem)
        definition = replace(definition, edition=CURRENT, contest=with_vacancy_rule(contest))
    if reason := name_problem("id", election.id) or definition_problem(definition):
        raise FileError(file, None, f"contest: {reason}")
    if election.changes != m.UNCHANGED and (
        reason := changes_problem(definition, election.changes)
    ):
        raise FileError(file, None, f"changes: {reason}")
    if totals := election.totals:
        if reason := totals_problem(definition, totals):
            raise FileError(file, None, f"totals: {reason}")
        if totals.ballots > election.slips or election.shares:
            raise FileError(file, None, "totals: they cover more ballots than were on paper")
    return definition, notes


def _rule_names(contest: _Contest, format: int) -> set[str]:
    """Returns the rules that can apply. All others are ignored, with a note."""
    names = set(m.Rules.__struct_fields__)
    if format == 6:
        return names
    names.remove("vacant_seats")
    if format == 5:
        return names

    # Earlier formats allowed any value for these two, and such a file must still open.
    if contest.method != "star" or contest.seats == 1:
        names.remove("bloc")
    turnout = contest.rules.get("min_turnout")
    is_quorum = isinstance(turnout, str) and not majorities.problem((), (turnout,))
    if contest.method == "motion" or not is_quorum:
        names.remove("min_turnout")
    return names


def _rules(file: Path, contest: _Contest, format: int) -> tuple[m.Rules, tuple[str, ...]]:
    """Returns the rules. A rule without a value (null) is the default one.

    `save` always writes the rule `tie`. So rules with `tie` are those of an election that exists,
    and rules without it are those of a new one.
    """
    given = contest.rules
    if "tie" not in given:
        given = new_rules(contest.method, given, contest.seats)
    names = _rule_names(contest, format)
    known = {
        name: str(value) if name in SHARES else value
        for name, value in given.items()
        if name in names and value is not None
    }
    if type(given.get("quorum")) is int:
        known["quorum"] = given["quorum"]
    try:
        rules = msgspec.convert(known, m.Rules)
    except msgspec.ValidationError as error:
        raise FileError(file, None, f"contest.rules: {error}") from None
    unknown = (name for name in given if name not in names)
    return rules, tuple(f"{file}: unknown rule {name!r} is ignored" for name in unknown)
