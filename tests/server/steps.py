"""What three users do with the guides, and what must then be true.

`admin` runs the shop as a system unit. `blogger` and `club` have user units, and no sudo.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from contextlib import contextmanager

from tests.server.guest import Guest, Login
from tests.server.image import CHECKOUT
from tests.server.visitors import CADDY_ROOT, Vote, customers, deposit, readers, visit
from tests.system.singletons.witness import Start, violations

SYSTEMD_GUIDE = "docs/otp/systemd-and-containers.md"
FIRST_GUIDE = "docs/otp/run-your-programs.md"
CLUB_GUIDE = "docs/elections/one-server.md"
CLUB_ANSWERS = "curl --silent --fail --output /dev/null http://127.0.0.1:7480/health"
BLOG = """\
id: blog
children:
  - id: web
    command: [python3, -u, -m, http.server, "8001"]
    ready: {log: Serving HTTP, timeout: 5m}
"""
SLOW_JOB = """\
  - id: job
    command: [sh, -c, "trap 'sleep 25; touch finished; exit' TERM; sleep infinity & wait"]
    shutdown: 10m
"""
"""It takes longer to stop than the 15 s that would be enough for `BLOG` alone."""
CLUSTER_NODE = """\
id: pair
node:
  name: {name}
  listen: "127.0.0.1:{port}"
  peers: {{left: "127.0.0.1:7001", right: "127.0.0.1:7002"}}
  authkey_file: authkey
  cluster: {{records_file: records, lease: 40s}}
children:
  - id: program
    command: [/srv/ballot/.venv/bin/python, witness.py, program, infinity]
    env: {{NAME: {name}, WITNESS_DIR: .}}
    singleton: true
