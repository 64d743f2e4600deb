"""Copies that wait for a quorum leave the CPU to the processes that can restore it."""

from ballot.election.messages import CreateElection
from otp.copies.log_copy import TICK_SECONDS
from otp.replication.events import RESEND_SECONDS
from tests.ballot.samples import definition
from tests.simulation.runs import command
from tests.simulation.world import CALM, World


def test_the_timer_is_fast_at_the_start_of_each_outage_and_then_backs_off() -> None:
    world = World(1)
    world.conditions = CALM
    create = command(CreateElection, 1, definition=definition())
    world.submit(create.command_id, create)
    for _ in range(2):
        world.run(10.0)
        follower = next(host for host in world.hosts.values() if host is not world.writer)
        copy = follower.copy
        assert not copy.machine.waiting
        world.cut({(a, b) for a in world.hosts for b in world.hosts if follower.node in (a, b)})
        assert world.run(10.0, until=lambda copy=copy: copy.machine.waiting)
        assert copy.tick_seconds == TICK_SECONDS
        world.run(3.0)
        assert copy.tick_seconds == RESEND_SECONDS
        world.blocked.clear()
