# Two commands: `make demo` and `make test`. Each makes .venv when it is missing or outdated.
PYTHON ?= python3
BIN := .venv/bin
# One file for each set of packages that is installed.
VENV := .venv/.created
READY := .venv/.installed
LOWEST := .venv-lowest
# The environment of `make test-libraries`. If you name another one, it is used as it is.
LIBRARIES_VENV ?= .venv-libraries
# Installs the versions of the lock file; pyproject.toml has minimum versions only.
INSTALL := $(BIN)/python -m pip install --quiet --disable-pip-version-check -c requirements.lock
# More options for the demo, such as ARGS=--play or ARGS="--ballots 1000 --kills writer"; for bench,
# ARGS=--quick; for tests, options of pytest, such as ARGS="--cpu-files 20".
ARGS ?=
# The demo needs jinja2 for the page of its result, and a web server for its map.
DEMO := .venv/.installed-$(if $(findstring --play,$(ARGS)),play,demo)
# How many tests run at the same time. Tests often wait for processes, so the quick ones get more
# jobs than there are cores. Long ones start whole clusters, and get one job for each core.
JOBS ?= $(shell expr $$(nproc) + 1)
ifeq ($(origin JOBS),file)
test-long test-compat: JOBS = $(shell nproc)
endif
PYTEST = $(BIN)/python -m pytest -n $(JOBS) --dist loadgroup
# With ALL=1, `make test-compat` opens every archive, and not just one of each format.
ALL :=
# The Python of `make test-python`.
VERSION := 3.15
LINT_LOG := .venv/lint.log
# How many runs of the simulator, each from its own seed.
SEEDS ?= 2000
# How many runs simulate each of durable actors, sleeping elections and clusters. These are slower.
SHARD_SEEDS ?= $(shell expr \( $(SEEDS) + 3 \) / 4)
# The first seed of the simulator. `make soak` draws one for all its runs, unless you set it.
SEED ?=
# The files or folders in which `make mutants` plants bugs. ARGS=--help lists its options.
MODULE :=
# Containers often set it. Without compiled files, each process of a test would compile all modules
# again: that takes twice as long.
unexport PYTHONDONTWRITEBYTECODE

.PHONY: help demo test test-quick test-otp test-long test-lowest test-next test-portable soak lint format \
	test-compat test-kubernetes test-changed pre-release-check release-check record-release mutants \
	test-otp-only test-python test-libraries test-server lint-to-log upgrade docs pictures references screens texts bench simulate chaos clean

# At most 15 targets, so that a newcomer finds the right one. docs/contributing/running-tests.md lists the others.
help:
	@echo 'Try it'
	@echo '  make demo           hold an election while some of its processes are killed'
	@echo '  make docs           build the manuals in docs/_build/html'
	@echo '  make bench          measure speed and memory, and compare with other tools'
	@echo
	@echo 'Test a change'
	@echo '  make test-changed   run the tests that enter the functions you have changed'
	@echo '  make test           run lint and the quick tests'
	@echo '  make test-long      run the slow tests: more faults, rare cases, etcd and browsers'
	@echo '  make test-compat    check that programs and data of all releases still work'
	@echo '  make lint           check style, types and import rules'
	@echo '  make format         sort imports and format the code'
	@echo
	@echo 'Maintain the repository'
	@echo '  make references     regenerate the reference pages from the code'
	@echo '  make texts          update the translation files from the code'
	@echo '  make release-check  check the commit that you will tag (needs root and the result of CI)'
	@echo '  make clean          remove .venv, build output, caches and the results of the release checks'
	@echo
	@echo 'docs/contributing/running-tests.md lists the other targets.'
	@echo
	@echo 'Options, as in: make test JOBS=8'
	@echo '  JOBS=8              how many tests run at a time'
	@echo '  ARGS="..."          extra arguments for the demo, pytest or the benchmarks'
	@echo '  PYTHON=python3.15   the Python for a new .venv (3.15 or later)'

# Making the environment uses one core, so another compiles our modules meanwhile. It gets Python's
# real path, since pyenv's link is in a home folder, where tests that switch users cannot follow it.
$(VENV):
	@$(PYTHON) -c 'import sys; sys.exit(sys.version_info < (3, 15))' \
		|| { echo 'Python >= 3.15 is needed: make PYTHON=python3.15 ...' >&2; exit 1; }
	$(PYTHON) -m compileall -qq otp ballot & \
		"$$($(PYTHON) -c 'import os, sys; print(os.path.realpath(sys.executable))')" -m venv .venv; \
		code=$$?; wait; exit $$code
	@touch $@

