"""A cluster of real nodes whose finished elections sleep after a second."""

from __future__ import annotations

from pathlib import Path

from ballot.client import RETRYABLE
from ballot.cluster.embedded import Cluster
from ballot.requests import GROUP, MANAGER, GetKnownRecords, slug
from otp.testing import eventually
from tests.support.ports import ports_in_a_row
from tests.system.elections.clusters import (
    HOST_NODES_AND_SITES,
    SECONDS_MAX,
    AnyCluster,
    wait_for_nodes,
    wait_for_site,
)


class SleepyCluster(AnyCluster, Cluster):
    """Use it in a `with` block, which begins when all nodes and sites run."""

    def __init__(self, folder: Path, *, web: bool = False) -> None:
        Cluster.__init__(
            self,
            base_port=ports_in_a_row(HOST_NODES_AND_SITES),
            run_dir=folder / "runs",
            web=web,
            list_votes=True,
            other_ports=True,
            sleep_after=0,
            sleep_idle=1,
        )

    def environ(self) -> dict[str, str]:
        """No node starts a copy just to check it."""
        return {**super().environ(), "BALLOT_QUIET_SECONDS": "0.5", "BALLOT_CHECK_SECONDS": "3600"}

    def _start(self) -> None:
        super()._start()
        wait_for_nodes(self)
        self.sites.join()
        for url in self.sites.urls.values():
            wait_for_site(url)

    def put_to_sleep(self, key: str) -> None:
        """Waits until all nodes know that an election sleeps, and its processes have ended."""

        def is_known_on(name: str) -> bool:
            with self.node(name) as handle:
                known = handle.call(MANAGER, GetKnownRecords(), timeout=SECONDS_MAX)
            record = dict(known.records).get(key)
            return record is not None and record.asleep is not None

        def rests() -> bool:
            return all(map(is_known_on, self.nodes)) and not self.woken(key)

        eventually(rests, within=SECONDS_MAX, ignoring=RETRYABLE, what=f"the sleep of {key}")

    def woken(self, key: str) -> set[str]:
        """Returns the nodes on which a copy of this election runs, or starts."""
        found, path = set(), f"/{GROUP}/{slug(key)}/"
        for node in self.nodes:
            with self.node(node) as handle:
                if any(path in f"/{row.path}/" for row in handle.processes()):
                    found.add(node)
        return found
