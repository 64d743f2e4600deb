"""The fixture `cluster`: four sites that hold the keys of one vote, all in this process."""

from __future__ import annotations

import asyncio
from contextlib import closing

import msgspec
import pytest

from ballot.client import CommandTimeout
from ballot.cluster.versions import LEVEL, SiteInfo
from ballot.election.messages import Recorded, Refused
from ballot.election.projections import Figures
from ballot.installation import COMMUNITIES
from ballot.office.clock import now_ms
from ballot.requests import LogPart, Projected
from ballot.web.audit import audited_log
from ballot.web.audit.signatures import Signer
from ballot.web.base import jobs
from ballot.web.base.cluster_reader import KnownElection
from ballot.web.secret import opener
from ballot.web.secret.key_file import KeyFile, keys_file
from ballot.web.secret.opener import Opener
from otp.replication.messages import START, Record, batch, entry_after
from tests.ballot.samples import KEY
from tests.ballot.secret import CODES, NAMES, Vote, signer

FIVE = CODES[:5]
LOOKS_MAX = 100
LOOKS = 5
"""After so many looks at all elections, a site has done what it can."""
NODES = ("CA-A-1", "CA-B-1", "MI-A-1", "NY-A-1", "TX-A-1")
RECORD = Record(1, NODES[0], NODES, "active", None, 1, "x")


class Killed(BaseException):
    """A site is killed at this moment."""


class Cluster:
    """One log, and the sites that read and write it, without processes and network.

    `fault` is what happens to each message when it is sent for the first time.
    """

    def __init__(self, folder, vote, fault="") -> None:
        self.folder, self.vote, self.fault = folder, vote, fault
        self.installation, self.names = COMMUNITIES, NAMES
        """What the node files say: the kind of installation, and the sites."""
        self.sent = {}
        self.stats = {}
        """What the sites read of the election, if it is not what the log says."""
        self.keys = {name: signer(name).public_key().public_bytes_raw().hex() for name in NAMES}
        """What the sites say, None if one does not answer."""
        self.journal_has_all = False
        self.running = {}
        self.openers = {}
        self.tasks = self.asked = self.later_ms = 0

    # ------------------------------------------------------------ what sites call

    def __call__(self, folders, sites=()):
        return self

    async def __aenter__(self):
        return self

    async def __aexit__(self, *_):
        pass

    async def command(self, command, timeout):
        id = command.actor, command.command_id
        is_new = id not in self.sent
        assert self.sent.setdefault(id, command) == command, "equal ids have equal messages"
        if is_new and self.fault == "killed before":
            raise Killed
        if is_new and self.fault == "lost":
            raise CommandTimeout(key=KEY, seconds=timeout, last="lost")
        reason = self.do(command)
        if self.fault == "twice":
            assert self.do(command) == reason
        if is_new and self.fault == "killed after":
            raise Killed
        if is_new and self.fault == "unanswered":
            raise CommandTimeout(key=KEY, seconds=timeout, last="unanswered")
        return Refused(reason, f"{KEY}: {reason}") if reason else Recorded(1, 0, 1)

    def do(self, command):
        """Returns why a command is refused. The log has each one once."""
        known = any(
            (e.actor, e.command_id) == (command.actor, command.command_id) for e in self.log
        )
        outcome = None if known else self.vote.do(command)
        return outcome if isinstance(outcome, str) else ""

    async def log_part(self, key, node, after):
        events = batch([msgspec.msgpack.encode(event) for event in self.log])
        return LogPart((entry_after(START, 1, events),), end=True)

    @property
    def log(self):
        return self.vote.log

    async def ask_site(self, url):
        self.asked += 1
        name = url.removeprefix("https://")[:2]
        info = SiteInfo(name, level=LEVEL, public_key=self.keys[name])
        return (0, None) if self.keys[name] is None else (200, info)

    async def run_task(self, job, *arguments, kind):
        """Does in this process what a site gives to another one."""
        self.tasks += 1
        return await job(*arguments)

    # ------------------------------------------------------------ the sites

    def kept(self, name):
        """Returns the private key that a site keeps, or None."""
        with closing(KeyFile(keys_file(self.folder, name))) as file:
            return file.get(KEY, "key")

    def site(self, name):
        """Returns a new process of a site, with the file of the one before."""
        file = KeyFile(keys_file(self.folder, name))
        sites = {each: f"https://{each}.example.org" for each in self.names}
        self.openers[name] = Opener(Reader(name, self), Signer(name, signer(name)), file, sites)
        return self.openers[name], file

    async def step(self, name):
        """Lets a site look once. After it was killed, the next look is that of a new process."""
        if name not in self.running:
            self.running[name] = self.site(name)
        site, file = self.running[name]
        try:
            await site.step(now_ms() + self.later_ms)
        except Killed:
            file.close()
            del self.running[name]

    def run(self, until=None, names=NAMES):
        """Runs sites until something is true, or until they have done what they can."""

        async def run():
            for _ in range(LOOKS_MAX if until else LOOKS):
                for name in names:
                    if until and until():
                        return
                    await self.step(name)
            assert until is None or until()

        try:
            asyncio.run(run())
        finally:
            while self.running:
                self.running.popitem()[1][1].close()


class Reader:
    """What a site has read of the cluster."""

    folders = ("nowhere",)

    def __init__(self, community, cluster):
        self.community, self._cluster = community, cluster
        self.installation = cluster.installation

    def elections(self):
        return [self.known(KEY)]

    def known(self, key):
        state = self._cluster.vote.state
        stats = Figures(**{"status": state.status, **self._cluster.stats})
        return KnownElection(key, RECORD, state.definition, stats, node=self.nearest(RECORD)[0])

    def nearest(self, record):
        return [node for node in record.members if node.startswith(self.community)]

    async def is_in_journal(self, known):
        return self._cluster.journal_has_all

    async def project(self, known, name, *, only_own):
        value = msgspec.to_builtins(self._cluster.vote.state.opening)
        return Projected(1, msgspec.msgpack.decode(msgspec.msgpack.encode(value)))


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    """A sealed vote, and four sites that wait for nothing."""
    made = Cluster(tmp_path, Vote())
    monkeypatch.setattr(opener, "Elections", made)
    monkeypatch.setattr(audited_log, "Elections", made)
    monkeypatch.setattr(opener, "ask_site", made.ask_site)
    monkeypatch.setattr(jobs, "run", made.run_task)
    for name in ("KEYS_SECONDS", "PARTNER_SECONDS"):
        monkeypatch.setattr(opener, name, 0)
    return made
