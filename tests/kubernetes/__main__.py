"""Runs the Kubernetes manifests under load and failures. Exits with 77 where it cannot run.

Everything runs in namespaces without a way out, which end with this program, however it ends.
"""

from __future__ import annotations

import argparse
import fcntl
import os
import platform
import shutil
import signal
import subprocess
import sys
import time
import traceback
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from tests.chaos import machines
from tests.kubernetes import guest, image, real_kubelet
from tests.kubernetes.scenario import STEPS, Scenario
from tests.server.image import CannotRun, debian, run

CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "ballot-otp", "kubernetes")
IMAGE = CACHE / "image"
GUEST, RECOVERY = "guest", "recovery"
RECOVERY_TEST = "tests/otp/durable/cluster/test_kubernetes_recovery.py"
INTERRUPTED = 128 + signal.SIGINT
CONDA_PACKAGES = ("kubernetes-server=1.34", "kubernetes-client=1.34", "coredns", "etcd")
CONDA_PROGRAMS = (
    *("coredns", "etcd", "kube-apiserver", "kube-controller-manager", "kube-proxy"),
    *("kube-scheduler", "kubectl", "kubelet"),
)
DEBIAN_PACKAGES = {"mmdebstrap": "mmdebstrap", "openssl": "openssl", "nsenter": "util-linux"}
GUEST_PACKAGES = {
    "mke2fs": "e2fsprogs",
    "qemu-system-x86_64": "qemu-system-x86",
    "socat": "socat",
    "zstd": "zstd",
}


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.kubernetes", description=__doc__)
    names = [*STEPS, RECOVERY, GUEST]
    about = f"run only these: {', '.join(names)}"
    parser.add_argument("steps", nargs="*", metavar="STEP", default=names, help=about)
    about = "how many pods of the shop run under the real kubelet (default: 1)"
    parser.add_argument("--guest-pods", type=int, default=1, choices=(1, 3), help=about)
    parser.add_argument("--seed", type=int, default=0, help="for the choices of the customers")
    parser.add_argument("--reuse", action="store_true", help="keep the last run's image")
    arguments = parser.parse_args()
    if unknown := [name for name in arguments.steps if name not in names]:
        parser.error(f"there is no step {unknown[0]}; choose from {', '.join(names)}")
    try:
        if machines.INSIDE not in os.environ:
            _prepare(arguments)
            os.environ[machines.INSIDE] = "1"
            machines.enter("tests.kubernetes", sys.argv[1:])
        return _run(arguments)
    except CannotRun as error:
        print(f"skipped: {error}", file=sys.stderr)
        return machines.EXIT_SKIPPED
    except KeyboardInterrupt:
        return INTERRUPTED


def _prepare(arguments: argparse.Namespace) -> None:
    """Does all that needs the network. The lock lasts until the last process of the run ends."""
    if platform.machine() != "x86_64":
        raise CannotRun(f"the images need an x86_64 host, not {platform.machine()}")
    if os.getuid() != 0:
        raise CannotRun("only root can make images and namespaces: sudo make test-kubernetes")
    CACHE.mkdir(parents=True, exist_ok=True, mode=0o700)
    lock = os.open(CACHE / "lock", os.O_CREAT | os.O_WRONLY)
    os.set_inheritable(lock, True)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        raise CannotRun(f"another run is using {CACHE}: wait for it") from None
    _fetch_programs()
    has_guest = GUEST in arguments.steps
    if reason := machines.reason_to_skip(**DEBIAN_PACKAGES, **GUEST_PACKAGES if has_guest else {}):
        raise CannotRun(reason)
    if has_guest:
        with _timed("download the guest"):
            debian(CACHE, guest.PACKAGES)
    if not (arguments.reuse and IMAGE.exists()):
        with _timed("build the image"):
            unfinished = CACHE / "unfinished"
            for folder in (IMAGE, unfinished):
                shutil.rmtree(folder, ignore_errors=True)
            image.build(unfinished, cache=CACHE)
            unfinished.rename(IMAGE)
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        del os.environ[name]


def _fetch_programs() -> None:
    if all(map(shutil.which, CONDA_PROGRAMS)):
        return
    prefix = CACHE / "programs"
    if not all((prefix / "bin" / name).exists() for name in CONDA_PROGRAMS):
        if shutil.which("micromamba") is None:
            raise CannotRun(f"install micromamba, or put these on PATH: {' '.join(CONDA_PROGRAMS)}")
        with _timed("download Kubernetes"):
            shutil.rmtree(prefix, ignore_errors=True)
            run("micromamba", "create", "-qy", "-p", prefix, "-c", "conda-forge", *CONDA_PACKAGES)
    os.environ["PATH"] = f"{prefix}/bin:{os.environ['PATH']}"


def _run(arguments: argparse.Namespace) -> int:
    began = time.monotonic()
    version = run("kube-apiserver", "--version").decode().strip()
    print(f"{version}; the logs are in {CACHE}/standin and {CACHE}/guest", flush=True)
    has_passed = True
    try:
        if steps := [name for name in arguments.steps if name in STEPS]:
            has_passed = _under_standin(steps, arguments.seed)
        if RECOVERY in arguments.steps:  # other runs skip it, for lack of kubectl
            with _timed(RECOVERY):
                subprocess.run([sys.executable, "-m", "pytest", "-q", RECOVERY_TEST], check=True)
        if GUEST in arguments.steps:
            folder, pods = _fresh("guest"), arguments.guest_pods
            real_kubelet.play(folder, root=IMAGE, cache=CACHE, pods=pods, timed=_timed)
    except Exception:
        traceback.print_exc()
        has_passed = False
    print(f"{'passed' if has_passed else 'FAILED'} after {time.monotonic() - began:.0f} s")
    return 0 if has_passed else machines.EXIT_FAILED


def _under_standin(steps: list[str], seed: int) -> bool:
    """Returns whether all figures of these steps meet their targets."""
    with closing(Scenario(_fresh("standin"), root=IMAGE, seed=seed)) as scenario:
        with _timed("install"):
            scenario.start()
        for name in steps:
            with _timed(name):
                STEPS[name](scenario)
        with _timed("audit"):
            scenario.check_at_rest()
    figures = [figure for step, figure in scenario.figures() if step in steps]
    print(*figures, sep="\n", flush=True)
    return all(figure.is_met for figure in figures)


def _fresh(name: str) -> Path:
    shutil.rmtree(CACHE / name, ignore_errors=True)
    (CACHE / name).mkdir()
    return CACHE / name


@contextmanager
def _timed(name: str) -> Iterator[None]:
    began = time.monotonic()
    print(f"{time.strftime('%T')} {name}", flush=True)
    yield
    print(f"    ok after {time.monotonic() - began:.0f} s", flush=True)


if __name__ == "__main__":
    sys.exit(main())
