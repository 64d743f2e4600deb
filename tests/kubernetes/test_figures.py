"""The judge of `make test-kubernetes` notices a missed target."""

import math

from tests.kubernetes.figures import POD_OF_REQUEST, Figure, pauses, request_rates
from tests.system.singletons.witness import Start


def start(label, at):
    return Start(label, "shop-0", 7, 1, at, overlaps=False)


def test_a_pause_lasts_from_the_last_answer_to_the_next():
    starts = [start("one", 0.5), start("one", 4), start("unwatched", 4), start("one", 9)]
    assert pauses(starts, {"one": [1, 2, 5, 6]}) == [3, math.inf]


def test_requests_count_for_their_pod_and_only_inside_the_period():
    def event(pod, second):
        user = {"extra": {POD_OF_REQUEST: [pod]}}
        return {"user": user, "requestReceivedTimestamp": f"1970-01-01T00:00:{second}.500000Z"}

    events = [event("a", 10), event("a", 20), event("a", 21), event("b", 23), event("b", 24)]
    assert request_rates(events, 20, 24) == {"a": 0.5, "b": 0.25}


def test_the_worst_sample_decides_and_no_sample_is_a_miss():
    assert Figure("pause", [0.1, 0.2], 0.2).is_met
    assert not Figure("pause", [0.1, 0.3], 0.2).is_met
    assert not Figure("pause", [], 0.2).is_met
