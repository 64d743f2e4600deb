"""The parts of which `logs` builds its programs, and the differences that are intended.

A part behaves the same in both runs of a program, unless it asks `is_allowed`. That is true only
in the run with one process, during a call: the part then does what the reference says of workers.
"""

import dataclasses
import datetime
import decimal
import enum
import json
import logging
import logging.handlers
import os
import queue
import threading
import uuid
import weakref

ROWS = {
    "text": "a field cannot be pickled or unpickled, or its pickle exceeds 16 MB",
    "finalizer": "an object has a finalizer, and its own code builds its copies",
    "read": "a field can be read",
    "args": "a filter or formatter reads `msg` or `args`",
    "traceback": "a formatter overrides `formatException`",
    "flat": "a handler or filter fails on a record",
}
"""The first cell of each allowance's row under "Log records" in docs/otp/executor-reference.md."""
SCALARS = (str, int, float, type(None))

allowances = set()
"""Those that apply in this process."""
in_calls = set()
"""The numbers of the records that calls have logged in this process."""
enabled = set()
"""The pairs of a logger and a level that have let a call's record pass."""
listeners = []
unplain = set()
"""The loggers and handlers that can read every field."""
named = set()
"""The handlers whose format names the field `value`."""


def is_allowed(name, number):
    return name in allowances and number in in_calls


def note(file, *words):
    with open(file, "a") as notes:
        print(*words, file=notes)


# ---------------------------------------------------------------- what is logged


class Color(enum.IntEnum):
    RED = 1


@dataclasses.dataclass
class Order:
    size: int


class Text(str):
    """Takes the place of an object that arrives as text."""


class Spy:
    """Notes each call of its code."""

    def __init__(self, number):
        self.size = number

    def __repr__(self):
        note("touched", self.size, "text")
        return "Spy"

    def __getstate__(self):
        note("touched", self.size, "pickle")
        return vars(self)


class Locked(Spy):
    def __init__(self, number):
        super().__init__(number)
        self.lock = threading.Lock()


class Unloadable:
    def __reduce__(self):
        return int, ("no number",)

    def __repr__(self):
        return "Unloadable"


class Workspace:
    """Notes it if a copy cleans up."""

    def __init__(self, size):
        self.size = size
        self.original = os.getpid(), id(self)

    def __repr__(self):
        return "Workspace"

    def __del__(self):
        if self.original != (os.getpid(), id(self)):
            note("cleaned.log", "a copy of", self.size)


class Rebuilt:
    """Its copies register the finalizer again."""

    def __init__(self, size, is_copy=False):
        self.size = size
        if is_copy:
            weakref.finalize(self, note, "cleaned.log", "a copy of", size)
        else:
            weakref.finalize(self, int)

    def __reduce__(self):
        return Rebuilt, (self.size, True)

    def __repr__(self):
        return "Rebuilt"


class Empty(Exception):
    def __len__(self):
        return 0


VALUES = {
    "number": lambda number: number,
    "text": lambda number: f"text {number}",
    "list": lambda number: [number, {"a": None}],
    "date": lambda number: datetime.date(2020, 1, 2),
    "nested": lambda number: {"id": uuid.UUID(int=number), "sum": (decimal.Decimal("1.10"),)},
    "enum": lambda number: Color.RED,
    "dataclass": Order,
    "spy": Spy,
    "spies": lambda number: [Spy(number)],
    "workspace": Workspace,
    "workspaces": lambda number: {"all": [Workspace(number), Order(number)]},
    "locked": Locked,
    "unloadable": lambda number: Unloadable(),
    "rebuilt": Rebuilt,
}
AS_TEXT = {
    "locked": ("text", "Spy"),
    "unloadable": ("text", "Unloadable"),
    "rebuilt": ("finalizer", "Rebuilt"),
}
"""For each kind of value that arrives as text, the allowance and the text."""
PLACES = ("extra", "extra", "extra", "args", "msg", "dict", "exception", "false exception")


def log(logger, level, number, place="extra", kind="number", is_call=False):
    """Logs a record that has a value of this kind in this place."""
    if is_call:
        in_calls.add(number)
    value = VALUES[kind](number)
    extra = {"number": number}
    if is_allowed("read", number):
        _note_readers(logger, number, place, kind)
        if logger.isEnabledFor(level):
            enabled.add((logger, level))
        elif (logger, level) in enabled and place in ("args", "msg", "dict"):
            note("may_touch", number, "text")  # the worker may not know the new level yet

    allowance, text = AS_TEXT.get(kind, ("", ""))
    if place == "extra":
        if is_allowed(allowance, number):
            value = Text(text)
        logger.log(level, f"secret {number}", extra={**extra, "value": value})
    elif place == "args":
        logger.log(level, "with %s", value, extra=extra)
    elif place == "msg":
        logger.log(level, value, extra=extra)
    elif place == "dict":
        logger.log(level, {"value": number if allowance else value}, extra=extra)
    else:
        error = KeyError(number) if place == "exception" else Empty(number)
        error.value = value
        try:
            raise error
        except Exception:
            logger.log(level, "failed", exc_info=True, extra=extra)


