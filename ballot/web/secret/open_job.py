"""The job that opens the envelopes of a secret vote with the key of this community."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import msgspec

from ballot.election.envelopes import part_hash, parts_of
from ballot.election.messages import Report, Step
from ballot.election.opening import ballots_hash_of, contents_of, present_step
from ballot.web.audit.audited_log import AuditedLog, CopyError
from ballot.web.audit.own_clock import seconds_early
from ballot.web.base.in_job import JobError
from ballot.web.secret.key_file import KeyFile, KeyFileError, load_key

CLOSED_EARLY = (
    "the vote was closed as scheduled, but it is too early for that by this site's clock; check "
    "the clocks of this machine and of the writer"
)


class Opened(msgspec.Struct, frozen=True):
    """The report of a community, and the sorted list of contents."""

    report: Report
    contents: list[bytes] = []


def open_envelopes(log: AuditedLog, step: Step, notes: Path, keys: Path | None = None) -> Opened:
    """Opens envelopes, if they are those that this community has opened before, or the first.

    `notes` is the community's `KeyFile`. It has the private key, unless that is in the file `keys`.
    So the key passes through no other process.
    """
    key, opening = log.copy.key, log.election.opening
    # Without the last envelopes, it would report other ones for ever.
    if log.election.status != "opening" or opening is None or present_step(opening) != step:
        raise CopyError(f"the copy on {log.copy.node} does not have all envelopes yet")
    if seconds_early(log.due):
        raise JobError(CLOSED_EARLY)
    envelopes, refused = log.box.envelopes(step)
    digest = part_hash([envelope for envelope, _ in envelopes])
    try:
        file = KeyFile(notes)
        if file.definition_differs(key, log.definition):
            raise JobError("this community created its key for a different vote")
        file.note_steps(key, opening)
        if file.seconds_to_wait(key, opening, log.due) > 0:
            raise JobError("it is too early to continue without a community")
        if not refused and file.first(key, f"opened {step}", lambda: digest) != digest:
            refused = "others"  # two lists that differ by one ballot would show this ballot
        private = file.get(key, "key")
        if private is None and keys is not None:
            with closing(KeyFile(keys)) as working:
                private = working.get(key, "key")
    except KeyFileError as error:
        raise JobError(str(error)) from None
    if refused:
        return Opened(Report(refused=refused))
    if private is None:
        raise JobError("this community has no key for the envelopes")
    contents = contents_of(step, load_key(private), envelopes)
    parts = tuple(map(part_hash, parts_of(contents)))
    return Opened(Report(len(envelopes), parts, ballots=ballots_hash_of(log.election)), contents)
