"""An actor as applications have them: with a model of scikit-learn, and a connection to PostgreSQL.

With CONNECT_ON_IMPORT in the environment, the module opens the connection, and cannot be shared.
"""

from __future__ import annotations

import os
import pickle
import sys
from pathlib import Path

IMPORTED_BY = os.getpid()
HAD_LIBRARIES = "sklearn" in sys.modules

import psycopg  # noqa: E402 - after the look at `sys.modules`
from sklearn.pipeline import Pipeline  # noqa: E402

MODEL: Pipeline = pickle.loads(Path("model.pickle").read_bytes())
CONNECTION = psycopg.connect(autocommit=True) if os.getenv("CONNECT_ON_IMPORT") else None


class Scorer:
    def __init__(self) -> None:
        self._connection = CONNECTION or psycopg.connect(autocommit=True)

    def classify(self, image: int) -> tuple[int, int, int]:
        """Returns the digit in a stored image, this pid, and that of the database's session."""
        query = "SELECT pixels, pg_backend_pid() FROM images WHERE id = %s"
        pixels, session = self._connection.execute(query, [image]).fetchone()
        return int(MODEL.predict([pixels])[0]), os.getpid(), session

    def own_imports(self) -> str:
        """What this process has had to import itself."""
        if os.getpid() != IMPORTED_BY:
            return "nothing"
        return "the module" if HAD_LIBRARIES else "everything"
