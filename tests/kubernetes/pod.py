"""One pod under the stand-in, from its start to its deletion.

Its container is pid 1 in its own namespaces, with a new address, a read-only root, 64 MB of
/dev/shm and no privileges. Volumes have the kubelet's owners, modes and `..data` links. There are
no cgroups and no seccomp.
"""

from __future__ import annotations

import base64
import http.client
import os
import shlex
import shutil
import signal
import subprocess
import threading
import time
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

import httpx
import psutil

from otp.testing import eventually
from tests.kubernetes.control_plane import PORT, ControlPlane
from tests.kubernetes.image import OUTSIDE, PATH, WORKDIR, inside
from tests.server.image import run

TICK_SECONDS = 0.2
TOKEN_SECONDS = 600
"""The shortest life that the API server allows."""
REFRESH_SECONDS = 60
"""How often volumes and tokens are renewed, so that a run sees several tokens."""
RESTART_SECONDS = 10
KNOWN_FIELDS = {
    *("name", "image", "imagePullPolicy", "command", "env", "ports", "readinessProbe", "lifecycle"),
    *("resources", "securityContext", "volumeMounts"),
    *("terminationMessagePath", "terminationMessagePolicy"),
}
"""A container with another field is refused, since the test would not test that field."""


class Pod:
    def __init__(
        self, api: ControlPlane, manifest: Any, *, number: int, root: Path, folder: Path
    ) -> None:
        self.name = manifest["metadata"]["name"]
        self.uid = manifest["metadata"]["uid"]
        self.address = f"10.0.1.{number}"
        self.log = folder / "logs" / f"{number}-{self.name}.log"
        self.log.touch()
        self.is_deleted = threading.Event()
        self.exit_codes: list[int] = []
        self.relapses = 0  # how often it was ready, and then no longer
        self.has_power = True
        self._api = api
        self._namespace = manifest["metadata"]["namespace"]
        self._base = f"/api/v1/namespaces/{self._namespace}"
        self._spec = manifest["spec"]
        (self._container,) = self._spec["containers"]
        self._link = f"pod{number}"
        self._root = root
        self._shared = folder
        self._home = folder / "pods" / self.uid
        self._volumes: dict[str, Path] = {}
        self._process: subprocess.Popen[bytes] | None = None
        self._reported: object = None
        unknown = self._container.keys() - KNOWN_FIELDS | self._spec.keys() & {"initContainers"}
        assert not unknown, f"the stand-in does not know {unknown}"

    def live(self) -> None:
        """Returns when the pod has been deleted, and its container has ended."""
        self._prepare_volumes()
        self._connect()
        while not self.is_deleted.is_set():
            self._start()
            self._watch()
            if not self.is_deleted.is_set():
                self._await_exit(0)
                self._report(is_ready=False)
                self.is_deleted.wait(RESTART_SECONDS)
        self._terminate()
        run("ip", "link", "del", self._link)
        run("ip", "netns", "del", self._link)
        (self._home / "exec").unlink(missing_ok=True)
        self._confirm_deletion()

    def cut_power(self) -> None:
        """Others get no packet that says so, and the API server gets no report."""
        self.has_power = False
        run("ip", "link", "set", self._link, "down")
        self._signal(signal.SIGKILL)

    # ------------------------------------------------------------ volumes and network

    def _prepare_volumes(self) -> None:
        group = self._spec["securityContext"].get("fsGroup")
        for volume in self._spec["volumes"]:
            folder = self._home / volume["name"]
            if claim := volume.get("persistentVolumeClaim"):
                name = self._get(f"persistentvolumeclaims/{claim['claimName']}")["spec"]
                found = self._api.request("GET", f"/api/v1/persistentvolumes/{name['volumeName']}")
                folder = Path(found["spec"]["local"]["path"])
            folder.mkdir(parents=True, exist_ok=True)
            if "emptyDir" in volume:
                folder.chmod(0o777)
            if group and (claim or "emptyDir" in volume):
                self._give_to_group(folder, group)
            self._volumes[volume["name"]] = folder
        eventually(self._fill_volumes, within=REFRESH_SECONDS, ignoring=(httpx.HTTPError,))
        domains = f"{self._namespace}.svc.cluster.local svc.cluster.local cluster.local"
        resolver = f"nameserver {self._api.address}\nsearch {domains}\noptions ndots:5\n"
        (self._home / "resolv.conf").write_text(resolver)
        (self._home / "hosts").write_text(f"127.0.0.1 localhost\n{self.address} {self.name}\n")

    def _give_to_group(self, folder: Path, group: int) -> None:
        policy = self._spec["securityContext"].get("fsGroupChangePolicy")
        if policy != "OnRootMismatch" or folder.stat().st_gid != group:
            run("chgrp", "-R", str(group), folder)
            run("chmod", "-R", "ug+rwX", folder)
            run("find", folder, "-type", "d", "-exec", "chmod", "g+s", "{}", "+")

    def _fill_volumes(self) -> bool:
        for volume in self._spec["volumes"]:
            if source := volume.get("configMap"):
                data = self._get(f"configmaps/{source['name']}")["data"]
                files = {name: text.encode() for name, text in data.items()}
            elif source := volume.get("secret"):
                data = self._get(f"secrets/{source['secretName']}")["data"]
                files = {name: base64.b64decode(text) for name, text in data.items()}
            elif source := volume.get("projected"):
                files = self._account_files()
            else:
                continue
            assert "items" not in source, f"the stand-in does not know the items of {volume}"
            group = self._spec["securityContext"].get("fsGroup", 0)
            mode = source["defaultMode"] | (0o440 if group else 0)
            _project(self._volumes[volume["name"]], files, mode, group)
        return True

    def _account_files(self) -> dict[str, bytes]:
        pod = {"apiVersion": "v1", "kind": "Pod", "name": self.name, "uid": self.uid}
        wish = {"spec": {"expirationSeconds": TOKEN_SECONDS, "boundObjectRef": pod}}
        path = f"{self._base}/serviceaccounts/{self._spec['serviceAccountName']}/token"
        return {
            "token": self._api.request("POST", path, wish)["status"]["token"].encode(),
            "namespace": self._namespace.encode(),
            "ca.crt": self._api.authority.read_bytes(),
        }

    def _connect(self) -> None:
        link = self._link
        pair = f"link add {link} master switch up type veth peer name eth0 netns {link}"
        run("ip", "-batch", "-", stdin=f"netns add {link}\n{pair}\n".encode())
        own = f"address add {self.address}/16 dev eth0\nlink set eth0 up\nlink set lo up\n"
        run("ip", "-netns", link, "-batch", "-", stdin=own.encode())

    # ------------------------------------------------------------ the container

    def _start(self) -> None:
        root = self._root
        mounts = [
            (self._home / "hosts", "/etc/hosts", "ro"),
            (self._home / "resolv.conf", "/etc/resolv.conf", "ro"),
            (self._shared / "outside", OUTSIDE, "rw"),
        ]
        for mount in self._container["volumeMounts"]:
            path = mount["mountPath"].replace("/var/run/", "/run/")  # an absolute link
            mounts.append(
                (self._volumes[mount["name"]], path, "ro" if mount.get("readOnly") else "rw")
            )
        script = [
            f"hostname {self.name}",
            f"mount -o bind,ro {root} {root}",
            f"mount -t proc proc {root}/proc",
            f"mount -t tmpfs -o size=64m shm {root}/dev/shm",
        ]
        for source, path, access in mounts:
            target = inside(root, path)
            if source.is_dir():
                target.mkdir(parents=True, exist_ok=True)
            else:
                target.touch()
            script.append(f"mount -o bind,{access} {source} {target}")
        script.append(f"exec {self._as_user()} {shlex.join(self._container['command'])}")
        namespaces = ("unshare", "--mount", "--pid", "--uts", "--ipc", "--fork")
        with self.log.open("ab") as log:
            self._process = subprocess.Popen(
                [
                    "nsenter",
                    f"--net=/run/netns/{self._link}",
                    *namespaces,
                    "sh",
                    "-ec",
                    ";".join(script),
                ],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
        (first,) = eventually(psutil.Process(self._process.pid).children, within=REFRESH_SECONDS)
        enter = f"nsenter --target={first.pid} --mount --pid --uts --ipc --net {self._as_user()}"
        (self._home / "exec").write_text(f'exec {enter} "$@"\n')

    def _as_user(self) -> str:
        """Returns the words that run a command in the image, as the pod's user."""
        fields = {"metadata.name": self.name, "status.podIP": self.address}
        env = {
            "PATH": PATH,
            "HOME": "/",
            "HOSTNAME": self.name,
            "KUBERNETES_SERVICE_HOST": self._api.advertised,
            "KUBERNETES_SERVICE_PORT": str(PORT),
        }
        for one in self._container.get("env", []):
            env[one["name"]] = one.get("value") or fields[one["valueFrom"]["fieldRef"]["fieldPath"]]
        context = self._spec["securityContext"]
        words = [
            *("chroot", str(self._root), "setpriv", "--no-new-privs", "--bounding-set=-all"),
            *(f"--reuid={context['runAsUser']}", f"--regid={context['runAsGroup']}"),
            f"--groups={context.get('fsGroup', context['runAsGroup'])}",
            *("env", "-iC", WORKDIR, *(f"{name}={value}" for name, value in env.items())),
        ]
        return shlex.join(words)

    def _watch(self) -> None:
        """Probes the container until it exits, or the pod is deleted."""
        probe = self._container["readinessProbe"]
        is_ready = False
        failures = 0
        probe_at = 0.0
        refresh_at = time.monotonic() + REFRESH_SECONDS
        while not self.is_deleted.wait(TICK_SECONDS):
            if not self.has_power:
                continue
            if self._process.poll() is not None:
                return
            if time.monotonic() >= probe_at:
                probe_at = time.monotonic() + probe["periodSeconds"]
                failures = 0 if self._passes(probe) else failures + 1
                self.relapses += is_ready and failures == probe["failureThreshold"]
                is_ready = failures == 0 or (is_ready and failures < probe["failureThreshold"])
            self._report(is_ready=is_ready)
            if time.monotonic() >= refresh_at:
                refresh_at = time.monotonic() + REFRESH_SECONDS
                with suppress(httpx.HTTPError):  # the old files stay
                    self._fill_volumes()

    def _passes(self, probe: Any) -> bool:
        request = probe["httpGet"]
        ports = {one["name"]: one["containerPort"] for one in self._container.get("ports", [])}
        port = ports.get(request["port"], request["port"])
        web = http.client.HTTPConnection(self.address, port, timeout=probe["timeoutSeconds"])
        with closing(web), suppress(OSError, http.client.HTTPException):
            web.request("GET", request["path"])
            reply = web.getresponse()
            if reply.status == 200:
                return True
            self._note(f"not ready: {reply.read().decode().strip()}")
        return False

    def _report(self, *, is_ready: bool) -> None:
        state = (is_ready, len(self.exit_codes))
        if state == self._reported:
            return
        now = time.strftime("%FT%TZ", time.gmtime())
        container = {
            "name": self._container["name"],
            "image": self._container["image"],
            "imageID": "",
            "ready": is_ready,
            "restartCount": len(self.exit_codes),
            "state": {"running": {}},
        }
        status = {
            "phase": "Running",
            "podIP": self.address,
            "podIPs": [{"ip": self.address}],
            "conditions": [{"type": "Ready", "status": str(is_ready), "lastTransitionTime": now}],
            "containerStatuses": [container],
        }
        change = {"metadata": {"uid": self.uid}, "status": status}
        with suppress(httpx.HTTPError):  # the next tick tries again
            self._api.request("PATCH", f"{self._base}/pods/{self.name}/status", change)
            self._reported = state
            self._note(f"ready: {is_ready}")

    def _terminate(self) -> None:
        """Even a pod that is deleted by force gets its time, and so runs beside its successor."""
        if self._process is None or self._process.returncode is not None:
            return
        deadline = time.monotonic() + self._spec["terminationGracePeriodSeconds"]
        if hook := self._container.get("lifecycle"):
            with suppress(subprocess.TimeoutExpired):
                self._process.wait(hook["preStop"]["sleep"]["seconds"])
        self._note("SIGTERM")
        self._signal(signal.SIGTERM)
        self._await_exit(deadline - time.monotonic())

    def _await_exit(self, seconds: float) -> None:
        with suppress(subprocess.TimeoutExpired):
            self._process.wait(seconds)
        self._signal(signal.SIGKILL)
        self.exit_codes.append(self._process.wait())
        self._note(f"exit code {self.exit_codes[-1]}")

    def _signal(self, number: int) -> None:
        if self._process.poll() is None:
            with suppress(psutil.NoSuchProcess):
                for first in psutil.Process(self._process.pid).children():
                    first.send_signal(number)

    def _confirm_deletion(self) -> None:
        options = {"gracePeriodSeconds": 0, "preconditions": {"uid": self.uid}}
        try:
            self._api.request("DELETE", f"{self._base}/pods/{self.name}", options)
        except httpx.HTTPStatusError as error:
            if error.response.status_code not in (404, 409):  # it was deleted by force
                raise

    def _get(self, path: str) -> Any:
        return self._api.request("GET", f"{self._base}/{path}")

    def _note(self, text: str) -> None:
        with self.log.open("a") as log:
            log.write(f"{time.strftime('%T')} stand-in: {text}\n")


def _project(folder: Path, files: dict[str, bytes], mode: int, group: int) -> None:
    """Replaces all files at once, by turning the link `..data`."""
    link = folder / "..data"
    old = link.resolve() if link.exists() else None
    if old and files == {file.name: file.read_bytes() for file in old.iterdir()}:
        return
    new = folder / f"..{time.time_ns()}"
    new.mkdir()
    for name, data in files.items():
        (new / name).write_bytes(data)
        os.chown(new / name, 0, group)
        (new / name).chmod(mode)
        with suppress(FileExistsError):
            (folder / name).symlink_to(f"..data/{name}")
    (folder / "..next").symlink_to(new.name)
    (folder / "..next").rename(link)
    if old:
        shutil.rmtree(old)
