"""Runs at the start of each Python process during a run, and loads the code that sets the bytes."""

import builtins
import marshal
import os
import sys

# It holds the map's name. Linux ignores this limit, and children inherit it with any environment.
RLIMIT_LOCKS = 10


def attach(folder: str) -> memoryview:
    """Maps the file that this process has inherited. The module `mmap` would keep it open."""
    import resource

    with open(f"{folder}/{resource.getrlimit(RLIMIT_LOCKS)[0]}", "r+b") as file:
        import ctypes  # only now, since it is slow

        size, mmap = os.fstat(file.fileno()).st_size, ctypes.CDLL(None).mmap
        mmap.restype, read_and_write, shared = ctypes.c_void_p, 3, 1
        at = mmap(None, ctypes.c_size_t(size), read_and_write, shared, file.fileno(), None)
    builtins.__entered__ = memoryview((ctypes.c_char * size).from_address(at)).cast("B")
    return builtins.__entered__


def install(folder: str, root: str) -> None:
    """Replaces the code of the product's modules with that in `folder`."""
    imported = set(sys.modules)
    try:
        attach(folder)
    except OSError:  # this process does not belong to the run
        return
    finally:
        for name in set(sys.modules) - imported:  # tests check what a worker has imported
            del sys.modules[name]
    loader = sys.modules["_frozen_importlib_external"].SourceFileLoader

    def get_code(self, name: str, get_plain_code=loader.get_code) -> object:
        path = os.path.realpath(self.path) if name.startswith(("otp", "ballot")) else ""
        if not path.startswith(root) or not os.path.isfile(folder + path[len(root) :]):
            return get_plain_code(self, name)
        code = marshal.loads(self.get_data(folder + path[len(root) :]))
        sys.modules["_imp"]._fix_co_filename(code, self.path)
        return code

    loader.get_code = get_code
