"""Functions that log in a worker."""

import importlib
import logging
import os
import sys
import threading
import time
import uuid
import weakref
from pathlib import Path

BURST = 50


class Unloadable:
    def __reduce__(self):
        return int, ("no number",)

    def __repr__(self):
        return "Unloadable()"


def fields():
    try:
        try:
            print(1 / len(""))
        except ZeroDivisionError as error:
            raise ExceptionGroup("all", [error]) from KeyError("why")
    except ExceptionGroup:
        event = {"event": "paid", "id": uuid.UUID(int=7), "broken": Unloadable()}
        extra = {"items": [1, 2], "broken": Unloadable(), "lock": threading.Lock()}
        logging.getLogger("shop").exception(event, extra=extra)


def burst():
    for number in range(BURST):
        logging.getLogger("shop").error("%d", number)


def fail_to_write(path):
    handler = logging.FileHandler(path)
    handler.setFormatter(logging.Formatter("%(missing)s"))
    logging.getLogger("fails").addHandler(handler)
    logging.getLogger("fails").error("kept")


def log_without_memfd_create(length):
    vars(os).pop("memfd_create", None)  # as on a Python that is built for an old C library
    logging.getLogger("shop").error("x" * length)


class Holder:
    def __init__(self, part):
        self.part = part


class Hashed(Holder):
    def __hash__(self):
        return self.part


class Spy:
    def __init__(self):
        self.touched = []

    def __repr__(self):
        self.touched.append("repr")
        return "Spy"

    def __getstate__(self):
        self.touched.append("getstate")
        return vars(self)


def log_spy(place):
    """Returns which of its methods have run."""
    spy = Spy()
    logger = logging.getLogger("objects")
    if place == "extra":
        logger.error("logged", extra={"value": spy})
    elif place == "args":
        logger.error("logged %s", spy)
    else:
        error = KeyError()
        error.value = spy
        logger.error("logged", exc_info=error)
    return spy.touched


def log_spies_and_wait(count, gate):
    touched = []
    seconds = []
    for _ in range(count):
        began = time.monotonic()
        touched += log_spy("extra")
        seconds.append(time.monotonic() - began)
    gate.wait()
    return touched, seconds


def log_thing_from(folder):
    sys.path.append(folder)
    thing = importlib.import_module("only_there").Thing()
    logging.getLogger("objects").error("logged", extra={"value": thing})


class Deleting:
    def __init__(self, path):
        self.path = path
        path.touch()

    def __del__(self):
        self.path.unlink(missing_ok=True)


class Registering(Deleting):
    def __init_subclass__(cls):
        raise SystemExit("a subclass was made")


class Constructed(Deleting):
    def __reduce__(self):
        return Constructed, (self.path,)


class Finalized:
    def __init__(self, path):
        path.touch()
        self.__setstate__(path)

    def __getstate__(self):
        return self.path

    def __setstate__(self, path):
        self.path = path
        weakref.finalize(self, path.unlink, missing_ok=True)


class Owner(Finalized):
    def __setstate__(self, path):
        self.path = path
        self.parts = [Deleting(path)]


class DeletingError(Deleting, Exception):
    pass


CLEANERS = {
    one.__name__: one
    for one in (Deleting, Registering, Constructed, Finalized, Owner, DeletingError)
}
originals = []


def log_cleaners(place, folder):
    logger = logging.getLogger("objects")
    for name, kind in CLEANERS.items():
        value = kind(Path(folder, name))
        originals.append(value)
        if place == "extra":
            logger.error("logged", extra={"value": value})
        elif place == "nested":
            logger.error("logged", extra={"value": {"all": [(value,)]}})
        elif place == "dict":
            logger.error({value: value})
        elif place == "exception":
            logger.error("logged", exc_info=KeyError([value]))
        else:
            error = KeyError()
            error.__cause__ = value if isinstance(value, Exception) else OSError(2, "gone", value)
            logger.error("logged", exc_info=error)


class Falsy(Exception):
    def __bool__(self):
        return False


def log_whole(day):
    extra = {"order": 17, "day": day, "lock": threading.Lock()}
    logging.getLogger("objects").error({"key": "secret"}, exc_info=Falsy(), extra=extra)


def log_to_own_file(path):
    logger = logging.getLogger("objects")
    logger.propagate = False
    if not logger.hasHandlers():
        logger.addHandler(logging.FileHandler(path, "w"))
    logger.error("worker")
