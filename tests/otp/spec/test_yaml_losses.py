"""A program gets the words that the user typed, or the tree is refused with the line."""

from pathlib import Path

import pytest
import yaml

from otp.core.errors import SpecError
from otp.spec import yaml_nodes
from otp.spec.loader import load, loads


def announce(
    version: str = "",
    channel: str | None = None,
    count: int = 0,
    extra=None,
    tags: dict[str, tuple[str, ...]] | None = None,
    folder: Path = Path(),
    limits: dict[str, float] | None = None,
):
    pass


START = f"start: '{__name__}:announce'"


def tree(fields):
    return "id: shop\nchildren:\n  - id: job\n    " + fields.replace("\n", "\n    ") + "\n"


@pytest.fixture(params=["libyaml", "python"])
def parser(request, monkeypatch):
    if request.param == "python":
        pure = type("Loader", (yaml.SafeLoader,), {"resolve": yaml_nodes._Loader.resolve})
        monkeypatch.setattr(yaml_nodes, "_Loader", pure)


@pytest.mark.parametrize(
    ("fields", "line", "cause"),
    [
        ("command: [test, ! , -e, lock]", 4, "`!`"),
        ("command:\n- sh\n- -c\n- ! grep -q ERROR log", 7, "`!`"),
        ("command:\n- echo\n- Größe 😀 #3 done", 6, "`#`"),
        ("command:\n  split: notify --channel #ops --loud", 5, "`#`"),
        ("command: [notify, #ops,\n  --loud]", 4, "`#`"),
        ("command: [a]\nenv:\n  TOPIC: room #12", 6, "`#`"),
        ("command: [a]\nenv:\n  PASSWORD: &secret y", 6, "`&`"),
        ("command: [a]\nstop_command:\n- echo\n- bye #2", 7, "`#`"),
        ("command: [a]\nready:\n  exec: [test, ! -e, lock]", 6, "`!`"),
        (f"{START}\nargs:\n  channel: #ops", 6, "`#`"),
        (f"{START}\nargs:\n  extra:\n    rooms:\n    - room #12", 8, "`#`"),
    ],
)
@pytest.mark.parametrize("saved", [str, lambda text: "\ufeff" + text.replace("\n", "\r\n")])
def test_a_value_that_would_lose_a_part_is_refused(parser, saved, fields, line, cause):
    with pytest.raises(SpecError) as caught:
        loads(saved(tree(fields)))
    [problem] = caught.value.problems
    assert problem.line == line and cause in problem.message and "quotes" in problem.message
    assert "secret" not in problem.message


def test_quotes_comments_and_anchors_change_nothing(parser):
    fields = """\
command: &words [echo, '!', a#b, &port 80, "x #1"] #why
restart: temporary #why
args: #none
env: #these
  PORT: *port  # as above
  TOPIC: 'room' #12"""
    [job] = loads(tree(fields)).children
    assert job.command == ("echo", "!", "a#b", "80", "x #1")
    assert job.env == {"PORT": "80", "TOPIC": "room"}


def test_a_loss_is_found_through_an_alias_in_an_included_file(tmp_path):
    (tmp_path / "main.yaml").write_text("id: shop\nchildren:\n  - include: job.yaml\n")
    job = "x-env: &env\n  TOPIC: room #12\nid: job\ncommand: [a]\nenv: {<<: *env}\n"
    (tmp_path / "job.yaml").write_text(job)
    with pytest.raises(SpecError, match=r"job\.yaml:2:10: .*`#`"):
        load(tmp_path / "main.yaml")


@pytest.mark.parametrize(
    "args",
    ["version: 1.10", "channel: true", "version: ${V:-3}", "tags: {a: [1.10]}", "folder: 1.10"],
)
def test_a_parameter_that_wants_text_gets_no_number(args):
    with pytest.raises(SpecError, match=r":6:\d+: .*annotated as text.*quotes"):
        loads(tree(f"{START}\nargs:\n  {args}"), environ={})


def test_other_parameters_still_get_numbers():
    [job] = loads(
        tree(f"{START}\nargs: {{version: '1.10', count: 3, extra: 1.10, limits: {{a: 1}}}}")
    ).children
    assert job.args == {"version": "1.10", "count": 3, "extra": 1.1, "limits": {"a": 1}}
