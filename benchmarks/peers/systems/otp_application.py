"""Our `Scorer`, started in each of the three ways."""

from __future__ import annotations

import os
from typing import Any

import otp
from benchmarks.peers.application import Application
from benchmarks.peers.meters import ANSWER_S_MAX, Sample
from benchmarks.peers.workloads import expect


class Shared(Application):
    while_down = (otp.ServerDown, otp.NoProcess)
    own_imports, start_method = "nothing", "fork"

    def __init__(self, **fields: Any) -> None:
        super().__init__()
        from benchmarks.peers.systems.otp_scorer import OurScorer

        child = otp.ChildSpec("scorer", OurScorer, **fields)
        self._node = otp.start(otp.Supervisor("root", children=[child]))
        self._scorer = self._node.ref(OurScorer, "scorer", timeout=ANSWER_S_MAX)

    def ask(self, method: str, *args: object) -> Any:
        return getattr(self._scorer, method)(*args)

    def kill(self) -> Sample:
        sample = super().kill()
        (row,) = (row for row in self._node.processes() if row.path == "root/scorer")
        expect(row.start_method, self.start_method)
        return sample


class Imported(Shared):
    own_imports, start_method = "the module", "import"

    def __init__(self) -> None:
        os.environ["CONNECT_ON_IMPORT"] = "1"
        super().__init__()


class NotForked(Shared):
    own_imports, start_method = "everything", "interpreter"

    def __init__(self) -> None:
        super().__init__(fork=False)
