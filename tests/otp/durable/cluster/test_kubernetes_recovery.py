"""Recovers as in docs/otp/kubernetes.md, with a real API server and nodes as plain processes."""

import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections import defaultdict
from contextlib import closing
from functools import partial
from pathlib import Path
from unittest import mock

import pytest
import yaml

import otp
from otp.copies.document_records import LOST
from otp.testing import eventually
from tests.otp.durable.accounts import Diary
from tests.otp.durable.nodes import PRELOAD
from tests.support import kubernetes_server
from tests.support.ports import free_ports

pytestmark = [
    *kubernetes_server.MARKS,
    pytest.mark.skipif(not shutil.which("kubectl"), reason="needs the program `kubectl`"),
]

ROOT = Path(__file__).parents[4]
GUIDE = (ROOT / "docs/otp/kubernetes.md").read_text()
MANIFESTS = ROOT / "deploy/kubernetes"
PODS = ("shop-0", "shop-1", "shop-2")
CHILDREN = ("shows", "orders")
KEYS = [f"key {number}" for number in range(6)]
WAIT_SECONDS = 100
wait_for = partial(eventually, within=WAIT_SECONDS, ignoring=(otp.OtpError, OSError))

EXEC = """
kubectl() {
  set -- "${@/\\/tmp\\/shop.zip//data/shop.zip}"
  [ "$1" != cp ] || { cp "$PODS/${2/:/}" "$3"; return; }
  [ "$1" = exec ] || { command kubectl "$@"; return; }
  shift
  [ "$1" != -i ] || shift
  local pod=$PODS/$1
  shift 2
  [ -e "$pod/running" ] && env -C "$WORKDIR" OTP_RUNS_DIR=$pod/run "${@//\\/data/$pod/data}"
}
"""
"""Without a kubelet, `kubectl exec` runs its command here, with the pod's volume as /data.

The backup in the pod's /tmp is kept on that volume too.
"""


