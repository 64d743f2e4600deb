"""Prepares libraries such as numpy for forks: each worker has its own threads and random numbers.

The zygote imports modules once, for all workers. Two things that modules create at their import
must not be shared:

- Threads: a fork with threads can deadlock. OpenBLAS, which numpy and scipy use, starts threads at
  its import. But it ends them before a fork, and starts them again when a worker needs them.
- Random generators: all workers would draw the same numbers. So each worker seeds those again that
  were created without a seed. Python does this only for the functions of the module `random`.
  A generator that cannot be seeded again counts as a private object, once an import has used it.

This module applies the table in `known_libraries`.
"""

from __future__ import annotations

import contextlib
import gc
import os
import select
import sys
import warnings
from collections.abc import Callable, Iterator, Mapping
from functools import lru_cache
from types import ModuleType
from typing import Any, NamedTuple

from otp.core.imports import django_tests
from otp.core.imports.after_import import AfterImport
from otp.core.system.descriptors import is_readable
from otp.core.system.linux import kill_quietly, open_pidfd, thread_count
from otp.zygote.known_libraries import LIBRARIES, ForkHooks, Library, requested_threads

FORK_SECONDS_MAX = 1.0
"""The longest time that libraries may take to end their threads before a fork."""
THREADS_VARIABLES = "_NUM_THREADS"
"""The end of the names of variables that limit threads, such as OPENBLAS_NUM_THREADS."""
_OTHER_VERSION = contextlib.suppress(AttributeError, TypeError, OSError)
"""Skips an entry of the table that does not fit this version, or a user's module of that name."""

_hooks = ForkHooks()


def _imported() -> Iterator[tuple[Any, Library]]:
    for name, library in LIBRARIES.items():
        if (module := sys.modules.get(name)) is not None:
            yield module, library


@contextlib.contextmanager
def prepare_imports() -> Iterator[None]:
    """Modules that are imported in this context are prepared for forks."""
    django_tests.install()
    with contextlib.ExitStack() as stack:
        for library in LIBRARIES.values():
            for name, value in library.environ.items():
                if name not in os.environ:
                    os.environ[name] = value
                    stack.callback(os.environ.pop, name, None)

        def watch(module: ModuleType, library: Library) -> None:
            if library.watch is not None:
                with _OTHER_VERSION:
                    stack.enter_context(library.watch(module, _hooks))

        for module, library in _imported():  # by a `sitecustomize`
            watch(module, library)
        watched = {name for name, library in LIBRARIES.items() if library.watch is not None}
        watcher = AfterImport(watched, lambda name, module: watch(module, LIBRARIES[name]))
        sys.meta_path.insert(0, watcher)
        stack.callback(lambda: sys.meta_path.remove(watcher))
        yield
    for module, library in _imported():
        if library.reseeders is not None:
            with _OTHER_VERSION:
                _hooks.after_fork.extend(library.reseeders(module))


def lazy_modules() -> list[str]:
    """Modules that imported libraries would import at their first use, in each worker."""
    return [library.lazy_module for _, library in _imported() if library.lazy_module]


def instances_of(*classes: type) -> list[Any]:
    """Returns the instances of classes that are written in Python, except frozen ones."""
    kinds = list(classes)
    for kind in kinds:
        kinds.extend(type.__subclasses__(kind))
    wanted = set(map(id, kinds))
    # Each instance refers to its class. This search runs in C, and calls no code of the objects.
    return [value for value in gc.get_referrers(*kinds) if id(type(value)) in wanted]


class PrivateObject(NamedTuple):
    """An object that works only in the process that has created it."""

    description: str
    value: object


def private_objects() -> dict[int, PrivateObject]:
    """Returns the objects of known libraries that a fork cannot use, by their `id`."""
    found = {}
    classes: dict[type, Library] = {}
    for module, library in _imported():
        with _OTHER_VERSION:
            if library.private_state is not None and (state := library.private_state(module)):
                found[id(module)] = PrivateObject(state, None)
            if library.draw and _forks_draw_alike(module, library.draw, len(sys.modules)):
                text = f"the random generator of {module.__name__}"
                found[id(module)] = PrivateObject(text, None)
            if library.private_class:
                kind = getattr(module, library.private_class)
                if isinstance(kind, type):
                    classes[kind] = library
    for value in instances_of(*classes) if classes else ():
        library = next(classes[kind] for kind in type(value).__mro__ if kind in classes)
        with _OTHER_VERSION:
            if library.is_private(value):
                found[id(value)] = PrivateObject(f"a {type(value).__name__}", value)
    return found


@lru_cache(maxsize=len(LIBRARIES))
def _forks_draw_alike(module: ModuleType, draw: Callable[[Any], bytes], imports: int) -> bool:
    """Tries it, since a library does not show whether its generator has a seed yet.

    Only an import changes the answer, so it is kept for as long as the number of `imports` stays.
    """
    first = _in_fork(lambda: draw(module))
    return bool(first) and first == _in_fork(lambda: draw(module))


def internal_locks() -> list[object]:
    """Returns the `multiprocessing` locks that libraries have created for their own use."""
    locks = []
    for module, library in _imported():
        if library.internal_lock is not None:
            with _OTHER_VERSION:
                locks.append(library.internal_lock(module))
    return locks


def stop_threads() -> None:
    """Ends the threads of libraries that can start them again in each fork."""
    for module, library in _imported():
        if library.stop_threads is not None:
            with _OTHER_VERSION:
                library.stop_threads(module, _hooks)


def threads_remain() -> bool:
    """Whether this process has threads that do not end before a fork."""
    if thread_count() == 1:
        return False
    return _in_fork(lambda: b"done") is None or thread_count() > 1


def _in_fork(function: Callable[[], bytes]) -> bytes | None:
    """Returns the short result of a function in a fork, or None if the fork fails or hangs."""
    reader, writer = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
    try:
        # Python warns of a fork with threads. If warnings are errors, 3.15 raises that one.
        with warnings.catch_warnings(action="ignore", category=DeprecationWarning):
            pid = os.fork()
        if pid == 0:
            try:
                os.write(writer, function())
            finally:
                os._exit(0)

        # If an import has made this process ignore SIGCHLD, the kernel reaps the fork.
        with contextlib.suppress(ProcessLookupError, ChildProcessError):
            pidfd = open_pidfd(pid)
            if not is_readable(pidfd, FORK_SECONDS_MAX):
                kill_quietly(pid)  # a deadlock
            os.close(pidfd)
            os.waitpid(pid, 0)
        return os.read(reader, select.PIPE_BUF) if is_readable(reader, 0) else None
    finally:
        os.close(reader)
        os.close(writer)


# ---------------------------------------------------------------- in the child


def after_fork() -> None:
    """Gives this process its own random numbers, and restarts what `stop_threads` has ended."""
    for hook in _hooks.after_fork:
        hook()


def set_thread_counts(environment: Mapping[str, str]) -> None:
    """Applies variables such as OPENBLAS_NUM_THREADS to libraries that are imported already."""
    if "numpy" in sys.modules and any(name.endswith(THREADS_VARIABLES) for name in environment):
        from threadpoolctl import ThreadpoolController

        for library in ThreadpoolController().lib_controllers:
            if count := requested_threads(environment, library.internal_api.upper()):
                library.set_num_threads(count)
    for hook in _hooks.with_env:
        hook(environment)