"""
"""The lease is long, since emulation is slow."""
NEXT_VERSION = "1.0.0"
NEW_VERSION = "1.1.0"
"""Each is one release after the last, since `otp upgrade` goes no further."""
NEW_BIN = "/srv/ballot-new/.venv/bin"
"""setup.sh has installed `NEW_VERSION` here."""


def system_unit(guest: Guest) -> None:
    """The shop answers as soon as its unit has started, and `sudo` leaves no files of root."""
    admin = guest.admin
    guest.root.run("systemctl start data.mount; chown admin: /data")
    admin.run(
        "git config --global user.name Admin; git config --global user.email admin@shop.example; "
        "cp -r /srv/ballot/tests/server/shop ~/origin; mv ~/origin/supervisors.yaml .; "
        "git init -q -b main ~/origin"
    )
    _commit(admin, version=1)
    admin.run("git clone -q ~/origin repo")
    # The shop has no libraries of its own.
    script = re.sub(r".*pip install .*\n", "", _block(FIRST_GUIDE, "git -C repo fetch"))
    admin.run("cat >deploy.sh; sh deploy.sh", stdin=script)
    _install(admin, _command(SYSTEMD_GUIDE, "install-service --system"))
    _expect(visit(guest, "shop").json(), {"balance": 0, "web": 1, "worker": 1})
    _expect(admin.run("find /srv/shop /data/accounts ! -user admin"), "")
    admin.run("otp status --strict")


def reload(guest: Guest) -> None:
    """`systemctl reload` fails for a broken file, and returns only when a good one is applied."""
    admin = guest.admin
    node = _node_pid(guest)
    admin.run("echo '  - {id: extra, comand: [sleep, 9d]}' >>supervisors.yaml")
    admin.run("sudo systemctl reload shop", code=1)
    admin.wait_until("sudo journalctl -u shop | grep comand")
    deposit(guest)
    admin.run("sed -i s/comand/command/ supervisors.yaml")
    admin.run("sudo systemctl reload shop; pgrep --full --exact 'sleep 9d'")
    _expect(_node_pid(guest), node)


def oom_kill(guest: Guest) -> None:
    """When memory runs out, the kernel kills only the leaking worker, and the log says why."""
    node = _node_pid(guest)
    error = guest.admin.run("otp call worker leak --timeout 5m", code=1)
    _expect(re.findall(r"Killed process \d+ \((.*?)\)", guest.root.run("dmesg -l err")), ["worker"])
    if "out of memory" not in error:
        # The manual allows this only if the machine has stalled for longer than the heartbeat.
        assert "connection lost" in error, error
        guest.admin.wait_until("sudo journalctl -u shop | grep 'mailroom.*no heartbeat'")
    guest.admin.wait_until("sudo journalctl -u shop | grep 'shop/worker.*out of memory'")
    guest.admin.wait_until("otp status")
    deposit(guest)
    _expect(_node_pid(guest), node)


def deploy(guest: Guest) -> None:
    """A deploy fails no request, and its release survives a power cut right afterwards."""
    _commit(guest.admin, version=2)
    guest.root.run("sync")  # only what the deploy writes is at stake
    with customers(guest):
        guest.admin.run("sh deploy.sh")
    state = visit(guest, "shop", "POST").json()
    _expect((state["web"], state["worker"]), (2, 2))
    guest.cut_power()
    guest.boot()
    _wait_for_shop(guest)
    _expect(visit(guest, "shop").json(), state)


def user_unit(guest: Guest) -> None:
    """A user without sudo can run a tree as a service."""
    guest.blogger.run("cat >supervisors.yaml", stdin=BLOG)
    _install(guest.blogger, _command(FIRST_GUIDE, "otp install-service supervisors.yaml"))
    visit(guest, "blog")


def stop_time(guest: Guest) -> None:
    """A stop waits for a slow child that a deploy has added since the unit was written."""
    blogger = guest.blogger
    blogger.run("cat >>supervisors.yaml; otp deploy", stdin=SLOW_JOB)
    blogger.run("systemctl --user stop blog; rm finished")
    _expect(blogger.run("systemctl --user show blog -P Result"), "success")
    blogger.run("cat >supervisors.yaml; systemctl --user start blog", stdin=BLOG)


def singleton(guest: Guest) -> None:
    """A singleton of two user units survives a freeze, a stop and a kill, and never runs twice.

    It needs no earlier step.
    """
    blogger = guest.blogger

    def expect_start(number: int, *nodes: str) -> None:
        blogger.wait_until(f"test $(wc -l <pair/starts) -ge {number}")
        starts = [Start(*json.loads(line)) for line in blogger.run("cat pair/starts").splitlines()]
        _expect(violations(starts), [])
        _expect(len(starts), number)
        assert starts[-1].node in nodes, starts

    def wait_for_cluster(node: str) -> None:
        blogger.wait_until(f"otp status --cluster --name {node}")

    blogger.run("systemctl --user stop left right", code=None)  # those of a run that has failed
    blogger.run(
        "rm -rf pair; mkdir pair; cd pair; cp /srv/ballot/tests/system/singletons/witness.py .; "
        "touch starts; umask 077; head -c 32 /dev/urandom | base64 >authkey"
    )
    for name, port in (("left", 7001), ("right", 7002)):
        blogger.run(f"cat >pair/{name}.yaml", stdin=CLUSTER_NODE.format(name=name, port=port))
        _install(blogger, f"cd pair; otp install-service {name}.yaml --name {name}")
        expect_start(1, "left")
    wait_for_cluster("right")

    # The signal reaches all processes of the unit, so only the kernel can kill the program.
    blogger.run("systemctl --user kill --signal STOP left")
    expect_start(2, "right")
    blogger.run("systemctl --user kill --signal CONT left")
    wait_for_cluster("right")

    blogger.run("systemctl --user stop right")
    _expect(blogger.run("systemctl --user show right -P Result"), "success")
    expect_start(3, "left")
    blogger.run("systemctl --user start right")
    wait_for_cluster("right")

    # systemd also kills the LeaseHolder, and restarts the node, which may win the program again.
    blogger.run("systemctl --user kill --signal KILL --kill-whom main left")
    expect_start(4, "left", "right")
    wait_for_cluster("left")

    blogger.run("systemctl --user disable --now left right")
    blogger.run("flock --nonblock pair/program.lock rm -r pair")


def ballot_serve(guest: Guest) -> None:
    """The club's server runs in a terminal, and then as a service behind Caddy."""
    club = guest.club
    terminal = club.start(f"exec {_command(CLUB_GUIDE, 'ballot serve --url')}", terminal=True)
    club.wait_until(CLUB_ANSWERS)
    guest.admin.run("sudo systemctl enable --now caddy")  # as `apt install caddy` does
    guest.admin.run("sudo tee -a /etc/caddy/Caddyfile", stdin=_block(CLUB_GUIDE, "reverse_proxy"))
    guest.admin.run("sudo systemctl reload caddy")
    guest.root.wait_until(f"test -s {CADDY_ROOT}")
    club.run(f"{_command(CLUB_GUIDE, 'ballot officer')} >officer.txt")
    club.finish(terminal, stdin="\x03")  # Ctrl-C
    _install(club, _command(CLUB_GUIDE, "--install"))
    club.wait_until(CLUB_ANSWERS)


