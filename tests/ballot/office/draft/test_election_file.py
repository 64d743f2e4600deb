"""Election files whose YAML has an unexpected shape."""

import pytest

from ballot.office.draft.election_file import BadFile, read_election_file
from tests.support.errors import raises

SHAPES = {
    "deep lists": ("title:\n" + "- " * 2000, "site.yaml: is nested too deeply"),
    "deep mappings": ("title:\n  " + "? " * 2000, "site.yaml: is nested too deeply"),
    "placeholder": ("title: {{ title }}", "site.yaml:2: a key must be text"),
    "list as key": ("[a, b]: c", "site.yaml:2: a key must be text"),
}


@pytest.mark.parametrize(("text", "problem"), SHAPES.values(), ids=SHAPES)
def test_unexpected_nesting_is_refused(tmp_path, text, problem):
    file = tmp_path / "site.yaml"
    file.write_text(f"key: lake/site\n{text}")
    with raises(BadFile, problem):
        read_election_file(file)


def read(folder, text):
    file = folder / "site.yaml"
    file.write_text(f"key: lake/site\nmethod: irv  # 1 seat\n{text}\n")
    return read_election_file(file)


TWO = "candidates: {a: Ann, b: Bo}"
CUT = [
    f"title: Motion #3 on dues\n{TWO}",
    f"title: Motion # 3 on dues\n{TWO}",
    f"title: #1 priority\n{TWO}",
    f"title: !Important vote\n{TWO}",
    f"title: ! vote\n{TWO}",
    f"about: See issue #12\npeople: m.csv\ntitle: T\n{TWO}",
    "candidates: {a: !Xam Dancers, b: Bo}\ntitle: T",
    "candidates: {a: !Xam , b: Bo}\ntitle: T",
    "candidates: {a: &More Catering, b: Bo}\ntitle: T",
    "candidates: {a: 12,000 euros, b: Bo}\ntitle: T",
    "candidates: {a: {name: Müller, François}, b: Bo}\ntitle: T",
]


@pytest.mark.parametrize("text", CUT)
def test_a_text_that_yaml_would_cut_is_refused_with_its_line(tmp_path, text):
    with raises(BadFile, "site.yaml:3: ") as caught:
        read(tmp_path, text)
    assert "put quotes around" in str(caught.value)


@pytest.mark.parametrize(
    ("typed", "title"),
    [
        ('"Lot #9 & more!"  #comment', "Lot #9 & more!"),
        ("Chair  # a comment", "Chair"),
        ("C# & more!", "C# & more!"),
        ("12,000 euros", "12,000 euros"),
        ("!!str 12", "12"),
        ("|\n  Motion #3", "Motion #3\n"),
        ("&same Chair\nrules: {variant: *same}", "Chair"),
    ],
)
def test_other_texts_stay_as_typed(tmp_path, typed, title):
    assert read(tmp_path, f"title: {typed}\n{TWO}").title == title


def test_a_candidate_without_a_name_is_named_by_its_id(tmp_path):
    with raises(BadFile, "the name of the candidate 'b' is empty"):
        read(tmp_path, "title: T\ncandidates:\n  a: Ann\n  b:")


@pytest.mark.parametrize("rule", ["quorum: 50%", "quorum: 5", "max_score: 9", "ties_allowed: true"])
def test_a_rule_without_effect_is_refused(tmp_path, rule):
    with raises(BadFile, "has no effect with irv"):
        read(tmp_path, f"title: T\n{TWO}\nrules: {{{rule}}}")


@pytest.mark.parametrize(
    ("name", "is_flagged"),
    [
        ("Re-open nominations (RON)", True),
        ("None of the above", True),
        ("Students Against All Cuts", False),
        ("Ron", False),
        ("Neither Left nor Right", None),
    ],
)
def test_only_a_clear_name_is_taken_to_reject_the_candidates(tmp_path, name, is_flagged):
    file = tmp_path / "site.yaml"
    file.write_text(
        f"key: a/b\ntitle: T\nmethod: approval\nseats: 2\ncandidates: {{a: A, b: {name}}}"
    )
    if is_flagged is None:
        with raises(BadFile, "Add `none_of_the_above: true` to it, or `false`"):
            read_election_file(file)
    else:
        option = read_election_file(file).with_flags().contest().candidates[1]
        assert option.none_of_the_above == is_flagged
