"""Part two: both examples under a real kubelet, which checks what the stand-in only imitates."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager
from functools import partial
from pathlib import Path

import httpx

from otp.testing import eventually
from tests.kubernetes import guest
from tests.kubernetes.control_plane import ControlPlane
from tests.kubernetes.guide import IMAGE, NAMESPACE, SECONDS_MAX, Operator, block
from tests.kubernetes.image import WORKDIR, edit, inside
from tests.kubernetes.scenario import JOB_OUTPUT
from tests.server.image import run
from tests.shop.editions import replaced

ORDERS = 5
REQUEST_SECONDS_MAX = 60
LONG_LEASE = ("discover: true}", "discover: true, lease: 2m}")

wait_for = partial(eventually, within=SECONDS_MAX)


def play(
    folder: Path,
    *,
    root: Path,
    cache: Path,
    pods: int,
    timed: Callable[[str], AbstractContextManager[None]],
) -> None:
    api = ControlPlane(folder / "api", address="127.0.0.1", advertised=guest.API_ADDRESS)
    with closing(api), ExitStack() as stack:
        with timed("guest: build"):
            shop = folder / "image"
            run("cp", "--archive", "--link", root, shop)
            _adapt_tree(inside(shop, WORKDIR) / "supervisors.yaml", pods)
            guest.build(folder, api, shop=shop, name=f"{IMAGE}:1", cache=cache)
        with timed("guest: boot"):
            api.start()
            qemu = guest.boot(folder, api, volumes=pods)
            stack.callback(qemu.wait)
            stack.callback(qemu.kill)
        operator = Operator(api, folder)
        _adapt_manifests(operator.manifests, pods)
        stack.enter_context(_describing_failures(operator))
        with timed("guest: install"):
            # Each attempt starts Python, which takes the CPU from the starting pods.
            operator.type(replaced(block("--init"), "sleep 5", "sleep 30"))
            operator.await_health(pods)
            _expose(api)
        with timed("guest: orders"):
            for number in range(ORDERS):
                purchase = {"show": "opera", "seats": [number + 1], "name": "Ann"}
                _insist("PUT", f"/orders/{number}", purchase)
            assert _insist("POST", "/shows/opera/sessions/ann", [40])["seats"] == 40
        with timed("guest: rollout"):
            operator.type("kubectl rollout restart statefulset/shop")
            operator.type("kubectl rollout status statefulset/shop")
            operator.await_health(pods)
            for number in range(ORDERS):
                assert _insist("GET", f"/orders/{number}")["purchase"]["seats"] == [number + 1]
        with timed("guest: backup"):
            assert len(operator.books().orders) == ORDERS
            for pod in operator.pods("shop"):
                assert pod["status"]["containerStatuses"][0]["restartCount"] == 0, pod["status"]
        with timed("guest: job"):
            operator.type("kubectl delete -f deploy/kubernetes/shop.yaml --cascade=foreground")
            apply, _follow_logs = block("job.yaml").splitlines()
            operator.type(apply)
            operator.await_ready("reports", min(pods, 2))
            logs = partial(operator.type, "sleep 10; kubectl logs --selector app=reports")
            wait_for(lambda: JOB_OUTPUT.search(logs()), what="a run of the job")


def _adapt_tree(tree: Path, pods: int) -> None:
    """Changes only the number of copies, and time limits that an emulated CPU cannot meet."""
    edit(tree, "copies: 3", f"copies: {min(pods, 3)}")
    edit(tree, *LONG_LEASE)
    edit(tree, "ready: {", "ready: {timeout: 10m, ")


def _adapt_manifests(folder: Path, pods: int) -> None:
    shop = folder / "shop.yaml"
    edit(shop, "replicas: 3", f"replicas: {pods}")
    # No machine has this label, so the pods may share one.
    edit(shop, "topologyKey: kubernetes.io/hostname", "topologyKey: example.org/none")
    edit(shop, "periodSeconds: 5", "periodSeconds: 15")
    edit(folder / "job.yaml", "replicas: 2", f"replicas: {min(pods, 2)}")
    edit(folder / "job.yaml", *LONG_LEASE)


def _expose(api: ControlPlane) -> None:
    """Adds a copy of the shop's Service, on the port that QEMU forwards."""
    path = f"/api/v1/namespaces/{NAMESPACE}/services"
    original = api.request("GET", f"{path}/shop")["spec"]
    port = original["ports"][0] | {"nodePort": guest.NODE_PORT}
    spec = {"type": "NodePort", "selector": original["selector"], "ports": [port]}
    api.request("POST", path, {"metadata": {"name": "outside"}, "spec": spec})


def _insist(method: str, path: str, body: object = None) -> dict:
    def attempt() -> httpx.Response:
        url = f"http://127.0.0.1:{guest.NODE_PORT}{path}"
        reply = httpx.request(method, url, json=body, timeout=REQUEST_SECONDS_MAX, trust_env=False)
        assert reply.is_success or reply.status_code == 503, f"{path}: {reply} {reply.text}"
        return reply.raise_for_status()

    return wait_for(attempt, ignoring=(httpx.HTTPError,), what=f"{method} {path}").json()


@contextmanager
def _describing_failures(operator: Operator) -> Iterator[None]:
    """Puts the pods' events and logs into the transcript, since they end with the guest."""
    try:
        yield
    except Exception:
        operator.type("kubectl describe pods; kubectl logs -l app --prefix --tail 200 || true")
        raise
