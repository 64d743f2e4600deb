"""Prepares libraries such as numpy for forks: each worker has its own threads and random numbers.

The zygote imports modules once, for all workers. Two things that modules create at their import
must not be shared:

- Threads: a fork with threads can deadlock. OpenBLAS, which numpy and scipy use, starts threads at
  its import. But it ends them before a fork, and starts them again when a worker needs them.
- Random generators: all workers would draw the same numbers. So each worker seeds those again that
  were created without a seed. Python does this only for the functions of the module `random`.
"""

from __future__ import annotations

import contextlib
import gc
import os
import select
import sys
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from importlib.machinery import ModuleSpec, PathFinder
from types import ModuleType
from typing import Any

from otp.core.system.linux import kill_quietly, open_pidfd, thread_count

FORK_SECONDS_MAX = 1.0
"""The longest time that libraries may take to end their threads before a fork."""
THREADS_VARIABLES = "_NUM_THREADS"
"""The end of the names of variables that limit threads, such as OPENBLAS_NUM_THREADS."""
_NO_THREADS = {"JE_ARROW_MALLOC_CONF": "background_thread:false"}
"""Without it, the memory allocator of pyarrow, which pandas imports, starts a thread that stays."""

_seed: list[Callable[[], None]] = []
"""The functions that seed the random generators which the imported modules have created."""


@contextlib.contextmanager
def prepare_imports() -> Iterator[None]:
    """Modules that are imported in this context are prepared for forks."""
    settings = {name: value for name, value in _NO_THREADS.items() if name not in os.environ}
    os.environ.update(settings)
    watcher = _ImportWatcher()
    for name, change in watcher.changes.items():
        if name in sys.modules:  # a `sitecustomize` has imported it
            change(sys.modules[name])
    sys.meta_path.insert(0, watcher)
    try:
        yield
    finally:
        sys.meta_path.remove(watcher)
        for name in settings:
            del os.environ[name]
        for owner, name, value in watcher.replaced:
            setattr(owner, name, value)
        _seed.extend(partial(watcher.seed, generator) for generator in watcher.unseeded)
        _seed.extend(generator.__init__ for generator in _numpy_generators())


def lazy_modules() -> Iterator[str]:
    """Modules that imported libraries would import at their first use, in each worker."""
    if "numpy" in sys.modules:
        yield "numpy.random"


def threads_remain() -> bool:
    """Whether this process has threads that do not end before a fork."""
    if thread_count() == 1:
        return False
    pid = os.fork()
    if pid == 0:
        os._exit(0)
    pidfd = open_pidfd(pid)
    exited = select.poll()
    exited.register(pidfd, select.POLLIN)
    if not exited.poll(FORK_SECONDS_MAX * 1000):
        kill_quietly(pid)  # a deadlock
    os.close(pidfd)
    status = os.waitpid(pid, 0)[1]
    return status != 0 or thread_count() > 1


# ---------------------------------------------------------------- in the child


def seed_generators() -> None:
    """Gives this process its own random numbers."""
    for seed in _seed:
        seed()


def set_thread_counts(environment: Mapping[str, str]) -> None:
    """Applies variables such as OPENBLAS_NUM_THREADS to libraries that are imported already."""
    if "numpy" not in sys.modules or not any(n.endswith(THREADS_VARIABLES) for n in environment):
        return
    from threadpoolctl import ThreadpoolController

    for library in ThreadpoolController().lib_controllers:
        variable = library.internal_api.upper() + THREADS_VARIABLES
        count = environment.get(variable) or environment.get("OMP" + THREADS_VARIABLES) or ""
        if count.isdecimal() and int(count) > 0:
            library.set_num_threads(int(count))


# ---------------------------------------------------------------- random generators


class _SystemNumber(int):
    """Marks a seed as coming from the operating system. A numpy generator keeps its seed."""


class _ImportWatcher:
    """An import hook that tracks which random generators are created without a seed.

    Python asks it for each new module. It changes `random` and `secrets` right after their import,
    since most workers need neither.
    """

    def __init__(self) -> None:
        self.unseeded: list[Any] = []
        self.replaced: list[tuple[Any, str, Any]] = []
        self.seed: Callable[[Any], None]  # of `random.Random`, since subclasses may have another
        self.changes = {"random": self._change_random, "secrets": self._change_secrets}

    def find_spec(self, name: str, path: Any = None, target: Any = None) -> ModuleSpec | None:
        spec = PathFinder.find_spec(name) if name in self.changes else None
        if spec is None or spec.loader is None:
            return None
        execute = spec.loader.exec_module
        change = self.changes[name]

        def execute_and_change(module: ModuleType) -> None:
            execute(module)
            change(module)

        spec.loader.exec_module = execute_and_change  # type: ignore[method-assign]
        return spec

    def _change_random(self, module: Any) -> None:
        seed = self.seed = module.Random.seed

        def seed_and_note(generator: Any, a: Any = None, version: int = 2) -> None:
            seed(generator, a, version)
            self.unseeded = [other for other in self.unseeded if other is not generator]
            if a is None:
                self.unseeded.append(generator)

        self.replaced.append((module.Random, "seed", seed))
        module.Random.seed = seed_and_note

    def _change_secrets(self, module: Any) -> None:
        randbits = module.randbits
        self.replaced.append((module, "randbits", randbits))
        module.randbits = lambda k: _SystemNumber(randbits(k))  # numpy takes its seeds from here


def _numpy_generators() -> list[Any]:
    """The generator behind the functions of `numpy.random`, and those created without a seed."""
    module: Any = sys.modules.get("numpy.random")
    if module is None:
        return []
    kinds = (module.MT19937, module.PCG64, module.PCG64DXSM, module.Philox, module.SFC64)
    shared = module.mtrand._rand._bit_generator
    return [
        value
        for value in gc.get_objects()
        if type(value) in kinds
        and (value is shared or isinstance(getattr(value._seed_seq, "entropy", 0), _SystemNumber))
    ]
