"""Which children PATH means."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

import otp
from otp.client.control import selection
from otp.core.errors import OtpError
from otp.core.requests import ProcessInfo
from otp.testing import eventually
from tests.otp.programs import Command, is_one_line
from tests.support.shared_node import Grow


def row(path: str, type: str = "worker", process: str = "") -> ProcessInfo:
    return ProcessInfo(path, type, "running", 1, process, 0, 0.0)  # type: ignore[arg-type]


ROWS = [
    row("local", "node"),
    row("zygote", "zygote"),
    row("otp", "supervisor"),
    row("otp/mailroom", "mailroom"),
    row("root", "supervisor"),
    row("root/a", process="<1.7@local>"),
    row("root/pool", "supervisor"),
    row("root/pool/w1"),
    row("root/pool/inner", "supervisor"),
    row("root/pool/inner/of a/job"),
]


@pytest.mark.parametrize(
    ("path", "supervisor", "id", "address"),
    [
        ("root/a", "/", "a", "a"),
        ("a", "/", "a", "a"),
        ("<1.7@local>", "/", "a", "a"),
        ("pool", "/", "pool", "pool"),
        ("root/pool/w1", "pool", "w1", "pool/w1"),
        ("pool/w1/", "pool", "w1", "pool/w1"),
        ("pool/inner", "pool", "inner", "pool/inner"),
        ("pool/inner/of a/job", "pool/inner", "of a/job", "pool/inner/of a/job"),
        ("root", None, "root", "/"),
        ("/", None, "root", "/"),
        ("otp/mailroom", None, "otp/mailroom", "mailroom"),
    ],
)
def test_find(path: str, supervisor: str | None, id: str, address: str) -> None:
    target = selection.find(ROWS, path)
    assert (target.supervisor, target.id, target.address) == (supervisor, id, address)


def test_find_prefers_the_root_to_a_node_of_the_same_name() -> None:
    rows = [row("root", "node"), *ROWS[1:]]
    assert selection.find(rows, "root").row.type == "supervisor"


def test_find_suggests_a_similar_path() -> None:
    with pytest.raises(OtpError, match=r"no process 'pool/w2'; did you mean 'pool/w1'\?"):
        selection.find(ROWS, "pool/w2")


def test_all_is_no_alias_but_its_error_names_our_forms():
    with pytest.raises(OtpError, match=r"no process 'all'; write '\*' .* `otp restart root`"):
        selection.find_all(ROWS, ["all"])
    assert selection.find([*ROWS, row("root/all")], "all").id == "all"


def test_children_of() -> None:
    pool = selection.find(ROWS, "pool")
    assert [child.id for child in selection.children_of(ROWS, pool)] == ["w1", "inner"]
    root = selection.find(ROWS, "root")
    assert [child.id for child in selection.children_of(ROWS, root)] == ["a", "pool"]


@pytest.mark.parametrize(
    ("patterns", "found"),
    [
        (["pool/*"], ["root/pool/w1", "root/pool/inner"]),
        (["root/[ap]*"], ["root/a", "root/pool"]),
        (["pool/w?", "pool/w1", "a"], ["root/pool/w1", "root/a"]),
        (["*/*"], ["root/a", "root/pool", "root/pool/w1", "root/pool/inner"]),
        (["otp/*"], None),
        (["pool/x*"], None),
    ],
)
def test_patterns_are_those_of_files(patterns: list[str], found: list[str] | None) -> None:
    if found is None:
        with pytest.raises(OtpError, match="no process matches"):
            selection.find_all(ROWS, patterns)
    else:
        assert [target.row.path for target in selection.find_all(ROWS, patterns)] == found


def test_a_signal_reaches_all_children_that_fit(
    otp_main: Command, on_shared_node: Grow, tmp_path: Path
) -> None:
    script = f"trap 'touch {tmp_path}/$0' HUP; touch {tmp_path}/up-$0; while :; do sleep 0.05; done"
    children = [otp.ChildSpec(id, command=["sh", "-c", script, id]) for id in ("w1", "w2", "x")]
    on_shared_node(otp.Supervisor("root", [otp.Supervisor("pool", children)]))
    eventually(lambda: {"up-w1", "up-w2"} <= {*os.listdir(tmp_path)})
    done = otp_main("signal", "pool/w*", "hup")
    assert [line.partition(":")[0] for line in done.stdout.splitlines()] == [
        "root/pool/w1",
        "root/pool/w2",
    ]
    eventually(lambda: {"w1", "w2"} <= {*os.listdir(tmp_path)})
    assert not (tmp_path / "x").exists()
    assert otp_main("stop", "pool/*").stdout.count("stopped") == 3
    is_one_line(
        otp_main("signal", "pool", "HUP"), 1, "otp signal: pool: no process is running there"
    )
