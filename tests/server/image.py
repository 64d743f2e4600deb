"""Builds the kernel and the disks of a Debian server that has this checkout installed."""

from __future__ import annotations

import hashlib
import os
import platform
import shutil
import struct
import subprocess
import sys
import tomllib
from pathlib import Path

HERE = Path(__file__).resolve().parent
CHECKOUT = HERE.parent.parent
SUITE = "trixie"
PYTHON = "3.15"
PACKAGES = (
    "caddy,curl,dbus,dbus-user-session,git,libpam-systemd,linux-image-cloud-amd64,openssh-server,"
    "polkitd,procps,sudo,systemd-sysv,udev"
)
HOST_PACKAGES = {
    "apt-get": "apt",
    "chroot": "coreutils",
    "git": "git",
    "mke2fs": "e2fsprogs",
    "mmdebstrap": "mmdebstrap",
    "qemu-system-x86_64": "qemu-system-x86",
    "setpriv": "util-linux",
    "ssh": "openssh-client",
    "ssh-keygen": "openssh-client",
    "tar": "tar",
    "zstd": "zstd",
}
"""The Debian package of each tool that the host needs."""
TOOL_SECONDS_MAX = 1800


class CannotRun(Exception):
    """This machine lacks something that the test needs."""


def check_host() -> None:
    """Raises CannotRun unless this machine can build and boot the server."""
    if platform.machine() != "x86_64":
        raise CannotRun(f"the image needs an x86_64 host, not {platform.machine()}")
    if os.getuid() != 0:
        raise CannotRun("only root can install Debian into a folder: sudo make test-server")
    missing = [tool for tool in HOST_PACKAGES if shutil.which(tool) is None]
    if shutil.which("micromamba") is None:
        raise CannotRun(f"cannot find micromamba, which installs Python {PYTHON}")
    if missing:
        packages = sorted({HOST_PACKAGES[tool] for tool in missing})
        raise CannotRun(f"cannot find {', '.join(missing)}: apt-get install {' '.join(packages)}")


def build(folder: Path, *, cache: Path) -> None:
    """Writes `vmlinux`, `system.img`, `volume.img` and the ssh `key` into an empty folder."""
    root = folder / "root"
    unpack(debian(cache, PACKAGES), root)
    add_python(root)
    copy_checkout(root / "srv/ballot")
    _download_wheels(root / "srv/wheels")
    run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", folder / "key")
    public_key = (folder / "key.pub").read_text()
    setup = ("bash", "/srv/ballot/tests/server/setup.sh", public_key)
    run("chroot", root, "/usr/bin/env", "-i", "PATH=/usr/local/bin:/usr/sbin:/usr/bin", *setup)
    (folder / "vmlinux").write_bytes(unpack_kernel((root / "vmlinuz").read_bytes()))
    run("mke2fs", "-q", "-t", "ext4", "-d", root, folder / "system.img", "4G")
    run("mke2fs", "-q", "-t", "ext4", folder / "volume.img", "1G")
    shutil.rmtree(root)


def debian(cache: Path, packages: str) -> Path:
    """Returns an archive of a fresh Debian, which is installed once for each list of packages."""
    digest = hashlib.sha256(packages.encode()).hexdigest()[:8]
    archive = cache / f"{SUITE}-{digest}.tar"
    if archive.exists():
        return archive
    query = ("--format", "$(REPO_URI)", "Created-By: Packages", "Label: Debian")
    mirrors = run("apt-get", "indextargets", *query).decode().split()
    if not mirrors:
        raise CannotRun("apt has no mirror of Debian: apt-get update")
    unfinished = cache / "unfinished.tar"
    options = ("--variant=minbase", f"--include={packages}")
    # The kernel has NVMe and ext4 built in, so it needs no initrd.
    run("env", "INITRD=No", "mmdebstrap", *options, SUITE, unfinished, mirrors[0])
    return unfinished.rename(archive)


def unpack(archive: Path, root: Path) -> None:
    root.mkdir()
    run("tar", "--extract", "--numeric-owner", "--file", archive, "--directory", root)


def add_python(root: Path) -> None:
    """Installs conda-forge's Python in /usr/local, since that of Debian is too old."""
    prefix = root / "python"
    run(
        *("micromamba", "create", "--quiet", "--yes", "--always-copy", "--prefix", prefix),
        *("--relocate-prefix", "/usr/local", "--override-channels", "--channel", "conda-forge"),
        *(f"python={PYTHON}", "pip"),
    )
    run("cp", "--archive", "--remove-destination", *prefix.glob("[bl]i[nb]"), root / "usr/local")
    shutil.rmtree(prefix)


def copy_checkout(target: Path) -> None:
    target.mkdir()
    names = run("git", "ls-files", "-z", "--cached", "--others", "--exclude-standard")
    files = run("tar", "--create", "--null", "--files-from=-", "--ignore-failed-read", stdin=names)
    run("tar", "--extract", "--directory", target, stdin=files)


def _download_wheels(target: Path) -> None:
    """Fetches all that the server's pip needs, with the host's index and the locked versions."""
    settings = tomllib.loads((CHECKOUT / "pyproject.toml").read_text())
    run(
        *(sys.executable, "-m", "pip", "download", "--quiet", "--disable-pip-version-check"),
        *("--only-binary=:all:", f"--python-version={PYTHON}", f"--dest={target}"),
        "--constraint=requirements.lock",
        *settings["build-system"]["requires"],
        *settings["project"]["dependencies"],
        *settings["project"]["optional-dependencies"]["web"],
        "gunicorn",
    )


def unpack_kernel(image: bytes) -> bytes:
    """Returns the ELF file inside a bzImage, which an emulated CPU would be slow to unpack."""
    # The offsets are those of the x86 boot protocol: setup_sects, payload_offset, payload_length.
    setup_bytes = (image[0x1F1] + 1) * 512
    offset, length = struct.unpack_from("<II", image, 0x248)
    payload = image[setup_bytes + offset :][:length]
    return run("zstd", "--decompress", stdin=payload[:-4])  # the last word is the unpacked size


def run(*command: str | Path, stdin: bytes = b"") -> bytes:
    done = subprocess.run(
        command,
        input=stdin,
        capture_output=True,
        cwd=CHECKOUT,
        umask=0o022,
        timeout=TOOL_SECONDS_MAX,
        check=False,
    )
    assert done.returncode == 0, f"{command} failed:\n{done.stderr.decode(errors='replace')}"
    return done.stdout