.venv/.installed-demo: $(VENV) pyproject.toml requirements.lock
	$(INSTALL) -e . jinja2
	@touch $@

.venv/.installed-play: $(VENV) pyproject.toml requirements.lock
	$(INSTALL) -e '.[web]'
	@touch $@

# Compiling all of scipy, pandas and the like takes longer than installing them. Python compiles
# the few modules that the tests import. uv is several times faster than pip, but does not read its
# settings: it gets pip's index, and pip takes over if that is not enough.
$(READY): $(VENV) pyproject.toml requirements.lock
	index=$${PIP_INDEX_URL:-$$($(BIN)/python -m pip config list | sed -n "s/^global.index-url='\(.*\)'/\1/p")}; \
	$(INSTALL) uv && env $${index:+UV_DEFAULT_INDEX=$$index} $(BIN)/uv pip install --quiet \
		--python $(BIN)/python -c requirements.lock -e '.[test,examples]' \
		|| $(INSTALL) --no-compile -e '.[test,examples]'
	@touch $@ .venv/.installed-demo .venv/.installed-play

.venv/.installed-docs: $(READY)
	$(INSTALL) -e '.[docs]'
	@touch $@

.venv/.installed-bench: $(READY)
	@$(INSTALL) -e '.[bench]' && touch $@ \
		|| echo 'the peers of the benchmarks could not be installed: no figures of theirs' >&2

# In a folder of its own, because it brings setproctitle, which would rename gunicorn's processes.
.venv/.installed-mutmut: $(READY)
	rm -rf .venv/mutmut
	$(INSTALL) --no-compile --target .venv/mutmut mutmut
	@touch $@

.venv: $(READY)

demo: $(DEMO)
	$(BIN)/ballot demo $(ARGS)

lint: $(READY)
	$(BIN)/ruff check
	$(BIN)/ruff format --check
	$(BIN)/mypy
	$(BIN)/lint-imports

format: $(READY)
	$(BIN)/ruff check --select I --fix --quiet
	$(BIN)/ruff format

# Lint runs beside pytest, and its output follows that of pytest. Both must pass.
test: $(READY)
	@$(MAKE) --no-print-directory --jobs 2 --keep-going lint-to-log test-quick; \
		code=$$?; cat $(LINT_LOG); exit $$code

# At a lower priority, lint uses the time in which tests wait for their processes.
lint-to-log:
	@nice -n 10 $(MAKE) lint >$(LINT_LOG) 2>&1

test-quick: $(READY)
	$(PYTEST) -m 'not long' $(ARGS)

test-changed: $(READY)
	@$(BIN)/python -m tests.changed --jobs $(JOBS) $(ARGS)

test-otp: $(READY)
	$(PYTEST) -m 'not long' tests/otp tests/conformance tests/system/messages tests/system/processes $(ARGS)

# Properties run again, with ten times as many examples.
test-long: $(READY)
	$(PYTEST) -m 'long or hypothesis' --hypothesis-profile thorough $(ARGS)

# The test of one archive can take minutes.
test-compat: $(READY)
	$(PYTEST) -o faulthandler_timeout=900 $(if $(ALL),,-m 'not same_formats') tests/compat $(ARGS)

mutants: .venv/.installed-mutmut
	@PYTHONPATH="$(CURDIR)/.venv/mutmut" exec $(BIN)/python -m tests.mutants $(MODULE) $(ARGS)

# With `setpriv`, a check also stops if only make is killed.
CHECK = exec setpriv --pdeathsig TERM $(BIN)/python -m tests.release_check $@ $(ARGS)

pre-release-check: $(READY)
	@$(CHECK)

release-check: $(READY)
	@$(CHECK)

record-release: $(READY)
	$(BIN)/python -m tests.compat.record

# The lock file gives the test tools; then the product's own dependencies get their lowest versions.
# pip warns that import-linter needs a newer rich: only pytest runs here.
test-lowest:
	$(PYTHON) -m venv --clear $(LOWEST)
	$(LOWEST)/bin/python -m pip install --quiet --disable-pip-version-check -c requirements.lock \
		--no-compile uv -e '.[test,examples]'
	$(LOWEST)/bin/uv pip compile --quiet --resolution lowest-direct --no-emit-index-url \
		-o $(LOWEST)/lowest.txt pyproject.toml
	$(LOWEST)/bin/python -m pip install --quiet --disable-pip-version-check -r $(LOWEST)/lowest.txt
	$(LOWEST)/bin/python -m pytest -n $(JOBS) --dist loadgroup -m 'not long' tests/otp tests/ballot

