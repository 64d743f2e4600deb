from msgspec.structs import replace

from otp.core.requests import ReleaseInfo
from otp.telemetry.health import LastComparison


def test_a_changed_input_stays_known_between_two_comparisons():
    plain = ReleaseInfo(current="a", running="a")
    compared = replace(plain, on_disk="a+", changed=".env")
    cache = LastComparison()
    cache.completed(compared)
    assert cache.completed(plain) == compared
    deployed = ReleaseInfo(current="a.2", running="a.2")
    assert cache.completed(deployed) == deployed
