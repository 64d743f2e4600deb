"""Collects the fields of files, the routes and the metrics of `ballot`, in whichever module."""

import ast
import importlib
import inspect
import pkgutil
import re
from collections.abc import Iterator
from types import ModuleType

from litestar.handlers import HTTPRouteHandler

import ballot
from tests.compat.surface.files import Surface
from tests.compat.surface.python_names import stable_repr

FILE_STRUCTS = (
    *("NodeFile", "SiteOptions", "EtcdOptions"),
    *("ElectionFile", "PaperFile", "PaperQuestion", "Person", "Rules"),
)
"""The structs of `node.yaml` and of election files."""


def _modules() -> Iterator[ModuleType]:
    for module in pkgutil.walk_packages(ballot.__path__, "ballot."):
        if not module.name.endswith("__main__"):
            yield importlib.import_module(module.name)


def file_fields() -> Surface:
    found: Surface = {}
    for module in _modules():
        for name in FILE_STRUCTS:
            struct = vars(module).get(name)
            if not hasattr(struct, "__struct_fields__") or struct.__module__ != module.__name__:
                continue
            found[(name,)] = {}
            for field in inspect.signature(struct).parameters.values():
                # A nested struct has lines of its own, and may gain fields.
                default = stable_repr(field.default).partition("(")[0]
                is_required = field.default is field.empty
                found[name, field.name] = (
                    {"required": True} if is_required else {"default": default}
                )
    return found


def routes() -> Surface:
    """Includes the routes that the OpenAPI description leaves out."""
    values = [value for module in _modules() for value in vars(module).values()]
    # Each site makes this route for its own folders. Earlier releases have no such function.
    values += [module.disk_route() for module in _modules() if "disk_route" in vars(module)]
    return {
        (re.sub(r"{(\w+):\w+}", r"{\1}", path), str(method)): {}
        for handler in values
        if isinstance(handler, HTTPRouteHandler)
        for path in handler.paths
        for method in handler.http_methods
    }


def metrics() -> Surface:
    """Reads the source, since a running node shows some metrics only in rare states."""
    found: Surface = {}
    for module in _modules():
        for node in ast.walk(ast.parse(module.__loader__.get_source(module.__name__))):
            match node:
                case ast.Call(func=ast.Attribute(attr="Metric"), args=[ast.Constant(name), *_]):
                    found[(name,)] = {}
    return found
