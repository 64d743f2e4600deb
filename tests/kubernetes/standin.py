"""Stands in for the kubelets and kube-proxy of four machines, on the switch of tests/chaos."""

from __future__ import annotations

import itertools
import random
import shutil
import socket
import socketserver
import threading
import traceback
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import httpx

from tests.kubernetes.control_plane import PORT, ControlPlane
from tests.kubernetes.pod import Pod
from tests.server.image import run

MACHINES = 4
POLL_SECONDS = 0.5
CONNECT_SECONDS = 1
SILENCE_SECONDS_MAX = 20
"""A pod without power never closes its connections."""
CHUNK_BYTES = 65536

KUBECTL = """\
#!/bin/bash
# The real `kubectl exec` and `kubectl cp` need a real kubelet.
if [[ $1 = cp ]]; then exec "$0" exec "${{2%%:*}}" -- cat "${{2#*:}}" >"$3"; fi
[[ $1 = exec ]] || exec {kubectl} "$@"
uid=$({kubectl} get pod "$2" -o 'jsonpath={{.metadata.uid}}') || exit
exec sh "{folder}/pods/$uid/exec" "${{@:4}}"
"""


class StandIn:
    """`images` has the root folder of each image. `pods` has all that have ever run, by uid."""

    def __init__(self, api: ControlPlane, folder: Path) -> None:
        self.images: dict[str, Path] = {}
        self.pods: dict[str, Pod] = {}
        self.outside = folder / "outside"
        self.programs = folder / "bin"
        self.errors: list[Exception] = []
        self._api = api
        self._folder = folder
        self._numbers = itertools.count(1)
        self._endpoints: list[tuple[str, int]] = []
        self._is_closed = threading.Event()
        for name in ("logs", "outside", "bin"):
            (folder / name).mkdir(parents=True)
        self.outside.chmod(0o777)
        kubectl = self.programs / "kubectl"
        kubectl.write_text(KUBECTL.format(kubectl=shutil.which("kubectl"), folder=folder))
        kubectl.chmod(0o755)

    def start(self, service: str) -> int:
        """Returns a port on loopback that leads to the ready pods of the service."""
        for number in range(MACHINES):
            self._add_machine(f"machine{number}")
        self._in_background(lambda: self._follow(service))
        server = socketserver.ThreadingTCPServer(("127.0.0.1", 0), self._relay)
        server.daemon_threads = True
        self._in_background(server.serve_forever)
        return server.server_address[1]

    def close(self) -> None:
        self._is_closed.set()
        for pod in self.pods.values():
            with suppress(AssertionError, AttributeError):  # it has gone, or has not started yet
                pod.cut_power()

    def pod(self, name: str) -> Pod:
        """Returns the latest pod of this name."""
        return [pod for pod in list(self.pods.values()) if pod.name == name][-1]

    @contextmanager
    def cut_off(self, pod: Pod) -> Iterator[None]:
        """The pod reaches neither its peers nor the API server. Customers still reach the pod."""
        peers = f"ip saddr {pod.address} drop; ip daddr {pod.address} drop"
        api = f"ip saddr {pod.address} tcp dport {PORT} drop"
        chains = (
            f"chain peers {{ type filter hook forward priority 0; {peers}; }}; "
            f"chain api {{ type filter hook input priority 0; {api}; }};"
        )
        run("nft", f"table bridge cut {{ {chains} }}")
        try:
            yield
        finally:
            run("nft", "delete table bridge cut")

    def _add_machine(self, name: str) -> None:
        room = {"cpu": "4", "memory": "8Gi", "pods": "10"}
        node = {
            "metadata": {"name": name, "labels": {"kubernetes.io/hostname": name}},
            "status": {"capacity": room, "conditions": [{"type": "Ready", "status": "True"}]},
        }
        self._api.request("POST", "/api/v1/nodes", node)
        self._api.add_volume(name, name, self._folder / "volumes" / name)

    def _follow(self, service: str) -> None:
        while not self._is_closed.wait(POLL_SECONDS):
            with suppress(httpx.TransportError):  # while the API server is away, nothing changes
                self._follow_pods()
                self._follow_endpoints(service)

    def _follow_pods(self) -> None:
        wanted = set()
        for manifest in self._api.request("GET", "/api/v1/pods")["items"]:
            uid = manifest["metadata"]["uid"]
            if "deletionTimestamp" not in manifest["metadata"]:
                wanted.add(uid)
            if uid not in self.pods and "nodeName" in manifest["spec"]:
                root = self.images[manifest["spec"]["containers"][0]["image"]]
                number = next(self._numbers)
                pod = Pod(self._api, manifest, number=number, root=root, folder=self._folder)
                self.pods[uid] = pod
                self._in_background(pod.live)
        for uid in self.pods.keys() - wanted:
            self.pods[uid].is_deleted.set()

    def _follow_endpoints(self, service: str) -> None:
        query = f"labelSelector=kubernetes.io/service-name={service}"
        slices = self._api.request("GET", f"/apis/discovery.k8s.io/v1/endpointslices?{query}")
        self._endpoints = [
            (endpoint["addresses"][0], one["ports"][0]["port"])
            for one in slices["items"]
            for endpoint in one["endpoints"] or ()
            if endpoint["conditions"]["ready"]
        ]

    def _relay(self, client: socket.socket, *_: object) -> None:
        """Never tries a second pod, like kube-proxy."""
        with (
            suppress(OSError, IndexError),
            socket.create_connection(random.choice(self._endpoints), CONNECT_SECONDS) as pod,
        ):
            pod.settimeout(SILENCE_SECONDS_MAX)
            threading.Thread(target=_pour, args=(client, pod), daemon=True).start()
            _pour(pod, client)

    def _in_background(self, job: Callable[[], None]) -> None:
        def run_job() -> None:
            try:
                job()
            except Exception as error:
                if not self._is_closed.is_set():
                    traceback.print_exc()  # the scenario may be waiting, and would say it late
                    self.errors.append(error)

        threading.Thread(target=run_job, daemon=True).start()


def _pour(source: socket.socket, target: socket.socket) -> None:
    with suppress(OSError):
        while data := source.recv(CHUNK_BYTES):
            target.sendall(data)
    with suppress(OSError):
        target.shutdown(socket.SHUT_RDWR)
