"""A machine with a real kubelet, containerd and kube-proxy. They run only inside QEMU.

The control plane stays outside, where it is not emulated. The guest reaches its one port on
loopback, and nothing else.
"""

from __future__ import annotations

import hashlib
import io
import json
import shutil
import subprocess
import tarfile
from pathlib import Path
from typing import Any

import httpx

from otp.testing import eventually
from tests.kubernetes import image
from tests.kubernetes.control_plane import PORT, ControlPlane
from tests.server.guest import KERNEL_OPTIONS, SECONDS_MAX, has_kvm
from tests.server.image import debian, run, unpack, unpack_kernel

PACKAGES = (
    "catatonit,containerd,containernetworking-plugins,crun,iproute2,iptables,kmod,"
    "linux-image-cloud-amd64,nftables"
)
NAME = "localhost"
"""The API server dials a kubelet by its name, and QEMU forwards the kubelet's port from here."""
API_ADDRESS = "10.0.2.100"
"""Where the guest finds the API server."""
KUBELET_PORT = 10250
NODE_PORT = 30080
MEMORY_MEGABYTES = 5120
PAUSE_IMAGE = "localhost/pause:1"
OCI = "application/vnd.oci.image."

CONTAINERD = f"""\
version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{PAUSE_IMAGE}"
disable_apparmor = true
stats_collect_period = 600
cni = {{bin_dir = "/usr/lib/cni", conf_dir = "/opt/kubernetes/cni"}}
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
runtime_type = "io.containerd.runc.v2"
options = {{BinaryName = "/usr/bin/crun"}}
"""
NETWORK = {
    "cniVersion": "1.0.0",
    "name": "pods",
    "plugins": [
        {
            "type": "bridge",
            "isDefaultGateway": True,
            "hairpinMode": True,
            "ipam": {"type": "host-local", "subnet": "10.244.0.0/24"},
        }
    ],
}
KUBELET = {
    "apiVersion": "kubelet.config.k8s.io/v1beta1",
    "kind": "KubeletConfiguration",
    "authentication": {"webhook": {"enabled": False}, "x509": {"clientCAFile": "ca.crt"}},
    "authorization": {"mode": "AlwaysAllow"},
    "resolvConf": "",
    "localStorageCapacityIsolation": False,
    "makeIPTablesUtilChains": False,
    "runtimeRequestTimeout": "10m",
}


def build(folder: Path, api: ControlPlane, *, shop: Path, name: str, cache: Path) -> None:
    """Writes `vmlinux` and `system.img`. The folder `shop` is moved in, as the image `name`."""
    root = folder / "root"
    unpack(debian(cache, PACKAGES), root)
    shutil.copy(Path(__file__).with_name("init.sh"), root / "init")
    (root / "init").chmod(0o755)
    (root / "etc/resolv.conf").write_text("")
    (root / "etc/machine-id").write_text("0123456789abcdef" * 2)
    home = root / "opt/kubernetes"
    (home / "cni").mkdir(parents=True)
    for file in (shutil.which("kubelet"), shutil.which("kube-proxy"), api.authority):
        shutil.copy(file, home)
    (home / "kubeconfig").write_text(api.config_for(API_ADDRESS))
    (home / "kubelet.json").write_text(json.dumps(KUBELET))
    (home / "containerd.toml").write_text(CONTAINERD)
    (home / "cni/pods.conflist").write_text(json.dumps(NETWORK))
    configs = {
        name: {"Env": [f"PATH={image.PATH}"], "WorkingDir": image.WORKDIR},
        PAUSE_IMAGE: {"User": "65535", "Entrypoint": ["/catatonit", "-P"]},
    }
    (home / "images.tar").write_bytes(_images(configs))
    shutil.copy(root / "usr/bin/catatonit", shop)
    shop.rename(root / "opt/image")
    for number in range(10):
        (root / f"srv/volume{number}").mkdir()
    (folder / "vmlinux").write_bytes(unpack_kernel((root / "vmlinuz").read_bytes()))
    run("mke2fs", "-q", "-t", "ext4", "-d", root, folder / "system.img", "8G")
    shutil.rmtree(root)


