"""An upgrade step excuses the break that it names, and no other."""

import pytest

from tests.compat import upgrade_steps
from tests.compat.surface.compare import unlisted_breaks

CHANGELOG = """# Changelog

## [Unreleased]

### Upgrade steps

1. **A supervisor without `max_restarts: 1` retries.** Or mark the child `essential`.
2. `otp status` and `otp durable CHILD
   --backup` exit with 1, and `update.group` is true. <!-- breaks 104c51b:README.md:7 -->

### Fixed

1. `shutdown` is mended.

## [0.9.0]

### Upgrade steps

1. `backoff` is gone. <!-- breaks 9350c9e:README.md:3 -->
"""


@pytest.fixture(autouse=True)
def changelog(tmp_path, monkeypatch):
    monkeypatch.setattr(upgrade_steps, "CHANGELOG", tmp_path / "CHANGELOG.md")
    upgrade_steps.CHANGELOG.write_text(CHANGELOG)


@pytest.mark.parametrize(
    ("name", "is_excused"),
    [
        (("node", "root", "max_restarts"), True),
        (("tree", ".max_restarts"), True),
        (("status: a failed job",), True),
        (("durable --backup",), True),
        (("node", "update", "group"), True),
        (("node", "group"), False),
        (("ps", "[program]", "status"), False),
        (("status: a failed job", "warnings"), False),
        (("durable --restore",), False),
        (("node", "essential"), False),
        (("node", "shutdown"), False),
        (("node", "backoff"), False),
    ],
)
def test_only_the_first_sentence_of_a_new_step_excuses_a_break(name, is_excused):
    found = unlisted_breaks("otp-outputs", {name: {"default": "1"}}, {name: {"default": "2"}})
    assert found == ([] if is_excused else [f"{' > '.join(name)}: default was 1, and is 2"])


def test_a_command_of_otp_does_not_excuse_that_of_ballot():
    assert unlisted_breaks("ballot-outputs", {("status",): {}}, {}) == ["status is gone"]


def test_an_example_stays_excused_in_later_versions():
    assert upgrade_steps.broken_examples() == {"104c51b:README.md:7", "9350c9e:README.md:3"}
