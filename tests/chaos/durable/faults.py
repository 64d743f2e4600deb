"""What can go wrong with one machine. Each fault is a context manager, and ends with its block."""

import os
import shutil
import signal
import time
from contextlib import contextmanager
from functools import partial

from tests.chaos import machines
from tests.chaos.durable.testbed import block, type_in

WORK_SECONDS = 3.0


def let_callers_work():
    time.sleep(WORK_SECONDS)  # noqa: TID251 - the length of a fault, not a wait for an event


@contextmanager
def power_cut(victim, *_):
    victim.switch_off()
    yield
    victim.switch_on()


@contextmanager
def freeze(victim, *_):
    victim.signal(signal.SIGSTOP)
    yield
    victim.signal(signal.SIGCONT)


@contextmanager
def cut(count, victim, others, _):
    partition = machines.cut([victim], others[:count], one_way=False)
    yield
    machines.heal(partition)


@contextmanager
def disk(fault, victim, *_):
    victim.set("SICK_DISK", fault)
    yield
    victim.set("SICK_DISK", "healthy")


@contextmanager
def clock_jump(victim, _, draw):
    victim.set("CLOCK", draw.choice((-7200, 7200)))
    let_callers_work()
    yield
    victim.set("CLOCK", 0)


def a_log(victim, draw):
    return draw.choice(sorted(victim.data.glob("shard-?/data.mdb")))


@contextmanager
def flipped_bits(victim, _, draw):
    """The restart makes the copy read its whole log."""
    with a_log(victim, draw).open("r+b", buffering=0) as file:
        size = file.seek(0, os.SEEK_END)
        for at in draw.sample(range(size), 5):
            (byte,) = os.pread(file.fileno(), 1, at)
            os.pwrite(file.fileno(), bytes([byte ^ (1 << draw.randrange(8))]), at)
    yield
    victim.switch_off()
    victim.switch_on()


@contextmanager
def truncated_file(victim, _, draw):
    with power_cut(victim):
        log = a_log(victim, draw)
        os.truncate(log, draw.randrange(log.stat().st_size))
    yield


@contextmanager
def old_folder(victim, *_):
    with freeze(victim):
        snapshot = shutil.copytree(victim.data, victim.home / "snapshot")
    let_callers_work()
    with power_cut(victim):
        shutil.rmtree(victim.data)
        snapshot.rename(victim.data)
    yield


@contextmanager
def new_machine(victim, others, _):
    with power_cut(victim):
        yield
        commands = block("member remove").replace(
            "name=a lost=c", f"name={others[0]} lost={victim}"
        )
        for _ in range(3):  # etcd changes its members only after 5 s of stable connections
            let_callers_work()
        type_in(others[0].home, commands)
        victim.install()
        type_in(victim.home, block("CLUSTER_STATE"))


LASTING = {
    "power cut": power_cut,
    "freeze": freeze,
    "cut off": partial(cut, 2),
    "broken link": partial(cut, 1),
    "hung disk": partial(disk, "hangs"),
    "slow disk": partial(disk, "slow"),
    "full disk": partial(disk, "full"),
    "broken disk": partial(disk, "broken"),
    "new machine": new_machine,
}
"""During these, the status of the other machines has to complain."""
FAULTS = {
    **LASTING,
    "clock jump": clock_jump,
    "flipped bits": flipped_bits,
    "truncated file": truncated_file,
    "old folder": old_folder,
}
