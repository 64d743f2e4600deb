"""Makes frames as a client with the authkey could send them: valid ones, and some with errors."""

from __future__ import annotations

import pickle
from collections.abc import Callable, Sequence
from random import Random
from typing import Any

import otp.sys
from otp.core import requests as r
from otp.core.codec import encode
from otp.core.messages import KILLED, NODE, NORMAL, SHUTDOWN, Down, Exit, Message
from otp.core.protocol import frames as f
from otp.core.tree import Backoff, HealthConfig, WireChild, WireSupervisor
from otp.node.groups import GroupUpdate
from otp.spec.diff import digest

KINDS = range(f.CALL, f.GROUPS + 1)
NAMES = ("a", "b", "c", "a b", "", "a/b", "\0", "x" * 300)
CHANGED = 0.1
"""The share of frames in which some bytes are changed."""
CHILDREN = ("n1", "n2", "n3")
"""Ids of new children. There are few, so that the tree does not grow."""


class Frames:
    """An endless supply of frames. The same seed and the same tree give the same frames."""

    def __init__(self, random: Random, tree: WireSupervisor, listen: str, pids: Sequence[str]):
        self._random, self._tree = random, tree
        self._listen = (listen, "127.0.0.1:1", "", "a\n:1")
        self._addresses = (
            *("victim", "victim@a", "victim@b", "nobody", "sleeper", "pool", "jobs", "/", "", "@"),
            *("x@\0", "x@a\n", "x@nowhere", f"x@{'n' * 300}"),
            *(NODE, f"{NODE}@a", f"{NODE}@b", "mailroom@a", "via:keys:1", "via:keys:", "via:"),
            *pids,
        )
        self._pids = pids
        self._spec = next(c for c in tree.children if c.id == "victim")

    def some(self, make: Callable[[], bytes]) -> list[bytes]:
        """Returns up to eight frames, which may leave in one write."""
        return [self._changed(make()) for _ in range(self._random.randint(1, 8))]

    def _changed(self, frame: bytes) -> bytes:
        # A changed byte must not turn a request into one that kills a process.
        if self._random.random() > CHANGED or b"Kill" in frame or b"Stop" in frame:
            return frame
        changed = bytearray(frame)
        for _ in range(self._random.randint(1, 3)):
            changed[self._random.randrange(len(changed))] = self._random.randrange(256)
        return bytes(changed[: self._random.randint(1, len(changed))])

    def message(self) -> bytes:
        """A frame for the mailroom."""
        pick = self._random.choice
        kind = pick(KINDS)
        if kind == f.HELLO:
            return encode(f.Envelope(kind, "", pick(NAMES), body=pick(self._listen).encode()))
        codec, body = self._body()
        return encode(
            f.Envelope(
                kind,
                pick(self._addresses),
                pick(self._addresses),
                ref=pick((0, 1, 2, 2**63)),
                ttl=pick((0, 1, 5000, -1)),
                hops=pick((0, 0, 0, 1, f.HOPS_MAX, f.HOPS_MAX + 2, -1)),
                codec=codec,
                via=pick(("", "", "", "via:keys:1", "via:x", "x")),
                body=body,
            )
        )

    def control_request(self) -> bytes:
        """A frame for the control socket."""
        pick = self._random.choice
        request = pick((self._node_request, self._supervisor_request))()
        kind = f.CALL if self._random.random() < 0.9 else pick(KINDS)
        return encode(
            f.Envelope(kind, pick(self._addresses), "", pick((0, 1)), body=encode(request))
        )

    def _body(self) -> tuple[int, bytes]:
        pick = self._random.choice
        make = pick((self._supervisor_request, self._service_request, self._signal, self._system))
        if self._random.random() < 0.1:
            return f.PICKLE, pick((pickle.dumps([1]), b"\x80", b""))
        return (f.SYSTEM if make == self._system else f.MSGPACK), encode(make())

    def _supervisor_request(self) -> Any:
        pick = self._random.choice
        id = pick((*CHILDREN, *NAMES, "victim", "sleeper", "nobody", *self._pids))
        return pick(
            (
                r.StartChild(self._child(pick((*CHILDREN, *NAMES)))),
                r.StartDynamic(pick(NAMES), pick((pickle.dumps({}), b"", b"\x80"))),
                r.TerminateChild(id),
                r.RestartChild(id),
                r.DeleteChild(id),
                r.GetChildSpec(id),
                r.WhichChildren(),
                r.CountChildren(),
            )
        )

    def _child(self, id: str) -> WireChild | WireSupervisor:
        pick = self._random.choice
        if self._random.random() < 0.3:
            children = tuple(self._child(pick(NAMES)) for _ in range(self._random.randint(0, 2)))
            strategy = pick(
                ("one_for_one", "one_for_all", "rest_for_one", "simple_one_for_one", "")
            )
            return WireSupervisor(id, children, strategy=strategy, name=pick(("", "", *NAMES)))
        return WireChild(
            id,
            kind=pick(
                (
                    "server",
                    "function",
                    "program",
                    "mailroom",
                    "logger",
                    "metrics",
                    "dashboard",
                    "probe",
                )
            ),
            payload=pick((getattr(self._spec, "payload", b""), b"")),
            command=pick((("sleep", "100"), ("true",), ("no-such-program",), ())),
            restart=pick(("temporary", "transient", "permanent", "")),
            shutdown=pick((0.1, "brutal_kill", -1.0, "")),
            name=pick(("", "", *NAMES)),
            env=pick(({}, {"a": "b"}, {"=": "\0"})),
            memory_max=pick((0, 0, 1, -1)),
            health=pick((None, None, HealthConfig(heartbeat=pick((0.01, -1.0, float("nan")))))),
            backoff=pick((None, Backoff(initial=0.01, max=-1.0), Backoff(factor=float("inf")))),
            replicas=pick((0, 0, 2, -1, 2**40)),
            takes_replica=pick((False, True)),
        )

    def _node_request(self) -> Any:
        pick = self._random.choice
        new = pick((self._tree, WireSupervisor("root"), WireSupervisor("")))
        return pick(
            (
                r.NodeInfo(),
                r.KillProcess(pick(self._addresses), 0),
                r.RegisterHost(),
                r.Subscribe(),
                r.RecentReports(pick((0, 5, -1, 2**60)), pick((False, True))),
                r.GetDeclared(),
                r.Update(f"u{self._random.random()}", tree=new, seen=pick((b"", digest(new)))),
            )
        )

    def _service_request(self) -> Any:
        pick = self._random.choice
        registry, key = pick(NAMES), pick(NAMES)
        value = r.Value(pick((0, 1, 9)), b"x")
        return pick(
            (
                r.Nodes(),
                r.Whereis(pick(self._addresses)),
                r.Register(registry, key, value, pick((True, False))),
                r.Unregister(registry, key),
                r.Lookup(registry, key),
                r.KeysOf(registry, pick(self._addresses)),
                r.JoinGroup(key),
                r.LeaveGroup(key),
                r.Members(key),
                r.WhichGroups(),
                r.MonitorGroup(key, 1),
                r.DemonitorGroup(1),
            )
        )

    def _signal(self) -> Any:
        pick = self._random.choice
        reason, member = pick((KILLED, NORMAL, SHUTDOWN)), (pick(NAMES), pick(self._addresses))
        return pick(
            (
                reason,
                Down(1, pick(self._addresses), reason),
                Exit(pick(self._addresses), reason),
                f.Failure("noproc", "x"),
                GroupUpdate([member], [member], pick((True, False))),
                7,
            )
        )

    def _system(self) -> Any:
        choice = (
            otp.sys.GetState(),
            otp.sys.Statistics(),
            otp.sys.Suspend(),
            otp.sys.Resume(),
            Message(),
        )
        return self._random.choice(choice)
