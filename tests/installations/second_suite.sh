#!/usr/bin/env bash
# Runs the quick tests unlike `make test` in CI: tests/installations/second_suite.sh [OPTIONS OF PYTEST]
#
# An ordinary user runs them on conda-forge's Python 3.15, with the umask 002, a soft limit of 1,024
# open files, and Los Angeles time. That user gets a shallow clone with the uncommitted changes, and
# needs no access to this checkout. The script needs root, micromamba and .venv. It fails
# if anything is missing, so that a green run has always checked all of this.
set -euo pipefail
cd "$(dirname "$0")/../.."
source tests/installations/common.sh

VERSION=3.15
UMASK=002
ZONE=America/Los_Angeles

give_up() {
    echo "the second suite cannot run: $*" >&2
    exit 1
}

[ -x .venv/bin/pip ] || give_up '.venv is missing: make .venv'
has_micromamba || give_up 'install micromamba'
enter_namespaces tests/installations/second_suite.sh "$@"

home=$STRANGER_FOLDER/home
checkout=$home/ballot
tools=$home/tools
python=$tools/venv/bin/python

clone_last_commit "$checkout"
(
    umask $UMASK
    git diff-index --patch --binary HEAD | git -C "$checkout" apply --allow-empty --whitespace=nowarn
    git ls-files -z --others --exclude-standard | xargs -0r cp --parents --no-dereference -t "$checkout"
)

# The user must own the packages, to keep the bytecode of those that the tests import. They are copies,
# since `chown` on hard links would give away root's caches. They are in RAM, since deleting their
# 20,000 files from a disk can take minutes.
mkdir "$tools"
mount -t tmpfs -o mode=755 tmpfs "$tools"
install_conda_python $VERSION "$tools/conda" --always-copy
"$tools/conda/bin/python" -m venv --without-pip "$tools/venv"
UV_LINK_MODE=copy install_packages "$python" "$checkout"

add_stranger
chown -R $id:$id "$home"
chmod 755 "$STRANGER_FOLDER"
mkdir -m 1777 "$STRANGER_FOLDER/tmp"
cd "$checkout"
mount --bind "$STRANGER_FOLDER/tmp" /tmp
settings=(PATH="$tools/venv/bin:/usr/bin:/bin" TZ=$ZONE LANG=C.UTF-8)
echo "installed in $SECONDS s"

as_stranger "$python" - $VERSION $UMASK $OPEN_FILES $ZONE <<'END' || give_up 'a setting is not in effect'
import os, pwd, resource, sys, zoneinfo
from datetime import datetime

version, umask, open_files, zone = sys.argv[1:]
real_umask = f"{os.umask(0):03o}"
soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
now = datetime.now().astimezone()
checks = {
    f"Python {sys.version}": sys.version.startswith(f"{version}.")
    and os.path.isdir(f"{sys.base_prefix}/conda-meta"),
    f"user {pwd.getpwuid(os.geteuid()).pw_name} ({os.geteuid()})": os.geteuid() != 0,
    f"umask {real_umask}": real_umask == umask,
    f"open files {soft} (hard limit {hard})": soft == int(open_files),
    f"time zone {os.environ['TZ']} ({now:%Z %z})": now.utcoffset()
    == now.astimezone(zoneinfo.ZoneInfo(zone)).utcoffset(),
}
for text, is_right in checks.items():
    print(text if is_right else f"{text}: wrong")
sys.exit(not all(checks.values()))
END
as_stranger "$python" -m pytest -m 'not long' "$@"
