"""All that a test may wait for at a site: work in the background, and processes that restart.

A page shows all that was confirmed before its request, so no test reads one again after a click.
`pages.request` refuses that. Each condition here only reads, and waits for something to be there.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPException

import msgspec

from ballot.election.opening import ENVELOPES, waits_for_key
from ballot.election.state import Opening
from otp.testing import eventually
from tests.system.elections.clusters import SECONDS_MAX, AnyCluster
from tests.system.visitors.pages import Answer, request

UNAVAILABLE = 503


def answered(send: Callable[[], Answer], within: float = SECONDS_MAX) -> Answer:
    """Repeats a request while its site is down or says "try again", as a browser's script does."""

    def available() -> Answer | None:
        answer = send()
        return None if answer.status == UNAVAILABLE else answer

    return eventually(available, within=within, ignoring=(OSError, HTTPException))


def counted(cluster: AnyCluster, key: str, within: float = SECONDS_MAX) -> dict[str, Answer]:
    """Waits until all communities have counted a closed election. Returns their results."""

    def result(url: str) -> Answer:
        answer = answered(lambda: request(f"{url}api/elections/{key}/results"), within)
        assert answer.status == 200, answer.page
        return answer

    urls = cluster.sites.urls
    with ThreadPoolExecutor(len(urls)) as pool:
        return dict(zip(urls, pool.map(result, urls.values()), strict=True))


def in_background(read: Callable[[], Answer], *texts: str) -> Answer:
    """Waits until a page has these texts, which a loop of the site causes: mails, or an audit.

    In a cluster in memory, `settle` does that without reading the page again.
    """

    def found() -> Answer | None:
        answer = read()
        return answer if all(text in answer.text for text in texts) else None

    return eventually(found, within=SECONDS_MAX, what=f"a page with {texts}")


def caught_up(problem: Callable[[], object], within: float = 2 * SECONDS_MAX) -> None:
    """Repeats a step of `tests/compat` until it neither returns a problem nor raises one.

    Its clusters start with dozens of stored elections, which they load and audit in the background.
    Unlike the other conditions, a step may send a form that is safe to repeat.
    """

    def is_solved() -> bool:
        found = problem()
        assert not found, found
        return True

    eventually(is_solved, within=within, ignoring=(Exception,), what="success")


def opening(cluster: AnyCluster, key: str) -> Opening:
    """Returns what the communities have done for the envelopes of a secret election."""
    answer = cluster.run(lambda elections: elections.projection(key, ENVELOPES))
    return msgspec.convert(answer.value, Opening, strict=False)


def keys_exchanged(cluster: AnyCluster, keys: Iterable[str]) -> None:
    """Waits until the communities have made the keys of secret elections. Then voting can open."""
    for key in keys:
        eventually(
            lambda key=key: not waits_for_key(opening(cluster, key)),
            within=SECONDS_MAX,
            what=f"the keys of {key}",
        )


def closed(cluster: AnyCluster, keys: Iterable[str]) -> None:
    """Waits until the schedule has closed elections, and all their envelopes are open."""

    def is_closed(key: str) -> bool:
        outcome = cluster.run(lambda elections: elections.outcome(key))
        return outcome.status.status in ("closed", "certified")

    for key in keys:
        eventually(lambda key=key: is_closed(key), within=SECONDS_MAX, what=f"the close of {key}")


def clock(ms: int) -> None:
    """Waits until the clock of this machine has passed a time, in ms since 1970."""
    eventually(lambda: time.time() * 1000 > ms, within=SECONDS_MAX)
