"""The jobs that `named_jobs.py` has saved keep their names, their attempts and their `then`."""

import pytest

from tests.compat.releases import archives
from tests.compat.stores.market import durable
from tests.compat.stores.named_jobs import PAINTERS, make_named_jobs, order, studio
from tests.compat.stores.nodes import wait_for


def today(data):
    make_named_jobs(data / "named-jobs")


@pytest.mark.parametrize("archive", [*archives("-stores", after="b02f575b"), today])
@pytest.mark.parametrize("source", ["saved", "imported", "restored"])
def test_waiting_jobs_end_as_they_were_submitted(data, source):
    folder = data / "named-jobs"
    with studio(folder / source, PAINTERS) as node:
        if source == "imported":
            durable("orders", "--import", folder / "orders.jsonl")
        elif source == "restored":
            durable("--restore", folder / "backup.zip")

        order(node, "roof").cancel()

        ends = {"door": ("try 3",), "wall": ("failed",), "roof": ("cancelled",)}
        wait_for(lambda: {key: order(node, key).read() for key in ends}, ends)
    assert (folder / source / "wall.tries").read_text() == "xx"
