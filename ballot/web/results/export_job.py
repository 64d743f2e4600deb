"""The jobs that make a file with the ballots or rounds of an election, or count it again."""

from __future__ import annotations

import time
from io import BytesIO
from pathlib import Path
from typing import Literal, TypeAlias
from zipfile import ZIP_DEFLATED, ZipFile, ZipInfo

import msgspec
from msgspec.structs import replace

from ballot.election.candidates import present, without
from ballot.election.counting.result import Result
from ballot.election.counting.vacancies import vacancy_options
from ballot.election.messages import Contest, Definition
from ballot.election.nobody import names_nobody
from ballot.election.redraw import Redraw, has_lots
from ballot.election.rules import ballots_counted
from ballot.files.dataset import counted
from ballot.files.export.folder import encoded
from ballot.files.export.opening_proof import opening_proof
from ballot.files.export.voter_lines import encode_voters, voter_lines
from ballot.files.formats.writers import ballots_blt, ballots_csv
from ballot.files.withdrawals import redraw_between, without_candidates
from ballot.report.names import candidate_names, printable
from ballot.report.rcvis import rcvis_json
from ballot.web.audit.audited_log import AuditedLog
from ballot.web.audit.signatures import SignedCount, SignedCounts
from ballot.web.base.api_types import ElectionResult, Restores
from ballot.web.base.in_job import JobError
from ballot.web.results.count_job import DIFFERENT_MAX, result_of_log

BallotFile: TypeAlias = Literal["ballots.csv", "ballots.blt", "export.zip"]
ExplainedRecount: TypeAlias = tuple[Result, Result, Redraw | None]
READABLE = 0o644


def ballot_file(
    log: AuditedLog,
    file: BallotFile,
    hash: str,
    counts: dict[str, SignedCount | str],
    alone: bool = False,
    restores: Restores | msgspec.UnsetType = msgspec.UNSET,
) -> bytes:
    """Returns a file with how many voters chose what, without codes, order or time.

    The result must have this `hash`. An export also has the `counts` of all communities, or
    says that a single server has counted `alone`, and it has the `restores` of the own count.
    """
    result = exportable_result(log, hash)
    if file == "export.zip":
        files = encoded(log.exported(Path(), log.copy.key))
        signed = SignedCounts(result, counts, alone=alone or msgspec.UNSET, restores=restores)
        if log.election.opening is not None:
            files["voters.jsonl"] = encode_voters(voter_lines(log.box))
            signed = replace(signed, opening=opening_proof(log.box))
        files["counts.json"] = msgspec.json.encode(signed)
        return zipped(files, int(time.time()))
    ballots, changes = ballots_counted(log.election), log.election.candidates
    definition = present(log.definition, changes)
    pairs = tuple((n, without(choice, changes.withdrawn)) for choice, n in ballots.items())
    write = ballots_csv if file == "ballots.csv" else ballots_blt
    return write(definition, pairs, names_in_files(definition.contest)).encode()


def names_in_files(contest: Contest) -> dict[str, str]:
    """Returns the name of each candidate for CSV and BLT files.

    These have no rules. So an option that can leave several seats vacant gets a name by which
    `ballot count` knows that it has to ask.
    """
    names = {id: printable(name.full) for id, name in candidate_names(contest).items()}
    for id in vacancy_options(contest):
        if not names_nobody(names[id]):
            names[id] = f"None of the above: {names[id]}"
    return names


def rcvis_file(definition: Definition, answer: bytes) -> bytes:
    """Returns the file for RCVis. It is made of the `answer` of the API, so it shows no more."""
    public = msgspec.json.decode(answer, type=ElectionResult)
    return rcvis_json(definition, public.corrected_result or public.result).encode()


def exportable_result(log: AuditedLog, hash: str) -> Result:
    """Returns the result, which must have this `hash`. Raises JobError if there is no export."""
    result, found = result_of_log(log)
    if found != hash:
        raise JobError("the result has just changed; try again")
    if len(ballots_counted(log.election)) > DIFFERENT_MAX:
        raise JobError(
            f"there are more than {DIFFERENT_MAX:,} different ballots; use `ballot export`"
        )
    return result


def recount(log: AuditedLog, hash: str, gone: tuple[str, ...]) -> tuple[Result, Result]:
    """Returns the result with this `hash`, and that of its export without some candidates."""
    signed = exportable_result(log, hash)
    return signed, counted(without_candidates(log.exported(Path(), log.copy.key), gone))


def explained_recount(log: AuditedLog, hash: str, gone: tuple[str, ...]) -> ExplainedRecount:
    """Returns both results of `recount`, and how new lots have changed the second one."""
    signed, again = recount(log, hash, gone)
    if not (has_lots(signed) and has_lots(again)):
        return signed, again, None

    data = log.exported(Path(), log.copy.key)
    return signed, again, redraw_between(data, without_candidates(data, gone), again)


def zipped(files: dict[str, bytes], at: int, compression: int = ZIP_DEFLATED) -> bytes:
    """Returns a zip file. `at` is the time of the files in it, in seconds since 1970."""
    buffer = BytesIO()
    with ZipFile(buffer, "w") as zip:
        for name, content in files.items():
            info = ZipInfo(name, time.gmtime(at)[:6])
            info.external_attr = READABLE << 16
            zip.writestr(info, content, compression)
    return buffer.getvalue()