class Shop:
    """A terminal, and a stand-in for the controller and the kubelets of the StatefulSet."""

    def __init__(self, pod, folder, pods_folder):
        self._pod = pod
        self._folder = folder
        self._pods_folder = pods_folder
        self.nodes = {}
        self._kubeconfig = shutil.copy(pod.server.kubeconfig, folder)
        self._namespace = pod.namespace
        self.written = defaultdict(list)
        for name in ("shop.yaml", "rbac.yaml"):
            shutil.copy(MANIFESTS / name, folder)
        (folder / "authkey").touch(0o600)
        (folder / "authkey").write_text("a secret of the nodes of this test")
        self._shell(f"kubectl config set-context --current --namespace {pod.namespace}")

    def follow(self, heading):
        section = GUIDE.partition(f"\n## {heading}\n")[2].partition("\n## ")[0]
        script = "".join(re.findall(r"^```sh\n(.*?)^```", section, re.DOTALL | re.MULTILINE))
        assert "otp durable" in script
        for command in re.split(r"\n(?! |done)", script.strip()):
            self.run(command)

    def run(self, command):
        self._shell(command)
        if command.startswith("kubectl config"):
            self._namespace = command.split()[-1]
        if command.startswith(("kubectl scale", "kubectl apply")):
            self._reconcile()

    def _shell(self, command):
        environ = {
            "KUBECONFIG": str(self._kubeconfig),
            "KUBECACHEDIR": str(self._folder / "cache"),
            "PODS": str(self._pods_folder / self._namespace),
            "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}",
            "PYTHONPATH": str(ROOT),
            "WORKDIR": str(ROOT),  # as in a pod, commands run in the node's folder
        }
        done = subprocess.run(
            ["timeout", str(WAIT_SECONDS), "bash", "-ec", EXEC + command],
            cwd=self._folder,
            env=os.environ | environ,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
        )
        assert done.returncode == 0, f"{command}\n{done.stdout}{done.stderr}"

    def _reconcile(self):
        """Like a rollout that waits for unready pods, this never replaces a running pod."""
        url = f"/apis/apps/v1/namespaces/{self._namespace}/statefulsets/shop"
        spec = self._pod.server.request("GET", url)["spec"]
        (container,) = spec["template"]["spec"]["containers"]
        if spec["replicas"] == 0:
            self.close()
        for name, port in zip(PODS, free_ports(spec["replicas"]), strict=False):
            if not (self._home(name) / "running").exists():
                (self._home(name) / "data").mkdir(parents=True, exist_ok=True)
                (self._home(name) / "running").touch()
                if container["command"][:2] == ["otp", "run"]:
                    self._start_node(name, port)

    def _home(self, name):
        return self._pods_folder / self._namespace / name

    def _start_node(self, name, port):
        home = self._home(name)
        url = f"/api/v1/namespaces/{self._namespace}/serviceaccounts/otp/token"
        token = self._pod.server.request("POST", url, {"spec": {}})["status"]["token"]
        (self._pod.folder / "new-token").write_text(token)
        (self._pod.folder / "new-token").replace(self._pod.folder / "token")
        if not self.nodes:  # a running node must not read half a file
            (self._pod.folder / "namespace").write_text(self._namespace)
        tree = yaml.safe_load((MANIFESTS / "image/supervisors.yaml").read_text())
        tree["children"] = [child for child in tree["children"] if "durable" in child]
        for child in tree["children"]:
            child["start"] = f"{Diary.__module__}:Diary"
            child["durable"]["dir"] = f"{home}{child['durable']['dir']}"
        tree["node"] = {
            "name": name,
            "listen": f"127.0.0.1:{port}",
            "authkey_file": str(self._folder / "authkey"),
            "cluster": tree["node"]["cluster"],
            "preload": [*PRELOAD, "otp.durable.group_keeper", "otp.copies.lease_document"],
        }
        with mock.patch.dict(os.environ, OTP_RUNS_DIR=f"{home}/run"):
            self.nodes[name] = otp.start(otp.loads(json.dumps(tree)))

    def close(self):
        while self.nodes:
            self.nodes.popitem()[1].stop()
        for name in PODS:
            (self._home(name) / "running").unlink(missing_ok=True)

    def diary(self, child, key):
        return self.nodes["shop-1"].ref(Diary, child, key=key, timeout=WAIT_SECONDS)

    def write(self, line, after=0):
        """Writes to each key of each child, which passes the line on to the other child."""
        for key in KEYS:
            for child, other in (CHILDREN, CHILDREN[::-1]):
                self.diary(child, key).write(f"{line} in {child}", other, after)
                self.written[key].append(f"{line} in {child}")

    def wait_until_healthy(self):
        for node in self.nodes.values():
            wait_for(lambda node=node: (status := node.status()).ok and not status.warnings)

    def check_each_line_is_there_once(self, new_line):
        self.wait_until_healthy()
        self.write(new_line)
        for key, lines in self.written.items():
            for child in CHILDREN:
                diary = self.diary(child, key)
                wait_for(lambda diary=diary, lines=lines: {*diary.read()} >= {*lines})
                assert sorted(diary.read()) == sorted(lines)


@pytest.fixture
def shop(pod, tmp_path):
    with (
        tempfile.TemporaryDirectory(dir="/var/tmp") as short,  # on a disk, and fit for sockets
        closing(Shop(pod, tmp_path, Path(short))) as shop,
    ):
        shop.run("kubectl apply -f shop.yaml")
        for child in CHILDREN:
            shop.run(f"kubectl exec shop-0 -- otp durable {child} --init")
        shop.wait_until_healthy()
        shop.write("first")
        yield shop


@pytest.mark.very_long
def test_the_guide_brings_back_every_acknowledged_change_once(shop):
    """One cluster goes both ways, since starting its nodes costs more than all else."""
    shop.run("kubectl get leases -o name | grep /otp-prod-shop-shows- | xargs kubectl delete")
    wait_for(lambda: any(LOST in one.text for one in shop.nodes["shop-0"].status().warnings))
    assert LOST in GUIDE
    shop.write("without a Lease", after=5)  # these calls are usually pending in the export
    shop.follow("Recover from the volumes")
    shop.check_each_line_is_there_once("after the import")

    shop.write("before the backup", after=5)
    shop.follow("Backups")
    shop.follow("Restore a backup into a new namespace")
    shop.check_each_line_is_there_once("after the restore")
