"""Files with the ballots of an election, which another process makes."""

from __future__ import annotations

from collections.abc import Mapping

from ballot.web.audit.log_jobs import run_nearest
from ballot.web.base.cluster_reader import ClusterReader, KnownElection
from ballot.web.base.jobs import SharedWork
from ballot.web.base.signatures import SignedCount, signatures_fit
from ballot.web.results.counts import Published
from ballot.web.results.export_job import BallotFile, ballot_file

KEPT_MAX = 10
KEPT_BYTES_MAX = 32 << 20
"""Of all files. The last one is always kept, also if it is larger."""
AT_ONCE_MAX = 1
"""Files that are made at the same time. Meanwhile, the site counts other elections."""


class Exports:
    """Makes a file when somebody asks for it, once for all who wait, and again after a change."""

    def __init__(self, reader: ClusterReader) -> None:
        self._reader = reader
        self._files = SharedWork[bytes](
            at_once=AT_ONCE_MAX, most=KEPT_MAX, bytes_max=KEPT_BYTES_MAX, size=len
        )

    async def file(
        self,
        known: KnownElection,
        result: Published,
        file: BallotFile,
        counts: Mapping[str, SignedCount | str] = {},
    ) -> bytes:
        """Returns a file with the ballots of this result. Raises CountError.

        An export contains the `counts` of all communities: see `signed_counts`.
        """
        wanted = known.key, file, result.count.log, tuple(counts.items())
        asked = file, result.count.hash, dict(counts)
        return await self._files.get(
            wanted, lambda: run_nearest(self._reader, known, ballot_file, *asked, kind="files")
        )


def signed_counts(
    key: str, own: Published, others: Mapping[str, SignedCount | str]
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
