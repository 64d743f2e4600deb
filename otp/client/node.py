"""A handle on a running node: otp.Node."""

from __future__ import annotations

import threading
from collections.abc import Sequence
from functools import cached_property
from typing import Any, Self, TypeVar, cast

from otp.client.client import Client, forked
from otp.client.control_connection import ControlConnection
from otp.client.expect import EXPECT_SECONDS, Expected, ExpectedNone, Wanted
from otp.client.run_dir import socket_in
from otp.client.tasks import TaskClient
from otp.core import pickling
from otp.core.errors import NoProcess
from otp.core.messages import NODE, Address
from otp.core.reports import Report
from otp.core.requests import (
    ChildCounts,
    ChildInfo,
    CountChildren,
    DeleteChild,
    GetChildSpec,
    KillProcess,
    NodeInfo,
    ProcessInfo,
    RestartChild,
    StartDynamic,
    StopNode,
    TerminateChild,
    WhichChildren,
)
from otp.core.tree import WireChild, WireSupervisor
from otp.spec import encode
from otp.spec.tree import ChildSpec, Supervisor
from otp.worker.registry import GroupView, RegistryMixin
from otp.worker.sys import GetState
from otp.worker.task import TaskMixin

T = TypeVar("T", bound=Report)


class Node(TaskMixin, RegistryMixin):
    """A running node: calls its processes, controls its supervisors, waits for its reports.

    `otp.start` returns a `StartedNode`, which also stops the node. `otp.Node(run_dir)` connects to
    a node that is already running; set its directory with the option `run_dir`. Threads can share
    a `Node`. It can be pickled and used after a fork: the other process opens its own connections.
    """

    def __init__(self, run_dir: str) -> None:
        self.run_dir = run_dir
        self._lock = threading.Lock()
        self._control: ControlConnection | None = None
        forked.add(self)  # from now on, another thread may fork
        self.client = Client(socket_in(run_dir, "mailroom.sock"))
        self.call = self.client.call
        self.ref = self.client.ref
        self.keys = self.client.keys
        self.cast = self.client.cast
        self.send = self.client.send
        self.lane = self.client.lane
        self.whereis = self.client.whereis
        self.nodes = self.client.nodes

    @property
    def control(self) -> ControlConnection:
        """The control connection, opened on first use."""
        with self._lock:
            if self._control is not None and self._control.was_interrupted:
                self._control.close()
                self._control = None
            if self._control is None:
                self._control = ControlConnection.of(self.run_dir)
            return self._control

    def __repr__(self) -> str:
        return f"<otp node at {self.run_dir}>"

    def __reduce__(self) -> tuple[Any, ...]:
        """Another process gets a connection to the node, and does not stop it."""
        return Node, (self.run_dir,)

    def after_fork(self) -> None:
        """Closes the parent's connections in a forked child. The parent keeps its own copies."""
        self._lock = threading.Lock()
        if self._control is not None:
            self._control.close()
            self._control = None
        if "_otp_task_client" in vars(self):
            self._otp_task_client.after_fork()
            del self._otp_task_client

    @cached_property
    def _otp_task_client(self) -> TaskClient:
        return TaskClient(self.client, self.run_dir)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Closes the connections. The node keeps running; tasks started here are killed."""
        if "_otp_task_client" in vars(self):  # before its tasks are killed and say so
            self._otp_task_client.close()
            del self._otp_task_client
        self.client.close()
        if self._control is not None:
            self._control.close()
            self._control = None

    # ------------------------------------------------------------ the node

    def processes(self) -> list[ProcessInfo]:
        """Returns every process of the node, in the order of the tree."""
        return cast(list[ProcessInfo], self.control.ask(NodeInfo()))

    def kill(self, path: str, *, signal: int = 9) -> int:
        """Kills the process at this path (SIGKILL), and returns its OS pid. Raises NoProcess.

        `signal` sends another signal instead, or 0 for none. `path` may also be "mailroom" or
        "zygote", the node's own processes.
        """
        try:
            return cast(int, self.control.ask(KillProcess(path, signal)))
        except NoProcess:
            raise NoProcess(what="kill", to=path) from None

    def get_state(self, address: Address, *, timeout: float = 5.0) -> Any:
        """Returns the state of a server, as its `inspect_state` shows it. See also `otp.sys`."""
        return self.call(address, GetState(), timeout=timeout)

    @cached_property
    def pg(self) -> GroupView:
        """The process groups of this node: `members`, `local_members`, `which_groups`."""
        return GroupView(self._otp_call_node)

    def _otp_call_node(self, request: Any) -> Any:
        return self.client.call(NODE, request)

    def expect(
        self,
        kind: type[T],
        path: str | None = None,
        *,
        count: int = 1,
        never: Sequence[Wanted] = (),
        timeout: float = EXPECT_SECONDS,
    ) -> Expected[T]:
        """Waits for a report that arrives after the `with` block has started::

            with node.expect(otp.ChildStarted, "root/counter") as started:
                node.kill("counter")
            print(started.report.pid)

        `path` selects the reports of one child, `count` is the number of reports to wait for
        (`started.reports`). Raises TimeoutError after `timeout` seconds, and Unexpected if a report
        matches `never` (types, or pairs of a type and a path).
        """
        wanted = [(kind, path)] * count
        return Expected(ControlConnection.of(self.run_dir), wanted, never=never, timeout=timeout)

    def expect_each(
        self, *wanted: Wanted, never: Sequence[Wanted] = (), timeout: float = EXPECT_SECONDS
    ) -> Expected[Report]:
        """Waits for several reports: `with node.expect_each((ChildExited, "root/a"), GaveUp):`.

        They may arrive in any order; `reports` lists them in the order of the arguments. See
        `expect`.
        """
        return Expected(ControlConnection.of(self.run_dir), wanted, never=never, timeout=timeout)

    def expect_none(self, *never: Wanted, within: float = 0.0) -> ExpectedNone:
        """Raises Unexpected if such a report arrives: `with node.expect_none(otp.GaveUp):`.

        It watches from the start of the block until `within` seconds after the block ends.
        """
        return ExpectedNone(ControlConnection.of(self.run_dir), never, within=within)

    def stop(self) -> None:
        """Shuts down the tree in reverse order, then the node. Returns when all have exited."""
        self.control.ask(StopNode())

    # ------------------------------------------------------------ supervisors

    def start_child(self, supervisor: str, spec: ChildSpec | Supervisor) -> ChildInfo:
        """Adds a child to a supervisor and starts it. Raises SpecError, SupervisorError.

        `supervisor` is the path of the supervisor ("pool"), or "/" for the root. The call waits as
        long as the child may take to become ready: see `start_timeout` and `ready`.
        """
        return cast(ChildInfo, self.control.ask(encode.start_child(spec), to=supervisor))

    def start_dynamic(self, supervisor: str, label: str, **args: Any) -> ChildInfo:
        """Starts a child of a simple_one_for_one supervisor. Raises SupervisorError.

        `args` are added to those of the template. `label` is shown in the tree, and follows the
        rule for ids: text without spaces, /, @, :, < and >.
        """
        request = StartDynamic(label, pickling.dumps(args))
        encode.check_size(label, request.args)
        return cast(ChildInfo, self.control.ask(request, to=supervisor))

    def terminate_child(self, supervisor: str, id: str) -> None:
        """Shuts down a child and does not restart it. Raises SupervisorError.

        Under simple_one_for_one, `id` is the pid of the child.
        """
        self.control.ask(TerminateChild(id), to=supervisor)

    def restart_child(self, supervisor: str, id: str) -> ChildInfo:
        """Starts a terminated child again. Raises SupervisorError."""
        return cast(ChildInfo, self.control.ask(RestartChild(id), to=supervisor))

    def delete_child(self, supervisor: str, id: str) -> None:
        """Removes a terminated child from its supervisor. Raises SupervisorError."""
        self.control.ask(DeleteChild(id), to=supervisor)

    def which_children(self, supervisor: str = "/") -> list[ChildInfo]:
        """Returns the children of a supervisor in start order. "/" is the root."""
        return cast(list[ChildInfo], self.control.ask(WhichChildren(), to=supervisor))

    def count_children(self, supervisor: str = "/") -> ChildCounts:
        """Returns the number of specs, active children, supervisors and workers."""
        return cast(ChildCounts, self.control.ask(CountChildren(), to=supervisor))

    def get_childspec(self, supervisor: str, id: str) -> WireChild | WireSupervisor:
        """Returns the spec of a child, as the node stores it. Raises SupervisorError.

        Under simple_one_for_one, `id` is the id of the template, or the pid of any child.
        """
        spec = self.control.ask(GetChildSpec(id), to=supervisor)
        return cast(WireChild | WireSupervisor, spec)


# Each node has these methods from its own client; `help(otp.Node)` shows only those of the class.
for _name in ("call", "ref", "keys", "cast", "send", "lane", "whereis", "nodes"):
    setattr(Node, _name, getattr(Client, _name))
