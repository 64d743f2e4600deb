#!/usr/bin/env bash
# Runs the tests that depend on Python's version: tests/other_python.sh 3.14 [OPTIONS OF PYTEST]
#
# Takes that Python from PATH, or else from conda-forge if micromamba is installed, and keeps it in
# .venv. The script exits with 77 if it cannot get the Python or its packages, and says why.
set -euo pipefail
cd "$(dirname "$0")/.."

TESTS=(
    tests/differential
    tests/otp/actor
    tests/otp/core/test_{codec,importer,messages,pickling,raised,msgpack_check,script_variables}.py
    tests/otp/spec/test_import_order.py
    tests/otp/tasks/test_{script_state,type_hints}.py
    tests/otp/values
    --ignore=tests/otp/actor/test_pyright.py
)
DOWNLOAD_SECONDS_MAX=180

if [[ ! ${1:-} =~ ^3\.[0-9]+$ ]]; then
    echo "usage: $0 VERSION [OPTIONS OF PYTEST], with a version such as 3.14" >&2
    exit 2
fi
version=$1
shift
folder=$PWD/.venv/pythons/$version
python=$folder/venv/bin/python

skip() {
    echo "skipped the tests on Python $version: $*" >&2
    exit 77
}

download() {
    timeout --foreground --kill-after=10 "$DOWNLOAD_SECONDS_MAX" "$@"
}

[ -x .venv/bin/pip ] || skip '.venv is missing: make .venv'
if ! "$python" -c '' 2>/dev/null; then
    rm -rf "$folder"
    base=python$version
    # The shims of pyenv are in PATH even for versions that they refuse to run.
    if ! "$base" -c '' 2>/dev/null; then
        type micromamba >/dev/null 2>&1 || skip "install $base or micromamba"
        download micromamba create --quiet --yes --prefix "$folder/conda" \
            --override-channels --channel conda-forge "python=$version" \
            || skip 'micromamba cannot install it'
        base=$folder/conda/bin/python
    fi
    "$base" -m venv --without-pip "$folder/venv" || skip "$base cannot create an environment"
fi

# As in the Makefile: uv is faster but does not read the settings of pip, which takes over if needed.
packages=(--quiet -c requirements.lock -e '.[test]')
index=${PIP_INDEX_URL:-$(.venv/bin/pip config list | sed -n "s/^global.index-url='\(.*\)'/\1/p")}
download env ${index:+"UV_DEFAULT_INDEX=$index"} .venv/bin/uv pip install --python "$python" "${packages[@]}" \
    || download .venv/bin/pip --python "$python" install --no-compile "${packages[@]}" \
    || skip 'its packages cannot be installed'

unset PYTHONDONTWRITEBYTECODE
"$python" --version
PATH=$folder/venv/bin:$PATH exec "$python" -m pytest "${TESTS[@]}" "$@"
