"""Audits and counts an election, and makes what readers get of it, in a process of its own.

A large election needs seconds and much memory, but a site must answer at once and stay small. So it
starts `python -m ballot.web.job_process`, which reads a language and a task from standard input,
and writes its answer. The process ends with the site.
"""

from __future__ import annotations

import asyncio
import os
import resource
import secrets
import signal
import sys
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from hashlib import sha256
from io import BytesIO
from pathlib import Path
from zipfile import ZIP_DEFLATED, ZipFile, ZipInfo

import msgspec
from msgspec.structs import replace

from ballot.actors.ledger import UnknownEvent
from ballot.client import RETRYABLE, Elections
from ballot.election.candidates import present, without
from ballot.election.counting.result import Result
from ballot.election.envelopes import part_hash, parts_of
from ballot.election.messages import (
    Definition,
    Report,
)
from ballot.election.opening import ballots_hash_of, contents_of, present_step
from ballot.election.rules import ballots_counted
from ballot.election.state import Status
from ballot.files.export.folder import encoded
from ballot.files.export.opening_proof import opening_proof
from ballot.files.export.voter_lines import encode_voters, voter_lines
from ballot.files.formats.writers import ballots_blt, ballots_csv
from ballot.i18n.language import current, language, say, use
from ballot.replication.messages import START, Entry, verified
from ballot.report.bars import bars
from ballot.report.html import Site
from ballot.report.names import candidate_names, printable, with_usual_answers
from ballot.report.reason import headline_with_reason
from ballot.report.result_page import Link, ResultPage, page_parts
from ballot.report.rounds import continuing
from ballot.report.sentences import difference, result_status
from ballot.report.shares import without_figures
from ballot.report.tables import result_csv
from ballot.web.audit.audited_log import AuditedLog, BrokenLog
from ballot.web.base import api_types
from ballot.web.base.job_types import (
    SECONDS_MAX,
    SIZE_BYTES,
    Answer,
    AnyTask,
    Audited,
    AuditTask,
    ChosenFile,
    Comparison,
    Content,
    Counted,
    Failed,
    FileTask,
    Opened,
    OpenTask,
    PageTask,
    PaperBallotTable,
    ResultPages,
    Task,
)
from ballot.web.base.signatures import SignedCount, SignedCounts, basis_of, hash_of
from ballot.web.secret.key_file import (
    KeyFile,
    KeyFileError,
    definition_differs,
    load_key,
    note_steps,
    seconds_to_wait,
)

PRIORITY, FILE_PRIORITY = 10, 15
"""As for `nice`: elections come first, then results, and then files with ballots."""
MEMORY_BYTES_MAX = 4 << 30
KILLED_FIRST = "1000"
"""If the machine has no more memory, Linux ends this process, and neither a site nor a node."""
ANSWER_BYTES_MAX = 100 << 20
DIFFERENT_MAX = 100_000
"""Different ballots that a site passes on. More need `ballot export`."""
READABLE = 0o644


async def _work(task: AnyTask) -> Answer:
    if isinstance(task, Comparison):
        return _compared(task)
    if isinstance(task, PageTask):
        own = msgspec.json.decode(task.answer, type=api_types.ElectionResult)
        return _pages(own, task.definition, own.result, task.closed_at, task.eligible)
    if isinstance(task, ChosenFile):
        from ballot.web.office.chosen_file import answer  # only this task reads tables

        return Content(answer(*msgspec.structs.astuple(task)).encode())
    if isinstance(task, PaperBallotTable):
        from ballot.office.paper_ballots import read_table

        try:
            return Content(msgspec.msgpack.encode(read_table(*msgspec.structs.astuple(task))))
        except ValueError as error:
            return Failed(str(error), for_all=True)
    return await _work_on_log(task)


async def _work_on_log(task: Task) -> Answer:
    """Reads a log, and does a task with it. No task gets a log in another way: all are audited."""
    log = AuditedLog(task.key)
    try:
        if (failed := await _read_log(task, log.add)) is not None:
            return failed
    except BrokenLog as error:
        text = f"{error.broken.event}: {error.broken.rule}"
        return Failed(text, for_all=True, broken=error.broken, epoch=error.epoch)
    except UnknownEvent as error:
        return Failed(str(error), for_all=True)
    state = log.election
    if state.definition is None:
        return Failed(f"the copy on {task.node} is not complete yet")
    if isinstance(task, AuditTask):
        return Audited(state.status, state.definition, state.opening)
    if isinstance(task, OpenTask):
        return _open_envelopes(task, log)
    if state.status not in ("closed", "certified"):
        return Failed(f"the copy on {task.node} does not have all ballots yet")
    result = log.outcome().result
    assert result is not None, "`outcome` always counts"
    hash = hash_of(result, log.salt)
    if not isinstance(task, FileTask):
        return _count(task, log, result, hash)
    if hash != task.hash:
        return Failed("the result has changed a moment ago; try again", for_all=True)
    return _file(task, log, result)