def boot(folder: Path, api: ControlPlane, *, volumes: int) -> subprocess.Popen[bytes]:
    """Returns QEMU's process, once the kubelet has reported that its machine is ready."""
    forwards = [
        *(f"hostfwd=tcp:127.0.0.1:{port}-:{port}" for port in (KUBELET_PORT, NODE_PORT)),
        f"guestfwd=tcp:{API_ADDRESS}:{PORT}-cmd:socat STDIO TCP:127.0.0.1:{PORT}",
    ]
    command = [
        *("qemu-system-x86_64", "-nodefaults", "-display", "none", "-no-reboot"),
        *(("-accel", "kvm") if has_kvm() else ()),
        *("-accel", "tcg,tb-size=2048", "-smp", "2", "-m", str(MEMORY_MEGABYTES)),
        # With the same addresses in each process, QEMU translates Python's code only once.
        *(
            "-kernel",
            "vmlinux",
            "-append",
            f"{KERNEL_OPTIONS} init=/init norandmaps init_on_alloc=0",
        ),
        *("-drive", "file=system.img,format=raw,cache=unsafe,if=none,id=system"),
        *("-device", "nvme,drive=system,serial=system", "-device", "virtio-rng-pci"),
        # With `restrict`, these forwards are the guest's only connections.
        *("-netdev", f"user,id=net,restrict=on,{','.join(forwards)}"),
        *("-device", "virtio-net-pci,netdev=net,romfile=", "-serial", "stdio"),
    ]
    console = folder / "console.log"
    with console.open("w") as output:
        qemu = subprocess.Popen(
            command, cwd=folder, stdin=subprocess.DEVNULL, stdout=output, stderr=output
        )

    def is_ready() -> bool:
        assert qemu.poll() is None, f"QEMU has exited: see {console}"
        conditions = api.request("GET", f"/api/v1/nodes/{NAME}")["status"]["conditions"]
        return any(one["type"] == "Ready" and one["status"] == "True" for one in conditions)

    eventually(is_ready, within=SECONDS_MAX, ignoring=(httpx.HTTPStatusError,))
    for number in range(volumes):
        api.add_volume(f"volume{number}", NAME, Path(f"/srv/volume{number}"))
    return qemu


def _images(configs: dict[str, Any]) -> bytes:
    """Returns an OCI archive. Its images share one layer, which has only the marker of init.sh."""
    files = {"oci-layout": b'{"imageLayoutVersion": "1.0.0"}'}

    def add(kind: str, data: bytes) -> dict[str, Any]:
        digest = hashlib.sha256(data).hexdigest()
        files[f"blobs/sha256/{digest}"] = data
        return {"mediaType": OCI + kind, "digest": f"sha256:{digest}", "size": len(data)}

    layer = add("layer.v1.tar", _tar({"marker": b""}))
    manifests = []
    for name, config in configs.items():
        layers = {"type": "layers", "diff_ids": [layer["digest"]]}
        details = {"architecture": "amd64", "os": "linux", "config": config, "rootfs": layers}
        manifest = {
            "schemaVersion": 2,
            "mediaType": f"{OCI}manifest.v1+json",
            "config": add("config.v1+json", json.dumps(details).encode()),
            "layers": [layer],
        }
        entry = add("manifest.v1+json", json.dumps(manifest).encode())
        manifests.append(entry | {"annotations": {"io.containerd.image.name": name}})
    files["index.json"] = json.dumps({"schemaVersion": 2, "manifests": manifests}).encode()
    return _tar(files)


def _tar(files: dict[str, bytes]) -> bytes:
    output = io.BytesIO()
    with tarfile.open(fileobj=output, mode="w") as archive:
        for name, data in files.items():
            entry = tarfile.TarInfo(name)
            entry.size = len(data)
            archive.addfile(entry, io.BytesIO(data))
    return output.getvalue()
