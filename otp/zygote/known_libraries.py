"""Lists what particular libraries need in order to work in a fork: see `LIBRARIES` at the end.

Threads and descriptors are detected for any library. This table covers state in memory, which no
general check can find. Nothing here imports a library. `tests/libraries/` tests the entries.
"""

from __future__ import annotations

import contextlib
import ctypes
import gc
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import partial, wraps
from typing import Any

import msgspec


class ForkHooks(msgspec.Struct):
    """The functions that a fork calls: at once, and with the `env` of its worker."""

    after_fork: list[Callable[[], object]] = []
    with_env: list[Callable[[Mapping[str, str]], None]] = []


class Library(msgspec.Struct, frozen=True, kw_only=True):
    """How to prepare one module for forks. The functions receive the imported module."""

    environ: dict[str, str] = {}
    """Defaults for environment variables during the imports."""
    lazy_module: str = ""
    """A module that each worker would otherwise import at its first use."""
    watch: Callable[[Any, ForkHooks], contextlib.AbstractContextManager[None]] | None = None
    """A context from the import of this top-level module to the end of all imports."""
    reseeders: Callable[[Any], Iterable[Callable[[], object]]] | None = None
    """After all imports, returns the functions that give a fork its own random numbers."""
    draw: Callable[[Any], bytes] | None = None
    """Returns bytes from a generator in C or Rust that seeds itself once, at its first use. Nothing
    can seed it again, so a module whose import has used it is not shared."""
    stop_threads: Callable[[Any, ForkHooks], None] | None = None
    """Ends the module's idle threads, so that it can be preloaded."""
    private_class: str = ""
    """A class whose instances work only in the process that created them."""
    is_private: Callable[[Any], object] = lambda instance: True
    """Limits `private_class` to some of its instances."""
    private_state: Callable[[Any], str] | None = None
    """Describes global state that breaks a fork, if the module has any by now."""
    internal_lock: Callable[[Any], object] | None = None
    """Returns a `multiprocessing` lock that is no sign that the user wants to share anything."""


def requested_threads(environment: Mapping[str, str], library: str) -> int:
    """Returns the number of threads that the variables set for a library such as MKL, or 0."""
    count = environment.get(f"{library}_NUM_THREADS") or environment.get("OMP_NUM_THREADS") or ""
    return int(count) if count.isdecimal() else 0


@contextlib.contextmanager
def _replaced(owner: object, name: str, value: object) -> Iterator[None]:
    original = getattr(owner, name)
    setattr(owner, name, value)
    try:
        yield
    finally:
        setattr(owner, name, original)


@contextlib.contextmanager
def _watch_random(module: Any, hooks: ForkHooks) -> Iterator[None]:
    seed = module.Random.seed  # subclasses may have another
    unseeded: dict[int, object] = {}

    def seed_and_note(generator: Any, a: Any = None, version: int = 2) -> None:
        seed(generator, a, version)
        unseeded.pop(id(generator), None)
        if a is None:
            unseeded[id(generator)] = generator

    with _replaced(module.Random, "seed", seed_and_note):
        yield
    hooks.after_fork.extend(partial(seed, generator) for generator in unseeded.values())


class _SystemNumber(int):
    """Marks a seed as coming from the operating system. A numpy generator keeps its seed."""


def _watch_secrets(module: Any, hooks: ForkHooks) -> contextlib.AbstractContextManager[None]:
    randbits = module.randbits  # numpy takes its seeds from here
    return _replaced(module, "randbits", lambda k: _SystemNumber(randbits(k)))


def _has_system_seed(sequence: object) -> bool:
    return isinstance(getattr(sequence, "entropy", 0), _SystemNumber)


def _numpy_reseeders(module: Any) -> Iterator[Callable[[], object]]:
    """Covers the generator behind the functions of `numpy.random`, and all without a seed."""
    kinds = (module.MT19937, module.PCG64, module.PCG64DXSM, module.Philox, module.SFC64)
    wanted = set(map(id, (*kinds, module.RandomState, module.SeedSequence)))
    objects = [value for value in gc.get_objects() if id(type(value)) in wanted]
    default = module.mtrand._rand._bit_generator
    generators = {
        value
        for value in objects
        if type(value) in kinds and (value is default or _has_system_seed(value._seed_seq))
    }
    yield from (generator.__init__ for generator in generators)
    replaced = {generator._seed_seq for generator in generators}
    for value in objects:
        if type(value) is module.RandomState and value._bit_generator in generators:
            # Normal variates are drawn in pairs, and the second is cached outside the generator.
            if value.get_state(legacy=False)["has_gauss"]:
                yield value.standard_normal
        elif _has_system_seed(value) and value not in replaced:
            yield partial(value.__init__, spawn_key=value.spawn_key, pool_size=value.pool_size)


