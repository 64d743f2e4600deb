"""Gives the workers of a node that a Django test has started the databases of that test.

Django's runner switches databases only in its own process. A node reads the settings afresh, so
its workers would write to the real database. Nothing here imports Django.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Mapping
from typing import Any

import msgspec

from otp.core.imports.after_import import AfterImport

VARIABLE = "OTP_DJANGO_DATABASES"
"""Has the name of each database by its alias, as JSON. Empty text keeps those of the settings."""
_MODULE = "django.db.utils"
_finder = AfterImport({_MODULE}, lambda name, module: _patch(module))


def variables(environ: Mapping[str, str]) -> dict[str, str]:
    """Returns what a new node needs besides `environ`, if this process runs Django's tests."""
    state = getattr(sys.modules.get("django.test.utils"), "_TestState", None)
    if VARIABLE in environ or not hasattr(state, "saved_data"):
        return {}
    databases = sys.modules["django.conf"].settings.DATABASES
    names = {alias: str(one["NAME"]) for alias, one in databases.items() if one.get("NAME")}
    return {VARIABLE: msgspec.json.encode(names).decode()}


def install() -> None:
    """Makes Django use those databases in this process and its forks, once it is imported."""
    if os.environ.get(VARIABLE) and _finder not in sys.meta_path:
        sys.meta_path.insert(0, _finder)


def _patch(module: Any) -> None:
    configure = getattr(module.ConnectionHandler, "configure_settings", None)
    if configure is None:  # before Django 3.2
        return

    def configure_settings(handler: Any, databases: Any) -> Any:
        configured = configure(handler, databases)
        names = msgspec.json.decode(os.environ.get(VARIABLE) or "{}", type=dict[str, str])
        for alias in names.keys() & configured.keys():
            configured[alias]["NAME"] = names[alias]
        return configured

    module.ConnectionHandler.configure_settings = configure_settings