def _count(task: Task, log: AuditedLog, result: Result, hash: str) -> Counted:
    state = log.election
    how = api_types.Count(
        community=task.community,
        node=task.node,
        position=log.last.position,
        log=log.last.hash.hex(),
        hash=hash,
        at=int(time.time()),
    )
    definition = present(log.definition, state.candidates)
    made = counted(task.key, state.status, how, definition, result, log.closed_at, log.eligible)
    made, ballots = replace(made, opening=state.opening), ballots_counted(state)
    if len(ballots) > DIFFERENT_MAX:  # no site exports them
        return made
    voters = None if state.opening is None else encode_voters(voter_lines(log.box))
    basis = basis_of(log.definition.contest, ballots, log.eligible, log.lot, voters, log.salt)
    return replace(made, basis=basis)


async def _read_log(task: Task, add: Callable[[Entry], None]) -> Failed | None:
    """Reads the whole log, and checks each entry. Returns why that is not possible, or None."""
    last = START
    async with Elections(task.folders) as elections:
        end = False
        while not end:
            try:
                part = await elections.log_part(task.key, task.node, last.position)
            except RETRYABLE as error:
                return Failed(f"the copy on {task.node} does not answer: {error}")
            if part.refused is not None:
                return Failed(part.refused.text)
            if not (part.entries or part.end):
                return Failed(f"the copy on {task.node} is not complete yet")
            for entry in part.entries:
                if not verified(entry, last):
                    return Failed(
                        f"entry {entry.position} of the log on {task.node} does not match its hash"
                    )
                add(entry)
                last = entry.id
            end = part.end
    return None


def _open_envelopes(task: OpenTask, log: AuditedLog) -> Opened | Failed:
    """Opens envelopes, if they are those that this community has opened before, or the first."""
    key, step, opening = task.key, task.step, log.election.opening
    # Without the last envelopes, it would report other ones for ever.
    if log.election.status != "opening" or opening is None or present_step(opening) != step:
        return Failed(f"the copy on {task.node} does not have all envelopes yet")
    envelopes, refused = log.box.envelopes(step)
    digest = part_hash([envelope for envelope, _ in envelopes])
    try:
        file = KeyFile(Path(task.file))
        if definition_differs(file, key, log.definition):
            return Failed("this community has made its key for another vote", for_all=True)
        note_steps(file, key, opening)
        if seconds_to_wait(file, key, opening) > 0:
            return Failed("it is too early to go on without a community", for_all=True)
        if not refused and file.first(key, f"opened {step}", lambda: digest) != digest:
            refused = "others"  # two lists that differ by one ballot would show this ballot
        private = file.get(key, "key")
    except KeyFileError as error:
        return Failed(str(error), for_all=True)
    if refused:
        return Opened(Report(refused=refused))
    if private is None:
        return Failed("this community has no key for the envelopes", for_all=True)
    contents = contents_of(step, load_key(private), envelopes)
    parts = tuple(map(part_hash, parts_of(contents)))
    return Opened(Report(len(envelopes), parts, ballots=ballots_hash_of(log.election)), contents)


def counted(
    key: str,
    status: Status,
    count: api_types.Count,
    definition: Definition,
    result: Result,
    closed_at: int = 0,
    eligible: int | None = None,
) -> Counted:
    """Returns a result with all that readers get.

    Voting closed at `closed_at`, and `eligible` people could vote, if these are known.
    """
    shown = without_figures(definition, result)
    encoded = msgspec.json.encode(shown)
    return Counted(
        count=count,
        winners=shown.winners,
        result=encoded,
        digest=sha256(encoded).hexdigest(),
        pages=_pages(SignedCount(key, status, count), definition, shown, closed_at, eligible),
        is_tied=bool(result.undecided),
        table=b"" if definition.by_share else result_csv(definition, result).encode(),
        figures=msgspec.json.encode(result) if definition.by_share else b"",
        eligible=eligible,
        status=status,
    )


