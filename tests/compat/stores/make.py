"""Fills a new folder with the `data/` of a `*-stores.tar.xz`.

It takes about six minutes, and needs `kube-apiserver` and `etcd`. Use a quiet machine: nodes must
stop before jobs and timers fall due.
"""

import argparse
import json
import shutil
from pathlib import Path

from tests.compat.sandbox import sandbox
from tests.compat.stores.bank import make_bank
from tests.compat.stores.jobs import make_jobs
from tests.compat.stores.lasting_logs import make_lasting_logs
from tests.compat.stores.leases import make_leases
from tests.compat.stores.market import make_market
from tests.compat.stores.named_jobs import make_named_jobs
from tests.compat.stores.nodes import wait_until
from tests.compat.stores.release_folders import make_release_folders
from tests.compat.stores.secret_server import make_secret_server
from tests.compat.stores.server import make_servers


def make(target: Path) -> None:
    # In a folder with a long path, `ballot serve` would save an absolute path for its sockets.
    with sandbox() as folder:
        data = folder / "data"
        missed = make_market(data / "market")
        make_bank(data)
        make_jobs(data / "jobs")
        make_leases(data / "leases")
        make_release_folders(data / "release-folders")
        make_lasting_logs(data / "lasting-logs")
        make_named_jobs(data / "named-jobs")
        make_secret_server(data / "secret-server")
        final = make_servers(data)
        (data / "stores.json").write_text(json.dumps({"final": final}))
        wait_until(missed)  # the tests expect a job that was due while no node ran
        shutil.copytree(data, target, ignore=sockets)


def sockets(folder: str, names: list[str]) -> list[str]:
    return [name for name in names if Path(folder, name).is_socket()]


if __name__ == "__main__":
    parser = argparse.ArgumentParser("python -m tests.compat.stores.make", description=__doc__)
    parser.add_argument("folder", type=Path)
    target = parser.parse_args().folder.resolve()
    if target.exists():
        parser.error(f"{target} already exists: name a new folder")
    make(target)