def logout(guest: Guest) -> None:
    """All services, and their shared memory, outlive the sessions of their users."""
    guest.admin.run("touch /dev/shm/shop")
    for login in (guest.admin, guest.blogger, guest.club):
        login.log_out()
    for login in (guest.admin, guest.blogger, guest.club):
        state = f"loginctl show-user {login.user} -P State"
        guest.root.wait_until(f"! {state} | grep -qE 'active|online|closing'")
    guest.root.run(f"rm /dev/shm/shop; {CLUB_ANSWERS}")
    visit(guest, "blog")
    deposit(guest)


def reboot(guest: Guest) -> None:
    """All services start without a login of their users, and the shop waits for a late volume."""
    state = visit(guest, "shop", "POST").json()
    guest.root.run("touch /etc/hold-volume")
    guest.reboot()
    _wait_for_user_units(guest)
    _expect(_node_pid(guest), 0)
    guest.root.run("rm /etc/hold-volume")
    _wait_for_shop(guest)
    _expect(visit(guest, "shop").json(), state)
    failures = guest.root.run("journalctl -q -b -1 -o cat --grep 'Failed with result'", code=None)
    # The step `singleton` kills this unit once, on purpose.
    _expect(failures.replace("left.service: Failed with result 'signal'.", "", 1), "")


def power_cut_in_deploy(guest: Guest) -> None:
    """The previous release returns with all deposits and ballots, and a second attempt works."""
    _commit(guest.admin, version=3)
    guest.root.run("sync")  # ~/origin stands for a repository on another machine
    vote = Vote(guest, officer_link=guest.club.run("cat officer.txt").split()[-1])
    vote.cast("yes")
    before = visit(guest, "shop").json()
    guest.admin.run("touch /tmp/stall")  # /tmp is in RAM
    deploying = guest.admin.start("sh deploy.sh")
    guest.admin.wait_until("test -e /tmp/stalled")
    vote.cast("no")
    during = visit(guest, "shop", "POST").json()
    _expect((during["web"], during["worker"]), (3, 3))
    guest.cut_power()
    guest.admin.finish(deploying, code=255)  # ssh has lost its connection

    guest.boot()
    _wait_for_shop(guest)
    _wait_for_user_units(guest)
    _expect(visit(guest, "shop").json(), {**before, "balance": during["balance"]})
    guest.admin.run("otp status")
    vote.cast("yes")
    _expect(vote.count(), {"yes": 2, "no": 1, "abstain": 0})
    guest.admin.run("sh deploy.sh")
    _expect(visit(guest, "shop").json(), during)


def upgrade_in_place(guest: Guest) -> None:
    """The shop moves to a version that pip has written over the one that it runs."""
    admin = guest.admin
    line = f'__version__ = "{NEXT_VERSION}"'
    # This stands for `git pull`.
    admin.run(f"sed -i 's/^__version__ = .*/{line}/' /srv/ballot/otp/__init__.py")
    with _undisturbed(guest):
        admin.run("pip install /srv/ballot")
        _expect_in(admin.run("otp status"), f"{NEXT_VERSION} is installed; use `otp upgrade`")
        _expect_in(admin.run("otp upgrade"), f"the node now runs otp {NEXT_VERSION}")
    _expect_version(admin, "otp", NEXT_VERSION)


def upgrade_and_reboot(guest: Guest) -> None:
    """The shop moves to another environment, and starts from there at the next boot."""
    admin = guest.admin
    otp = f"{NEW_BIN}/otp"
    with _undisturbed(guest):
        output = admin.run(f"{otp} upgrade")
        _expect_in(output, f"the node now runs otp {NEW_VERSION} ({NEW_BIN}/python")
        _expect_in(output, "run `otp install-service` again")
        install = _command(SYSTEMD_GUIDE, "install-service --system")
        _install(admin, f"PATH={NEW_BIN}:$PATH; {install}")
        admin.run("sudo systemctl reload shop")
    _expect_version(admin, otp, NEW_VERSION)

    state = visit(guest, "shop", "POST").json()
    guest.reboot()
    # systemd has stopped the upgraded node, and did not have to kill it.
    stop = guest.root.run("journalctl -q -b -1 -o cat -u shop")
    _expect_in(stop, "shop.service: Deactivated successfully")
    _expect(re.findall(r".*Killing process.*", stop), [])
    _wait_for_shop(guest)
    _expect(visit(guest, "shop").json(), state)
    _expect_version(admin, otp, NEW_VERSION)
    # The old environment is still first in the admin's PATH.
    _expect_in(admin.run("otp upgrade", code=1), f"the node runs otp {NEW_VERSION}, but")


