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
source tests/installations/common.sh

UMASK=${UMASK:-002}
ZONE=${ZONE:-America/Los_Angeles}
LOCALE=${LOCALE:-C.UTF-8}

give_up() {
    echo "skipped: $*" >&2
    exit 77
}

enter_namespaces tests/installations/portable.sh "$@"

mkdir -m 1777 "$STRANGER_FOLDER/disk"
clone_last_commit "$STRANGER_FOLDER/disk/home/ballot"
cd "$STRANGER_FOLDER"
home=/var/tmp/home

add_stranger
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
        || give_up "cannot compile the locale $LOCALE: write it like de_DE.UTF-8, and install locales"
    settings+=(LANGUAGE="${LOCALE%.*}")
fi

# Of root's environment, the user gets only what pip needs to find packages.
readarray -d '' for_pip < <(env -0 | grep -ziE '^(PIP_\w+|SSL_CERT_\w+|(https?|no)_proxy)=')
echo "umask $UMASK, $OPEN_FILES open files, ${settings[*]}"
settings+=(PATH=$programs "${for_pip[@]}")

cd $home/ballot
# The system's own Python, which is all that the user's PATH has, may be too old.
python=$("${PYTHON:-python3}" -c 'import os, sys; print(os.path.realpath(sys.executable))')
as_stranger "$python" -c 'import ensurepip' \
    || give_up "ordinary users cannot use $python with venv: install python3-venv, or set PYTHON"
as_stranger make demo PYTHON="$python"
as_stranger make test PYTHON="$python" "$@"