# One test at a time, since each may load torch. The model's test downloads its weights.
test-libraries:
ifeq ($(origin LIBRARIES_VENV),file)
	$(PYTHON) -m venv $(LIBRARIES_VENV)
	$(LIBRARIES_VENV)/bin/python -m pip install --quiet --disable-pip-version-check --upgrade \
		--no-compile -e '.[test,examples]' -r tests/libraries/requirements.txt
endif
	HF_HUB_DISABLE_TELEMETRY=1 $(LIBRARIES_VENV)/bin/python -m pytest -o faulthandler_timeout=900 \
		tests/libraries $(ARGS)

test-otp-only: $(READY)
	$(BIN)/python -m pytest -n 2 tests/installations/install_otp_only.py $(ARGS)

test-python: $(READY)
	tests/installations/other_python.sh $(VERSION) -n $(JOBS) --dist loadgroup $(ARGS)

test-next: $(READY)
	tests/installations/next_python.sh -n $(JOBS) --dist loadgroup -m 'not long' $(ARGS)

# Eight jobs unless you set JOBS, as on a laptop: races between tests show only then.
test-portable:
	PYTHON=$(PYTHON) tests/installations/portable.sh JOBS=$(if $(filter file,$(origin JOBS)),8,$(JOBS)) ARGS="$(ARGS)"

test-server: $(READY)
	$(BIN)/python -m tests.server $(ARGS)

test-kubernetes: $(READY)
	$(BIN)/python -m tests.kubernetes $(ARGS)

soak: $(READY)
	@$(BIN)/python -m tests.soak $(if $(SEED),--seed $(SEED)) $(ARGS)

# One file for all systems: --universal adds markers where versions differ.
upgrade: $(READY)
	$(BIN)/python -m pip install --quiet --disable-pip-version-check --upgrade uv
	$(BIN)/uv pip compile --quiet --upgrade --universal --python-version 3.15 --all-extras \
		--no-emit-index-url --annotation-style line \
		--custom-compile-command 'make upgrade' -o requirements.lock pyproject.toml
	$(MAKE) test

# Warnings, and so wrong links and anchors, are errors.
docs: .venv/.installed-docs
	$(BIN)/sphinx-build --quiet --fresh-env --fail-on-warning --keep-going docs docs/_build/html
	@echo 'open docs/_build/html/index.html'

# Installs packages only if there are none yet, so that it is fast enough to run before each commit.
references:
	@test -e $(READY) || $(MAKE) --no-print-directory $(READY)
	$(BIN)/python -m docs.references

screens: $(READY)
	RENEW_SCREENS=1 $(PYTEST) tests/otp/cli/test_screens.py

# Texts are listed in the order of these paths: first what members read, then results, then the rest.
texts: $(READY)
	@mkdir -p build
	$(BIN)/pybabel --quiet extract -F babel.cfg --add-location=file --no-wrap --project=Ballot \
		-o build/messages.pot ballot/web/voting/voter_texts.py ballot/web/voting \
		ballot/report/stages.py ballot/office/mail/mail_texts.py ballot/report ballot
	@for file in ballot/i18n/languages/*.po; do \
		$(BIN)/pybabel --quiet update -i build/messages.pot -o $$file -l $$(basename $$file .po) \
			--no-wrap --ignore-obsolete --ignore-pot-creation-date || exit 1; \
	done

# Needs tmux and chromium.
pictures: $(READY)
	$(INSTALL) -e '.[bench]'
	$(BIN)/python docs/pictures.py

bench: .venv/.installed-bench
	@$(BIN)/python -m benchmarks $(ARGS)

simulate: $(READY)
	$(BIN)/python -m tests.simulation --seed $(or $(SEED),0) --seeds $(SEEDS)
	$(BIN)/python -m tests.simulation --seed $(or $(SEED),0) --seeds $(SHARD_SEEDS) --user shards
	$(BIN)/python -m tests.simulation --seed $(or $(SEED),0) --seeds $(SHARD_SEEDS) --user sleepers
	$(BIN)/python -m tests.simulation --seed $(or $(SEED),0) --seeds $(SHARD_SEEDS) --user jobs
	$(BIN)/python -m tests.simulation.cluster --seed $(or $(SEED),0) --seeds $(SHARD_SEEDS)

chaos: $(READY)
	$(BIN)/python -m tests.chaos --nodes 32 --minutes 10 $(ARGS)
	$(BIN)/python -m tests.chaos.durable --minutes 10 $(DURABLE_ARGS)

clean:
	rm -rf .venv .venv-libraries $(LOWEST) .pytest_cache .mypy_cache .ruff_cache .hypothesis .import_linter_cache build dist docs/_build
	find . -name __pycache__ -type d -prune -exec rm -rf {} +
