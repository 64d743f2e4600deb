"""The table of children, and validation in OTP's words and OTP's order of looking."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from otp.core.requests import (
    ChildCounts,
    CountChildren,
    DeleteChild,
    GetChildSpec,
)
from otp.core.tree import WireChild, WireSupervisor
from otp.supervisor.children import Children, Query, check_child, check_supervisor
from otp.supervisor.events import Ok, RequestError, Result

NEVER, ANY = WireSupervisor("p"), WireSupervisor("p", auto_shutdown="any_significant")
SUP = WireSupervisor("s")


def ask(table: Children, request: Query, *exited: int, pid_alive: bool = True) -> Result:
    return table.answer(request, exited=exited, pid_alive=pid_alive)


@pytest.mark.parametrize(
    ("changes", "words"),
    [
        ({}, []),
        ({"strategy": "none_for_one"}, ["invalid_strategy"]),
        ({"max_restarts": -1}, ["invalid_intensity"]),
        ({"max_restarts": "infinity"}, ["invalid_intensity"]),
        ({"max_restarts": True}, ["invalid_intensity"]),
        ({"max_seconds": 0}, ["invalid_period"]),
        ({"max_seconds": True}, ["invalid_period"]),
        ({"max_seconds": "infinity"}, ["invalid_period"]),
        ({"auto_shutdown": "sometimes"}, ["invalid_auto_shutdown"]),
        ({"max_seconds": 0.25}, []),
        ({"max_seconds": 0, "strategy": "?"}, ["invalid_strategy", "invalid_period"]),
    ],
)
def test_options_of_a_supervisor(changes: dict[str, Any], words: list[str]) -> None:
    assert check_supervisor(WireSupervisor("p", (WireChild("a"),), **changes)) == words


@pytest.mark.parametrize(
    ("parent", "changes", "words"),
    [
        (NEVER, {}, []),
        (NEVER, {"id": ""}, ["missing_id"]),
        (NEVER, {"kind": "program"}, ["invalid_mfa"]),
        (NEVER, {"restart": "prmanent"}, ["invalid_restart_type"]),
        (NEVER, {"kind": "wrker"}, ["invalid_child_type"]),
        (NEVER, {"shutdown": -1}, ["invalid_shutdown"]),
        (NEVER, {"shutdown": 0}, ["invalid_shutdown"]),
        (NEVER, {"shutdown": "never"}, ["invalid_shutdown"]),
        (NEVER, {"shutdown": "brutal_kill"}, []),
        (NEVER, {"shutdown": "infinity"}, []),
        (NEVER, {"significant": True, "restart": "transient"}, ["bad_combination"]),
        (ANY, {"significant": True, "restart": "transient"}, []),
        (ANY, {"significant": True, "restart": "temporary"}, []),
        (ANY, {"significant": True}, ["bad_combination"]),
        (ANY, {"significant": "maybe", "restart": "transient"}, ["invalid_significant"]),
        (NEVER, {"shutdown": -1, "restart": "?"}, ["invalid_restart_type", "invalid_shutdown"]),
    ],
)
def test_child(parent: WireSupervisor, changes: dict[str, Any], words: list[str]) -> None:
    child = msgspec.structs.replace(WireChild("a"), **changes)
    assert check_child(child, parent) == words
    both = msgspec.structs.replace(parent, children=(WireChild("z"), child))
    assert check_supervisor(both) == words


@pytest.mark.parametrize(
    ("strategy", "children", "words"),
    [
        ("one_for_one", [], []),
        ("one_for_one", [WireChild("a"), SUP], []),
        ("one_for_one", [WireChild("a"), WireChild("b"), WireChild("a")], ["duplicate_child_name"]),
        ("simple_one_for_one", [], ["bad_start_spec"]),
        ("simple_one_for_one", [WireChild("a")], []),
        ("simple_one_for_one", [WireChild("a"), WireChild("b")], ["bad_start_spec"]),
    ],
)
def test_children_together(strategy: Any, children: list[WireChild], words: list[str]) -> None:
    assert check_supervisor(WireSupervisor("p", tuple(children), strategy)) == words


def test_a_stopped_child_keeps_its_place_and_a_deleted_one_loses_it() -> None:
    table = Children()
    a, b = table.add(WireChild("a")), table.add(WireChild("b"))
    table.set_process(a, "<1>")
    table.stopped(a)
    assert [entry.id for entry in table.entries()] == ["a", "b"]
    assert ask(table, DeleteChild("a")) == Ok()
    table.add(WireChild("a"))
    assert [entry.id for entry in table.entries()] == ["b", "a"]
    assert table.find("b") is b


@pytest.mark.parametrize(
    ("restart", "left"), [("permanent", 1), ("transient", 1), ("temporary", 0)]
)
def test_only_a_temporary_childs_spec_goes_with_its_process(restart: Any, left: int) -> None:
    table = Children()
    slot = table.add(WireChild("a", restart=restart))
    table.set_process(slot, "<1>")
    table.stopped(slot)
    assert len(table.entries()) == left


def test_refusals_of_static_children() -> None:
    table = Children()
    for name in ("running", "restarting", "stopped"):
        table.add(WireChild(name))
    table.set_process(table.by_id["running"], "<1>")
    table.by_id["restarting"].restarting = True
    for name in ("running", "restarting"):
        assert ask(table, DeleteChild(name)) == RequestError(name)  # type: ignore[arg-type]
    assert ask(table, DeleteChild("unknown")) == RequestError("not_found")
    assert ask(table, DeleteChild("<1>")) == RequestError("not_found"), "a static child has an id"
    assert ask(table, DeleteChild("stopped")) == Ok()


def test_dynamic_children_are_found_by_pid_also_by_the_old_one() -> None:
    template = WireChild("t")
    table = Children(template)
    slot = table.add(template, label="k1")
    table.set_process(slot, "<41>")
    slot.restarting = True
    assert table.find("<41>") is slot and not slot.running
    table.set_process(slot, "<42>")
    assert table.find("<41>") is None and table.find("<42>") is slot
    assert slot.state == "running"
    assert ask(table, DeleteChild("t")) == RequestError("simple_one_for_one")


def test_specs_by_id_and_of_dynamic_children_by_pid() -> None:
    static, template = Children(), WireChild("t")
    static.add(SUP)
    assert ask(static, GetChildSpec("s")) == SUP
    assert ask(static, GetChildSpec("x")) == RequestError("not_found")
    dynamic = Children(template)
    dynamic.set_process(dynamic.add(template, label="k1"), "<1>")
    for name in ("t", "<1>"):
        assert ask(dynamic, GetChildSpec(name)) == template
    assert ask(dynamic, GetChildSpec("<2>")) == RequestError("not_found")
    assert ask(dynamic, GetChildSpec("<2>"), pid_alive=False) == template


def test_the_unhandled_dead_are_not_active_unless_dynamic() -> None:
    static, template = Children(), WireChild("t")
    children: list[WireChild | WireSupervisor] = [WireChild("a"), WireChild("b"), SUP]
    for number, child in enumerate(children):
        static.set_process(static.add(child), f"<{number}>")
    assert ask(static, CountChildren(), 1) == ChildCounts(3, 2, 1, 2)
    dynamic = Children(template)
    for number in range(3):
        dynamic.set_process(dynamic.add(template, label=f"k{number}"), f"<{number}>")
    assert ask(dynamic, CountChildren(), 1) == ChildCounts(1, 3, 0, 3)
