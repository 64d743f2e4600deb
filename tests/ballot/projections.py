"""One good projection, and one for each mistake.

`check_projection` imports them in new processes, so this module loads no test tools.
"""

from __future__ import annotations

import time

from ballot.election.projections import Projection


class Precincts(Projection):
    def __init__(self):
        self.ballots = {}

    def ballot_casted(self, event):
        name = event.ballot.precinct
        self.ballots[name] = self.ballots.get(name, 0) + 1

    def value(self):
        return self.ballots


class OrderOfASet(Precincts):
    def value(self):
        return [name for name in {*self.ballots}]


class Clock(Precincts):
    def value(self):
        return time.time_ns()


class ChangesWhenRead(Precincts):
    def value(self):
        self.ballots["reads"] = self.ballots.get("reads", 0) + 1
        return self.ballots


class KeepsVoidBallots(Precincts):
    ballots = {}  # noqa: RUF012 - the mistake: all objects share it

    def __init__(self):
        pass


class CannotBeSent(Precincts):
    def value(self):
        return object()


class Stops(Precincts):
    def election_closed(self, event):
        raise ValueError("a mistake")
