"""Random calls and casts race with the idle stops of real processes."""

from __future__ import annotations

import os
import random
from multiprocessing.connection import wait

import pytest

import otp
from otp.testing import eventually
from tests.system.keys.rooms import Recorder
from tests.system.keys.test_per_key import SECONDS, running

KEYS = 100
STOPS = 1_000


@pytest.mark.long
@pytest.mark.very_long
def test_no_message_is_lost_repeated_or_reordered_across_idle_stops(otp_start, tmp_path):
    chance = random.Random(62)
    args = {"folder": str(tmp_path)}
    child = otp.PerKey("keys", Recorder, args=args, idle="1ms", max=KEYS, shutdown=SECONDS)
    node = otp_start(otp.Supervisor("root", children=[child]), log="none")
    sent = {str(number): [] for number in range(KEYS)}

    def send(key):
        note = node.ref(Recorder, "keys", key=key, timeout=SECONDS).note
        for _ in range(chance.randint(1, 5)):
            word = str(len(sent[key]))
            sent[key].append(word)
            if chance.random() < 0.03:
                assert note(word) == word
            else:
                note.cast(word)

    os.mkfifo(tmp_path / "stops")
    with open(tmp_path / "stops", "r+b", buffering=0) as stops:
        for key in sent:
            send(key)
        for _ in range(STOPS):
            assert wait([stops], SECONDS), "no key has started again"
            send(stops.readline().decode().strip())
            send(chance.choice(list(sent)))  # this one may be at any step of its stop
        node.nodes(timeout=SECONDS)  # the mailroom has seen all casts
        for key, words in sent.items():
            end = [words[-1], "stop"]
            file = tmp_path / key
            eventually(
                lambda file=file, end=end: file.read_text().split()[-2:] == end, within=SECONDS
            )
        eventually(lambda: not running(node), within=SECONDS)
    for key, words in sent.items():
        lines = (tmp_path / key).read_text().split()
        assert [line for line in lines if line.isdigit()] == words
        lives = [line for line in lines if not line.isdigit()]
        assert lives == ["start", "stop"] * (len(lives) // 2)