def _pages(
    of: SignedCount | api_types.ElectionResult,
    definition: Definition,
    result: Result,
    closed_at: int,
    eligible: int | None,
) -> ResultPages:
    """Returns the pages of a public result, in the language of the reader."""
    definition = with_usual_answers(definition)
    address = f"/api/elections/{of.key}"
    downloads = (
        Link(say("Table of all rounds"), f"{address}/results.csv", say("CSV, for spreadsheets")),
        Link(say("All figures"), f"{address}/results", say("JSON, for programs")),
        Link(say("Ballots and signatures"), f"{address}/export.zip", say("ZIP, for ballot verify")),
    )
    page = ResultPage(
        definition=definition,
        result=result,
        status=result_status(of.status),
        downloads=() if definition.by_share else downloads,
        site=Site(of.count.community, key=of.key),
        closed=closed_at,
        eligible=eligible,
    )
    names = candidate_names(definition.contest)
    return ResultPages(
        language=current().asked,
        parts=page_parts(page, secrets.token_hex()),
        headline=headline_with_reason(definition, result, page.status, eligible),
        bars=None if definition.by_share else bars(definition, continuing(result), names),
    )


def _file(task: FileTask, log: AuditedLog, result: Result) -> Content | Failed:
    """Returns a file with how many voters chose what, without codes, order or time."""
    ballots = ballots_counted(log.election)
    if len(ballots) > DIFFERENT_MAX:
        text = f"there are more than {DIFFERENT_MAX:,} different ballots: `ballot export`"
        return Failed(text, for_all=True)
    if task.file == "export.zip":
        files, signed = encoded(log.exported(Path(), task.key)), SignedCounts(result, task.counts)
        if log.election.opening is not None:
            files["voters.jsonl"] = encode_voters(voter_lines(log.box))
            signed = replace(signed, opening=opening_proof(log.box))
        files["counts.json"] = msgspec.json.encode(signed)
        return Content(zipped(files, int(time.time())))
    changes = log.election.candidates
    definition = present(log.definition, changes)
    pairs = tuple((n, without(choice, changes.withdrawn)) for choice, n in ballots.items())
    names = {id: printable(name.full) for id, name in candidate_names(definition.contest).items()}
    write = ballots_csv if task.file == "ballots.csv" else ballots_blt
    return Content(write(definition, pairs, names).encode())


def zipped(files: dict[str, bytes], at: int) -> bytes:
    """Returns a zip file. `at` is the time of the files in it, in seconds since 1970."""
    buffer = BytesIO()
    with ZipFile(buffer, "w") as zip:
        for name, content in files.items():
            info = ZipInfo(name, time.gmtime(at)[:6])
            info.external_attr = READABLE << 16
            zip.writestr(info, content, ZIP_DEFLATED)
    return buffer.getvalue()


def _compared(task: Comparison) -> Content | Failed:
    """Says in a few words what another result has, or nothing if it is the same."""
    own = msgspec.json.decode(task.own, type=api_types.ElectionResult).result
    try:
        other = msgspec.json.decode(task.other, type=api_types.ElectionResult).result
    except (msgspec.DecodeError, RecursionError) as error:
        return Failed(str(error), for_all=True)
    names = {id: name.short for id, name in candidate_names(task.definition.contest).items()}
    return Content(b"" if own == other else difference(own, other, names).encode())


def _end_with_site() -> None:
    """Ends the process as soon as the site closes the pipe, also because it was killed."""
    os.read(sys.stdin.fileno(), 1)
    os._exit(1)


def main() -> None:
    """Works at low priority, with limits of time and memory."""
    signal.alarm(SECONDS_MAX)
    with suppress(OSError):  # some containers forbid it
        Path("/proc/self/oom_score_adj").write_text(KILLED_FIRST, encoding="ascii")
    _, hard = resource.getrlimit(resource.RLIMIT_AS)
    most = MEMORY_BYTES_MAX if hard == resource.RLIM_INFINITY else min(hard, MEMORY_BYTES_MAX)
    resource.setrlimit(resource.RLIMIT_AS, (most, hard))
    size = int.from_bytes(sys.stdin.buffer.read(SIZE_BYTES), "big")
    code, task = msgspec.msgpack.decode(sys.stdin.buffer.read(size), type=tuple[str, AnyTask])
    use(language(code))
    os.nice(FILE_PRIORITY if isinstance(task, FileTask) else PRIORITY)
    threading.Thread(target=_end_with_site, daemon=True).start()
    output = msgspec.msgpack.encode(asyncio.run(_work(task)))
    if len(output) > ANSWER_BYTES_MAX:
        text = f"the answer has more than {ANSWER_BYTES_MAX:,} bytes: `ballot export`"
        output = msgspec.msgpack.encode(Failed(text, for_all=True))
    sys.stdout.buffer.write(output)


if __name__ == "__main__":
    main()
