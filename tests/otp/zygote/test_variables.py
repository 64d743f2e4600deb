"""The modules of a worker see its `env` at their import. Other workers stay forks."""

from __future__ import annotations

import os
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

import otp
from otp.core.tree import WireChild
from otp.testing import Start
from otp.zygote import variables
from tests.otp.programs import SECONDS_MAX
from tests.otp.zygote.shop_worker import GetSettings, Server, Settings, Shop, SoldOut

MODULE = "tests.otp.zygote.shop_worker"


@pytest.fixture(scope="module")
def node() -> Iterator[otp.Node]:
    children = [
        otp.ChildSpec("plain", Server),
        otp.ChildSpec("other", Server, env={"SHOP_COLOUR": "blue"}),
        otp.ChildSpec("text", f"{MODULE}:Server", env={"SHOP_DATABASE": "a"}),
        otp.Pool("pool", Server, size=1),
    ]
    with otp.start(otp.Supervisor("root", children), preload=[MODULE]) as node:
        yield node


def test_only_a_worker_whose_env_a_module_has_read_is_no_fork(node: otp.Node) -> None:
    assert node.call("text", GetSettings()) == Settings("a", is_fork=False)
    for name in ("plain", "other", "pool"):
        assert node.call(name, GetSettings()) == Settings("default", is_fork=True)


@pytest.mark.long
def test_a_later_pool_of_actors_sees_its_env_file(node: otp.Node, tmp_path: Path) -> None:
    (file := tmp_path / "shop.env").write_text("SHOP_DATABASE=b{replica}")
    node.start_child("/", otp.Pool("shops", Shop, size=1, env_file=str(file)))
    shop = node.ref(Shop, "shops", timeout=SECONDS_MAX)
    assert shop.settings() == Settings("b0", is_fork=False)
    with pytest.raises(SoldOut):
        shop.buy()


@pytest.mark.long
def test_a_value_that_the_module_refuses_fails_the_start(node: otp.Node) -> None:
    with pytest.raises(otp.SupervisorError, match=r"invalid literal for int.*'http'"):
        node.start_child("/", otp.ChildSpec("wrong", Server, env={"SHOP_PORT": "http"}))


@pytest.mark.long
@pytest.mark.skipif(os.getuid() != 0, reason="needs root")
def test_a_worker_of_another_user_sees_its_env(node: otp.Node) -> None:
    spec = otp.ChildSpec("nobody", Server, user="nobody", env={"SHOP_DATABASE": "c"})
    node.start_child("/", spec)
    assert node.call("nobody", GetSettings()).database == "c"


NOTES_USER = """
import os, otp
SEEN = f"{os.environ.get('SHOP_DATABASE')} {os.getuid()}"
class Seen(otp.Actor):
    def seen(self) -> str:
        return SEEN
"""


@pytest.mark.long
@pytest.mark.skipif(os.getuid() != 0, reason="needs root")
def test_the_env_file_of_another_user_reaches_no_import_of_root(
    otp_start: Start, monkeypatch: pytest.MonkeyPatch
) -> None:
    with tempfile.TemporaryDirectory() as folder:
        os.chmod(folder, 0o755)
        Path(folder, "notes_user.py").write_text(NOTES_USER)
        Path(folder, "notes_user.py").chmod(0o644)
        (file := Path(folder, "shop.env")).write_text("SHOP_DATABASE=d")
        monkeypatch.syspath_prepend(folder)
        from notes_user import Seen  # type: ignore[import-not-found]

        spec = otp.ChildSpec("seen", Seen, user="1234", env_file=str(file))
        assert otp_start(otp.Supervisor("root", [spec])).ref(Seen, "seen").seen() == "d 1234"


@pytest.mark.parametrize(
    "read",
    [
        lambda: os.getenv("A"),
        lambda: "A" in os.environ,
        lambda: os.environb.get(b"A"),
        lambda: os.path.expandvars("$A"),
        os.environ.copy,
        lambda: list(os.environ.items()),
    ],
)
def test_each_way_to_read_counts(
    read: Callable[[], object], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(variables, "_read", {})
    child = WireChild("a", env={"A": "1"})
    read()
    assert not variables.come_too_late(child)
    with variables.note_reads():
        read()
    assert variables.come_too_late(child)
    replica = WireChild("0", env={"OTP_REPLICA": "0", "OTP_REPLICAS": "1"})
    assert not variables.come_too_late(replica)
