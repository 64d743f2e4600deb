from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
import yaml

from otp.cli.schema import schema
from otp.core.errors import SpecError
from otp.spec.loader import loads
from otp.spec.rules import RLIMITS
from otp.spec.tree import ChildSpec, NodeOptions, Supervisor

jsonschema = pytest.importorskip("jsonschema")
ROOT = Path(__file__).resolve().parents[3]


@pytest.fixture(scope="module")
def validator() -> Any:
    made = schema()
    jsonschema.Draft202012Validator.check_schema(made)
    return jsonschema.Draft202012Validator(made)


def problems(validator: Any, text: str) -> list[str]:
    return [
        error.message
        for document in yaml.safe_load_all(text)
        for error in validator.iter_errors(document)
    ]


GOOD = [
    "id: root\nproduction: true\nx-a: [1]\nenv: {A: 1}",
    "id: root",
    "id: root\nchildren:",
    'id: root\nchildren: [{id: a, start: "m:C", args: {n: 1}}]',
    "id: root\nchildren: [{id: a, command: {split: sleep 1}}]",
    "id: root\nchildren: [{id: a, command: [sleep, 1], env: {PORT: 80, A: true}}]",
    "id: root\nstrategy: rest_for_one\nmax_seconds: 200ms\nshutdown: infinity",
    "id: root\nmax_seconds: ${SECONDS:-5}\nstrategy: ${STRATEGY:-one_for_one}",
    "id: root\nchildren: [{id: p, max_restarts: 3, children: [{include: more.yaml}]}]",
    "id: root\nchildren: [{include: more.yaml, tree: x}]",
    "id: root\nchildren: [{id: a, command: [x], ready: {tcp: '127.0.0.1:1', timeout: 5s}}]",
    "id: root\nchildren: [{id: a, command: [x], ready: notify, memory_max: 512M, nice: 5}]",
    "id: root\nchildren: [{id: a, command: [x], shutdown: brutal_kill, stop_signal: SIGINT}]",
    "id: root\nchildren: [{id: a, command: [x], stop_command: [x, quit]}]",
    "id: root\nnode: {name: a, listen: '127.0.0.1:7000', peers: {b: '127.0.0.1:7001'}}",
]
BAD = [
    "id: root\nchildren: [{id: a, children: [], production: true}]",
    "id: root\nchildren: [{id: a, children: [], x-a: 1}]",
    "[]",
    "children: []",
    "id: a b",
    "id: root\nstrategie: one_for_one",
    "id: root\nstrategy: one_for_none",
    "id: root\nmax_restarts: -1",
    "id: root\nmax_seconds: soon",
    "id: root\nchildren: [a]",
    "id: root\nchildren: [{id: a, start: no-colon}]",
    "id: root\nchildren: [{id: a, command: []}]",
    "id: root\nchildren: [{id: a, command: run it}]",
    "id: root\nchildren: [{id: a, command: {split: run it, shell: true}}]",
    "id: root\nchildren: [{id: a, command: [x], strategy: one_for_one}]",
    "id: root\nchildren: [{id: a, command: [x], restart: always}]",
    "id: root\nchildren: [{id: a, command: [x], stop_signal: TERM}]",
    "id: root\nchildren: [{id: a, command: [x], stop_command: x quit}]",
    "id: root\nchildren: [{id: a, command: [x], nice: 99}]",
    "id: root\nchildren: [{id: a, command: [x], ready: {tpc: x}}]",
    "id: root\nchildren: [{id: p, node: {}, children: []}]",
    "id: root\nnode: {lisen: x}",
]


@pytest.mark.parametrize("text", GOOD)
def test_what_is_right_passes(text: str, validator: Any) -> None:
    assert problems(validator, text) == []


@pytest.mark.parametrize("text", BAD)
def test_what_is_wrong_does_not_here_nor_there(text: str, validator: Any) -> None:
    assert problems(validator, text)
    with pytest.raises(SpecError):
        loads(text, imports=False)


@pytest.mark.long
def test_the_tree_of_this_project_passes(validator: Any) -> None:
    assert problems(validator, (ROOT / "supervisors.yaml").read_text(encoding="utf-8")) == []


@pytest.mark.long
def test_every_key_of_a_tree_is_in_it(validator: Any) -> None:
    known = schema()
    of = {name: set(one.get("properties", ())) for name, one in known["$defs"].items()}
    assert set(ChildSpec.__struct_fields__) <= of["child"]
    assert set(Supervisor.__struct_fields__) <= set(known["properties"])
    assert set(NodeOptions.__struct_fields__) <= of["NodeOptions"]
    rlimits = known["$defs"]["child"]["properties"]["rlimits"]["propertyNames"]["enum"]
    assert set(rlimits) == set(RLIMITS)
