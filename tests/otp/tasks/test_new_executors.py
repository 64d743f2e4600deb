"""A new executor on the pool of a node gets the script's variables as they are now."""

from __future__ import annotations

import pytest

import otp
from tests.otp.programs import run_python

SCRIPT = """
import sys
import otp

prices = [100] * 100_000
alias = prices
shop = {"prices": prices}
cache = [0] * 100_000

class Tariff:
    table = [100] * 100_000

    def first(self):
        return self.table[0]

def look():
    cache[0] += 1
    is_one_list = alias is prices is shop["prices"]
    return prices[0], Tariff().first(), is_one_list, cache[0]

node = otp.Node(sys.argv[1])
"""


@pytest.fixture
def run(otp_start):
    node = otp_start(otp.Supervisor("root", [otp.task_pool(size=1)]))

    def run(code):
        done = run_python("-c", f"{SCRIPT}{code}\nnode.close()", node.run_dir)
        assert done.stderr == ""
        return done.stdout.splitlines()

    return run


@pytest.mark.long
def test_only_what_has_changed_replaces_the_copies_of_the_workers(run):
    lines = run("""
for price in (100, 200, 200, 100):
    prices[0] = Tariff.table[0] = price
    with otp.Executor(node) as executor:
        print(*executor.submit(look).result())
""")

    assert lines == ["100 100 True 1", "200 200 True 2", "200 200 True 3", "100 100 True 4"]


@pytest.mark.long
def test_a_change_that_other_workers_got_first_still_reaches_the_pool(run):
    lines = run("""
older = otp.Executor(node)
print(older.submit(look).result()[0])
prices[0] = 200
with otp.Executor(1) as own:
    print(own.submit(look).result()[0])
print(older.submit(look).result()[0])
with otp.Executor(node) as newer:
    print(newer.submit(look).result()[0])
    older.submit(look).result()
    print(newer.submit(look).result()[0])
""")

    assert lines == ["100", "200", "200", "200", "200"]
