"""`make record-release`: records what the current commit offers and stores."""

import subprocess
import sys
import tempfile
from pathlib import Path

import otp
from tests.compat.releases import ARCHIVES, FOLDER, LIST, releases
from tests.compat.surface.record import record as record_surface
from tests.support.background import restore_ignored_signals
from tests.support.earlier import ROOT, git

SUFFIXES = {"elections": "", "stores": "-stores"}
"""The packages that make and check an archive, and how its name ends."""


def run(*words: str | Path) -> None:
    if code := subprocess.run(words, cwd=ROOT, check=False).returncode:
        line = " ".join(map(str, words))
        raise SystemExit(f"nothing was recorded: `{line}` exited with {code}; see its error above")


def make_archive(package: str, archive: Path) -> None:
    # /tmp may be in RAM, where the product refuses to store data.
    with tempfile.TemporaryDirectory(prefix="compat", dir="/var/tmp") as work:
        run(sys.executable, "-m", f"tests.compat.{package}.make", f"{work}/data")
        run("tar", "-C", work, "--owner=0", "--group=0", "-cJf", archive, "data")


def main() -> None:
    restore_ignored_signals()  # the makers stop their programs with SIGINT
    if changes := git("HEAD", "status", "--porcelain").decode():
        raise SystemExit(f"{changes}A release is a commit: commit or remove these changes first.")
    commit = git("HEAD", "rev-parse", "--short=8", "HEAD").decode().strip()
    earlier = LIST.read_text()
    archives = {name: ARCHIVES / f"{commit}{end}.tar.xz" for name, end in SUFFIXES.items()}
    try:
        for package, archive in archives.items():
            print(f"Making {archive.name}", flush=True)
            make_archive(package, archive)
        LIST.write_text(f"{earlier}{commit}  # {otp.__version__}\n")
        # What the release itself fails would blame every later version.
        run(sys.executable, "-m", "pytest", "-o", "faulthandler_timeout=0", FOLDER, "-k", commit)
        record_surface()
    except BaseException:
        LIST.write_text(earlier)
        for archive in archives.values():
            archive.unlink(missing_ok=True)
        raise
    print(f"Recorded {releases()[-1]}. Read `git diff`, and commit it with the new archives.")


if __name__ == "__main__":
    main()
