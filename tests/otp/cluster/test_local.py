"""Which jobs of its singletons a node claims due times for."""

from otp.cluster.local import LocalSingletons
from otp.core.requests import StopChild
from otp.core.tree import WireChild, WireSupervisor
from tests.otp.updates.simulated_node import SimulatedNode, ignore


def test_a_singleton_that_is_stopping_leaves_the_runs_of_its_jobs_to_the_next_holder():
    job = WireChild("job", schedule="* * * * *", timezone="UTC", restart="never", autostart=False)
    team = WireSupervisor("team", (WireChild("slow"), job), singleton=True)
    node = SimulatedNode(WireSupervisor("shop", (team,)))
    local = LocalSingletons(node.supervisors)
    assert list(local.scheduled("team")) == ["team/job"]
    node.supervisors.request("/", StopChild("team"), ignore)
    assert node.supervisors.at("team").is_stopping
    assert local.scheduled("team") == {}