def _note_readers(logger, number, place, kind):
    """Notes which code of a value may run, because something could read it."""
    found = [logger]
    while logger is not None:
        found += logger.handlers
        logger = logger.parent if logger.propagate else None

    if unplain.intersection(found) or (place == "extra" and named.intersection(found)):
        note("may_touch", number, "pickle")
        if place in ("args", "msg", "dict") or kind in AS_TEXT:
            note("may_touch", number, "text")


# ---------------------------------------------------------------- filters and formatters


def drop_odd(record):
    return record.number % 2 == 0


def add_field(record):
    record.added = "added"
    return True


def read_size(record):
    record.added = getattr(getattr(record, "value", None), "size", "no size")
    return True


def mask(record):
    if isinstance(record.msg, str):
        record.msg = record.msg.replace("secret", "***")
    return True


def extras_of(record):
    return {name: vars(record)[name] for name in ("value", "added") if name in vars(record)}


class Json(logging.Formatter):
    def format(self, record):
        fields = {**extras_of(record), "message": record.getMessage()}
        if record.exc_info:
            fields["error"] = record.exc_info[0].__name__, record.exc_info[1].args
        return json.dumps(fields, default=repr)


class StrictJson(logging.Formatter):
    """Fails on each exception, and on most objects."""

    def format(self, record):
        fields = {**extras_of(record), "message": record.getMessage()}
        try:
            return json.dumps({**fields, "error": record.exc_info})
        except TypeError:
            if not is_allowed("flat", record.number):
                raise
        if type(fields.get("value")) is Text or not isinstance(fields.get("value"), SCALARS):
            del fields["value"]
        return json.dumps({**fields, "error": None})


class Template(logging.Formatter):
    def format(self, record):
        if record.args and is_allowed("args", record.number):
            return record.getMessage()
        return str(record.msg)


class ShortTraceback(logging.Formatter):
    def format(self, record):
        self.number = record.number
        return super().format(record)

    def formatException(self, info):
        if is_allowed("traceback", self.number):
            return super().formatException(info)
        return info[0].__name__


DEFAULTS = {"value": "-", "added": "-"}
FILTERS = {one.__name__: one for one in (drop_odd, add_field, read_size, mask)}
PLAIN_FORMATTERS = {
    "default": lambda: None,
    "basic": lambda: logging.Formatter("value: %(levelname)s %(name)s %(message)s"),
    "percent": lambda: logging.Formatter("%(message)s %(value)r %(added)s", defaults=DEFAULTS),
    "braces": lambda: logging.Formatter("{message} {value!s:>9}", style="{", defaults=DEFAULTS),
    "dollar": lambda: logging.Formatter("$message ${value}", style="$", defaults=DEFAULTS),
}
FORMATTERS = {
    **PLAIN_FORMATTERS,
    **{one.__name__: one for one in (Json, StrictJson, Template, ShortTraceback)},
}


def set_formatter(handler, name):
    handler.setFormatter(FORMATTERS[name]())
    if name not in PLAIN_FORMATTERS:
        unplain.add(handler)
    elif name not in ("default", "basic"):
        named.add(handler)


def add_filter(owner, name):
    owner.addFilter(FILTERS[name])
    unplain.add(owner)


# ---------------------------------------------------------------- handlers


class Own(logging.Handler):
    def __init__(self, file):
        super().__init__()
        self.file = file

    def emit(self, record):
        note(self.file, self.format(record))


FILE_HANDLERS = {
    "append": logging.FileHandler,
    "overwrite": lambda file: logging.FileHandler(file, "w"),
    "rotating": lambda file: logging.handlers.RotatingFileHandler(file, maxBytes=10**6),
}
HANDLERS = (*FILE_HANDLERS, "overwrite", "stderr", "null", "own", "buffer", "queue")


def handler(kind, file, level, formatter, filter=None):
    if kind == "null":
        return logging.NullHandler()
    if kind == "stderr":
        made = logging.StreamHandler()
    elif kind == "own":
        made = Own(file)
    else:
        made = FILE_HANDLERS.get(kind, logging.FileHandler)(file)
    set_formatter(made, formatter)

    if kind == "buffer":
        made = logging.handlers.MemoryHandler(3, target=made)
    if kind == "queue":
        listeners.append(logging.handlers.QueueListener(queue.Queue(), made))
        listeners[-1].start()
        made = logging.handlers.QueueHandler(listeners[-1].queue)
    if kind in ("own", "buffer", "queue"):
        unplain.add(made)

    made.setLevel(level)
    if filter is not None:
        add_filter(made, filter)
    return made
