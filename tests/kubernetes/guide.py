"""Types the commands of docs/otp/kubernetes.md, beside a copy of the manifests."""

from __future__ import annotations

import os
import re
import shutil
import signal
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path
from typing import Any

from otp.testing import eventually
from tests.kubernetes.control_plane import ControlPlane
from tests.kubernetes.image import MANIFESTS
from tests.server.image import CHECKOUT
from tests.shop import audit

PAGE = CHECKOUT / "docs/otp/kubernetes.md"
IMAGE = "registry.example.org/shop"
"""The name in the manifests. Nothing pulls it: each machine has the image already."""
NAMESPACE = "shop"
SECONDS_MAX = 900
"""The limit of each block of commands, and of each wait."""
POLL_SECONDS = 2


def block(words: str) -> str:
    """Returns the first shell block of the page that has these words."""
    blocks = re.findall(r"^```sh\n(.*?)^```$", PAGE.read_text("utf-8"), re.MULTILINE | re.DOTALL)
    matching = [text for text in blocks if words in text]
    assert matching, f"{PAGE.name} has no command with {words!r}"
    return matching[0]


class Operator:
    """Works in a new namespace that enforces `restricted`. `programs` come first on the PATH."""

    def __init__(self, api: ControlPlane, folder: Path, *programs: Path) -> None:
        self.manifests = folder / "deploy/kubernetes"
        self._api = api
        self._folder = folder
        path = ":".join(map(str, [*programs, Path(sys.executable).parent, os.environ["PATH"]]))
        self._env = os.environ | {
            "PATH": path,
            "KUBECONFIG": str(folder / "kubeconfig"),
            "KUBECACHEDIR": str(folder / "kubectl-cache"),
        }
        shutil.copytree(MANIFESTS, self.manifests)
        shutil.copy(api.kubeconfig, folder)
        self.type(
            f"kubectl create namespace {NAMESPACE}\n"
            f"kubectl label namespace {NAMESPACE} pod-security.kubernetes.io/enforce=restricted\n"
            f"kubectl config set-context --current --namespace {NAMESPACE}\n"
        )

    def type(self, commands: str) -> str:
        """Runs shell commands, each of which must succeed. Returns what they have printed."""
        with (self._folder / "transcript.log").open("a+") as transcript:
            transcript.write(f"{time.strftime('%T')} $ {commands.strip()}\n")
            transcript.flush()
            start = transcript.tell()
            shell = subprocess.Popen(
                ["bash", "-eo", "pipefail", "-c", commands],
                cwd=self._folder,
                env=self._env,
                stdin=subprocess.DEVNULL,
                stdout=transcript,
                stderr=transcript,
                start_new_session=True,
            )
            try:
                shell.wait(SECONDS_MAX)
            finally:
                with suppress(ProcessLookupError):
                    os.killpg(shell.pid, signal.SIGKILL)
            transcript.seek(start)
            output = transcript.read()
        assert shell.returncode == 0, f"exit code {shell.returncode}:\n{commands}\n{output}"
        return output

    def pods(self, app: str) -> list[Any]:
        path = f"/api/v1/namespaces/{NAMESPACE}/pods?labelSelector=app={app}"
        return self._api.request("GET", path)["items"]

    def await_ready(self, app: str, count: int) -> list[str]:
        """Waits until the app has so many pods, all of them ready. Returns their names."""

        def names() -> list[str] | None:
            pods = self.pods(app)
            ready = [pod["metadata"]["name"] for pod in pods if _is_ready(pod)]
            return ready if len(ready) == len(pods) == count else None

        return eventually(names, within=SECONDS_MAX, what=f"{count} ready pods of {app}")

    def await_health(self, count: int) -> None:
        """Waits until `otp status` passes in each pod of the shop."""
        for name in self.await_ready("shop", count):
            check = f"kubectl exec {name} -- otp status shows orders"
            self.type(f"until {check}; do sleep {POLL_SECONDS}; done")

    def books(self) -> audit.Books:
        """Makes a backup, and reads it."""
        self.type(block("otp durable --backup"))
        return audit.read_books(self._folder / "shop.zip")


def _is_ready(pod: Any) -> bool:
    conditions = {one["type"]: one["status"] for one in pod["status"].get("conditions", ())}
    return conditions.get("Ready") == "True" and "deletionTimestamp" not in pod["metadata"]
