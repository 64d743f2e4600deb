"""A real Kubernetes control plane: etcd, the API server, the controllers and the scheduler."""

from __future__ import annotations

import base64
import json
import os
import secrets
import ssl
import subprocess
from pathlib import Path
from typing import Any

import httpx

from otp.testing import eventually
from tests.server.image import run

PORT = 6443
SERVICES = "10.96.0.0/24"
SERVICE_ADDRESS = "10.96.0.1"
"""Where pods find the API server, if their machine runs kube-proxy."""
START_SECONDS_MAX = 300
REQUEST_SECONDS_MAX = 60
CONTROLLERS = (
    "deployment,disruption,endpointslice,garbagecollector,namespace,persistentvolume-binder,"
    "pv-protection,pvc-protection,replicaset,root-ca-cert-publisher,serviceaccount,statefulset"
)
AUDIT_POLICY = {
    "apiVersion": "audit.k8s.io/v1",
    "kind": "Policy",
    "omitStages": ["RequestReceived"],
    "rules": [{"level": "Metadata", "userGroups": ["system:serviceaccounts"]}],
}
"""Records each request of a pod, and no other."""


class ControlPlane:
    """Listens on `address`. Machines and pods know it as `advertised`."""

    def __init__(self, folder: Path, *, address: str, advertised: str) -> None:
        self.folder = folder
        self.address = address
        self.advertised = advertised
        self.authority = folder / "ca.crt"
        self.kubeconfig = folder / "kubeconfig"
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self._token = secrets.token_hex(16)
        folder.mkdir(parents=True)
        self._write_credentials()
        self._client = httpx.Client(
            base_url=f"https://{address}:{PORT}",
            headers={"Authorization": f"Bearer {self._token}"},
            verify=ssl.create_default_context(cafile=self.authority),
            timeout=REQUEST_SECONDS_MAX,
            trust_env=False,
        )

    def start(self) -> None:
        (self.folder / "audit.json").write_text(json.dumps(AUDIT_POLICY))
        self._spawn("etcd", "--data-dir=etcd")
        self._spawn(
            "kube-apiserver",
            "--etcd-servers=http://127.0.0.1:2379",
            *(f"--bind-address={self.address}", f"--advertise-address={self.advertised}"),
            *(f"--secure-port={PORT}", f"--service-cluster-ip-range={SERVICES}"),
            *("--tls-cert-file=server.crt", "--tls-private-key-file=server.key"),
            *("--token-auth-file=tokens.csv", "--authorization-mode=RBAC"),
            "--service-account-key-file=accounts.key",
            "--service-account-signing-key-file=accounts.key",
            "--service-account-issuer=https://kubernetes.default.svc",
            *("--kubelet-client-certificate=server.crt", "--kubelet-client-key=server.key"),
            *("--audit-policy-file=audit.json", "--audit-log-path=audit.log"),
            # No controller watches over the machines, so none would remove a new machine's taint.
            "--disable-admission-plugins=TaintNodesByCondition",
        )
        eventually(self._is_ready, within=START_SECONDS_MAX, ignoring=(httpx.TransportError,))
        client = ("--kubeconfig=kubeconfig", "--leader-elect=false", "--secure-port=0")
        controllers = (f"--controllers={CONTROLLERS}", "--root-ca-file=ca.crt")
        self._spawn("kube-controller-manager", *client, *controllers)
        self._spawn("kube-scheduler", *client)
        storage = {
            "metadata": {
                "name": "local",
                "annotations": {"storageclass.kubernetes.io/is-default-class": "true"},
            },
            "provisioner": "kubernetes.io/no-provisioner",
            "volumeBindingMode": "WaitForFirstConsumer",
        }
        self.request("POST", "/apis/storage.k8s.io/v1/storageclasses", storage)

    def start_dns(self) -> None:
        """Starts CoreDNS with kubeadm's times. It forwards nothing."""
        zone = "kubernetes cluster.local {\nkubeconfig kubeconfig test\nttl 30\n}"
        (self.folder / "Corefile").write_text(f".:53 {{\nbind {self.address}\n{zone}\ncache 30\n}}")
        self._spawn("coredns")

    def close(self) -> None:
        self._client.close()
        for process in self.processes.values():
            process.kill()
            process.wait()

    def request(self, method: str, path: str, body: Any = None) -> Any:
        """Asks as the administrator. Raises httpx.HTTPError."""
        kind = "merge-patch+json" if method == "PATCH" else "json"
        headers = {"Content-Type": f"application/{kind}"}
        reply = self._client.request(method, path, json=body, headers=headers)
        if reply.is_error:
            text = f"{method} {path}: {reply.status_code} {reply.text}"
            raise httpx.HTTPStatusError(text, request=reply.request, response=reply)
        return reply.json()

    def add_volume(self, name: str, machine: str, path: Path) -> None:
        """Offers a folder of a machine to the next claim."""
        rule = {"key": "kubernetes.io/hostname", "operator": "In", "values": [machine]}
        spec = {
            "storageClassName": "local",
            "capacity": {"storage": "1Ti"},
            "accessModes": ["ReadWriteOnce"],
            "local": {"path": str(path)},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [rule]}]}},
        }
        volume = {"metadata": {"name": name}, "spec": spec}
        self.request("POST", "/api/v1/persistentvolumes", volume)

    def requests_of_pods(self) -> list[dict[str, Any]]:
        """Returns the events of the audit log."""
        *complete_lines, _ = (self.folder / "audit.log").read_text().split("\n")
        return [json.loads(line) for line in complete_lines]

    def config_for(self, address: str) -> str:
        """Returns a kubeconfig for a client that reaches the API server at this address."""
        cluster = {
            "server": f"https://{address}:{PORT}",
            "certificate-authority-data": base64.b64encode(self.authority.read_bytes()).decode(),
        }
        config = {
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": "test",
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "admin"}}],
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "admin", "user": {"token": self._token}}],
        }
        return json.dumps(config)

    def _write_credentials(self) -> None:
        """One certificate serves the API server and the kubelet, and each as the other's client."""
        folder = self.folder
        new = ("openssl", "req", "-x509", "-newkey=ec", "-pkeyopt=ec_paramgen_curve:P-256")
        addresses = ",".join(f"IP:{a}" for a in (self.address, self.advertised, SERVICE_ADDRESS))
        run(
            *(*new, "-nodes", "-subj=/CN=authority", "-addext=keyUsage=keyCertSign"),
            *(f"-keyout={folder}/ca.key", f"-out={self.authority}"),
        )
        run(
            *(*new, "-nodes", "-subj=/CN=server", f"-CA={self.authority}"),
            *(f"-CAkey={folder}/ca.key", "-addext=basicConstraints=CA:FALSE"),
            f"-addext=subjectAltName={addresses}",
            *(f"-keyout={folder}/server.key", f"-out={folder}/server.crt"),
        )
        key = run("openssl", "ecparam", "-name=prime256v1", "-genkey", "-noout")
        (folder / "accounts.key").write_bytes(key)
        (folder / "tokens.csv").write_text(f"{self._token},admin,admin,system:masters\n")
        self.kubeconfig.write_text(self.config_for(self.address))

    def _spawn(self, program: str, *options: str) -> None:
        with (self.folder / f"{program}.log").open("w") as log:
            self.processes[program] = subprocess.Popen(
                [program, *options],
                cwd=self.folder,
                env=os.environ | {"GOGC": "400"},  # saves CPU time
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )

    def _is_ready(self) -> bool:
        for name, process in self.processes.items():
            assert process.poll() is None, f"{name} has exited: see {self.folder}/{name}.log"
        return self._client.get("/readyz").is_success
