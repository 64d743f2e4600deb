"""A tree that readers may copy to a server must survive a child that keeps crashing."""

from __future__ import annotations

import re

import pytest
import yaml

from tests.docs.pages import ROOT, TEXTS, TREES

NOT_FOR_PRODUCTION = {
    # These teach limits.
    "README.md": ["Run your programs"],
    "docs/otp/supervision-trees.md": [
        "The print shop",
        "Restart the later children too: `rest_for_one`",
        "Restart all children: `one_for_all`",
        "Nest a supervisor",
        "Run several of a kind",
        "Watch a failure escalate",
    ],
}
"""The sections whose trees need no protection. Any other tree does, and so does a new one."""
REFERENCE = "docs/otp/fields.md"
DEMO = "examples/stack/supervisors.yaml"


def heading_above(block):
    before = "\n".join(TEXTS[block.page].splitlines()[: block.line - 2])
    prose = re.sub(r"^```.*?^```$", "", before, flags=re.MULTILINE | re.DOTALL)
    return re.findall(r"^#+ (.*)", prose, re.MULTILINE)[-1]


def trees_in_files():
    for file in sorted([*ROOT.glob("deploy/**/*.yaml"), *ROOT.glob("examples/**/*.yaml")]):
        for document in yaml.safe_load_all(file.read_text(encoding="utf-8")):
            embedded = document.get("data", {}).get("supervisors.yaml")  # in a ConfigMap
            yield str(file.relative_to(ROOT)), yaml.safe_load(embedded) if embedded else document


def trees_in_guides():
    for block in TREES:
        is_exempt = heading_above(block) in NOT_FOR_PRODUCTION.get(block.page, ())
        if block.page != REFERENCE and not is_exempt:
            yield str(block), yaml.safe_load(block.code)


OFFERED = {
    place: tree
    for place, tree in (*trees_in_files(), *trees_in_guides())
    if tree.get("children") and place != DEMO
}


def limited(supervisor):
    """Yields the ids of the supervisors that state a limit."""
    if supervisor.keys() & {"max_restarts", "max_seconds", "give_up"}:
        yield supervisor["id"]
    for child in supervisor["children"]:
        if "children" in child:
            yield from limited(child)


@pytest.mark.parametrize("place", OFFERED)
def test_a_tree_for_production_keeps_retrying(place):
    if not OFFERED[place].get("production"):
        assert [*limited(OFFERED[place])] == []


def test_trees_are_found_in_guides_examples_and_manifests():
    files = {place.partition(":")[0] for place in OFFERED}
    assert files >= {
        "docs/otp/deploy.md",
        "examples/shop/cluster.yaml",
        "deploy/kubernetes/job.yaml",
    }


def test_each_exempt_section_still_has_a_tree():
    found = {(block.page, heading_above(block)) for block in TREES}
    exempt = {(page, one) for page, headings in NOT_FOR_PRODUCTION.items() for one in headings}
    assert exempt <= found
