#!/usr/bin/env bash
# Runs all quick tests, and some long ones, on another Python: tests/installations/other_python.sh 3.15 [OPTIONS OF PYTEST]
#
# Takes that Python from conda-forge, whose builds lack the calls of newer C libraries, and keeps it in
# .venv. Only without micromamba, it takes one from PATH. The script exits with 77 if it cannot get the
# Python or its packages, and says why.
set -euo pipefail
cd "$(dirname "$0")/../.."
source tests/installations/common.sh

# These depend on Python's version or build, so their long tests run too.
SENSITIVE=(
    tests/differential
    tests/otp/actor
    tests/otp/alerts
    tests/otp/cli/test_watch.py
    tests/otp/core/test_{codec,importer,messages,pickling,raised,msgpack_check,script_variables}.py
    tests/otp/node/test_alarm.py
    tests/otp/spec/test_import_order.py
    tests/otp/tasks/test_{script_state,type_hints}.py
    tests/otp/values
    --ignore=tests/otp/actor/test_pyright.py
)
NO_TESTS=5 # an exit code of pytest

if [[ ! ${1:-} =~ ^3\.[0-9]+$ ]]; then
    echo "usage: $0 VERSION [OPTIONS OF PYTEST], with a version such as 3.15" >&2
    exit 2
fi
version=$1
shift
folder=$PWD/.venv/pythons/$version
python=$folder/venv/bin/python

give_up() {
    echo "skipped the tests on Python $version: $*" >&2
    exit 77
}

[ -x .venv/bin/pip ] || give_up '.venv is missing: make .venv'
if has_micromamba && [ ! -d "$folder/conda" ]; then
    rm -rf "$folder" # an earlier run may have taken its Python from PATH
fi
if ! "$python" -c '' 2>/dev/null; then
    rm -rf "$folder"
    if has_micromamba; then
        install_conda_python "$version" "$folder/conda"
        base=$folder/conda/bin/python
    else
        base=python$version
        # The shims of pyenv are in PATH even for versions that they refuse to run.
        "$base" -c '' 2>/dev/null || give_up "install micromamba or $base"
    fi
    "$base" -m venv --without-pip "$folder/venv" || give_up "$base cannot create an environment"
fi

install_packages "$python" "$PWD"

unset PYTHONDONTWRITEBYTECODE
PATH=$folder/venv/bin:$PATH
"$python" -VV
[ -d "$folder/conda" ] || echo "this Python is from PATH: install micromamba to test conda-forge's" >&2

quick=0
long=0
"$python" -m pytest -m 'not long' "$@" || quick=$?
[ $quick -ne 2 ] || exit 2 # it was interrupted
"$python" -m pytest -m long "${SENSITIVE[@]}" "$@" || long=$?

# An option such as -k may leave no test for one of the two runs.
[ $quick -ne $NO_TESTS ] || exit $long
[ $long -ne $NO_TESTS ] || exit $quick
exit $((quick ? quick : long))
