"""The guards against regressions, for targets that are missed always or in some runs.

benchmarks/README.md explains how a guard is chosen, and why each target is missed.
"""

from __future__ import annotations

from fnmatch import fnmatchcase
from typing import Final, NamedTuple


class Guard(NamedTuple):
    """The range of the recorded runs, and the limit. They are ratios if the target is one."""

    best: float
    worst: float
    limit: float


GUARDS: Final = {
    "restart a worker with numpy and pandas; floor: a plain one": Guard(1.84, 3.56, 4),
    "private memory of one of * workers": Guard(2.67, 2.93, 3),
    "async_stream: * small tasks; floor: ProcessPoolExecutor": Guard(1.33, 1.53, 1.7),
    "* tiny tasks, chunksize=100; floor: the same": Guard(1, 1.47, 1.7),
    "pool: eight items, fork": Guard(1.21, 1.28, 1.4),
    "pool: 20,000 calls of `apply_async`, fork": Guard(0.48, 0.61, 0.65),
    "executor: eight items, fork": Guard(1.16, 1.22, 1.3),
    "executor: eight items, forkserver": Guard(1.2, 1.26, 1.4),
    "executor: 3,000 calls, one after the other, fork": Guard(0.38, 0.52, 0.55),
    "executor: 1,000 arrays of 1 MB, one after the other, fork": Guard(0.3, 0.49, 0.52),
    "ref_all: one of 200 workers; floor: one call to each": Guard(0.69, 1.21, 1.3),
    "ref_all: the same; floor: one of 20": Guard(0.76, 1.53, 1.7),
    "cost: a call; floor: otp 0.4.0": Guard(0.69, 0.77, 0.81),
    "cost: a call with `direct=True`; floor: otp 0.4.0": Guard(0.32, 0.35, 0.37),
    "CPU time of a 100 MB array, warm; floor: Ray": Guard(0.87, 2.9, 3.1),
    "start to the first answer; floor: Ray": Guard(0.12, 0.153, 0.17),
    "a call; floor: xoscar": Guard(0.34, 0.77, 0.77),
    "a durable change; floor: DBOS": Guard(0.15, 0.27, 0.3),
    "a change, with 64 in flight; floor: redis-py": Guard(1.5, 3.1, 3.5),
    "durable: one change; floor: Redis with appendfsync always": Guard(2.77, 8.8, 9.7),
    "durable: one change with three copies; floor: a put to etcd": Guard(2.27, 3.1, 3.5),
    "durable: changes, 256 in flight; floor: one in flight": Guard(10.3, 10.3, 9.2),
    "jobs: empty jobs, one submitter; floor: Huey": Guard(0.29, 0.29, 0.26),
    "jobs: empty jobs, one submitter; floor: Celery": Guard(1.61, 1.61, 1.4),
    "jobs: empty jobs, one submitter; floor: Dramatiq": Guard(0.49, 0.49, 0.44),
    "jobs: empty jobs, 16 submitters; floor: Dramatiq": Guard(0.8, 0.8, 0.72),
    "on-demand: large replies": Guard(0.68, 0.57, 0.51),
    "election: one in flight; floor: NATS": Guard(1.67, 2.51, 2.8),
    "election: 256 in flight; floor: NATS": Guard(2.27, 1.29, 1.1),
    "count 100,000 ballots, all different": Guard(1.21, 5.75, 6.2),
    "count 1,000,000 ballots, all different": Guard(40, 40, 44),
    "cluster: CPU time to start each of 32 nodes; floor: of 8": Guard(1, 1.5, 1.6),
    "cluster: memory of one of * running elections": Guard(38.6, 40.5, 43),
    "server: each further open question": Guard(8.8, 9.06, 9.6),
    "votes: CPU time of a ballot with a code": Guard(1.05, 1.14, 1.2),
    "votes: a ballot from the page": Guard(1.53, 1.59, 1.8),
    "web: first ballot of a cluster with sites, and without": Guard(1.52, 1.63, 1.8),
    "web: ballots with four sites and a browser, and without": Guard(0.98, 0.7, 0.63),
    "web: a result page, and the smallest page": Guard(4.95, 6.72, 7.4),
    "web: private memory of one site": Guard(52.8, 62.7, 65),
}
"""By the title of the row. `*` stands for a size that differs in quick mode."""


def guard_limit(title: str) -> float | None:
    """Returns the limit of a row's guard, or None if it has no guard."""
    for pattern, guard in GUARDS.items():
        if fnmatchcase(title, pattern):
            return guard.limit
    return None
