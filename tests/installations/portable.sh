#!/usr/bin/env bash
# Runs `make demo` and `make test` as on a stranger's machine: tests/installations/portable.sh [VARIABLES OF MAKE]
#
# An ordinary user gets a shallow clone of the last commit with nothing beside it, /tmp in RAM,
# 64 MB of /dev/shm, and neither a browser nor etcd. The script needs root to arrange that. It exits
# with 77 where it cannot run, and says why.
#
# The user has a soft limit of 1,024 open files. UMASK, ZONE and LOCALE choose the other settings.
set -euo pipefail
cd "$(dirname "$0")/../.."

SECONDS_MAX=3600
OPEN_FILES=1024
UMASK=${UMASK:-002}
ZONE=${ZONE:-America/Los_Angeles}
LOCALE=${LOCALE:-C.UTF-8}

skip() {
    echo "skipped: $*" >&2
    exit 77
}

# The mounts, the user and all processes exist only in these namespaces.
if [ -z "${PORTABLE_FOLDER:-}" ]; then
    [ "$(id -u)" = 0 ] || skip 'only root can mount folders and become another user'
    # An unknown zone would silently mean UTC.
    [ -f "/usr/share/zoneinfo/$ZONE" ] || skip "there is no time zone $ZONE: check ZONE, or install tzdata"
    namespaces=(unshare --mount --pid --mount-proc --fork --kill-child)
    "${namespaces[@]}" true || skip 'this machine does not permit mounts'
    folder=$(mktemp -d -p /var/tmp)
    trap 'rm -rf --one-file-system "$folder"' EXIT
    PORTABLE_FOLDER=$folder timeout --foreground --signal=KILL $SECONDS_MAX \
        "${namespaces[@]}" tests/installations/portable.sh "$@"
    exit
fi

mkdir -m 1777 "$PORTABLE_FOLDER/disk"
(umask "$UMASK" && git clone --quiet --depth 1 "file://$PWD" "$PORTABLE_FOLDER/disk/home/ballot")
cd "$PORTABLE_FOLDER"
home=/var/tmp/home

id=2000
while getent passwd $id >/dev/null || getent group $id >/dev/null; do
    id=$((id + 1))
done
cp -p /etc/passwd /etc/group .
echo "stranger:x:$id:$id::$home:/bin/sh" >>passwd
echo "stranger:x:$id:" >>group
mount --bind passwd /etc/passwd
mount --bind group /etc/group
mount --bind disk /var/tmp
mount -t tmpfs tmpfs /tmp
mount -t tmpfs -o size=64m tmpfs /dev/shm
chown -R $id:$id $home

# Tests look for programs on the PATH. This one has the system's, without browsers and etcd.
programs=/var/tmp/bin
mkdir -m 755 $programs
for folder in /bin /usr/bin; do
    ln -sf -t $programs "$folder"/*
done
rm -f $programs/{chrom*,google-chrome*,firefox*,etcd*}

settings=(TZ="$ZONE" LANG="$LOCALE" LC_ALL="$LOCALE")
# Few machines have compiled the locale, so the user gets a private one.
if [[ $LOCALE == *_* ]]; then
    mount -t tmpfs -o mode=755 tmpfs /usr/lib/locale
    (umask 022 && localedef --inputfile C --charmap UTF-8 /usr/lib/locale/C.utf8 \
        && localedef --inputfile "${LOCALE%.*}" --charmap "${LOCALE#*.}" "/usr/lib/locale/$LOCALE") \
        || skip "cannot compile the locale $LOCALE: write it like de_DE.UTF-8, and install locales"
    settings+=(LANGUAGE="${LOCALE%.*}")
fi

# Of root's environment, the user gets only what pip needs to find packages.
readarray -d '' for_pip < <(env -0 | grep -ziE '^(PIP_\w+|SSL_CERT_\w+|(https?|no)_proxy)=')
as_user() {
    setpriv --reuid $id --regid $id --clear-groups \
        env -i HOME=$home USER=stranger PATH=$programs "${settings[@]}" "${for_pip[@]}" "$@"
}

umask "$UMASK"
ulimit -Sn $OPEN_FILES
echo "umask $UMASK, $OPEN_FILES open files, ${settings[*]}"

cd $home/ballot
python=$(as_user "${PYTHON:-python3}" -c \
    'import ensurepip, os, sys; print(os.path.realpath(sys.executable))') \
    || skip 'ordinary users have no Python with venv: install python3-venv, or set PYTHON'
as_user make demo PYTHON="$python"
as_user make test PYTHON="$python" "$@"
