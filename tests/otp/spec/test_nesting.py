"""The advice of `otp check` about nested supervisors."""

from __future__ import annotations

import json
import re

import pytest
import yaml

import otp
from otp.cli.main import main
from otp.spec import encode
from otp.spec.nesting import forgotten_limits, unprotected_supervisors
from tests.docs.pages import ROOT, TREES

BACKOFF = {"backoff": {"initial": "1s"}}
GIVE_UP = {"give_up": "wait 1m"}
LIMIT = {"max_restarts": 3}
BOTH = BACKOFF | GIVE_UP
WORKER = {"id": "worker", "command": ["true"]}


def nested(*levels):
    """Returns supervisors a, a/b and so on with these fields, above one program."""
    tree = WORKER
    for name, fields in reversed(list(zip("abc", levels, strict=False))):
        tree = {"id": name, "children": [tree], **fields}
    return yaml.safe_dump(tree)


def advised(text):
    return [one.path for one in unprotected_supervisors(otp.loads(text, imports=False))]


@pytest.mark.parametrize(
    ("levels", "paths"),
    [
        ((BOTH, LIMIT), ["a/b"]),
        ((BACKOFF, LIMIT), ["a/b"]),
        ((GIVE_UP, LIMIT), ["a/b"]),
        ((BOTH, LIMIT, LIMIT), ["a/b", "a/b/c"]),
        (({}, BOTH, LIMIT), ["a/b/c"]),
        ((BOTH, {"strategy": "rest_for_one"}, LIMIT), ["a/b/c"]),
        ((BOTH, {}), []),
        (({}, {}), []),
        ((BOTH, {"restart": "never"}, {}), []),
        (({"production": True}, {"give_up": "exit"}), []),
        ((BOTH, BACKOFF), []),
        ((BOTH, GIVE_UP), []),
        ((BOTH, LIMIT | {"strategy": "one_for_all"}), []),
        ((BOTH | {"children": [WORKER | {"replicas": 2}]},), []),
        ((BACKOFF, LIMIT | {"children": [WORKER | BACKOFF]}), []),
    ],
)
def test_which_supervisors_get_the_advice(levels, paths):
    assert advised(nested(*levels)) == paths


def test_the_advice_leaves_the_exit_code_and_stdout_alone(tmp_path, capsys, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "tree.yaml").write_text(nested(BOTH, LIMIT))

    assert main(["check", "tree.yaml"]) == 0
    printed = capsys.readouterr()
    assert printed.out == "ok: 2 children\n"
    assert "a/b: this supervisor does not inherit `backoff` and `give_up` from a" in printed.err

    assert main(["check", "tree.yaml", "--json"]) == 0
    answer = json.loads(capsys.readouterr().out)
    assert answer["ok"]
    assert [one["path"] for one in answer["warnings"]] == ["a/b", "a"]


def all_advice(text):
    tree = otp.loads(text, imports=False)
    return [*unprotected_supervisors(tree), *forgotten_limits(tree)]


@pytest.mark.parametrize(
    ("levels", "paths"),
    [
        ((BOTH,), ["a"]),
        ((BACKOFF,), []),
        ((BOTH | {"max_restarts": 1},), []),
        (({"production": True}, GIVE_UP), ["a/b"]),
        ((BOTH, BOTH), ["a/b"]),
        ((BOTH | {"max_restarts": 5},), []),
        (({"give_up": "wait 1s"},), []),
        (({}, BACKOFF | {"restart": "never"}), []),
        ((BOTH | {"children": [WORKER | {"schedule": "@daily"}]},), []),
    ],
)
def test_a_forgotten_max_restarts_gets_advice(levels, paths):
    assert [one.path for one in all_advice(nested(*levels))] == paths


@pytest.mark.parametrize("inner", [LIMIT, LIMIT | {"children": [WORKER | {"essential": True}]}])
def test_following_the_advice_equals_the_production_line(inner):
    root = BOTH | {"max_restarts": 5}
    (advice,) = all_advice(nested(root, inner))
    fields = yaml.safe_load("\n".join(re.findall(r"`(\w+: [^`]+)`", advice.message)))
    line = {"production": True}

    by_hand = nested(root, inner | fields)
    assert all_advice(by_hand) == []
    (written,) = otp.loads(by_hand).children
    (implied,) = otp.loads(nested(root | line, inner)).children
    assert encode.tree(written) == encode.tree(implied)


@pytest.mark.parametrize("give_up", ["exit", "wait 1m"])
def test_a_give_up_that_turns_off_the_line_gets_advice(give_up):
    root = {"production": True, "give_up": give_up}
    (advice,) = all_advice(nested(root))
    assert "remove `give_up`" in advice.message
    assert "production: true" not in advice.message
    assert all_advice(nested(root | {"max_restarts": 3})) == []


def outline(spec):
    """Keeps only what the advice depends on, so that a tree loads without its files."""
    limits = ("backoff", "give_up", "max_restarts", "max_seconds", "production")
    kept = {key: spec[key] for key in ("id", "strategy", "restart", *limits) if key in spec}
    if "children" not in spec:
        return WORKER | kept
    return kept | {"children": [outline(child) for child in spec["children"]]}


@pytest.mark.long
def test_our_own_trees_need_no_advice():
    texts = {str(block): block.code for block in TREES}
    for folder in ("examples", "deploy"):
        texts |= {str(file): file.read_text() for file in (ROOT / folder).rglob("*.yaml")}

    checked = []
    for name, text in texts.items():
        if not re.search("give_up:|backoff:|production: true", text):
            continue
        file = next(yaml.safe_load_all(text))
        if file.get("kind") == "ConfigMap":
            file = yaml.safe_load(file["data"]["supervisors.yaml"])
        for tree in file.get("trees", {"": file}).values():
            assert all_advice(yaml.safe_dump(outline(tree))) == [], name
            checked.append(name)
    assert len(checked) > 5
