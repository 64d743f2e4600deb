"""Finds every message type that a node, a supervisor or a built-in server accepts."""

from __future__ import annotations

import importlib
import re
from functools import cache
from pathlib import Path

import msgspec.inspect as types

import otp
from otp.core import codec
from otp.core.protocol.frames import CALL, CAST, INFO
from otp.core.requests import NodeRequest, ServiceRequest, SupervisorRequest
from otp.worker.event_manager import AddHandler
from otp.worker.sys import SystemRequest, Trace

KINDS = {"handle_call": CALL, "handle_cast": CAST, "handle_info": INFO}
DEFINES_SERVER = re.compile(r"def handle_(call|cast|info)\(|^class \w+\(Coordinator\)", re.M)
NEVER_RUN = {"CopyServer", "_DummyServer"}
APPLICATION_CODE = {"ActorServer", "StateMachine"}


def built_in_servers() -> set[type]:
    root = Path(otp.__file__).parent
    for file in root.rglob("*.py"):
        if file.stem != "__init__" and DEFINES_SERVER.search(file.read_text()):
            importlib.import_module(".".join(file.relative_to(root.parent).with_suffix("").parts))
    found = [otp.GenServer]
    for cls in found:
        found += [sub for sub in cls.__subclasses__() if _is_defined_by_otp(sub)]
    return {cls for cls in found[1:] if cls.__name__ not in NEVER_RUN | APPLICATION_CODE}


def _is_defined_by_otp(cls: type) -> bool:
    module = cls.__module__
    return module.startswith("otp.") and hasattr(importlib.import_module(module), cls.__name__)


@cache
def accepted() -> list[tuple[str, int, type]]:
    """Returns (receiver, kind of message, type) for all that is accepted anywhere."""
    unions = [
        ("node", CALL, ServiceRequest),
        ("control socket", CALL, NodeRequest),
        ("supervisor", CALL, SupervisorRequest),
        ("otp.sys", CALL, SystemRequest),
        ("EventManager", CALL, AddHandler),
    ]
    for server in sorted(built_in_servers(), key=str):
        for handler, union in codec.handler_types(server).items():
            unions.append((server.__name__, KINDS[handler], union))
    return [(to, kind, cls) for to, kind, union in unions for cls in codec.classes_in(union)]


def example(cls: type):
    """Returns a valid message whose values name nothing that exists."""
    return Trace(messages=0) if cls is Trace else _value(types.type_info(cls))


def _value(info):
    match info:
        case types.StructType() | types.DataclassType() | types.NamedTupleType():
            return info.cls(**{f.name: _value(f.type) for f in info.fields if f.required})
        case types.UnionType():
            return _value(info.types[0])
        case types.LiteralType():
            return info.values[0]
        case types.TupleType():
            return tuple(map(_value, info.item_types))
        case types.BytesType():
            return bytes(info.min_length or 0)
        case types.IntType():
            return info.ge or 0
    return {
        types.StrType: "x",
        types.RawType: "x",
        types.FloatType: 0.0,
        types.BoolType: False,
        types.AnyType: None,
        types.ListType: [],
        types.VarTupleType: (),
        types.DictType: {},
    }[type(info)]
