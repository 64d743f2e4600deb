"""Programs may add their own fields to the classes of a tree."""

import pickle

import otp


class Weighted(otp.Supervisor, frozen=True):
    weight: int = 0


def test_a_pickle_keeps_the_fields_of_a_subclass():
    assert pickle.loads(pickle.dumps(Weighted("root", [], weight=3))).weight == 3
