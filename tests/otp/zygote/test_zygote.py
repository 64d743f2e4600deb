"""The libraries that the zygote hands on to every worker."""

from __future__ import annotations

import otp
from otp.testing import Start
from tests.otp.zygote.idle_worker import IdleWorker, Libraries

LIBRARIES = """
    abc array ast atexit builtins codecs collections contextlib copyreg ctypes datetime decimal dis
    encodings enum errno faulthandler functools gc genericpath heapq importlib inspect io itertools
    keyword linecache marshal math msgspec numbers opcode operator os otp pickle platform
    posix posixpath re reprlib resource runpy select selectors signal site sitecustomize socket stat
    struct sys tests textwrap time token tokenize traceback types typing typing_extensions uuid
    warnings weakref zipimport
"""
"""All public modules that an idle worker may have loaded, with any supported Python.

An import here costs memory in every worker and time in every restart: `logging`, `random` and
`threading` also run code in each new process. If the test below fails, import the new module inside
the function that needs it. Add it to this list only if every worker needs it.
"""
# ctypes, inspect and traceback import these.
LIBRARIES += " annotationlib codeop copy dataclasses sysconfig threading"
# The modules that serve a first call are preloaded, so that an installation in place cannot
# keep a worker from restarting.
LIBRARIES += " contextvars"
LIBRARIES += " fcntl grp ntpath pathlib pwd"


def test_an_idle_worker_has_loaded_only_the_libraries_of_the_list(otp_start: Start) -> None:
    node = otp_start(otp.Supervisor("root", children=[otp.ChildSpec("idle", IdleWorker)]))
    loaded = {name for name in node.call("idle", Libraries()) if not name.startswith("_")}
    assert "msgspec" in loaded
    new = sorted(loaded - set(LIBRARIES.split()))
    assert not new, f"every worker now loads {new}; see LIBRARIES in {__file__}"
