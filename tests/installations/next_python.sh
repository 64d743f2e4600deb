#!/usr/bin/env bash
# Runs the tests on the Python of the next Debian: tests/installations/next_python.sh [OPTIONS OF PYTEST]
#
# The first run installs Debian testing into a folder of the cache, which takes some minutes. Delete
# that folder to get newer packages. The script needs root and debootstrap. It exits with 77 where it
# cannot run, and says why.
set -euo pipefail
cd "$(dirname "$0")/../.."

PACKAGES=ca-certificates,etcd-server,git,iproute2,nftables,openssl,procps,python3.15-venv,redis-server
debian=${XDG_CACHE_HOME:-$HOME/.cache}/ballot-otp/debian-testing
pip=.venv/bin/pip

skip() {
    echo "skipped: $*" >&2
    exit 77
}

# Mounts and processes exist only in these namespaces: the kernel removes them when the script ends,
# even after a `kill -9`.
if [ -z "${NEXT_PYTHON_NAMESPACES:-}" ]; then
    [ "$(id -u)" = 0 ] || skip 'only root can install Debian into a folder'
    type debootstrap >/dev/null 2>&1 || skip 'debootstrap is missing: apt-get install debootstrap'
    [ -x "$pip" ] || skip '.venv is missing: make .venv'
    namespaces=(unshare --mount --pid --fork --kill-child)
    "${namespaces[@]}" true || skip 'this machine does not permit mounts'
    NEXT_PYTHON_NAMESPACES=1 exec "${namespaces[@]}" "$0" "$@"
fi
unset NEXT_PYTHON_NAMESPACES

# Shows files and folders of this machine at the same place inside, read-only.
share() {
    local path
    for path; do
        if [ -d "$path" ]; then
            mkdir -p "$debian$path"
        elif [ -e "$path" ]; then
            mkdir -p "$debian${path%/*}"
            [ -e "$debian$path" ] || touch "$debian$path"
        else
            continue
        fi
        mount --bind -o ro "$path" "$debian$path"
    done
}

# Files and local folders that the settings of pip name, and those settings themselves. The pages of
# a local index (`.../simple`) have links to files beside it.
files_of_pip() {
    "$pip" config debug | grep -oE "/[^ ,']+" | sed -E 's#^//[^/]*/#/#; s#/simple/?$##' | sort -u
}

if [ ! -e "$debian/installed" ]; then
    mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Created-By: Packages' 'Label: Debian' \
        | head -n 1)
    [ -n "$mirror" ] || skip 'apt has no mirror of Debian: apt-get update'
    rm -rf --one-file-system "$debian"
    mkdir -p "$debian"
    echo "installing Debian testing into $debian"
    debootstrap --variant=minbase --include="$PACKAGES" testing "$debian" "$mirror" \
        >"$debian.log" || skip "Debian testing cannot be installed; see $debian.log"
    touch "$debian/installed"
fi

mount --bind "$debian" "$debian" # `pivot_root` needs a mount
mount -t proc proc "$debian/proc"
mount --rbind /sys "$debian/sys"
mount --rbind /dev "$debian/dev"
for folder in run src; do
    mkdir -p "$debian/$folder"
    mount -t tmpfs tmpfs "$debian/$folder"
done
find "$debian/tmp" -mindepth 1 -delete # on a disk, since a cluster refuses to keep records in RAM
readarray -t files < <(files_of_pip)
share /etc/hosts /etc/resolv.conf "${SSL_CERT_FILE:-}" "${files[@]}"
git ls-files -z --cached --others --exclude-standard \
    | tar --create --null --files-from=- --ignore-failed-read | tar --extract --directory="$debian/src"

# From here on, / is the new system. After `chroot`, the tests could not create namespaces.
cd "$debian"
pivot_root . .
umount --lazy .
cd /src
export PATH=/venv/bin:/usr/sbin:/usr/bin:/sbin:/bin LC_ALL=C.UTF-8
hash -r
[ -x /venv/bin/pip ] || python3.15 -m venv /venv
/venv/bin/pip install -qq -c requirements.lock -e '.[test,examples]' \
    || skip 'pip cannot install the packages for this Python'
/venv/bin/python -m pytest "$@"
