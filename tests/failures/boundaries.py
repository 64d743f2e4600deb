"""Raises an exception behind one boundary of a real node: see `site/sitecustomize.py`."""

from __future__ import annotations

import contextlib
import json
import re

from tests.failures.lab import BYSTANDERS, NodeEnded, lab
from tests.system.help import PATIENCE_SECONDS


def _arm(node, boundary, times=0, depth=0):
    plan = node.folder / "plan"
    plan.write_text(json.dumps({"boundary": boundary, "times": times, "depth": depth}))
    plan.rename(node.folder / "armed")


def _lines(node, name):
    path = node.folder / name
    return path.read_text().splitlines() if path.exists() else []


def find_boundaries():
    """Returns those that the scenario crosses. The names of critical functions say so."""
    with lab(plants=True) as node:
        _arm(node, "")
        dead = node.kill_victims()
        node.wait_until_all_run(dead)
        node.work()
        assert not node.failed
        node.check_recovery(dead, BYSTANDERS)
        assert node.stop() == 0
        return sorted(_lines(node, "seen"))


def fail_behind(boundary, *, times=1, depth=0):
    """Returns the outcome in words, or raises AssertionError.

    With `depth`, the exception comes from the n-th function that is called behind the boundary.
    """
    with lab(plants=True) as node:
        _arm(node, boundary, times, depth)
        dead = node.kill_victims()
        with contextlib.suppress(NodeEnded):
            if times == 1:
                node.wait_until_all_run(dead)
            node.seconds = 10.0  # a request whose answer was lost must not hold up the others
            node.work()

        if hits := _lines(node, "hits"):
            (node.folder / "armed").unlink()
        if node.process.poll() is not None or boundary.startswith("critical"):
            return _check_crash(node, boundary, depth)

        node.check_recovery(dead, BYSTANDERS[:1])
        if hits:
            status = json.loads(node.command("status", "--json").stdout)
            assert "internal_error" in [one["kind"] for one in status["warnings"]], status
        code = node.stop()
        if not (hits := _lines(node, "hits")):
            return "not reached"
        if code:
            return _check_crash(node, boundary, depth)

        tracebacks = re.findall(r"Traceback \(.*?Planted: [\w.:<>]+", node.output, re.DOTALL)
        assert tracebacks, "the log has no traceback"
        assert len(tracebacks) == len({*tracebacks}), "the log has a traceback twice"
        return f"survived {hits[0] if depth else len(hits)}; {len(node.failed)} steps failed"


def _check_crash(node, boundary, depth):
    """The lab checks for orphans at its end."""
    if _lines(node, "hits"):
        node.process.wait(PATIENCE_SECONDS)
    code = node.stop()
    if not _lines(node, "hits"):
        assert code == 0
        return "not reached"

    # A function behind the boundary may be a critical one.
    assert boundary.startswith("critical") or (depth and "containment.Fatal" in node.output)
    assert code == 1
    said = node.command("status")
    assert "it crashed (Planted: " in said.stdout + said.stderr, said
    return f"ended by {_lines(node, 'hits')[0]}, without orphans"
