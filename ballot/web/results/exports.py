"""Downloads with the exact totals or the ballots of an election.

Public routes get them only from `Exports`, which refuses those of a vote by share.
"""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from zipfile import ZIP_STORED

import msgspec
from litestar.exceptions import NotFoundException

from ballot.files.export.archive import EXPORTS, VOTE, VOTE_FORMAT
from ballot.report.rcvis import has_rcvis
from ballot.web.audit.log_jobs import run_nearest
from ballot.web.audit.signatures import SignedCount, restores_fit, signatures_fit
from ballot.web.base import jobs
from ballot.web.base.api_types import Restores
from ballot.web.base.cluster_reader import ClusterReader, KnownElection
from ballot.web.base.in_job import JobError
from ballot.web.base.jobs import CountError, SharedWork
from ballot.web.results.count_job import Counted
from ballot.web.results.counts import Counts, NoResult
from ballot.web.results.export_job import BallotFile, ballot_file, rcvis_file, zipped
from ballot.web.results.other_sites import OtherSites

KEPT_MAX = 60
"""More than a vote has questions, or each download of it would make all its exports again."""
KEPT_BYTES_MAX = 32 << 20
"""Of all files. The last one is always kept, also if it is larger."""
AT_ONCE_MAX = 1
"""Files that are made at the same time. Meanwhile, the site counts other elections."""


class Exports:
    """Makes a file when somebody asks for it, once for all who wait, and again after a change."""

    def __init__(self, reader: ClusterReader, counts: Counts) -> None:
        self._reader, self._counts = reader, counts
        self._files = SharedWork[bytes](
            at_once=AT_ONCE_MAX, most=KEPT_MAX, bytes_max=KEPT_BYTES_MAX, size=len
        )

    def admit(self, known: KnownElection) -> None:
        """Raises PermissionDeniedException unless the reader may have exact totals."""
        known.check_totals_public()

    async def table(self, known: KnownElection) -> bytes:
        """Returns the file results.csv. Raises NoResult, CountError, and what `admit` raises."""
        return (await self._result(known)).table

    async def rcvis(self, known: KnownElection) -> bytes:
        """Returns the file rcvis.json. Raises what `table` raises, and NotFoundException."""
        result = await self._result(known)
        method = known.sealed.contest.method
        if not has_rcvis(method):
            raise NotFoundException(
                f"RCVis shows only instant runoff and STV, but this election uses {method}. "
                "Use results.csv."
            )

        wanted = known.key, "rcvis.json", result.tag
        try:
            return await self._files.get(
                wanted, lambda: jobs.run(rcvis_file, known.present, result.answer, kind="files")
            )
        except JobError as error:
            raise CountError(f"The file cannot be made at the moment: {error}.") from None

    async def file(
        self, known: KnownElection, file: BallotFile, others: OtherSites | None = None
    ) -> bytes:
        """Returns a file with the ballots. Raises NoResult, CountError, and what `admit` raises.

        An export contains the counts of this site and of the `others`.
        """
        result, counts = await self._result(known), {}
        if result.totals and file != "export.zip":
            # A table would have to make up ballots, or be recounted to a wrong result.
            raise NoResult(
                "The paper ballots were entered as totals, so there is no table of all ballots. "
                "Use export.zip, which has these totals and the other ballots, or results.csv."
            )
        restores = result.restores
        if others is not None:
            answers = await others.ask(known.key, known.stats.version, again=True)
            counts = signed_counts(known.key, result, answers)
            restores = _signed_restores(result, answers, counts)
        wanted = known.key, file, result.count.log, tuple(counts.items())
        asked = file, result.count.hash, counts, self._reader.installation.alone, restores
        return await self._files.get(
            wanted, lambda: run_nearest(self._reader, known, ballot_file, *asked, kind="files")
        )

    async def vote(self, questions: Sequence[KnownElection], others: OtherSites) -> bytes:
        """Returns vote.zip. Raises what `file` raises for any of the questions."""
        files = {VOTE: msgspec.json.encode({"format": VOTE_FORMAT})}
        # One at a time, since a vote can have more questions than the queue of jobs has places.
        for name, known in zip(EXPORTS, questions, strict=False):
            files[name] = await self.file(known, "export.zip", others)
            if len(questions) > len(EXPORTS) or sum(map(len, files.values())) > KEPT_BYTES_MAX:
                raise NoResult("This vote is too large for one file. Download each question.")

        for known in questions:
            self._counts.closed(known)  # it may have been declared void meanwhile
        return zipped(files, int(time.time()), ZIP_STORED)

    async def _result(self, known: KnownElection) -> Counted:
        self.admit(known)
        return await self._counts.result(self._counts.closed(known))


def _signed_restores(
    own: Counted, others: Mapping[str, SignedCount | str], counts: Mapping[str, SignedCount | str]
) -> Restores | msgspec.UnsetType:
    """Returns the list of restores for an export: a signed one if any, preferably this site's.

    The officers' process has no key, so `others` has the answer of its own site too.
    """
    if own.restores and own.restores.signature:
        return own.restores
    for name in sorted(others, key=lambda name: name != own.count.community):
        answer, count = others[name], counts[name]
        if isinstance(answer, str) or isinstance(count, str):
            continue
        if name == own.count.community:
            return answer.restores
        agrees = count.count.hash == own.count.hash
        restores = answer.restores
        if agrees and restores and restores.community == name and restores_fit(count, restores):
            return restores
    return own.restores


def signed_counts(
    key: str, own: Counted, others: Mapping[str, SignedCount | str]
) -> dict[str, SignedCount | str]:
    """Returns the counts of all communities, or why they are missing."""
    counts: dict[str, SignedCount | str] = {}
    found = {own.count.community: SignedCount(key, own.status, own.count, own.basis), **others}
    for name, answer in sorted(found.items()):
        if isinstance(answer, str):
            counts[name] = answer
        elif not answer.count.signature:
            counts[name] = "has not signed its count"
        else:
            signed = SignedCount(key, answer.status, answer.count, answer.basis)
            counts[name] = signed if signatures_fit(signed) else "sent a wrong signature"
    return counts
