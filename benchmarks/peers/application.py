"""The restart of a `Scorer`, and the database and the model that it needs. Runs in a sandbox."""

from __future__ import annotations

import os
import pickle
import random
import secrets
import signal
import subprocess
import time
from abc import ABC, abstractmethod
from pathlib import Path
from typing import Any, Final

from benchmarks.peers.meters import ANSWER_S_MAX, Sample, retry
from benchmarks.peers.workloads import POLL_S_MAX, SETTLE_S, expect

FOLDER: Final = Path("/dev/shm/postgres")  # the sandbox has its own, which ends with it
NOBODY: Final = 65534  # PostgreSQL refuses to run as root
IMAGE: Final = 7


def start_database() -> None:
    """Starts PostgreSQL on loopback, and sets the variables that its clients read."""
    password = secrets.token_hex()
    FOLDER.mkdir()
    os.chown(FOLDER, NOBODY, NOBODY)
    (FOLDER / "password").write_text(password)
    (FOLDER / "password").chmod(0o644)
    for command in (
        "initdb --no-sync --auth=scram-sha-256 --pwfile=password --username=bench --pgdata=data",
        "pg_ctl start --wait --pgdata=data --options=-h127.0.0.1 --options=-k.",
    ):
        subprocess.run(
            command.split(), cwd=FOLDER, user=NOBODY, group=NOBODY, check=True, timeout=ANSWER_S_MAX
        )
    os.environ.update(
        PGHOST="127.0.0.1", PGUSER="bench", PGPASSWORD=password, PGDATABASE="postgres"
    )


def train_and_store() -> int:
    """Saves a model in the current folder and an image in the database. Returns its digit."""
    import psycopg
    from sklearn.datasets import load_digits
    from sklearn.linear_model import LogisticRegression
    from sklearn.pipeline import make_pipeline
    from sklearn.preprocessing import StandardScaler

    images, digits = load_digits(return_X_y=True)  # a file of the package
    model = make_pipeline(StandardScaler(), LogisticRegression()).fit(images, digits)
    Path("model.pickle").write_bytes(pickle.dumps(model))
    with psycopg.connect() as connection:
        connection.execute("CREATE TABLE images (id integer PRIMARY KEY, pixels float8[])")
        connection.execute("INSERT INTO images VALUES (%s, %s)", [IMAGE, images[IMAGE].tolist()])
    return int(digits[IMAGE])


class Application(ABC):
    """A system with one running `Scorer`. A subclass may import that only after this `__init__`."""

    while_down: tuple[type[Exception], ...]
    own_imports: str
    """What the restarted actor must say that it has imported."""

    def __init__(self) -> None:
        start_database()
        self._digit = train_and_store()

    @abstractmethod
    def ask(self, method: str, *args: object) -> Any:
        """Calls the actor, and waits for its result."""

    def _classify(self) -> tuple[int, int]:
        digit, pid, session = self.ask("classify", IMAGE)
        expect(digit, self._digit)
        return pid, session

    def first_answer(self) -> None:
        self._classify()

    def kill(self) -> Sample:
        victim, session = self._classify()
        time.sleep(SETTLE_S + POLL_S_MAX * random.random())
        start = time.perf_counter()
        os.kill(victim, signal.SIGKILL)
        retry(lambda: self._classify()[0] != victim, self.while_down)
        seconds = time.perf_counter() - start
        expect(self._classify()[1] != session, True)
        expect(self.ask("own_imports"), self.own_imports)
        return {"time": seconds}