@contextlib.contextmanager
def _watch_torch(module: Any, hooks: ForkHooks) -> Iterator[None]:
    """A seed or a number of threads that an import has chosen stays, as in plain Python."""
    generator = module.default_generator
    system_seeds = [generator.initial_seed()]
    chosen_threads = 0
    seed = module.seed
    set_threads = module.set_num_threads

    @wraps(seed)
    def seed_and_note() -> Any:
        system_seeds.append(seed())
        return system_seeds[-1]

    @wraps(set_threads)
    def set_threads_and_note(count: int) -> None:
        nonlocal chosen_threads
        set_threads(count)
        chosen_threads = count

    def apply_env(environment: Mapping[str, str]) -> None:
        # threadpoolctl cannot find the MKL that is linked into torch.
        if count := requested_threads(environment, "MKL"):
            set_threads(chosen_threads or count)

    with (
        _replaced(module, "seed", seed_and_note),
        _replaced(module.random, "seed", seed_and_note),
        _replaced(module, "set_num_threads", set_threads_and_note),
    ):
        yield
    hooks.with_env.append(apply_env)
    if generator.initial_seed() in system_seeds:
        hooks.after_fork.append(generator.seed)


def _sqlite_reseeders(module: Any) -> Iterator[Callable[[], object]]:
    """SQLite notices a fork only when it opens a file. A request for 0 bytes resets `random()`."""
    library = ctypes.CDLL(getattr(module, "__file__", None))
    yield partial(library.sqlite3_randomness, 0, None)


def _stop_numexpr(module: Any, hooks: ForkHooks) -> None:
    count = module.set_num_threads(1)
    if count > 1:
        hooks.after_fork.append(partial(module.set_num_threads, count))


def _numba_runtime(module: Any) -> str:
    """numba terminates a fork that uses the GNU OpenMP of its parent."""
    return "numba's OpenMP runtime" if module._threading_layer == "omp" else ""


def _is_writing(file: Any) -> bool:
    return not file.closed and bool(file.writable())


# Forks would share the pipes of a pool, while each numbers its jobs from 0.
_PROCESS_POOL = Library(
    private_class="ProcessPoolExecutor", is_private=lambda pool: pool._result_queue
)

LIBRARIES: dict[str, Library] = {
    # Random numbers
    "random": Library(watch=_watch_random),
    "secrets": Library(watch=_watch_secrets),
    "numpy": Library(lazy_module="numpy.random"),
    "numpy.random": Library(reseeders=_numpy_reseeders),
    "torch": Library(watch=_watch_torch),
    "_sqlite3": Library(reseeders=_sqlite_reseeders),
    "pyarrow.compute": Library(draw=lambda module: module.random(1)[0].as_py().hex().encode()),
    "epyxid": Library(draw=lambda module: module.xid_create().as_bytes()[4:]),  # without the time
    # Threads
    "pyarrow": Library(environ={"JE_ARROW_MALLOC_CONF": "background_thread:false"}),
    "numexpr": Library(stop_threads=_stop_numexpr),
    "numba.np.ufunc.parallel": Library(
        private_state=_numba_runtime,
        internal_lock=lambda module: module._backend_init_process_lock,
    ),
    # Pools and locks. A FileLock that is held on import is shared on purpose.
    "concurrent.futures.process": _PROCESS_POOL,
    "joblib.externals.loky.process_executor": _PROCESS_POOL,
    "loky.process_executor": _PROCESS_POOL,
    "filelock": Library(private_class="BaseFileLock", is_private=lambda lock: not lock.is_locked),
    "tqdm.std": Library(internal_lock=lambda module: module.TqdmDefaultWriteLock.mp_lock),
    # Writers whose output depends on all that they have written before, so no flush helps
    "gzip": Library(private_class="GzipFile", is_private=_is_writing),
    "bz2": Library(private_class="BZ2File", is_private=_is_writing),
    "lzma": Library(private_class="LZMAFile", is_private=_is_writing),
    "compression.zstd": Library(private_class="ZstdFile", is_private=_is_writing),
}
"""By the name of the module."""