# The club comes late, since each boot after it also has to start its server. The upgrades come
# last, since they change the otp of all users.
STEPS = {
    step.__name__: step
    for step in (
        system_unit,
        reload,
        oom_kill,
        deploy,
        user_unit,
        stop_time,
        singleton,
        ballot_serve,
        logout,
        reboot,
        power_cut_in_deploy,
        upgrade_in_place,
        upgrade_and_reboot,
    )
}


def _block(guide: str, text: str) -> str:
    """Returns the first code block of a guide that contains `text`."""
    page = (CHECKOUT / guide).read_text(encoding="utf-8")
    for block in re.findall(r"^```\w+\n(.*?)^```", page, re.DOTALL | re.MULTILINE):
        if text in block:
            return block
    raise AssertionError(f"{guide} has no code block with {text!r}")


def _command(guide: str, text: str) -> str:
    """Returns the first command of a guide that contains `text`."""
    return next(line for line in _block(guide, text).splitlines() if text in line)


def _install(login: Login, command: str) -> None:
    """Writes a unit, and types the next commands exactly as they are printed."""
    output = login.run(command)
    next_commands = re.findall(r"^  (\S.*)", output, re.MULTILINE)
    assert next_commands, output
    for next_command in next_commands:
        login.run(next_command)


def _commit(admin: Login, *, version: int) -> None:
    admin.run(
        f"cd ~/origin; sed -i 's/^VERSION = .*/VERSION = {version}/' shop.py; "
        f"git add .; git commit -q -m 'Version {version}'"
    )


def _node_pid(guest: Guest) -> int:
    return int(guest.root.run("systemctl show shop -P MainPID"))


@contextmanager
def _undisturbed(guest: Guest) -> Iterator[None]:
    """Expects that neither systemd, the shop's programs nor their visitors notice the block.

    Nobody deposits meanwhile, since a call to an actor can fail while an upgrade stops the workers.
    """

    def observe() -> tuple[str, dict[str, int]]:
        # The timestamp would change if the unit left the state "active", however briefly.
        fields = "ActiveState,ActiveEnterTimestampMonotonic,MainPID,NRestarts"
        rows = json.loads(guest.admin.run("otp ps --json"))
        programs = {row["path"]: row["pid"] for row in rows if row["type"] == "program"}
        return guest.root.run(f"systemctl show shop -p {fields}"), programs

    unit, programs = observe()
    assert {"ActiveState=active", "NRestarts=0"} <= set(unit.split()), unit
    assert programs["shop/web"] and programs["shop/mailer"], programs
    balance = deposit(guest)
    with readers(guest):
        yield
    _expect(observe(), (unit, programs))
    _expect(deposit(guest), balance + 1)


def _expect_version(admin: Login, otp: str, version: str) -> None:
    """Expects a healthy shop whose node and worker run `version`, that of the command `otp`."""
    status = admin.run(f"{otp} status --strict")
    assert "runs otp" not in status, status  # the note about two versions
    _expect(json.loads(admin.run(f"{otp} call worker otp_version --json")), version)


def _wait_for_shop(guest: Guest) -> None:
    """Waits for the shop's first start after a boot, which must succeed."""
    guest.root.wait_until("systemctl show shop -p SubState,NRestarts | grep -E '=(running|[1-9])'")
    _expect(guest.root.run("systemctl show shop -P NRestarts"), "0")


def _wait_for_user_units(guest: Guest) -> None:
    guest.root.wait_until(CLUB_ANSWERS)
    guest.root.wait_until("curl --silent --fail --output /dev/null http://127.0.0.1:8001")


def _expect(found: object, expected: object) -> None:
    assert found == expected, f"expected {expected!r}, found {found!r}"


def _expect_in(output: str, text: str) -> None:
    assert text in output, f"expected {text!r} in:\n{output}"
