"""Our `Scorer`. It has a module of its own, so that a restart imports none of the benchmark."""

import otp
from benchmarks.peers.scoring import Scorer


class OurScorer(Scorer, otp.Actor):
    pass
