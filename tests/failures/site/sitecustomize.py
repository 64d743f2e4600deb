"""Notes the boundaries that a node crosses, and raises an exception behind one of them.

Python loads this file in every process of `tests.failures.lab`. It acts only in the node, and only
while the file `armed` exists. That file has the plan, as JSON.
"""

import json
import os
import sys
from functools import wraps


class Planted(Exception):
    pass


def install(folder):
    from otp.core.loop import containment

    seen = set()
    hits = []

    def note(file, line):
        with open(os.path.join(folder, file), "a") as notes:
            print(line, file=notes)

    def plan_for(name):
        """Returns the plan if this crossing has to fail."""
        try:
            with open(os.path.join(folder, "armed")) as file:
                plan = json.load(file)
        except FileNotFoundError:
            return None
        if name not in seen:
            seen.add(name)
            note("seen", name)
        return plan if name == plan["boundary"] and len(hits) < plan["times"] else None

    def fail(place):
        hits.append(place)
        note("hits", place)
        raise Planted(place)

    def name_of(function):
        function = getattr(function, "func", function)  # a partial
        return f"{function.__module__}:{function.__qualname__}"

    def place_of(frame):
        return f"{frame.f_globals['__name__']}:{frame.f_code.co_qualname}"

    def contained_call(self, *args, **options):
        """Has the same effect as the original, whose `try` offers no hook."""
        with containment.contained(self.recover):
            return self.function(*args, **options)

    def enter(boundary):
        frame = sys._getframe(1)
        if frame.f_code is contained_call.__code__:
            name = name_of(frame.f_locals["self"].function)
        elif frame.f_globals is vars(containment):
            return  # the recovery from another exception
        else:
            name = f"{place_of(frame)}:{frame.f_lineno}"
        if (plan := plan_for(name)) is None:
            return

        calls = []

        def at_call(called, event, argument):
            """Raises in the n-th function of otp that the block calls."""
            above = called.f_back
            while above is not None and above is not frame:
                above = above.f_back
            module = called.f_globals.get("__name__", "")
            if above and module.startswith("otp.") and "contain" not in module:
                calls.append(module)
                if len(calls) == plan["depth"]:
                    fail(place_of(called))

        boundary.is_traced = True
        sys.settrace(at_call)
        if not plan["depth"]:
            frame.f_trace = lambda *_: fail(name)

    def untracing(leave):
        def call(boundary, *error):
            if vars(boundary).get("is_traced"):
                sys.settrace(None)
            return leave(boundary, *error)

        return call

    def critical(function, original=containment.critical):
        @wraps(function)
        def call(*args, **options):
            if plan_for(name := f"critical {name_of(function)}"):
                fail(name)
            return function(*args, **options)

        return original(call)

    containment.critical = critical
    containment.Contained.__call__ = contained_call
    for kind in (containment.contained, containment.converted):
        kind.__enter__ = enter
        kind.__exit__ = untracing(kind.__exit__)


if "otp.node.launch" in sys.orig_argv and "PLANTING_FOLDER" in os.environ:
    install(os.environ["PLANTING_FOLDER"])
