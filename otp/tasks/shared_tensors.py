"""Tells a forking program that a call copies a shared tensor, unlike the standard pool.

It is no error, since many calls only read such a tensor.
"""

from __future__ import annotations

import os
from contextlib import suppress
from typing import Any

from otp.core import pickled
from otp.core.module_objects import say_once


def watch() -> None:
    """Examines the tensors that are sent from now on, if the program uses PyTorch."""
    if (storages := pickled.imported("torch.storage")) is not None:
        with suppress(AttributeError):  # a version without this class
            pickled.reducers[storages.TypedStorage] = _reduce_storage


def _reduce_storage(storage: Any) -> Any:
    with suppress(AttributeError):  # the public method warns that its class is deprecated
        if storage._is_shared() and os.environ.get("OTP_SCRIPT_NOTICES") != "0":
            say_once(
                "a shared tensor of PyTorch is sent as a copy, so writes to it are lost; put it in "
                "initargs or a global variable. OTP_SCRIPT_NOTICES=0 hides this notice"
            )
    return storage.__reduce__()
