# Steps that the scripts of this folder share. They source it at the top of the checkout, and define
# `give_up REASON`, which ends the script when the machine lacks something.

# An installation may have to compile lmdb, on a busy machine.
DOWNLOAD_SECONDS_MAX=420
RUN_SECONDS_MAX=3600
OPEN_FILES=1024

download() {
    timeout --foreground --kill-after=10 "$DOWNLOAD_SECONDS_MAX" "$@"
}

has_micromamba() {
    type micromamba >/dev/null 2>&1
}

# install_conda_python VERSION FOLDER [OPTIONS OF MICROMAMBA]
install_conda_python() {
    download micromamba create --quiet --yes --no-pyc --prefix "$2" "${@:3}" \
        --override-channels --channel conda-forge "python=$1" \
        || give_up "micromamba cannot install Python $1"
}

# install_packages PYTHON CHECKOUT
#
# As in the Makefile: uv is faster but does not read the settings of pip, which takes over if needed.
# That is the pip of PYTHON, since ours may be too old to run on it.
# Neither compiles bytecode, since the tests import few of the modules.
install_packages() {
    local index
    # To build one of these from its source would take longer than all tests.
    local packages=(--quiet --only-binary numpy,pandas,scipy -c "$2/requirements.lock" -e "$2[test,examples]")
    index=${PIP_INDEX_URL:-$(.venv/bin/pip config list | sed -n "s/^global.index-url='\(.*\)'/\1/p")}
    download env ${index:+"UV_DEFAULT_INDEX=$index"} .venv/bin/uv pip install --python "$1" "${packages[@]}" \
        || { "$1" -m ensurepip >/dev/null && download "$1" -m pip install --no-compile "${packages[@]}"; } \
        || give_up 'the packages cannot be installed'
}

# enter_namespaces SCRIPT [ARGUMENTS]
#
# Runs the script again, with an empty $STRANGER_FOLDER, and returns only there. Its mounts, its user
# and all its processes exist only in these namespaces.
enter_namespaces() {
    [ -z "${STRANGER_FOLDER:-}" ] || return 0
    [ "$(id -u)" = 0 ] || give_up 'only root can mount folders and become another user'
    # An unknown zone would silently mean UTC.
    [ -f "/usr/share/zoneinfo/$ZONE" ] || give_up "there is no time zone $ZONE: check its name, or install tzdata"
    local namespaces=(unshare --mount --pid --mount-proc --fork --kill-child)
    "${namespaces[@]}" true || give_up 'this machine does not permit mounts'
    STRANGER_FOLDER=$(mktemp -d -p /var/tmp)
    trap 'rm -rf --one-file-system "$STRANGER_FOLDER"' EXIT
    STRANGER_FOLDER=$STRANGER_FOLDER timeout --foreground --signal=KILL $RUN_SECONDS_MAX \
        "${namespaces[@]}" "$@"
    exit
}

# clone_last_commit FOLDER
clone_last_commit() {
    (umask "$UMASK" && git clone --quiet --depth 1 "file://$PWD" "$1")
}

# Adds the user `stranger`, whose home is $home, and sets $id to its number.
add_stranger() {
    id=2000
    while getent passwd $id >/dev/null || getent group $id >/dev/null; do
        id=$((id + 1))
    done
    cp -p /etc/passwd /etc/group "$STRANGER_FOLDER"
    echo "stranger:x:$id:$id::$home:/bin/sh" >>"$STRANGER_FOLDER/passwd"
    echo "stranger:x:$id:" >>"$STRANGER_FOLDER/group"
    mount --bind "$STRANGER_FOLDER/passwd" /etc/passwd
    mount --bind "$STRANGER_FOLDER/group" /etc/group
}

# Runs a command with $UMASK, $OPEN_FILES and the variables of the array `settings`, and none of root's.
as_stranger() (
    umask "$UMASK" && ulimit -Sn $OPEN_FILES \
        && exec setpriv --reuid $id --regid $id --clear-groups \
            env -i HOME="$home" USER=stranger "${settings[@]}" "$@"
)
