"""What can go wrong with one machine. Each fault is a context manager, and ends with its block."""

import os
import shutil
import signal
import time
from contextlib import contextmanager
from functools import partial

from tests.chaos import gateway, machines
from tests.chaos.durable.testbed import block, type_in, wait_for

WORK_SECONDS = 3.0
NODE = "-m otp.node"
LEASE_HOLDER = "otp.cluster.lease_holder"
"""Parts of the command lines of these processes."""


def let_callers_work(seconds=WORK_SECONDS):
    time.sleep(seconds)  # noqa: TID251 - the length of a fault, not a wait for an event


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
def short_freeze(victim, _, draw):
    """Ends near the deadline, so that the old holder races with the new one."""
    with freeze(victim):
        let_callers_work(victim.lease * draw.uniform(0.5, 1.2))
    yield


def signal_process(text, number, victim):
    process = wait_for(partial(victim.find, text), what=f"`{text}` on {victim}")
    process.send_signal(number)
    return process


@contextmanager
def frozen_process(text, victim, *_):
    """The singletons themselves keep running, until the kernel kills them."""
    signal_process(text, signal.SIGSTOP, victim)
    let_callers_work(victim.lease * 1.3)
    victim.signal(signal.SIGCONT)
    yield


@contextmanager
def ended_process(text, number, victim, *_):
    process = signal_process(text, number, victim)
    wait_for(lambda: not process.is_running(), what=f"the exit of `{text}` on {victim}")
    yield


@contextmanager
def deploy(victim, others, draw):
    version = draw.randrange(10**9)
    for server in (victim, *others):
        edit = f"sed -i 's/^VERSION = .*/VERSION = {version}/' witness.py"
        done = server.run(f"cd; {edit}; otp deploy --run-dir run")
        assert done.returncode == 0, f"the deploy on {server} failed: {done.stdout}"
    yield


@contextmanager
def cut(count, victim, others, _):
    partition = machines.cut([victim], others[:count], one_way=False)
    yield
    machines.heal(partition)


@contextmanager
def firewall(victim, *_):
    """Lasts longer than a lease, which the victim must renew over new connections."""
    name = gateway.forget_for_good(victim)
    yield
    let_callers_work(victim.lease * 1.5)
    wait_for(lambda: not victim.complaints(), what=f"a status without complaints on {victim}")
    machines.heal(name)


@contextmanager
def disk(fault, victim, *_):
    victim.set("SICK_DISK", fault)
    yield
    victim.set("SICK_DISK", "healthy")


@contextmanager
def clock_jump(victim, others, draw):
    jump = draw.choice((-7200, -60, 60, 7200))
    victim.set("CLOCK", victim.clock_error + jump)
    let_callers_work()
    yield
    victim.set("CLOCK", victim.clock_error)
    if jump > 0:
        # The job may have used up its due times until then, so all clocks skip those.
        let_callers_work()
        for server in (victim, *others):
            server.advance_clock(jump)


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


def succeeds(server, commands):
    type_in(server.home, commands)
    return True


@contextmanager
def new_machine(victim, others, _):
    with power_cut(victim):
        yield
        commands = block("member remove").replace(
            "name=a lost=c", f"name={others[0]} lost={victim}"
        )
        # The removal can cost etcd its leader, so the guide says to repeat a command that fails.
        *setup, remove, add = commands.splitlines()
        setup.append("members=$(etcdctl member list)")
        for test, command in (("!=", remove), ("==", add)):
            script = "\n".join([*setup, f"[[ $members {test} *//$lost.* ]] || {command}"])
            wait_for(partial(succeeds, others[0], script), ignoring=(AssertionError,), what=command)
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
LOSSES = ("power cut", "freeze", "cut off", "new machine")
"""During these, the other machines have to take over the singletons."""
OF_HOLDERS = {
    "short freeze": short_freeze,
    "frozen node": partial(frozen_process, NODE),
    "frozen lease holder": partial(frozen_process, LEASE_HOLDER),
    "killed node": partial(ended_process, NODE, signal.SIGKILL),
    "killed lease holder": partial(ended_process, LEASE_HOLDER, signal.SIGKILL),
    "stopped node": partial(ended_process, NODE, signal.SIGTERM),
    "deploy": deploy,
    "clock jump": clock_jump,
}
"""These and `LOSSES` hit a machine with a singleton. The others hit the writer of a shard."""
FAULTS = {
    **LASTING,
    **OF_HOLDERS,
    "flipped bits": flipped_bits,
    "truncated file": truncated_file,
    "old folder": old_folder,
    "firewall": firewall,
}
